//! Checks a change, and turns it into the files and interfaces before and after it. Changes nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::host_setup::{Link, LinkChange, NetworkManager};
use api::{Result, problem};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The text of files by their path. `None` is a file that does not exist.
pub(super) type Files = BTreeMap<PathBuf, Option<String>>;

/// The type of a new interface.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bridge,
    Bond { lacp: bool },
    Vlan { id: u16 },
}

/// The configuration of a network manager, in memory.
pub(super) trait Config {
    /// Refuses an interface whose configuration cannot be edited.
    fn check(&self, link: &Link) -> Result<()>;
    /// Whether the files give an interface a static address or a route, even if it is down.
    fn is_static(&self, name: &str) -> bool;
    /// The ports or members of an interface, if Sanctum created it.
    fn ports(&self, name: &str) -> Option<Vec<String>>;
    /// Adds an interface above `lower`. It gets the MAC address and MTU of `like`.
    fn create(&mut self, name: &str, kind: Kind, lower: &[String], like: &Link);
    /// Moves the addresses and routes of an interface to another that has none.
    fn move_addresses(&mut self, from: &str, to: &str);
    fn delete(&mut self, name: &str);
    fn set_mtu(&mut self, name: &str, mtu: u32);
    fn set_address(&mut self, name: &str, address: IpNet);
    /// The files as they were read, and as they are now.
    fn files(&self) -> (Files, Files);
}

/// The stored form of a pending change.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Plan {
    pub(super) what: String,
    pub(super) manager: NetworkManager,
    pub(super) before: Side,
    pub(super) after: Side,
}

/// The host before or after a change.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Side {
    /// The files that differ.
    pub(super) files: Files,
    /// The interfaces to restart, the lower ones first. One that only the other side has is deleted.
    pub(super) restart: Vec<String>,
    /// The MTUs to set, those of the lower interfaces first.
    pub(super) mtus: Vec<(String, u32)>,
    /// The interfaces that must exist, with their master and at least these addresses.
    expected: Vec<(String, Option<String>, Vec<String>)>,
}

impl Side {
    /// Whether the kernel has what this side describes.
    pub(super) fn check(&self, links: &[Link]) -> Result<()> {
        for (name, master, addresses) in &self.expected {
            let link = find(links, name)?;
            if link.master != *master {
                return Err(problem!(
                    Refused,
                    "{name} is not in {}",
                    master.as_deref().unwrap_or("use on its own")
                ));
            }
            if let Some(address) = addresses
                .iter()
                .find(|address| !link.addresses.contains(address))
            {
                return Err(problem!(
                    Refused,
                    "{name} did not get the address {address}"
                ));
            }
        }
        Ok(())
    }

    fn expect(&mut self, name: &str, master: Option<&str>, addresses: &[String]) {
        self.restart.push(name.to_owned());
        self.expected.push((
            name.to_owned(),
            master.map(str::to_owned),
            addresses.to_vec(),
        ));
    }

    fn keep(&mut self, link: &Link) {
        self.expect(&link.name, link.master.as_deref(), &link.addresses);
    }
}

fn find<'a>(links: &'a [Link], name: &str) -> Result<&'a Link> {
    // Such a name is safe in files and shell lines.
    let is_plain = name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && !name.starts_with('-');
    let found = links
        .iter()
        .find(|link| link.name == name && is_plain && link.kind != "tun");
    found.ok_or_else(|| {
        problem!(NotFound, "interface {name} does not exist")
            .next("list the interfaces with `sanctum host network show`")
    })
}

fn ports<'a>(links: &'a [Link], name: &'a str) -> impl Iterator<Item = &'a Link> {
    links
        .iter()
        .filter(move |link| link.master.as_deref() == Some(name))
}

fn vlans<'a>(links: &'a [Link], name: &'a str) -> impl Iterator<Item = &'a Link> {
    links
        .iter()
        .filter(move |link| link.parent.as_deref() == Some(name))
}

/// An interface that is in no bridge or bond.
fn free<'a>(links: &'a [Link], name: &str) -> Result<&'a Link> {
    let link = find(links, name)?;
    match &link.master {
        Some(master) => {
            Err(problem!(InUse, "{name} belongs to {master}").next(format!("use {master} instead")))
        }
        None => Ok(link),
    }
}

/// An interface that no other depends on.
fn topmost<'a>(links: &'a [Link], name: &str) -> Result<&'a Link> {
    match vlans(links, name).next() {
        Some(vlan) => {
            Err(problem!(InUse, "{name} carries the VLAN {}", vlan.name)
                .next("remove the VLAN first"))
        }
        None => free(links, name),
    }
}

fn check_new(links: &[Link], name: &str) -> Result<()> {
    let is_valid = name.len() <= 15
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    if !is_valid {
        return Err(
            problem!(InvalidRequest, "{name:?} is not a valid interface name")
                .next("use up to 15 letters, digits, `-` and `_`, starting with a letter"),
        );
    }
    match name == "lo" || links.iter().any(|link| link.name == name) {
        true => {
            Err(problem!(AlreadyExists, "interface {name} already exists")
                .next("choose another name"))
        }
        false => Ok(()),
    }
}

fn check_members(links: &[Link], members: &[String]) -> Result<()> {
    let mut with_addresses = 0;
    for (index, member) in members.iter().enumerate() {
        let link = topmost(links, member)?;
        if ["bridge", "bond", "vlan"].contains(&link.kind.as_str())
            || members[..index].contains(member)
        {
            return Err(problem!(
                InvalidRequest,
                "{member} is not a NIC, or is listed twice"
            ));
        }
        with_addresses += usize::from(!link.addresses.is_empty() || link.autoconfigured);
    }
    match (members.len(), with_addresses) {
        (0 | 1, _) => Err(problem!(
            InvalidRequest,
            "a bond needs at least two members"
        )),
        (_, 0 | 1) => Ok(()),
        _ => Err(problem!(InUse, "several members have addresses")
            .next("bond NICs of one network, of which only one is configured")),
    }
}

fn parse_address(links: &[Link], text: &str) -> Result<IpNet> {
    let address = user_text::address::with_prefix(text)
        .map_err(|error| problem!(InvalidRequest, "{error}"))?;
    let is_edge = address.addr().is_ipv4()
        && address.prefix_len() < 31
        && [address.network(), address.broadcast()].contains(&address.addr());
    if is_edge
        || address.addr().is_loopback()
        || address.addr().is_multicast()
        || address.prefix_len() == 0
    {
        return Err(problem!(
            InvalidRequest,
            "{address} is not the address of a host"
        ));
    }
    let overlaps = |text: &String| {
        text.parse::<IpNet>()
            .is_ok_and(|other| other.contains(&address.addr()) || address.contains(&other.addr()))
    };
    match links
        .iter()
        .find(|link| link.addresses.iter().any(overlaps))
    {
        Some(link) => Err(problem!(InUse, "{} is already in that subnet", link.name)
            .next("give each interface its own subnet")),
        None => Ok(address),
    }
}

/// Refuses a change that does not fit the interfaces, whatever system configures them.
pub(super) fn check(change: &LinkChange, links: &[Link]) -> Result<()> {
    match change {
        LinkChange::Bridge { name, port } if topmost(links, port)?.kind != "bridge" => check_new(links, name),
        LinkChange::Bridge { port, .. } => Err(problem!(InvalidRequest, "{port} is already a bridge").next(format!("use it, or remove it with `sanctum host network remove {port}`"))),
        LinkChange::Bond { name, members, .. } => check_new(links, name).and_then(|()| check_members(links, members)),
        LinkChange::Vlan { id: 0 | 4095.., .. } => Err(problem!(InvalidRequest, "the VLAN ID must be from 1 to 4094")),
        LinkChange::Vlan { name, parent, .. } => free(links, parent).and_then(|_| check_new(links, name)),
        LinkChange::Mtu { mtu, .. } if !limits::MTUS.contains(mtu) => {
            Err(problem!(InvalidRequest, "the MTU must be from {} to {}", limits::MTUS.start(), limits::MTUS.end()))
        }
        LinkChange::Mtu { name, .. } => free(links, name).map(drop),
        LinkChange::Address { name, address } => match free(links, name)?.addresses.first() {
            Some(own) => Err(problem!(InUse, "{name} already has the address {own}").next("the other hosts know a host by its addresses, so change them in the host's own files")),
            None => parse_address(links, address).map(drop),
        },
        LinkChange::Remove { name } => topmost(links, name).map(drop),
    }
}

struct Planner<'a> {
    links: &'a [Link],
    config: Box<dyn Config>,
    before: Side,
    after: Side,
}

impl Plan {
    /// Plans a change that has passed [`check`].
    pub(super) fn new(
        change: &LinkChange,
        links: &[Link],
        manager: NetworkManager,
        config: Box<dyn Config>,
    ) -> Result<Self> {
        let mut planner = Planner {
            links,
            config,
            before: Side::default(),
            after: Side::default(),
        };
        match change {
            LinkChange::Bridge { name, port } => {
                planner.enclose(name, Kind::Bridge, std::slice::from_ref(port))?
            }
            LinkChange::Bond {
                name,
                members,
                lacp,
            } => planner.enclose(name, Kind::Bond { lacp: *lacp }, members)?,
            LinkChange::Vlan { name, parent, id } => {
                let link = planner.editable(parent)?;
                planner.unconfigured(name)?;
                planner.config.create(
                    name,
                    Kind::Vlan { id: *id },
                    std::slice::from_ref(parent),
                    link,
                );
                planner.after.expect(name, None, &[]);
            }
            LinkChange::Mtu { name, mtu } => planner.set_mtu(name, *mtu)?,
            LinkChange::Address { name, address } => {
                let (link, address) = (planner.editable(name)?, parse_address(links, address)?);
                planner.blank(link)?;
                planner.config.set_address(name, address);
                planner.before.keep(link);
                planner.after.expect(name, None, &[address.to_string()]);
                topmost(links, name)?;
            }
            LinkChange::Remove { name } => planner.remove(name)?,
        }
        let Planner {
            config,
            mut before,
            mut after,
            ..
        } = planner;
        let (old, new) = config.files();
        for path in old.keys().chain(new.keys()) {
            let [old, new] = [&old, &new].map(|files| files.get(path).cloned().flatten());
            if old != new {
                before.files.insert(path.clone(), old);
                after.files.insert(path.clone(), new);
            }
        }
        Ok(Self {
            what: change.to_string(),
            manager,
            before,
            after,
        })
    }
}

impl<'a> Planner<'a> {
    fn editable(&self, name: &str) -> Result<&'a Link> {
        let link = find(self.links, name)?;
        self.config.check(link).map(|()| link)
    }

    fn is_configured(&self, link: &Link) -> bool {
        !link.addresses.is_empty() || link.autoconfigured || self.config.is_static(&link.name)
    }

    /// Refuses an interface that would lose addresses or routes.
    fn blank(&self, link: &Link) -> Result<()> {
        match self.is_configured(link) {
            true => Err(
                problem!(InUse, "{} has addresses or routes of its own", link.name)
                    .next("remove them in the host's own files"),
            ),
            false => Ok(()),
        }
    }

    /// Refuses a new name that the files already have.
    fn unconfigured(&self, name: &str) -> Result<()> {
        let absent = Link {
            name: name.to_owned(),
            ..Link::default()
        };
        self.config.check(&absent)
    }

    /// Creates a bridge or bond around `lower`.
    fn enclose(&mut self, name: &str, kind: Kind, lower: &[String]) -> Result<()> {
        self.unconfigured(name)?;
        let links = Result::<Vec<_>>::from_iter(lower.iter().map(|name| self.editable(name)))?;
        let main = links
            .iter()
            .find(|link| self.is_configured(link))
            .unwrap_or(&links[0]);
        links
            .iter()
            .filter(|link| link.name != main.name)
            .try_for_each(|link| self.blank(link))?;
        self.config.create(name, kind, lower, main);
        self.config.move_addresses(&main.name, name);
        for link in &links {
            self.before.keep(link);
            self.before.mtus.push((link.name.clone(), link.mtu));
            self.after.expect(&link.name, Some(name), &[]);
        }
        self.after.expect(name, None, &main.addresses);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<()> {
        let link = self.editable(name)?;
        let own = self.config.ports(name);
        let own = own.ok_or_else(|| {
            problem!(Refused, "Sanctum did not create {name}")
                .next("remove it in the host's own files")
        })?;
        if let Some(other) = ports(self.links, name).find(|port| !own.contains(&port.name)) {
            return Err(problem!(InUse, "{} is connected to it", other.name)
                .next("move or stop the VMs that use it"));
        }
        let mut members = Result::<Vec<_>>::from_iter(own.iter().map(|name| self.editable(name)))?;
        // The addresses go to a member that has a link.
        members.sort_by_key(|member| !member.up);
        for (index, member) in members.iter().enumerate() {
            if index == 0 {
                self.config.move_addresses(name, &member.name);
            }
            self.before.keep(member);
            self.after.expect(
                &member.name,
                None,
                if index == 0 { &link.addresses } else { &[] },
            );
        }
        self.before.keep(link);
        self.config.delete(name);
        Ok(())
    }

    fn set_mtu(&mut self, name: &str, mtu: u32) -> Result<()> {
        let link = self.editable(name)?;
        if let Some(vlan) = vlans(self.links, name).find(|vlan| vlan.mtu > mtu) {
            return Err(
                problem!(InUse, "the VLAN {} has a larger MTU", vlan.name).next("lower that first")
            );
        }
        if let Some(parent) = &link.parent
            && find(self.links, parent)?.mtu < mtu
        {
            return Err(
                problem!(Refused, "{parent}, which carries {name}, has a smaller MTU")
                    .next("raise that first"),
            );
        }
        // The NICs of running VMs keep their MTU.
        for port in ports(self.links, name).filter(|port| port.kind != "tun") {
            self.set_mtu(&port.name, mtu)?;
        }
        // At the next boot, a VLAN would otherwise inherit the new MTU.
        for vlan in vlans(self.links, name) {
            self.config.check(vlan)?;
            self.config.set_mtu(&vlan.name, vlan.mtu);
        }
        self.config.set_mtu(name, mtu);
        self.before.mtus.push((name.to_owned(), link.mtu));
        self.after.mtus.push((name.to_owned(), mtu));
        Ok(())
    }
}
