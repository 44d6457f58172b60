//! Copies a disk of a running VM and switches to the copy. The state is in QEMU, so each step can be repeated.

use cluster::machine::Bus;
use cluster::model::Epoch;
use qmp::command::{Node, Stop};
use qmp::device::{
    BlockJob, CancelJob, CompleteJob, DeleteNode, FinalizeJob, QueryBlockJobs, QueryDrives,
    SetJobSpeed, StartMirror, Yank,
};
use qmp::job::{AddNode, Dismiss};
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::disk_path::{delete_unused_children, use_nbd};
use crate::hotplug::{ignore_refusal, nodes_of};
use crate::setup::devices::disk_node;
use crate::setup::node_name;
use crate::{Monitor, MonitorError, Served, limits};

/// The state of a mirror.
#[derive(Debug)]
pub enum Status {
    /// Bytes copied, and bytes in all.
    Copying(u64, u64),
    /// The guest is paused, and both copies are identical and flushed.
    Identical,
    /// The copy is unusable, for this reason.
    Failed(String),
}

/// The mirror job of one disk move.
#[derive(Debug)]
pub struct Mirror {
    number: u8,
    /// Name of the target node.
    target: String,
    /// Name of the NBD node below the target.
    connection: String,
    job: String,
}

impl Mirror {
    /// The mirror of a drive, for the device change with this epoch.
    #[must_use]
    pub fn new(number: u8, epoch: Epoch) -> Self {
        Self {
            number,
            target: format!("{}-{epoch}", node_name(number)),
            connection: format!("nbd{epoch}"),
            job: format!("move{epoch}"),
        }
    }

    async fn job(&self, monitor: &mut Monitor) -> Result<Option<BlockJob>, MonitorError> {
        let jobs = monitor.ask(&QueryBlockJobs {}).await?;
        Ok(jobs.into_iter().find(|job| job.device == self.job))
    }

    /// Starts the job unless it exists. `speed` is in bytes per second, or 0.
    #[boxed::future]
    pub async fn start(
        &self,
        monitor: &mut Monitor,
        from: &Served,
        to: &Served,
        speed: u64,
    ) -> Result<(), MonitorError> {
        if self.job(monitor).await?.is_some() {
            return Ok(());
        }
        self.delete_node(monitor, true).await?;
        use_nbd(monitor, self.number, from).await?;
        let source = nodes_of(monitor, self.number)
            .await?
            .pop()
            .unwrap_or_default();
        let mut node = disk_node(&self.target, Bus::Virtio, to);
        node["file"]["node-name"] = self.connection.as_str().into();
        // A third-party array may not report its holes.
        node["detect-zeroes"] = "unmap".into();
        monitor.ask(&AddNode(node)).await?;
        let start = StartMirror {
            job_id: self.job.clone(),
            device: source.node_name,
            target: self.target.clone(),
            sync: "full",
            copy_mode: "write-blocking",
            speed,
            auto_finalize: false,
            auto_dismiss: false,
        };
        monitor.ask(&start).await.map(drop)
    }

    /// Reports the state. Once the copy has caught up, pauses the guest and completes the copy.
    #[boxed::future]
    pub async fn advance(&self, monitor: &mut Monitor) -> Result<Status, MonitorError> {
        let steps = async {
            let mut is_completing = false;
            loop {
                let job = self.job(monitor).await?.unwrap_or_default();
                match (job.status.as_str(), job.error) {
                    (_, Some(error)) => return Ok(Status::Failed(error)),
                    ("" | "concluded", _) => {
                        return Ok(Status::Failed("QEMU ended the job".to_owned()));
                    }
                    ("pending", _) => return Ok(Status::Identical),
                    _ if is_completing => {
                        monitor
                            .event(Instant::now() + limits::POLL_INTERVAL)
                            .await?
                    }
                    ("ready", _) => {
                        monitor
                            .ask(&SetJobSpeed {
                                device: self.job.clone(),
                                speed: 0,
                            })
                            .await?;
                        monitor.ask(&Stop {}).await?;
                        monitor
                            .ask(&CompleteJob {
                                id: self.job.clone(),
                            })
                            .await?;
                        is_completing = true;
                    }
                    _ => return Ok(Status::Copying(job.offset, job.len)),
                }
            }
        };
        bounded(steps).await
    }

    /// Switches the drive to an identical copy, and returns whether the drive uses the copy.
    #[boxed::future]
    pub async fn switch(&self, monitor: &mut Monitor) -> Result<bool, MonitorError> {
        self.end(
            monitor,
            &FinalizeJob {
                id: self.job.clone(),
            },
        )
        .await?;
        let drives = monitor.ask(&QueryDrives {}).await?;
        Ok(drives
            .into_iter()
            .filter_map(|drive| drive.inserted)
            .any(|node| node.node_name == self.target))
    }

    /// Ends the job without a switch, even if the target does not respond.
    #[boxed::future]
    pub async fn cancel(&self, monitor: &mut Monitor) -> Result<(), MonitorError> {
        let instances = vec![json!({"type": "block-node", "node-name": self.connection})];
        ignore_refusal(monitor.ask(&Yank { instances }).await)?;
        self.end(
            monitor,
            &CancelJob {
                id: self.job.clone(),
            },
        )
        .await
    }

    /// Closes the target or else the source, while no job runs.
    #[boxed::future]
    pub async fn delete_node(
        &self,
        monitor: &mut Monitor,
        target: bool,
    ) -> Result<(), MonitorError> {
        for Node { node_name, .. } in nodes_of(monitor, self.number).await? {
            if (node_name == self.target) == target {
                monitor.ask(&DeleteNode { node_name }).await?;
            }
        }
        delete_unused_children(monitor).await
    }

    async fn end(
        &self,
        monitor: &mut Monitor,
        command: &impl qmp::Command,
    ) -> Result<(), MonitorError> {
        let steps = async {
            while let Some(job) = self.job(monitor).await? {
                if job.status == "concluded" {
                    return monitor.ask(&Dismiss { id: job.device }).await.map(drop);
                }
                ignore_refusal(monitor.ask(command).await)?;
                monitor
                    .event(Instant::now() + limits::POLL_INTERVAL)
                    .await?;
            }
            Ok(())
        };
        bounded(steps).await
    }
}

async fn bounded<T>(
    steps: impl Future<Output = Result<T, MonitorError>>,
) -> Result<T, MonitorError> {
    let bound = limits::SWITCH_TIME;
    timeout(bound, steps)
        .await
        .map_err(|_| MonitorError::Silent {
            what: "disk move",
            bound,
        })?
}
