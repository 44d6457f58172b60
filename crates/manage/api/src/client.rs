//! A typed client, over the Unix socket of this host or TLS to another one.
//!
//! Every method is one request; the [table of operations](crate::operations::table) generates them.
//! A client keeps idle connections, so a series of calls connects once.

mod pass;
mod serial;

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Url};
use rustls::{ClientConfig, RootCertStore};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trust::Fingerprint;

use crate::cluster::{ClusterQuery, ClusterView};
use crate::operations::{Method, Operation};
use crate::path::url_of;
use crate::request::Change;
use crate::vm_images::{ChunkQuery, Upload};
use crate::{Code, Problem, Secret, limits};

pub use pass::Passed;
pub use serial::Line;

/// Why a call gave no answer of its type.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing answers there, or somebody else does.
    #[error("cannot reach the service at {place}")]
    Unreachable {
        /// Where.
        place: Place,
        /// Why not.
        source: io::Error,
    },
    /// The service refused, and says why.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// The exchange broke off, or the answer is not of this API.
    #[error("the request to the service at {place} failed")]
    Exchange {
        /// Where.
        place: Place,
        /// How.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The client could not be made.
    #[error("cannot set up the HTTP client")]
    Setup(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Where a service is asked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Place {
    /// At a socket of this host.
    Socket(PathBuf),
    /// At an address and port of another one.
    Host(String),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => path.display().fmt(f),
            Self::Host(host) => f.write_str(host),
        }
    }
}

/// What another host is known by.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum KnownBy {
    /// Its key.
    Key(Fingerprint),
    /// The key of any node of a cluster, whose address moves between the nodes.
    AnyKey(Vec<Fingerprint>),
    /// A certificate for its name, by one of the authorities in this PEM file.
    Authorities(PathBuf),
}

/// The management API of one service.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    place: Place,
    change: Change,
    /// `HOST/ROLE` of the service that the node passes all requests on to.
    forward: Option<String>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("place", &self.place)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// A client of the service behind `socket`. Nothing is connected yet.
    ///
    /// # Errors
    /// [`ClientError::Setup`] when the HTTP client cannot be made.
    pub fn new(socket: impl Into<PathBuf>) -> Result<Self, ClientError> {
        let socket = socket.into();
        let tls = no_tls().map_err(|error| ClientError::Setup(error.into()))?;
        let http = reqwest::Client::builder()
            .unix_socket(socket.clone())
            .tls_backend_preconfigured(tls)
            .timeout(limits::ANSWER_TIME_MAX)
            .no_proxy()
            .build()
            .map_err(|error| ClientError::Setup(error.into()))?;
        Ok(Self {
            http,
            place: Place::Socket(socket),
            change: Change::default(),
            forward: None,
        })
    }

    /// A client of the service of another host, at `host` (a name or an address, with its port); `token` is
    /// what it shows there. Nothing is connected yet. Waits for the disk where a file is named.
    ///
    /// # Errors
    /// [`ClientError::Setup`] when the HTTP client cannot be made, or the file cannot be used.
    pub fn remote(
        host: &str,
        known_by: &KnownBy,
        token: Option<&Secret>,
    ) -> Result<Self, ClientError> {
        let tls = match known_by {
            KnownBy::Key(key) => trust::client_of(*key),
            KnownBy::AnyKey(keys) => trust::client_of_any(keys),
            KnownBy::Authorities(file) => trust::client_by(file),
        };
        let tls = tls.map_err(|error| ClientError::Setup(error.into()))?;
        Self::over(host, tls, token)
    }

    /// Who answers at `host`: for a person to compare, who has not been there before. Nothing is sent.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`]
    pub async fn who_answers(host: &str) -> Result<Fingerprint, ClientError> {
        let looked = trust::client_that_looks();
        let (tls, seen) = looked.map_err(|error| ClientError::Setup(error.into()))?;
        let left = Self::over(host, tls, None)?.session().await;
        match (seen.fingerprint(), left) {
            (Some(found), _) => Ok(found),
            (None, Err(error)) => Err(error),
            (None, Ok(_)) => Err(ClientError::Setup(
                "the server presented no certificate".into(),
            )),
        }
    }

    fn over(host: &str, tls: ClientConfig, token: Option<&Secret>) -> Result<Self, ClientError> {
        let setup = |error: reqwest::Error| ClientError::Setup(error.into());
        let mut headers = HeaderMap::new();
        if let Some(token) = token {
            let bearer = HeaderValue::try_from(format!("Bearer {}", token.expose()));
            let mut bearer = bearer.map_err(|error| ClientError::Setup(error.into()))?;
            bearer.set_sensitive(true);
            headers.insert(AUTHORIZATION, bearer);
        }
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .default_headers(headers)
            .connect_timeout(limits::CONNECT_TIME_MAX)
            .timeout(limits::ANSWER_TIME_MAX)
            .redirect(Policy::none())
            .no_proxy()
            .build()
            .map_err(setup)?;
        Ok(Self {
            http,
            place: Place::Host(host.to_owned()),
            change: Change::default(),
            forward: None,
        })
    }

    /// Sends `change` (reason, expected generation) with every changing request from now on.
    #[must_use]
    pub fn with_change(mut self, change: Change) -> Self {
        self.change = change;
        self
    }

    /// Has the node that this client talks to pass all requests on to a service of its site.
    #[must_use]
    pub fn forwarded(mut self, service: &crate::site::SiteService) -> Self {
        self.forward = Some(format!("{}/{}", service.host, service.role.name()));
        self
    }

    /// Whether requests go to another host, or may.
    pub const fn is_remote(&self) -> bool {
        self.forward.is_some() || matches!(self.place, Place::Host(_))
    }

    /// What it sends with every changing request.
    pub const fn carried_change(&self) -> &Change {
        &self.change
    }

    /// Where it asks.
    pub const fn place(&self) -> &Place {
        &self.place
    }

    /// A request's address: that of another host, where one is asked.
    fn at(&self, url: &Url) -> Result<Url, ClientError> {
        let mut url = url.clone();
        if let Some(service) = &self.forward {
            let path = url.path().trim_start_matches(crate::PREFIX).to_owned();
            url.set_path(&format!(
                "{}{}{service}{path}",
                crate::PREFIX,
                crate::site::FORWARD
            ));
        }
        let Place::Host(host) = &self.place else {
            return Ok(url);
        };
        let to = Url::parse(&format!("https://{host}"));
        let mut to = to.map_err(|error| ClientError::Setup(error.into()))?;
        to.set_path(url.path());
        to.set_query(url.query());
        Ok(to)
    }

    /// Waits until the service listens on all its addresses for other hosts. It binds new ones shortly after a change.
    #[boxed::future]
    pub async fn wait_until_listening(&self) -> Result<(), ClientError> {
        for _ in 0..limits::LISTEN_POLLS {
            let host = self.host().await?;
            if host
                .listening
                .as_ref()
                .is_none_or(|bound| host.listen.iter().all(|address| bound.contains(address)))
            {
                return Ok(());
            }
            tokio::time::sleep(limits::LISTEN_POLL).await;
        }
        Err(Problem::new(Code::Refused, "the service cannot listen on all its addresses").next("find the cause with `sanctum health`, and change them with `sanctum host set --listen`").into())
    }

    /// The cluster as this host sees it.
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.cluster_view(&ClusterQuery::default()).await
    }

    /// Sends the next chunk of an upload.
    pub async fn upload_chunk(
        &self,
        upload: &str,
        offset: u64,
        data: Vec<u8>,
    ) -> Result<Upload, ClientError> {
        let operation = crate::operations::table::vm_images::upload_chunk().operation;
        let url = with_query(url_of(operation.path, &[upload]), &ChunkQuery { offset });
        let request = self
            .request(operation.method, &url)?
            .header(CONTENT_TYPE, "application/octet-stream");
        self.send(request.body(data)).await
    }

    /// The URL of an operation, with this client's [`Change`] unless the operation is read-only.
    pub(crate) fn url_of(&self, operation: &Operation, parameters: &[&str]) -> Url {
        let url = url_of(operation.path, parameters);
        match operation.read_only {
            true => url,
            false => with_query(url, &self.change),
        }
    }

    pub(crate) fn request(&self, method: Method, url: &Url) -> Result<RequestBuilder, ClientError> {
        let method = match method {
            Method::Get => reqwest::Method::GET,
            Method::Post => reqwest::Method::POST,
            Method::Put => reqwest::Method::PUT,
            Method::Patch => reqwest::Method::PATCH,
            Method::Delete => reqwest::Method::DELETE,
        };
        Ok(self.http.request(method, self.at(url)?))
    }

    pub(crate) async fn send<A: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<A, ClientError> {
        let body = self.exchange(request).await?;
        serde_json::from_slice(&body).map_err(|error| self.broken(error))
    }

    #[boxed::future]
    async fn exchange(&self, request: RequestBuilder) -> Result<Vec<u8>, ClientError> {
        let response = request.send().await.map_err(|error| self.failure(error))?;
        self.json_body(response).await
    }

    /// The JSON text of a successful response.
    async fn json_body(&self, mut response: reqwest::Response) -> Result<Vec<u8>, ClientError> {
        let status = response.status();
        let mut answer = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| self.failure(error))?
        {
            if answer.len() + chunk.len() > limits::ANSWER_BYTES_MAX {
                return Err(self.broken("the response exceeds the client's size limit"));
            }
            answer.extend_from_slice(&chunk);
        }
        if status.is_success() {
            return Ok(if answer.is_empty() {
                b"null".to_vec()
            } else {
                answer
            });
        }
        Err(ClientError::Problem(
            serde_json::from_slice(&answer).unwrap_or_else(|_| {
                Problem::new(
                    Code::Internal,
                    format!("the service returned HTTP status {status}"),
                )
                .next("check that the client and the service are the same version")
            }),
        ))
    }

    fn failure(&self, error: reqwest::Error) -> ClientError {
        if error.is_connect() {
            let source = io_cause(&error).unwrap_or_else(|| io::Error::other(innermost(&error)));
            return ClientError::Unreachable {
                place: self.place.clone(),
                source,
            };
        }
        self.broken(error)
    }

    fn broken(&self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClientError {
        ClientError::Exchange {
            place: self.place.clone(),
            source: source.into(),
        }
    }
}

/// The socket needs no TLS, but the HTTP client wants to know how it is done. Unless told, it asks for a
/// provider of the whole process, and reads all certificates of the system.
fn no_tls() -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let nobody = RootCertStore::empty();
    Ok(config.with_root_certificates(nobody).with_no_client_auth())
}

/// Writes the fields of a flat value into the query of `url`; absent fields leave nothing behind.
pub(crate) fn with_query<Q: Serialize>(mut url: Url, query: &Q) -> Url {
    let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(query) else {
        return url;
    };
    for (name, value) in &fields {
        match value {
            serde_json::Value::Null => continue,
            serde_json::Value::String(text) => url.query_pairs_mut().append_pair(name, text),
            other => url.query_pairs_mut().append_pair(name, &other.to_string()),
        };
    }
    url
}

/// What lies at the bottom of a chain of causes.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// The operating system's word at the bottom of a chain of causes.
fn io_cause(error: &(dyn std::error::Error + 'static)) -> Option<io::Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<io::Error>()
            && let Some(errno) = io.raw_os_error()
        {
            return Some(io::Error::from_raw_os_error(errno));
        }
        cause = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::table;
    use crate::request::EventQuery;

    #[test]
    fn query_holds_what_is_there() {
        let url = with_query(
            url_of("/events", &[]),
            &EventQuery {
                since_id: Some(7),
                code: Some("a b&c".to_owned()),
                ..EventQuery::default()
            },
        );
        let mut pairs: Vec<_> = url.query_pairs().into_owned().collect();
        pairs.sort();
        assert_eq!(
            pairs,
            [
                ("code".to_owned(), "a b&c".to_owned()),
                ("since_id".to_owned(), "7".to_owned())
            ]
        );
    }

    #[test]
    fn an_empty_change_adds_no_query() {
        let client = Client::new("/nowhere/api.sock").unwrap();
        assert_eq!(
            client.url_of(&table::add_target().operation, &[]).query(),
            None
        );
    }

    #[test]
    fn only_changes_carry_the_reason_and_precondition() {
        let client = Client::new("/nowhere/api.sock")
            .unwrap()
            .with_change(Change {
                reason: Some("why".to_owned()),
                expect: Some(7),
            });
        for change in [
            table::add_target().operation,
            table::export_settings().operation,
        ] {
            let url = client.url_of(&change, &[]);
            let mut pairs: Vec<_> = url.query().unwrap().split('&').collect();
            pairs.sort_unstable();
            assert_eq!(pairs, ["expect=7", "reason=why"]);
        }
        for read in [
            table::targets().operation,
            table::diff_settings().operation,
            table::diff_policy().operation,
        ] {
            assert_eq!(client.url_of(&read, &[]).query(), None);
        }
    }

    #[tokio::test]
    async fn nobody_listening_is_unreachable_with_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let client = Client::new(dir.path().join("api.sock")).unwrap();
        match client.status().await {
            Err(ClientError::Unreachable { source, .. }) => {
                assert_eq!(source.kind(), io::ErrorKind::NotFound);
            }
            other => panic!("expected unreachable, got {other:?}"),
        }
    }
}
