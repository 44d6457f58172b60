//! Stores the certificate in a shared record on a cluster node, and otherwise in a file.

use std::path::PathBuf;

use api::{Result, Secret, problem};
use host_ops::HostOps;
use jiff::Timestamp;
use node::node::Node;
use node::trust::files;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::chain::Chain;

const RECORD: &str = "certificate";

/// Serializes the changes of the file.
static WRITER: Mutex<()> = Mutex::const_new(());

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Stored {
    pub(crate) chain: Option<Chain>,
    /// The key of the open signing request.
    pub(crate) request_key: Option<Secret>,
    /// Renews the chain.
    pub(crate) acme: Option<Acme>,
    /// Why the last renewal failed.
    pub(crate) failure: Option<String>,
    /// An account that replaces `acme` if its first order succeeds, and the time when that order is given up.
    pub(crate) trial: Option<(Acme, Timestamp)>,
}

/// An ACME account, and what it orders.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Acme {
    pub(crate) directory: String,
    pub(crate) names: Vec<String>,
    pub(crate) http_port: u16,
    /// `instant_acme::AccountCredentials` as JSON.
    pub(crate) credentials: Secret,
    pub(crate) thumbprint: String,
}

pub(crate) fn shared_node(ops: &HostOps) -> Option<Node> {
    ops.cluster().node().filter(Node::has_records)
}

/// A host's backup includes this file.
fn path(ops: &HostOps) -> PathBuf {
    ops.data_dir().path().join("certificate.json")
}

async fn read_file(ops: &HostOps) -> Result<Stored> {
    let path = path(ops);
    let read = tasks::blocking(move || match files::read(&path) {
        Err(error) if error.is_absence() => Ok(Stored::default()),
        Err(error) => Err(error.to_string()),
        Ok(bytes) => {
            serde_json::from_slice(&bytes).map_err(|_| format!("{} is damaged", path.display()))
        }
    });
    read.await?.map_err(|why| {
        problem!(Refused, "cannot read the stored certificate: {why}")
            .next("run `sanctum certificate delete`, and install the certificate again")
    })
}

async fn write_file(ops: &HostOps, stored: &Stored) -> Result<()> {
    let (path, bytes) = (
        path(ops),
        serde_json::to_vec(stored).map_err(|error| tasks::internal(&error))?,
    );
    let written = tasks::blocking(move || files::write(&path, &bytes)).await?;
    written.map_err(|error| {
        problem!(Refused, "cannot store the certificate: {error}")
            .next("check the data directory's disk")
    })
}

/// The cluster's record. Until there is one, the file still applies.
pub(crate) async fn read(ops: &HostOps) -> Result<Stored> {
    match shared_node(ops)
        .map(|node| node.record(RECORD))
        .transpose()
        .map_err(host_ops::records::problem)?
    {
        Some((1.., stored)) => Ok(stored),
        _ => read_file(ops).await,
    }
}

pub(crate) async fn edit(
    ops: &HostOps,
    edit: impl Fn(&mut Stored) -> Result<()> + Sync,
) -> Result<()> {
    let _writer = WRITER.lock().await;
    let mut stored = read(ops).await?;
    if shared_node(ops).is_none() {
        if ops.cluster().node().is_some() {
            return Err(problem!(
                Refused,
                "this cluster's feature level does not allow a shared certificate"
            )
            .next("upgrade all nodes, then run `sanctum cluster upgrade`"));
        }
        edit(&mut stored)?;
        return write_file(ops, &stored).await;
    }
    let edit = |record: &mut Option<Stored>| edit(record.get_or_insert_with(|| stored.clone()));
    host_ops::records::edit(ops, RECORD, edit).await
}

/// Removes everything, even if the file is damaged.
pub(crate) async fn clear(ops: &HostOps) -> Result<()> {
    let _writer = WRITER.lock().await;
    if shared_node(ops).is_some() {
        let edit = |record: &mut serde_json::Value| {
            *record = serde_json::json!({});
            Ok(())
        };
        host_ops::records::edit(ops, RECORD, edit).await?;
    }
    write_file(ops, &Stored::default()).await
}

/// Gives this host's certificate to a cluster that has never had one. Otherwise copies the cluster's to the file, so that a node
/// that leaves keeps serving it, and keeps no key that was deleted. `copied` is the revision of that copy.
pub(crate) async fn synchronize(ops: &HostOps, copied: &mut u64) -> Result<()> {
    let Some(node) = shared_node(ops).filter(|node| node.member().voter().state().quorum) else {
        *copied = 0;
        return Ok(());
    };
    let (revision, shared): (_, Stored) =
        node.record(RECORD).map_err(host_ops::records::problem)?;
    if revision == 0 && read_file(ops).await? != Stored::default() {
        edit(ops, |_| Ok(())).await?;
    } else if revision != *copied {
        let _writer = WRITER.lock().await;
        write_file(
            ops,
            &Stored {
                chain: shared.chain,
                ..Stored::default()
            },
        )
        .await?;
        *copied = revision;
    }
    Ok(())
}
