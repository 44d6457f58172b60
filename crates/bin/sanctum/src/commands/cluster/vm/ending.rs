//! Ends virtual machines, and starts them again.

use api::machine::{EndMachine, Ending, Then};
use clap::Args;

use super::super::role::settle::{self, Goal, Patience};
use super::selection::Vms;
use crate::cli::Context;
use crate::failure::Failure;

/// A machine to stop.
#[derive(Args, Debug)]
pub(crate) struct Stop {
    #[command(flatten)]
    vms: Vms,
    /// Power off immediately; unsaved data in the guest is lost
    #[arg(long = "force", alias = "now")]
    now: bool,
    /// Shut down the guest even if the VM has a state disk
    #[arg(long = "shutdown", alias = "shut-down", conflicts_with = "now")]
    shut_down: bool,
    #[command(flatten)]
    patience: Patience,
}

/// A machine to start anew.
#[derive(Args, Debug)]
pub(crate) struct Restart {
    #[command(flatten)]
    vms: Vms,
    /// Power off immediately; unsaved data in the guest is lost
    #[arg(long = "force", alias = "now")]
    now: bool,
    #[command(flatten)]
    patience: Patience,
}

impl Stop {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let before = match self.now || self.shut_down {
            true => None,
            false => Some(client.cluster().await?),
        };
        let request = async |vm: &str| {
            if before.is_some() {
                client.machine(vm).await?;
                client.stop_role(vm).await?;
            } else {
                let how = EndMachine {
                    ending: ending(self.now),
                    ..EndMachine::default()
                };
                client.end_machine(vm, &how).await?;
            }
            Ok(())
        };
        let wait = async |vm: &str| match &before {
            Some(before) => settle::stopped(context, before, vm, self.patience).await,
            None => settle::wait(context, vm, Goal::Offline, self.patience).await,
        };
        self.vms.together(context, request, wait).await
    }
}

impl Restart {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        self.vms
            .each(context, async |vm| self.run_one(context, vm).await)
            .await
    }

    async fn run_one(&self, context: &Context, vm: &str) -> Result<(), Failure> {
        let client = &context.client;
        let before = client.machine(vm).await?.epoch;
        let how = EndMachine {
            ending: ending(self.now),
            next: Then::Again,
            to: None,
        };
        client.end_machine(vm, &how).await?;
        settle::wait(context, vm, Goal::Moved { before }, self.patience).await
    }
}

const fn ending(now: bool) -> Ending {
    match now {
        true => Ending::SwitchOff,
        false => Ending::ShutDown,
    }
}
