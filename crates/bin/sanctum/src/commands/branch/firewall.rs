//! Whether this host's firewall lets the branch in: what `sanctum doctor` knows, asked for these ports.

use std::net::SocketAddr;

use ::doctor::check::Check;
use ::doctor::rules::CHECKS;
use ::doctor::wishes::Network;
use ::doctor::{Report, Role, Roots, Style, Wishes, gather};
use api::branch::{Listens, Purpose};
use api::problem;
use clap::Args;

use crate::cli::Context;
use crate::commands::doctor::{mend, not_done};
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(Args, Debug)]
pub(crate) struct Firewall {
    /// Add the missing rules, after confirmation
    #[arg(long)]
    open: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "open")]
    yes: bool,
    /// Network or interface that clients and peers connect from; repeatable (default: all)
    #[arg(long = "network", value_name = "NETWORK", value_parser = network)]
    networks: Vec<Network>,
}

fn network(text: &str) -> Result<Network, String> {
    format!("storage={text}")
        .parse()
        .map_err(|_| "expected a network such as 10.1.0.0/16, or an interface name".to_owned())
}

impl Firewall {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let status = context.client.branch().await?;
        let wishes = self.wishes(&status.listening, &status.smb.unwrap_or_default().listen);
        if wishes.doors().is_empty() {
            let nothing = "no firewall rules are needed: the branch cache accepts no connections from other hosts (see `sanctum branch status`)";
            return context.output.done(&(), nothing);
        }
        let output = context.output;
        let look = || look(&wishes);
        let before = look();
        let style = Style {
            color: output::color_on_stdout(),
            all: true,
        };
        if self.open {
            let Some((applied, after)) = mend(output, &before, style, self.yes, &look)? else {
                return outcome(&before);
            };
            not_done(&applied)?;
            return outcome(&after);
        }
        match output.format {
            Format::Json => output.one(&before, Vec::new())?,
            Format::Table => output::text(&before.text(style))?,
        }
        outcome(&before)
    }

    fn wishes(&self, listening: &[Listens], smb: &[SocketAddr]) -> Wishes {
        let is_udp = |one: &&Listens| one.what == Purpose::Discovery;
        let ports = |udp: bool| {
            let mut ports: Vec<u16> = listening
                .iter()
                .filter(|one| is_udp(one) == udp)
                .map(|one| &one.address)
                .chain(smb.iter().filter(|_| !udp))
                .filter(|address| !address.ip().is_loopback())
                .map(SocketAddr::port)
                .collect();
            ports.sort_unstable();
            ports.dedup();
            ports
        };
        Wishes {
            ports: ports(false),
            udp_ports: ports(true),
            networks: self.networks.clone(),
            disk_probe_bytes: 0,
            ..Wishes::of(Role::Branch)
        }
    }
}

fn look(wishes: &Wishes) -> Report {
    let facts = gather(&Roots::default(), wishes);
    let only: Vec<Check> = CHECKS
        .iter()
        .filter(|check| check.id == "firewall")
        .copied()
        .collect();
    let taken = jiff::Timestamp::now()
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string();
    Report::new(taken, &only, vec![facts], wishes.clone())
}

fn outcome(report: &Report) -> Result<(), Failure> {
    if !report.fails() {
        return Ok(());
    }
    let problem = problem!(Refused, "this host's firewall blocks branch cache traffic")
        .next("add the listed rules, or run `sanctum branch firewall --open`");
    Err(Failure::failed(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_reach_is_asked_about() {
        let listens = |address: &str, what| Listens {
            address: address.parse().unwrap(),
            what,
        };
        let firewall = Firewall {
            open: false,
            yes: false,
            networks: vec![network("10.1.0.0/16").unwrap()],
        };
        let wishes = firewall.wishes(
            &[
                listens("127.0.0.1:7281", Purpose::Proxy),
                listens("0.0.0.0:7282", Purpose::Peer),
                listens("0.0.0.0:3702", Purpose::Discovery),
                listens("10.1.0.5:80", Purpose::HostedCache),
                listens("10.1.0.6:80", Purpose::Content),
            ],
            &["10.1.0.7:445".parse().unwrap()],
        );
        assert_eq!(
            (wishes.ports, wishes.udp_ports),
            (vec![80, 445, 7282], vec![3702])
        );
        assert!(network("10.1.0.0/99").is_err());
    }
}
