//! Edits `/etc/network/interfaces` and the files that it includes. Lines about other interfaces stay as they are.
//!
//! New interfaces are created with `ip` commands, so they need neither bridge-utils nor ifenslave.

use std::path::{Path, PathBuf};

use api::host_setup::Link;
use api::{Result, problem};
use ipnet::IpNet;

use super::plan::{Config, Files, Kind};
use crate::{limits, tool};

/// A line, with the lines that continue it.
#[derive(Clone)]
struct Line {
    text: String,
    file: usize,
}

impl Line {
    fn words(&self) -> Vec<&str> {
        let words = self.text.split_whitespace().filter(|word| *word != "\\");
        words.take_while(|word| !word.starts_with('#')).collect()
    }

    fn key(&self) -> &str {
        self.words().first().copied().unwrap_or_default()
    }

    fn lists_interfaces(&self) -> bool {
        self.key() == "auto" || self.key().starts_with("allow-")
    }

    fn starts_stanza(&self) -> bool {
        self.lists_interfaces()
            || [
                "iface",
                "mapping",
                "rename",
                "source",
                "source-directory",
                "no-auto-down",
                "no-scripts",
            ]
            .contains(&self.key())
    }

    /// Whether an option is about addresses, routes or name servers, and not about the link.
    fn follows_addresses(&self) -> bool {
        const OF_LINK: [&str; 13] = [
            "bond",
            "slaves",
            "bridge",
            "vlan",
            "hwaddress",
            "mtu",
            "wpa",
            "wireless",
            "link-",
            "offload-",
            "ethernet-",
            "hardware-",
            "ovs",
        ];
        match self.key() {
            "pre-up" | "post-down" | "" => false,
            "up" | "post-up" | "down" | "pre-down" => {
                !self.text.contains("ethtool") && !self.text.contains("ip link")
            }
            key => !OF_LINK.iter().any(|prefix| key.starts_with(prefix)),
        }
    }
}

pub(super) struct Interfaces {
    /// The main file is the first.
    paths: Vec<PathBuf>,
    original: Files,
    /// The lines of each file follow each other.
    lines: Vec<Line>,
}

impl Interfaces {
    pub(super) fn read(root: &Path) -> Result<Self> {
        let mut all = Self {
            paths: vec![root.join("etc/network/interfaces")],
            original: Files::new(),
            lines: Vec::new(),
        };
        let mut file = 0;
        while let Some(path) = all.paths.get(file).cloned() {
            if file == limits::FILES_MAX {
                return Err(problem!(
                    TooLarge,
                    "/etc/network/interfaces includes more than {file} files"
                ));
            }
            let (text, first) = (tool::read(&path)?, all.lines.len());
            for text in text.iter().flat_map(|text| text.split_inclusive('\n')) {
                match all.lines[first..].last_mut() {
                    Some(last) if last.text.ends_with("\\\n") && !last.key().is_empty() => {
                        last.text += text
                    }
                    _ => all.lines.push(Line {
                        text: text.to_owned(),
                        file,
                    }),
                }
            }
            for path in Vec::from_iter(
                all.lines[first..]
                    .iter()
                    .flat_map(|line| included(root, &path, line)),
            ) {
                if !all.paths.contains(&path) {
                    all.paths.push(path);
                }
            }
            all.original.insert(path, text);
            file += 1;
        }
        Ok(all)
    }

    /// The ranges of lines of an interface's stanzas.
    fn stanzas(&self, name: &str) -> Vec<std::ops::Range<usize>> {
        let starts = (0..self.lines.len())
            .filter(|at| self.lines[*at].words().starts_with(&["iface", name]));
        let range = |start: usize| {
            let options = self.lines[start + 1..]
                .iter()
                .take_while(|line| line.file == self.lines[start].file && !line.starts_stanza());
            let last = Vec::from_iter(options)
                .iter()
                .rposition(|line| !line.key().is_empty());
            start..start + last.map_or(1, |last| last + 2)
        };
        starts.map(range).collect()
    }

    pub(super) fn defines(&self, name: &str) -> bool {
        !self.stanzas(name).is_empty()
    }

    /// Appends to the main file, where it comes after everything that is included.
    fn append(&mut self, text: &str) {
        let end = self
            .lines
            .iter()
            .position(|line| line.file > 0)
            .unwrap_or(self.lines.len());
        self.insert(end, 0, text);
    }

    fn insert(&mut self, at: usize, file: usize, text: &str) {
        if let Some(last) = self.lines[..at]
            .last_mut()
            .filter(|last| last.file == file && !last.text.ends_with('\n'))
        {
            last.text.push('\n');
        }
        self.lines.splice(
            at..at,
            text.split_inclusive('\n').map(|text| Line {
                text: text.to_owned(),
                file,
            }),
        );
    }

    fn unlist(&mut self, name: &str, is_removed: fn(&Line) -> bool) {
        self.lines.retain_mut(|line| {
            let mut words = line.words();
            if !is_removed(line) || !words[1..].contains(&name) {
                return true;
            }
            words.retain(|word| *word != name);
            let is_kept = words.len() > 1;
            line.text = words.join(" ") + "\n";
            is_kept
        });
    }

    /// Has an interface start at boot, before those that are added later. A hot-plugged one would start in parallel.
    fn start_at_boot(&mut self, name: &str) {
        if !self.defines(name) {
            self.append(&format!("\niface {name} inet manual\n"));
        }
        self.unlist(name, |line| line.key() == "allow-hotplug");
        if !self
            .lines
            .iter()
            .any(|line| line.key() == "auto" && line.words().contains(&name))
        {
            let at = self.stanzas(name)[0].start;
            self.insert(at, self.lines[at].file, &format!("auto {name}\n"));
        }
    }

    /// Gives an interface addresses. `stanza` is a header after its name, and the options.
    fn add_stanza(&mut self, name: &str, stanza: &str) {
        let last = self.stanzas(name).pop().unwrap_or_default();
        let file = self.lines[last.start].file;
        self.insert(last.end, file, &format!("iface {name} {stanza}"));
    }
}

/// The files that a line includes. Only the last part of a pattern may have a `*`.
fn included(root: &Path, file: &Path, line: &Line) -> Vec<PathBuf> {
    let [key @ ("source" | "source-directory"), pattern] = line.words()[..] else {
        return Vec::new();
    };
    let path = pattern
        .strip_prefix('/')
        .map_or_else(|| file.with_file_name(pattern), |path| root.join(path));
    let name_of = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let pattern = name_of(&path);
    let mut found = match (key, pattern.split_once('*')) {
        ("source", None) => vec![path],
        ("source", Some((start, end))) => {
            let mut all = tool::list(path.parent().unwrap_or(root));
            all.retain(|path| {
                name_of(path).starts_with(start)
                    && name_of(path).ends_with(end)
                    && !name_of(path).starts_with('.')
            });
            all
        }
        _ => Vec::from_iter(tool::list(&path).into_iter().filter(|path| {
            name_of(path)
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        })),
    };
    found.retain(|path| path.is_file());
    found
}

impl Config for Interfaces {
    fn check(&self, link: &Link) -> Result<()> {
        let (name, alias) = (link.name.as_str(), format!("{}:", link.name));
        let is_complex = |line: &Line| match line.words()[..] {
            ["iface", other, ..] if other.starts_with(&alias) => true,
            ["iface", ..] if !line.text.contains("inherits") => false,
            ["iface" | "mapping" | "rename", ..] => line
                .words()
                .iter()
                .any(|word| word.split('=').any(|part| part == name)),
            _ => false,
        };
        let reason = if self.lines.iter().any(is_complex) {
            "has an alias, a mapping or a template in /etc/network/interfaces"
        } else if link.kind.is_empty() && self.defines(name) {
            "is already in /etc/network/interfaces"
        } else if !link.addresses.is_empty() && !self.defines(name) {
            "has addresses that are not from /etc/network/interfaces"
        } else {
            return Ok(());
        };
        Err(problem!(Refused, "{name} {reason}").next("make this change in the host's own files"))
    }

    fn is_static(&self, name: &str) -> bool {
        let mut options = self
            .stanzas(name)
            .into_iter()
            .flat_map(|range| &self.lines[range.start + 1..range.end]);
        options.any(Line::follows_addresses)
    }

    fn ports(&self, name: &str) -> Option<Vec<String>> {
        let lines = &self.lines[self.stanzas(name).first()?.clone()];
        let port = |line: &Line| match line.words()[..] {
            [
                "pre-up",
                "ip",
                "link",
                "set",
                "dev",
                port,
                "master",
                "$IFACE",
            ] => Some(port.to_owned()),
            _ => None,
        };
        let is_own = lines
            .iter()
            .any(|line| line.text.contains("|| ip link add name $IFACE "));
        is_own.then(|| lines.iter().filter_map(port).collect())
    }

    fn create(&mut self, name: &str, kind: Kind, lower: &[String], like: &Link) {
        for lower in lower {
            self.start_at_boot(lower);
        }
        let Link { mac, mtu, .. } = like;
        let how = match kind {
            Kind::Bridge => format!("address {mac} type bridge forward_delay 0"),
            Kind::Bond { lacp: true } => format!(
                "address {mac} mtu {mtu} type bond mode 802.3ad miimon 100 xmit_hash_policy layer3+4"
            ),
            Kind::Bond { lacp: false } => {
                format!("address {mac} mtu {mtu} type bond mode active-backup miimon 100")
            }
            Kind::Vlan { id } => format!("link {} type vlan id {id}", lower[0]),
        };
        let mut commands = vec![format!(
            "[ -e /sys/class/net/$IFACE ] || ip link add name $IFACE {how}"
        )];
        for port in lower {
            let set = |what: &str| format!("ip link set dev {port} {what}");
            commands.extend(match kind {
                Kind::Bridge => vec![set("master $IFACE"), set("up")],
                Kind::Bond { .. } => vec![set("down"), set("master $IFACE"), set("up")],
                Kind::Vlan { .. } => vec![set("up")],
            });
        }
        let options = String::from_iter(
            commands
                .iter()
                .map(|command| format!("    pre-up {command}\n")),
        );
        self.append(&format!(
            "\nauto {name}\niface {name} inet manual\n{options}"
        ));
        // The other members of a bond must not ask for an address.
        for other in lower.iter().filter(|other| **other != like.name) {
            self.take_addresses(other, name);
        }
    }

    fn move_addresses(&mut self, from: &str, to: &str) {
        for stanza in self.take_addresses(from, to) {
            self.add_stanza(to, &stanza);
        }
    }

    fn delete(&mut self, name: &str) {
        for range in self.stanzas(name).into_iter().rev() {
            self.lines.drain(range);
        }
        self.unlist(name, Line::lists_interfaces);
    }

    fn set_mtu(&mut self, name: &str, mtu: u32) {
        self.start_at_boot(name);
        for at in self.stanzas(name).into_iter().flatten().rev() {
            if matches!(
                self.lines[at].words()[..],
                ["mtu", _] | ["up", "ip", "link", "set", "dev", "$IFACE", "mtu", _]
            ) {
                self.lines.remove(at);
            }
        }
        // The method `dhcp` has no option `mtu`.
        let first = self.stanzas(name).swap_remove(0);
        self.insert(
            first.end,
            self.lines[first.start].file,
            &format!("    up ip link set dev $IFACE mtu {mtu}\n"),
        );
    }

    fn set_address(&mut self, name: &str, address: IpNet) {
        self.start_at_boot(name);
        self.take_addresses(name, name);
        let family = if address.addr().is_ipv4() {
            "inet"
        } else {
            "inet6"
        };
        self.add_stanza(name, &format!("{family} static\n    address {address}\n"));
    }

    fn files(&self) -> (Files, Files) {
        let text = |(file, path): (usize, &PathBuf)| {
            let lines = self.lines.iter().filter(|line| line.file == file);
            (
                path.clone(),
                Some(String::from_iter(lines.map(|line| line.text.as_str()))),
            )
        };
        (
            self.original.clone(),
            self.paths.iter().enumerate().map(text).collect(),
        )
    }
}

impl Interfaces {
    /// Leaves an interface with only the options of its link. Returns the rest as stanzas for the interface `heir`.
    fn take_addresses(&mut self, name: &str, heir: &str) -> Vec<String> {
        let mut taken = Vec::new();
        for (number, range) in self.stanzas(name).into_iter().enumerate().rev() {
            let (start, header) = (range.start, self.lines[range.start].words()[2..].join(" "));
            let lines = Vec::from_iter(self.lines.drain(start + 1..range.end));
            let (moved, kept): (Vec<_>, Vec<_>) =
                lines.into_iter().partition(Line::follows_addresses);
            if !header.ends_with("manual") || !moved.is_empty() {
                let renamed = |line: &Line| {
                    let mut words = line.words();
                    for at in 2..words.len() {
                        if words[at] == name
                            && ["dev", "iif", "oif", "-i", "-o"].contains(&words[at - 1])
                        {
                            words[at] = heir;
                        }
                    }
                    format!("    {}\n", words.join(" "))
                };
                taken.insert(
                    0,
                    format!("{header}\n{}", String::from_iter(moved.iter().map(renamed))),
                );
            }
            if number > 0 && kept.is_empty() {
                self.lines.remove(start);
            } else {
                self.lines[start].text = format!("iface {name} inet manual\n");
                self.lines.splice(start + 1..start + 1, kept);
            }
        }
        taken
    }
}
