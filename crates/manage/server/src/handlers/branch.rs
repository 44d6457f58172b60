//! `/branch`: the branch cache. Settings changes use the common transaction; other work runs on its own runtime.

mod contents;
mod jobs;
mod smb;

use api::branch::{
    BranchChange, BranchSettings, CertificateView, CertificateWithKey, Fetched, KeyChange,
    KeyExported, Status, UnderPassphrase,
};
use api::request::Page;
use api::view::Applied;
use api::{Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use branch::{NewKey, Refused, Service};
use changes::{Admin, By};

use crate::paging::{Part, part};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::branch(), show)
        .on(op::branch_settings(), settings)
        .on(op::change_branch(), change)
        .on(op::branch_fetched(), fetched)
        .on(op::flush_branch(), flush)
        .on(op::set_branch_key(), set_key)
        .on(op::export_branch_key(), export_key)
        .on(op::branch_certificate(), certificate)
        .on(op::import_branch_certificate(), import_certificate)
        .on(op::export_branch_certificate(), export_certificate)
        .merge(contents::routes())
        .merge(jobs::routes())
        .merge(smb::routes())
}

/// What events of this are about.
const SUBJECT: &str = "branch";

async fn show(admin: Admin) -> Result<Status> {
    Ok(admin.branch_cache()?.service().status())
}

async fn settings(admin: Admin) -> Result<BranchSettings> {
    admin.branch_cache()?;
    let current = admin.current()?;
    Ok(BranchSettings {
        generation: current.generation.number,
        settings: current.document.branch.clone(),
    })
}

async fn change(admin: Admin, by: By, to: BranchChange) -> Result<Applied> {
    admin.branch_cache()?;
    let what = format!("change the branch cache: {}", to.parts().join(", "));
    let changed = admin.edit(by, what, move |document| {
        to.apply_to(&mut document.branch);
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn fetched(admin: Admin, page: Page) -> Result<Part<Fetched>> {
    let all = admin
        .branch_cache()?
        .ask(|service| async move { Ok(service.fetched().await) });
    Ok(part(all.await?, &page, |fetched| fetched.url.clone()))
}

/// Does something that is no change of the settings, and records it.
async fn act<T, F>(
    admin: &Admin,
    by: &By,
    (code, what): (&'static str, &str),
    work: impl FnOnce(Service) -> F + Send + 'static,
) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Refused>> + Send,
{
    admin.expected(by)?;
    let done = admin.branch_cache()?.ask(work).await?;
    admin.record(by, code, SUBJECT, what.to_owned());
    Ok(done)
}

async fn flush(admin: Admin, by: By) -> Result<()> {
    let event = ("branch-flushed", "flushed the branch cache");
    let flushed = act(&admin, &by, event, |service| async move {
        service.flush().await
    });
    flushed.await
}

async fn set_key(admin: Admin, by: By, key: KeyChange) -> Result<()> {
    let key = match key {
        KeyChange::Random => NewKey::Random,
        KeyChange::Passphrase { passphrase } => NewKey::Passphrase(passphrase.expose().to_owned()),
        KeyChange::Exported { key, passphrase } => {
            let key = STANDARD.decode(key.expose().trim()).map_err(|_| {
                problem!(InvalidRequest, "invalid exported key: it is not Base64")
                    .next("use the file that `sanctum branch key export` wrote on the other server")
            })?;
            NewKey::Exported(key, passphrase.expose().to_owned())
        }
    };
    let event = ("branch-key-set", "changed the content server key");
    let set = act(&admin, &by, event, |service| async move {
        service.set_key(key).await
    });
    set.await
}

async fn export_key(admin: Admin, by: By, under: UnderPassphrase) -> Result<KeyExported> {
    let event = ("branch-key-exported", "exported the content server key");
    let exported = act(&admin, &by, event, |service| async move {
        service.export_key(under.passphrase.expose()).await
    });
    Ok(KeyExported {
        key: STANDARD.encode(exported.await?),
    })
}

async fn certificate(admin: Admin) -> Result<CertificateView> {
    let shown = admin
        .branch_cache()?
        .ask(|service| async move { service.certificate().await });
    let (certificate, thumbprint) = shown.await?;
    Ok(CertificateView {
        certificate,
        thumbprint,
    })
}

async fn export_certificate(admin: Admin, by: By) -> Result<CertificateWithKey> {
    let event = (
        "branch-certificate-exported",
        "exported the branch cache certificate and its private key",
    );
    let exported = act(&admin, &by, event, |service| async move {
        service.export_certificate().await
    });
    Ok(CertificateWithKey {
        pem: Secret::new(exported.await?),
    })
}

async fn import_certificate(
    admin: Admin,
    by: By,
    with: CertificateWithKey,
) -> Result<CertificateView> {
    let event = (
        "branch-certificate-set",
        "replaced the branch cache certificate",
    );
    let imported = act(&admin, &by, event, |service| async move {
        service.import_certificate(with.pem.expose()).await
    });
    imported.await?;
    certificate(admin).await
}
