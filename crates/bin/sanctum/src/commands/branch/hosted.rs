//! This host as the hosted cache of a branch.

use std::net::SocketAddr;

use api::branch::{BranchChange, HOSTED_PORT, HOSTED_TLS_PORT, Hosted};
use clap::{Args, Subcommand};
use ipnet::IpNet;

use super::content::{everywhere, http, https};
use super::edit;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make this host a hosted cache, or change its addresses and client networks
    ///
    /// Without --listen and --listen-tls, a new hosted cache listens on ports 80 and 443 on all addresses. Options that
    /// you omit keep their values.
    #[command(after_help = "Examples:\n  \
        sanctum branch hosted-cache enable --network 10.1.0.0/16\n  \
        sanctum branch hosted-cache enable --listen 8080 --listen-tls 8443")]
    Enable(Enable),
    /// Stop serving as a hosted cache; cached data is kept
    #[command(after_help = "Examples:\n  sanctum branch hosted-cache disable")]
    Disable,
}

#[derive(Args, Debug)]
pub(crate) struct Enable {
    /// Listen for HTTP on ADDRESS (port 80), PORT or ADDRESS:PORT; repeatable
    #[arg(long, alias = "at", value_name = "ADDRESS", value_parser = http)]
    listen: Vec<SocketAddr>,
    /// Listen for version 1 (Windows 7) offers over TLS on ADDRESS (port 443), PORT or ADDRESS:PORT; repeatable
    #[arg(long, alias = "tls-at", value_name = "ADDRESS", value_parser = https)]
    listen_tls: Vec<SocketAddr>,
    /// Allow clients only from this network, such as 10.1.0.0/16; repeatable (default: the current networks, or all)
    #[arg(long = "network", value_name = "NETWORK", value_parser = user_text::address::network)]
    networks: Vec<IpNet>,
}

pub(super) async fn disable(context: &Context) -> Result<(), Failure> {
    let changed = edit(context, |now| {
        Ok(BranchChange {
            hosted: Some(disabled(&now.hosted)),
            ..BranchChange::default()
        })
    });
    let applied = changed.await?;
    context.output.done(&applied, "disabled the hosted cache")
}

fn disabled(now: &Hosted) -> Hosted {
    Hosted {
        listen: Vec::new(),
        listen_tls: Vec::new(),
        ..now.clone()
    }
}

impl Enable {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let changed = edit(context, |now| {
            Ok(BranchChange {
                hosted: Some(self.wanted(&now.hosted)),
                ..BranchChange::default()
            })
        });
        let applied = changed.await?;
        let hosted = context.client.branch_settings().await?.settings.hosted;
        let words = |list: &[SocketAddr]| {
            let words: Vec<String> = list.iter().map(ToString::to_string).collect();
            listed(&words, "none")
        };
        let sentence = format!(
            "enabled the hosted cache (HTTP: {}; TLS: {})",
            words(&hosted.listen),
            words(&hosted.listen_tls)
        );
        context.output.done(&applied, &sentence)
    }

    fn wanted(&self, now: &Hosted) -> Hosted {
        let mut hosted = now.clone();
        let begins = now.listen.is_empty() && now.listen_tls.is_empty();
        if begins && self.listen.is_empty() && self.listen_tls.is_empty() {
            hosted.listen = vec![everywhere(HOSTED_PORT)];
            hosted.listen_tls = vec![everywhere(HOSTED_TLS_PORT)];
        }
        for (place, wanted) in [
            (&mut hosted.listen, &self.listen),
            (&mut hosted.listen_tls, &self.listen_tls),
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
        cache: Enable,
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
        let moved = wanted("--listen 8080 --network 10.1.0.0/16", &first);
        assert_eq!(moved.listen, [everywhere(8080)]);
        assert_eq!(moved.listen_tls, [everywhere(443)]);
        assert_eq!(moved.networks.len(), 1);
        let off = disabled(&moved);
        assert!(off.listen.is_empty() && off.listen_tls.is_empty());
        assert_eq!(off.networks, moved.networks);
        assert!(wanted("--at 80", &off).listen_tls.is_empty());
    }
}
