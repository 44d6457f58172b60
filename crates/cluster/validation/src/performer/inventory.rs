//! What a host tells of itself.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;

use cluster::room::Capacity;
use doctor::collect::{Roots, told};
use doctor::facts::Fact;
use doctor::{Role, Wishes, gather};
use futures_util::future::join_all;
use net::{Interface, InterfaceKind, Net, NetError};
use serde::Deserialize;

use super::{Trouble, blocking};
use crate::evidence::is_shared;
use crate::facts::{About, HostFacts, LocalDisk, Machine, Service};
use crate::limits;

/// Packages whose versions matter to a cluster; those of several distributions.
const PACKAGES: [&str; 16] = [
    "chrony",
    "device-mapper-multipath",
    "e2fsprogs",
    "iscsi-initiator-utils",
    "lvm2",
    "multipath-tools",
    "nftables",
    "open-iscsi",
    "qemu-kvm",
    "qemu-system-x86",
    "resource-agents",
    "samba",
    "sanctum",
    "systemd",
    "util-linux",
    "xfsprogs",
];

/// Everything that looking tells.
pub(super) async fn look(about: About) -> Result<HostFacts, Trouble> {
    let wishes = wishes(&about);
    let (facts, asked, capacity) = tokio::join!(
        blocking(move || collect(about, &wishes)),
        ask_for_addresses(),
        capacity()
    );
    let mut facts = facts?;
    facts.capacity = Fact::from("querying QEMU", capacity);
    let asked = asked.map_err(|error| error.to_string());
    let taken = asked.map(|(taken, held)| {
        facts.leased.retain(|address| !held.contains(address));
        taken
    });
    facts.seen.doubled = Fact::from("probing for duplicate addresses", taken);
    Ok(facts)
}

fn wishes(about: &About) -> Wishes {
    let mut wishes = Wishes::of(Role::Node);
    wishes.ports = about
        .listen
        .iter()
        .map(std::net::SocketAddr::port)
        .collect();
    wishes.ports.sort_unstable();
    wishes.ports.dedup();
    wishes.data_dir.clone_from(&about.data_dir);
    wishes
}

fn collect(about: About, wishes: &Wishes) -> HostFacts {
    let roots = Roots::default();
    HostFacts {
        seen: gather(&roots, wishes),
        machine: machine(&roots),
        disks: Fact::from("/sys/block", disks(&roots)),
        initiators: initiators(&roots, &about),
        services: services(),
        packages: packages(),
        leased: leased().unwrap_or_default(),
        capacity: Fact::unknown("querying QEMU", "not queried"),
        about,
    }
}

/// What this host can give to virtual machines.
async fn capacity() -> Result<Capacity, String> {
    let Some(installed) = vm::capacity::installed().await else {
        return Ok(vm::capacity::of_host(None));
    };
    let place = tempfile::tempdir().map_err(|error| error.to_string())?;
    let tried = vm::trial::accelerator(&installed.path, place.path()).await;
    let accelerator = tried.map_err(|error| error.to_string())?;
    let qemu = vm::capacity::ask(&installed.path, accelerator).await;
    let qemu = qemu.map_err(|error| error.to_string())?;
    Ok(vm::capacity::of_host(Some(qemu)))
}

/// Own addresses that somebody else answers for, too; and those of clusters, which come and go.
async fn ask_for_addresses() -> Result<(Vec<IpAddr>, Vec<IpAddr>), NetError> {
    let ours = Net::open()?;
    let interfaces = ours.interfaces().await?;
    let asked = |one: &&Interface| {
        one.up && one.carrier && one.mac.is_some() && one.kind == InterfaceKind::Network
    };
    let nets = interfaces
        .iter()
        .filter(asked)
        .flat_map(|one| &one.addresses);
    let probes = nets.filter(|net| is_shared(net)).map(|net| async {
        let found = ours.probe(net.addr(), limits::PROBE_TIME).await?;
        Ok(found.map(|_| net.addr()))
    });
    let found: Result<Vec<_>, NetError> = join_all(probes).await.into_iter().collect();
    let held = interfaces.iter().flat_map(|one| &one.held);
    let held = held.map(ipnet::IpNet::addr).collect();
    Ok((found?.into_iter().flatten().collect(), held))
}

fn machine(roots: &Roots) -> Machine {
    let all = |names: [&str; 2]| {
        let texts = names.map(|name| roots.text(&format!("/sys/class/dmi/id/{name}")));
        let texts: Vec<String> = texts.into_iter().flatten().collect();
        texts.join(" ")
    };
    let release = roots.text("/etc/os-release").unwrap_or_default();
    let mut names = release
        .lines()
        .filter_map(|line| line.strip_prefix("PRETTY_NAME="));
    Machine {
        model: all(["sys_vendor", "product_name"]),
        firmware: all(["bios_version", "bios_date"]),
        system: names
            .next()
            .unwrap_or_default()
            .trim_matches('"')
            .to_owned(),
        id: roots
            .text("/etc/machine-id")
            .ok()
            .filter(|id| !id.is_empty()),
    }
}

fn disks(roots: &Roots) -> Result<Vec<LocalDisk>, String> {
    let entries = fs::read_dir(roots.path("/sys/block")).map_err(|error| error.to_string())?;
    let names = entries
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names
        .filter(|name| {
            !["loop", "ram", "zram"]
                .iter()
                .any(|kind| name.starts_with(kind))
        })
        .collect();
    names.sort_unstable();
    names.truncate(limits::LIST_MAX);
    let mounts = roots.text("/proc/mounts").unwrap_or_default();
    let swaps = roots.text("/proc/swaps").unwrap_or_default();
    let disks = names
        .into_iter()
        .map(|name| disk(roots, name, &mounts, &swaps));
    Ok(disks.filter(|disk| disk.size > 0).collect())
}

fn disk(roots: &Roots, name: String, mounts: &str, swaps: &str) -> LocalDisk {
    let text = |file: &str| roots.text(&format!("/sys/block/{name}/{file}")).ok();
    let model = [text("device/vendor"), text("device/model")];
    let model: Vec<String> = model.into_iter().flatten().collect();
    let device = format!("/dev/{name}");
    let mut used: Vec<String> = mounts
        .lines()
        .chain(swaps.lines())
        .filter(|line| line.starts_with(&device))
        .filter_map(|line| line.split_whitespace().nth(1).map(str::to_owned))
        .collect();
    let holders = fs::read_dir(roots.path(&format!("/sys/block/{name}/holders")));
    let holders = holders.into_iter().flatten().flatten();
    used.extend(holders.map(|holder| holder.file_name().to_string_lossy().into_owned()));
    let sectors = text("size").and_then(|size| size.parse::<u64>().ok());
    LocalDisk {
        model: model.join(" "),
        // In units of 512 bytes, whatever the disk's own blocks are.
        size: sectors.unwrap_or(0).saturating_mul(512),
        identity: text("device/wwid")
            .or_else(|| text("wwid"))
            .unwrap_or_default(),
        used,
        name,
    }
}

fn initiators(roots: &Roots, about: &About) -> Vec<(String, String)> {
    let mut found = vec![("iSCSI, Sanctum".to_owned(), about.initiator.clone())];
    let kernel = roots
        .text("/etc/iscsi/initiatorname.iscsi")
        .unwrap_or_default();
    let kernel = kernel
        .lines()
        .filter_map(|line| line.strip_prefix("InitiatorName="));
    found.extend(kernel.map(|name| ("iSCSI, open-iscsi".to_owned(), name.trim().to_owned())));
    let hosts = fs::read_dir(roots.path("/sys/class/fc_host"));
    for host in hosts.into_iter().flatten().flatten().take(limits::LIST_MAX) {
        let name = fs::read_to_string(host.path().join("port_name")).unwrap_or_default();
        found.push(("Fibre Channel".to_owned(), name.trim().to_owned()));
    }
    found
}

fn services() -> Fact<Vec<Service>> {
    let words = [
        "systemctl",
        "list-units",
        "--type=service",
        "--state=running,failed",
        "--plain",
        "--no-legend",
        "--no-pager",
    ];
    let listed = told(&words).map(|text| {
        let services = text.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            let name = words.next()?.to_owned();
            let failed = words.nth(1)? == "failed";
            Some(Service { name, failed })
        });
        services.take(limits::LIST_MAX).collect()
    });
    Fact::from("systemctl list-units", listed)
}

fn packages() -> Fact<BTreeMap<String, String>> {
    let debian = told(&["dpkg-query", "-W", "-f=${Package} ${Version}\n"]);
    let listed = debian.or_else(|_| told(&["rpm", "-qa", "--qf=%{NAME} %{VERSION}-%{RELEASE}\n"]));
    let listed = listed.map(|text| {
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let ours = lines.filter(|(name, version)| PACKAGES.contains(name) && !version.is_empty());
        ours.map(|(name, version)| (name.to_owned(), version.to_owned()))
            .collect()
    });
    Fact::from("dpkg-query or rpm", listed)
}

#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    addr_info: Vec<Info>,
}

#[derive(Deserialize)]
struct Info {
    local: Option<IpAddr>,
    /// The kernel ends it unless somebody renews it.
    #[serde(default)]
    dynamic: bool,
}

fn leased() -> Result<Vec<IpAddr>, String> {
    read_leased(&told(&["ip", "-j", "-4", "address"])?)
}

fn read_leased(text: &str) -> Result<Vec<IpAddr>, String> {
    let links: Vec<Link> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let infos = links.into_iter().flat_map(|link| link.addr_info);
    let leased = infos.filter(|info| info.dynamic);
    Ok(leased.filter_map(|info| info.local).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let place = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = place.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        place
    }

    #[test]
    fn disks_are_told_with_their_use() {
        let place = tree(&[
            ("sys/block/sda/size", "2048\n"),
            ("sys/block/sda/device/vendor", "SANCTUM \n"),
            ("sys/block/sda/device/model", "DISK\n"),
            ("sys/block/sda/device/wwid", "naa.60014051\n"),
            ("sys/block/sdb/size", "4096\n"),
            ("sys/block/sdb/holders/dm-0/name", ""),
            ("sys/block/loop0/size", "8\n"),
            ("sys/block/sr0/size", "0\n"),
            (
                "proc/mounts",
                "/dev/sda1 /srv ext4 rw 0 0\n/dev/sdb /x ext4 rw 0 0\n",
            ),
        ]);
        let found = disks(&Roots::at(place.path())).unwrap();
        let told = |disk: &LocalDisk| (disk.name.clone(), disk.size, disk.used.join(" "));
        let told: Vec<_> = found.iter().map(told).collect();
        let wanted = [("sda", 1 << 20, "/srv"), ("sdb", 2 << 20, "/x dm-0")];
        assert_eq!(
            told,
            wanted.map(|(name, size, used)| (name.into(), size, used.into()))
        );
        assert_eq!(found[0].identity, "naa.60014051");
        assert_eq!(found[0].model, "SANCTUM DISK");
    }

    #[test]
    fn leased_addresses_are_told_apart() {
        let text = r#"[{"addr_info":[{"local":"10.0.0.1","dynamic":true},
            {"local":"10.0.0.3"}]},{}]"#;
        assert_eq!(
            read_leased(text).unwrap(),
            ["10.0.0.1".parse::<IpAddr>().unwrap()]
        );
    }
}
