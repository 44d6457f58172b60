//! `/certificate`: the site's TLS certificate.

use std::net::SocketAddr;

use api::operations::table::certificate::{
    self as op, AcmeSettings, CertificateFiles, CertificateNames,
};
use api::task::Task;
use api::{Result, problem};
use changes::By;

use crate::{App, Routes, listen_addresses};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::certificate(), |app: App| async move {
            app.site_certificate.view().await
        })
        .on(
            op::import_certificate(),
            |app: App, by: By, files: CertificateFiles| async move {
                app.site_certificate.import(&by, files).await
            },
        )
        .on(op::delete_certificate(), |app: App, by: By| async move {
            app.site_certificate.delete(&by).await
        })
        .on(
            op::request_certificate(),
            |app: App, by: By, names: CertificateNames| async move {
                app.site_certificate.request(&by, names).await
            },
        )
        .on(op::order_certificate(), order)
        .on(op::renew_certificate(), |app: App, by: By| async move {
            app.site_certificate.renew(&by)
        })
}

async fn order(app: App, by: By, settings: AcmeSettings) -> Result<Task> {
    if settings.http_port == 0 {
        return Err(
            problem!(InvalidRequest, "the port of the challenges cannot be 0").next("use port 80"),
        );
    }
    let consoles = listen_addresses::wanted(&app, &[])
        .into_iter()
        .filter(|(_, open)| open.people);
    let addresses =
        Vec::from_iter(consoles.map(|(it, _)| SocketAddr::new(it.ip(), settings.http_port)));
    if addresses.is_empty() {
        return Err(problem!(Refused, "the web console has no address")
            .next("set one with `sanctum host set --console`"));
    }
    listen_addresses::check(&app.bound, &addresses).map_err(|problem| {
        problem.next("forward port 80 to a free port above 1023, and give that port as --http-port")
    })?;
    app.site_certificate.use_acme(&by, settings)
}
