//! Checks of a host: facts from collectors, judged by rules, one report.
//!
//! `sanctum doctor` asks whether a host is ready for a role (san, node, branch) before anything is
//! built on it, and mends what it can. Tests of several hosts together are crate `validation`'s, which
//! uses these facts, checks and reports.
//!
//! | part | does | must not |
//! |---|---|---|
//! | [`collect`] | looks: files, commands, probes; everything bounded | judge, change anything |
//! | [`facts`] | holds what was seen, and how, or why it could not be learned | |
//! | [`wishes`] | holds what the host is to be | |
//! | [`rules`], [`check`] | judge facts by wishes: pure functions | do I/O, read a clock |
//! | [`report`] | one model; text, HTML, JSON and JUnit XML of it | know single checks |
//! | [`show`] | tables and plots of findings, as data | |
//! | [`fix`] | what is to be mended as data; a plan of steps; doing exactly those | mend more than was shown |
//!
//! ```
//! use doctor::{Report, Roots, Style, Wishes, Role, gather, rules::CHECKS};
//!
//! let mut wishes = Wishes::of(Role::San);
//! wishes.disk_probe_bytes = 0;
//! let facts = gather(&Roots::default(), &wishes);
//! let report = Report::new("2026-11-24T12:00:00Z".to_owned(), CHECKS, vec![facts], wishes);
//! assert!(report.text(Style::default()).contains("Network"));
//! ```
//!
//! # Sketch
//!
//! **What the data does.** [`gather`] fills a [`facts::Facts`], one for each host. Facts are plain
//! data: they go through JSON unchanged, so those of another node can come over any wire, and a
//! report holds those that it was made from. [`Report::new`] runs each check of the role over one
//! host, or over all of them ([`check::Scope`]), and keeps the findings in the order of chapters. A
//! check whose fact is missing is "not run", with the collector's own words why: nothing is guessed.
//!
//! **What it costs.** Half a second on a host without peers: the time that another owner of an
//! address is given to answer. A peer that is there costs some round trips; one that is not, five
//! seconds (three echoes, three UDP packets, a connection); peers are asked side by side. A narrow
//! path costs a lost packet's time for each size that does not pass, twenty seconds at most. The
//! disk's measurement writes 8 MiB into a file without a name.
//!
//! **What can fail.** A command that does not end is killed with its children. A call that hangs in
//! the kernel (a dead disk) is left on its thread. Packets that are lost whatever their size are not
//! taken for a narrow path: the size that passes is tried again, and so is the one that does not.
//! The kernel's own belief about a path is used for one thing only, to tell whether a router said
//! so. A firewall's rule that looks at what is not known here makes the answer "it depends"; rules that
//! `nft` does not tell are read from `iptables-save`, and where that fails nothing is called open.
//!
//! **Between two steps of mending.** A plan is made from what is there; each step looks again and
//! leaves what changed meanwhile. One that fails keeps back only those that need it. A file's old text is on disk beside it before the new
//! one takes its name. What was done before a step failed is told with what undoes it. Rules of a
//! firewall are added, never flushed, at the head of the chain that blocks, only where no rule
//! before them throws packets away on a condition, and kept for the next boot only if the whole
//! configuration still loads into a network without rules. Notes are never mended.
//!
//! **Who can write when.** Only [`fix::Plan::apply`] writes, on one thread, and only after somebody
//! said yes. Two of them at once find each other's changes and stop.
//!
//! # Adding a check
//!
//! 1. What it needs to know is a field in [`facts`], a [`facts::Fact`] unless it cannot fail, and a
//!    collector in `collect/` that fills it: bounded, with a test on a fixture tree.
//! 2. The rule is a function in `rules/`: `fn(&Facts, &Wishes) -> Judged`, or over `&[Facts]`. Get
//!    at facts with [`check::known`]: `?` makes a missing one a "not run". Each finding says what was
//!    seen, why it matters, and the command that mends it. A failure is what does not do what was
//!    wished; a warning works worse or less safely than it could; a note is worth knowing.
//! 3. Its line in `rules.rs`: a name that never changes, a title, a chapter, the roles.
//! 4. A test in `rules/tests.rs`: the sound host stays without faults, the broken one has this fault
//!    alone.
//! 5. If it can be mended from here: a variant of [`fix::Fix`], its steps in `fix/plan.rs` with what
//!    undoes them, and a case in `tests/doctor` that checks by other means that it was mended.
//! 6. A mention in `docs/troubleshooting.md` if it checks a new subject or has a fix.

#![forbid(unsafe_code)]

pub mod ceph_probe;
pub mod check;
pub mod collect;
pub mod facts;
pub mod fix;
pub mod limits;
pub mod ownership;
pub mod report;
pub mod rules;
pub mod show;
pub mod support;
pub mod wishes;

pub use collect::{Roots, gather, within};
pub use report::{Report, Style};
pub use wishes::{Role, Wishes};
