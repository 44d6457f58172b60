//! One module for each noun of the command line.

pub(crate) mod access;
pub(crate) mod alert;
pub(crate) mod apply;
pub(crate) mod backup;
mod backup_file;
pub(crate) mod bench;
pub(crate) mod branch;
pub(crate) mod capacity;
pub(crate) mod certificate;
pub(crate) mod chap;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod console;
pub(crate) mod device;
pub(crate) mod directory;
pub(crate) mod discovery;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod event;
pub(crate) mod files;
pub(crate) mod gateway;
pub(crate) mod health;
pub(crate) mod host;
pub(crate) mod initiator;
pub(crate) mod isns;
pub(crate) mod lun;
pub(crate) mod manual;
pub(crate) mod outgoing;
pub(crate) mod pool;
pub(crate) mod portal;
pub(crate) mod redirect;
pub(crate) mod remote;
mod remote_access;
mod removal;
pub(crate) mod schedule;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod setup;
pub(crate) mod site;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod support_bundle;
pub(crate) mod target;
pub(crate) mod task;
pub(crate) mod token;
pub(crate) mod trace;
pub(crate) mod user;

use crate::cli::Context;
use crate::failure::Failure;

/// Reports that the user declined a question.
fn nothing_done(context: &Context) -> Result<(), Failure> {
    context.output.done(&(), "nothing was changed")
}

/// `1 session`, `2 sessions`.
fn count(number: usize, thing: &str) -> String {
    if number == 1 {
        format!("1 {thing}")
    } else {
        format!("{number} {thing}s")
    }
}

/// Seconds as people say them.
fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", seconds / 60),
        3600..86400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86400, seconds % 86400 / 3600),
    }
}

/// `yes` or `no`.
fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Names with commas; `none` instead of nothing.
fn listed(names: &[String], none: &str) -> String {
    if names.is_empty() {
        none.to_owned()
    } else {
        names.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words() {
        assert_eq!(count(1, "session"), "1 session");
        assert_eq!(count(0, "session"), "0 sessions");
        assert_eq!(duration(59), "59 s");
        assert_eq!(duration(3599), "59 min");
        assert_eq!(duration(7260), "2 h 1 min");
        assert_eq!(duration(90_000), "1 d 1 h");
    }
}
