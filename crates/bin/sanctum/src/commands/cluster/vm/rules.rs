//! `sanctum vm migration-settings`: the cluster's rules for moves of virtual machines.

use api::cluster::Moves;
use api::{ClientError, Code};
use clap::Args;

use super::on_off;
use crate::cli::Context;
use crate::failure::Failure;
use crate::output;
use crate::{limits, size};

/// Rules to change; without any they are shown.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Rules {
    /// Maximum concurrent migrations for each node, incoming and outgoing together
    #[arg(long = "max-per-node", alias = "at-once", value_name = "COUNT")]
    at_once: Option<u8>,
    /// Maximum concurrent migrations in the cluster
    #[arg(long = "max-total", alias = "in-all", value_name = "COUNT")]
    in_all: Option<u8>,
    /// Bandwidth limit for each migration in bytes per second, such as 100M; 0 is unlimited
    #[arg(long = "bandwidth", alias = "rate", value_name = "SIZE", value_parser = size::parse)]
    rate: Option<u64>,
    /// Parallel connections for each migration; use several on a fast network
    #[arg(long, value_name = "COUNT")]
    connections: Option<u8>,
    /// Encrypt migrations with TLS; otherwise anyone on the migration network can read guest memory
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    encrypted: Option<bool>,
    /// Send only the changes to pages that were already copied (XBZRLE), for slow networks
    #[arg(long = "xbzrle", alias = "differences", value_name = "on|off", value_parser = on_off)]
    differences: Option<bool>,
    /// Throttle a guest that writes to memory faster than it can be copied
    #[arg(long = "auto-converge", alias = "slows-down", value_name = "on|off", value_parser = on_off)]
    slows_down: Option<bool>,
}

impl Rules {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let mut left = limits::EDIT_TRIES;
        loop {
            let seen = context.client.cluster().await?;
            let wanted = self.applied_to(seen.moves);
            if wanted == seen.moves {
                return show(context, &seen.moves);
            }
            left -= 1;
            let client = crate::commands::settings::expecting(context, Some(seen.version));
            match client.set_moves(&wanted).await {
                // Somebody else was faster: theirs stays, too.
                Err(ClientError::Problem(problem))
                    if left > 0 && problem.code == Code::GenerationConflict => {}
                changed => {
                    let now = changed?.moves;
                    if seen.moves.way.encrypted && !now.way.encrypted {
                        eprintln!("warning: {READABLE}");
                    }
                    return show(context, &now);
                }
            }
        }
    }

    fn applied_to(&self, mut moves: Moves) -> Moves {
        fn put<T: Copy>(place: &mut T, wanted: Option<T>) {
            *place = wanted.unwrap_or(*place);
        }
        put(&mut moves.at_once, self.at_once);
        put(&mut moves.in_all, self.in_all);
        put(&mut moves.way.rate, self.rate);
        put(&mut moves.way.connections, self.connections);
        put(&mut moves.way.encrypted, self.encrypted);
        put(&mut moves.way.differences, self.differences);
        put(&mut moves.way.slows_down, self.slows_down);
        moves
    }
}

const READABLE: &str = "migrations now send guest memory unencrypted; allow only cluster nodes on the migration network";

fn show(context: &Context, moves: &Moves) -> Result<(), Failure> {
    context.output.show(moves, &told(moves))
}

fn told(moves: &Moves) -> String {
    let way = &moves.way;
    let rate = match way.rate {
        0 => "unlimited".to_owned(),
        rate => format!("{}/s", size::show(rate)),
    };
    let switch = |on: bool| match on {
        true => "on".to_owned(),
        false => "off".to_owned(),
    };
    output::block(vec![
        ("max per node", moves.at_once.to_string()),
        ("max total", moves.in_all.to_string()),
        ("bandwidth", rate),
        ("connections", way.connections.to_string()),
        ("encrypted", switch(way.encrypted)),
        ("XBZRLE", switch(way.differences)),
        ("auto-converge", switch(way.slows_down)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_named_changes() {
        let before = Moves::default();
        assert_eq!(Rules::default().applied_to(before), before);
        let rules = Rules {
            at_once: Some(4),
            rate: Some(size::parse("100MB").unwrap()),
            encrypted: Some(false),
            ..Rules::default()
        };
        insta::assert_snapshot!(told(&rules.applied_to(before)), @r"
        max per node   4
        max total      8
        bandwidth      100 MiB/s
        connections    1
        encrypted      off
        XBZRLE         off
        auto-converge  on
        ");
        let unbound = Rules {
            rate: Some(size::parse("0").unwrap()),
            ..Rules::default()
        };
        assert_eq!(unbound.applied_to(before), before);
        assert!(size::parse("fast").is_err());
    }
}
