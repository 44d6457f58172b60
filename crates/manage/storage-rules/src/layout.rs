//! Edits and checks of a layout.

use std::net::IpAddr;

use api::host_setup::SpareDisk;
use api::{Result, problem};
use cluster::storage::{Disk, Host, Layout, Scheme, Stage};
use user_text::size::show;

use crate::limits;
use crate::report::{Reports, facts};

/// The TCP port of a monitor.
pub const MONITOR_PORT: u16 = 3300;
/// The ports of an OSD. Its first port never changes, so it can be probed while Ceph keeps it down.
pub const PORTS_PER_DISK: u16 = 16;
const FIRST_PORT: u16 = 6800;
/// The first port of a manager. Its last is 7199, below those of Sanctum.
pub const MANAGER_PORT: u16 = FIRST_PORT + limits::DISKS_MAX * PORTS_PER_DISK;

/// The data that fits if each piece needs `copies` different containers.
#[must_use]
pub fn capacity(mut sizes: Vec<u64>, copies: usize) -> u64 {
    sizes.sort_unstable_by(|one, other| other.cmp(one));
    (0..copies)
        .map(|full| sizes.iter().skip(full).sum::<u64>() / (copies - full) as u64)
        .min()
        .unwrap_or(0)
}

/// The space for data. While a server is missing, it counts the copies that can exist.
#[must_use]
pub fn usable(layout: &Layout) -> u64 {
    let of = |host: &Host| {
        capacity(
            host.kept_disks().map(|disk| disk.size).collect(),
            layout.scheme.share(),
        )
    };
    let hosts = Vec::from_iter(layout.members().filter(|host| host.stays()).map(of));
    let copies = layout.scheme.servers().min(hosts.len());
    capacity(hosts, copies)
}

/// The index of the member with this name, which is added if it is new.
pub fn add_host(layout: &mut Layout, name: &str, address: IpAddr) -> usize {
    layout
        .hosts
        .iter()
        .position(|host| !host.lost && host.name == name)
        .unwrap_or_else(|| {
            let id = layout.next_host;
            layout.next_host += 1;
            layout.hosts.push(Host {
                id,
                name: name.to_owned(),
                address,
                storage_address: address,
                monitor: None,
                gateway: false,
                lost: false,
                key_generation: layout.key_generation,
                disks: Vec::new(),
            });
            layout.hosts.len() - 1
        })
}

/// Adds a disk to the host at `index`.
pub fn add_disk(layout: &mut Layout, index: usize, disk: &SpareDisk, uuid: String) -> Result<()> {
    let host = &mut layout.hosts[index];
    if disk.size < limits::DISK_BYTES_MIN {
        return Err(problem!(
            Refused,
            "disk {} of {} has only {}",
            disk.name,
            host.name,
            show(disk.size)
        )
        .next(format!(
            "use a disk of at least {}",
            show(limits::DISK_BYTES_MIN)
        )));
    }
    let mut ports = (FIRST_PORT..MANAGER_PORT).step_by(PORTS_PER_DISK.into());
    let port = ports.find(|port| host.disks.iter().all(|disk| disk.port != *port));
    let port = port.ok_or_else(|| {
        problem!(
            Refused,
            "{} would have more than {} disks",
            host.name,
            limits::DISKS_MAX
        )
        .next("remove a disk first")
    })?;
    host.disks.push(Disk {
        number: layout.next_disk,
        uuid,
        serial: disk.serial.clone(),
        size: disk.size,
        port,
        stage: Stage::New,
    });
    layout.next_disk += 1;
    Ok(())
}

/// The numbers of the OSDs that `osd.NUMBER`, `HOST:DISK` or `HOST` names.
pub fn find_disks(layout: &Layout, reports: &Reports, text: &str) -> Result<Vec<u32>> {
    let text = user_text::trim(text);
    let (name, word) = text.split_once(':').map_or((text, None), |(name, word)| {
        (name.trim(), Some(word.trim().trim_start_matches("/dev/")))
    });
    let is_named = |(host, disk): &(&Host, &Disk)| {
        let (id, devices) = (
            format!("osd.{}", disk.number),
            reports.get(&host.id).map(|it| &it.devices),
        );
        // A disk without a serial number is recorded under a kernel name, which may have passed to another disk.
        let is_called = |word: &str| match devices
            .into_iter()
            .flatten()
            .find(|(_, device)| *device == word)
        {
            Some((number, _)) => *number == disk.number,
            None => word == id || word.eq_ignore_ascii_case(&disk.serial),
        };
        text.eq_ignore_ascii_case(&id)
            || host.name.eq_ignore_ascii_case(name) && word.is_none_or(is_called)
    };
    let found = Vec::from_iter(layout.disks().filter(is_named).map(|(_, disk)| disk.number));
    let next = "give its ID from `sanctum storage disk list`, such as osd.3";
    match found.len() {
        0 => Err(problem!(NotFound, "the storage has no disk {text}").next(next)),
        2.. if word.is_some() => {
            Err(problem!(InvalidRequest, "{text} matches several disks").next(next))
        }
        _ => Ok(found),
    }
}

/// Moves the disks with these numbers on to `stage`.
pub fn advance(layout: &mut Layout, numbers: &[u32], stage: Stage) {
    for disk in layout
        .hosts
        .iter_mut()
        .flat_map(|host| &mut host.disks)
        .filter(|disk| numbers.contains(&disk.number))
    {
        disk.stage = disk.stage.max(stage);
    }
}

fn server_count(layout: &Layout) -> usize {
    layout.members().filter(|host| host.stays()).count()
}

/// Chooses the scheme of an edited layout, and checks that its servers and disks suffice.
pub fn choose_scheme(
    old: &Layout,
    new: &mut Layout,
    copies: Option<usize>,
    has_witness: bool,
) -> Result<()> {
    let servers = server_count(new);
    // After the loss of a server, the others can still be repaired.
    let is_repair = old.revision > 0 && servers >= server_count(old) && copies.is_none();
    new.scheme = match (servers, copies) {
        _ if servers > limits::SERVERS_MAX => {
            return Err(problem!(
                Refused,
                "the storage can have at most {} servers",
                limits::SERVERS_MAX
            )
            .next("the other nodes can use it without disks of their own"));
        }
        (3.., None | Some(3)) => Scheme::Three,
        _ if is_repair => old.scheme,
        (..2, _) => {
            return Err(problem!(
                Refused,
                "replicated storage needs disks on at least two servers"
            )
            .next("add a server with `sanctum site add`, and name disks on each; `sanctum storage destroy` removes a whole storage"));
        }
        (2, _) if !has_witness => {
            return Err(problem!(Refused, "two servers need a witness").next(
                "run `sanctum site prepare --witness` on a third host, then `sanctum site add`",
            ));
        }
        (2, None | Some(4)) => Scheme::Four,
        (2, Some(2)) => Scheme::Two,
        (_, Some(copies)) => {
            return Err(problem!(
                InvalidRequest,
                "{servers} servers cannot keep {copies} copies"
            )
            .next("two servers keep 4 or 2 copies, and more servers keep 3"));
        }
    };
    match new.members().find(|host| host.stays() && host.kept_disks().count() < new.scheme.share()) {
        Some(host) => Err(problem!(Refused, "{} would have only one disk, but each of two servers keeps two copies", host.name)
            .next("give it another disk; with `--copies 2` one is enough, but a disk failure during an outage then loses data")),
        None => Ok(()),
    }
}

/// Refuses a layout that has too little space for the data.
pub fn check_space(old: &Layout, new: &Layout, reports: &Reports) -> Result<()> {
    if old.stage != Stage::Active || usable(new) >= usable(old) {
        return Ok(());
    }
    let data = facts(reports).and_then(|facts| facts.data.as_ref());
    let unknown = || {
        problem!(
            Busy,
            "cannot tell whether the data would fit: Ceph has no current statistics"
        )
        .next("check `sanctum storage status`, then try again")
    };
    let (stored, room) = (
        data.ok_or_else(unknown)?.stored,
        usable(new) / 100 * limits::FILL_PERCENT_MAX,
    );
    if stored > room {
        return Err(problem!(
            Refused,
            "the data would not fit: it has {}, and the disks could safely hold {}",
            show(stored),
            show(room)
        )
        .next("add disks or delete data first"));
    }
    Ok(())
}

/// The risks of a layout.
#[must_use]
pub fn warnings(layout: &Layout) -> Vec<String> {
    let raw: u64 = layout
        .members()
        .flat_map(Host::kept_disks)
        .map(|disk| disk.size)
        .sum();
    let risks = [
        (
            layout.scheme == Scheme::Two,
            "With 2 copies, a disk failure while the other server is down or catching up loses acknowledged writes.",
        ),
        (
            layout.network == layout.shared_network,
            "The storage shares its network with other traffic, and that network is a single point of failure.",
        ),
        (
            usable(layout) * (layout.scheme.copies() as u64) < raw / 10 * 9,
            "The disks or servers differ in size, so some of their space cannot be used.",
        ),
    ];
    risks
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.to_owned())
        .collect()
}

/// Takes the next step towards three monitors: on servers if there are enough, otherwise also on the witness.
///
/// A running Ceph cluster gets one change at a time, and a working monitor leaves only after its successor has joined.
pub fn place_monitors(layout: &mut Layout, witness: Option<(&str, IpAddr)>) {
    let count = |layout: &Layout, stage| {
        layout
            .hosts
            .iter()
            .filter(|host| host.monitor == Some(stage))
            .count()
    };
    let is_first = count(layout, Stage::Active) == 0;
    if layout.stage > Stage::Active || count(layout, Stage::Leaving) + count(layout, Stage::New) > 0
    {
        return;
    }
    let mut wanted =
        Vec::from_iter((0..layout.hosts.len()).filter(|index| layout.hosts[*index].stays()));
    wanted.sort_by_key(|index| layout.hosts[*index].monitor.is_none());
    wanted.truncate(limits::MONITORS);
    if let Some((name, address)) = witness.filter(|_| wanted.len() == 2) {
        wanted.push(add_host(layout, name, address));
    }
    for index in &wanted {
        if *layout.hosts[*index].monitor.get_or_insert(Stage::New) == Stage::New && !is_first {
            return;
        }
    }
    if count(layout, Stage::Active) > limits::MONITORS
        && let Some((_, host)) = layout
            .hosts
            .iter_mut()
            .enumerate()
            .find(|(index, host)| host.monitor.is_some() && !wanted.contains(index))
    {
        host.monitor = Some(Stage::Leaving);
    }
}
