//! A VM's definition with the disks that it still needs.

use std::collections::{BTreeMap, BTreeSet};

use api::cluster::RoleText;
use api::machine::{CloudInit, NewVm, Os};
use api::{Code, Problem, Result, problem};
use cluster::inventory::{Labels, VmCommand};
use cluster::limits::{DRIVES_MAX, EFI_DISK_BYTES, TPM_DISK_BYTES};
use cluster::machine::{Bus, Drive, Firmware, Mac, Machine, NicModel};
use cluster::model::{Disk, Kind, Life, Resource, Role, Wish};
use cluster::pool::Lock;
use cluster::{Command, State};
use node::pool::Source;
use peer_api::volumes::Volumes;
use tasks::{Running, new_uuid};

use super::cloud_init;
use crate::limits::{REPORT_WAIT, SEED_BYTES};
use crate::operation::{NewDisk, Operation};
use crate::role_definition::{role, role_of, unknown_vm};
use crate::{Node, San, database, look};

/// The resource name of a VM's cloud-init disk.
pub(crate) const SEED: &str = "cloud-init";

/// The resource name of a new EFI disk.
pub(crate) const EFI: &str = "efi";

/// A VM to create.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    name: String,
    /// The pool of disks that are not clones.
    pool: Option<String>,
    role: RoleText,
    /// The resource name, size and content of each new disk.
    disks: Vec<(String, u64, Source)>,
    cloud_init: Option<CloudInit>,
    start: bool,
    pub(crate) labels: Labels,
}

/// A VM whose disks exist, but which is not in the cluster database yet.
#[derive(Debug)]
pub(crate) struct Created {
    pub(crate) operation: Operation,
    /// The new disks with their resource names.
    pub(crate) disks: Vec<(String, Disk)>,
    node: Node,
    name: String,
    role: Role,
    start: bool,
    /// Further changes in the commit that adds the VM.
    pub(crate) changes: Vec<VmCommand>,
}

/// Waits a limited time for nodes that have just joined to report their QEMU.
#[boxed::future]
pub async fn await_reports(node: &Node) {
    let is_waiting = |state: &State| {
        state.settings.feature_level >= cluster::MACHINES
            && state
                .nodes
                .values()
                .any(|node| node.life != Life::Down && node.capacity.is_none())
    };
    let reported = async {
        loop {
            let changed = node.changed();
            if !look(node, is_waiting) || !changed.await {
                break;
            }
        }
    };
    let _ = tokio::time::timeout(REPORT_WAIT, reported).await;
}

pub(crate) fn machine_of(role: &mut RoleText) -> Result<&mut Machine> {
    let mut resources = role.resources.values_mut();
    let found = resources.find_map(|resource| match &mut resource.kind {
        Kind::Machine { machine } => Some(&mut **machine),
        _ => None,
    });
    found.ok_or_else(|| problem!(InvalidRequest, "the definition contains no VM"))
}

/// What a copy of a VM still shares with its source, if that can matter.
pub(crate) fn copy_warning(machine: &Machine) -> Option<String> {
    machine.cards.iter().any(|card| !card.disconnected).then(|| {
        "the guest keeps its host name and any static IP address, and network settings for the old MAC addresses no longer apply".to_owned()
    })
}

/// Adds the drive of the resource [`SEED`].
pub(super) fn add_seed_drive(machine: &mut Machine) -> Result<()> {
    // The kernels of some cloud images have no SATA driver, which a CD-ROM needs.
    let (bus, limit) = match machine.uses(Bus::Virtio) {
        true => (Bus::Virtio, DRIVES_MAX),
        false => (Bus::Optical, machine.chipset_ports()),
    };
    let free = (0..limit).filter(|number| machine.drive(*number).is_none());
    let number = free
        .max_by_key(|number| !machine.empty_cdroms.contains(number))
        .or_else(|| (limit..DRIVES_MAX).find(|number| machine.drive(*number).is_none()))
        .ok_or_else(|| {
            let what = "the VM has no free slot for a cloud-init disk";
            Problem::new(Code::InvalidRequest, what).next("remove a disk or CD-ROM drive")
        })?;
    machine
        .drives
        .push(Drive::new(number, SEED.to_owned(), bus));
    Ok(())
}

impl Draft {
    /// The request with the hardware that its preset and options imply.
    pub(crate) fn with_preset(mut new: NewVm) -> NewVm {
        let (is_windows11, wanted) = (new.os == Some(Os::Windows11), &mut new.machine);
        let is_windows = is_windows11 || new.os == Some(Os::Windows);
        new.secure_boot |= is_windows11;
        new.tpm |= is_windows11;
        if is_windows && !new.virtio_drivers {
            if wanted.bus != Bus::Ide {
                wanted.bus = Bus::Sata;
            }
            for card in &mut wanted.cards {
                card.model.get_or_insert(NicModel::E1000e);
            }
        }
        if new.secure_boot || new.tpm {
            wanted.firmware = Firmware::Uefi;
        }
        wanted.local_time |= is_windows;
        new
    }

    /// Applies the preset, and plans the data, EFI, TPM and cloud-init disks.
    pub(crate) fn new(node: &Node, new: NewVm) -> Result<Self> {
        let new = Self::with_preset(new);
        let (mut wanted, secure_boot, tpm) = (new.machine, new.secure_boot, new.tpm);
        let is_windows = matches!(new.os, Some(Os::Windows | Os::Windows11));
        let (name, start, existing) = (wanted.name.clone(), !wanted.offline, wanted.disks.len());
        // New disks get their names in `plan`.
        wanted
            .disks
            .extend(new.new_disks.iter().map(|_| String::new()));
        let role = role_of(wanted)?;
        let pool = new.pool.as_deref();
        let mut draft = Self::of_role(node, &name, pool, role, BTreeMap::new(), start)?;

        let machine = machine_of(&mut draft.role)?;
        // A new VM gets the latest revision.
        machine.hardware = None;
        let mut blank = |resource: &str, size| {
            draft.disks.push((resource.to_owned(), size, Source::Blank));
            Some(resource.to_owned())
        };
        for (drive, size) in machine.drives.iter().skip(existing).zip(new.new_disks) {
            blank(&drive.on, size);
        }
        if machine.firmware == Firmware::Uefi && machine.variables.is_none() {
            machine.variables = blank(EFI, EFI_DISK_BYTES);
        }
        if tpm {
            machine.tpm = blank("tpm", TPM_DISK_BYTES);
        }
        (machine.secure_boot, machine.hyperv) = (secure_boot, is_windows);
        machine.generation_id = is_windows.then(new_uuid).transpose()?;
        draft.set_cloud_init(new.cloud_init)?;
        // A CD-ROM drive cannot be added while the VM runs.
        let machine = machine_of(&mut draft.role)?;
        if machine
            .drives
            .iter()
            .all(|drive| drive.bus != Bus::Optical || drive.on == SEED)
        {
            let free = (0..machine.chipset_ports())
                .rfind(|number| machine.drives.iter().all(|drive| drive.number != *number));
            machine.empty_cdroms.extend(free);
        }
        Ok(draft)
    }

    /// A VM with a given definition. The resources in `disks` get new disks of that size and content.
    pub(crate) fn of_role(
        node: &Node,
        name: &str,
        pool: Option<&str>,
        mut role: RoleText,
        disks: BTreeMap<String, (u64, Source)>,
        start: bool,
    ) -> Result<Self> {
        // A VM of the first release has no revision, and must not get the latest: its devices would change their addresses.
        machine_of(&mut role)?.hardware.get_or_insert(0);
        Ok(Self {
            name: name.to_owned(),
            pool: pool
                .map(|pool| database::choose(node, Some(pool)))
                .transpose()?,
            role,
            disks: disks
                .into_iter()
                .map(|(resource, (size, source))| (resource, size, source))
                .collect(),
            cloud_init: None,
            start,
            labels: Labels::default(),
        })
    }

    /// Commands and schedules for a tag must not reach a copy by surprise. Returns a note if there were tags.
    pub(crate) fn drop_tags(&mut self) -> Option<String> {
        let tags = Vec::from_iter(std::mem::take(&mut self.labels.tags)).join(", ");
        (!tags.is_empty()).then(|| format!("the copy does not have the tags {tags}"))
    }

    /// Gives the VM a new UUID, new MAC addresses and a new generation ID.
    pub(crate) fn renew_identity(&mut self) -> Result<()> {
        let machine = machine_of(&mut self.role)?;
        (machine.identity, machine.bios_uuid) = (new_uuid()?, None);
        if let Some(id) = &mut machine.generation_id {
            *id = new_uuid()?;
        }
        for card in &mut machine.cards {
            card.address = Mac::default();
        }
        Ok(())
    }

    pub(crate) fn set_cloud_init(&mut self, config: Option<CloudInit>) -> Result<()> {
        self.cloud_init = config;
        if self.cloud_init.is_none() {
            return Ok(());
        }
        add_seed_drive(machine_of(&mut self.role)?)?;
        self.disks
            .push((SEED.to_owned(), SEED_BYTES, Source::Blank));
        Ok(())
    }

    /// Names the new disks, and tries the VM on a copy of the database, so that no data is copied in vain.
    fn plan(&mut self, node: &Node) -> Result<(Role, Vec<PlannedDisk>)> {
        let (mut state, mut planned) = (look(node, State::clone), Vec::new());
        for (resource, size, source) in std::mem::take(&mut self.disks) {
            let mut volumes = state.disks.values().filter_map(|disk| disk.volume.as_ref());
            let original =
                volumes.find(|volume| matches!(&source, Source::Volume { id, .. } | Source::Snapshot { id, .. } if *id == volume.id));
            let own = original.map(|volume| volume.pool.as_str());
            let pool = database::choose(node, own.or(self.pool.as_deref()))?;
            let name = database::free_name(&state, &format!("{}-{resource}", self.name));
            let kind = Kind::Disk { disk: name.clone() };
            let entry = self.role.resources.entry(resource.clone());
            entry
                .and_modify(|known| known.kind = kind.clone())
                .or_insert_with(|| Resource::new(kind));
            let stand_in = Disk {
                gate: Some(String::new()),
                guests: Some(cluster::model::Account::default()),
                ..Disk::default()
            };
            state.disks.insert(name.clone(), stand_in);
            planned.push(PlannedDisk {
                resource,
                pool,
                disk: NewDisk { name, size, source },
            });
        }
        let role = role(&state, &self.name, self.role.clone(), Wish::Offline)?;
        let add = Command::AddRole {
            name: self.name.clone(),
            role: Box::new(role.clone()),
        };
        state.apply(0, &add).map_err(database::refusal)?;
        Ok((role, planned))
    }

    /// The files of the cloud-init disk, if the VM gets one.
    fn seed(&self, role: &Role) -> Result<Option<cloud_init::Files>> {
        let both = self.cloud_init.as_ref().zip(role.machine());
        both.map(|(config, machine)| {
            cloud_init::files(config, &self.name, machine, &machine.identity)
        })
        .transpose()
    }

    /// Checks the VM and the quota of its pool, without creating anything.
    #[boxed::future]
    pub(crate) async fn check(mut self, node: &Node) -> Result<()> {
        let (role, planned) = self.plan(node)?;
        self.seed(&role)?;
        for pool in BTreeSet::from_iter(planned.iter().map(|it| &it.pool)) {
            let needed = planned
                .iter()
                .filter(|it| it.pool == *pool)
                .fold(0, |sum, it| it.disk.size.saturating_add(sum));
            let status = San::of(node, pool).status().await?;
            let left = status
                .quota
                .unwrap_or(u64::MAX)
                .saturating_sub(status.provisioned);
            if needed > left {
                let [needed, left] = [needed, left].map(user_text::size::show);
                return Err(problem!(
                    NoSpace,
                    "the disks need {needed}, but the quota of pool {pool} has {left} left"
                )
                .next("raise it with `sanctum pool set` on the SAN, or choose another pool"));
            }
        }
        Ok(())
    }

    /// Checks the VM and creates its disks.
    pub(crate) async fn create(
        self,
        node: &Node,
        lock: Lock,
        running: &Running,
    ) -> Result<Created> {
        let operation = Operation::begin(node, &format!("create VM {}", self.name), lock).await?;
        Box::pin(self.create_in(operation, node, running)).await
    }

    pub(crate) async fn create_in(
        mut self,
        mut operation: Operation,
        node: &Node,
        running: &Running,
    ) -> Result<Created> {
        await_reports(node).await;
        let (role, planned) = self.plan(node)?;
        let machine = role.machine().ok_or_else(|| unknown_vm(&self.name))?;
        let seed = self.seed(&role)?;

        running.step("creating disks");
        let mut disks = Vec::new();
        let pools = BTreeSet::from_iter(planned.iter().map(|disk| disk.pool.clone()));
        for pool in pools {
            let (resources, new): (Vec<_>, _) = planned
                .iter()
                .filter(|one| one.pool == pool)
                .map(|one| (one.resource.clone(), one.disk.clone()))
                .unzip();
            let created = operation
                .create(&pool, &machine.identity, new, running)
                .await?;
            disks.extend(resources.into_iter().zip(created));
        }
        if let Some(files) = &seed
            && let Some((_, disk)) = disks.iter().find(|(resource, _)| resource == SEED)
        {
            Box::pin(crate::disk_copy::write_seed(node, &operation, disk, files)).await?;
        }
        let start = self.start && !machine.template;
        let has_labels = !self.labels.is_empty();
        let is_supported = look(node, |state| state.settings.feature_level >= cluster::SITES);
        if has_labels && !is_supported {
            running.warn(vec![
                "the notes and tags are dropped: they need `sanctum cluster upgrade`".to_owned(),
            ]);
        }
        Ok(Created {
            changes: Vec::from_iter(
                (has_labels && is_supported).then_some(VmCommand::Label(self.labels)),
            ),
            operation,
            disks,
            node: node.clone(),
            name: self.name,
            role,
            start,
        })
    }
}

struct PlannedDisk {
    resource: String,
    pool: String,
    disk: NewDisk,
}

impl Created {
    /// Adds the VM and its disks to the cluster, and starts the VM if that was requested.
    pub(crate) async fn commit(mut self, running: &Running) -> Result<()> {
        let name = self.name;
        // The VM starts only once the cluster knows all paths to its disks.
        let start = self.start.then(|| Command::WishRole {
            name: name.clone(),
            wish: Wish::Online,
        });
        self.operation.later.clone_from(&start);
        let add = Command::AddRole {
            name: name.clone(),
            role: Box::new(self.role),
        };
        let changes = self.changes.into_iter().map(|change| change.on(&name));
        let commands = std::iter::once(add).chain(changes).collect();
        self.operation.commit(commands, running).await?;
        let Some(start) = start else { return Ok(()) };
        let started = crate::goal::commit(&self.node, start, None, None).await;
        started.map_err(|problem| {
            problem
                .context(&format!("VM {name} was created, but not started"))
                .next(format!("run `sanctum vm start {name}`"))
        })
    }
}
