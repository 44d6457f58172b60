//! What is to be listened at by the settings.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::causes::with_causes;
use crate::config::{Config, Mode};
use crate::status::{Purpose, Trouble};

/// An address with what is there.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Wanted {
    pub(crate) address: SocketAddr,
    pub(crate) what: Purpose,
    /// The server that it stands for.
    pub(crate) server: Option<String>,
    /// Who is served there at once.
    pub(crate) uploads: u32,
}

/// Why an address is not served.
pub(crate) fn trouble_of(wanted: &Wanted, error: &(dyn std::error::Error + 'static)) -> Trouble {
    Trouble {
        what: format!("the branch cache is not listening on {}", wanted.address),
        cause: with_causes(error),
        next_step: "stop the program that uses the address (`ss -tlpn` shows it), or choose another address in the `[branch]` \
         settings"
            .to_owned(),
    }
}

/// The addresses that the settings ask for.
pub(crate) fn wanted(config: &Config) -> BTreeSet<Wanted> {
    let at = |what| {
        let uploads = match what {
            Purpose::Peer => config.peer.uploads.into(),
            Purpose::HostedCache | Purpose::HostedCacheTls => config.hosted.uploads,
            _ => 0,
        };
        move |address: &SocketAddr| Wanted {
            address: *address,
            what,
            server: None,
            uploads,
        }
    };
    let mut wanted: BTreeSet<Wanted> = BTreeSet::new();
    wanted.extend(config.hosted.listen.iter().map(at(Purpose::HostedCache)));
    wanted.extend(
        config
            .hosted
            .listen_tls
            .iter()
            .map(at(Purpose::HostedCacheTls)),
    );
    if !config.contents.is_empty() {
        wanted.extend(config.publish.listen.iter().map(at(Purpose::Content)));
        wanted.extend(
            config
                .publish
                .listen_tls
                .iter()
                .map(at(Purpose::ContentTls)),
        );
    }
    if config.mode != Mode::Disabled {
        wanted.extend(config.proxy.listen.iter().map(at(Purpose::Proxy)));
    }
    wanted.extend(config.proxy.origins.iter().map(|origin| Wanted {
        address: origin.listen,
        what: Purpose::Origin,
        server: Some(origin.url.clone()),
        uploads: 0,
    }));
    if matches!(config.mode, Mode::Distributed | Mode::Hosted) {
        wanted.insert(at(Purpose::Peer)(&config.peer.listen));
    }
    wanted
}

/// This host's own addresses, but those that every host has.
///
/// # Errors
/// Why the system does not tell them.
pub(crate) async fn own_addresses() -> Result<Vec<IpAddr>, String> {
    let net = net::Net::open().map_err(|error| with_causes(&error))?;
    let interfaces = net.interfaces().await;
    let interfaces = interfaces.map_err(|error| with_causes(&error))?;
    let all = interfaces
        .iter()
        .flat_map(|one| one.addresses.iter().chain(&one.held));
    let all = all.map(ipnet::IpNet::addr);
    Ok(all.filter(|address| !address.is_loopback()).collect())
}

/// Nobody is gone to as long as they are not known.
pub(crate) fn unknown_to_itself(cause: String) -> Trouble {
    Trouble {
        what: "the proxy refuses all requests: it cannot list this host's addresses, which it must not connect to"
            .to_owned(),
        cause,
        next_step: "allow the service to open AF_NETLINK sockets (RestrictAddressFamilies in its systemd unit)"
            .to_owned(),
    }
}

/// Whether this machine runs on its battery.
pub(crate) fn on_battery() -> bool {
    let Ok(supplies) = std::fs::read_dir("/sys/class/power_supply") else {
        return false;
    };
    let word = |path: PathBuf, name: &str| {
        let text = std::fs::read_to_string(path.join(name)).unwrap_or_default();
        text.trim().to_owned()
    };
    let supplies: Vec<PathBuf> = supplies.flatten().map(|supply| supply.path()).collect();
    let battery = |path: &PathBuf| {
        word(path.clone(), "type") == "Battery" && word(path.clone(), "status") == "Discharging"
    };
    supplies.iter().any(battery)
}
