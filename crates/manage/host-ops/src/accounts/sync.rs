//! Keeps a node's accounts equal to its cluster's, and reports name clashes.

use std::time::Duration;

use api::health::{CheckScope, HealthCheck, HealthStatus};
use api::{Code, Problem, Result};
use auth::accounts::{Clash, ClashKind};
use auth::limits;
use events::Draft;
use node::node::Node;
use tokio::time::{sleep, timeout};

use super::{has_quorum, record, save, service, shared_node};
use crate::HostOps;
use crate::pacer::Pacer;

pub(super) async fn follow(ops: &HostOps) {
    let mut reported = ops.auth().book().clashes.clone();
    let mut shared_since = None;
    let mut pacer = Pacer::new(ops, ops.cluster(), limits::ACCOUNTS_POLL);
    loop {
        let (mut news, mut failure) = (None, None);
        if let Some(node) = shared_node(ops) {
            news.insert(node.member().voter().watch()).mark_unchanged();
            let waited = shared_since.get_or_insert_with(tasks::now).elapsed();
            // Lost quorum has its own health check.
            failure = step(ops, &node, waited)
                .await
                .err()
                .filter(|problem| [Code::TooLarge, Code::Internal].contains(&problem.code));
        } else {
            shared_since = None;
        }
        report(ops, &mut reported, failure.as_ref());
        save(ops).await;
        match (failure, news) {
            (Some(_), _) => sleep(limits::RECHECK_RETRY).await,
            (None, Some(mut news)) if news.has_changed().is_ok() => {
                let _ = timeout(limits::ACCOUNTS_POLL, news.changed()).await;
            }
            _ => pacer.wait(ops.auth().needs_saving()).await,
        }
    }
}

async fn step(ops: &HostOps, node: &Node, waited: Duration) -> Result<()> {
    let _turn = ops.auth().changing.lock().await;
    let revision = record::revision(node);
    let first = node
        .member()
        .voter()
        .look(|state| state.nodes.keys().next().copied());
    match record::adopted(ops, node) {
        Some(adopted) if adopted < revision => record::adopt(ops, node),
        // After a restart, the replica can be behind the host's copy.
        Some(_) => Ok(()),
        None if !has_quorum(node) => Ok(()),
        None if revision == 0 && node.id() != first && waited < limits::FIRST_IMPORT_WAIT => Ok(()),
        None => Box::pin(record::change(ops, node, &service(), &|_| Ok(()))).await,
    }
}

fn report(ops: &HostOps, reported: &mut Vec<Clash>, failure: Option<&Problem>) {
    let book = ops.auth().book();
    let scope = if shared_node(ops).is_some() {
        CheckScope::Cluster
    } else {
        CheckScope::Host
    };
    let mut checks = Vec::new();
    for clash in &book.clashes {
        let check = clash_check(clash, scope);
        if !reported.contains(clash) {
            // The health check raises the alert, once for the cluster.
            let draft = Draft::info("account-name-clash", &check.subject, &check.message);
            ops.events()
                .record(draft.cause(&check.cause).next_step(&check.remedy));
        }
        checks.push(check);
    }
    reported.clone_from(&book.clashes);
    checks.extend(failure.map(|problem| HealthCheck {
        name: "accounts-not-shared".to_owned(),
        subject: "users".to_owned(),
        severity: HealthStatus::Warning,
        message: "This node does not have the cluster's users and tokens".to_owned(),
        cause: problem.what.clone(),
        remedy: problem.next_step.clone(),
        ..HealthCheck::default()
    }));
    ops.health().report("accounts", checks);
}

fn clash_check(clash: &Clash, scope: CheckScope) -> HealthCheck {
    let Clash {
        kind,
        node,
        old,
        new,
    } = clash;
    let renamed = |noun: &str| {
        (
            format!("{noun} {new}"),
            format!("The {noun} {old} of {node} was renamed to {new}"),
            format!("the cluster already had a {noun} named {old}"),
            format!(
                "delete the {noun} with `sanctum {noun} delete {new}`, or keep both with `sanctum user acknowledge`"
            ),
        )
    };
    let (subject, message, cause, remedy) = match kind {
        ClashKind::User => renamed("user"),
        ClashKind::Token => renamed("token"),
        ClashKind::Edits => (
            format!("changes on {node}"),
            format!("Changes to users, tokens or directory settings on {node} were replaced"),
            format!("they were made while {node} was outside the cluster"),
            format!(
                "repeat the changes, which are saved in people/{} on {node}, then run `sanctum user acknowledge`",
                auth::SET_ASIDE_FILE
            ),
        ),
        ClashKind::Directory => (
            format!("directory of {node}"),
            format!("The directory settings of {node} for {old} are no longer used"),
            format!("the cluster already had other settings for {new}"),
            format!(
                "compare `sanctum directory show` with people/{} on {node}, then run `sanctum user acknowledge`",
                auth::SET_ASIDE_FILE
            ),
        ),
    };
    HealthCheck {
        name: "account-name-clash".to_owned(),
        subject,
        scope,
        severity: HealthStatus::Warning,
        message,
        cause,
        remedy,
        ..HealthCheck::default()
    }
}
