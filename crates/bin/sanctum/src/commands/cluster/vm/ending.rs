//! Ends virtual machines, and starts them again.

use api::machine::{EndMachine, Ending, Then};
use clap::Args;

use super::super::role::settle::{self, Goal, Patience};
use crate::cli::Context;
use crate::failure::Failure;

/// A machine to stop.
#[derive(Args, Debug)]
pub(crate) struct Stop {
    /// VM name
    vm: String,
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
    /// VM name
    vm: String,
    /// Power off immediately; unsaved data in the guest is lost
    #[arg(long = "force", alias = "now")]
    now: bool,
    #[command(flatten)]
    patience: Patience,
}

impl Stop {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, vm) = (&context.client, &self.vm);
        if self.now || self.shut_down {
            let how = EndMachine {
                ending: ending(self.now),
                ..EndMachine::default()
            };
            client.end_machine(vm, &how).await?;
            settle::wait(context, vm, Goal::Offline, self.patience).await
        } else {
            client.machine(vm).await?;
            settle::stop(context, vm, self.patience).await
        }
    }
}

impl Restart {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, vm) = (&context.client, &self.vm);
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
