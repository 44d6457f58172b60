//! Tracks the creation of a cluster, and keeps its report in the data directory.

use std::path::PathBuf;
use std::sync::Arc;

use api::cluster::{ProcessReport, ProcessStep};
use api::creation::Creation;
use api::{Problem, Result, problem};
use cluster_ops::{ClusterHost, Progress, Step};
use parking_lot::Mutex;

/// The latest creation since the service started. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tracker(Arc<Mutex<Creation>>);

impl Tracker {
    /// Starts tracking. Only one creation runs at a time.
    pub fn begin(&self, name: &str) -> Result<Progress> {
        let mut latest = self.0.lock();
        if latest.current_step.is_some() {
            return Err(problem!(
                Refused,
                "cluster {} is already being created on this host",
                latest.name
            )
            .next("wait, then check `sanctum cluster status`"));
        }
        *latest = Creation {
            name: name.to_owned(),
            current_step: Some("contact the other hosts".to_owned()),
            ..Creation::default()
        };
        let (finished, started) = (self.clone(), self.clone());
        let progress =
            Progress::new(move |step| finished.0.lock().report.steps.push(step_view(step)));
        Ok(progress.on_start(move |what| started.0.lock().current_step = Some(what.to_owned())))
    }

    /// Ends a creation that made no cluster.
    pub fn fail(&self, problem: &Problem) {
        let mut latest = self.0.lock();
        latest.current_step = None;
        latest.problem = Some(problem.clone());
    }

    /// Ends a creation and stores its report.
    #[boxed::future]
    pub async fn finish(&self, host: &ClusterHost, report: &ProcessReport) {
        let json = {
            let mut latest = self.0.lock();
            latest.current_step = None;
            latest.id = cluster_id(host);
            latest.report.clone_from(report);
            serde_json::to_vec(&*latest).unwrap_or_default()
        };
        let file = file(host);
        if let Ok(Err(error)) = tasks::blocking(move || atomic_file::write(&file, &json)).await {
            tracing::warn!(%error, "cannot store the report of the cluster's creation");
        }
    }

    /// The creation that is running, that has just failed, or that made the host's cluster.
    #[boxed::future]
    pub async fn current(&self, host: &ClusterHost) -> Option<Creation> {
        let latest = self.0.lock().clone();
        let id = cluster_id(host);
        let has_ended = latest.id.is_some() || latest.problem.is_some();
        if latest.current_step.is_some() || has_ended && latest.id == id {
            return Some(latest);
        }
        let (id, file) = (id?, file(host));
        let json = tasks::blocking(move || std::fs::read(file))
            .await
            .ok()?
            .ok()?;
        let stored: Creation = serde_json::from_slice(&json).ok()?;
        (stored.id == Some(id)).then_some(stored)
    }
}

fn cluster_id(host: &ClusterHost) -> Option<String> {
    host.node().map(|node| node.cluster().to_owned())
}

fn file(host: &ClusterHost) -> PathBuf {
    host.options()
        .directory
        .with_file_name("cluster-creation.json")
}

/// A step of a workflow as the API shows it.
pub fn step_view(step: &Step) -> ProcessStep {
    ProcessStep {
        what: step.what.clone(),
        detail: step.detail.clone(),
        milliseconds: u64::try_from(step.duration.as_millis()).unwrap_or(u64::MAX),
        failed: step.failed,
    }
}
