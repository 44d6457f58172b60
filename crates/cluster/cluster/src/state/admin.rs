//! Commands about everything that is neither node nor role.

use ipnet::IpNet;

use super::{CORE, Outcome, Standing, State, unknown};
use crate::command::{Answer, Command, Refusal};
use crate::events::Code;
use crate::guest::Moves;
use crate::model::{
    Account, Disk, DnsName, Helper, Kind, Millis, Network, NetworkRole, Priority, Resource, Role,
    Sensitivity, Threshold, Wish,
};
use crate::{check, limits};

impl State {
    pub(super) fn change_rest(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::Change {
                name,
                addresses,
                sensitivity,
            } => self.change(at, name.as_deref(), addresses.as_deref(), *sensitivity)?,
            Command::SetDiskTimeout { seconds } => self.set_disk_timeout(at, *seconds)?,
            Command::SetMoves { moves } => self.set_moves(at, moves)?,
            Command::SetDnsName { dns } => self.set_dns_name(at, dns.as_ref())?,
            Command::Upgrade => self.upgrade(at)?,
            Command::SetHelper { helper } => self.set_helper(at, helper)?,
            Command::RemoveHelper { name } => self.remove_helper(at, name)?,
            Command::SetDiskWitness { witness } => self.set_disk_witness(at, witness)?,
            Command::RemoveDiskWitness { voter } => self.remove_disk_witness(at, *voter)?,
            Command::SetNetwork { network } => self.set_network(at, network)?,
            Command::SetRecord {
                name,
                expect,
                sealed,
            } => self.set_record(name, *expect, sealed)?,
            Command::SetSecret { name, sealed } => self.set_secret(name, sealed)?,
            Command::RemoveSecret { name } => self.remove_secret(name)?,
            Command::AddDisk { name, disk } => self.add_disk(at, name, disk)?,
            Command::RemoveDisk { name } => self.remove_disk(at, name)?,
            Command::DeleteDisk { name } => self.delete_disk(at, name)?,
            Command::Pool { change } => self.change_pools(at, change)?,
            Command::Storage { change } => self.change_storage(at, change)?,
            Command::Site { change } => self.change_site(at, change)?,
            _ => return Err(Refusal::Form),
        }
        Ok(Answer::Done)
    }

    fn change(
        &mut self,
        at: Millis,
        name: Option<&str>,
        addresses: Option<&[IpNet]>,
        sensitivity: Option<Sensitivity>,
    ) -> Result<(), Refusal> {
        name.map_or(Ok(()), check::name)?;
        if let Some(addresses) = addresses {
            self.carry(addresses)?;
            addresses.clone_into(&mut self.settings.addresses);
        }
        if let Some(name) = name {
            name.clone_into(&mut self.settings.name);
        }
        if let Some(sensitivity) = sensitivity {
            self.settings.sensitivity = sensitivity;
            for node in self.nodes.values_mut() {
                node.pace = node.pace.max(sensitivity);
            }
        }
        let about = self.settings.name.clone();
        self.note(
            at,
            Code::Changed,
            &about,
            "cluster name, addresses or heartbeat timeout set",
        );
        Ok(())
    }

    fn set_disk_timeout(&mut self, at: Millis, seconds: u32) -> Result<(), Refusal> {
        let name = self.settings.name.clone();
        if !limits::DISK_TIMEOUTS.contains(&seconds) {
            let (least, most) = limits::DISK_TIMEOUTS.into_inner();
            let why = format!("the disk timeout must be between {least} and {most} seconds");
            return Err(check::senseless(&name, why));
        }
        self.settings.disk_timeout = Some(seconds);
        let detail = format!("disk timeout set to {seconds} s");
        self.note(at, Code::Changed, &name, &detail);
        Ok(())
    }

    fn set_dns_name(&mut self, at: Millis, dns: Option<&DnsName>) -> Result<(), Refusal> {
        if let Some(dns) = dns.filter(|dns| !dns.is_valid()) {
            let why = "invalid DNS name: use a fully qualified name such as cluster.example.com";
            return Err(check::senseless(&format!("{:?}", dns.name), why));
        }
        let before = std::mem::replace(&mut self.settings.dns, dns.cloned());
        let carried = self.carry(&self.settings.addresses.clone());
        carried.inspect_err(|_| self.settings.dns = before)?;
        let about = self.settings.name.clone();
        let detail = format!("DNS name set to {}", dns.map_or("none", |dns| &dns.name));
        self.note(at, Code::Changed, &about, &detail);
        Ok(())
    }

    fn set_moves(&mut self, at: Millis, moves: &Moves) -> Result<(), Refusal> {
        check::moves(moves)?;
        let before = std::mem::replace(&mut self.settings.moves, *moves);
        let about = self.settings.name.clone();
        self.note(at, Code::Changed, &about, "migration settings changed");
        if before.way.encrypted && !moves.way.encrypted {
            self.note(at, Code::MovesReadable, &about, "");
        }
        Ok(())
    }

    /// Makes the core role fit the cluster's addresses.
    pub(super) fn carry(&mut self, addresses: &[IpNet]) -> Result<(), Refusal> {
        let mut role = Role {
            priority: Priority::High,
            // It is worth trying for as long as there are nodes.
            moves: Threshold {
                count: u32::MAX,
                seconds: 3600,
            },
            ..Role::default()
        };
        for (index, net) in addresses.iter().enumerate() {
            let kind = Kind::Address {
                address: net.addr(),
                prefix: net.prefix_len(),
            };
            role.resources
                .insert(format!("address-{}", index + 1), Resource::new(kind));
        }
        if let Some(dns) = &self.settings.dns {
            if addresses.is_empty() {
                let why =
                    "a DNS name needs a cluster address: set an address, or remove the DNS name";
                return Err(check::senseless(&dns.name, why));
            }
            role.resources
                .insert(DnsName::RESOURCE.to_owned(), dns.resource());
        }
        if role.resources.is_empty() {
            // Where it runs it is stopped first; the planner removes nothing.
            if let Some(core) = self.roles.get_mut(CORE) {
                core.role.wish = Wish::Offline;
            }
            return Ok(());
        }
        check::role(self, CORE, &role)?;
        let core = self.roles.entry(CORE.to_owned()).or_default();
        core.role = role;
        Ok(())
    }

    /// Roles have their addresses where clients are.
    fn set_network(&mut self, at: Millis, network: &Network) -> Result<(), Refusal> {
        let name = network.subnet.to_string();
        let inside = |resource: &Resource| match resource.kind {
            Kind::Address { address, .. } => network.subnet.contains(&address),
            _ => false,
        };
        let uses = |it: &Standing| it.role.pool_address().is_none() && it.parts().any(inside);
        let mut roles = self.roles.iter();
        if network.role != NetworkRole::Client
            && let Some((role, _)) = roles.find(|(_, standing)| uses(standing))
        {
            let by = format!("role {role}, which has an IP address in this network");
            return Err(Refusal::Needed { name, by });
        }
        let mut networks = self.networks.iter_mut();
        let known = networks.find(|one| one.subnet == network.subnet);
        known.ok_or_else(|| unknown("network", &name))?.role = network.role;
        let detail = format!("network purpose set to {:?}", network.role).to_lowercase();
        self.note(at, Code::Changed, &name, &detail);
        Ok(())
    }

    fn upgrade(&mut self, at: Millis) -> Result<(), Refusal> {
        let nodes = self
            .nodes
            .values()
            .map(|node| (node.feature_level, &node.name));
        // A SAN without a vote reads nothing of this.
        let witness = self
            .witness()
            .map(|(name, helper)| (helper.feature_level, name));
        let Some((level, oldest)) = nodes.chain(witness).min() else {
            return Ok(());
        };
        let name = self.settings.name.clone();
        if level <= self.settings.feature_level {
            let why = format!(
                "the cluster already uses the highest feature level that {oldest} supports: if there is a newer \
                 release, upgrade that member first"
            );
            return Err(check::senseless(&name, why));
        }
        self.settings.feature_level = level;
        self.note(
            at,
            Code::LevelRaised,
            &name,
            &format!("feature level {level}"),
        );
        Ok(())
    }

    fn set_helper(&mut self, at: Millis, helper: &Helper) -> Result<(), Refusal> {
        check::name(&helper.name)?;
        check::size(&helper.name, helper)?;
        let is_new = !self.helpers.contains_key(&helper.name);
        if is_new && self.helpers.len() >= limits::HELPERS_MAX {
            return Err(Refusal::TooMany {
                what: "witnesses and SANs".to_owned(),
                max: limits::HELPERS_MAX,
            });
        }
        let witness = self.any_witness().map(|(name, _)| name.to_owned());
        if helper.voter.is_some()
            && let Some(other) =
                witness.filter(|name| *name != helper.name || self.disk_witness.is_some())
        {
            return Err(Refusal::Exists {
                what: "witness".to_owned(),
                name: other,
            });
        }
        if helper.voter.is_some() && self.is_pool_server(&helper.name) {
            let why = "a pool runs on a node, so it cannot be the witness: use another LUN of the array with `--disk`";
            return Err(check::senseless(&helper.name, why));
        }
        if self.is_taken(&helper.name, &helper.host) {
            return Err(Refusal::Exists {
                what: "host".to_owned(),
                name: helper.name.clone(),
            });
        }
        if helper.voter.is_some() && helper.feature_level < self.settings.feature_level {
            let why = "the host's release does not support the cluster's feature level: upgrade the host first";
            return Err(check::senseless(&helper.name, why));
        }
        let before = self.helpers.remove(&helper.name);
        let mut next = helper.clone();
        match &before {
            Some(before) if before.voter.is_some() && helper.voter.is_none() => {
                self.bar(&before.certificates);
                next.certificates.clear();
            }
            // Whoever has kept an earlier one may show it.
            Some(before) if before.host == helper.host => {
                let new = std::mem::take(&mut next.certificates);
                let old = before.certificates.iter().cloned();
                next.certificates = old.filter(|one| !new.contains(one)).collect();
                next.certificates.extend(new);
                let extra = next
                    .certificates
                    .len()
                    .saturating_sub(limits::CERTIFICATES_MAX);
                let forgotten: Vec<_> = next.certificates.drain(..extra).collect();
                self.bar(&forgotten);
            }
            _ => {}
        }
        let same = before.as_ref() == Some(&next);
        // Another vote begins anew.
        self.witness_lost &= before.as_ref().and_then(|before| before.voter) == next.voter;
        self.helpers.insert(helper.name.clone(), next);
        if same {
            return Ok(());
        }
        let detail = match helper.voter {
            Some(_) => "witness set",
            None => "SAN registered",
        };
        self.note(at, Code::Changed, &helper.name, detail);
        Ok(())
    }

    pub(super) fn remove_helper(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        if !self.helpers.contains_key(name) {
            return Err(unknown("witness or SAN", name));
        }
        let by = self.disks.iter().find(|(_, disk)| disk.is_on(name));
        if let Some((disk, _)) = by {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("disk {disk}"),
            });
        }
        if let Some(pool) = self.pool_on(name) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("pool {pool}"),
            });
        }
        if self.service(name).is_some() {
            let by = "the site: use `sanctum site remove`".to_owned();
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by,
            });
        }
        if let Some(removed) = self.helpers.remove(name) {
            self.bar(&removed.certificates);
        }
        self.note(at, Code::Changed, name, "witness or SAN removed");
        Ok(())
    }

    fn set_secret(&mut self, name: &str, sealed: &str) -> Result<(), Refusal> {
        check::name(name)?;
        if sealed.len() > limits::SECRET_BYTES_MAX {
            return Err(check::senseless(name, "the secret is too long"));
        }
        if !self.secrets.contains_key(name) && self.secrets.len() >= limits::SECRETS_MAX {
            return Err(Refusal::TooMany {
                what: "secrets".to_owned(),
                max: limits::SECRETS_MAX,
            });
        }
        self.secrets.insert(name.to_owned(), sealed.to_owned());
        Ok(())
    }

    fn remove_secret(&mut self, name: &str) -> Result<(), Refusal> {
        let of_disk = |disk: &Disk| disk.accounts().any(|account| account.secret == name);
        if let Some((disk, _)) = self.disks.iter().find(|(_, disk)| of_disk(disk)) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("disk {disk}"),
            });
        }
        if self
            .disk_witness
            .iter()
            .any(|witness| of_disk(&witness.disk))
        {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: "the disk witness".to_owned(),
            });
        }
        let dns = self.settings.dns.as_ref();
        if dns.is_some_and(|dns| dns.key.as_deref() == Some(name)) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: "the cluster's DNS name: change it first with `sanctum cluster set --dns-key`"
                    .to_owned(),
            });
        }
        let of_role = |standing: &Standing| {
            let mut parts = standing.parts();
            parts.any(|one| matches!(&one.kind, Kind::Name { key: Some(key), .. } if key == name))
        };
        if let Some((role, _)) = self.roles.iter().find(|(_, standing)| of_role(standing)) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("role {role}: delete the role first, or take the key out of it"),
            });
        }
        self.secrets
            .remove(name)
            .ok_or_else(|| unknown("secret", name))?;
        Ok(())
    }

    fn add_disk(&mut self, at: Millis, name: &str, disk: &Disk) -> Result<(), Refusal> {
        check::name(name)?;
        check::size(name, disk)?;
        let known = self.disks.get(name);
        if known.is_some_and(|known| known.identity != disk.identity) {
            return Err(Refusal::Exists {
                what: "disk".to_owned(),
                name: name.to_owned(),
            });
        }
        if known.is_none() && self.disks.len() >= limits::DISKS_MAX {
            return Err(Refusal::TooMany {
                what: "disks".to_owned(),
                max: limits::DISKS_MAX,
            });
        }
        if let Some((other, _)) = self
            .disks
            .iter()
            .find(|(other, one)| *other != name && one.identity == disk.identity)
        {
            return Err(check::senseless(
                name,
                format!("this LUN is already cluster disk {other}"),
            ));
        }
        if self.is_witness_disk(&disk.identity) {
            return Err(check::senseless(name, "this LUN is the disk witness"));
        }
        if let Some(gate) = disk
            .sans()
            .iter()
            .find(|san| !self.helpers.contains_key(*san))
        {
            return Err(unknown("SAN", gate));
        }
        let is_missing = |account: &&Account| !self.secrets.contains_key(&account.secret);
        if let Some(account) = disk.accounts().find(is_missing) {
            return Err(unknown("secret", &account.secret));
        }
        if let Some(volume) = &disk.volume {
            if known.is_none() && self.knows_volume(&volume.id) {
                return Err(check::senseless(
                    name,
                    "the disk is being created or deleted",
                ));
            }
            let pool = self
                .pools
                .get_mut(&volume.pool)
                .ok_or_else(|| unknown("pool", &volume.pool))?;
            // A pool follows the gateways that the cluster finds for its disks.
            if known.is_some() {
                pool.sans = disk.sans().to_vec();
            }
        }
        // The same one again has other portals, or another secret.
        let before = self.disks.insert(name.to_owned(), disk.clone());
        let told = match before {
            None => "cluster disk added",
            Some(_) => "portals and credentials of the cluster disk updated",
        };
        self.note(at, Code::Changed, name, told);
        Ok(())
    }

    pub(super) fn remove_disk(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        if !self.disks.contains_key(name) {
            return Err(unknown("disk", name));
        }
        if let Some(role) = self.role_of_disk(name) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("role {role}: delete the role first, or take the disk out of it"),
            });
        }
        self.disks.remove(name);
        self.lost_paths.remove(name);
        self.note(at, Code::Changed, name, "cluster disk removed");
        Ok(())
    }

    /// The role that uses a disk.
    #[must_use]
    pub fn role_of_disk(&self, name: &str) -> Option<&str> {
        self.roles_of_disk(name).next()
    }

    /// All roles that use a disk, now or from their next start.
    pub fn roles_of_disk<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let uses = move |standing: &Standing| {
            let mut parts = standing.parts();
            standing.reserves(name)
                || parts.any(|one| matches!(&one.kind, Kind::Disk { disk } if disk == name))
        };
        let roles = self
            .roles
            .iter()
            .filter(move |(_, standing)| uses(standing));
        roles.map(|(name, _)| name.as_str())
    }
}
