//! The traits for a real cluster node.

use std::time::Duration;

use api::{Code, Problem, Result, problem};
use async_trait::async_trait;
use boxed::BoxFuture;
use cluster::guest::{Ask, Guest};
use cluster::model::{Disk, Epoch, NodeId};
use cluster::{Command, State};
use futures_util::TryFutureExt;
use jiff::Timestamp;
use node::connector::{Connector, Duplex};
use node::jobs::Attached;
use node::links::{CallError, Place};
use node::member::AskError;
use node::node::Node;
use node::records::RecordError;
use node::trust::Keyring;
use serde_json::Value;
use vm_image::{Progress, Source};

use super::{Database, Guests, Host, Peers, image_problem};

impl Host for Node {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

#[async_trait]
impl Database for Node {
    fn cluster(&self) -> &str {
        self.cluster()
    }

    fn keyring(&self) -> &Keyring {
        self.keyring()
    }

    fn id(&self) -> Option<NodeId> {
        self.id()
    }

    fn leads(&self) -> bool {
        self.member().voter().watch().borrow().leads()
    }

    fn read(&self, read: &mut dyn FnMut(&State)) {
        self.member().voter().look(read);
    }

    async fn propose(&self, command: Command) -> Result<(), AskError> {
        self.member().ask(command).map_ok(drop).await
    }

    async fn catch_up(&self) -> Result<()> {
        let read = self.member().voter().read();
        read.map_err(|error| {
            Problem::new(Code::Refused, error.to_string()).next("check `sanctum cluster status`")
        })
        .await
    }

    fn changed(&self) -> BoxFuture<'static, bool> {
        let mut changes = self.member().voter().watch();
        changes.mark_unchanged();
        Box::pin(async move { changes.changed().await.is_ok() })
    }

    fn record(&self, name: &str) -> Result<(u64, Option<Value>), RecordError> {
        self.record(name)
    }

    fn record_command(
        &self,
        name: &str,
        expect: u64,
        content: &Value,
    ) -> Result<Command, RecordError> {
        self.record_command(name, expect, content)
    }

    async fn set_record(
        &self,
        name: &'static str,
        expect: u64,
        content: Value,
    ) -> Result<(), RecordError> {
        self.set_record(name, expect, &content).await
    }
}

#[async_trait]
impl Peers for Node {
    async fn post(
        &self,
        place: Place,
        path: String,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, CallError> {
        self.member().links().post(&place, &path, body, limit).await
    }

    async fn working_gateway(&self, names: &[String]) -> Option<String> {
        self.working_gateway(names).await
    }

    async fn find_gateways(&self, disk: &str) -> Vec<String> {
        self.find_gateways(disk).await
    }
}

#[async_trait]
impl Guests for Node {
    async fn attach_read_only(&self, disk: &Disk) -> Result<Attached> {
        self.attach_read_only(disk)
            .map_err(|failed| disk_problem("attach", &failed.why))
            .await
    }

    async fn image_head(&self, image: Source<'_>, len: u64) -> Result<Vec<u8>> {
        image.head(len).await.map_err(image_problem)
    }

    async fn write(
        &self,
        from: Source<'_>,
        to: &Disk,
        epoch: Epoch,
        progress: Progress<'_>,
    ) -> Result<()> {
        let attached = self
            .attach(to, epoch)
            .await
            .map_err(|failed| disk_problem("attach", &failed.why))?;
        from.write_to(attached.socket(), progress)
            .await
            .map_err(image_problem)?;
        attached
            .finish()
            .await
            .map_err(|trouble| disk_problem("flush", &trouble))
    }

    async fn copy(
        &self,
        from: &Disk,
        to: &Disk,
        epoch: Epoch,
        progress: Progress<'_>,
    ) -> Result<()> {
        let attached = Guests::attach_read_only(self, from).await?;
        let size = to.volume.as_ref().map_or(0, |volume| volume.size);
        let source = Source::Disk {
            name: "the disk",
            socket: attached.socket(),
            size,
        };
        self.write(source, to, epoch, progress).await?;
        // The caller may delete the source next, so its sessions have to end first.
        attached
            .finish()
            .await
            .map_err(|trouble| disk_problem("detach", &trouble))
    }

    async fn disk_size(&self, disk: &str) -> Option<u64> {
        self.disk_size(disk).await
    }

    async fn guest(&self, vm: &str, ask: Ask) -> Result<Guest> {
        self.guest(vm, &ask)
            .await
            .map_err(|error| Problem::new(Code::Refused, error.to_string()))
    }

    async fn screen(&self, vm: &str) -> Result<Box<dyn Duplex>> {
        self.connect(vm, Connector::Screen)
            .await
            .map_err(|error| problem!(Refused, "{error}"))
    }

    fn screenshots(&self) -> std::path::PathBuf {
        self.screenshots()
    }

    async fn while_frozen(&self, vm: &str, action: BoxFuture<'_, ()>) -> Option<String> {
        self.while_frozen(vm, action).await.1
    }
}

fn disk_problem(verb: &str, why: &dyn std::fmt::Display) -> Problem {
    problem!(Refused, "cannot {verb} a disk: {why}")
        .next("run `sanctum health` on this node and on the SAN, then try again")
}
