//! What a role is made of: from flags, a file, or an editor.

mod draft;
mod parts;
mod place;

use std::path::{Path, PathBuf};

use api::cluster::{ClusterView, NewRole, RoleText};
use api::{ClientError, Code, Problem};
use clap::Args;

use super::super::file::{self, Definition};
use super::super::vm::machine_of;
use super::find;
use super::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::{limits, prompt};
use draft::Draft;
use parts::Parts;
pub(crate) use place::Place;
pub(in super::super) use place::told as told_place;

/// A role to add.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Role name
    role: String,
    /// Read the definition from a role file (docs/reference/role-files.md) instead of the options below; `-` is
    /// standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["Parts", "Place"])]
    file: Option<PathBuf>,
    /// Do not start the role
    #[arg(long)]
    offline: bool,
    /// Leave this resource and its dependents stopped until `sanctum cluster resource start`; repeatable
    #[arg(long, value_name = "RESOURCE")]
    stopped: Vec<String>,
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
    /// Role name
    role: String,
    /// Replace the definition with this file (docs/reference/role-files.md); `-` is standard input (default: open
    /// $VISUAL or $EDITOR)
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Add {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let role = match &self.file {
            Some(file) => Definition::load(file)?.role(None)?,
            None => {
                let mut role = self.parts.role()?;
                self.place.put(&mut role);
                role
            }
        };
        if let Some(unknown) = self
            .stopped
            .iter()
            .find(|name| !role.resources.contains_key(*name))
        {
            let names: Vec<&str> = role.resources.keys().map(String::as_str).collect();
            return Err(Failure::usage(
                format!(
                    "cannot create role {}: it has no resource {unknown}",
                    self.role
                ),
                format!("give --stopped one of: {}", names.join(", ")),
            ));
        }
        let new = NewRole {
            name: self.role,
            role,
            offline: self.offline,
            stopped: self.stopped,
        };
        let view = context.client.add_role(&new).await?;
        if new.offline {
            let name = &new.name;
            let sentence = format!("role {name} created\nnext: sanctum cluster role start {name}");
            return context.output.done(&view, &sentence);
        }
        if view.stopped {
            let sentence = format!(
                "role {} created; the cluster is stopped\nnext: sanctum cluster start",
                new.name
            );
            return context.output.done(&view, &sentence);
        }
        settle::wait(context, &new.name, Goal::Online, self.patience).await
    }
}

impl Edit {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        edit(context, "role", &self.role, self.file.as_deref()).await
    }
}

/// What messages call a role that must have a VM.
pub(in super::super) const VM: &str = "VM";

/// Replaces the definition of a role from a file, or from an editor. `noun` is "role" or [`VM`].
pub(in super::super) async fn edit(
    context: &Context,
    noun: &str,
    name: &str,
    file: Option<&Path>,
) -> Result<(), Failure> {
    let Some(file) = file else {
        return in_editor(context, noun, name).await;
    };
    let definition = Definition::load(file)?;
    let present = match definition.is_vm() {
        true => Some(find(context.client.cluster().await?, name)?.role),
        false => None,
    };
    let role = read(&definition, noun, present.as_ref())?;
    let view = context.client.set_role(name, &role).await?;
    context.output.done(&view, &told_change(&view, noun, name))
}

/// Reads the new definition of a role, and refuses one that would remove the VM from a [`VM`].
fn read(
    definition: &Definition,
    noun: &str,
    present: Option<&RoleText>,
) -> Result<RoleText, Failure> {
    let role = definition.role(present)?;
    if noun == VM && machine_of(&role).is_none() {
        return Err(Failure::usage(
            "the definition does not describe a VM; nothing was changed",
            "add at least one [[disks]] table (see docs/reference/role-files.md)",
        ));
    }
    Ok(role)
}

/// What is said of a role that was changed.
fn told_change(view: &ClusterView, noun: &str, name: &str) -> String {
    let mut roles = view.roles.iter();
    match roles.any(|role| role.name == name && role.pending) {
        true => format!(
            "{noun} {name} changed; the new hardware applies at the next start\nnext: sanctum vm restart {name}"
        ),
        false => format!("{noun} {name} changed"),
    }
}

/// Lets a person change it in an editor. What is refused can be edited again.
async fn in_editor(context: &Context, noun: &str, name: &str) -> Result<(), Failure> {
    let role = find(context.client.cluster().await?, name)?.role;
    let draft = Draft::new(file::shortest(&role)?)?;
    while let Some(text) = draft.edited()? {
        let definition = Definition::new("the edited text", text);
        let refused = match read(&definition, noun, Some(&role)) {
            Ok(changed) => match set(context, name, &role, &changed).await {
                Ok(view) => return context.output.done(&view, &told_change(&view, noun, name)),
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };
        eprint!("{}", refused.render(Format::Table, output::color()));
        if !prompt::yes_or_no("Edit again?")? {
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
    let version = seen.version;
    if find(seen, name)?.role != *before {
        let what = format!("cannot save role {name}: it was changed while you were editing");
        let problem = Problem::new(Code::Refused, what);
        let next = "copy your changes, then run the edit command again";
        return Err(problem.next(next).into());
    }
    let client = crate::commands::settings::expecting(context, Some(version));
    Ok(client.set_role(name, to).await?)
}

/// Changes a role with `put`, and starts over if the cluster was changed meanwhile.
pub(in super::super) async fn update(
    context: &Context,
    noun: &str,
    name: &str,
    put: impl Fn(&mut RoleText) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut left = limits::EDIT_TRIES;
    loop {
        let seen = context.client.cluster().await?;
        let version = seen.version;
        let before = find(seen, name)?.role;
        let mut wanted = before.clone();
        put(&mut wanted)?;
        if wanted == before {
            let sentence = format!("{noun} {name} already has these settings; nothing was changed");
            return context.output.done(&before, &sentence);
        }
        left -= 1;
        let client = crate::commands::settings::expecting(context, Some(version));
        match client.set_role(name, &wanted).await {
            Err(ClientError::Problem(problem))
                if left > 0 && problem.code == Code::GenerationConflict => {}
            changed => {
                let view = changed?;
                let sentence = told_change(&view, noun, name);
                return context.output.done(&find(view, name)?, &sentence);
            }
        }
    }
}

/// What a resource starts after: `address, files or cache`.
pub(super) fn told_needs(needs: &[Vec<String>]) -> String {
    let each: Vec<String> = needs.iter().map(|any| any.join(" or ")).collect();
    each.join(", ")
}
