//! Checks the stored directory users at intervals, so that sessions and tokens follow changes in the directory.

use std::collections::BTreeSet;

use api::health::{HealthCheck, HealthStatus};
use api::{Problem, Result, problem};
use auth::accounts::Accounts;
use auth::directory::{Directory, UNREADABLE};
use auth::limits;
use events::Draft;

use super::{change, service};
use crate::HostOps;
use crate::pacer::Pacer;

pub(super) async fn follow(ops: &HostOps) {
    let (mut due, mut confirmed) = (tasks::now(), tasks::now());
    let (mut checked, mut failed_before) = (None, false);
    let mut pacer = Pacer::new(ops, ops.cluster(), limits::ACCOUNTS_POLL);
    loop {
        pacer.wait(checked.is_some()).await;
        let book = ops.auth().book();
        let Some(directory) = &book.directory else {
            confirmed = tasks::now();
            if checked.take().is_some() {
                ops.health().report("directory", Vec::new());
            }
            continue;
        };
        if tasks::now() < due && checked.as_ref() == Some(&directory.settings) {
            continue;
        }
        checked = Some(directory.settings.clone());
        let mut pause = directory.recheck_interval();
        let failure = match recheck(ops, &book, directory).await {
            Ok(unreadable) => {
                confirmed = tasks::now();
                unreadable
            }
            Err(problem) => Some(problem),
        };
        // One quick retry only: a wrong password of the service account counts towards its lockout.
        if failure.is_some() && !failed_before {
            pause = pause.min(limits::RECHECK_RETRY);
        }
        due = tasks::now() + pause;
        if confirmed.elapsed() > limits::DIRECTORY_GRACE {
            let linked = book.users.iter().filter(|user| user.directory.is_some());
            *ops.auth().suspended.write() = linked.map(|user| user.name.clone()).collect();
        }
        let lasting = std::mem::replace(&mut failed_before, failure.is_some());
        let check = failure.filter(|_| lasting).map(|problem| HealthCheck {
            name: "directory-unavailable".to_owned(),
            subject: directory.settings.domain.clone(),
            severity: HealthStatus::Warning,
            message: format!("Users of {} cannot sign in", directory.settings.domain),
            cause: problem.what,
            remedy: format!("{}, then run `sanctum directory test`", problem.next_step),
            ..HealthCheck::default()
        });
        ops.health().report("directory", Vec::from_iter(check));
    }
}

/// Users whose entries cannot be read are only suspended. The result then has the problem to report.
async fn recheck(ops: &HostOps, book: &Accounts, directory: &Directory) -> Result<Option<Problem>> {
    let ids: Vec<String> = book
        .users
        .iter()
        .filter_map(|user| Some(user.directory.as_ref()?.id.clone()))
        .collect();
    let verdicts = directory.recheck(&ids).await?;
    let (mut outdated, mut suspended) = (Vec::new(), BTreeSet::new());
    let mut unreadable = BTreeSet::new();
    for (id, verdict) in ids.into_iter().zip(verdicts) {
        let Some(user) = book.linked(&id) else {
            continue;
        };
        if matches!(verdict, Err(UNREADABLE)) {
            unreadable.insert(user.name.clone());
        } else if !user.agrees_with(verdict.as_ref().ok()) {
            suspended.insert(user.name.clone());
            outdated.push((id, verdict));
        }
    }
    let (settings, is_current) = (directory.settings.clone(), outdated.is_empty());
    let update = move |accounts: &mut Accounts| {
        let mut drafts = Vec::new();
        if accounts.configured_directory()?.settings != settings {
            return Ok(drafts);
        }
        for (id, verdict) in &outdated {
            // Another node may have made the change already.
            let user = accounts
                .linked(id)
                .filter(|user| !user.agrees_with(verdict.as_ref().ok()));
            let Some(name) = user.map(|user| user.name.clone()) else {
                continue;
            };
            let message = match verdict {
                Ok(person) => format!(
                    "{name} was updated from the directory and is {}",
                    accounts.admit(person)?.role.name()
                ),
                Err(reason) => {
                    accounts.revoke(id)?;
                    format!("{name} has lost access: {reason}")
                }
            };
            drafts.push(Draft::info("directory-user-changed", &name, &message));
        }
        Ok(drafts)
    };
    // Without quorum or disk space the change fails, and the users are suspended on this host instead.
    if !is_current && let Ok(drafts) = change(ops, service(), update).await {
        suspended.clear();
        for draft in drafts {
            ops.events().record(draft);
        }
    }
    *ops.auth().suspended.write() = &suspended | &unreadable;
    Ok(unreadable.first().map(|name| {
        problem!(Refused, "{name}: {UNREADABLE}").next("give the service account read access")
    }))
}
