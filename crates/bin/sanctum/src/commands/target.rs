//! `sanctum target`: iSCSI targets.

pub(crate) mod names;

use api::config::{AccessState, Authentication, ChapAlgorithm, PortalGroup, Target};
use api::request::TargetChange;
use api::view::TargetView;
use clap::{ArgAction, Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::cli::Context;
use crate::commands::redirect::{self, Redirects};
use crate::commands::removal::LunRemoval;
use crate::commands::{access, listed, nothing_done, yes_no};
use crate::failure::Failure;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List targets
    #[command(after_help = "Examples:\n  sanctum target list")]
    List,
    /// Show a target with its LUNs and access rules
    #[command(after_help = "Examples:\n  \
        sanctum target show data\n  \
        sanctum target show iqn.2026-11.com.example:data")]
    Show {
        /// Target: IQN, alias or unique suffix
        #[arg(value_name = "TARGET")]
        name: String,
    },
    /// Create a target
    ///
    /// A new target has no LUNs and denies all initiators. To create a target together with a LUN and access rules,
    /// use `sanctum lun create`.
    #[command(after_help = "Examples:\n  \
        sanctum target create data\n  \
        sanctum target create iqn.2026-11.com.example:vms --alias vms --chap hosts")]
    Create {
        /// IQN, or a short name that becomes the alias and the end of a generated IQN
        name: String,
        /// Short name to use in commands and to show to initiators
        #[arg(long)]
        alias: Option<String>,
        /// Allow several initiators to log in at once, as clusters need
        #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
        allow_multiple: bool,
        /// Maximum TCP connections per session (MC/S), 1 to 16
        #[arg(long, value_name = "COUNT", default_value_t = 1)]
        max_connections: u16,
        /// Highest error recovery level to negotiate, 0 to 2
        #[arg(long, value_name = "LEVEL", default_value_t = 0)]
        error_recovery_level: u8,
        /// Serve the target only on this portal; repeatable (default: all portals)
        #[arg(long = "portal", value_name = "PORTAL")]
        portals: Vec<String>,
        /// Allow initiators to change ALUA access states (explicit ALUA)
        #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
        explicit_alua: bool,
        #[command(flatten)]
        redirects: Redirects,
        #[command(flatten)]
        proof: Proof,
    },
    /// Change the settings of a target
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  \
        sanctum target set data --chap server1\n  \
        sanctum target set data --portal storage1 --portal storage2\n  \
        sanctum target set data --chap ''")]
    Set(Box<Update>),
    /// Set the ALUA access state of a portal group
    #[command(alias = "group")]
    #[command(after_help = "Examples:\n  sanctum target alua data 2 standby")]
    Alua {
        /// Target: IQN, alias or unique suffix
        #[arg(value_name = "TARGET")]
        name: String,
        /// Portal group tag
        #[arg(value_name = "GROUP")]
        tag: u16,
        /// Access state
        #[arg(value_enum)]
        state: State,
        /// Mark the group as preferred among groups in the same state
        #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
        preferred: bool,
    },
    /// Delete a target and end its sessions; its devices and their data are kept
    #[command(after_help = "Examples:\n  sanctum target delete data")]
    Delete {
        /// Target: IQN, alias or unique suffix
        #[arg(value_name = "TARGET")]
        name: String,
        #[command(flatten)]
        removal: LunRemoval,
    },
}

/// Access states by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum State {
    /// Preferred path for I/O
    ActiveOptimized,
    /// Used when no optimized path is available
    ActiveNonOptimized,
    /// Rejects reads and writes until it becomes active
    Standby,
    /// Unusable; initiators switch to another path
    Unavailable,
    /// Out of service
    Offline,
    /// Changing state; initiators wait and retry
    Transitioning,
}

impl From<State> for AccessState {
    fn from(state: State) -> Self {
        match state {
            State::ActiveOptimized => Self::ActiveOptimized,
            State::ActiveNonOptimized => Self::ActiveNonOptimized,
            State::Standby => Self::Standby,
            State::Unavailable => Self::Unavailable,
            State::Offline => Self::Offline,
            State::Transitioning => Self::Transitioning,
        }
    }
}

/// What an initiator has to prove.
#[derive(Args, Debug)]
pub(crate) struct Proof {
    /// CHAP account that initiators must log in with; repeat to accept several
    #[arg(long = "chap", value_name = "USER")]
    accounts: Vec<String>,
    /// CHAP account that the target authenticates with (mutual CHAP)
    #[arg(long, value_name = "USER")]
    mutual: Option<String>,
    /// Refuse initiators that do not use mutual CHAP
    #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
    mutual_required: bool,
    /// Allowed CHAP algorithm: md5, sha1, sha256 or sha3-256; repeatable (default: all)
    #[arg(long = "algorithm", value_name = "HASH", value_parser = algorithm)]
    algorithms: Vec<ChapAlgorithm>,
}

impl Proof {
    /// Nothing was said about it.
    pub(crate) fn is_silent(&self) -> bool {
        self.accounts.is_empty()
            && self.mutual.is_none()
            && !self.mutual_required
            && self.algorithms.is_empty()
    }
}

impl From<Proof> for Authentication {
    fn from(proof: Proof) -> Self {
        Self {
            accounts: proof.accounts,
            mutual: proof.mutual,
            mutual_required: proof.mutual_required,
            algorithms: proof.algorithms,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct Update {
    /// Target: IQN, alias or unique suffix
    #[arg(value_name = "TARGET")]
    name: String,
    /// New alias; '' removes it
    #[arg(long)]
    alias: Option<String>,
    /// Allow several initiators to log in at once, as clusters need
    #[arg(long, value_name = "BOOL")]
    allow_multiple: Option<bool>,
    /// Maximum TCP connections per session (MC/S), 1 to 16; applies from the next login
    #[arg(long, value_name = "COUNT")]
    max_connections: Option<u16>,
    /// Highest error recovery level to negotiate, 0 to 2; applies from the next login
    #[arg(long, value_name = "LEVEL")]
    error_recovery_level: Option<u8>,
    /// Serve the target only on this portal; repeatable; '' for all portals
    #[arg(long = "portal", value_name = "PORTAL")]
    portals: Option<Vec<String>>,
    /// CHAP account that initiators must log in with; repeat to accept several; '' turns CHAP off
    #[arg(long = "chap", value_name = "USER")]
    accounts: Option<Vec<String>>,
    /// CHAP account that the target authenticates with (mutual CHAP); '' removes it
    #[arg(long, value_name = "USER")]
    mutual: Option<String>,
    /// Refuse initiators that do not use mutual CHAP
    #[arg(long, value_name = "BOOL")]
    mutual_required: Option<bool>,
    /// Allowed CHAP algorithm: md5, sha1, sha256 or sha3-256; repeatable; '' for all
    #[arg(long = "algorithm", value_name = "HASH", value_parser = algorithm_or_empty)]
    algorithms: Option<Vec<Option<ChapAlgorithm>>>,
    #[command(flatten)]
    redirects: Redirects,
    /// Allow initiators to change ALUA access states (explicit ALUA)
    #[arg(long, value_name = "BOOL")]
    explicit_alua: Option<bool>,
}

/// A repeated flag whose only value is empty means an empty list.
fn emptied(list: Option<Vec<String>>) -> Option<Vec<String>> {
    list.map(|names| names.into_iter().filter(|name| !name.is_empty()).collect())
}

/// As [`algorithm`], or nothing, for lifting the restriction.
fn algorithm_or_empty(text: &str) -> Result<Option<ChapAlgorithm>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    algorithm(text).map(Some)
}

/// The hashes under the names that the settings use.
fn algorithm(text: &str) -> Result<ChapAlgorithm, String> {
    serde_json::from_value(serde_json::Value::String(text.to_lowercase()))
        .map_err(|_| "expected md5, sha1, sha256 or sha3-256".to_owned())
}

/// The name that the settings have for it.
pub(super) fn word(value: impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::new(),
    }
}

/// Portal groups that are not simply the way to go.
fn groups(target: &Target) -> String {
    let told = |group: &PortalGroup| {
        let preferred = if group.preferred { ", preferred" } else { "" };
        format!("group {}: {}{preferred}", group.tag, word(group.state))
    };
    let mut lines: Vec<String> = target.groups.iter().map(told).collect();
    if lines.is_empty() {
        lines.push("all groups active-optimized".to_owned());
    }
    if target.explicit_alua {
        lines.push("initiators may change the states (explicit ALUA)".to_owned());
    }
    lines.join("\n")
}

/// Hashes under the names that the settings use.
pub(crate) fn hashes(algorithms: &[ChapAlgorithm]) -> String {
    let names: Vec<String> = algorithms.iter().map(word).collect();
    listed(&names, "all")
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List => list(context).await,
            Self::Show { name } => {
                let name = names::resolve(context, &name).await?;
                let target = context.client.target(&name).await?;
                if context.output.format == output::Format::Json {
                    return context.output.one(&target, Vec::new());
                }
                output::text(&show(&target))
            }
            Self::Create {
                name,
                alias,
                allow_multiple,
                max_connections,
                error_recovery_level,
                portals,
                redirects,
                explicit_alua,
                proof,
            } => {
                let target = Target {
                    alias,
                    allow_multiple,
                    max_connections,
                    error_recovery_level,
                    portals,
                    redirects: redirects.given().unwrap_or_default(),
                    authentication: proof.into(),
                    explicit_alua,
                    ..Target::new(name)
                };
                create(context, target).await
            }
            Self::Set(update) => update.run(context).await,
            Self::Alua {
                name,
                tag,
                state,
                preferred,
            } => {
                let state = state.into();
                let group = PortalGroup {
                    tag,
                    state,
                    preferred,
                };
                change_group(context, &name, group).await
            }
            Self::Delete { name, removal } => delete(context, &name, removal).await,
        }
    }
}

async fn create(context: &Context, mut target: Target) -> Result<(), Failure> {
    if names::is_short(&target.name) {
        let iqn = names::generate(&target.name, &context.client.targets().await?)?;
        let short = std::mem::replace(&mut target.name, iqn);
        target.alias.get_or_insert(short);
    }
    let applied = context.client.add_target(&target).await?;
    let name = &target.name;
    let done = format!(
        "target {name} created\nnext: add a LUN with `sanctum lun add {name} DEVICE`,\n\
         \x20     then allow an initiator with `sanctum access add {name} allow --initiator IQN`"
    );
    context.output.done(&applied, &done)
}

async fn delete(context: &Context, name: &str, removal: LunRemoval) -> Result<(), Failure> {
    let name = &names::resolve(context, name).await?;
    let view = context.client.target(name).await?;
    let confirmed = removal.confirm(context, &view, &view.target.luns, "Delete the target?");
    if !confirmed.await? {
        return nothing_done(context);
    }
    let applied = context.client.remove_target(name).await?;
    context
        .output
        .done(&applied, &format!("target {name} deleted"))
}

async fn change_group(context: &Context, name: &str, group: PortalGroup) -> Result<(), Failure> {
    let name = &names::resolve(context, name).await?;
    let change = TargetChange {
        group: Some(group),
        ..TargetChange::default()
    };
    let applied = context.client.change_target(name, &change).await?;
    let (tag, state) = (group.tag, word(group.state));
    let done = format!("portal group {tag} of {name} is now {state}");
    context.output.done(&applied, &done)
}

impl Update {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let change = TargetChange {
            alias: self.alias,
            allow_multiple: self.allow_multiple,
            max_connections: self.max_connections,
            error_recovery_level: self.error_recovery_level,
            portals: emptied(self.portals),
            accounts: emptied(self.accounts),
            mutual: self.mutual,
            mutual_required: self.mutual_required,
            algorithms: self
                .algorithms
                .map(|given| given.into_iter().flatten().collect()),
            redirects: self.redirects.given(),
            explicit_alua: self.explicit_alua,
            group: None,
        };
        if change == TargetChange::default() {
            return Err(Failure::usage(
                "nothing to change",
                "give at least one option; see `sanctum target set --help`",
            ));
        }
        let name = names::resolve(context, &self.name).await?;
        let applied = context.client.change_target(&name, &change).await?;
        context
            .output
            .done(&applied, &format!("target {name} updated"))
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let targets = context.client.targets().await?;
    let rows = targets
        .iter()
        .map(|view| {
            let target = &view.target;
            vec![
                target.name.clone(),
                target.alias.clone().unwrap_or_default(),
                target.luns.len().to_string(),
                listed(&target.portals, "all"),
                listed(&target.authentication.accounts, "none"),
                target.access.len().to_string(),
                view.sessions.to_string(),
            ]
        })
        .collect();
    let header = [
        "name", "alias", "luns", "portals", "chap", "rules", "sessions",
    ];
    context.output.list(&targets, &header, rows)
}

fn show(view: &TargetView) -> String {
    let target = &view.target;
    let authentication = &target.authentication;
    let mut fields = vec![
        ("name", target.name.clone()),
        ("alias", target.alias.clone().unwrap_or_default()),
        ("multiple initiators", yes_no(target.allow_multiple)),
        ("max connections", target.max_connections.to_string()),
        (
            "error recovery level",
            target.error_recovery_level.to_string(),
        ),
        ("portals", listed(&target.portals, "all")),
        ("redirects", redirect::shown(&target.redirects)),
        ("alua", groups(target)),
        ("chap", listed(&authentication.accounts, "not required")),
        (
            "mutual",
            authentication
                .mutual
                .clone()
                .unwrap_or_else(|| "no".to_owned()),
        ),
        ("mutual required", yes_no(authentication.mutual_required)),
        ("algorithms", hashes(&authentication.algorithms)),
        ("sessions", view.sessions.to_string()),
    ];
    if target.shared {
        fields.push(("shared", "yes (all gateways)".to_owned()));
    }
    let mut text = output::block(fields);
    let luns = target
        .luns
        .iter()
        .map(|lun| {
            vec![
                lun.number.to_string(),
                lun.device.clone(),
                yes_no(lun.read_only),
            ]
        })
        .collect();
    text.push('\n');
    text.push_str(&output::table(&["lun", "device", "read-only"], luns));
    text.push('\n');
    let rules = target
        .access
        .iter()
        .enumerate()
        .map(|(n, rule)| access::row(n + 1, rule))
        .collect();
    text.push_str(&output::table(&access::HEADER, rules));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_by_name() {
        assert_eq!(algorithm("SHA3-256"), Ok(ChapAlgorithm::Sha3_256));
        assert_eq!(algorithm("md5"), Ok(ChapAlgorithm::Md5));
        assert!(algorithm("sha512").is_err());
    }

    #[test]
    fn an_empty_name_empties_the_list() {
        assert_eq!(emptied(None), None);
        assert_eq!(emptied(Some(vec![String::new()])), Some(vec![]));
    }
}
