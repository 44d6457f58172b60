//! `/alerts`: the alerts in this host's settings and in the cluster database.

use api::alerts::{AlertChange, AlertScope, AlertView, NewAlert};
use api::operations::table::alerts as op;
use api::{Code, Problem, Result, problem};
use changes::By;
use host_ops::records;
use monitoring::alerts::{self, Rule, RuleSet};

use super::{fresh, named};
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::alerts(), list)
        .on(op::add_alert(), add)
        .on(op::alert(), show)
        .on(op::change_alert(), change)
        .on(op::remove_alert(), remove)
        .on(op::test_alert(), test)
}

async fn list(app: App) -> Result<Vec<AlertView>> {
    let rules = rules(&app).await?;
    Ok(rules.iter().map(|rule| view(&app, rule)).collect())
}

async fn show(app: App, name: String) -> Result<AlertView> {
    Ok(view(&app, &find(&app, &name).await?))
}

async fn add(app: App, by: By, new: NewAlert) -> Result<AlertView> {
    check_oauth(&app, &new.settings)?;
    let name = new.name.clone();
    let taken = rules(&app)
        .await?
        .iter()
        .any(|rule| rule.alert.name == name && rule.scope != AlertScope::OtherNode);
    let next = format!("choose another name, or change the alert with `sanctum alert set {name}`");
    fresh(taken, &format!("alert {name}"), &next)?;
    let scope = match app.cluster().node().is_some_and(|node| node.has_records()) {
        true => AlertScope::Cluster,
        false => AlertScope::Host,
    };
    edit(&app, by, scope, "create", &name, move |set| {
        set.create(&new)
    })
    .await?;
    show(app, name).await
}

async fn change(app: App, name: String, by: By, change: AlertChange) -> Result<AlertView> {
    check_oauth(&app, &change)?;
    let Rule { scope, alert, .. } = find(&app, &name).await?;
    edit(&app, by, scope, "change", &name, move |set| {
        set.change(&alert.name, &change)
    })
    .await?;
    show(app, name).await
}

/// A node of an earlier release could then read none of the cluster's alerts.
fn check_oauth(app: &App, change: &AlertChange) -> Result<()> {
    let level = app.cluster().node().map(|node| {
        node.member()
            .voter()
            .look(|state| state.settings.feature_level)
    });
    if change.oauth_tenant.is_some() && level.is_some_and(|level| level < cluster::SITES) {
        return Err(
            problem!(Refused, "this cluster's feature level does not allow OAuth")
                .next("finish the upgrade of all nodes"),
        );
    }
    Ok(())
}

async fn remove(app: App, name: String, by: By) -> Result<AlertView> {
    let rule = find(&app, &name).await?;
    let deleted = view(&app, &rule);
    edit(&app, by, rule.scope, "delete", &name, move |set| {
        set.delete(&rule.alert.name)
    })
    .await?;
    Ok(deleted)
}

async fn test(app: App, name: String, by: By) -> Result<AlertView> {
    let rule = find(&app, &name).await?;
    let host = app.current()?.document.service.name.clone();
    let sent = alerts::send_test(&rule, &host, &by.caller.name).await;
    sent.map_err(|error| {
        problem!(Refused, "cannot deliver alert {name}: {error}").next(format!(
            "check the settings with `sanctum alert show {name}`, and that {host} can reach the server"
        ))
    })?;
    Ok(view(&app, &rule))
}

/// The cluster's alerts, then this host's, then those of the other nodes.
async fn rules(app: &App) -> Result<Vec<Rule>> {
    let mut rules = Vec::new();
    if let Some(node) = app.cluster().node() {
        // Without quorum, this node's replica is the best answer.
        alerts::catch_up(&node).await;
        let (_, set): (_, RuleSet) = node.record(RuleSet::RECORD).map_err(records::problem)?;
        rules = set.rules(AlertScope::Cluster);
    }
    rules.extend(RuleSet::of_host(app, &app.current()?.document).rules(AlertScope::Host));
    rules.extend(app.cluster().node().iter().flat_map(alerts::of_other_nodes));
    Ok(rules)
}

async fn find(app: &App, name: &str) -> Result<Rule> {
    let found = rules(app)
        .await?
        .into_iter()
        .find(|rule| rule.alert.name == name);
    named(found, "alert", &format!("alert {name}"))
}

fn view(app: &App, rule: &Rule) -> AlertView {
    alerts::view(rule, app.health(), app.cluster().node().as_ref())
}

/// Changes the alerts and their secrets in one step, and records who did it.
async fn edit(
    app: &App,
    by: By,
    scope: AlertScope,
    verb: &str,
    name: &str,
    edit: impl Fn(&mut RuleSet) -> Result<()> + Send + 'static,
) -> Result<()> {
    if scope == AlertScope::OtherNode {
        let nodes = view(app, &find(app, name).await?).nodes.join(", ");
        let what = format!("cannot {verb} alert {name} here: it is in the settings of {nodes}");
        let next = format!("{verb} the alert there; evicting a node also removes its alerts");
        return Err(Problem::new(Code::Refused, what).next(next));
    }
    if scope == AlertScope::Host {
        let admin = app.clone();
        let changed = app.edit_with_secrets(by, format!("{verb} alert {name}"), move |document| {
            let mut set = RuleSet::of_host(&admin, document);
            edit(&mut set)?;
            document.alerts = set.alerts;
            let secrets = set
                .secrets
                .into_iter()
                .map(|(name, secret)| (name, secret.expose().into()));
            Ok(((), secrets.collect()))
        });
        return changed.await.map(drop);
    }
    app.expected(&by)?;
    records::edit(app, RuleSet::RECORD, edit).await?;
    let done = format!("{verb}d cluster-wide alert {name}");
    app.record(&by, "alert-changed", name, done);
    Ok(())
}
