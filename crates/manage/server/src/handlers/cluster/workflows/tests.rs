//! Runs the creation, destruction and restore of a one-node cluster under the step driver.

use std::net::{SocketAddr, UdpSocket};

use api::task::Task;
use changes::testing::{Faults, by};
use cluster::Command;
use cluster::model::Wish;
use cluster_ops::members::look;
use cluster_ops::restore::{Restore, restore};
use cluster_ops::{ClusterHost, HostOptions};
use node::node::ClusterBackup;
use serde_json::{from_value, json};
use step_driver::{Fault, Scenario, Steps, check};
use tasks::Tasks;
use tempfile::TempDir;

use super::*;

enum Workflow {
    Create,
    Destroy,
    Restore(Box<ClusterBackup>),
}

impl Scenario for Workflow {
    type Site = (TempDir, SocketAddr);
    type Service = App;
    const FAULTS: &[Fault] = &[Fault::Fail, Fault::Interrupt];
    const SIMULATES_TIME: bool = false;

    async fn prepare(&self) -> Self::Site {
        let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr();
        let site = (tempfile::tempdir().unwrap(), address.unwrap());
        if matches!(self, Self::Destroy) {
            let (app, _) = self.boot(&site, Steps::default()).await;
            Self::Create.start(&app).await.unwrap();
            self.stop(app).await;
        }
        site
    }

    async fn boot(&self, (directory, address): &Self::Site, steps: Steps) -> (App, Tasks) {
        let admin = changes::testing::serving(directory.path()).await;
        admin.inject(Faults(Box::new(move |name| {
            let steps = steps.clone();
            Box::pin(async move { steps.run(name, || async {}).await.is_some() })
        })));
        let options = HostOptions {
            data_dir: directory.path().to_owned(),
            run_dir: directory.path().join("run"),
            name: "node1".to_owned(),
            listen: vec![*address],
        };
        let host = ClusterHost::open(options, tokio::runtime::Handle::current());
        let app = App::new(admin, host.await.unwrap(), std::sync::Arc::default());
        app.resume_tasks();
        (app.clone(), app.tasks().clone())
    }

    async fn start(&self, app: &App) -> Result<Option<Task>> {
        match (self, app.cluster().node()) {
            (Self::Create, _) => {
                let new = from_value(json!({"name": "blue"})).unwrap();
                create(app.clone(), by(), new).await?
            }
            (Self::Destroy, node) => {
                drop(node);
                destroy(app.clone(), by(), Removal { force: false }).await?
            }
            // The manual's step after an interrupted restore.
            (Self::Restore(_), Some(node)) => {
                let start = Command::WishCluster { wish: Wish::Online };
                node.member().ask(start).await.unwrap();
                return Ok(None);
            }
            (Self::Restore(backup), None) => {
                let wanted = Restore {
                    backup: ClusterBackup::clone(backup),
                    age_seconds: 0,
                    node_tokens: Vec::new(),
                    witness_token: None,
                    force: false,
                };
                let work = |mut progress| async move {
                    restore(app.cluster(), wanted, &mut progress).await?;
                    Ok((progress, "blue".to_owned(), "restored".to_owned()))
                };
                run(app, &by(), change(app, &by(), "restore"), work).await?
            }
        };
        Ok(app.tasks().list().pop())
    }

    async fn observe(&self, app: &App) -> String {
        let Some(node) = app.cluster().node() else {
            return format!("{:?}", app.cluster().needs_membership());
        };
        let mut voter = node.member().voter().watch();
        let leads = voter.wait_for(|now| now.leads());
        drop(
            tokio::time::timeout(std::time::Duration::from_secs(60), leads)
                .await
                .unwrap(),
        );
        node.member().voter().read().await.unwrap();
        look(&node, |it| {
            format!(
                "{} with {} node, stopped: {}",
                it.settings.name,
                it.nodes.len(),
                it.stopped
            )
        })
    }

    async fn stop(&self, app: App) {
        app.cluster().stop().await;
        app.san().shutdown().await.unwrap();
    }

    fn is_unfinished(&self, state: &str) -> bool {
        matches!(self, Self::Restore(_)) && state == "blue with 1 node, stopped: true"
    }
}

#[test]
fn create_a_cluster() {
    check(&Workflow::Create);
}

#[test]
fn a_node_does_not_run_on_the_runtime_of_the_request_that_started_it() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (cluster, flow) = (runtime(), Workflow::Create);
    let site = cluster.block_on(flow.prepare());
    let (app, _) = cluster.block_on(flow.boot(&site, Steps::default()));
    let running = "blue with 1 node, stopped: false";
    runtime().block_on(flow.start(&app)).unwrap();
    assert_eq!(cluster.block_on(flow.observe(&app)), running);
    runtime().block_on(app.cluster().force()).unwrap();
    assert_eq!(cluster.block_on(flow.observe(&app)), running);
    cluster.block_on(flow.stop(app));
}

#[test]
fn destroy_a_cluster() {
    check(&Workflow::Destroy);
}

#[test]
fn restore_a_cluster() {
    let backup = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let site = Workflow::Create.prepare().await;
        let (app, _) = Workflow::Create.boot(&site, Steps::default()).await;
        Workflow::Create.start(&app).await.unwrap();
        let backup = app.node().unwrap().backup();
        Workflow::Create.stop(app).await;
        backup
    });
    check(&Workflow::Restore(backup.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_task_says_whether_quorum_was_forced() {
    let site = Workflow::Create.prepare().await;
    let (app, _) = Workflow::Create.boot(&site, Steps::default()).await;
    Workflow::Create.start(&app).await.unwrap();
    let voter = app.node().unwrap().member().voter().id().0;
    let mut goal = Goal::new(app.cluster());
    goal.last = from_value(json!({"change": [{"voter": voter}, false]})).unwrap();
    let error = goal.clone().check(app.cluster().clone()).await.unwrap_err();
    assert!(error.to_string().contains("was not forced"), "{error}");
    app.cluster().force().await.unwrap();
    // Quorum that is forced after the restart belongs to another task.
    goal.clone().check(app.cluster().clone()).await.unwrap_err();
    Workflow::Create.stop(app).await;
    let (app, _) = Workflow::Create.boot(&site, Steps::default()).await;
    goal.check(app.cluster().clone()).await.unwrap();
    Workflow::Create.stop(app).await;
}
