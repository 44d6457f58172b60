//! Tap interfaces of NICs, and their bridges and VLANs.

use cluster::machine::Card;
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use serde_json::Value;
use vm::user::User;

use crate::tool::Tool;
use crate::{Trouble, limits};

/// The largest MTU of a tap interface.
const MTU_MAX: u64 = 65_521;

struct Bridge {
    /// The VLAN that the bridge gives new ports, or 0.
    default_vlan: u64,
    mtu: u64,
}

/// A MAC address above those of physical NICs. It differs from the guest's, or the host would take the guest's frames.
fn port_address(guest: &str) -> String {
    let start = if guest.starts_with("fe:ff") {
        "fe:fe"
    } else {
        "fe:ff"
    };
    format!("{start}{}", guest.get(start.len()..).unwrap_or_default())
}

/// Creates a tap interface for a VM's user, unless it exists.
pub(super) async fn create(tap: &str, user: User, queues: u16) -> Result<(), Trouble> {
    if !exists(tap) {
        let user = user.id().to_string();
        let mut arguments = vec!["tuntap", "add", "dev", tap, "mode", "tap", "user", &user];
        arguments.extend((queues > 1).then_some("multi_queue"));
        run("ip", &arguments).await?;
    }
    Ok(())
}

/// Connects a tap interface that is in no bridge. A tagged port stays down until it is in its VLAN and no other.
pub(super) async fn connect(tap: &str, card: &Card) -> Result<(), Trouble> {
    if card.disconnected {
        // Outside a bridge, an interface that is up would connect the guest to the host itself.
        return run("ip", &["link", "set", tap, "down"]).await.map(drop);
    }
    let bridge = check_bridge(card).await?;
    // A bridge takes the lowest MTU and the lowest MAC address of its ports.
    let (mtu, address) = (
        bridge.mtu.min(MTU_MAX).to_string(),
        port_address(&card.address.to_string()),
    );
    run(
        "ip",
        &["link", "set", tap, "mtu", &mtu, "address", &address],
    )
    .await?;
    let Some(vlan) = card.vlan else {
        return run("ip", &["link", "set", tap, "master", &card.bridge, "up"])
            .await
            .map(drop);
    };
    let default = bridge.default_vlan;
    run("ip", &["link", "set", tap, "down", "master", &card.bridge]).await?;
    if default != 0 {
        run(
            "bridge",
            &["vlan", "del", "dev", tap, "vid", &default.to_string()],
        )
        .await?;
    }
    run(
        "bridge",
        &[
            "vlan",
            "add",
            "dev",
            tap,
            "vid",
            &vlan.to_string(),
            "pvid",
            "untagged",
        ],
    )
    .await?;
    run("ip", &["link", "set", tap, "up"]).await.map(drop)
}

/// Moves a tap interface to a NIC's network. Leaving the old bridge clears the port's VLANs.
pub(super) async fn reconnect(tap: &str, card: &Card) -> Result<(), Trouble> {
    if !card.disconnected {
        check_bridge(card).await?;
    }
    run("ip", &["link", "set", tap, "down", "nomaster"]).await?;
    connect(tap, card).await
}

/// Checks that the bridge can take the NIC.
async fn check_bridge(card: &Card) -> Result<Bridge, Trouble> {
    let bridge = &card.bridge;
    let links = match exists(bridge) {
        true => run("ip", &["-details", "-json", "link", "show", "dev", bridge]).await?,
        false => String::new(),
    };
    let links: Value = serde_json::from_str(&links).unwrap_or_default();
    let info = &links[0]["linkinfo"];
    if info["info_kind"] != "bridge" {
        return Err(Trouble::Senseless(format!(
            "bridge {bridge} does not exist on the VM's node: create it on each node"
        )));
    }
    match card.vlan {
        // Such a bridge accepts VLAN settings, but ignores them.
        Some(vlan) if info["info_data"]["vlan_filtering"] != 1 => Err(Trouble::Senseless(format!(
            "bridge {bridge} cannot isolate VLAN {vlan} because VLAN filtering is off: on each node, run `ip link set \
             {bridge} type bridge vlan_filtering 1` and `bridge vlan add dev UPLINK vid {vlan}`"
        ))),
        _ => Ok(Bridge {
            default_vlan: info["info_data"]["vlan_default_pvid"].as_u64().unwrap_or(1),
            mtu: links[0]["mtu"].as_u64().ok_or_else(|| {
                Trouble::Senseless(format!("cannot read the MTU of bridge {bridge}"))
            })?,
        }),
    }
}

/// Deletes a tap interface if it exists.
pub(crate) async fn unplug(tap: &str) -> Result<(), Trouble> {
    match run("ip", &["link", "delete", tap]).await {
        Err(error) if exists(tap) => Err(error),
        _ => Ok(()),
    }
}

/// Whether an interface exists, or may exist.
fn exists(name: &str) -> bool {
    let socket = socket_with(
        AddressFamily::UNIX,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        None,
    );
    socket.and_then(|socket| name_to_index(&socket, name)) != Err(Errno::NODEV)
}

async fn run(tool: &'static str, arguments: &[&str]) -> Result<String, Trouble> {
    Ok(Tool::new(tool, "iproute2")?
        .args(arguments)
        .run(limits::LOOK_TIME)
        .await?
        .out)
}
