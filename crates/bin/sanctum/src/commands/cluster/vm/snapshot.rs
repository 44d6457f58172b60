//! `sanctum vm snapshot` and `sanctum snapshot vm-definition`.

use api::cluster::RoleText;
use api::machine::NewVmSnapshot;
use api::{Code, Problem};
use clap::Args;

use super::file;
use super::selection::Vms;
use crate::cli::Context;
use crate::commands::nothing_done;
use crate::commands::snapshot::{confirm, copy_cost};
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

/// Arguments of `vm snapshot`.
#[derive(Args, Debug)]
pub(crate) struct Snapshot {
    /// VM name, several names with commas, or tag:NAME
    vm: String,
    /// Snapshot name: letters, digits, "-", "_" and "."; spaces become "-"
    #[arg(value_parser = crate::commands::snapshot::name())]
    name: String,
    #[command(flatten)]
    consent: Consent,
}

impl Snapshot {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        Vms::of(&self.vm)
            .with_templates()
            .each(context, async |vm| self.run_one(context, vm).await)
            .await
    }

    async fn run_one(&self, context: &Context, vm: &str) -> Result<(), Failure> {
        let client = &context.client;
        // `vm snapshot list web`, unless a VM has the name `list`.
        if matches!(vm, "list" | "ls")
            && client
                .cluster()
                .await?
                .roles
                .iter()
                .all(|role| role.name != vm)
        {
            return super::backups::list_snapshots(
                context,
                &client.vm_snapshots(&self.name).await?,
            );
        }
        san_config::snapshot::check_name(&self.name)
            .map_err(|why| Problem::new(Code::InvalidRequest, why))?;
        // Only the snapshots in pools can be listed. The SAN checks the name in any case.
        let existing = client.vm_snapshots(vm).await.unwrap_or_default();
        if existing
            .iter()
            .any(|one| one.name == self.name && one.problem.is_none())
        {
            let what = format!("VM {} already has a snapshot {}", vm, self.name);
            return Err(Problem::new(Code::AlreadyExists, what)
                .next("choose another name")
                .into());
        }
        let estimates = client.vm_snapshot_estimate(vm).await?;
        let costs: Vec<_> = estimates.iter().filter_map(copy_cost).collect();
        if !confirm(context, self.consent, &costs)? {
            return nothing_done(context);
        }
        let new = NewVmSnapshot {
            name: self.name.clone(),
        };
        progress::report(context, client.add_vm_snapshot(vm, &new)).await
    }
}

/// Prints the definition that is stored with a snapshot, as a VM file.
pub(crate) async fn definition(context: &Context, device: &str, name: &str) -> Result<(), Failure> {
    let snapshot = context.client.snapshot(device, name).await?;
    let json = snapshot.labels.vm_definition.ok_or_else(|| {
        let what = format!("snapshot {name} of device {device} has no VM definition");
        Problem::new(Code::NotFound, what)
            .next("take snapshots of a VM with `sanctum vm snapshot` on a node")
    })?;
    let role: RoleText = serde_json::from_str(&json)
        .map_err(|error| Failure::local("cannot read the VM definition", &error.into()))?;
    context
        .output
        .done(&role, file::shortest(&role)?.trim_end())
}
