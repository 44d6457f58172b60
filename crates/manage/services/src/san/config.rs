//! Derives the iSCSI service's configuration from the settings, with the console addresses that initiators can query.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use api::view::LunPlace;
use san_config::Config;
use settings::Document;

/// Addresses that are told at most; one is enough to find the way.
const TOLD_MAX: usize = 4;

/// The configuration of the data path.
pub fn served(document: &Document) -> Config {
    let mut config = document.iscsi.clone();
    config.management = addresses(document);
    config
}

/// Where the console is shown to others than this host. Where it listens everywhere, it does at the addresses at which
/// initiators come.
fn addresses(document: &Document) -> Vec<String> {
    let portals = || document.iscsi.portals.iter().map(|portal| portal.address);
    let at = |console: &SocketAddr| -> Vec<IpAddr> {
        match console.ip() {
            ip if ip.is_unspecified() => {
                let alike = |own: &IpAddr| ip.is_ipv6() || own.is_ipv4();
                portals().filter(alike).collect()
            }
            ip => vec![ip],
        }
    };
    let mut told: Vec<String> = Vec::new();
    for console in &document.service.console {
        let reached = at(console);
        let others = |ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified();
        for ip in reached.into_iter().filter(others) {
            let address = format!("https://{}", SocketAddr::new(ip, console.port()));
            if !told.contains(&address) && told.len() < TOLD_MAX {
                told.push(address);
            }
        }
    }
    told
}

/// Where initiators see devices, by the devices' names.
pub fn lun_places(document: &Document) -> HashMap<&str, LunPlace> {
    let targets = document.iscsi.targets.iter();
    let places = targets.flat_map(|target| {
        target.luns.iter().map(|lun| {
            let (target, number) = (target.name.clone(), lun.number);
            (lun.device.as_str(), LunPlace { target, number })
        })
    });
    places.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(console: &[&str]) -> Vec<String> {
        let mut document = Document::default();
        let console = console.iter().map(|address| address.parse().unwrap());
        document.service.console = console.collect();
        let portals = ["10.0.0.1", "127.0.0.1", "10.0.1.1"].iter().enumerate();
        let portals = portals.map(|(n, address)| {
            serde_json::from_value(serde_json::json!({"name": n.to_string(), "address": address}))
                .unwrap()
        });
        document.iscsi.portals = portals.collect();
        addresses(&document)
    }

    #[test]
    fn what_others_reach_is_told() {
        assert!(told(&["127.0.0.1:7260"]).is_empty());
        assert_eq!(told(&["10.0.9.9:7260"]), ["https://10.0.9.9:7260"]);
        let everywhere = ["https://10.0.0.1:443", "https://10.0.1.1:443"];
        assert_eq!(told(&["0.0.0.0:443"]), everywhere);
        assert_eq!(told(&["[::]:443", "0.0.0.0:443"]), everywhere);
    }
}
