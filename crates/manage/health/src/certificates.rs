//! Expiry of the certificates that an administrator has installed. Generated certificates last for centuries.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use changes::Admin;
use jiff::Timestamp;
use x509_parser::pem::Pem;

use crate::monitor::Monitor;
use crate::tracker::Group;
use crate::{limits, probe};

const CONSOLE: &str = "renew the files named by service.certificate and service.certificate_key";
const BRANCH: &str = "install a new certificate with `sanctum branch certificate import`";

pub(crate) async fn follow(monitor: Arc<Monitor>, admin: Admin) {
    // While a file is unreadable, the service keeps its last certificate.
    let mut expiries = BTreeMap::new();
    let mut ticks = tasks::ticks(limits::CERTIFICATE_INTERVAL);
    loop {
        let console = admin
            .current()
            .ok()
            .and_then(|current| current.document.service.certificate.clone());
        let branch = admin
            .branch_cache()
            .is_ok()
            .then(|| admin.data_dir().path().join("branch/certificate.pem"));
        let (mut checks, mut unobserved) = (Vec::new(), Vec::new());
        for (subject, file, remedy) in [
            ("console", console, CONSOLE),
            ("branch cache", branch, BRANCH),
        ] {
            let Some(file) = file else { continue };
            let end = probe::read(file.clone())
                .await
                .and_then(|bytes| expiry(&bytes));
            // A branch cache has no file until a certificate is installed.
            if end.is_none() && subject == "console" {
                unobserved.push(Group::subject("certificate-expiry", subject));
                checks.push(unreadable(subject, &file));
            }
            expiries.extend(end.map(|end| (subject, end)));
            let found = expiries
                .get(subject)
                .and_then(|end| check(subject, *end, Timestamp::now()));
            checks.extend(found.map(|check| check.remedy(remedy)));
        }
        monitor.unobserved.lock().insert("certificates", unobserved);
        monitor.report("certificates", checks);
        ticks.tick().await;
    }
}

fn unreadable(subject: &str, file: &Path) -> HealthCheck {
    let message = format!("cannot read the TLS certificate of the {subject}");
    HealthCheck::new(
        HealthStatus::Warning,
        "certificate-unreadable",
        subject,
        message,
    )
    .cause(format!(
        "{} is missing, not readable by the service, or not a PEM certificate",
        file.display()
    ))
    .remedy("fix the file named by service.certificate")
}

/// The end of validity of the first certificate in a PEM file.
fn expiry(bytes: &[u8]) -> Option<Timestamp> {
    let text = user_text::decode(bytes).ok()?;
    let mut blocks = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
    let block = blocks.find(|block| block.label == "CERTIFICATE")?;
    let end = block.parse_x509().ok()?.validity().not_after.timestamp();
    Some(Timestamp::from_second(end).unwrap_or(Timestamp::MAX))
}

/// The check for a certificate that ends soon or has ended.
pub fn check(subject: &str, end: Timestamp, now: Timestamp) -> Option<HealthCheck> {
    let severity = match (end.as_second() - now.as_second()) / 86_400 {
        ..limits::CERTIFICATE_CRITICAL_DAYS => HealthStatus::Critical,
        limits::CERTIFICATE_WARNING_DAYS.. => return None,
        _ => HealthStatus::Warning,
    };
    let verb = if end < now { "expired" } else { "expires" };
    let message = format!("the TLS certificate of the {subject} {verb} at {end}");
    Some(
        HealthCheck::new(severity, "certificate-expiry", subject, message)
            .cause("the certificate has not been renewed"),
    )
}
