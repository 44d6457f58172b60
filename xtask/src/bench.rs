//! `bench`: Sanctum beside other programs, with optimized binaries, and a page with tables and plots of it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::{console, package, packages, process};

/// Options of `bench`. Without a subcommand, it runs `summary`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Bench {
    #[command(subcommand)]
    subject: Option<Subject>,
    #[command(flatten)]
    summary: San,
}

/// What is measured.
#[derive(Debug, Subcommand)]
enum Subject {
    /// The default: the main figures of the SAN, VM disks, migration, failover, snapshots and the branch cache (root)
    Summary(San),
    /// The branch cache: hashes beside `openssl speed`, a hosted cache beside nginx, the proxy beside squid and nginx
    /// behind a slow link (root)
    Branch(Options),
    /// The SAN: compared with tgt and the targets of --also, with `iscsi-perf` and our own load generator (root)
    San(San),
    /// Snapshots, changed-block tracking, and backups beside `restic backup` (root)
    Snapshots(Options),
    /// LUNs on Ceph: `rates` beside fio and tgt, the `pause` of a takeover, and `memory` with 200 images (root)
    Ceph(Options),
    /// Replicated storage: `rates` beside fio, and latency and memory during a `resync` of 5 GiB (root)
    Storage(Options),
    /// Two servers and an array: failover with a disk `witness`, and the `pauses` and `rates` of a pool (root)
    Array(Options),
    /// VMs: an import beside `qemu-img convert`, and ten clones of a template (root)
    Vms(Options),
    /// `iops`, `smb`, `hosted` and API `lists` beside the optimized programs in the directory SANCTUM_PREVIOUS (root)
    Previous(Options),
}

/// How.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Runs only this part of the branch cache (hashing, hosted, proxy, latency, smb), or the SAN parts (such as goals, durable, disks) and cases whose names contain TEXT
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Runs of each program, in turn with the others (default: 5)
    #[arg(long)]
    rounds: Option<u32>,
    /// Directory for the report
    #[arg(long, value_name = "DIRECTORY", default_value = "target/reports")]
    report: PathBuf,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            only: Vec::new(),
            rounds: None,
            report: "target/reports".into(),
        }
    }
}

/// How, for the SAN.
#[derive(Args, Debug)]
pub(crate) struct San {
    #[command(flatten)]
    options: Options,
    /// The main figures, in about two minutes
    #[arg(long)]
    quick: bool,
    /// Another target, which is only read. MEDIUM (ram, none, write-back or write-through) selects the cases that the LUN
    /// joins. Where a target named spdk takes part, the goals for the best peer apply
    #[arg(long, value_name = "NAME=iscsi://HOST/TARGET/LUN[#MEDIUM]")]
    also: Vec<String>,
    /// Stops this local target of --also between its runs, and resumes it at the end. For a target that polls
    #[arg(long, value_name = "NAME", requires = "also")]
    pause: Vec<String>,
    /// Also writes to the LUNs of --also, which destroys their data
    #[arg(long, requires = "also")]
    overwrite: bool,
}

impl San {
    fn words(&self) -> Vec<&str> {
        let flags = [("--quick", self.quick), ("--overwrite", self.overwrite)];
        let flags = flags.into_iter().filter(|(_, wanted)| *wanted);
        let also = self.also.iter().flat_map(|one| ["--also", one.as_str()]);
        let pause = self.pause.iter().flat_map(|one| ["--pause", one.as_str()]);
        flags
            .map(|(flag, _)| flag)
            .chain(also)
            .chain(pause)
            .collect()
    }
}

/// What a benchmark needs beside Python and its packages.
struct Needs {
    name: &'static str,
    /// Debian's packages of the programs that are measured beside ours, and of those that measure.
    packages: &'static [&'static str],
    /// What Cargo builds along with the packaged programs.
    build: &'static [&'static str],
}

const BRANCH: Needs = Needs {
    name: "branch",
    packages: &[
        "iproute2",
        "libssl-dev",
        "nftables",
        "nginx-light",
        "openssl",
        "pkgconf",
        "python3-venv",
        "samba",
        "smbclient",
        "squid",
        "wrk",
    ],
    build: &["-p", "branch", "--example", "branch-demo"],
};

const SAN: Needs = Needs {
    name: "san",
    packages: &[
        "binutils",
        "btrfs-progs",
        "iproute2",
        "libiscsi-bin",
        "libssl-dev",
        "linux-perf",
        "nftables",
        "pkgconf",
        "python3-venv",
        "qemu-block-extra",
        "qemu-utils",
        "restic",
        "tgt",
        "xfsprogs",
    ],
    build: &["-p", "loadgen"],
};

const SUMMARY: Needs = Needs {
    name: "summary",
    ..SAN
};

const SNAPSHOTS: Needs = Needs {
    name: "snapshots",
    ..SAN
};

const CEPH: Needs = Needs {
    name: "ceph",
    packages: &[
        "ceph-common",
        "ceph-mgr",
        "ceph-mon",
        "ceph-osd",
        "fio",
        "iproute2",
        "libssl-dev",
        "nftables",
        "pkgconf",
        "python3-venv",
        "qemu-system-x86",
        "qemu-utils",
        "tgt",
        "tgt-rbd",
    ],
    build: &["-p", "loadgen", "-p", "initiator", "--example", "lun"],
};

const STORAGE: Needs = Needs {
    name: "storage",
    ..CEPH
};

const ARRAY: Needs = Needs {
    name: "array",
    packages: &[
        "busybox-static",
        "fio",
        "iproute2",
        "libssl-dev",
        "nftables",
        "open-iscsi",
        "pkgconf",
        "python3-venv",
        "qemu-system-x86",
        "sg3-utils",
        "xfsprogs",
    ],
    build: &[],
};

const VMS: Needs = Needs {
    name: "vms",
    packages: &[
        "chromium-headless-shell",
        "systemd",
        "iproute2",
        "libssl-dev",
        "nftables",
        "pkgconf",
        "python3-venv",
        "qemu-block-extra",
        "qemu-system-x86",
        "qemu-utils",
        "unzip",
        "xfsprogs",
        "zstd",
    ],
    ..SAN
};

const PREVIOUS: Needs = Needs {
    name: "previous",
    packages: &[
        "curl",
        "iproute2",
        "libssl-dev",
        "pkgconf",
        "python3-venv",
        "qemu-block-extra",
        "qemu-utils",
        "smbclient",
        "wrk",
    ],
    ..SAN
};

impl Bench {
    /// Installs, builds, measures; `false` when a promise does not hold.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        let (held, _) = match &self.subject {
            None => measure(root, &SUMMARY, &self.summary.options, &self.summary.words())?,
            Some(Subject::Summary(san)) => measure(root, &SUMMARY, &san.options, &san.words())?,
            Some(Subject::Branch(options)) => measure(root, &BRANCH, options, &[])?,
            Some(Subject::Snapshots(options)) => measure(root, &SNAPSHOTS, options, &[])?,
            Some(Subject::Ceph(options)) => measure(root, &CEPH, options, &[])?,
            Some(Subject::Array(options)) => measure(root, &ARRAY, options, &[])?,
            Some(Subject::Storage(options)) => measure(root, &STORAGE, options, &[])?,
            Some(Subject::Vms(options)) => measure(root, &VMS, options, &[])?,
            Some(Subject::Previous(options)) => measure(root, &PREVIOUS, options, &[])?,
            Some(Subject::San(san)) => measure(root, &SAN, &san.options, &san.words())?,
        };
        Ok(held)
    }
}

/// The branch cache as `prove` has it: whether all promises hold, and what came of them.
pub(crate) fn branch(root: &Path) -> Result<(bool, String)> {
    let (held, lines) = measure(root, &BRANCH, &Options::default(), &[])?;
    Ok((held, lines.join("<br>")))
}

/// The SAN as `prove` has it, likewise.
pub(crate) fn san(root: &Path) -> Result<(bool, String)> {
    let (held, lines) = measure(root, &SAN, &Options::default(), &[])?;
    Ok((held, lines.join("<br>")))
}

/// Also gives the lines that sum up: single rounds and tables are indented.
fn measure(
    root: &Path,
    needs: &Needs,
    options: &Options,
    more: &[&str],
) -> Result<(bool, Vec<String>)> {
    packages::install_only(needs.packages)?;
    let python = console::python_with(root, "plots", "tests/perf/requirements.txt")?;
    let programs = package::build(root, needs.build)?;
    let mut command = Command::new(python);
    command
        .arg("-u")
        .arg(root.join("tests/perf/bench.py"))
        .arg(needs.name)
        .args(more)
        .arg("--report")
        .arg(root.join(&options.report))
        .arg("--bin-dir")
        .arg(programs);
    if let Some(rounds) = options.rounds {
        command.args(["--rounds", &rounds.to_string()]);
    }
    for part in &options.only {
        command.args(["--only", part]);
    }
    let mut lines = Vec::new();
    let bound = Duration::from_secs(2 * 3600);
    let ended = process::run(command.current_dir(root), bound, |line| {
        println!("{line}");
        if !line.is_empty() && !line.starts_with(' ') {
            lines.push(line.to_owned());
        }
    })?;
    Ok((ended.success(), lines))
}
