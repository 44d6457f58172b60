//! Edits the configuration of systemd-networkd.
//!
//! The first `.network` file that matches an interface applies. So Sanctum writes `00-sanctum-NAME.network` with a copy
//! of the interface's settings, and changes no file of the administrator.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::host_setup::Link;
use api::{Result, problem};
use ipnet::IpNet;

use super::plan::{Config, Files, Kind};
use crate::tool;

const PREFIX: &str = "00-sanctum-";
const DIRECTORIES: [&str; 3] = [
    "usr/lib/systemd/network",
    "run/systemd/network",
    "etc/systemd/network",
];
/// The keys that connect an interface to others.
const UPPER: [&str; 3] = ["Bridge", "Bond", "VLAN"];
/// Without it, the member that systemd-networkd happens to add first carries the traffic of an active-backup bond.
const PRIMARY: &str = "PrimarySlave";
const NO_ADDRESSES: &str =
    "[Link]\nRequiredForOnline=no\n[Network]\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n";

/// The sections of a `.network` file without `[Match]`, with their keys and values.
#[derive(Clone, Default)]
struct Settings(Vec<(String, Vec<(String, String)>)>);

impl Settings {
    fn parse(text: &str) -> Self {
        let mut sections: Vec<(String, Vec<_>)> = Vec::new();
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with(['#', ';']));
        for line in Vec::from_iter(lines)
            .join("\n")
            .replace("\\\n", " ")
            .lines()
        {
            if let Some(name) = line.strip_prefix('[') {
                sections.push((name.trim_end_matches(']').to_owned(), Vec::new()));
            } else if let (Some((_, entries)), Some((key, value))) =
                (sections.last_mut(), line.split_once('='))
            {
                entries.push((key.trim().to_owned(), value.trim().to_owned()));
            }
        }
        sections.retain(|(name, _)| name != "Match");
        Self(sections)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        self.0.iter().flat_map(|(section, entries)| {
            entries
                .iter()
                .map(move |(key, value)| (section.as_str(), key.as_str(), value.as_str()))
        })
    }

    fn remove(&mut self, is_removed: &dyn Fn(&str, &str, &str) -> bool) {
        for (section, entries) in &mut self.0 {
            entries.retain(|(key, value)| !is_removed(section, key, value));
        }
    }

    fn add(&mut self, section: &str, key: &str, value: &str) {
        let entry = (key.to_owned(), value.to_owned());
        match self.0.iter_mut().rfind(|(name, _)| name == section) {
            Some((_, entries)) => entries.push(entry),
            None => self.0.push((section.to_owned(), vec![entry])),
        }
    }

    /// Replaces the addresses and routes with those of `other`, and keeps what belongs to the link.
    fn take_over(&mut self, mut other: Self) {
        let is_of_link = |section: &str, key: &str, _: &str| {
            section == "Link" && ["MTUBytes", "MACAddress"].contains(&key)
                || section == "Network" && (UPPER.contains(&key) || key == PRIMARY)
        };
        other.remove(&is_of_link);
        for (section, key, value) in self
            .entries()
            .filter(|(section, key, value)| is_of_link(section, key, value))
        {
            other.add(section, key, value);
        }
        *self = other;
    }

    fn text(&self, name: &str) -> String {
        let mut text = format!("# Written by Sanctum.\n[Match]\nName={name}\n");
        for (section, entries) in self.0.iter().filter(|(_, entries)| !entries.is_empty()) {
            text += &format!("\n[{section}]\n");
            text.extend(
                entries
                    .iter()
                    .map(|(key, value)| format!("{key}={value}\n")),
            );
        }
        text
    }
}

/// An interface that systemd-networkd manages.
struct Managed {
    file: String,
    settings: Settings,
}

pub(super) struct Units {
    directory: PathBuf,
    /// Sanctum's files, as they were read and as they are now.
    files: (Files, Files),
    managed: BTreeMap<String, Managed>,
}

fn state_value(path: &Path, key: &str) -> Result<Option<String>> {
    let text = tool::read(path)?.unwrap_or_default();
    Ok(text
        .lines()
        .find_map(|line| Some(line.strip_prefix(key)?.strip_prefix('=')?.to_owned())))
}

impl Units {
    /// `indexes` has the names of the interfaces.
    pub(super) fn read(root: &Path, indexes: &BTreeMap<u64, String>) -> Result<Self> {
        let (directory, mut files, mut managed) =
            (root.join(DIRECTORIES[2]), Files::new(), BTreeMap::new());
        for path in tool::list(&directory) {
            if path.is_file()
                && path
                    .file_name()
                    .is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
            {
                files.insert(path.clone(), tool::read(&path)?);
            }
        }
        for (index, name) in indexes {
            let state = |kind: &str, key| {
                state_value(&root.join(format!("run/systemd/netif/{kind}/{index}")), key)
            };
            let Some(path) = state("links", "NETWORK_FILE")? else {
                continue;
            };
            let file = path.rsplit('/').next().unwrap_or_default().to_owned();
            let drop_ins = DIRECTORIES
                .iter()
                .flat_map(|directory| tool::list(&root.join(format!("{directory}/{file}.d"))));
            let drop_ins = drop_ins.filter(|path| path.extension() == Some("conf".as_ref()));
            let drop_ins = BTreeMap::from_iter(
                drop_ins.map(|path| (path.file_name().map(ToOwned::to_owned), path)),
            );
            let mut text = String::new();
            for path in [root.join(path.trim_start_matches('/'))]
                .into_iter()
                .chain(drop_ins.into_values())
            {
                text += &(tool::read(&path)?.unwrap_or_default() + "\n");
            }
            let mut settings = Settings::parse(&text);
            // The DHCP client ID has a hash of the interface's name. With another one, a bridge would get another address.
            let client = state("leases", "CLIENTID")?;
            let iaid = client
                .and_then(|id| u32::from_str_radix(id.strip_prefix("ff")?.get(..8)?, 16).ok());
            if let Some(iaid) = iaid.filter(|_| settings.entries().all(|(_, key, _)| key != "IAID"))
            {
                settings.add("DHCPv4", "IAID", &iaid.to_string());
            }
            managed.insert(name.clone(), Managed { file, settings });
        }
        Ok(Self {
            directory,
            files: (files.clone(), files),
            managed,
        })
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.managed.is_empty()
    }

    pub(super) fn is_netplan(&self) -> bool {
        self.managed
            .values()
            .any(|link| link.file.contains("netplan"))
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{PREFIX}{name}.{extension}"))
    }

    fn settings(&self, name: &str) -> Settings {
        let known = self.managed.get(name).map(|link| link.settings.clone());
        known.unwrap_or_else(|| Settings::parse(NO_ADDRESSES))
    }

    fn edit(&mut self, name: &str, edit: impl FnOnce(&mut Settings)) {
        let mut settings = self.settings(name);
        edit(&mut settings);
        self.files
            .1
            .insert(self.path(name, "network"), Some(settings.text(name)));
        self.managed.insert(
            name.to_owned(),
            Managed {
                file: PREFIX.to_owned(),
                settings,
            },
        );
    }

    /// The interfaces that name `upper` with one of `keys`.
    fn below(&self, upper: &str, keys: &[&str]) -> Vec<String> {
        let is_below = |link: &Managed| {
            link.settings
                .entries()
                .any(|(_, key, value)| keys.contains(&key) && value == upper)
        };
        self.managed
            .iter()
            .filter(|(_, link)| is_below(link))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

impl Config for Units {
    fn check(&self, link: &Link) -> Result<()> {
        let name = &link.name;
        let reason = match self.managed.get(name) {
            Some(Managed { file, .. }) if !file.starts_with(PREFIX) && file.as_str() < PREFIX => {
                format!("is configured by {file}, which comes before Sanctum's files")
            }
            None if !link.addresses.is_empty() => {
                "has addresses that are not from systemd-networkd".to_owned()
            }
            None if link.kind.is_empty() && self.ports(name).is_some() => {
                "is already in /etc/systemd/network".to_owned()
            }
            _ => return Ok(()),
        };
        Err(problem!(Refused, "{name} {reason}").next("make this change in the host's own files"))
    }

    fn is_static(&self, name: &str) -> bool {
        let settings = self.settings(name);
        settings
            .entries()
            .any(|(section, key, _)| section == "Route" || ["Address", "Gateway"].contains(&key))
    }

    fn ports(&self, name: &str) -> Option<Vec<String>> {
        self.files
            .1
            .contains_key(&self.path(name, "netdev"))
            .then(|| self.below(name, &UPPER[..2]))
    }

    fn create(&mut self, name: &str, kind: Kind, lower: &[String], like: &Link) {
        let (key, options) = match kind {
            Kind::Bridge => ("Bridge", "ForwardDelaySec=0\nSTP=no".to_owned()),
            Kind::Bond { lacp: true } => (
                "Bond",
                "Mode=802.3ad\nMIIMonitorSec=100ms\nTransmitHashPolicy=layer3+4".to_owned(),
            ),
            Kind::Bond { lacp: false } => {
                ("Bond", "Mode=active-backup\nMIIMonitorSec=100ms".to_owned())
            }
            Kind::Vlan { id } => ("VLAN", format!("Id={id}")),
        };
        let (mac, kind_name) = (&like.mac, key.to_lowercase());
        let netdev = format!(
            "# Written by Sanctum.\n[NetDev]\nName={name}\nKind={kind_name}\nMACAddress={mac}\n\n[{key}]\n{options}\n"
        );
        self.files.1.insert(self.path(name, "netdev"), Some(netdev));
        self.set_mtu(name, like.mtu);
        for lower in lower {
            self.edit(lower, |settings| {
                if *lower != like.name {
                    settings.take_over(Settings::parse(NO_ADDRESSES));
                }
                settings.add("Network", key, name);
            });
        }
        if let (Kind::Bond { lacp: false }, Some(first)) = (kind, lower.first()) {
            self.edit(first, |settings| settings.add("Network", PRIMARY, "yes"));
        }
    }

    fn move_addresses(&mut self, from: &str, to: &str) {
        let moved = self.settings(from);
        self.edit(to, |settings| settings.take_over(moved));
        self.edit(from, |settings| {
            settings.take_over(Settings::parse(NO_ADDRESSES))
        });
    }

    fn delete(&mut self, name: &str) {
        for member in self.below(name, &["Bond"]) {
            self.edit(&member, |it| it.remove(&|_, key, _| key == PRIMARY));
        }
        for lower in self.below(name, &UPPER) {
            self.edit(&lower, |settings| {
                settings.remove(&|_, key, value| UPPER.contains(&key) && value == name)
            });
        }
        for extension in ["network", "netdev"] {
            self.files.1.remove(&self.path(name, extension));
        }
    }

    fn set_mtu(&mut self, name: &str, mtu: u32) {
        self.edit(name, |settings| {
            settings.remove(&|section, key, _| section == "Link" && key == "MTUBytes");
            settings.add("Link", "MTUBytes", &mtu.to_string());
        });
    }

    fn set_address(&mut self, name: &str, address: IpNet) {
        let text = format!(
            "[Link]\nRequiredForOnline=no\n[Network]\nAddress={address}\nConfigureWithoutCarrier=yes\n"
        );
        self.edit(name, |settings| settings.take_over(Settings::parse(&text)));
    }

    fn files(&self) -> (Files, Files) {
        self.files.clone()
    }
}
