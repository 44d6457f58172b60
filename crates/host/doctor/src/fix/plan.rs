//! From what is to be mended to steps on this host, and the preview of them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::collect::{Roots, read, setting_path, words};
use crate::fix::kept::held;
use crate::fix::{Fix, joined, ports, quoted};
use crate::limits;

/// Where settings of the kernel that we set are kept.
const SYSCTL_FILE: &str = "/etc/sysctl.d/60-sanctum.conf";

/// One step.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// A setting of the running kernel gets a value.
    Setting {
        /// Name with dots.
        key: String,
        /// Its file.
        path: PathBuf,
        /// Value that it has.
        was: String,
        /// Value that it gets.
        value: String,
    },
    /// A file gets a text.
    Write {
        /// Which.
        path: PathBuf,
        /// Its text; `None`: it is made.
        was: Option<String>,
        /// Its new text.
        text: String,
        /// Where its old text is kept.
        kept: PathBuf,
        /// The settings that it is to hold; one that the kernel refuses is left out of it.
        settings: BTreeMap<String, String>,
    },
    /// A command runs.
    Run {
        /// Its words.
        words: Vec<String>,
        /// What undoes it, for a shell.
        undo: String,
    },
}

/// Everything that is to be done, and what cannot be done from here.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Plan {
    /// Steps in their order.
    pub steps: Vec<Step>,
    /// From this step on each needs the ones before it, back to this one: the firewall's. Those before
    /// it stand alone.
    pub chained: usize,
    /// What lasts only until the next boot, or is not done: said before anything is done.
    pub remarks: Vec<String>,
}

/// Planning failed; nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The setting cannot be read.
    #[error("cannot read the current value of {key}: {why}. Run as root, or check {path}")]
    Setting {
        /// Name with dots.
        key: String,
        /// Its file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// A file cannot be read.
    #[error("cannot read {path} before changing it: {why}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// It is no file.
    #[error(
        "cannot change {path}: it resolves to {real}, which is not a regular file (a link to /dev/null masks a file)"
    )]
    Kind {
        /// Which.
        path: PathBuf,
        /// What it leads to.
        real: PathBuf,
    },
    /// No name is left for the old text.
    #[error(
        "cannot change {path}: it already has {most} backups. Delete some of the *.sanctum-undo.* files beside it"
    )]
    Undos {
        /// Which.
        path: PathBuf,
        /// How many there may be.
        most: u32,
    },
}

impl Plan {
    /// What `fixes` come to here.
    ///
    /// # Errors
    /// What is there already cannot be read.
    pub fn make(fixes: &[Fix], roots: &Roots) -> Result<Self, PlanError> {
        let mut plan = Self::default();
        plan.settings(fixes, roots)?;
        for fix in fixes {
            if let Fix::InterfaceMtu { interface, was, .. } = fix {
                let undo = format!("ip link set dev {} mtu {was}", quoted(interface));
                plan.run(fix, &undo);
                plan.remarks.push(format!(
                    "the new MTU of {interface} will be lost at the next boot; also set it in the network configuration"
                ));
            }
        }
        plan.chained = plan.steps.len();
        for fix in fixes {
            match fix {
                Fix::Sysctl { .. } | Fix::InterfaceMtu { .. } => {}
                Fix::Firewalld {
                    zone,
                    port,
                    to,
                    protocol,
                } => {
                    let port = ports(*port, *to, '-');
                    for (words, kept) in fix.commands().into_iter().zip(["--permanent ", ""]) {
                        let undo = format!(
                            "firewall-cmd {kept}--zone={} --remove-port={port}/{}",
                            quoted(zone),
                            protocol.name()
                        );
                        plan.steps.push(Step::Run { words, undo });
                    }
                }
                Fix::Ufw { .. } => {
                    for words in fix.commands() {
                        let undo = joined(&words).replacen("ufw allow", "ufw delete allow", 1);
                        plan.steps.push(Step::Run { words, undo });
                    }
                }
                Fix::Nftables { .. } => plan.run(fix, &undo_nft(fix)),
            }
        }
        plan.keep_rules(fixes, roots)?;
        Ok(plan)
    }

    /// Nothing is to be done.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    fn run(&mut self, fix: &Fix, undo: &str) {
        for words in fix.commands() {
            self.steps.push(Step::Run {
                words,
                undo: undo.to_owned(),
            });
        }
    }

    /// Settings: now, and in one file for each boot.
    fn settings(&mut self, fixes: &[Fix], roots: &Roots) -> Result<(), PlanError> {
        let mut wanted = BTreeMap::new();
        for fix in fixes {
            if let Fix::Sysctl { key, value } = fix {
                wanted.insert(key.clone(), value.clone());
            }
        }
        for (key, value) in &wanted {
            let path = roots.path(&setting_path(key));
            let was = read(&path).map_err(|why| PlanError::Setting {
                key: key.clone(),
                path: path.clone(),
                why,
            })?;
            let was = words(&was);
            if was != *value {
                self.steps.push(Step::Setting {
                    key: key.clone(),
                    path,
                    was,
                    value: value.clone(),
                });
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let (path, was) = match held(&roots.path(SYSCTL_FILE)) {
            Err(kind @ PlanError::Kind { .. }) => {
                self.remarks.push(format!(
                    "the new sysctl values will be lost at the next boot: {kind}"
                ));
                return Ok(());
            }
            found => found?,
        };
        let text = merged(was.as_deref(), &wanted);
        self.write(path, was, text)?;
        if let Some(Step::Write { settings, .. }) = self.steps.last_mut() {
            settings.clone_from(&wanted);
        }
        self.remarks.extend(overridden(&wanted, roots));
        Ok(())
    }

    /// A file's new text, unless it has it.
    pub(super) fn write(
        &mut self,
        path: PathBuf,
        was: Option<String>,
        text: String,
    ) -> Result<(), PlanError> {
        if was.as_deref() == Some(text.as_str()) {
            return Ok(());
        }
        let kept = undo_name(&path)?;
        self.steps.push(Step::Write {
            path,
            was,
            text,
            kept,
            settings: BTreeMap::new(),
        });
        Ok(())
    }

    /// The preview: every command, every file with what changes in it, and what undoes it.
    pub fn preview(&self) -> String {
        let mut out = String::new();
        for (number, step) in self.steps.iter().enumerate() {
            let _ = writeln!(out, "{}. {}", number + 1, step.what());
            if let Step::Write {
                path, was, text, ..
            } = step
            {
                let before = was.as_deref().unwrap_or_default();
                let diff = similar::TextDiff::from_lines(before, text);
                let name = path.display().to_string();
                let old = if was.is_some() {
                    name.as_str()
                } else {
                    "/dev/null"
                };
                for line in diff.unified_diff().header(old, &name).to_string().lines() {
                    let _ = writeln!(out, "   {line}");
                }
            }
            for line in step.undo().lines() {
                let _ = writeln!(out, "   undo: {line}");
            }
        }
        for remark in &self.remarks {
            let _ = writeln!(out, "note: {remark}");
        }
        out
    }
}

impl Step {
    /// What it does, as a shell would be told where that can be.
    pub fn what(&self) -> String {
        match self {
            Self::Setting {
                key, was, value, ..
            } => {
                format!("sysctl -w {key}={}   (currently {was})", quoted(value))
            }
            Self::Write {
                path, was: None, ..
            } => format!("create {}", path.display()),
            Self::Write { path, kept, .. } => {
                format!("edit {} (backup: {})", path.display(), kept.display())
            }
            Self::Run { words, .. } => joined(words),
        }
    }

    /// What undoes it, for a shell.
    pub fn undo(&self) -> String {
        match self {
            Self::Setting { key, was, .. } => format!("sysctl -w {key}={}", quoted(was)),
            Self::Write {
                path, was: None, ..
            } => {
                format!("rm {}", quoted(&path.display().to_string()))
            }
            Self::Write { path, kept, .. } => {
                let (path, kept) = (path.display().to_string(), kept.display().to_string());
                format!("mv -f {} {}", quoted(&kept), quoted(&path))
            }
            Self::Run { undo, .. } => undo.clone(),
        }
    }
}

const SYSCTL_HEAD: &str = "# Set by `sanctum doctor --fix`; lines may be changed or removed.\n";

/// A file's text with the settings in it; other lines stay as they are.
pub(super) fn merged(was: Option<&str>, wanted: &BTreeMap<String, String>) -> String {
    let mut left = wanted.clone();
    let mut out = String::new();
    for line in was.unwrap_or(SYSCTL_HEAD).lines() {
        match key_of(line).and_then(|key| {
            left.remove_entry(&key).or_else(|| {
                let (key, value) = wanted.get_key_value(&key)?;
                Some((key.clone(), value.clone()))
            })
        }) {
            Some((key, value)) => {
                let _ = writeln!(out, "{key} = {value}");
            }
            None => {
                let _ = writeln!(out, "{line}");
            }
        }
    }
    for (key, value) in left {
        let _ = writeln!(out, "{key} = {value}");
    }
    out
}

/// The setting of a line of a sysctl file.
fn key_of(line: &str) -> Option<String> {
    let line = line.trim();
    if line.starts_with(['#', ';']) {
        return None;
    }
    let (key, _) = line.trim_start_matches('-').split_once('=')?;
    Some(key.trim().replace('/', "."))
}

/// Files that are read after ours at boot and set the same to something else.
fn overridden(wanted: &BTreeMap<String, String>, roots: &Roots) -> Vec<String> {
    let ours = Path::new(SYSCTL_FILE).file_name();
    let mut later = Vec::new();
    for directory in [
        "/etc/sysctl.d",
        "/run/sysctl.d",
        "/usr/lib/sysctl.d",
        "/lib/sysctl.d",
    ] {
        let entries = fs::read_dir(roots.path(directory))
            .into_iter()
            .flatten()
            .flatten();
        let is_later = |path: &PathBuf| {
            path.extension().is_some_and(|end| end == "conf") && path.file_name() > ours
        };
        later.extend(entries.map(|entry| entry.path()).filter(is_later));
    }
    later.push(roots.path("/etc/sysctl.conf"));
    later.sort();
    let mut remarks = Vec::new();
    for path in later {
        for line in read(&path).unwrap_or_default().lines() {
            let Some(key) = key_of(line) else { continue };
            let value = line.split_once('=').map_or("", |(_, value)| value);
            if wanted
                .get(&key)
                .is_some_and(|wanted| *wanted != words(value))
            {
                remarks.push(format!(
                    "{} overrides {key} with `{}` at boot; change it in that file too",
                    path.display(),
                    words(value)
                ));
            }
        }
    }
    remarks
}

/// A name for a file's old text that is not taken.
fn undo_name(path: &Path) -> Result<PathBuf, PlanError> {
    let name = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".sanctum-undo.{number}"));
        PathBuf::from(name)
    };
    (1..=limits::UNDO_FILES_MAX)
        .map(name)
        .find(|path| !path.exists())
        .ok_or_else(|| PlanError::Undos {
            path: path.to_owned(),
            most: limits::UNDO_FILES_MAX,
        })
}

/// The rule is found by its comment and port, for handles are known only once it is there.
fn undo_nft(fix: &Fix) -> String {
    let Fix::Nftables {
        family,
        table,
        chain,
        port,
        to,
        protocol,
        ..
    } = fix
    else {
        return String::new();
    };
    let (port, protocol) = (ports(*port, *to, '-'), protocol.name());
    let place = format!("{family} {table} {chain}");
    format!(
        "for h in $(nft -a list chain {place} | sed -n \
         's/.*{protocol} dport {port} accept comment \"sanctum\" # handle //p'); \
         do nft delete rule {place} handle $h; done"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wishes::Protocol;

    fn sysctl(key: &str, value: &str) -> Fix {
        Fix::Sysctl {
            key: key.to_owned(),
            value: value.to_owned(),
        }
    }

    #[test]
    fn a_setting_is_merged_into_what_is_there() {
        let wanted = BTreeMap::from([
            ("net.ipv4.tcp_sack".to_owned(), "1".to_owned()),
            ("net.ipv4.tcp_rmem".to_owned(), "1 2 3".to_owned()),
        ]);
        let text = "# mine\nvm.swappiness=10\nnet/ipv4/tcp_sack = 0\n#net.ipv4.tcp_rmem=9\n";
        let after = merged(Some(text), &wanted);
        insta::assert_snapshot!(after, @r"
        # mine
        vm.swappiness=10
        net.ipv4.tcp_sack = 1
        #net.ipv4.tcp_rmem=9
        net.ipv4.tcp_rmem = 1 2 3
        ");
        assert_eq!(
            merged(Some(&after), &wanted),
            after,
            "a second time changes nothing"
        );
    }

    #[test]
    fn a_plan_on_a_fixture_is_previewed_and_tells_of_later_files() {
        let place = tempfile::tempdir().unwrap();
        let roots = Roots::at(place.path());
        for (path, text) in [
            ("/proc/sys/net/ipv4/tcp_sack", "0\n"),
            ("/etc/sysctl.d/99-theirs.conf", "net.ipv4.tcp_sack = 0\n"),
            ("/etc/sysctl.d/10-early.conf", "net.ipv4.tcp_sack = 0\n"),
        ] {
            fs::create_dir_all(roots.path(path).parent().unwrap()).unwrap();
            fs::write(roots.path(path), text).unwrap();
        }
        let fixes = [sysctl("net.ipv4.tcp_sack", "1")];
        let plan = Plan::make(&fixes, &roots).unwrap();
        let root = place.path().display().to_string();
        insta::assert_snapshot!(plan.preview().replace(&root, ""), @r"
        1. sysctl -w net.ipv4.tcp_sack=1   (currently 0)
           undo: sysctl -w net.ipv4.tcp_sack=0
        2. create /etc/sysctl.d/60-sanctum.conf
           --- /dev/null
           +++ /etc/sysctl.d/60-sanctum.conf
           @@ -0,0 +1,2 @@
           +# Set by `sanctum doctor --fix`; lines may be changed or removed.
           +net.ipv4.tcp_sack = 1
           undo: rm /etc/sysctl.d/60-sanctum.conf
        note: /etc/sysctl.d/99-theirs.conf overrides net.ipv4.tcp_sack with `0` at boot; change it in that file too
        ");
        let applied = plan.apply();
        assert_eq!((applied.undo.len(), applied.failures.len()), (2, 0));
        assert_eq!(
            read(&roots.path("/proc/sys/net/ipv4/tcp_sack")).unwrap(),
            "1\n"
        );
        let again = Plan::make(&fixes, &roots).unwrap();
        assert!(again.is_empty(), "nothing is left to be done");
    }

    #[test]
    fn a_file_that_is_switched_off_stays_off() {
        let place = tempfile::tempdir().unwrap();
        let roots = Roots::at(place.path());
        let setting = roots.path("/proc/sys/net/ipv4/tcp_sack");
        let file = roots.path(SYSCTL_FILE);
        for path in [&setting, &file] {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
        }
        fs::write(&setting, "0\n").unwrap();
        std::os::unix::fs::symlink("/dev/null", &file).unwrap();
        let plan = Plan::make(&[sysctl("net.ipv4.tcp_sack", "1")], &roots).unwrap();
        assert_eq!(plan.steps.len(), 1, "the setting alone");
        assert!(
            plan.remarks[0].contains("lost at the next boot"),
            "{plan:?}"
        );
    }

    #[test]
    fn commands_of_managers_have_their_opposite() {
        let place = tempfile::tempdir().unwrap();
        let fixes = [
            Fix::Firewalld {
                zone: "public".to_owned(),
                port: 3260,
                to: None,
                protocol: Protocol::Tcp,
            },
            Fix::Ufw {
                port: 3260,
                to: None,
                protocol: Protocol::Tcp,
                from: vec!["10.0.2.0/24".to_owned()],
            },
            Fix::Ufw {
                port: 7300,
                to: Some(7331),
                protocol: Protocol::Tcp,
                from: Vec::new(),
            },
            Fix::InterfaceMtu {
                interface: "eth1".to_owned(),
                mtu: 1500,
                was: 9000,
            },
        ];
        let plan = Plan::make(&fixes, &Roots::at(place.path())).unwrap();
        insta::assert_snapshot!(plan.preview(), @r"
        1. ip link set dev eth1 mtu 1500
           undo: ip link set dev eth1 mtu 9000
        2. firewall-cmd --permanent --zone=public --add-port=3260/tcp
           undo: firewall-cmd --permanent --zone=public --remove-port=3260/tcp
        3. firewall-cmd --zone=public --add-port=3260/tcp
           undo: firewall-cmd --zone=public --remove-port=3260/tcp
        4. ufw allow proto tcp from 10.0.2.0/24 to any port 3260
           undo: ufw delete allow proto tcp from 10.0.2.0/24 to any port 3260
        5. ufw allow 7300:7331/tcp
           undo: ufw delete allow 7300:7331/tcp
        note: the new MTU of eth1 will be lost at the next boot; also set it in the network configuration
        ");
    }
}
