//! Freezes the guest of a VM on this host for a snapshot, and makes sure that it is thawed.

use std::path::PathBuf;
use std::time::Duration;

use cluster::Place;
use qmp::command::{QueryLines, QueryStatus};
use tokio::time::sleep;
use vm::freeze::{self, FreezeError, Freezer};
use vm::guest::has_agent;

use crate::moves::guest;
use crate::{Host, Trouble};

impl From<FreezeError> for Trouble {
    fn from(error: FreezeError) -> Self {
        Self::Senseless(error.to_string())
    }
}

impl Host {
    /// Polls `action` while the guest's file systems are frozen. `stays` is false once a migration has begun.
    /// The guest may take `limit` to freeze.
    ///
    /// # Errors
    /// The guest was not frozen throughout. The action may not have started or ended.
    pub async fn while_frozen(
        &self,
        place: &Place,
        limit: Duration,
        stays: impl FnOnce() -> bool,
        action: impl Future<Output = ()>,
    ) -> Result<(), Trouble> {
        let (host, record) = (&self.0, self.machine(place)?);
        let vm = guest(&record.orders)?;
        let _agent = host.agents.acquire(place).await?;
        let turn = host.asking.acquire(place).await?;
        let mut monitor = vm.monitor(host, vm.for_people(host)).await?;
        if !monitor.ask(&QueryStatus {}).await?.running {
            return Err(Trouble::Senseless("the guest is paused".to_owned()));
        }
        if !has_agent(&monitor.ask(&QueryLines {}).await?) {
            return Err(Trouble::Senseless(
                "qemu-guest-agent is not running in the guest".to_owned(),
            ));
        }
        drop(monitor);
        let freezer = Freezer::prepare(&vm.directory(host)).await?;
        // The task gets the agent when this function ends or is cancelled.
        boxed::spawn(self.clone().thaw(place.clone(), vm.directory(host)));
        // A save or migration that begins from now on waits for the thaw.
        drop(turn);
        if !stays() {
            return Err(Trouble::Moves);
        }
        Ok(freezer.run(limit, action).await?)
    }

    /// Thaws the guests that an earlier run of the service left frozen.
    pub(crate) fn resume_thaws(&self) {
        for record in self.0.records.all() {
            if let Ok(vm) = guest(&record.orders) {
                boxed::spawn(self.clone().thaw(vm.place.clone(), vm.directory(&self.0)));
            }
        }
    }

    /// Retries until the guest is thawed or the VM has stopped.
    async fn thaw(self, place: Place, directory: PathBuf) {
        let mut warned = false;
        while freeze::needs_thaw(&directory) {
            if let Ok(_agent) = self.0.agents.acquire(&place).await
                && freeze::needs_thaw(&directory)
                && let Err(error) = freeze::thaw(&directory).await
                && !std::mem::replace(&mut warned, true)
            {
                tracing::warn!(%place, %error, "cannot thaw the guest; retrying");
            }
            sleep(vm::limits::THAW_INTERVAL).await;
        }
    }
}
