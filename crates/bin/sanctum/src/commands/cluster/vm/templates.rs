//! `sanctum vm template` and `sanctum vm clone`.

use api::machine::{NewVmClone, VmTemplate};
use api::{Code, Problem};
use clap::{Args, Subcommand};

use super::super::role::settle::{self, Goal, Patience};
use super::cloud_init::CloudInitOptions;
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::Format;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make a stopped VM a template, which can be cloned but not started
    #[command(
        after_help = "Examples:\n  sanctum vm template debian\n  sanctum vm template debian --undo"
    )]
    Template {
        /// VM name
        vm: String,
        /// Make the template a VM again
        #[arg(long)]
        undo: bool,
    },
    /// Clone a template, or a stopped or running VM; a clone has its own disks, UUID, MAC addresses and TPM
    #[command(
        after_help = "Examples:\n  sanctum vm clone debian web1 web2 --ssh-key id_ed25519.pub --start"
    )]
    Clone(Box<CloneVm>),
}

#[derive(Args, Debug)]
pub(crate) struct CloneVm {
    /// Template or VM
    source: String,
    /// Names of the clones
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Number of vCPUs (default: as the source)
    #[arg(long, value_name = "COUNT")]
    cpus: Option<u16>,
    /// Memory size, such as 8G (default: as the source)
    #[arg(long, value_name = "SIZE", value_parser = user_text::size::mebibytes)]
    memory: Option<u32>,
    /// Enlarge the first disk to this size, such as 40G
    #[arg(long, value_name = "SIZE", value_parser = user_text::size::positive)]
    disk_size: Option<u64>,
    /// Leave the cables of all NICs unplugged, so that the guest cannot conflict with its original
    #[arg(long)]
    disconnected: bool,
    /// Start the clones
    #[arg(long)]
    start: bool,
    #[command(flatten)]
    timeout: Patience,
    #[command(flatten)]
    cloud_init: CloudInitOptions,
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Template { vm, undo } => {
                let view = context
                    .client
                    .set_vm_template(&vm, &VmTemplate { template: !undo })
                    .await?;
                let sentence = match undo {
                    true => format!("{vm} is a VM again"),
                    false => format!("{vm} is a template\nnext: sanctum vm clone {vm} NAME"),
                };
                context.output.done(&view, &sentence)
            }
            Self::Clone(clone) => clone.run(context).await,
        }
    }
}

impl CloneVm {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, cloud_init) = (&context.client, self.cloud_init.read()?);
        if self.names.len() > 1
            && cloud_init
                .as_ref()
                .is_some_and(|config| config.hostname.is_some() || config.address.is_some())
        {
            return Err(Failure::usage(
                "several clones cannot have the same `--hostname` or `--ip`",
                "create one clone at a time",
            ));
        }
        client.machine(&self.source).await?;
        let mut taken = std::collections::BTreeSet::from_iter(
            client
                .cluster()
                .await?
                .roles
                .into_iter()
                .map(|role| role.name),
        );
        if let Some(name) = self
            .names
            .iter()
            .find(|name| !taken.insert((*name).clone()))
        {
            return Err(Problem::new(
                Code::AlreadyExists,
                format!("the name {name} is already in use or listed twice"),
            )
            .next("choose another name")
            .into());
        }
        let (is_json, mut tasks) = (context.output.format == Format::Json, Vec::new());
        for name in &self.names {
            let new = NewVmClone {
                name: name.clone(),
                start: self.start,
                processors: self.cpus,
                memory: self.memory,
                disk_size: self.disk_size,
                disconnected: self.disconnected,
                cloud_init: cloud_init.clone(),
            };
            let task = client.clone_vm(&self.source, &new).await?;
            match is_json {
                true => tasks.push(progress::follow(client, task).await?),
                false => progress::report_task(context, task).await?,
            }
        }
        if is_json {
            return context.output.done(&tasks, "");
        }
        for name in self.names.iter().filter(|_| self.start) {
            settle::wait(context, name, Goal::Online, self.timeout).await?;
        }
        Ok(())
    }
}
