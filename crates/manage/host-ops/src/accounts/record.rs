//! The shared record with a cluster's accounts. The caller holds `Authenticator::changing`.

use std::io::Read;

use api::{Code, Problem, Result, problem};
use auth::accounts::{Accounts, ClashKind, Version};
use auth::{Caller, limits};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cluster::Refusal;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use node::member::AskError;
use node::node::Node;
use node::records::RecordError;
use serde::{Deserialize, Serialize};
use tasks::{blocking, internal};

use crate::{HostOps, cluster_problem};

const NAME: &str = "accounts";

/// Without compression, a record would not hold as many users and tokens as one host may have.
#[derive(Default, Deserialize, Serialize)]
struct Packed {
    /// JSON, compressed and in Base64.
    gzip: String,
}

fn json(accounts: &Accounts) -> Result<Vec<u8>> {
    serde_json::to_vec(accounts).map_err(|error| internal(&error))
}

impl Packed {
    fn of(accounts: &Accounts) -> Result<Self> {
        let (plain, mut bytes) = (json(accounts)?, Vec::new());
        if plain.len() > limits::SHARED_ACCOUNTS_BYTES_MAX {
            return Err(too_large());
        }
        GzEncoder::new(&plain[..], Compression::default())
            .read_to_end(&mut bytes)
            .map_err(|error| internal(&error))?;
        let gzip = BASE64.encode(bytes);
        Ok(Self { gzip })
    }

    fn open(&self) -> Option<Accounts> {
        if self.gzip.is_empty() {
            return Some(Accounts::default());
        }
        let (bytes, mut plain) = (BASE64.decode(&self.gzip).ok()?, Vec::new());
        GzDecoder::new(&bytes[..])
            .take(limits::SHARED_ACCOUNTS_BYTES_MAX as u64)
            .read_to_end(&mut plain)
            .ok()?;
        serde_json::from_slice(&plain).ok()
    }
}

fn too_large() -> Problem {
    let what = "the users and tokens do not fit into the cluster database";
    Problem::new(Code::TooLarge, what)
        .next("delete unused users or tokens; see `sanctum user list` and `sanctum token list`")
}

pub(super) fn no_quorum() -> Problem {
    let what = "cannot change the cluster's users and tokens: this node has no quorum";
    Problem::new(Code::Busy, what)
        .next("restore quorum; see `sanctum cluster status`. Local users can still sign in")
}

fn version(node: &Node, revision: u64) -> Version {
    Version {
        cluster: node.cluster().to_owned(),
        engine: node.engine(),
        revision,
    }
}

/// The revision in this node's replica.
pub(super) fn revision(node: &Node) -> u64 {
    node.member()
        .voter()
        .look(|state| state.records.get(NAME).map_or(0, |record| record.revision))
}

/// The revision that this host's accounts are an unchanged copy of.
pub(super) fn adopted(ops: &HostOps, node: &Node) -> Option<u64> {
    let book = ops.auth().book();
    let origin = book.origin.as_ref().filter(|origin| !origin.diverged)?;
    let copied = &origin.version;
    (*copied == version(node, copied.revision)).then_some(copied.revision)
}

pub(super) fn is_adopted(ops: &HostOps, node: &Node) -> bool {
    adopted(ops, node).is_some()
}

fn read(node: &Node) -> Result<(u64, Accounts)> {
    let (revision, packed) = node
        .record::<Packed>(NAME)
        .map_err(|error| internal(&error))?;
    let accounts = packed
        .open()
        .ok_or_else(|| internal(&RecordError::Unreadable(NAME.to_owned())))?;
    Ok((revision, accounts))
}

/// Adopts the accounts in this node's replica.
pub(super) fn adopt(ops: &HostOps, node: &Node) -> Result<()> {
    let (revision, accounts) = read(node)?;
    ops.auth().adopt(accounts, version(node, revision));
    Ok(())
}

/// Writes and adopts the successor of revision `expect`. Returns false if another node was faster.
async fn write(ops: &HostOps, node: &Node, expect: u64, mut accounts: Accounts) -> Result<bool> {
    accounts.descend_from(node.cluster(), expect + 1);
    let (packed, accounts) = blocking(move || (Packed::of(&accounts), accounts)).await?;
    match node.set_record(NAME, expect, &packed?).await {
        Ok(()) => ops.auth().adopt(accounts, version(node, expect + 1)),
        Err(RecordError::Conflict(_)) => return Ok(false),
        Err(RecordError::Ask(
            AskError::Refused(Refusal::TooMany { .. })
            | AskError::Failed(node::consensus::ProposeError::TooLong { .. }),
        )) => return Err(too_large()),
        Err(RecordError::Ask(error)) => return Err(cluster_problem(error)),
        Err(error) => return Err(internal(&error)),
    }
    Ok(true)
}

/// Imports this host's own accounts if it has any, then applies `edit` to the cluster's current accounts.
pub(super) async fn change<T>(
    ops: &HostOps,
    node: &Node,
    caller: &Caller,
    edit: &(impl Fn(&mut Accounts) -> Result<T> + Sync),
) -> Result<T> {
    for _ in 0..limits::ACCOUNTS_ATTEMPTS {
        let caught_up = node.member().voter().read().await;
        caught_up.map_err(|_| no_quorum())?;
        let (revision, mut accounts) = read(node)?;
        if revision > 0 && ops.auth().is_loaded().is_err() {
            let host = ops.clone();
            blocking(move || host.auth().discard_unreadable()).await??;
            let message = "This node's unreadable users and tokens were replaced with the cluster's; the old files are people/*.damaged";
            ops.events()
                .record(events::Draft::info("accounts-replaced", "users", message));
        }
        ops.auth().is_loaded()?;
        let stored = json(&accounts)?;
        let clashes = accounts.import(node.cluster(), node.name(), &ops.auth().book());
        if clashes
            .iter()
            .any(|clash| matches!(clash.kind, ClashKind::Directory | ClashKind::Edits))
        {
            let ops = ops.clone();
            blocking(move || ops.auth().set_aside()).await??;
        }
        if json(&accounts)? != stored {
            write(ops, node, revision, accounts).await?;
            continue;
        }
        ops.auth().adopt(accounts.clone(), version(node, revision));
        ops.auth().still(caller)?;
        let value = edit(&mut accounts)?;
        if json(&accounts)? == stored || write(ops, node, revision, accounts).await? {
            return Ok(value);
        }
    }
    Err(problem!(Busy, "other nodes keep changing the users and tokens").next("try again"))
}
