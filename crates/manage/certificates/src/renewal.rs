//! Renews an ACME certificate when it is due, and reports a certificate that may expire.

use std::time::{Duration, Instant};

use api::health::HealthCheck;
use api::health::HealthStatus::Warning;
use api::operations::table::certificate::InstalledCertificate;
use host_ops::pacer::Pacer;
use jiff::Timestamp;

use crate::store::{self, Stored};
use crate::{Certificates, SUBJECT, limits};

fn lifetime(certificate: &InstalledCertificate) -> Duration {
    certificate
        .not_after
        .duration_since(certificate.not_before)
        .unsigned_abs()
}

/// Whether at most `1 / part` of the lifetime is left.
fn is_in_last(part: u32, certificate: &InstalledCertificate, now: Timestamp) -> bool {
    now >= certificate.not_after - lifetime(certificate) / part
}

pub(crate) fn checks(
    stored: &Stored,
    certificate: &InstalledCertificate,
    now: Timestamp,
) -> Vec<HealthCheck> {
    let remedy = match stored.acme {
        Some(_) => {
            "fix the cause, then run `sanctum certificate renew`, or `sanctum certificate acme` for a new account"
        }
        None => "install a new certificate with `sanctum certificate import`",
    };
    let failed = stored.failure.iter().map(|why| {
        let message = format!(
            "cannot renew the TLS certificate, which expires at {}",
            certificate.not_after
        );
        HealthCheck::new(Warning, "certificate-renewal", SUBJECT, message).cause(why)
    });
    // A short-lived certificate is always near its end. Renewal also stops without an error, as when quorum is lost.
    let is_overdue = stored.acme.is_none() || is_in_last(4, certificate, now);
    let expiry =
        health::certificate_expiry(SUBJECT, certificate.not_after, now).filter(|_| is_overdue);
    failed
        .chain(expiry)
        .map(|check| check.remedy(remedy))
        .collect()
}

impl Certificates {
    /// Follows the stored certificate until the future is dropped. In a cluster, the leader renews it.
    #[boxed::future]
    pub async fn follow(self) {
        let ops = &self.ops;
        let mut pacer = Pacer::new(ops, ops.cluster(), limits::POLL);
        let (mut attempt, mut known, mut copied) = (None::<Instant>, Stored::default(), 0);
        let mut changes = self.watch();
        loop {
            let mut all = Vec::new();
            match self.refresh().await {
                Ok(stored) => known = stored,
                Err(problem) => {
                    let message = "cannot read the TLS certificate of the site".to_owned();
                    let check =
                        HealthCheck::new(Warning, "certificate-unreadable", SUBJECT, message);
                    all.push(check.cause(&problem.what).remedy(&problem.next_step));
                }
            }
            // The next pass tries again.
            let _ = store::synchronize(ops, &mut copied).await;
            if let Some(loaded) = self.loaded() {
                let (certificate, now) = (&loaded.view, Timestamp::now());
                all.extend(checks(&known, certificate, now));
                let pause = (lifetime(certificate) / limits::ATTEMPTS_PER_LIFETIME)
                    .clamp(limits::RETRY.0, limits::RETRY.1);
                if known.acme.is_some()
                    && is_in_last(3, certificate, now)
                    && attempt.is_none_or(|last| tasks::now() >= last + pause)
                    && store::shared_node(ops)
                        .is_none_or(|node| node.member().voter().watch().borrow().leads())
                {
                    attempt = Some(tasks::now());
                    let _ = self.renew(&host_ops::accounts::by_service(
                        "the automatic renewal".to_owned(),
                    ));
                }
            }
            ops.health().report("site-certificate", all);
            tokio::select! {
                () = pacer.wait(false) => {}
                Ok(()) = changes.changed() => {}
            }
        }
    }
}
