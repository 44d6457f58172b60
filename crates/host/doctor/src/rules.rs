//! The checks, and what they judge by.

mod cables;
mod ceph;
mod firewall;
mod firewalld;
mod iptables;
mod network;
mod nft;
mod packages;
mod path;
mod smb;
mod storage;
mod system;
mod tcp;
mod ufw;

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::check::{Category, Check, Scope};
use crate::facts::Interface;
use crate::wishes::Role;

const ALL: &[Role] = &Role::ALL;
const SERVERS: &[Role] = &[Role::San, Role::Node];
const SAN: &[Role] = &[Role::San];
const BRANCH: &[Role] = &[Role::Branch];
const NODE: &[Role] = &[Role::Node];

macro_rules! checks {
    ($($id:literal $title:literal $category:ident $roles:ident $scope:ident($rule:path);)*) => {
        /// All checks, in the order of a report.
        pub const CHECKS: &[Check] = &[$(Check {
            id: $id,
            title: $title,
            category: Category::$category,
            roles: $roles,
            scope: Scope::$scope($rule),
        }),*];
    };
}

checks! {
    "cpu" "CPU" Inventory ALL Host(system::cpu);
    "interfaces" "Network interfaces" Inventory ALL Host(network::interfaces);
    "kernel" "Kernel" System ALL Host(system::kernel);
    "io-uring" "io_uring" System ALL Host(system::io_uring);
    "open-files" "Open file limit" System ALL Host(system::open_files);
    "locked-memory" "Locked memory limit" System SERVERS Host(system::locked_memory);
    "aio" "Asynchronous I/O limit" System NODE Host(system::aio);
    "memory" "Memory" System ALL Host(system::memory);
    "overcommit" "Swap and overcommit" System ALL Host(system::overcommit);
    "clock" "Clock" System ALL Host(system::clock);
    "tools" "Programs" System ALL Host(system::tools);
    "names" "Host name resolution" Network ALL Host(network::names);
    "name-servers" "DNS servers" Network ALL Host(network::name_servers);
    "reverse-names" "Reverse DNS" Network SERVERS Host(network::reverse);
    "separation" "Network separation" Network SERVERS Host(network::separation);
    "same-segment" "One interface per subnet" Network ALL Host(network::same_segment);
    "duplicate-address" "Duplicate IP addresses" Network ALL Hosts(network::duplicates);
    "link-speed" "Link speed" Network ALL Host(network::speed);
    "packet-size" "Interface MTU" Network ALL Host(network::packet_size);
    "bond" "Bonds" Network ALL Host(network::bonds);
    "tcp-window-scaling" "TCP window scaling" Network ALL Host(tcp::window_scaling);
    "tcp-sack" "TCP selective acknowledgments" Network ALL Host(tcp::sack);
    "tcp-timestamps" "TCP timestamps" Network ALL Host(tcp::timestamps);
    "tcp-receive-buffer" "TCP receive buffers" Network ALL Host(tcp::receive_buffer);
    "tcp-send-buffer" "TCP send buffers" Network ALL Host(tcp::send_buffer);
    "tcp-idle" "TCP slow start after idle" Network SERVERS Host(tcp::idle);
    "own-port" "Local ports" Network ALL Host(network::own_ports);
    "smb-port" "SMB port" Network BRANCH Host(smb::port);
    "firewall" "Firewall" Network ALL Host(firewall::judge);
    "peer-port" "Peer ports" Network ALL Host(path::port);
    "path-mtu" "Path MTU" Network ALL Host(path::mtu);
    "space" "Free space" Storage ALL Host(storage::space);
    "disk-speed" "Data directory performance" Storage ALL Host(storage::speed);
    "reflinks" "Snapshot support" Storage SAN Host(storage::reflinks);
    "ceph" "Ceph access" Storage SAN Host(ceph::access);
    "block-device" "Attach methods" Storage NODE Host(system::block_device);
    "virtualization" "Virtualization" VirtualMachines NODE Host(system::virtualization);
    "tun" "VM networking" VirtualMachines NODE Host(system::tun);
    "vm-speed" "VM disk and network speed" VirtualMachines NODE Host(system::vm_speed);
    "move-firewall" "Firewall for live migration" VirtualMachines NODE Host(firewall::moves);
    "cpu-vendors" "CPU vendors" VirtualMachines NODE Hosts(system::cpu_vendors);
}

/// The hardware that an interface's packets leave by; none where it leads to containers, virtual machines
/// or tunnels alone.
pub fn cables<'a>(one: &'a Interface, all: &'a [Interface]) -> BTreeSet<&'a str> {
    let cables = cables::below(one, all).into_iter();
    cables.map(|cable| cable.unit.name.as_str()).collect()
}

/// Addresses that say nothing beyond one segment.
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_loopback(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.is_loopback(),
    }
}

/// `1 packet`, `2 packets`.
fn count(number: usize, thing: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} {thing}{ending}")
}

/// Bytes in the largest unit of 1024 that leaves at least one.
fn bytes(number: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = units.into_iter().find(|(_, shift)| number >> shift > 0);
    unit.map_or_else(
        || format!("{number} B"),
        |(unit, shift)| {
            let tenths = (u128::from(number) * 10) >> shift;
            match tenths % 10 {
                0 => format!("{} {unit}", tenths / 10),
                part => format!("{}.{part} {unit}", tenths / 10),
            }
        },
    )
}

/// A number for a measure; figures past 2^53 lose their last digits, which nobody plots.
#[expect(clippy::cast_precision_loss, reason = "figures for people and plots")]
const fn figure(number: u64) -> f64 {
    number as f64
}

pub mod testing;
#[cfg(test)]
mod tests;
