//! Rules: from what was seen to findings. Pure functions.

pub(crate) mod cluster;
pub(crate) mod disks;
pub(crate) mod inventory;
pub(crate) mod machines;
pub(crate) mod network;
pub(crate) mod system;

use doctor::check::{Finding, Seen, Verdict};
use doctor::facts::Facts;
use doctor::rules::CHECKS;
use doctor::show::{Cell, Show, Table};
use doctor::{Role, Wishes};

use crate::catalogue::{Rule, Test};
use crate::evidence::Evidence;
use crate::limits;

/// What a test finds. `seen` is what the doctor sees on each host.
pub(crate) fn judge(test: &Test, evidence: &Evidence, seen: &[Facts]) -> Vec<Finding> {
    let mut findings = match test.rule {
        Rule::Ours(rule) => {
            let judged = rule(evidence).unwrap_or_else(|missing| vec![missing.into()]);
            judged.into_iter().map(|seen| finding(test, seen)).collect()
        }
        Rule::Doctor => by_doctor(test, evidence, seen),
    };
    findings.truncate(limits::FINDINGS_MAX);
    if let Some(first) = findings.first_mut() {
        test.does.clone_into(&mut first.did);
    }
    findings
}

fn finding(test: &Test, seen: Seen) -> Finding {
    seen.finding(test.name, test.title, test.category, None)
}

/// The doctor's check of the same name. What is fine on several hosts is told once.
fn by_doctor(test: &Test, evidence: &Evidence, seen: &[Facts]) -> Vec<Finding> {
    let mut wishes = Wishes::of(Role::Node);
    wishes.ports = ports(evidence);
    let checks: Vec<_> = CHECKS
        .iter()
        .filter(|check| check.id == test.name)
        .copied()
        .collect();
    let all = doctor::check::judge(&checks, seen, &wishes);
    let (fine, mut findings): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|finding| finding.verdict == Verdict::Ok);
    for finding in &mut findings {
        test.title.clone_into(&mut finding.title);
        finding.category = test.category;
    }
    match fine.as_slice() {
        [] => {}
        [one] if one.host.is_none() => {
            findings.push(self::finding(test, Seen::ok(one.saw.clone())));
        }
        fine => {
            let rows = fine.iter().map(|one| {
                let host = one.host.clone().unwrap_or_default();
                [host, one.subject.clone(), one.saw.clone()]
            });
            let shown = table(["Host", "", "Result"], rows);
            let all = if findings.is_empty() {
                "no problems found"
            } else {
                "no other problems found"
            };
            findings.push(self::finding(test, Seen::ok(all).show(shown)));
        }
    }
    findings
}

/// Ports by which hosts speak with each other.
fn ports(evidence: &Evidence) -> Vec<u16> {
    let listeners = evidence.hosts.iter().flat_map(|host| &host.about.listen);
    let mut ports: Vec<u16> = listeners.map(std::net::SocketAddr::port).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// A table of texts.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> Show {
    let rows = rows.into_iter().map(|row| row.map(Cell::from));
    judged_table(head, rows)
}

/// A table whose cells show how they came out.
fn judged_table<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [Cell; N]>,
) -> Show {
    Show::Table(Table {
        title: String::new(),
        head: head.map(str::to_owned).to_vec(),
        rows: rows.into_iter().map(Vec::from).collect(),
    })
}

/// `a`, `a and b`, `a, b and c`.
pub(crate) fn list<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<T> = names.into_iter().collect();
    match names.as_slice() {
        [] => "none".to_owned(),
        [one] => one.as_ref().to_owned(),
        [first @ .., last] => {
            let first: Vec<&str> = first.iter().map(AsRef::as_ref).collect();
            format!("{} and {}", first.join(", "), last.as_ref())
        }
    }
}

/// `1 host`, `2 hosts`.
pub(crate) fn count(number: usize, thing: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} {thing}{ending}")
}

/// Bytes as people write them.
fn bytes(number: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = units.into_iter().find(|(_, shift)| number >> shift > 0);
    let Some((unit, shift)) = unit else {
        return format!("{number} B");
    };
    let tenths = (u128::from(number) * 10) >> shift;
    match tenths % 10 {
        0 => format!("{} {unit}", tenths / 10),
        part => format!("{}.{part} {unit}", tenths / 10),
    }
}

/// Microseconds as milliseconds, for people and plots.
#[expect(clippy::cast_precision_loss, reason = "figures for people and plots")]
fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
