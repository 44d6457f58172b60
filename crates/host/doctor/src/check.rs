//! Checks and what they find.
//!
//! A check is a pure function: facts of one host (or of several) and wishes in, findings out. It
//! reads no file, asks no clock and starts nothing, so each is tested by giving it facts.

use serde::{Deserialize, Serialize};

use crate::facts::{Fact, Facts, Known};
use crate::fix::Fix;
use crate::show::Show;
use crate::wishes::{Role, Wishes};

/// What a check is about: the chapters of a report.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Category {
    /// What there is; changes and judges nothing.
    Inventory,
    /// Kernel, memory, clock, programs.
    System,
    /// Interfaces, paths, names, ports, firewalls.
    Network,
    /// Disks and file systems.
    Storage,
    /// What running virtual machines needs.
    VirtualMachines,
    /// A cluster that is there: votes, roles, times.
    Cluster,
}

impl Category {
    /// All of them, in the order of a report.
    pub const ALL: [Self; 6] = [
        Self::Inventory,
        Self::System,
        Self::Network,
        Self::Storage,
        Self::VirtualMachines,
        Self::Cluster,
    ];

    /// Its heading.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Inventory => "Inventory",
            Self::System => "System",
            Self::Network => "Network",
            Self::Storage => "Storage",
            Self::VirtualMachines => "Virtual machines",
            Self::Cluster => "Cluster and quorum",
        }
    }
}

/// How a check came out, the better ones first.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// As it should be.
    Ok,
    /// Worth knowing.
    Note,
    /// It could not be judged: a fact is missing.
    NotRun,
    /// It works, worse or less safely than it could.
    Warning,
    /// It does not do what is wished for.
    Failure,
}

impl Verdict {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Ok,
        Self::Note,
        Self::NotRun,
        Self::Warning,
        Self::Failure,
    ];

    /// As people read it.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Note => "note",
            Self::NotRun => "not run",
            Self::Warning => "warning",
            Self::Failure => "failure",
        }
    }
}

/// A figure of a finding, for tables and plots.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Measure {
    /// What was measured.
    pub name: String,
    /// How much.
    pub value: f64,
    /// Of what.
    pub unit: String,
}

/// What a check saw, before it is known on which host.
#[derive(Clone, Debug, PartialEq)]
pub struct Seen {
    /// What it is about: an interface, a peer, a setting; empty where there is only one.
    pub subject: String,
    /// How it came out.
    pub verdict: Verdict,
    /// What was seen.
    pub saw: String,
    /// Why it matters; empty where all is well.
    pub why: String,
    /// What mends it: a command, or where it is to be done.
    pub mend: String,
    /// What `--fix` does about it.
    pub fix: Option<Fix>,
    /// Figures.
    pub measures: Vec<Measure>,
    /// Tables and plots.
    pub shows: Vec<Show>,
}

impl Seen {
    fn new(verdict: Verdict, saw: impl Into<String>) -> Self {
        Self {
            subject: String::new(),
            verdict,
            saw: saw.into(),
            why: String::new(),
            mend: String::new(),
            fix: None,
            measures: Vec::new(),
            shows: Vec::new(),
        }
    }

    /// As it should be.
    pub fn ok(saw: impl Into<String>) -> Self {
        Self::new(Verdict::Ok, saw)
    }

    /// Worth knowing.
    pub fn note(saw: impl Into<String>) -> Self {
        Self::new(Verdict::Note, saw)
    }

    /// It could be better.
    pub fn warning(saw: impl Into<String>) -> Self {
        Self::new(Verdict::Warning, saw)
    }

    /// It does not do.
    pub fn failure(saw: impl Into<String>) -> Self {
        Self::new(Verdict::Failure, saw)
    }

    /// It could not be judged.
    pub fn not_run(reason: impl Into<String>) -> Self {
        Self::new(Verdict::NotRun, reason)
    }

    /// What it is about.
    #[must_use]
    pub fn about(mut self, subject: impl Into<String>) -> Self {
        self.subject = subject.into();
        self
    }

    /// Why it matters.
    #[must_use]
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.why = why.into();
        self
    }

    /// What mends it.
    #[must_use]
    pub fn mend(mut self, mend: impl Into<String>) -> Self {
        self.mend = mend.into();
        self
    }

    /// What `--fix` does about it; its command is what mends it, unless another is told.
    #[must_use]
    pub fn fix(mut self, fix: Fix) -> Self {
        if self.mend.is_empty() {
            self.mend = fix.command();
        }
        self.fix = Some(fix);
        self
    }

    /// A figure.
    #[must_use]
    pub fn measure(mut self, name: &str, value: f64, unit: &str) -> Self {
        self.measures.push(Measure {
            name: name.to_owned(),
            value,
            unit: unit.to_owned(),
        });
        self
    }

    /// A table or a plot.
    #[must_use]
    pub fn show(mut self, show: Show) -> Self {
        self.shows.push(show);
        self
    }

    /// As the finding of a check: its name for programs, its title, its chapter, and the host; `None`:
    /// all of them together.
    #[must_use]
    pub fn finding(self, id: &str, title: &str, category: Category, host: Option<&str>) -> Finding {
        Finding {
            check: id.to_owned(),
            title: title.to_owned(),
            category,
            host: host.map(str::to_owned),
            subject: self.subject,
            verdict: self.verdict,
            saw: self.saw,
            why: self.why,
            mend: self.mend,
            fix: self.fix,
            measures: self.measures,
            did: String::new(),
            shows: self.shows,
        }
    }
}

/// A fact that is needed is not known; becomes a "not run".
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Missing(String);

impl From<Missing> for Seen {
    fn from(missing: Missing) -> Self {
        Self::not_run(missing.0)
    }
}

impl Missing {
    /// Why the check cannot be made.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// What a check comes to.
pub type Judged = Result<Vec<Seen>, Missing>;

/// The value of a fact, or the reason why the check cannot be made.
///
/// # Errors
/// The fact is not known.
pub fn known<T>(fact: &Fact<T>) -> Result<&T, Missing> {
    match &fact.known {
        Known::Value(value) => Ok(value),
        Known::Unknown(why) => Err(Missing(format!("{}: {why}", fact.how))),
    }
}

/// What a check looks at.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// One host at a time.
    Host(fn(&Facts, &Wishes) -> Judged),
    /// All hosts together.
    Hosts(fn(&[Facts], &Wishes) -> Judged),
}

/// A check.
#[derive(Clone, Copy)]
pub struct Check {
    /// Its name for programs; never changes.
    pub id: &'static str,
    /// Its name for people.
    pub title: &'static str,
    /// Chapter.
    pub category: Category,
    /// Roles that it matters to.
    pub roles: &'static [Role],
    /// What it does.
    pub scope: Scope,
}

impl std::fmt::Debug for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Check").field("id", &self.id).finish()
    }
}

/// What a check found.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Finding {
    /// The check's name for programs.
    pub check: String,
    /// The check's name for people.
    pub title: String,
    /// Chapter.
    pub category: Category,
    /// Host that it was seen on; `None`: all of them together.
    pub host: Option<String>,
    /// What it is about; empty where there is only one.
    pub subject: String,
    /// How it came out.
    pub verdict: Verdict,
    /// What was seen, or why it could not be judged.
    pub saw: String,
    /// Why it matters.
    pub why: String,
    /// What mends it.
    pub mend: String,
    /// What `--fix` does about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fix: Option<Fix>,
    /// Figures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub measures: Vec<Measure>,
    /// What was done to find out, where it was more than looking.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub did: String,
    /// Tables and plots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shows: Vec<Show>,
}

/// Makes the checks that matter to the role.
pub fn judge(checks: &[Check], hosts: &[Facts], wishes: &Wishes) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mine = checks
        .iter()
        .filter(|check| check.roles.contains(&wishes.role));
    for check in mine {
        match check.scope {
            Scope::Host(rule) => {
                for host in hosts {
                    let name = Some(host.host.as_str());
                    findings.extend(found(*check, name, rule(host, wishes)));
                }
            }
            Scope::Hosts(rule) => findings.extend(found(*check, None, rule(hosts, wishes))),
        }
    }
    findings
}

fn found(check: Check, host: Option<&str>, judged: Judged) -> Vec<Finding> {
    let seen = judged.unwrap_or_else(|missing| vec![missing.into()]);
    let finding = |seen: Seen| seen.finding(check.id, check.title, check.category, host);
    seen.into_iter().map(finding).collect()
}
