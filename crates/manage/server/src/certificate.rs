//! TLS certificate of the console and the API: the administrator's files, or a self-signed certificate.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use changes::Admin;
use cluster_ops::ClusterHost;
use events::Draft;
use host_ops::pacer::Pacer;
use node::trust::{Fingerprint, ForPeople, TrustError};
use parking_lot::Mutex;
use settings::ServiceSettings;
use tasks::blocking;
use tokio_rustls::rustls::ServerConfig;

use crate::limits;

/// What is shown is made of this, and made anew when it changes.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Source {
    /// This host's own key, under these names.
    Own(Vec<String>),
    /// Files of the administrator's, with when they were changed.
    Given {
        certificate: (PathBuf, Option<SystemTime>),
        key: (PathBuf, Option<SystemTime>),
    },
}

/// What is shown now.
#[derive(Default)]
pub(crate) struct Certificate(Mutex<State>);

#[derive(Default)]
struct State {
    /// What was looked at last, whether or not it could be used.
    source: Option<Source>,
    shown: Option<ForPeople>,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Certificate")
            .field(&self.0.lock().source)
            .finish()
    }
}

impl Certificate {
    /// How connections of people are taken; none before there is a certificate.
    pub(crate) fn config(&self) -> Option<Arc<ServerConfig>> {
        Some(Arc::clone(&self.0.lock().shown.as_ref()?.config))
    }

    /// The key that is shown, where it is not this one.
    pub(crate) fn other_than(&self, own: Fingerprint) -> Option<String> {
        let shown = self.0.lock().shown.as_ref()?.fingerprint;
        (shown != own).then(|| shown.to_string())
    }
}

/// Follows the settings, and the files that they name, for ever.
pub(crate) async fn follow(certificate: Arc<Certificate>, admin: Admin, host: ClusterHost) {
    let mut pacer = Pacer::new(&admin, &host, limits::LISTENERS_TEND);
    loop {
        renew(&certificate, &admin, &host).await;
        let must_poll = !matches!(certificate.0.lock().source, Some(Source::Own(_)));
        pacer.wait(must_poll).await;
    }
}

/// Where what is there now cannot be used, what was shown before stays; where nothing was, it is the host's own.
async fn renew(shown: &Certificate, admin: &Admin, host: &ClusterHost) {
    let Ok(current) = admin.current() else {
        return;
    };
    let service = &current.document.service;
    let own = Source::Own(names(host, service));
    let source = match service
        .certificate
        .clone()
        .zip(service.certificate_key.clone())
    {
        None => own.clone(),
        Some((certificate, key)) => match blocking(move || dated(&certificate, &key)).await {
            Ok(source) => source,
            Err(_) => return,
        },
    };
    let state = &shown.0;
    if state.lock().source.as_ref() == Some(&source) {
        return;
    }
    let made = make(host, source.clone()).await;
    state.lock().source = Some(source);
    match made {
        Ok(shown) => state.lock().shown = Some(shown),
        Err(error) => {
            tell(admin, &error);
            if state.lock().shown.is_none() {
                let own = make(host, own).await.ok();
                let mut state = state.lock();
                if own.is_none() {
                    // A full disk, say: tried again.
                    state.source = None;
                }
                state.shown = own;
            }
        }
    }
}

async fn make(host: &ClusterHost, source: Source) -> Result<ForPeople, TrustError> {
    let trust = host.trust();
    let made = blocking(move || match &source {
        Source::Own(names) => trust.server_for_people(names),
        Source::Given { certificate, key } => node::trust::server_with(&certificate.0, &key.0),
    });
    let made = made.await;
    made.unwrap_or_else(|problem| Err(TrustError::Crypto(problem.what)))
}

fn dated(certificate: &Path, key: &Path) -> Source {
    let changed = |path: &Path| path.metadata().and_then(|about| about.modified()).ok();
    Source::Given {
        certificate: (certificate.to_owned(), changed(certificate)),
        key: (key.to_owned(), changed(key)),
    }
}

/// What people may have typed to come here: the host's label first.
fn names(host: &ClusterHost, service: &ServiceSettings) -> Vec<String> {
    let mut others = BTreeSet::from(["localhost".to_owned()]);
    let addresses = service.console.iter().map(SocketAddr::ip);
    others.extend(addresses.map(|ip| ip.to_string()));
    if let Some(node) = host.node() {
        node.member().voter().look(|state| {
            let own = state.settings.addresses.iter();
            others.extend(own.map(|net| net.addr().to_string()));
            if !state.settings.name.is_empty() {
                others.insert(state.settings.name.clone());
            }
        });
    }
    others.remove(&service.name);
    std::iter::once(service.name.clone())
        .chain(others)
        .collect()
}

fn tell(admin: &Admin, error: &TrustError) {
    let message = "Cannot load the configured TLS certificate of the web console and API; another certificate is in use";
    let draft = Draft::error("certificate-unusable", "service.certificate", message);
    let next = "fix the files named by service.certificate and service.certificate_key; they are reloaded when they change";
    admin
        .events()
        .record(draft.cause(&error.to_string()).next_step(next).provoked());
}
