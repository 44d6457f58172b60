//! `sanctum cluster role`: what fails over.

pub(super) mod define;
pub(super) mod settle;

use api::cluster::{ClusterView, FailResource, MoveRole, Reached, ResourceView, RoleView};
use api::{Code, Problem};
use clap::Subcommand;

use super::status::Mood;
use super::vm;
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::Consent;
use settle::{Goal, Patience};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists roles
    List,
    /// Shows a role with its resources
    Show {
        /// The role
        role: String,
        /// Only what it was told to be, as a file for `role add` and `role edit`
        #[arg(long)]
        definition: bool,
    },
    /// Adds a role and starts it
    Add(Box<define::Add>),
    /// Changes a role: in an editor, or to what a file says
    Edit(define::Edit),
    /// Starts a role; also one that was given up because it failed too often
    Start {
        /// The role
        role: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// Stops a role; it stays offline until it is started
    Stop {
        /// The role
        role: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// Moves a role to another node
    Move {
        /// The role
        role: String,
        /// The node (default: the best other one)
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        #[command(flatten)]
        patience: Patience,
    },
    /// Lets a resource fail, to see what the cluster does then
    Fail {
        /// The role
        role: String,
        /// The resource of it
        resource: String,
    },
    /// Vouches that nothing of a role runs any more on the node that had it, so that others may start it
    Absolve {
        /// The role
        role: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Removes a role that is offline; what is on its disks stays
    Remove {
        /// The role
        role: String,
    },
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
            Self::Add(add) => add.run(context).await,
            Self::Edit(edit) => edit.run(context).await,
            Self::Start { role, patience } => {
                client.start_role(&role).await?;
                settle::wait(context, &role, Goal::Online, patience).await
            }
            Self::Stop { role, patience } => {
                client.stop_role(&role).await?;
                settle::wait(context, &role, Goal::Offline, patience).await
            }
            Self::Move { role, to, patience } => {
                let before = find(client.cluster().await?, &role)?;
                let wanted = MoveRole {
                    to,
                    post_copy: false,
                };
                client.move_role(&role, &wanted).await?;
                let goal = Goal::Moved {
                    before: before.epoch,
                };
                settle::wait_on(context, (&role, wanted.to.as_deref()), goal, patience).await
            }
            Self::Fail { role, resource } => {
                let what = FailResource { resource };
                let view = client.fail_resource(&role, &what).await?;
                let sentence = format!(
                    "{} of {role} fails now; see what comes of it: sanctum cluster events --follow",
                    what.resource
                );
                context.output.done(&view, &sentence)
            }
            Self::Absolve { role, consent } => absolve(context, &role, consent).await,
            Self::Remove { role } => {
                let view = client.remove_role(&role).await?;
                context.output.done(&view, &format!("role {role} removed"))
            }
        }
    }
}

/// One role of the cluster.
pub(super) fn find(view: ClusterView, name: &str) -> Result<RoleView, Failure> {
    let found = view.roles.into_iter().find(|role| role.name == name);
    found.ok_or_else(|| {
        let problem = Problem::new(Code::NotFound, format!("there is no role {name}"));
        problem
            .next("see those that are there: sanctum cluster role list")
            .into()
    })
}

async fn show(context: &Context, name: &str, definition: bool) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?;
    if definition {
        let text = define::written(&role.role)?;
        return context.output.done(&role.role, text.trim_end());
    }
    if context.output.format == Format::Json {
        return context.output.one(&role, Vec::new());
    }
    output::text(&told(&role))
}

async fn absolve(context: &Context, name: &str, consent: Consent) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?;
    let node = role.node.as_deref().unwrap_or("the node that had it");
    let what = format!(
        "Others may then start {name}. If anything of it still runs on {node}, it runs twice: an \
         address answers from two hosts, and what is on no cluster disk is written by both.\n\
         Switch {node} off, or look at its processes and addresses first."
    );
    if !consent.given(&what, "Does nothing of it run there?")? {
        return super::nothing_done(context);
    }
    let view = context.client.absolve_role(name).await?;
    let sentence = format!("{name} may be started elsewhere");
    context.output.done(&view, &sentence)
}

/// Columns of roles.
pub(super) const HEADER: [&str; 4] = ["role", "state", "node", "why"];

/// A role in these columns.
pub(super) fn row(role: &RoleView) -> Vec<String> {
    vec![
        role.name.clone(),
        role.state.clone(),
        role.node.clone().unwrap_or_default(),
        role.why.clone().unwrap_or_default(),
    ]
}

/// How a role stands.
pub(super) fn mood(role: &RoleView) -> Mood {
    match role.state.as_str() {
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
        ("state", format!("{}{}", role.state, on.unwrap_or_default())),
    ];
    if let Some(why) = &role.why {
        fields.push(("why", why.clone()));
    }
    if role.pending {
        let next = format!("sanctum vm restart {}", role.name);
        let changed = format!("its virtual machine stays as it was until it starts anew: {next}");
        fields.push(("changed", changed));
    }
    fields.extend(define::told_place(text));
    fields.extend(vm::told_machine(text));
    let resources = role.resources.iter().map(|resource| {
        let (state, why) = reached(resource);
        let needs = text.resources.get(&resource.name);
        let needs = needs.map(|resource| define::told_needs(&resource.needs));
        vec![
            resource.name.clone(),
            resource.what.clone(),
            needs.unwrap_or_default(),
            state.to_owned(),
            why.to_owned(),
        ]
    });
    let header = ["resource", "what", "after", "state", "why"];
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
        role            db
        state           failed on a
        why             unit postgresql.service ended
        possible nodes  all
        preferred       none
        priority        medium
        goes back       when somebody moves it

        RESOURCE    WHAT                     AFTER           STATE    WHY
        address     address 10.0.0.50/24     -               offline  -
        postgresql  unit postgresql.service  address, files  failed   ended with code 1
        ");
        let missing = find(well(), "dd").unwrap_err();
        assert_eq!(missing.problem.what, "there is no role dd");
    }
}
