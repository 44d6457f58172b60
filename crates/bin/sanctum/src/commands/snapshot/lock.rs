//! `sanctum snapshot lock`

use api::snapshot::SnapshotLock;
use clap::Args;
use jiff::Timestamp;

use super::{Name, view};
use crate::cli::Context;
use crate::commands::{capacity, nothing_done};
use crate::failure::Failure;
use crate::prompt::Consent;

/// Arguments of `snapshot lock`.
#[derive(Args, Debug)]
pub(crate) struct Lock {
    #[command(flatten)]
    snapshot: Name,
    /// End of the lock: a duration (12h, 30d, 6mo, 1y), a date (at 00:00 local time) or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = crate::end_time::parse)]
    until: Timestamp,
    #[command(flatten)]
    consent: Consent,
}

impl Lock {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (Name { device, name }, until) = (&self.snapshot, self.until);
        context.client.snapshot(device, name).await?;
        let end = view::local_time(until);
        let what = format!(
            "No user can delete snapshot {name} or device {device} before {end}. This cannot be undone."
        );
        if !self.consent.given(&what, "Lock the snapshot?")? {
            return nothing_done(context);
        }
        let locked = context
            .client
            .lock_snapshot(device, name, &SnapshotLock { until })
            .await?;
        for member in locked.group.iter().filter(|member| *member != device) {
            let other = context.client.snapshot(member, name).await;
            if other.is_ok_and(|other| other.locked_until < Some(Timestamp::now())) {
                let warning = format!(
                    "snapshot {name} of device {member} is in the same group and is not locked"
                );
                capacity::warn(context, Some(&warning));
            }
        }
        context.output.done(
            &locked,
            &format!("snapshot {name} of device {device} locked until {end}"),
        )
    }
}
