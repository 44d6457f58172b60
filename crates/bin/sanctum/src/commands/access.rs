//! `sanctum access`: which initiators may use a target. The first rule that matches decides; where
//! none matches, access is denied.

use std::net::IpAddr;

use api::config::{AccessRule, Action, Authentication, LunMapping};
use api::request::{MoveRule, NewRule, Visitor};
use clap::{Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use user_text::address;

use crate::cli::Context;
use crate::commands::target::names::resolve;
use crate::commands::target::{Proof, hashes};
use crate::commands::{listed, nothing_done};
use crate::failure::Failure;
use crate::prompt::{self, Consent};

/// The start of the initiator names that cluster nodes and their VMs log in with.
const CLUSTER_NAMES: &str = "iqn.2026-11.local.sanctum:cluster.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the access rules of a target
    ///
    /// The first rule that matches an initiator applies. If no rule matches, access is denied.
    #[command(after_help = "Examples:\n  sanctum access list data")]
    List {
        /// Target: IQN, alias or unique suffix
        target: String,
    },
    /// Test whether an initiator could log in, and which LUNs it would see
    #[command(after_help = "Examples:\n  \
        sanctum access test data iqn.1991-05.com.microsoft:server1 --from 10.0.0.21")]
    Test {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// IQN of the initiator
        initiator: String,
        /// IP address of the initiator
        #[arg(long, value_name = "ADDRESS", value_parser = address::ip)]
        from: IpAddr,
    },
    /// Add an access rule
    ///
    /// The first rule that matches an initiator applies. If no rule matches, access is denied. CHAP options on a rule
    /// replace the target's CHAP settings for the initiators that it matches.
    #[command(after_help = "Examples:\n  \
        sanctum access add data allow --initiator iqn.1991-05.com.microsoft:server2\n  \
        sanctum access add data read-only --network 10.0.9.0/24 --lun 0=1 --position 1")]
    Add(Box<Add>),
    /// Change an access rule; sessions that are no longer allowed end
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  sanctum access set data 1 --network 10.0.0.0/24")]
    Set(Box<Update>),
    /// Remove an access rule; sessions that are no longer allowed end
    #[command(after_help = "Examples:\n  sanctum access remove data 2")]
    Remove {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// Rule number, as shown by `sanctum access list`
        position: usize,
        #[command(flatten)]
        consent: Consent,
    },
    /// Move an access rule to another position
    #[command(after_help = "Examples:\n  sanctum access move data 3 1")]
    Move {
        /// Target: IQN, alias or unique suffix
        target: String,
        /// Rule number, as shown by `sanctum access list`
        position: usize,
        /// New position; 1 is first
        to: usize,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Target: IQN, alias or unique suffix
    target: String,
    /// Action to take when the rule matches
    action: Decision,
    /// Initiator IQN; `*` and `?` are wildcards; repeat to add one rule for each IQN
    #[arg(long, value_name = "PATTERN", default_value = "*")]
    initiator: Vec<String>,
    /// Match only initiators in this network, such as 10.0.0.0/24 (default: any)
    #[arg(long, value_name = "NETWORK", value_parser = address::network)]
    network: Option<IpNet>,
    /// Match only logins through this portal (default: any)
    #[arg(long, value_name = "PORTAL")]
    portal: Option<String>,
    /// Expose only this LUN, given as LUN, or as SEEN=LUN to renumber it (LUN masking); repeatable (default: all)
    #[arg(long = "lun", value_name = "SEEN=LUN", value_parser = mapping)]
    luns: Vec<LunMapping>,
    /// Position of the new rule; 1 is first (default: last)
    #[arg(long, value_name = "N")]
    position: Option<usize>,
    #[command(flatten)]
    proof: Proof,
}

/// What is not given stays as it is.
#[derive(Args, Debug)]
pub(crate) struct Update {
    /// Target: IQN, alias or unique suffix
    target: String,
    /// Rule number, as shown by `sanctum access list`
    position: usize,
    /// Action to take when the rule matches
    #[arg(long)]
    action: Option<Decision>,
    /// Initiator IQN; `*` and `?` are wildcards
    #[arg(long, value_name = "PATTERN")]
    initiator: Option<String>,
    /// Match only initiators in this network; '' for any
    #[arg(long, value_name = "NETWORK", value_parser = network_or_any)]
    network: Option<AnyOr>,
    /// Match only logins through this portal; '' for any
    #[arg(long, value_name = "PORTAL")]
    portal: Option<String>,
    /// Expose only this LUN, given as LUN, or as SEEN=LUN to renumber it (LUN masking); repeatable
    #[arg(long = "lun", value_name = "SEEN=LUN", value_parser = mapping)]
    luns: Vec<LunMapping>,
    #[command(flatten)]
    proof: Proof,
}

/// Actions by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Decision {
    /// Read and write access
    Allow,
    /// No access; discovery does not show the target
    Deny,
    /// Read-only access
    ReadOnly,
}

impl From<Decision> for Action {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Allow => Self::Allow,
            Decision::Deny => Self::Deny,
            Decision::ReadOnly => Self::ReadOnly,
        }
    }
}

/// A network, or `None` for the empty text.
#[derive(Clone, Copy, Debug)]
struct AnyOr(Option<IpNet>);

fn network_or_any(text: &str) -> Result<AnyOr, String> {
    match text.trim() {
        "" => Ok(AnyOr(None)),
        text => address::network(text).map(Some).map(AnyOr),
    }
}

/// `SEEN=LUN`, or one number for both.
fn mapping(text: &str) -> Result<LunMapping, String> {
    let (seen, lun) = text.split_once('=').unwrap_or((text, text));
    match (seen.parse(), lun.parse()) {
        (Ok(seen), Ok(lun)) => Ok(LunMapping { seen, lun }),
        _ => Err("expected a LUN number or SEEN=LUN".to_owned()),
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List { target } => {
                let target = resolve(context, &target).await?;
                let rules = client.rules(&target).await?;
                let rows = rules
                    .iter()
                    .map(|view| row(view.position, &view.rule))
                    .collect();
                context.output.list(&rules, &HEADER, rows)
            }
            Self::Test {
                target,
                initiator,
                from,
            } => {
                let target = resolve(context, &target).await?;
                let visitor = Visitor {
                    initiator,
                    address: from,
                };
                let decisions = client.decisions(&target, &visitor).await?;
                let rows = decisions.iter().map(decided).collect();
                let header = ["portal", "result", "matched", "luns"];
                context.output.list(&decisions, &header, rows)
            }
            Self::Add(add) => add.run(context).await,
            Self::Set(update) => update.run(context).await,
            Self::Remove {
                target,
                position,
                consent,
            } => remove(context, &target, position, consent).await,
            Self::Move {
                target,
                position,
                to,
            } => {
                let target = resolve(context, &target).await?;
                let applied = client
                    .move_rule(&target, position, &MoveRule { to })
                    .await?;
                context.output.done(
                    &applied,
                    &format!("rule {position} of {target} moved to position {to}"),
                )
            }
        }
    }
}

/// Removes a rule. A cluster's own rule needs confirmation on a terminal, and gets a warning elsewhere.
async fn remove(
    context: &Context,
    target: &str,
    position: usize,
    consent: Consent,
) -> Result<(), Failure> {
    let target = resolve(context, target).await?;
    let rules = context.client.target(&target).await?.target.access;
    let rule = position.checked_sub(1).and_then(|index| rules.get(index));
    if rule.is_some_and(|rule| rule.initiator.starts_with(CLUSTER_NAMES)) {
        let warning = format!(
            "warning: rule {position} admits a failover cluster. Without it, the cluster's I/O on this target stops \
             until you repeat `sanctum cluster disk add`."
        );
        if consent.yes || !prompt::interactive() {
            eprintln!("{warning}");
        } else if !consent.given(&warning, "Remove the rule?")? {
            return nothing_done(context);
        }
    }
    let applied = context.client.remove_rule(&target, position).await?;
    context
        .output
        .done(&applied, &format!("rule {position} of {target} removed"))
}

fn decided(decision: &api::view::Decision) -> Vec<String> {
    let accounts = decision.accounts.join(" or ");
    let answer = match &decision.obstacle {
        _ if !decision.allowed => "denied".to_owned(),
        Some(obstacle) => format!("allowed, but {obstacle}"),
        None if accounts.is_empty() => "allowed".to_owned(),
        None => format!("allowed with CHAP as {accounts}"),
    };
    let rule = decision.rule.map(|rule| format!("rule {rule}"));
    let luns = decision.luns.iter().map(|lun| match lun.read_only {
        true => format!("{} (read-only)", lun.seen),
        false => lun.seen.to_string(),
    });
    vec![
        decision.portal.clone(),
        answer,
        rule.unwrap_or_else(|| "no rule".to_owned()),
        listed(&luns.collect::<Vec<_>>(), "none"),
    ]
}

impl Add {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let rule = AccessRule {
            initiator: self.initiator.join(", "),
            network: self.network,
            portal: self.portal,
            action: self.action.into(),
            luns: (!self.luns.is_empty()).then_some(self.luns),
            authentication: (!self.proof.is_silent()).then(|| self.proof.into()),
        };
        let new = NewRule {
            position: self.position,
            rule,
        };
        let target = resolve(context, &self.target).await?;
        let applied = context.client.add_rule(&target, &new).await?;
        let sentence = format!("rule added to {target}: {}", new.rule);
        context.output.done(&applied, &sentence)
    }
}

impl Update {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (target, position) = (&resolve(context, &self.target).await?, self.position);
        // Rules are named by position, so the change is refused if the settings change in between.
        let generation = context.client.settings().await?.generation;
        let rules = context.client.rules(target).await?;
        let found = rules.into_iter().find(|view| view.position == position);
        let old = found.map(|view| view.rule).ok_or_else(|| {
            let what = format!("target {target} has no access rule {position}");
            Failure::usage(
                what,
                format!("list the rules with `sanctum access list {target}`"),
            )
        })?;
        let rule = AccessRule {
            initiator: self.initiator.unwrap_or(old.initiator),
            network: self.network.map_or(old.network, |network| network.0),
            portal: self.portal.or(old.portal).filter(|name| !name.is_empty()),
            action: self.action.map_or(old.action, Action::from),
            luns: (!self.luns.is_empty()).then_some(self.luns).or(old.luns),
            authentication: (!self.proof.is_silent())
                .then(|| self.proof.into())
                .or(old.authentication),
        };
        let client = super::settings::expecting(context, Some(generation));
        let applied = client.set_rule(target, position, &rule).await?;
        context.output.done(
            &applied,
            &format!("rule {position} of {target} updated: {rule}"),
        )
    }
}

/// Columns of a rule.
pub(crate) const HEADER: [&str; 9] = [
    "rule",
    "action",
    "initiator",
    "network",
    "portal",
    "luns",
    "chap",
    "mutual",
    "algorithms",
];

/// A rule as a row of these columns.
pub(crate) fn row(position: usize, rule: &AccessRule) -> Vec<String> {
    let luns = rule.luns.as_ref().map(|luns| {
        let luns: Vec<String> = luns
            .iter()
            .map(|map| format!("{}={}", map.seen, map.lun))
            .collect();
        listed(&luns, "none")
    });
    let mut proof = vec!["inherited".to_owned(); 3];
    if let Some(own) = &rule.authentication {
        proof = vec![
            listed(&own.accounts, "not required"),
            mutual(own),
            hashes(&own.algorithms),
        ];
    }
    let mut row = vec![
        position.to_string(),
        rule.action.to_string(),
        rule.initiator.clone(),
        rule.network
            .map_or_else(|| "any".to_owned(), |network| network.to_string()),
        rule.portal.clone().unwrap_or_else(|| "any".to_owned()),
        luns.unwrap_or_else(|| "all".to_owned()),
    ];
    row.extend(proof);
    row
}

/// The account that the target proves itself with, and whether it must.
fn mutual(proof: &Authentication) -> String {
    let account = proof.mutual.as_deref().unwrap_or("no");
    let required = if proof.mutual_required {
        ", required"
    } else {
        ""
    };
    format!("{account}{required}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lun_maps() {
        assert_eq!(mapping("0=4"), Ok(LunMapping { seen: 0, lun: 4 }));
        assert_eq!(mapping("7"), Ok(LunMapping { seen: 7, lun: 7 }));
        assert!(mapping("1-2").is_err());
        assert!(mapping("1=70000").is_err());
    }
}
