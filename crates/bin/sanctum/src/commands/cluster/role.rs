//! `sanctum cluster role`: what fails over.

pub(super) mod define;
pub(super) mod saving;
pub(super) mod settle;
mod tail;

use api::cluster::{
    ClusterView, FailResource, MoveRole, Reached, ResourceView, RoleText, RoleView,
};
use api::maintenance::ResourceOutput;
use api::problem;
use clap::{Args, Subcommand};

use super::status::{Mood, state_word};
use super::{file, vm};
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::Consent;
use settle::{Goal, Patience};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List roles
    #[command(after_help = "Examples:\n  sanctum cluster role list")]
    List,
    /// Show a role and its resources
    #[command(
        after_help = "Examples:\n  sanctum cluster role show db\n  sanctum cluster role show db --definition"
    )]
    Show {
        /// Role name
        role: String,
        /// Print the definition as a role file, for `role create --file` and `role edit --file`
        #[arg(long)]
        definition: bool,
    },
    /// Create a role and start it
    #[command(alias = "add")]
    #[command(after_help = "Examples:\n  \
        sanctum cluster role create db --ip 10.0.1.50/24 --disk data --mount /srv/data --unit postgresql@15-db.service\n  \
        sanctum cluster role create files --ip 10.0.1.51/24 --disk files --mount /srv/files --share files\n  \
        sanctum cluster role create proxy --ip 10.0.1.52/24 --agent heartbeat:nginx --param configfile=/etc/nginx/nginx.conf\n  \
        sanctum cluster role create db --file db.toml")]
    Create(Box<define::Add>),
    /// Change the placement of a role; an empty value ("") clears a list
    #[command(after_help = "Examples:\n  \
        sanctum cluster role set db --preferred-owner node1 --failback 22-6\n  \
        sanctum cluster role set web --start-after db --start-delay 30")]
    Set {
        /// Role name
        role: String,
        #[command(flatten)]
        place: Box<define::Place>,
    },
    /// Edit the definition of a role in an editor, or replace it from a file
    #[command(
        after_help = "Examples:\n  sanctum cluster role edit db\n  sanctum cluster role edit db --file db.toml"
    )]
    Edit(define::Edit),
    /// Start an offline or failed role
    #[command(after_help = "Examples:\n  sanctum cluster role start db")]
    Start {
        /// Role name
        role: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// Stop a role; it stays offline until you start it
    #[command(after_help = "Examples:\n  sanctum cluster role stop db")]
    Stop {
        /// Role name
        role: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// Move a role to another node
    #[command(
        after_help = "Examples:\n  sanctum cluster role move db\n  sanctum cluster role move db node2"
    )]
    Move {
        /// Role name
        role: String,
        #[command(flatten)]
        to: Destination,
        #[command(flatten)]
        patience: Patience,
    },
    /// Simulate the failure of a resource, to test restart and failover
    #[command(after_help = "Examples:\n  sanctum cluster role fail db files")]
    Fail {
        /// Role name
        role: String,
        /// Resource name, as listed by `role show`
        resource: String,
    },
    /// Confirm that a role is stopped on its failed node, so that another node can start it
    #[command(alias = "absolve")]
    #[command(after_help = "Examples:\n  sanctum cluster role confirm-fenced db")]
    ConfirmFenced {
        /// Role name
        role: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete an offline role; the data on its disks is kept
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum cluster role delete db")]
    Delete {
        /// Role name
        role: String,
    },
}

/// The node to move to, as an argument or as an option.
#[derive(Args, Debug)]
pub(crate) struct Destination {
    /// Destination node (default: the best other node)
    node: Option<String>,
    /// Same as the NODE argument
    #[arg(long, value_name = "NODE", conflicts_with = "node")]
    to: Option<String>,
}

impl Destination {
    pub(super) fn node(&self) -> Option<String> {
        self.node.as_ref().or(self.to.as_ref()).cloned()
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let roles = client.cluster().await?.roles;
                let rows = roles.iter().map(row).collect();
                context.output.list(&roles, &HEADER, rows)
            }
            Self::Show { role, definition } => show(context, &role, definition).await,
            Self::Create(create) => create.run(context).await,
            Self::Set { role, place } => {
                let put = |definition: &mut RoleText| {
                    place.put(definition);
                    Ok(())
                };
                define::update(context, "role", &role, put).await
            }
            Self::Edit(edit) => edit.run(context).await,
            Self::Start { role, patience } => {
                client.start_role(&role).await?;
                settle::wait(context, &role, Goal::Online, patience).await
            }
            Self::Stop { role, patience } => settle::stop(context, &role, patience).await,
            Self::Move { role, to, patience } => {
                let cluster = client.cluster().await?;
                let before = find(cluster.clone(), &role)?;
                let wanted = MoveRole {
                    to: to.node(),
                    post_copy: false,
                };
                client.move_role(&role, &wanted).await?;
                let goal = Goal::Moved {
                    before: before.epoch,
                };
                let place = (role.as_str(), wanted.to.as_deref());
                let confirm = saving::check(context, &cluster, Some(&role), "the VM has moved");
                settle::wait_on(context, place, goal, patience, confirm).await
            }
            Self::Fail { role, resource } => {
                let what = FailResource { resource };
                let view = client.fail_resource(&role, &what).await?;
                let sentence = format!(
                    "simulating a failure of resource {} in role {role}; watch with `sanctum cluster events --follow`",
                    what.resource
                );
                context.output.done(&view, &sentence)
            }
            Self::ConfirmFenced { role, consent } => absolve(context, &role, consent).await,
            Self::Delete { role } => {
                let view = client.remove_role(&role).await?;
                context.output.done(&view, &format!("role {role} deleted"))
            }
        }
    }
}

/// One role of the cluster.
pub(super) fn find(view: ClusterView, name: &str) -> Result<RoleView, Failure> {
    let found = view.roles.into_iter().find(|role| role.name == name);
    found.ok_or_else(|| {
        problem!(NotFound, "role {name} does not exist")
            .next("list the roles with `sanctum cluster role list`")
            .into()
    })
}

/// The JSON of `role show`.
#[derive(serde::Serialize)]
struct Shown {
    #[serde(flatten)]
    role: RoleView,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    output: Vec<ResourceOutput>,
}

async fn show(context: &Context, name: &str, definition: bool) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?;
    if definition {
        let mut text = file::role_file(&role.role)?;
        // Scripts edit the inline table of a VM in this output, so only `vm show` prints a VM file.
        if vm::machine_of(&role.role).is_some() {
            let hint = format!("`sanctum vm show {name} --definition` prints a simpler VM file");
            text = format!("# This role is a VM: {hint}.\n{text}");
        }
        return context.output.done(&role.role, text.trim_end());
    }
    let output = tail::fetch(context, &role).await;
    if context.output.format == Format::Json {
        return context.output.one(&Shown { role, output }, Vec::new());
    }
    let mut parts = vec![told(&role)];
    parts.extend(output.iter().map(|one| tail::block(one) + "\n"));
    output::text(&parts.join("\n"))
}

async fn absolve(context: &Context, name: &str, consent: Consent) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?;
    let node = role.node.as_deref().unwrap_or("its last owner");
    let what = format!(
        "Another node can then start role {name}. If any part of the role is still running on {node}, it will run \
         twice: two hosts answer on one address, and both write to any storage that is not a cluster disk.\nPower \
         off {node} first, or check its processes and addresses."
    );
    if !consent.given(&what, "Is the role completely stopped on that node?")? {
        return super::nothing_done(context);
    }
    let view = context.client.absolve_role(name).await?;
    let sentence = format!("fencing of role {name} confirmed: another node can now start it");
    context.output.done(&view, &sentence)
}

/// Columns of roles.
pub(super) const HEADER: [&str; 4] = ["role", "state", "node", "reason"];

/// A role in these columns.
pub(super) fn row(role: &RoleView) -> Vec<String> {
    vec![
        role.name.clone(),
        state_word(&role.state).to_owned(),
        role.node.clone().unwrap_or_default(),
        role.why.clone().unwrap_or_else(|| remarks(role)),
    ]
}

/// The maintenance mode and stopped resources of a role; empty in normal operation.
fn remarks(role: &RoleView) -> String {
    let mode = role.maintenance.then(|| "maintenance mode".to_owned());
    let stopped =
        (!role.stopped.is_empty()).then(|| format!("stopped: {}", role.stopped.join(", ")));
    Vec::from_iter(mode.into_iter().chain(stopped)).join("; ")
}

/// How a role stands.
pub(super) fn mood(role: &RoleView) -> Mood {
    match role.state.as_str() {
        "online" if role.maintenance || !role.stopped.is_empty() => Mood::Care,
        "online" => Mood::Well,
        "offline" if role.why.is_none() => Mood::Well,
        "starting" | "stopping" | "paused" => Mood::Care,
        _ => Mood::Bad,
    }
}

/// A role with its resources, for people.
fn told(role: &RoleView) -> String {
    let text = &role.role;
    let on = role.node.as_ref().map(|node| format!(" on {node}"));
    let mut fields = vec![
        ("role", role.name.clone()),
        (
            "state",
            format!("{}{}", state_word(&role.state), on.unwrap_or_default()),
        ),
    ];
    if let Some(why) = &role.why {
        fields.push(("reason", why.clone()));
    }
    if role.maintenance {
        fields.push((
            "maintenance",
            "on: not monitored, restarted or moved".to_owned(),
        ));
    }
    if !role.stopped.is_empty() {
        fields.push(("stopped", role.stopped.join(", ")));
    }
    if role.pending {
        let next = format!("sanctum vm restart {}", role.name);
        let changed = format!("changes apply at the next start of the VM: `{next}`");
        fields.push(("pending", changed));
    }
    fields.extend(define::told_place(text));
    fields.extend(vm::told_machine(text));
    let resources = role.resources.iter().map(|resource| {
        let (state, why) = reached(resource);
        let needs = text.resources.get(&resource.name);
        let needs = needs.map(|resource| {
            let implied = resource
                .kind
                .stands_on()
                .into_iter()
                .map(|name| vec![name.to_owned()]);
            let mut all = resource.needs.clone();
            all.extend(implied.filter(|one| !resource.needs.contains(one)));
            all.dedup();
            define::told_needs(&all)
        });
        vec![
            resource.name.clone(),
            resource.what.clone(),
            needs.unwrap_or_default(),
            state.to_owned(),
            why.to_owned(),
        ]
    });
    let header = ["resource", "description", "depends on", "state", "reason"];
    let table = output::table(&header, resources.collect());
    format!("{}\n{table}", output::block(fields))
}

fn reached(resource: &ResourceView) -> (&str, &str) {
    match &resource.reached {
        None => ("offline", ""),
        Some(Reached::Starting) => ("starting", ""),
        Some(Reached::Running) => ("running", ""),
        Some(Reached::Stopping) => ("stopping", ""),
        Some(Reached::Stopped) => ("stopped", ""),
        Some(Reached::Failed { why, .. }) => ("failed", why),
        Some(Reached::Stuck { why }) => ("stuck", why),
    }
}

#[cfg(test)]
mod tests {
    use api::cluster::{Kind, Resource};

    use super::super::status::tests::well;
    use super::*;

    #[test]
    fn a_role_with_its_resources() {
        let mut role = find(well(), "db").unwrap();
        role.state = "failed".to_owned();
        role.why = Some("unit postgresql.service ended".to_owned());
        let unit = Kind::Unit {
            unit: "postgresql.service".to_owned(),
        };
        let unit = Resource::new(unit).after(&["address", "files"]);
        role.role.resources.insert("postgresql".to_owned(), unit);
        role.resources.push(ResourceView {
            name: "postgresql".to_owned(),
            what: "unit postgresql.service".to_owned(),
            reached: Some(Reached::Failed {
                event: 303,
                why: "ended with code 1".to_owned(),
            }),
        });
        insta::assert_snapshot!(told(&role), @r"
        role              db
        state             failed on a
        reason            unit postgresql.service ended
        possible owners   all
        preferred owners  none
        priority          medium
        failback          never

        RESOURCE    DESCRIPTION              DEPENDS ON      STATE    REASON
        address     address 10.0.0.50/24     -               offline  -
        postgresql  unit postgresql.service  address, files  failed   ended with code 1
        ");
        let missing = find(well(), "dd").unwrap_err();
        assert_eq!(missing.problem.what, "role dd does not exist");
    }
}
