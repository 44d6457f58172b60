//! A node's reports to its SANs and witness, and its end when they know of a later restore.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::{CORE, State};
use futures_util::future::join_all;
use scsi::epoch::Hex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use trust::{Trust, files};

use super::{Report, Response, Restore, Roster};
use crate::home::Home;
use crate::limits;
use crate::links::{Links, Place, ask_cluster};
use crate::node::{Inner, Node, NodeError, Options, blocking};
use crate::route;

/// A host that gets reports.
#[derive(Deserialize, PartialEq, Serialize)]
enum Contact {
    /// A SAN or the witness, as a [`Place`].
    Host(String),
    /// The node that holds this cluster address.
    Address(SocketAddr),
}

impl Contact {
    async fn ask(
        &self,
        (trust, links): (&Trust, &Links),
        cluster: &str,
        report: &Report,
        limit: Duration,
    ) -> Option<Response> {
        match self {
            Self::Host(place) => links
                .call(&place.parse().ok()?, route::ROSTER, report, limit)
                .await
                .ok(),
            Self::Address(address) => timeout(
                limit,
                ask_cluster(trust, cluster, *address, route::ROSTER, report),
            )
            .await
            .ok()?
            .ok(),
        }
    }
}

fn to_be_signed(epoch: u32) -> String {
    format!("sanctum cluster restored at epoch {epoch}")
}

fn own_restore(inner: &Inner) -> Option<Restore> {
    let epoch = inner.look(|state| state.restored_at)?.0;
    let signature = Hex(inner.keyring.sign(to_be_signed(epoch).as_bytes()));
    Some(Restore { epoch, signature })
}

impl Node {
    /// The nodes from before a restore that still report to the cluster's SANs or witness.
    #[must_use]
    pub fn former_nodes(&self) -> BTreeSet<String> {
        self.inner.former_nodes.lock().clone()
    }

    /// The restore that this node's database comes from.
    #[must_use]
    pub fn last_restore(&self) -> Option<Restore> {
        own_restore(&self.inner)
    }
}

fn helpers(state: &State) -> Vec<Contact> {
    let places = state
        .helpers
        .values()
        .filter_map(|helper| Place::of(&helper.host, &helper.addresses));
    places
        .map(|place| Contact::Host(place.to_string()))
        .collect()
}

/// The cluster's addresses while this cluster does not hold them: a restored one may.
fn unheld_addresses(state: &State, port: Option<u16>) -> Vec<Contact> {
    let port = port.filter(|_| state.roles.get(CORE).is_some_and(|core| !core.runs()));
    let addresses = state.settings.addresses.iter();
    addresses
        .filter_map(|address| Some(Contact::Address((address.addr(), port?).into())))
        .collect()
}

/// Reports at intervals, and at once after a change. Runs until it is dropped.
pub(crate) async fn follow(inner: Arc<Inner>) {
    let mut watch = inner.member.voter().watch();
    let look = || {
        let leads = inner.member.voter().state().leads();
        inner.look(|state| {
            (
                state.changes,
                (helpers(state), leads.then(|| Roster::of(state))),
            )
        })
    };
    let to_helpers = async {
        loop {
            let (changes, sent) = look();
            send(
                &inner,
                &sent.0,
                (changes, sent.1.clone()),
                limits::SAN_QUERY_TIME,
            )
            .await;
            let changed = async { while look().1 == sent && watch.changed().await.is_ok() {} };
            let _ = timeout(limits::PORTALS_POLL, changed).await;
        }
    };
    let to_addresses = async {
        let port = inner.options.listen.first().map(SocketAddr::port);
        loop {
            sleep(limits::TRY_AGAIN).await;
            let contacts = inner.look(|state| unheld_addresses(state, port));
            send(&inner, &contacts, (0, None), limits::SAN_QUERY_TIME).await;
        }
    };
    tokio::join!(to_helpers, to_addresses);
}

/// Asks once whether the cluster was restored elsewhere.
pub(crate) async fn is_superseded(inner: &Inner) -> bool {
    send(
        inner,
        &inner.look(helpers),
        (0, None),
        limits::RESTORE_CHECK_TIME,
    )
    .await
}

/// Returns whether a host knows of a later restore. The node then stops, and does not start again.
async fn send(
    inner: &Inner,
    contacts: &[Contact],
    (changes, roster): (u64, Option<Roster>),
    limit: Duration,
) -> bool {
    let Options {
        name,
        listen,
        trust,
        ..
    } = &inner.options;
    let mut report = Report {
        node: listen.first().map_or_else(
            || name.clone(),
            |address| format!("{name} ({})", address.ip()),
        ),
        restore: own_restore(inner),
        changes,
        roster,
    };
    let calls = contacts.iter().map(|contact| {
        contact.ask(
            (trust, inner.member.links()),
            &inner.home.cluster,
            &report,
            limit,
        )
    });
    let answers = join_all(calls).await;
    if !matches!(contacts, [] | [Contact::Address(_), ..]) {
        let named = answers
            .iter()
            .flatten()
            .flat_map(|answer| answer.former_nodes.clone());
        *inner.former_nodes.lock() = named.take(cluster::limits::NODES_MAX).collect();
    }
    let is_later = |restore: Restore| {
        Some(restore.epoch) > report.restore.map(|own| own.epoch)
            && trust::verify(
                &inner.keyring.signer_public(),
                to_be_signed(restore.epoch).as_bytes(),
                &restore.signature.0,
            )
    };
    let Some((contact, _)) = contacts.iter().zip(answers).find(|(_, answer)| {
        answer
            .as_ref()
            .and_then(|answer| answer.restore)
            .is_some_and(is_later)
    }) else {
        return false;
    };
    report.roster = None;
    let (path, content) = (
        inner.home.superseded_path(),
        serde_json::to_vec(&(contact, report)).unwrap_or_default(),
    );
    if let Err(error) = blocking(move || files::write(&path, &content)).await {
        // The node asks again after its restart.
        tracing::error!(%error, "cannot record that the cluster was restored on other hosts");
        sleep(limits::TEND).await;
    }
    inner.stale.send_replace(true);
    true
}

/// Refuses to start a node that has learned of a later restore. Each attempt repeats the node's last report, so that
/// the restored cluster's health checks name the host.
pub(crate) fn check_current(options: &Options, home: &Home) -> Result<(), NodeError> {
    let path = home.superseded_path();
    if !path.exists() {
        return Ok(());
    }
    if let Ok((contact, report)) = serde_json::from_slice::<(Contact, Report)>(&files::read(&path)?)
    {
        let (trust, cluster) = (options.trust.clone(), home.cluster.clone());
        boxed::spawn(async move {
            let links = Links::new(trust.clone(), cluster.clone(), limits::TEND);
            contact
                .ask((&trust, &links), &cluster, &report, limits::SAN_QUERY_TIME)
                .await
        });
    }
    Err(NodeError::Superseded)
}
