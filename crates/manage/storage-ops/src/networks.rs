//! Chooses the networks and addresses of the storage.

use std::net::{IpAddr, SocketAddr};

use api::{Result, problem};
use cluster::State;
use cluster::model::{Network, NetworkRole};
use cluster::storage::Layout;
use ipnet::IpNet;

fn within(addresses: &[SocketAddr], network: IpNet) -> Option<SocketAddr> {
    addresses
        .iter()
        .copied()
        .find(|address| network.contains(&address.ip()))
}

/// Where a node listens in a network.
pub(crate) fn address(state: &State, node: &str, network: IpNet) -> Result<SocketAddr> {
    let found = state
        .nodes
        .values()
        .find(|it| it.name == node)
        .and_then(|it| within(&it.addresses, network));
    found.ok_or_else(|| {
        problem!(Refused, "{node} has no address in {network}").next(
            "`sanctum site status` lists the addresses; add one with `sanctum host set --listen`",
        )
    })
}

/// The host that can run the third monitor for two servers: the witness, otherwise a node without disks.
pub(crate) fn witness<'a>(state: &'a State, layout: &Layout) -> Option<(&'a str, IpAddr)> {
    let witness = state
        .witness()
        .and_then(|(name, helper)| Some((&state.service(name)?.host, &helper.addresses)));
    let nodes = state.nodes.values().filter(|node| {
        node.life != cluster::model::Life::Down || layout.member(&node.name).is_some()
    });
    let mut hosts = Vec::from_iter(
        witness
            .into_iter()
            .chain(nodes.map(|node| (&node.name, &node.addresses))),
    );
    hosts.retain(|(name, _)| layout.member(name).is_none_or(|host| !host.stays()));
    hosts.into_iter().find_map(|(name, addresses)| {
        Some((
            name.as_str(),
            within(addresses, layout.shared_network)?.ip(),
        ))
    })
}

/// The shared network and the storage network of new servers.
pub(crate) fn choose(
    state: &State,
    servers: &[&str],
    wanted: Option<&str>,
) -> Result<(IpNet, IpNet)> {
    let parse = |text| {
        user_text::address::with_prefix(text)
            .map(|it| it.trunc())
            .map_err(|why| {
                problem!(InvalidRequest, "invalid network {text:?}: {why}")
                    .next("give a subnet such as 10.0.2.0/24")
            })
    };
    let wanted = wanted.map(parse).transpose()?;
    let is_family = |it: &&Network| {
        wanted.is_none_or(|wanted| wanted.addr().is_ipv4() == it.subnet.addr().is_ipv4())
    };
    let mut common = Vec::from_iter(state.networks.iter().filter(is_family).filter(|it| {
        servers
            .iter()
            .all(|name| address(state, name, it.subnet).is_ok())
    }));
    let lacks_witness = |it: &Network| {
        state
            .witness()
            .is_some_and(|(_, helper)| within(&helper.addresses, it.subnet).is_none())
    };
    let shared = common
        .iter()
        .min_by_key(|it| {
            (
                lacks_witness(it),
                Some(it.subnet) == wanted,
                it.role != NetworkRole::Client,
            )
        })
        .map(|it| it.subnet);
    let shared = shared.ok_or_else(|| {
        problem!(Refused, "the servers have no suitable network in common")
            .next("check `sanctum cluster network list`")
    })?;
    common
        .retain(|it| it.subnet != shared && it.subnet.addr().is_ipv4() == shared.addr().is_ipv4());
    match (wanted, &common[..]) {
        (Some(wanted), _) => Ok((shared, wanted)),
        (None, []) => Ok((shared, shared)),
        (None, [only]) => Ok((shared, only.subnet)),
        (None, several) => {
            let listed = Vec::from_iter(several.iter().map(|it| it.subnet.to_string())).join(", ");
            Err(problem!(
                InvalidRequest,
                "several networks could carry the data: {listed}"
            )
            .next("choose the fastest with `--network`"))
        }
    }
}
