//! Changes users, tokens and directory settings where they are stored: in the host's file, or in the cluster database.

pub mod console_access;
mod recheck;
mod record;
pub mod sessions;
mod sync;

use api::{Code, Result, Secret};
use auth::accounts::Accounts;
use auth::{Caller, Credential, limits};
use cluster_ops::members::look;
use node::node::Node;
use tasks::blocking;
use tokio::time::timeout;

use crate::HostOps;

/// Keeps the accounts in step with the cluster and the directory. Never returns.
#[boxed::future]
pub async fn follow(ops: HostOps) {
    tokio::join!(
        Box::pin(sync::follow(&ops)),
        Box::pin(recheck::follow(&ops)),
        Box::pin(sessions::follow(&ops)),
        Box::pin(console_access::follow(&ops))
    );
}

/// This host's node, if its cluster shares accounts.
fn shared_node(ops: &HostOps) -> Option<Node> {
    ops.cluster().node().filter(Node::has_records)
}

/// The name of the cluster whose accounts this host uses.
pub fn cluster_name(ops: &HostOps) -> Option<String> {
    let node = shared_node(ops)?;
    Some(look(&node, |state| state.settings.name.clone()))
}

fn has_quorum(node: &Node) -> bool {
    node.member().voter().state().quorum
}

/// The caller for changes that the service makes itself.
pub fn service() -> Caller {
    Caller {
        name: "sanctumd".to_owned(),
        role: None,
        proof: Credential::Here,
    }
}

/// Applies `edit` completely or not at all, even if the request is dropped. It runs again if another node was faster.
pub async fn change<T: Send + 'static>(
    ops: &HostOps,
    caller: Caller,
    edit: impl Fn(&mut Accounts) -> Result<T> + Send + Sync + 'static,
) -> Result<T> {
    apply(ops, caller, Box::new(edit)).await
}

/// Boxed, so that [`apply`] is compiled for each result type, not for each caller.
type Edit<T> = Box<dyn Fn(&mut Accounts) -> Result<T> + Send + Sync>;

async fn apply<T: Send + 'static>(ops: &HostOps, caller: Caller, edit: Edit<T>) -> Result<T> {
    if let Some(node) = shared_node(ops) {
        // Changes must not queue up behind each other's timeouts.
        let mut news = node.member().voter().watch();
        let quorum = timeout(limits::QUORUM_WAIT, news.wait_for(|state| state.quorum));
        quorum.await.map(drop).map_err(|_| record::no_quorum())?;
    }
    let ops = ops.clone();
    let work = boxed::spawn(async move {
        let turn = ops.auth().changing.lock().await;
        match shared_node(&ops) {
            None => check_standalone(&ops).await?,
            Some(node) => match Box::pin(record::change(&ops, &node, &caller, &edit)).await {
                // The node's own accounts do not fit into the cluster's. It must be possible to delete some.
                Err(problem)
                    if problem.code == Code::TooLarge && !record::is_adopted(&ops, &node) => {}
                result => {
                    drop(turn);
                    save(&ops).await;
                    return result;
                }
            },
        }
        let host = ops.clone();
        let edited = blocking(move || host.auth().edit(&caller, edit)).await;
        ops.announce_change();
        edited?
    });
    work.await.map_err(|error| tasks::internal(&error))?
}

/// Fails on a node whose cluster database is not open yet. The cluster would later undo a local change.
async fn check_standalone(ops: &HostOps) -> Result<()> {
    let book = ops.auth().book();
    let Some(origin) = &book.origin else {
        return Ok(());
    };
    let host = ops.cluster().clone();
    let is_member = match host.node() {
        Some(node) => node.cluster() == origin.version.cluster,
        None => blocking(move || host.needs_membership().is_ok()).await?,
    };
    if is_member {
        Err(record::no_quorum())
    } else {
        Ok(())
    }
}

/// Accepts a one-time code once in the cluster. Without quorum this node decides alone, and reports the use later.
#[boxed::future]
pub async fn spend_code(ops: &HostOps, user: &str, code: &Secret) -> Result<()> {
    let in_cluster = async {
        let node = shared_node(ops)
            .filter(has_quorum)
            .ok_or_else(record::no_quorum)?;
        let _turn = ops.auth().changing.lock().await;
        let spend = |accounts: &mut Accounts| accounts.spend_code(user, code);
        record::change(ops, &node, &service(), &spend).await
    };
    match timeout(limits::ACCOUNTS_SAVE_WAIT, Box::pin(in_cluster)).await {
        Ok(Ok(())) => {}
        Ok(Err(problem)) if problem.code == Code::Unauthorized => return Err(problem),
        _ => ops.auth().spend_code(user, code)?,
    }
    save(ops).await;
    ops.announce_change();
    Ok(())
}

/// Writes accounts that are already in effect to the host's file. After a failure, [`sync::follow`] tries again.
async fn save(ops: &HostOps) {
    if ops.auth().needs_saving() {
        let ops = ops.clone();
        let save = blocking(move || ops.auth().save());
        let saved = timeout(limits::ACCOUNTS_SAVE_WAIT, save).await;
        if !matches!(saved, Ok(Ok(Ok(())))) {
            tracing::debug!(?saved, "cannot save the users and tokens; will retry");
        }
    }
}

/// The service as the author of a schedule's actions.
pub fn by_service(why: String) -> changes::By {
    changes::By {
        caller: service(),
        expect: None,
        why: Some(why),
    }
}
