//! The proxy, the trusted certificates and the error messages of connections to external servers.
//!
//! Like the proxy variables and the system's trust store, which they extend, the [`Settings`] apply to the whole process.
//! Connections between Sanctum's hosts use none of this.

#![forbid(unsafe_code)]

mod errors;
mod proxy;
mod tls;

use std::sync::{Arc, LazyLock};

use parking_lot::RwLock;

pub use errors::{describe, is_permanent, reply};
pub use proxy::{Proxy, environment, proxy_for};
pub use tls::{check_certificates, client};

/// The settings of this process.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Settings {
    /// Replaces the proxy of the environment.
    pub proxy: Option<Proxy>,
    /// PEM certificates to trust in addition to the system's.
    pub trusted: String,
}

static CURRENT: LazyLock<RwLock<Arc<Settings>>> = LazyLock::new(RwLock::default);

/// Applies settings to all later connections.
pub fn install(settings: Settings) {
    *CURRENT.write() = Arc::new(settings);
}

/// The installed settings.
pub fn current() -> Arc<Settings> {
    Arc::clone(&CURRENT.read())
}

/// An HTTP client for the server at `url`, which follows no redirect. `tls` comes from [`client`].
pub fn http(url: &url::Url, tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("sanctum/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy();
    proxy_for(url)
        .into_iter()
        .fold(builder, reqwest::ClientBuilder::proxy)
}
