//! A node with the real cluster database and a model of the SAN. Each commit, request and copy is a step.

use std::sync::Arc;
use std::time::Duration;

use api::{Result, problem};
use async_trait::async_trait;
use boxed::BoxFuture;
use cluster::command::Founding;
use cluster::guest::Ask;
use cluster::model::{Disk, Epoch, NodeId, Settings};
use cluster::pool::PoolCommand;
use cluster::{Command, State};
use jiff::Timestamp;
use node::consensus::ProposeError;
use node::jobs::Attached;
use node::links::{CallError, Place};
use node::member::AskError;
use node::pool::SignedCall;
use node::records::RecordError;
use node::trust::Keyring;
use parking_lot::Mutex;
use peer_api::{Encoded, backups, snapshots, volumes};
use serde_json::{Value, from_value, json};
use step_driver::Steps;
use vm_image::{Progress, Source};

use super::san::{Cut, Pool, Stored};
use crate::host::{Database, Guests, Host, Peers};

const CLUSTER: &str = "0123456789abcdef0123456789abcdef";

/// What outlives the service.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) state: Mutex<State>,
    pub(super) san: Mutex<Stored>,
    pub(super) directory: tempfile::TempDir,

    /// How many of the next writes of a record fail.
    pub(super) failing_records: Mutex<usize>,
    keyring: Arc<Keyring>,
}

impl Site {
    /// One node, and the pools `main` and `other`.
    pub(super) fn new() -> Arc<Self> {
        let qemu = json!({"release": "7.2.22", "accelerated": true, "kinds": ["pc-q35-7.2"], "models": {"qemu64": 45}});
        let node = json!({
            "name": "n1", "voter": 1, "host": "1".repeat(64), "addresses": ["10.0.0.1:7260"], "initiator": "iqn.2026-12.example:n1",
            "feature_level": cluster::FEATURE_LEVEL, "version": "0.2.0",
            "capacity": {"memory": 16384, "processors": 8, "maker": "AuthenticAMD", "qemu": qemu},
        });
        let settings = Settings {
            name: "site".to_owned(),
            quarantine_after: 3,
            ..Settings::default()
        };
        let founding = Box::new(Founding {
            settings,
            node: from_value(node).unwrap(),
            networks: Vec::new(),
        });
        let san = json!({"name": "san", "host": "f".repeat(64), "addresses": ["10.0.0.9:7260"], "feature_level": cluster::FEATURE_LEVEL});
        let pool = |name: &str| {
            PoolCommand::Add(
                name.into(),
                cluster::pool::Pool {
                    remote: name.into(),
                    sans: vec!["san".into()],
                },
            )
            .into()
        };
        let mut state = State::default();
        for command in [
            Command::Found { founding },
            Command::SetHelper {
                helper: from_value(san).unwrap(),
            },
            pool("main"),
            pool("other"),
        ] {
            state.apply(0, &command).unwrap();
        }
        state
            .nodes
            .values_mut()
            .for_each(|node| node.life = cluster::model::Life::Up);
        Arc::new(Self {
            state: state.into(),
            san: Mutex::default(),
            directory: super::scratch(),
            failing_records: Mutex::default(),
            keyring: Keyring::create(CLUSTER).unwrap().into(),
        })
    }

    /// A separate site with the same content, and without task records.
    pub(super) fn copy(&self) -> Arc<Self> {
        Arc::new(Self {
            failing_records: Mutex::default(),
            state: self.state.lock().clone().into(),
            san: self.san.lock().clone().into(),
            directory: super::scratch(),

            keyring: Arc::clone(&self.keyring),
        })
    }

    async fn serve(&self, route: &str, body: &[u8]) -> Encoded {
        if route == peer_api::SNAPSHOT.name {
            let (group, request): (_, snapshots::Request) = serde_json::from_slice(body).unwrap();
            return request.serve(&Cut(&self.san, &group)).await;
        }
        let call: SignedCall = serde_json::from_slice(body).unwrap();
        let pool = Pool(&self.san, &call.pool, CLUSTER);
        match route == peer_api::VOLUMES.name {
            true => {
                serde_json::from_str::<volumes::Request>(&call.request)
                    .unwrap()
                    .serve(&pool)
                    .await
            }
            false => {
                serde_json::from_str::<backups::Request>(&call.request)
                    .unwrap()
                    .serve(&pool)
                    .await
            }
        }
    }

    fn with_data<T>(&self, disk: &Disk, work: impl FnOnce(&mut String) -> T) -> T {
        work(
            &mut self
                .san
                .lock()
                .volumes
                .get_mut(&disk.volume.as_ref().unwrap().id)
                .unwrap()
                .data,
        )
    }
}

#[derive(Debug)]
pub(super) struct Model(pub(super) Arc<Site>, pub(super) Steps);

impl Model {
    async fn fill(&self, to: &Disk, data: String) -> Result<()> {
        let written = self
            .1
            .run("write", || async {
                self.0.with_data(to, |own| own.clone_from(&data))
            })
            .await;
        written.ok_or_else(|| problem!(Refused, "cannot attach a disk"))
    }
}

impl Host for Model {
    fn now(&self) -> Timestamp {
        self.0.san.lock().now()
    }
}

#[async_trait]
impl Database for Model {
    fn cluster(&self) -> &str {
        CLUSTER
    }

    fn keyring(&self) -> &Keyring {
        &self.0.keyring
    }

    fn id(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }

    fn leads(&self) -> bool {
        true
    }

    fn read(&self, read: &mut dyn FnMut(&State)) {
        let state = self.0.state.lock().clone();
        read(&state);
    }

    async fn propose(&self, command: Command) -> Result<(), AskError> {
        // Consensus applies a proposal once, however often it is sent.
        let result = std::sync::OnceLock::new();
        let apply = || async {
            result
                .get_or_init(|| self.0.state.lock().apply(0, &command).map(drop))
                .clone()
        };
        let applied = self
            .1
            .run(&format!("{:.60}", format!("{command:?}")), apply)
            .await;
        Ok(applied.ok_or(AskError::Failed(ProposeError::Unknown))??)
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }

    fn changed(&self) -> BoxFuture<'static, bool> {
        Box::pin(std::future::pending())
    }

    fn record(&self, name: &str) -> Result<(u64, Option<Value>), RecordError> {
        let record = self.0.state.lock().records.get(name).cloned();
        Ok(record.map_or((0, None), |it| {
            (it.revision, serde_json::from_str(&it.sealed).ok())
        }))
    }

    fn record_command(
        &self,
        name: &str,
        expect: u64,
        content: &Value,
    ) -> Result<Command, RecordError> {
        Ok(Command::SetRecord {
            name: name.to_owned(),
            expect,
            sealed: content.to_string(),
        })
    }

    async fn set_record(
        &self,
        name: &'static str,
        expect: u64,
        content: Value,
    ) -> Result<(), RecordError> {
        if let left @ 1.. = &mut *self.0.failing_records.lock() {
            *left -= 1;
            return Err(RecordError::Unreadable(name.to_owned()));
        }
        let command = self.record_command(name, expect, &content)?;
        self.0.state.lock().apply(0, &command).unwrap();
        Ok(())
    }
}

#[async_trait]
impl Peers for Model {
    async fn post(
        &self,
        _: Place,
        path: String,
        body: Vec<u8>,
        _: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let route = path.rsplit('/').next().unwrap();
        // The receiver runs these requests once, by their sequence number. Those about volumes really repeat.
        let first = tokio::sync::OnceCell::new();
        let serve = || async {
            match route == peer_api::VOLUMES.name {
                true => self.0.serve(route, &body).await,
                false => first
                    .get_or_init(|| self.0.serve(route, &body))
                    .await
                    .clone(),
            }
        };
        let response = self
            .1
            .run(
                &format!("{route} {:.60}", String::from_utf8_lossy(&body)),
                serve,
            )
            .await;
        let lost = CallError::Lost {
            place: "the SAN".into(),
            why: "timed out".into(),
        };
        response
            .map(|response| serde_json::to_vec(&response).unwrap())
            .ok_or(lost)
    }

    async fn working_gateway(&self, names: &[String]) -> Option<String> {
        names.first().cloned()
    }

    async fn find_gateways(&self, _: &str) -> Vec<String> {
        Vec::new()
    }
}

#[async_trait]
impl Guests for Model {
    async fn attach_read_only(&self, _: &Disk) -> Result<Attached> {
        Err(problem!(Refused, "the model has no NBD server"))
    }

    async fn image_head(&self, _: Source<'_>, _: u64) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    async fn write(&self, _: Source<'_>, to: &Disk, _: Epoch, _: Progress<'_>) -> Result<()> {
        self.fill(to, "image".to_owned()).await
    }

    async fn copy(&self, from: &Disk, to: &Disk, _: Epoch, _: Progress<'_>) -> Result<()> {
        self.fill(to, self.0.with_data(from, |data| data.clone()))
            .await
    }

    async fn disk_size(&self, disk: &str) -> Option<u64> {
        Some(self.0.state.lock().disks.get(disk)?.volume.as_ref()?.size)
    }

    /// A guest has an agent unless a disk holds `broken`.
    async fn guest(&self, vm: &str, _: Ask) -> Result<cluster::guest::Guest> {
        let state = self.0.state.lock().clone();
        let role = &state.roles[vm].role;
        assert!(role.machine().unwrap().cards.is_empty());
        let mut disks = role.resources.keys().filter_map(|on| role.cluster_disk(on));
        let boots = disks.all(|disk| {
            self.0
                .with_data(&state.disks[disk], |data| data != "broken")
        });
        Ok(super::body(
            json!({"state": "running", "accelerated": true, "qemu": "7.2", "inside": boots.then(|| json!({}))}),
        ))
    }

    async fn screen(&self, _: &str) -> Result<Box<dyn node::connector::Duplex>> {
        Err(problem!(Refused, "the model has no screens"))
    }

    fn screenshots(&self) -> std::path::PathBuf {
        self.0.directory.path().to_owned()
    }

    async fn while_frozen(&self, _: &str, action: BoxFuture<'_, ()>) -> Option<String> {
        action.await;
        Some("the VM is stopped".to_owned())
    }
}
