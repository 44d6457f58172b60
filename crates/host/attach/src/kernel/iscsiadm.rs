//! open-iscsi's records and sessions, by its own `iscsiadm`.
//!
//! All that is made carries our own interface record's name, so nothing of the host's own records is
//! read, changed or deleted. Secrets get into a node record by its file, never as an argument.

use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use atomic_file::AtomicFile;
use zeroize::Zeroizing;

use super::{KernelError, Places};
use crate::config::Digest;
use crate::limits;
use crate::tool::Tool;
use crate::wanted::{Secrets, Wanted};

/// `iscsiadm`: there is no such record or session.
const NOT_FOUND: i32 = 21;
/// `iscsiadm`: the session exists.
const EXISTS: i32 = 15;

/// Names of a node record, with what they are set to; `None` takes the host's default away.
type Settings = Vec<(&'static str, Option<Zeroizing<String>>)>;

/// One portal of a target, under our interface.
#[derive(Debug)]
pub(super) struct Node<'a> {
    pub(super) places: &'a Places,
    pub(super) iface: &'a str,
    pub(super) target: &'a str,
    pub(super) portal: SocketAddr,
}

impl Node<'_> {
    /// Makes interface and node record, with all that is wanted in them.
    pub(super) fn make(&self, wanted: &Wanted, secrets: &Secrets) -> Result<(), KernelError> {
        self.none_in_the_way()?;
        let iface = || self.adm("iface").args(["-I", self.iface]);
        if !self
            .places
            .databases()
            .any(|at| at.join("ifaces").join(self.iface).exists())
        {
            self.run("create an interface record", iface().args(["-o", "new"]))?;
        }
        let named = ["-o", "update", "-n", "iface.initiatorname", "-v"];
        let update = iface().args(named).arg(&wanted.initiator);
        self.run("set the initiator name", update)?;
        self.run("create a node record", self.node().args(["-o", "new"]))?;
        let (database, path) = self.record().ok_or_else(|| KernelError::NoRecord {
            places: self.places.databases.clone(),
        })?;
        let settings = settings(wanted, secrets)?;
        rewrite(&database, &path, self.iface, &settings)
            .map_err(|source| KernelError::Record { path, source })
    }

    /// Logs in; also where a session is there already.
    pub(super) fn log_in(&self) -> Result<(), KernelError> {
        let login = self.node().arg("--login");
        self.call("log in", login, limits::LOGIN_TIME_MAX, &[EXISTS])
    }

    /// Takes our node record away.
    pub(super) fn delete(&self) -> Result<(), KernelError> {
        if self.record().is_none() {
            return Ok(());
        }
        let delete = self.node().args(["-o", "delete"]);
        self.call(
            "delete a node record",
            delete,
            limits::LOOK_TIME_MAX,
            &[NOT_FOUND],
        )
    }

    /// A record without a portal group is a file that knows one interface alone: another's must not
    /// be overwritten.
    fn none_in_the_way(&self) -> Result<(), KernelError> {
        let file = self.portal_name();
        for nodes in self.target_directories()? {
            let path = nodes.join(&file);
            if path.is_file() && !self.is_ours(&path) {
                return Err(KernelError::ForeignRecord { path });
            }
        }
        Ok(())
    }

    /// The database and the file of our record.
    fn record(&self) -> Option<(PathBuf, PathBuf)> {
        let file = self.portal_name();
        let grouped = format!("{file},");
        for database in self.places.databases() {
            let nodes = database.join("nodes").join(self.target);
            let Ok(entries) = std::fs::read_dir(&nodes) else {
                continue;
            };
            for entry in entries.flatten().take(limits::RECORDS_MAX) {
                let name = entry.file_name();
                let name = name.to_string_lossy();
                let path = match () {
                    () if *name == *file => entry.path(),
                    () if name.starts_with(&grouped) => entry.path().join(self.iface),
                    () => continue,
                };
                if path.is_file() && self.is_ours(&path) {
                    return Some((database.to_owned(), path));
                }
            }
        }
        None
    }

    fn is_ours(&self, path: &Path) -> bool {
        let ours = format!("iface.iscsi_ifacename = {}", self.iface);
        read(path).is_ok_and(|text| text.lines().any(|line| line.trim() == ours))
    }

    fn target_directories(&self) -> Result<Vec<PathBuf>, KernelError> {
        let mut parts = Path::new(self.target).components();
        let plain = matches!(
            (parts.next(), parts.next()),
            (Some(Component::Normal(_)), None)
        );
        if !plain {
            return Err(KernelError::TargetName(self.target.to_owned()));
        }
        let nodes = self
            .places
            .databases()
            .map(|at| at.join("nodes").join(self.target));
        Ok(nodes.collect())
    }

    fn portal_name(&self) -> String {
        format!("{},{}", self.portal.ip(), self.portal.port())
    }

    fn adm(&self, mode: &str) -> Tool {
        self.places
            .tool("iscsiadm", "open-iscsi")
            .args(["-m", mode])
    }

    fn node(&self) -> Tool {
        let portal = self.portal.to_string();
        let of = ["-T", self.target, "-p", &portal, "-I", self.iface];
        self.adm("node").args(of)
    }

    fn run(&self, what: &'static str, tool: Tool) -> Result<(), KernelError> {
        self.call(what, tool, limits::LOOK_TIME_MAX, &[])
    }

    fn call(
        &self,
        what: &'static str,
        tool: Tool,
        bound: Duration,
        good: &[i32],
    ) -> Result<(), KernelError> {
        called(what, tool, bound, good)
    }
}

/// Logs a session out, by its number: whatever has become of its records. Also where it is gone.
pub(super) fn log_out(places: &Places, session: u32) -> Result<(), KernelError> {
    let number = session.to_string();
    let tool = places.tool("iscsiadm", "open-iscsi");
    let logout = tool.args(["-m", "session", "-r", &number, "--logout"]);
    called("log out", logout, limits::LOGIN_TIME_MAX, &[NOT_FOUND])
}

/// Takes our interface record away.
pub(super) fn delete_iface(places: &Places, iface: &str) -> Result<(), KernelError> {
    if !places
        .databases()
        .any(|at| at.join("ifaces").join(iface).exists())
    {
        return Ok(());
    }
    let tool = places.tool("iscsiadm", "open-iscsi");
    let delete = tool.args(["-m", "iface", "-I", iface, "-o", "delete"]);
    called(
        "delete an interface record",
        delete,
        limits::LOOK_TIME_MAX,
        &[NOT_FOUND],
    )
}

fn called(
    what: &'static str,
    tool: Tool,
    bound: Duration,
    good: &[i32],
) -> Result<(), KernelError> {
    let said = tool.status(bound)?;
    let code = said.status.code();
    if said.status.success() || code.is_some_and(|code| good.contains(&code)) {
        return Ok(());
    }
    let words = said
        .stderr
        .lines()
        .map(|line| line.trim_start_matches("iscsiadm: ").trim());
    let words: Vec<&str> = words.filter(|line| !line.is_empty()).collect();
    let said = match words.as_slice() {
        [] => said.status.to_string(),
        words => words.join("; "),
    };
    Err(KernelError::Adm { what, code, said })
}

/// What a session has counted, as `iscsiadm` tells it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Counted {
    pub(super) sent: u64,
    pub(super) received: u64,
    pub(super) commands: u64,
    pub(super) timeouts: u64,
    pub(super) digest_errors: u64,
}

/// Asks for a session's counters.
pub(super) fn count(places: &Places, session: u32) -> Option<Counted> {
    let tool = places.tool("iscsiadm", "open-iscsi");
    let number = session.to_string();
    let asked = tool.args(["-m", "session", "-r", &number, "-s"]);
    let said = asked.run(limits::CONTROL_TIME_MAX).ok()?;
    Some(counted(&said.stdout))
}

fn counted(text: &str) -> Counted {
    let mut found = Counted::default();
    for line in text.lines() {
        let Some((name, value)) = line.trim().split_once(':') else {
            continue;
        };
        let Ok(value) = value.trim().parse() else {
            continue;
        };
        match name.trim() {
            "txdata_octets" => found.sent = value,
            "rxdata_octets" => found.received = value,
            "scsicmd_pdus" => found.commands = value,
            "timeout_err" => found.timeouts = value,
            "digest_err" => found.digest_errors = value,
            _ => {}
        }
    }
    found
}

/// What our node record says beside the host's defaults.
fn settings(wanted: &Wanted, secrets: &Secrets) -> Result<Settings, KernelError> {
    let digest = |wish| match wish {
        Digest::Avoid => "None,CRC32C",
        Digest::Prefer => "CRC32C,None",
        Digest::Require => "CRC32C",
    };
    let patience = match wanted.patience {
        0 => "-1".to_owned(),
        seconds => seconds.to_string(),
    };
    let set = |text: &str| Some(Zeroizing::new(text.to_owned()));
    let mut out: Settings = vec![
        ("iface.initiatorname", set(&wanted.initiator)),
        // Neither at boot nor by anybody's `--loginall`, and no more of the target than is wanted.
        ("node.startup", set("manual")),
        ("node.conn[0].startup", set("manual")),
        ("node.session.scan", set("manual")),
        ("node.session.nr_sessions", set("1")),
        ("node.session.timeo.replacement_timeout", set(&patience)),
        ("node.session.initial_login_retry_max", set("1")),
        ("node.conn[0].timeo.login_timeout", set("10")),
        ("node.conn[0].timeo.noop_out_interval", set("2")),
        ("node.conn[0].timeo.noop_out_timeout", set("4")),
        (
            "node.conn[0].iscsi.HeaderDigest",
            set(digest(wanted.header_digest)),
        ),
        (
            "node.conn[0].iscsi.DataDigest",
            set(digest(wanted.data_digest)),
        ),
    ];
    type Pair = (Option<Zeroizing<String>>, Option<Zeroizing<String>>);
    let account = |user: &Option<String>, secret: &Option<String>| match user {
        None => Ok::<Pair, KernelError>((None, None)),
        Some(user) => {
            let secret = secret
                .as_deref()
                .ok_or_else(|| KernelError::NoSecret { user: user.clone() })?;
            Ok((
                Some(value("CHAP user", user)?),
                Some(value("CHAP secret", secret)?),
            ))
        }
    };
    let own = account(&wanted.user, &secrets.secret)?;
    let mutual = account(&wanted.mutual_user, &secrets.mutual)?;
    let method = if own.0.is_some() { "CHAP" } else { "None" };
    out.push(("node.session.auth.authmethod", set(method)));
    out.push(("node.session.auth.username", own.0));
    out.push(("node.session.auth.password", own.1));
    out.push(("node.session.auth.username_in", mutual.0));
    out.push(("node.session.auth.password_in", mutual.1));
    Ok(out)
}

/// A value as a line of a record can carry it: its reader takes blanks at the ends away.
fn value(what: &'static str, text: &str) -> Result<Zeroizing<String>, KernelError> {
    let blank = text.trim().len() != text.len() || text.is_empty();
    if blank || text == "<empty>" || text.contains(char::is_control) {
        return Err(KernelError::Value { what });
    }
    if text.len() > limits::RECORD_VALUE_BYTES_MAX {
        return Err(KernelError::Value { what });
    }
    Ok(Zeroizing::new(text.to_owned()))
}

/// Puts settings into a record: whole or not at all, and readable by nobody else at any time.
fn rewrite(database: &Path, path: &Path, iface: &str, settings: &Settings) -> io::Result<()> {
    const ALGORITHMS: &str = "node.session.auth.chap_algs";
    let text = read(path)?;
    let mut kept = Zeroizing::new(String::with_capacity(text.len() * 2));
    let mut algorithms = false;
    for line in text.lines() {
        let name = line.split('=').next().unwrap_or_default().trim();
        algorithms |= name == ALGORITHMS;
        let replaced = settings.iter().any(|(set, _)| *set == name);
        if !replaced && name != ALGORITHMS && !line.starts_with("# END") {
            kept.push_str(line);
            kept.push('\n');
        }
    }
    for (name, value) in settings {
        if let Some(value) = value {
            for part in [*name, " = ", value.as_str(), "\n"] {
                kept.push_str(part);
            }
        }
    }
    // A release that does not know the line knows MD5 alone.
    if algorithms {
        kept.push_str("node.session.auth.chap_algs = SHA3-256,SHA256,SHA1,MD5\n");
    }
    kept.push_str("# END RECORD\n");
    // Beside the directories that are searched for records.
    let new = database.join(format!(".{iface}.new"));
    Ok(AtomicFile::new(path)
        .temporary(new)
        .write(kept.as_bytes())?)
}

fn read(path: &Path) -> io::Result<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::new());
    let file = File::open(path)?.take(limits::ATTACHMENT_FILE_BYTES_MAX);
    { file }.read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read() {
        let text = "Stats for session [sid: 1, target: t]\niSCSI SNMP:\n\ttxdata_octets: 12\n\
                    \trxdata_octets: 34\n\tscsicmd_pdus: 5\n\tdigest_err: 0\n\ttimeout_err: 1\n";
        let found = counted(text);
        assert_eq!((found.sent, found.received, found.commands), (12, 34, 5));
        assert_eq!((found.timeouts, found.digest_errors), (1, 0));
    }

    #[test]
    fn values_that_a_record_would_change_are_refused() {
        for bad in [
            "",
            " a",
            "a ",
            "a\nnode.name = b",
            "<empty>",
            &"x".repeat(300),
        ] {
            assert!(value("secret", bad).is_err(), "{bad:?}");
        }
        for good in ["\"ab\"", "#abc", "a  b", "=ab", "ab\\"] {
            assert_eq!(value("secret", good).unwrap().as_str(), good);
        }
    }
}
