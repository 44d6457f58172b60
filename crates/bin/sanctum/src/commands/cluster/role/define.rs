//! What a role is made of: from flags, a file, or an editor.

mod draft;
mod parts;
mod place;
mod text;

use std::path::{Path, PathBuf};

use api::cluster::{ClusterView, NewRole, RoleText};
use api::request::Change;
use api::{Code, Problem};
use clap::Args;

use super::find;
use super::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::{input, limits, prompt};
use draft::Draft;
use parts::Parts;
pub(in super::super) use place::{Place, told as told_place};
use text::read_role;
pub(super) use text::written;

/// A role to add.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Its name
    role: String,
    /// All of it from a file, in place of the flags below; `-` reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Parts", "Place"])]
    file: Option<PathBuf>,
    /// Only adds it; `role start` starts it
    #[arg(long)]
    offline: bool,
    #[command(flatten)]
    patience: Patience,
    #[command(flatten)]
    parts: Parts,
    #[command(flatten)]
    place: Place,
}

/// A role to change.
#[derive(Args, Debug)]
pub(crate) struct Edit {
    /// The role
    role: String,
    /// What it is to be; `-` reads standard input (default: asks in an editor)
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Add {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let role = match &self.file {
            Some(file) => from_file(file)?,
            None => {
                let mut role = self.parts.role()?;
                self.place.put(&mut role);
                role
            }
        };
        let new = NewRole {
            name: self.role,
            role,
            offline: self.offline,
        };
        let view = context.client.add_role(&new).await?;
        if new.offline {
            let name = &new.name;
            let sentence = format!("role {name} added\nnext: sanctum cluster role start {name}");
            return context.output.done(&view, &sentence);
        }
        settle::wait(context, &new.name, Goal::Online, self.patience).await
    }
}

impl Edit {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let name = &self.role;
        let Some(file) = &self.file else {
            return in_editor(context, name).await;
        };
        let view = context.client.set_role(name, &from_file(file)?).await?;
        context.output.done(&view, &told_change(&view, name))
    }
}

/// What is said of a role that was changed.
fn told_change(view: &ClusterView, name: &str) -> String {
    let mut roles = view.roles.iter();
    match roles.any(|role| role.name == name && role.pending) {
        true => format!(
            "role {name} changed; its virtual machine stays as it is until it starts anew\nnext: sanctum vm restart {name}"
        ),
        false => format!("role {name} changed"),
    }
}

/// Lets a person change it in an editor. What is refused can be edited again.
async fn in_editor(context: &Context, name: &str) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?.role;
    let draft = Draft::new(written(&role)?)?;
    while let Some(text) = draft.edited()? {
        let refused = match read_role(&text) {
            Ok(changed) => match set(context, name, &role, &changed).await {
                Ok(view) => return context.output.done(&view, &told_change(&view, name)),
                Err(failure) => failure,
            },
            Err(problem) => Failure::from(problem),
        };
        eprint!("{}", refused.render(Format::Table, output::color()));
        if !prompt::yes_or_no("Edit it again?")? {
            break;
        }
    }
    super::super::nothing_done(context)
}

/// Changes a role that is still what somebody began with.
async fn set(
    context: &Context,
    name: &str,
    before: &RoleText,
    to: &RoleText,
) -> Result<ClusterView, Failure> {
    let seen = context.client.cluster().await?;
    // Refused where somebody is faster than the next request.
    let change = Change {
        expect: Some(seen.version),
        ..context.client.carried_change().clone()
    };
    if find(seen, name)?.role != *before {
        let what = format!("somebody else has changed the role {name} meanwhile");
        let problem = Problem::new(Code::Refused, what);
        let next = format!("keep what you wrote, and begin anew: sanctum cluster role edit {name}");
        return Err(problem.next(next).into());
    }
    let client = context.client.clone().with_change(change);
    Ok(client.set_role(name, to).await?)
}

/// Reads a role that was written as a file.
pub(in super::super) fn from_file(file: &Path) -> Result<RoleText, Failure> {
    let from = file.display().to_string();
    let text = input::text(file, limits::ROLE_BYTES_MAX)?;
    read_role(&text).map_err(|problem| {
        let mut failure = Failure::usage(format!("{from} holds no role"), problem.next_step);
        failure.problem.details = problem.details;
        failure
    })
}

/// What a resource starts after: `address, files or cache`.
pub(super) fn told_needs(needs: &[Vec<String>]) -> String {
    let each: Vec<String> = needs.iter().map(|any| any.join(" or ")).collect();
    each.join(", ")
}
