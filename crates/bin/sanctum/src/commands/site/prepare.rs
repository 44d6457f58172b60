//! `sanctum site prepare`: sets up and starts the services of this host. A second run keeps what exists, and prints a new token.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::cluster::{Listen, NewToken, TokenPurpose};
use api::config::Portal;
use api::people::ConsoleAt;

use api::view::{InterfaceView, ServiceRole};
use api::{Client, ClientError, Code, Problem, problem};
use clap::Args;
use ipnet::IpNet;

use crate::commands::{duration, host, portal, setup};
use crate::destination::unit_socket;
use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::unit::Unit;

/// In the order in which they get ports.
const ROLES: [ServiceRole; 4] = [
    ServiceRole::Node,
    ServiceRole::San,
    ServiceRole::Witness,
    ServiceRole::Branch,
];

/// Interfaces with these prefixes belong to containers, local VMs or VPNs, and do not lead to the other hosts.
const PRIVATE_INTERFACES: [&str; 11] = [
    "docker",
    "br-",
    "veth",
    "virbr",
    "lxcbr",
    "lxdbr",
    "cni",
    "podman",
    "tailscale",
    "wg",
    "tun",
];

/// The most networks that a service listens on.
const NETWORKS_MAX: usize = 8;

#[derive(Args, Debug)]
pub(crate) struct Prepare {
    /// Set up a witness: a quorum vote that runs no VMs
    #[arg(long)]
    witness: bool,
    /// Set up a SAN without a node; it can also be the witness
    #[arg(long)]
    san: bool,
    /// Set up a branch cache
    #[arg(long)]
    branch: bool,
    /// Give this new or empty directory to the SAN, for a pool; needed only outside /srv, /mnt and /media
    #[arg(long, value_name = "DIR")]
    pool_path: Option<PathBuf>,
    #[command(flatten)]
    networks: Networks,
}

#[derive(Args, Debug)]
pub(crate) struct Networks {
    /// Address of this host; repeat for each network. The first is for clients and the web console, the others are for
    /// storage (default: one address of each interface, starting with the default route's)
    #[arg(long, value_name = "ADDRESS", value_parser = user_text::address::ip)]
    listen: Vec<IpAddr>,
    /// Create this bridge for VMs on the interface of the first address, such as br0; the same on all nodes
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
}

fn is_set_up(role: ServiceRole) -> bool {
    unit_socket(role).exists()
        || Unit::of(role.name())
            .is_some_and(|unit| unit.data_dir.join("settings/current.toml").exists())
}

impl Prepare {
    pub(super) async fn run(self, output: Output) -> Result<(), Failure> {
        let asked = [false, self.san, self.witness, self.branch];
        let mut roles = Vec::from_iter(
            ROLES
                .into_iter()
                .zip(asked)
                .filter(|(role, asked)| *asked || is_set_up(*role))
                .map(|(role, _)| role),
        );
        if roles.is_empty() {
            roles = vec![ServiceRole::Node, ServiceRole::San];
        }
        let has_node = roles.contains(&ServiceRole::Node);
        if self.witness && has_node {
            return Err(Failure::usage(
                "this host is a node, so it cannot be the witness",
                "prepare another host with `--witness`",
            ));
        }
        if self.pool_path.is_some() && !roles.contains(&ServiceRole::San) {
            return Err(Failure::usage(
                "`--pool-path` needs a SAN on this host",
                "add `--san`",
            ));
        }
        let clients = start_all(&roles, &self.networks).await?;
        self.pool_path.as_deref().map_or(Ok(()), give_to_san)?;
        // A node adds the other services of its host itself.
        let (mut tokens, purpose) = (
            Vec::new(),
            if has_node {
                TokenPurpose::Join
            } else {
                TokenPurpose::Site
            },
        );
        for client in clients
            .iter()
            .take(if has_node { 1 } else { clients.len() })
        {
            tokens.push(client.make_token(&NewToken { purpose }).await?);
        }
        if output.format == Format::Json {
            return output.one(&tokens, Vec::new());
        }
        for made in &tokens {
            output::text(&format!("{}\n", made.token.expose()))?;
        }
        eprintln!(
            "A token works once, and expires in {}. On the first host, pass it to `sanctum site create NAME --host TOKEN`, or to `sanctum site add TOKEN`.",
            duration(tokens[0].seconds)
        );
        if has_node && let Some(advice) = sign_in_advice(&clients[0], None).await {
            eprintln!("To create the site in a browser instead, {advice}");
        }
        Ok(())
    }
}

/// A client of this host's node. Where the packages are installed, a new host first gets a node and a SAN.
pub(super) async fn first_host(default: &Client, networks: &Networks) -> Result<Client, Failure> {
    if Unit::of(ServiceRole::Node.name()).is_none() || crate::destination::is_san_a_node().await {
        return running_host(default, networks).await;
    }
    if is_set_up(ServiceRole::Witness) {
        return Err(Failure::usage(
            "this host is a witness, so it cannot be a node",
            "run the command on a host that will run VMs",
        ));
    }
    let is_new = !is_set_up(ServiceRole::Node);
    let roles = ROLES.into_iter().filter(|role| {
        *role == ServiceRole::Node || is_new && *role == ServiceRole::San || is_set_up(*role)
    });
    let node = start_all(&Vec::from_iter(roles), networks)
        .await?
        .swap_remove(0);
    Ok(node.with_change(default.carried_change().clone()))
}

/// Prepares a node that is already set up.
pub(super) async fn running_host(node: &Client, networks: &Networks) -> Result<Client, Failure> {
    if let Some(name) = &networks.bridge {
        host::network::ensure_bridge(node, name).await?;
    }
    Ok(node.clone())
}

async fn start_all(roles: &[ServiceRole], networks: &Networks) -> Result<Vec<Client>, Failure> {
    for address in &networks.listen {
        setup::own((*address, 0).into())
            .map_err(|why| Failure::usage(why, "give addresses that `ip address` lists"))?;
    }
    if networks.bridge.is_some() && !roles.contains(&ServiceRole::Node) {
        return Err(Failure::usage("only a node runs VMs", "omit `--bridge`"));
    }
    if roles.iter().any(|role| Unit::of(role.name()).is_some()) {
        enable("sanctum-host")?;
    }
    let (mut clients, mut addresses) = (Vec::new(), networks.listen.clone());
    for (role, port) in roles.iter().zip(host::PORT..) {
        let client = start(*role)?;
        let host = client.host().await?;
        let mut listen = host.listen;
        // The addresses of a cluster's member change only with `host set`.
        let may_change = host.cluster.is_none() && host.serves.is_empty();
        let differs = !networks.listen.is_empty()
            && !listen
                .iter()
                .map(SocketAddr::ip)
                .eq(networks.listen.iter().copied());
        if differs && !may_change {
            eprintln!(
                "warning: `--listen` is ignored for a member of a cluster; use `sanctum host set --listen`"
            );
        }
        if listen.is_empty() || differs && may_change {
            if addresses.is_empty() {
                addresses = default_addresses(&client.interfaces().await?, setup::main_address());
            }
            listen = configure(&client, *role, &addresses, port).await?;
        }
        if addresses.is_empty() {
            addresses = listen.iter().map(SocketAddr::ip).collect();
        }
        client.wait_until_listening().await?;
        eprintln!(
            "{}: listening on {}",
            role.name(),
            Vec::from_iter(listen.iter().map(ToString::to_string)).join(", ")
        );
        clients.push(client);
    }
    if let Some(name) = &networks.bridge {
        host::network::ensure_bridge(&clients[0], name).await?;
    }
    Ok(clients)
}

fn enable(unit: &str) -> Result<(), Failure> {
    let what = format!("cannot start {unit}");
    let started = Command::new("systemctl")
        .args(["enable", "--quiet", "--now", unit])
        .status();
    match started
        .map_err(|error| Failure::local(&what, &error))?
        .success()
    {
        true => Ok(()),
        false => Err(Problem::new(Code::Refused, what)
            .next(format!("find the cause with `journalctl -u {unit}`"))
            .into()),
    }
}

/// Creates the data directory and starts the unit, unless the service runs without a unit.
fn start(role: ServiceRole) -> Result<Client, Failure> {
    let socket = unit_socket(role);
    match Unit::of(role.name()) {
        Some(unit) => {
            let name = unit.name.clone();
            setup::init_unit(role, unit)?;
            enable(&name)?;
        }
        None if socket.exists() => {}
        None => {
            return Err(
                problem!(Refused, "cannot set up the {} service", role.name())
                    .next("run the command as root, on a host with the package sanctumd")
                    .into(),
            );
        }
    }
    Ok(Client::new(socket)?)
}

/// Gives a service its addresses, with the first free port from `port` on. The cluster addresses come last, so that an
/// interrupted run is repeated.
async fn configure(
    client: &Client,
    role: ServiceRole,
    addresses: &[IpAddr],
    port: u16,
) -> Result<Vec<SocketAddr>, Failure> {
    let [first, others @ ..] = addresses else {
        return Err(Failure::usage(
            "this host has no network address",
            "configure one, or name it with `--listen`",
        ));
    };
    if role == ServiceRole::San && client.portals().await?.is_empty() {
        let storage = if others.is_empty() { addresses } else { others };
        for (address, number) in storage.iter().zip(0..) {
            client
                .add_portal(&Portal {
                    group: number + 1,
                    ..Portal::new(format!("portal{number}"), (*address, portal::PORT).into())
                })
                .await?;
        }
    }
    let mut port = port;
    loop {
        let addresses = Vec::from_iter(
            addresses
                .iter()
                .map(|address| SocketAddr::new(*address, port)),
        );
        let set = async {
            if role == ServiceRole::Node {
                let mut console = client.host().await?.console;
                console.retain(|address| address.ip() != *first);
                console.push(addresses[0]);
                client
                    .set_console(&ConsoleAt { addresses: console })
                    .await?;
            }
            client
                .set_listen(&Listen {
                    addresses: addresses.clone(),
                })
                .await
        };
        match set.await {
            Err(ClientError::Problem(problem))
                if problem.code == Code::Refused
                    && usize::from(port - host::PORT) < ROLES.len() =>
            {
                port += 1
            }
            result => return Ok(result?.listen),
        }
    }
}

/// One address of each interface that may lead to the other hosts: IPv4 if it has one. The default route's comes first.
fn default_addresses(interfaces: &[InterfaceView], main: Option<IpAddr>) -> Vec<IpAddr> {
    let address = |interface: &InterfaceView| {
        let all = interface
            .addresses
            .iter()
            .filter_map(|text| Some(text.parse::<IpNet>().ok()?.addr()));
        let routable = all.filter(|address| match address {
            IpAddr::V4(address) => !address.is_link_local(),
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        });
        let best = routable.min_by_key(|address| (Some(*address) != main, address.is_ipv6()))?;
        let is_private = PRIVATE_INTERFACES
            .iter()
            .any(|prefix| interface.name.starts_with(prefix));
        (interface.up && !interface.loopback && (!is_private || Some(best) == main)).then_some(best)
    };
    let mut addresses = Vec::from_iter(interfaces.iter().filter_map(address));
    addresses.sort_by_key(|address| (Some(*address) != main, *address));
    addresses.truncate(NETWORKS_MAX);
    addresses
}

fn give_to_san(path: &Path) -> Result<(), Failure> {
    let socket = unit_socket(ServiceRole::San).metadata();
    let given = socket
        .and_then(|socket| doctor::ownership::give_directory(path, (socket.uid(), socket.gid())));
    given.map_err(|error| {
        problem!(Refused, "cannot use {} for a pool: {error}", path.display())
            .next("choose a new or empty directory, such as /srv/pool")
            .into()
    })
}

/// How to reach the web console, at the site's `address` if it has one. Without users, the link creates the first.
pub(super) async fn sign_in_advice(client: &Client, address: Option<IpAddr>) -> Option<String> {
    let host = client.host().await.ok()?;
    let own = *host
        .console
        .iter()
        .find(|address| !address.ip().is_loopback())?;
    if !client.setup_status().await.ok()?.needed {
        return Some(format!(
            "sign in at https://{}",
            address.map_or(own, |address| SocketAddr::new(address, own.port()))
        ));
    }
    let file = client
        .status()
        .await
        .ok()?
        .data_dir
        .join("people/setup-secret");
    let secret = std::fs::read_to_string(file)
        .ok()
        .filter(|_| !client.is_remote())?;
    Some(format!(
        "create the first administrator at https://{own}/#setup={}",
        secret.trim()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_skip_private_interfaces_and_start_with_the_default_route() {
        let interface = |name: &str, addresses: &[&str]| InterfaceView {
            name: name.to_owned(),
            loopback: name == "lo",
            up: name != "down0",
            mtu: 1500,
            addresses: addresses.iter().map(ToString::to_string).collect(),
        };
        let interfaces = [
            interface("lo", &["127.0.0.1/8"]),
            interface("docker0", &["172.17.0.1/16"]),
            interface("down0", &["10.0.9.1/24"]),
            interface("eth1", &["fd00::1/64", "10.0.2.11/24"]),
            interface("eth2", &["fe80::1/64", "169.254.0.9/16"]),
            interface("br0", &["192.168.1.5/24", "192.168.1.11/24"]),
        ];
        let found = default_addresses(&interfaces, "192.168.1.11".parse().ok());
        assert_eq!(format!("{found:?}"), "[192.168.1.11, 10.0.2.11]");
    }
}
