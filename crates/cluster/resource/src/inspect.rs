//! Details of a resource that only its host knows: recent output and the block device.

use std::path::PathBuf;

use cluster::Place;
use cluster::model::Kind;

use crate::tool::Tool;
use crate::{Host, Trouble, limits, log};

impl Host {
    /// The last lines that a resource wrote on this host in this boot, also after it has stopped.
    #[boxed::future]
    pub async fn output(&self, role: &str, resource: &str, kind: &Kind) -> Vec<String> {
        let text = match kind {
            Kind::Unit { unit } => {
                let read = journal(unit).await;
                read.unwrap_or_else(|error| format!("cannot read the journal: {error}"))
            }
            _ => {
                let is_share = matches!(kind, Kind::Share { .. });
                log::tail(&self.0.log_of(role, resource, is_share), 0)
            }
        };
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let last = lines.rev().take(limits::OUTPUT_LINES_MAX);
        let mut lines: Vec<String> = last.map(str::to_owned).collect();
        lines.reverse();
        lines
    }

    /// The block device of a disk resource that runs on this host. The disks of a VM have none.
    #[must_use]
    pub fn block_device(&self, place: &Place) -> Option<PathBuf> {
        let record = self.0.records.get(place)?;
        let is_for_vm = record.orders.disk?.machine;
        record.device.filter(|_| !is_for_vm)
    }
}

async fn journal(unit: &str) -> Result<String, Trouble> {
    let journalctl = Tool::new("journalctl", "systemd")?
        .args(["--boot", "--quiet", "--no-pager", "--output=cat"])
        .arg(format!("--lines={}", limits::OUTPUT_LINES_MAX))
        .arg(format!("--unit={unit}"));
    Ok(journalctl.run(limits::JOURNAL_TIME).await?.out)
}
