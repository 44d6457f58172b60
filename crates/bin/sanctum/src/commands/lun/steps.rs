//! Applies the changes of `sanctum lun create` in order, and undoes them after a failure or Ctrl-C.

use api::config::{AccessRule, Target};
use api::health::DeviceTask;
use api::request::{DeviceRemoval, NewAccount, NewDevice, NewLun, NewRule};
use api::{Code, Problem};
use futures_util::FutureExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::Context;
use crate::commands::settings::expecting;
use crate::failure::Failure;
use crate::progress;

/// One change to the settings.
#[derive(Debug)]
pub(super) enum Step {
    Account(NewAccount),
    Device(Box<NewDevice>),
    /// A new target with its LUN and access rules.
    Target(Box<Target>),
    /// A LUN of an existing target.
    Lun {
        target: String,
        number: u16,
        device: String,
    },
    /// An access rule of an existing target: `new` replaces `old`, or is appended.
    Rule {
        target: String,
        old: Option<Box<AccessRule>>,
        new: Box<AccessRule>,
    },
}

/// Applies all steps or none. Ctrl-C during the last step comes too late and is ignored.
/// Returns the warning of an image that overcommits its file system.
pub(super) async fn apply(context: &Context, steps: &[Step]) -> Result<Option<String>, Failure> {
    let mut warning = None;
    let mut interrupt = signal(SignalKind::interrupt())
        .map_err(|error| Failure::local("cannot install the Ctrl-C handler", &error))?;
    for (done, step) in steps.iter().enumerate() {
        let result = match interrupt.recv().now_or_never() {
            Some(_) => Err(canceled()),
            None => Box::pin(step.apply(context, &mut interrupt)).await,
        };
        let mut failure = match result {
            Ok(new) => {
                warning = warning.or(new);
                continue;
            }
            Err(failure) => failure,
        };
        for step in steps[..done].iter().rev() {
            if let Err(left) = Box::pin(step.undo(context)).await {
                let (object, cause) = (step.object(), left.problem.what);
                failure.problem.details.push(format!(
                    "{object} is left over and must be removed manually: {cause}"
                ));
            }
        }
        return Err(failure);
    }
    Ok(warning)
}

fn canceled() -> Failure {
    let problem = Problem::new(Code::Cancelled, "canceled; the LUN was not created");
    problem.next("run the command again to create it").into()
}

impl Step {
    async fn apply(
        &self,
        context: &Context,
        interrupt: &mut Signal,
    ) -> Result<Option<String>, Failure> {
        let client = &context.client;
        match self {
            Self::Account(account) => _ = client.add_account(account).await?,
            Self::Device(device) => {
                let DeviceTask { mut task, warning } = client.add_device(device).await?;
                // `follow` sees only a Ctrl-C that comes after this point.
                let is_interrupted = interrupt.recv().now_or_never().is_some();
                if is_interrupted {
                    task = client.cancel_task(task.id).await?;
                }
                progress::follow(client, task).await?;
                if is_interrupted {
                    self.undo(context).await?;
                    return Err(canceled());
                }
                return Ok(warning);
            }
            Self::Target(target) => _ = client.add_target(target).await?,
            Self::Lun {
                target,
                number,
                device,
            } => {
                let lun = NewLun {
                    device: device.clone(),
                    number: Some(*number),
                    read_only: false,
                };
                client.add_lun(target, &lun).await?;
            }
            Self::Rule {
                target,
                old: Some(old),
                new,
            } => replace(context, target, old, Some(new)).await?,
            Self::Rule {
                target,
                old: None,
                new,
            } => {
                let rule = AccessRule::clone(new);
                client
                    .add_rule(
                        target,
                        &NewRule {
                            position: None,
                            rule,
                        },
                    )
                    .await?;
            }
        }
        Ok(None)
    }

    async fn undo(&self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Account(account) => _ = client.remove_account(&account.user).await?,
            // The service never overwrites a file, so this file is the one that the step created.
            Self::Device(device) => {
                _ = client
                    .remove_device(&device.name, &DeviceRemoval { delete_file: true })
                    .await?
            }
            Self::Target(target) => _ = client.remove_target(&target.name).await?,
            Self::Lun { target, number, .. } => _ = client.remove_lun(target, *number).await?,
            Self::Rule { target, old, new } => {
                replace(context, target, new, old.as_deref()).await?
            }
        }
        Ok(())
    }

    fn object(&self) -> String {
        match self {
            Self::Account(account) => format!("CHAP account {}", account.user),
            Self::Device(device) => format!("device {}", device.name),
            Self::Target(target) => format!("target {}", target.name),
            Self::Lun { target, number, .. } => format!("LUN {number} of {target}"),
            Self::Rule { target, new, .. } => {
                format!("the new LUN in the access rule \"{new}\" of {target}")
            }
        }
    }
}

/// Replaces or removes a rule. It is found by its content, because another user may have moved it.
async fn replace(
    context: &Context,
    target: &str,
    from: &AccessRule,
    to: Option<&AccessRule>,
) -> Result<(), Failure> {
    let client = expecting(context, Some(context.client.status().await?.generation));
    let rules = client.rules(target).await?;
    let Some(found) = rules.iter().find(|view| view.rule == *from) else {
        let what = format!("the access rules of {target} were changed concurrently");
        return Err(Problem::new(Code::GenerationConflict, what)
            .next("run the command again")
            .into());
    };
    match to {
        Some(rule) => client.set_rule(target, found.position, rule).await?,
        None => client.remove_rule(target, found.position).await?,
    };
    Ok(())
}
