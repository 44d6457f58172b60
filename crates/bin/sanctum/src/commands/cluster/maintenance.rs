//! `sanctum cluster maintenance` and `sanctum cluster resource`: work on a role without interference from the cluster.

use api::cluster::ClusterView;
use api::maintenance::MaintenanceMode;
use clap::{Args, Subcommand};

use super::role::find;
use super::role::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Mode {
    /// Stop monitoring, restarting and moving a role, or all roles
    #[command(
        after_help = "Examples:\n  sanctum cluster maintenance on db\n  sanctum cluster maintenance on"
    )]
    On {
        /// Role or VM name (default: the whole cluster)
        role: Option<String>,
    },
    /// Resume monitoring, restarts and failover
    #[command(
        after_help = "Examples:\n  sanctum cluster maintenance off db\n  sanctum cluster maintenance off"
    )]
    Off {
        /// Role or VM name (default: the whole cluster)
        role: Option<String>,
    },
}

impl Mode {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let enabled = matches!(self, Self::On { .. });
        let (Self::On { role } | Self::Off { role }) = self;
        let (client, mode) = (&context.client, MaintenanceMode { enabled });
        if let Some(name) = &role {
            require_role(client.cluster().await?, name)?;
        }
        let (view, subject) = match &role {
            Some(role) => (
                client.set_role_maintenance(role, &mode).await?,
                format!("role {role}"),
            ),
            None => (
                client.set_cluster_maintenance(&mode).await?,
                "the cluster".to_owned(),
            ),
        };
        let remaining = view.roles.iter().filter(|one| one.maintenance);
        let remaining: Vec<&str> = remaining.map(|one| one.name.as_str()).collect();
        let rest = match &role {
            _ if enabled => ": nothing is monitored, restarted or moved".to_owned(),
            Some(_) if view.maintenance => ", but still on for the whole cluster".to_owned(),
            None if !remaining.is_empty() => format!(", but still on for {}", remaining.join(", ")),
            _ => String::new(),
        };
        let word = if enabled { "on" } else { "off" };
        let sentence = format!("maintenance mode is {word} for {subject}{rest}");
        context.output.done(&view, &sentence)
    }
}

/// Fails unless the role exists, with a hint if the name is that of a node.
fn require_role(view: ClusterView, name: &str) -> Result<(), Failure> {
    let is_node = view.nodes.iter().any(|node| node.name == name);
    find(view, name).map(drop).map_err(|mut failure| {
        if is_node {
            failure.problem = failure.problem.next(format!(
                "to work on a node, run `sanctum cluster node drain {name}`"
            ));
        }
        failure
    })
}

#[derive(Debug, Subcommand)]
pub(crate) enum Resource {
    /// Stop a resource and its dependents; the rest of the role keeps running
    #[command(after_help = "Examples:\n  sanctum cluster resource stop db files")]
    Stop(Selection),
    /// Start a stopped resource and its dependents
    #[command(after_help = "Examples:\n  sanctum cluster resource start db files")]
    Start(Selection),
}

/// One resource of a role.
#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// Role name
    role: String,
    /// Resource name, as listed by `role show`
    resource: String,
    #[command(flatten)]
    wait: Patience,
}

impl Resource {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let (Self::Stop(selection) | Self::Start(selection)) = &self;
        let Selection {
            role,
            resource,
            wait,
        } = selection;
        let (view, goal, outcome) = match self {
            Self::Stop(_) => (
                client.stop_resource(role, resource).await?,
                Goal::ResourcesStopped,
                "stay stopped",
            ),
            Self::Start(_) => (
                client.start_resource(role, resource).await?,
                Goal::Online,
                "start",
            ),
        };
        let now = find(view, role)?;
        if now.node.is_none() {
            let sentence = format!(
                "role {role} is not running; resource {resource} will {outcome} when the role starts"
            );
            return context.output.done(&now, &sentence);
        }
        settle::wait(context, role, goal, *wait).await
    }
}
