//! Connects the real disk witness to a simulated node, and carries the messages to it.

use std::sync::Arc;
use std::time::Instant;

use cluster::Timing;
use consensus::{Failure, Options, SendError, Transport, Voter, VoterId};
use disk_witness::{Error, Host, Lun, Pending};

use super::array::Attachment;
use super::journal::Database;
use super::machine::{OPTIONS, Service};
use super::wires::Port;
use super::{Outage, PACE, Site, WitnessCase, host_of, node_of, now};

struct Node {
    site: Arc<Site>,
    host: usize,
    service: Service,
}

/// Runs until it is dropped.
pub(super) async fn run(site: Arc<Site>, host: usize, service: Service) {
    let node = Node {
        site,
        host,
        service,
    };
    let Service { witness, voter, .. } = &node.service;
    match witness.run(node_of(host), voter, &node).await {}
}

impl Host<Database> for Node {
    fn tag(&self) -> u16 {
        cluster::key::tag(self.service.voter.cluster())
    }

    fn attach(&self) -> Pending<'_, Arc<dyn Lun>> {
        Box::pin(Attachment::open(Arc::clone(&self.site), self.host))
    }

    fn reaches(&self, voter: VoterId) -> bool {
        let beats = self.service.beats.lock();
        beats.iter().any(|(host, (at, _))| {
            self.site.machines[*host].voter == voter && now() < *at + Timing::of(PACE).silence
        })
    }

    fn voter_parts(&self) -> (Database, Arc<dyn Transport>, Options) {
        let port = Port {
            site: Arc::clone(&self.site),
            from: self.site.plan.nodes,
            host: self.host,
        };
        (Database::new(&self.site.journal), Arc::new(port), OPTIONS)
    }

    fn report(&self, error: &Error) {
        let (site, host) = (&self.site, self.host);
        site.trace(|| format!("host {host}: {error}"));
        let is_rolled_back = site.plan.outage == Some(Outage::Witness(WitnessCase::RolledBack));
        if matches!(error, Error::Failed(Failure::Restored)) && !is_rolled_back {
            site.report("FORGOTTEN: the witness has lost changes that it acknowledged".to_owned());
        }
    }
}

impl Site {
    /// The host that runs the witness, and its voter.
    pub(super) fn running_witness(&self) -> Option<(usize, Voter<Database>)> {
        let mut machines = self.machines.iter();
        machines.find_map(|machine| Some((machine.index, machine.service()?.witness.voter()?)))
    }

    /// Sends a request to the host that `from` takes for the holder.
    async fn reach_holder(&self, from: usize) -> Option<(usize, Service)> {
        let holder = host_of(self.machines[from].service()?.witness.holder()?);
        self.pass(from, holder).await;
        Some((holder, self.machines[holder].service()?))
    }

    pub(super) async fn ask_witness(
        &self,
        from: usize,
        message: Vec<u8>,
    ) -> Result<Vec<u8>, SendError> {
        let reached = self.reach_holder(from).await;
        let (holder, service) =
            reached.ok_or_else(|| SendError::NotSent("no holder".to_owned()))?;
        // A request that has arrived is served whether or not its sender still waits.
        let voter = self.machines[from].voter;
        let served = async move { service.witness.answer(voter, &message).await };
        let answer = tokio::spawn(served).await;
        self.pass(holder, from).await;
        answer.map_err(|error| SendError::Lost(error.to_string()))?
    }

    pub(super) async fn ask_witness_for_contact(
        &self,
        from: usize,
        lost: usize,
    ) -> Option<(u64, Option<Instant>)> {
        let (holder, service) = self.reach_holder(from).await?;
        let lost = self.machines[lost].voter;
        let (term, contact) = service.witness.last_contact(lost).await?;
        self.pass(holder, from).await;
        Some((term, Some(contact.into_std())))
    }
}
