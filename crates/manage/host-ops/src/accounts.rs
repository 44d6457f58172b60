//! Changes users, tokens and directory settings where they are stored: in the host's file, or in the cluster database.

pub(crate) mod console_access;
mod recheck;
mod record;
mod sync;

use api::{Code, Problem, Secret};
use auth::accounts::Accounts;
use auth::{Caller, Credential, limits};
use node::node::Node;
use tasks::blocking;
use tokio::time::timeout;

use crate::app::App;

/// Keeps the accounts in step with the cluster and the directory. Never returns.
pub(crate) async fn follow(app: App) {
    tokio::join!(
        Box::pin(sync::follow(&app)),
        Box::pin(recheck::follow(&app)),
        Box::pin(console_access::follow(&app))
    );
}

/// This host's node, if its cluster shares accounts.
fn shared_node(app: &App) -> Option<Node> {
    app.cluster().node().filter(Node::has_records)
}

/// The name of the cluster whose accounts this host uses.
pub(crate) fn cluster_name(app: &App) -> Option<String> {
    let node = shared_node(app)?;
    Some(
        node.member()
            .voter()
            .look(|state| state.settings.name.clone()),
    )
}

fn has_quorum(node: &Node) -> bool {
    node.member().voter().state().quorum
}

/// The caller for changes that the service makes itself.
pub(crate) fn service() -> Caller {
    Caller {
        name: "sanctumd".to_owned(),
        role: None,
        proof: Credential::Here,
    }
}

/// Applies `edit` completely or not at all, even if the request is dropped. It runs again if another node was faster.
pub(crate) async fn change<T: Send + 'static>(
    app: &App,
    caller: Caller,
    edit: impl Fn(&mut Accounts) -> Result<T, Problem> + Send + Sync + 'static,
) -> Result<T, Problem> {
    if let Some(node) = shared_node(app) {
        // Changes must not queue up behind each other's timeouts.
        let mut news = node.member().voter().watch();
        let quorum = timeout(limits::QUORUM_WAIT, news.wait_for(|state| state.quorum));
        quorum.await.map(drop).map_err(|_| record::no_quorum())?;
    }
    let app = app.clone();
    let work = boxed::spawn(async move {
        let turn = app.auth().changing.lock().await;
        match shared_node(&app) {
            None => check_standalone(&app).await?,
            Some(node) => match Box::pin(record::change(&app, &node, &caller, &edit)).await {
                // The node's own accounts do not fit into the cluster's. It must be possible to delete some.
                Err(problem)
                    if problem.code == Code::TooLarge && !record::is_adopted(&app, &node) => {}
                result => {
                    drop(turn);
                    save(&app).await;
                    return result;
                }
            },
        }
        let host = app.clone();
        let edited = blocking(move || host.auth().edit(&caller, edit)).await;
        app.announce_change();
        edited?
    });
    work.await.map_err(|error| tasks::internal(&error))?
}

/// Fails on a node whose cluster database is not open yet. The cluster would later undo a local change.
async fn check_standalone(app: &App) -> Result<(), Problem> {
    let book = app.auth().book();
    let Some(origin) = &book.origin else {
        return Ok(());
    };
    let host = app.cluster().clone();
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
pub(crate) async fn spend_code(app: &App, user: &str, code: &Secret) -> Result<(), Problem> {
    let in_cluster = async {
        let node = shared_node(app)
            .filter(has_quorum)
            .ok_or_else(record::no_quorum)?;
        let _turn = app.auth().changing.lock().await;
        let spend = |accounts: &mut Accounts| accounts.spend_code(user, code);
        record::change(app, &node, &service(), &spend).await
    };
    match timeout(limits::ACCOUNTS_SAVE_WAIT, Box::pin(in_cluster)).await {
        Ok(Ok(())) => {}
        Ok(Err(problem)) if problem.code == Code::Unauthorized => return Err(problem),
        _ => app.auth().spend_code(user, code)?,
    }
    save(app).await;
    app.announce_change();
    Ok(())
}

/// Writes accounts that are already in effect to the host's file. After a failure, [`sync::follow`] tries again.
async fn save(app: &App) {
    if app.auth().needs_saving() {
        let app = app.clone();
        let saved = timeout(
            limits::ACCOUNTS_SAVE_WAIT,
            blocking(move || app.auth().save()),
        )
        .await;
        if !matches!(saved, Ok(Ok(Ok(())))) {
            tracing::debug!(?saved, "cannot save the users and tokens; will retry");
        }
    }
}
