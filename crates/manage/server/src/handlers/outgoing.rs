//! `/outgoing`: the proxy and the trusted certificates of this service.

use api::operations::table::outgoing::{self as op, OutgoingChange, OutgoingView};
use api::{Result, problem};
use changes::By;
use settings::{Outgoing, PROXY_SECRET};
use user_text::trim;

use crate::{App, Routes};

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
    let changed = app.edit_with_secrets(by, what, move |document| {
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
    show(app).await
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
