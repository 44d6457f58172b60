//! `/branch`: the branch cache. Every change of its settings goes the way of all settings; what else is asked of it
//! runs on its own threads.

mod contents;
mod work;

use api::branch::{
    BranchChange, BranchSettings, CertificateView, CertificateWithKey, Fetched, KeyChange,
    KeyExported, Status, UnderPassphrase,
};
use api::request::Page;
use api::view::Applied;
use api::{Code, Problem, Secret};
use axum::extract::{DefaultBodyLimit, State};
use axum::routing::{get, post, put};
use axum::{Json, Router, middleware};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use branch::{NewKey, Refused, Service};

use super::extract::{Body, Params};
use super::parts::{Part, part};
use super::{Answer, Failed, to_the_end};
use crate::admin::{Admin, By, Deed};

/// What events of this are about.
const SUBJECT: &str = "branch";

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/branch", get(show))
        .route("/branch/settings", get(settings).patch(change))
        .route("/branch/contents", get(contents::list).post(contents::add))
        .route(
            "/branch/contents/{path}",
            get(contents::show)
                .put(contents::replace)
                .delete(contents::remove),
        )
        .route("/branch/fetched", get(fetched))
        .route("/branch/flush", post(flush))
        .route("/branch/publish", post(work::publish))
        .route("/branch/package/export", post(work::export))
        .route("/branch/package/import", post(work::import))
        .route("/branch/key", put(set_key))
        .route("/branch/key/export", post(export_key))
        .route(
            "/branch/certificate",
            get(certificate).put(import_certificate),
        )
        .route("/branch/certificate/export", post(export_certificate))
        .layer(middleware::from_fn(to_the_end))
        .layer(DefaultBodyLimit::max(api::limits::BODY_BYTES_MAX))
}

async fn show(State(admin): State<Admin>) -> Answer<Status> {
    Ok(Json(admin.branched()?.service().status()))
}

async fn settings(State(admin): State<Admin>) -> Answer<BranchSettings> {
    admin.branched()?;
    let current = admin.current()?;
    Ok(Json(BranchSettings {
        generation: current.generation.number,
        settings: current.document.branch.clone(),
    }))
}

async fn change(
    State(admin): State<Admin>,
    by: By,
    Body(to): Body<BranchChange>,
) -> Answer<Applied> {
    admin.branched()?;
    let what = format!("change the branch cache: {}", parts(&to).join(", "));
    let changed = admin.edit(by, what, move |document| {
        merge(&mut document.branch, to);
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}

/// What a change is about.
fn parts(to: &BranchChange) -> Vec<&'static str> {
    let parts = [
        ("mode", to.mode.is_some()),
        ("latency", to.latency_ms.is_some()),
        ("smallest content", to.min_bytes.is_some()),
        ("content information", to.information.is_some()),
        ("battery", to.serve_on_battery.is_some()),
        ("hosted caches", to.servers.is_some()),
        ("cache", to.cache.is_some()),
        ("hashes", to.hashes.is_some()),
        ("proxy", to.proxy.is_some()),
        ("peer", to.peer.is_some()),
        ("addresses of contents", to.publish.is_some()),
        ("hosted cache", to.hosted.is_some()),
    ];
    let there = parts.into_iter().filter(|(_, there)| *there);
    there.map(|(name, _)| name).collect()
}

fn merge(config: &mut branch::Config, to: BranchChange) {
    fn set<T>(place: &mut T, to: Option<T>) {
        if let Some(to) = to {
            *place = to;
        }
    }
    set(&mut config.mode, to.mode);
    set(&mut config.latency_ms, to.latency_ms);
    set(&mut config.min_bytes, to.min_bytes);
    set(&mut config.information, to.information);
    set(&mut config.serve_on_battery, to.serve_on_battery);
    set(&mut config.servers, to.servers);
    set(&mut config.cache, to.cache);
    set(&mut config.hashes, to.hashes);
    set(&mut config.proxy, to.proxy);
    set(&mut config.peer, to.peer);
    set(&mut config.publish, to.publish);
    set(&mut config.hosted, to.hosted);
}

async fn fetched(
    State(admin): State<Admin>,
    Params(page): Params<Page>,
) -> Result<Part<Fetched>, Failed> {
    let all = admin
        .branched()?
        .ask(|service| async move { Ok(service.fetched().await) });
    Ok(part(all.await?, &page, |fetched| fetched.url.clone()))
}

/// Does something that is no change of the settings, and records it.
async fn act<T, F>(
    admin: &Admin,
    by: &By,
    code: &'static str,
    what: &str,
    work: impl FnOnce(Service) -> F + Send + 'static,
) -> Result<T, Problem>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Refused>> + Send,
{
    admin.expected(by)?;
    let done = admin.branched()?.ask(work).await?;
    let deed = Deed {
        code,
        subject: SUBJECT.to_owned(),
        what: what.to_owned(),
    };
    admin.tell_done(by, &deed, None);
    Ok(done)
}

async fn flush(State(admin): State<Admin>, by: By) -> Answer<()> {
    let flushed = act(
        &admin,
        &by,
        "branch-flushed",
        "emptied the branch cache",
        |service| async move { service.flush().await },
    );
    Ok(Json(flushed.await?))
}

async fn set_key(State(admin): State<Admin>, by: By, Body(key): Body<KeyChange>) -> Answer<()> {
    let key = match key {
        KeyChange::Random => NewKey::Random,
        KeyChange::Passphrase { passphrase } => NewKey::Passphrase(passphrase.expose().to_owned()),
        KeyChange::Exported { key, passphrase } => {
            let key = STANDARD.decode(key.expose().trim()).map_err(|_| {
                let what = "what was sent is no exported key: it is not in base64";
                Problem::new(Code::InvalidRequest, what).next("send the file of the other server")
            })?;
            NewKey::Exported(key, passphrase.expose().to_owned())
        }
    };
    let set = act(
        &admin,
        &by,
        "branch-key-set",
        "gave the content server another key",
        |service| async move { service.set_key(key).await },
    );
    Ok(Json(set.await?))
}

async fn export_key(
    State(admin): State<Admin>,
    by: By,
    Body(under): Body<UnderPassphrase>,
) -> Answer<KeyExported> {
    let exported = act(
        &admin,
        &by,
        "branch-key-exported",
        "exported the content server's key",
        |service| async move { service.export_key(under.passphrase.expose()).await },
    );
    Ok(Json(KeyExported {
        key: STANDARD.encode(exported.await?),
    }))
}

async fn certificate(State(admin): State<Admin>) -> Answer<CertificateView> {
    let shown = admin
        .branched()?
        .ask(|service| async move { service.certificate().await });
    let (certificate, thumbprint) = shown.await?;
    Ok(Json(CertificateView {
        certificate,
        thumbprint,
    }))
}

async fn export_certificate(State(admin): State<Admin>, by: By) -> Answer<CertificateWithKey> {
    let exported = act(
        &admin,
        &by,
        "branch-certificate-exported",
        "exported the branch cache's certificate with its key",
        |service| async move { service.export_certificate().await },
    );
    Ok(Json(CertificateWithKey {
        pem: Secret::new(exported.await?),
    }))
}

async fn import_certificate(
    State(admin): State<Admin>,
    by: By,
    Body(with): Body<CertificateWithKey>,
) -> Answer<CertificateView> {
    let imported = act(
        &admin,
        &by,
        "branch-certificate-set",
        "gave the branch cache another certificate",
        |service| async move { service.import_certificate(with.pem.expose()).await },
    );
    imported.await?;
    certificate(State(admin)).await
}

#[cfg(test)]
mod tests {
    use api::branch::{Hosted, Mode};

    use super::*;

    #[test]
    fn what_is_absent_stays_and_the_rest_is_named() {
        let mut config = branch::Config {
            latency_ms: 7,
            ..Default::default()
        };
        let to = BranchChange {
            mode: Some(Mode::Local),
            servers: Some(Vec::new()),
            hosted: Some(Hosted::default()),
            ..Default::default()
        };
        assert_eq!(parts(&to), ["mode", "hosted caches", "hosted cache"]);
        merge(&mut config, to);
        assert_eq!((config.mode, config.latency_ms), (Mode::Local, 7));
    }

    /// Each part that can be changed changes something, and has a name.
    #[test]
    fn every_part_is_known() {
        let all: BranchChange = serde_json::from_value(serde_json::json!({
            "mode": "hosted", "latency_ms": 1, "min_bytes": 1, "information": "v1",
            "serve_on_battery": true, "server": [{"address": "a"}], "cache": {"days": 1},
            "hashes": {"percent": 9}, "proxy": {"listen": []}, "peer": {"uploads": 1},
            "publish": {"listen": ["10.0.0.1:80"]}, "hosted": {"uploads": 1},
        }))
        .unwrap();
        let fields = serde_json::to_value(&all).unwrap();
        assert_eq!(parts(&all).len(), fields.as_object().unwrap().len());
        let mut config = branch::Config::default();
        merge(&mut config, all);
        let (before, after) = (
            serde_json::to_value(branch::Config::default()).unwrap(),
            serde_json::to_value(&config).unwrap(),
        );
        for key in fields.as_object().unwrap().keys() {
            assert_ne!(before.get(key), after.get(key), "{key}");
        }
    }
}
