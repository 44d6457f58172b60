//! This host as the hosted cache of a branch.

use std::net::SocketAddr;

use api::branch::{BranchChange, HOSTED_PORT, HOSTED_TLS_PORT, Hosted};
use clap::Args;
use ipnet::IpNet;

use super::content::{everywhere, listens, listens_tls};
use super::edit;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct Cache {
    /// ADDRESS, PORT or ADDRESS:PORT that clients reach it at; repeat for several (default: as set before, else
    /// port 80 of all addresses)
    #[arg(long = "at", value_name = "ADDRESS", value_parser = listens)]
    at: Vec<SocketAddr>,
    /// The same for offers over TLS, as Windows 7 makes them (default: as set before, else port 443)
    #[arg(long = "tls-at", value_name = "ADDRESS", value_parser = listens_tls)]
    tls_at: Vec<SocketAddr>,
    /// Network of the branch, such as 10.1.0.0/16; repeat for several (default: as set before, else all)
    #[arg(long = "network", value_name = "NETWORK", value_parser = user_text::address::network)]
    networks: Vec<IpNet>,
    /// It is no hosted cache any more
    #[arg(long, conflicts_with_all = ["at", "tls_at", "networks"])]
    off: bool,
}

impl Cache {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let changed = edit(context, |now| {
            Ok(BranchChange {
                hosted: Some(self.wanted(&now.hosted)),
                ..BranchChange::default()
            })
        });
        let applied = changed.await?;
        if self.off {
            return context
                .output
                .done(&applied, "this host is no hosted cache any more");
        }
        let hosted = context.client.branch_settings().await?.settings.hosted;
        let words = |list: &[SocketAddr]| {
            let words: Vec<String> = list.iter().map(ToString::to_string).collect();
            listed(&words, "nowhere")
        };
        let sentence = format!(
            "this host is a hosted cache at {}, over TLS at {}",
            words(&hosted.listen),
            words(&hosted.listen_tls)
        );
        context.output.done(&applied, &sentence)
    }

    fn wanted(&self, now: &Hosted) -> Hosted {
        let mut hosted = now.clone();
        if self.off {
            hosted.listen.clear();
            hosted.listen_tls.clear();
            return hosted;
        }
        let begins = now.listen.is_empty() && now.listen_tls.is_empty();
        if begins && self.at.is_empty() && self.tls_at.is_empty() {
            hosted.listen = vec![everywhere(HOSTED_PORT)];
            hosted.listen_tls = vec![everywhere(HOSTED_TLS_PORT)];
        }
        for (place, wanted) in [
            (&mut hosted.listen, &self.at),
            (&mut hosted.listen_tls, &self.tls_at),
        ] {
            if !wanted.is_empty() {
                place.clone_from(wanted);
            }
        }
        if !self.networks.is_empty() {
            hosted.networks.clone_from(&self.networks);
        }
        hosted
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        cache: Cache,
    }

    fn wanted(line: &str, now: &Hosted) -> Hosted {
        let words = std::iter::once("x").chain(line.split_whitespace());
        Only::parse_from(words).cache.wanted(now)
    }

    #[test]
    fn what_is_not_said_stays() {
        let first = wanted("", &Hosted::default());
        assert_eq!(first.listen, [everywhere(80)]);
        assert_eq!(first.listen_tls, [everywhere(443)]);
        let moved = wanted("--at 8080 --network 10.1.0.0/16", &first);
        assert_eq!(moved.listen, [everywhere(8080)]);
        assert_eq!(moved.listen_tls, [everywhere(443)]);
        assert_eq!(moved.networks.len(), 1);
        let off = wanted("--off", &moved);
        assert!(off.listen.is_empty() && off.listen_tls.is_empty());
        assert_eq!(off.networks, moved.networks);
        assert!(wanted("--at 80", &off).listen_tls.is_empty());
    }
}
