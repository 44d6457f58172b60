//! Checks and confirmation before LUNs are taken away from their initiators.

use api::config::Lun;
use api::view::TargetView;
use api::{Code, Problem};
use clap::Args;

use crate::cli::Context;
use crate::commands::count;
use crate::failure::Failure;
use crate::prompt::Consent;

/// Options of the commands that remove LUNs.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct LunRemoval {
    /// Proceed even if a failover cluster uses a LUN
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

impl LunRemoval {
    /// Whether to remove `luns` of `target`. Asks `question` on a terminal.
    pub(super) async fn confirm(
        self,
        context: &Context,
        target: &TargetView,
        luns: &[Lun],
        question: &str,
    ) -> Result<bool, Failure> {
        let name = &target.target.name;
        if !self.force && !luns.is_empty() {
            let devices = context.client.devices().await?;
            let live = devices.iter().filter_map(|device| device.live.as_ref());
            let mut clustered = live.filter(|live| live.cluster.is_some());
            let used = clustered.find_map(|live| luns.iter().find(|lun| lun.device == live.name));
            if let Some(Lun { number, device, .. }) = used {
                let what = format!(
                    "cannot remove LUN {number} of {name} (device {device}): a failover cluster uses it"
                );
                let next = format!(
                    "run `sanctum cluster disk remove` on a node, then `sanctum device release {device}` here; or add --force"
                );
                return Err(Problem::new(Code::InUse, what).next(next).into());
            }
        }
        let sessions = count(target.sessions, "session");
        let mut lines = vec![format!("Target {name} has {sessions}.")];
        lines.extend(luns.iter().map(|Lun { number, device, .. }| {
            format!("Initiators will lose LUN {number}. Its device {device} keeps its data.")
        }));
        self.consent.unless_declined(&lines.join("\n"), question)
    }
}
