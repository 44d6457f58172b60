//! Hosted caches tell their networks where they are, and clients find them there (DNS-SD, RFC 6763). This is ours:
//! the published protocols leave it to a directory service that small sites do not have.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use boxed::JoinHandle;
use mdns_sd::{ServiceDaemon, ServiceEvent, ServiceInfo};
use parking_lot::Mutex;

use crate::config::Server;

/// What hosted caches are found as.
const KIND: &str = "_branch-cache._tcp.local.";

/// Looks for hosted caches until this goes.
pub(crate) struct Browser {
    found: Arc<Mutex<BTreeMap<String, Server>>>,
    daemon: Option<ServiceDaemon>,
    task: Option<JoinHandle<()>>,
}

impl Browser {
    /// Begins to look. Within a runtime.
    pub(crate) fn start() -> Self {
        let found: Arc<Mutex<BTreeMap<String, Server>>> = Arc::default();
        let daemon = ServiceDaemon::new().ok();
        let events = daemon.as_ref().and_then(|daemon| daemon.browse(KIND).ok());
        let into = Arc::clone(&found);
        let task = events.map(|events| {
            boxed::spawn(async move {
                while let Ok(event) = events.recv_async().await {
                    match event {
                        ServiceEvent::ServiceResolved(info) => {
                            let addresses =
                                info.addresses.iter().map(mdns_sd::ScopedIp::to_ip_addr);
                            // Where there are several, any will do; the same one each time.
                            let Some(address) = addresses.filter(IpAddr::is_ipv4).min() else {
                                continue;
                            };
                            let server = Server {
                                address: SocketAddr::new(address, info.port).to_string(),
                                tls_port: None,
                                thumbprint: None,
                            };
                            let mut found = into.lock();
                            if found.len() < crate::limits::PEERS_MAX {
                                found.insert(info.fullname.clone(), server);
                            }
                        }
                        ServiceEvent::ServiceRemoved(_, name) => {
                            into.lock().remove(&name);
                        }
                        _ => {}
                    }
                }
            })
        });
        Self {
            found,
            daemon,
            task,
        }
    }

    /// Those that are there now.
    pub(crate) fn found(&self) -> Vec<Server> {
        self.found.lock().values().cloned().collect()
    }
}

impl std::fmt::Debug for Browser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Browser").field(&self.found()).finish()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
        if let Some(daemon) = self.daemon.take() {
            let _ = daemon.shutdown();
        }
    }
}

/// Tells the networks of a hosted cache, until this goes.
pub(crate) struct Announced(ServiceDaemon);

impl Announced {
    /// Begins to tell. A cache at all addresses is told with those that each network knows.
    ///
    /// # Errors
    /// The daemon's.
    pub(crate) fn start(at: SocketAddr) -> Result<Self, mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        let host = host.split('.').next().unwrap_or("host").to_owned();
        let name = format!("{host}-{}", at.port());
        let address = (!at.ip().is_unspecified()).then(|| at.ip().to_string());
        let info = ServiceInfo::new(
            KIND,
            &name,
            &format!("{host}.local."),
            address.clone().unwrap_or_default().as_str(),
            at.port(),
            &[("version", "2")][..],
        )?;
        daemon.register(match address {
            Some(_) => info,
            None => info.enable_addr_auto(),
        })?;
        Ok(Self(daemon))
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        let _ = self.0.shutdown();
    }
}

impl std::fmt::Debug for Announced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Announced")
    }
}
