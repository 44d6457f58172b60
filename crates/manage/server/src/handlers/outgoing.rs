//! `/outgoing`: the proxy and the trusted certificates of this service.

use api::operations::table::outgoing::{self as op, OutgoingChange, OutgoingView};
use api::{Result, Secret, problem};
use auth::Caller;
use changes::By;
use cluster_ops::Progress;
use cluster_ops::site::{Service, node_of, services};
use futures_util::future::join_all;
use settings::{Outgoing, PROXY_SECRET};
use user_text::trim;

use crate::{App, Routes, forward};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::outgoing(), show)
        .on(op::change_outgoing(), change)
}

async fn show(app: App) -> Result<OutgoingView> {
    let Outgoing {
        proxy,
        proxy_user,
        no_proxy,
        ca,
    } = app.current()?.document.outgoing.clone();
    Ok(OutgoingView {
        proxy,
        proxy_user,
        no_proxy,
        ca,
    })
}

async fn change(app: App, by: By, change: OutgoingChange) -> Result<OutgoingView> {
    let what = "change the settings of outgoing connections".to_owned();
    let (caller, passed) = (by.caller.clone(), change.clone());
    let changed = app.edit_with_secrets(by, what, move |document| {
        if change.if_unset && document.outgoing != Outgoing::default() {
            return Ok(((), Default::default()));
        }
        apply(&mut document.outgoing, &change)?;
        let password = change.proxy_password.iter();
        Ok((
            (),
            password
                .map(|it| (PROXY_SECRET.to_owned(), it.expose().into()))
                .collect(),
        ))
    });
    changed.await?;
    if passed.whole_site {
        send(&app, &caller, &other_services(&app), passed).await?;
    }
    show(app).await
}

/// The services of this node's site, without the node.
pub(super) fn other_services(app: &App) -> Vec<Service> {
    let Ok(node) = node_of(app.cluster()) else {
        return Vec::new();
    };
    let mut all = node.member().voter().look(services);
    all.retain(|service| !(service.is_node() && service.name == node.name()));
    all
}

/// A service that is down does not keep the change from the others.
async fn send(
    app: &App,
    caller: &Caller,
    services: &[Service],
    change: OutgoingChange,
) -> Result<()> {
    let body = serde_json::json!(OutgoingChange {
        whole_site: false,
        ..change
    })
    .to_string();
    let calls = services.iter().map(async |service| {
        let sent = Box::pin(forward::call(
            app,
            service,
            caller,
            op::change_outgoing().operation,
            body.clone(),
        ))
        .await;
        Some(format!("{}: {}", service.name, sent.err()?))
    });
    let failures = Vec::from_iter(join_all(calls).await.into_iter().flatten());
    failures.is_empty().then_some(()).ok_or_else(|| {
        problem!(
            Refused,
            "the outgoing connections were changed, except on {}",
            failures.join("; ")
        )
        .next("repeat `sanctum outgoing set` when these services run")
    })
}

/// Gives what this node has set to the services that are not in `before`, and notes a failure in `progress`.
pub(super) async fn pass_on(app: &App, by: &By, before: &[Service], progress: &mut Progress) {
    let settings = app.current().map(|it| it.document.outgoing.clone());
    let Outgoing {
        proxy,
        proxy_user,
        no_proxy,
        ca,
    } = settings.unwrap_or_default();
    if proxy.is_none() && ca.is_none() {
        return;
    }
    let change = OutgoingChange {
        proxy_password: proxy_user
            .as_ref()
            .and_then(|_| app.secret_of(PROXY_SECRET))
            .map(Secret::new),
        proxy_user: proxy.as_ref().map(|_| proxy_user.unwrap_or_default()),
        no_proxy: proxy.as_ref().map(|_| no_proxy),
        proxy,
        ca,
        whole_site: false,
        if_unset: true,
    };
    let mut new = other_services(app);
    new.retain(|service| before.iter().all(|old| old.name != service.name));
    if let Err(problem) = send(app, &by.caller, &new, change).await {
        progress.advise(format!("{}; {}", problem.what, problem.next_step));
    }
}

fn apply(settings: &mut Outgoing, change: &OutgoingChange) -> Result<()> {
    let given = |text: &str| Some(trim(text).to_owned()).filter(|text| !text.is_empty());
    let old_user = settings.proxy_user.clone();
    if let Some(proxy) = &change.proxy {
        settings.proxy = given(proxy).map(|it| {
            if it.contains("://") {
                it
            } else {
                format!("http://{it}")
            }
        });
        if settings.proxy.is_none() {
            (settings.proxy_user, settings.no_proxy) = (None, Vec::new());
        }
    }
    if let Some(user) = &change.proxy_user {
        settings.proxy_user = given(user);
    }
    if let Some(list) = &change.no_proxy {
        // Browsers and Windows write `*.corp.example; 10.0.0.0/8`.
        let entries = list
            .iter()
            .flat_map(|entry| entry.split([',', ';', ' ', '\n']));
        settings.no_proxy = entries
            .filter_map(|entry| given(entry.trim_start_matches("*.")))
            .collect();
    }
    if let Some(ca) = &change.ca {
        settings.ca = given(ca);
    }
    let is_complete = match change.proxy_password {
        Some(_) => settings.proxy_user.is_some(),
        None => settings.proxy_user.is_none() || settings.proxy_user == old_user,
    };
    is_complete.then_some(()).ok_or_else(|| {
        problem!(
            InvalidRequest,
            "proxy authentication needs both a user name and a password"
        )
        .next("give both")
    })
}
