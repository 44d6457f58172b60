//! A typed client, over the Unix socket of this host or TLS to another one.
//!
//! Every method is one request. A client keeps idle connections, so a series of calls connects
//! once.

mod branch;
mod cluster;
mod pass;
mod paths;
mod people;
mod serial;
mod settings;
mod web;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Method, Url};
use rustls::{ClientConfig, RootCertStore};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trust::Fingerprint;

use crate::config::{Authentication, Portal, Target};
use crate::initiator::{
    AttachmentChange, AttachmentView, Connect, Connected, Discover, Discovered, Disk, DiskQuery,
    Initialize, InitiatorView, NewDiscoveryPortal, NewName, Rescanned, Wipe,
};
use crate::limits;
use crate::path::url;
use crate::request::{
    Change, DeviceChange, DeviceRemoval, EventQuery, LunChange, MoveRule, NewAccount, NewDevice,
    NewLun, NewRule, NewSecret, PortalChange, TargetChange, TaskQuery, Visitor,
};
use crate::view::{
    AccountView, Applied, Decision, DeviceView, LunAdded, NextEvents, PortalView, RuleView,
    SecretStored, SessionInfo, Status, TargetView, Task,
};
use crate::{Code, Problem, Secret};

pub use pass::Passed;
pub use serial::Line;
pub use web::{PostError, post};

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
    #[error("the exchange with the service at {place} broke off")]
    Exchange {
        /// Where.
        place: Place,
        /// How.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The client could not be made.
    #[error("the HTTP client could not be set up")]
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
    /// A certificate for its name, by one of the authorities in this PEM file.
    Authorities(PathBuf),
}

/// The management API of one service.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    place: Place,
    change: Change,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("place", &self.place)
            .finish_non_exhaustive()
    }
}

/// What a request body is when there is none.
const NOTHING: Option<&()> = None;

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
            (None, Ok(_)) => Err(ClientError::Setup("nobody showed a certificate".into())),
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
        })
    }

    /// Sends `change` (reason, expected generation) with every changing request from now on.
    #[must_use]
    pub fn with_change(mut self, change: Change) -> Self {
        self.change = change;
        self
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
        let Place::Host(host) = &self.place else {
            return Ok(url.clone());
        };
        let to = Url::parse(&format!("https://{host}"));
        let mut to = to.map_err(|error| ClientError::Setup(error.into()))?;
        to.set_path(url.path());
        to.set_query(url.query());
        Ok(to)
    }

    /// The service at a glance.
    pub async fn status(&self) -> Result<Status, ClientError> {
        self.read(&["status"], NOTHING).await
    }

    /// All targets.
    pub async fn targets(&self) -> Result<Vec<TargetView>, ClientError> {
        self.read(&["targets"], NOTHING).await
    }

    /// One target.
    pub async fn target(&self, name: &str) -> Result<TargetView, ClientError> {
        self.read(&["targets", name], NOTHING).await
    }

    /// Adds a target.
    pub async fn add_target(&self, target: &Target) -> Result<Applied, ClientError> {
        self.change(Method::POST, &["targets"], Some(target)).await
    }

    /// Changes a target.
    pub async fn change_target(
        &self,
        name: &str,
        to: &TargetChange,
    ) -> Result<Applied, ClientError> {
        self.change(Method::PATCH, &["targets", name], Some(to))
            .await
    }

    /// Removes a target; its sessions end, its devices stay.
    pub async fn remove_target(&self, name: &str) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["targets", name], NOTHING)
            .await
    }

    /// Adds a LUN to a target.
    pub async fn add_lun(&self, target: &str, lun: &NewLun) -> Result<LunAdded, ClientError> {
        self.change(Method::POST, &["targets", target, "luns"], Some(lun))
            .await
    }

    /// Removes a LUN from a target; its device stays.
    pub async fn remove_lun(&self, target: &str, number: u16) -> Result<Applied, ClientError> {
        let number = number.to_string();
        self.change(
            Method::DELETE,
            &["targets", target, "luns", &number],
            NOTHING,
        )
        .await
    }

    /// The access rules of a target, in order.
    pub async fn rules(&self, target: &str) -> Result<Vec<RuleView>, ClientError> {
        self.read(&["targets", target, "access"], NOTHING).await
    }

    /// What the access rules of a target say to an initiator, portal by portal.
    pub async fn decisions(
        &self,
        target: &str,
        visitor: &Visitor,
    ) -> Result<Vec<Decision>, ClientError> {
        self.read(&["targets", target, "access", "decision"], Some(visitor))
            .await
    }

    /// Adds an access rule.
    pub async fn add_rule(&self, target: &str, rule: &NewRule) -> Result<Applied, ClientError> {
        self.change(Method::POST, &["targets", target, "access"], Some(rule))
            .await
    }

    /// Removes the access rule at `position`; sessions that it allowed end.
    pub async fn remove_rule(&self, target: &str, position: usize) -> Result<Applied, ClientError> {
        let position = position.to_string();
        self.change(
            Method::DELETE,
            &["targets", target, "access", &position],
            NOTHING,
        )
        .await
    }

    /// Moves the access rule at `position`.
    pub async fn move_rule(
        &self,
        target: &str,
        position: usize,
        to: MoveRule,
    ) -> Result<Applied, ClientError> {
        let position = position.to_string();
        self.change(
            Method::POST,
            &["targets", target, "access", &position, "move"],
            Some(&to),
        )
        .await
    }

    /// All devices.
    pub async fn devices(&self) -> Result<Vec<DeviceView>, ClientError> {
        self.read(&["devices"], NOTHING).await
    }

    /// One device, with its reservations.
    pub async fn device(&self, name: &str) -> Result<DeviceView, ClientError> {
        self.read(&["devices", name], NOTHING).await
    }

    /// Starts to add a device; follow it with [`Self::task`].
    pub async fn add_device(&self, device: &NewDevice) -> Result<Task, ClientError> {
        self.change(Method::POST, &["devices"], Some(device)).await
    }

    /// Changes a device: grows it, sets its cache mode or its queue.
    pub async fn change_device(
        &self,
        name: &str,
        to: &DeviceChange,
    ) -> Result<Applied, ClientError> {
        self.change(Method::PATCH, &["devices", name], Some(to))
            .await
    }

    /// Removes a device from the settings.
    pub async fn remove_device(
        &self,
        name: &str,
        how: DeviceRemoval,
    ) -> Result<Applied, ClientError> {
        let mut url = url(&["devices", name]);
        if how.delete_file {
            url.query_pairs_mut().append_pair("delete_file", "true");
        }
        self.send(Method::DELETE, self.with_query(url), NOTHING)
            .await
    }

    /// Loads the medium, or accepts an empty RAM disk.
    pub async fn load_device(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::POST, &["devices", name, "load"], NOTHING)
            .await
    }

    /// Ejects the medium of a removable device.
    pub async fn eject_device(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::POST, &["devices", name, "eject"], NOTHING)
            .await
    }

    /// Removes every registration and reservation of a device.
    pub async fn clear_reservations(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["devices", name, "reservations"], NOTHING)
            .await
    }

    /// Takes a device away from the failover cluster that it belongs to.
    pub async fn release_device(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["devices", name, "cluster"], NOTHING)
            .await
    }

    /// How a task stands; with `after`, waits for its next change.
    pub async fn task(&self, id: u64, query: TaskQuery) -> Result<Task, ClientError> {
        self.read(&["tasks", &id.to_string()], Some(&query)).await
    }

    /// Tasks that are at work or ended lately.
    pub async fn tasks(&self) -> Result<Vec<Task>, ClientError> {
        self.read(&["tasks"], NOTHING).await
    }

    /// Asks a task to end; its state tells when it did.
    pub async fn cancel_task(&self, id: u64) -> Result<Task, ClientError> {
        self.change(Method::DELETE, &["tasks", &id.to_string()], NOTHING)
            .await
    }

    /// All portals.
    pub async fn portals(&self) -> Result<Vec<PortalView>, ClientError> {
        self.read(&["portals"], NOTHING).await
    }

    /// Adds a portal.
    pub async fn add_portal(&self, portal: &Portal) -> Result<Applied, ClientError> {
        self.change(Method::POST, &["portals"], Some(portal)).await
    }

    /// Enables or disables a portal.
    pub async fn change_portal(
        &self,
        name: &str,
        to: PortalChange,
    ) -> Result<Applied, ClientError> {
        self.change(Method::PATCH, &["portals", name], Some(&to))
            .await
    }

    /// Removes a portal; its sessions end.
    pub async fn remove_portal(&self, name: &str) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["portals", name], NOTHING)
            .await
    }

    /// All CHAP accounts, without their secrets.
    pub async fn accounts(&self) -> Result<Vec<AccountView>, ClientError> {
        self.read(&["chap"], NOTHING).await
    }

    /// Adds a CHAP account.
    pub async fn add_account(&self, account: &NewAccount) -> Result<SecretStored, ClientError> {
        self.change(Method::POST, &["chap"], Some(account)).await
    }

    /// Sets the secret of a CHAP account.
    pub async fn set_secret(
        &self,
        user: &str,
        to: &NewSecret,
    ) -> Result<SecretStored, ClientError> {
        self.change(Method::PUT, &["chap", user, "secret"], Some(to))
            .await
    }

    /// Removes a CHAP account and its secret.
    pub async fn remove_account(&self, user: &str) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["chap", user], NOTHING).await
    }

    /// Sessions open now.
    pub async fn sessions(&self) -> Result<Vec<SessionInfo>, ClientError> {
        self.read(&["sessions"], NOTHING).await
    }

    /// Ends a session.
    pub async fn drop_session(&self, tsih: u16) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["sessions", &tsih.to_string()], NOTHING)
            .await
    }

    /// Events, oldest first.
    pub async fn events(&self, query: &EventQuery) -> Result<Vec<events::Event>, ClientError> {
        self.read(&["events"], Some(query)).await
    }

    /// Events after a number as soon as there are any; none when none came within
    /// [`EVENT_WAIT_MAX`](crate::limits::EVENT_WAIT_MAX).
    pub async fn next_events(&self, query: &EventQuery) -> Result<NextEvents, ClientError> {
        self.read(&["events", "next"], Some(query)).await
    }

    /// What initiators prove before they are told which targets there are.
    pub async fn discovery(&self) -> Result<Authentication, ClientError> {
        self.read(&["discovery"], NOTHING).await
    }

    /// Sets what initiators prove in discovery; an empty proof is none.
    pub async fn set_discovery(&self, proof: &Authentication) -> Result<Applied, ClientError> {
        self.change(Method::PUT, &["discovery"], Some(proof)).await
    }

    /// Changes a LUN.
    pub async fn change_lun(
        &self,
        target: &str,
        number: u16,
        to: LunChange,
    ) -> Result<Applied, ClientError> {
        let number = number.to_string();
        let place = ["targets", target, "luns", &number];
        self.change(Method::PATCH, &place, Some(&to)).await
    }

    /// The initiator of this host.
    pub async fn initiator(&self) -> Result<InitiatorView, ClientError> {
        self.read(&["initiator"], NOTHING).await
    }

    /// Gives this host another initiator name.
    pub async fn set_initiator_name(&self, to: &NewName) -> Result<Applied, ClientError> {
        self.change(Method::PUT, &["initiator", "name"], Some(to))
            .await
    }

    /// Adds a portal to look for targets at.
    pub async fn add_discovery_portal(
        &self,
        portal: &NewDiscoveryPortal,
    ) -> Result<Applied, ClientError> {
        self.change(Method::POST, &["initiator", "portals"], Some(portal))
            .await
    }

    /// Looks for targets at a portal no more.
    pub async fn remove_discovery_portal(&self, address: &str) -> Result<Applied, ClientError> {
        let place = ["initiator", "portals", address];
        self.change(Method::DELETE, &place, NOTHING).await
    }

    /// Looks for targets.
    pub async fn discover(&self, at: &Discover) -> Result<Discovered, ClientError> {
        self.change(Method::POST, &["initiator", "discover"], Some(at))
            .await
    }

    /// What this host attaches.
    pub async fn attachments(&self) -> Result<Vec<AttachmentView>, ClientError> {
        self.read(&["initiator", "attachments"], NOTHING).await
    }

    /// Makes LUNs disks of this host.
    pub async fn connect(&self, what: &Connect) -> Result<Connected, ClientError> {
        self.change(Method::POST, &["initiator", "attachments"], Some(what))
            .await
    }

    /// Changes an attachment.
    pub async fn change_attachment(
        &self,
        id: &str,
        to: AttachmentChange,
    ) -> Result<Applied, ClientError> {
        let place = ["initiator", "attachments", id];
        self.change(Method::PATCH, &place, Some(&to)).await
    }

    /// Takes an attachment offline and out of the settings; refused while its disk is used.
    pub async fn disconnect(&self, id: &str) -> Result<Applied, ClientError> {
        let place = ["initiator", "attachments", id];
        self.change(Method::DELETE, &place, NOTHING).await
    }

    /// Brings the disk of an attachment online.
    pub async fn disk_online(&self, name: &str) -> Result<AttachmentView, ClientError> {
        self.change(Method::POST, &["disks", name, "online"], NOTHING)
            .await
    }

    /// Takes the disk of an attachment offline; refused while it is used.
    pub async fn disk_offline(&self, name: &str) -> Result<AttachmentView, ClientError> {
        self.change(Method::POST, &["disks", name, "offline"], NOTHING)
            .await
    }

    /// The disks of this host.
    pub async fn disks(&self, query: DiskQuery) -> Result<Vec<Disk>, ClientError> {
        self.read(&["disks"], Some(&query)).await
    }

    /// Starts to initialize a disk; follow it with [`Self::task`].
    pub async fn initialize_disk(&self, name: &str, how: &Initialize) -> Result<Task, ClientError> {
        self.change(Method::POST, &["disks", name, "initialize"], Some(how))
            .await
    }

    /// Starts to wipe a disk; follow it with [`Self::task`].
    pub async fn wipe_disk(&self, name: &str, how: &Wipe) -> Result<Task, ClientError> {
        self.change(Method::POST, &["disks", name, "wipe"], Some(how))
            .await
    }

    /// Looks at a disk's size and partitions anew.
    pub async fn rescan_disk(&self, name: &str) -> Result<Rescanned, ClientError> {
        self.change(Method::POST, &["disks", name, "rescan"], NOTHING)
            .await
    }

    async fn read<Q, A>(&self, segments: &[&str], query: Option<&Q>) -> Result<A, ClientError>
    where
        Q: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        let mut url = url(segments);
        if let Some(query) = query {
            append_query(&mut url, query);
        }
        self.send(Method::GET, url, NOTHING).await
    }

    async fn change<B, A>(
        &self,
        method: Method,
        segments: &[&str],
        body: Option<&B>,
    ) -> Result<A, ClientError>
    where
        B: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        self.send(method, self.with_query(url(segments)), body)
            .await
    }

    fn with_query(&self, mut url: Url) -> Url {
        append_query(&mut url, &self.change);
        url
    }

    async fn send<B, A>(&self, method: Method, url: Url, body: Option<&B>) -> Result<A, ClientError>
    where
        B: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        let mut request = self.http.request(method, self.at(&url)?);
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = request.send().await.map_err(|error| self.failure(error))?;
        self.answered(response).await
    }

    /// What the service has answered.
    async fn answered<A: DeserializeOwned>(
        &self,
        mut response: reqwest::Response,
    ) -> Result<A, ClientError> {
        let status = response.status();
        let mut answer = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| self.failure(error))?
        {
            if answer.len() + chunk.len() > limits::ANSWER_BYTES_MAX {
                return Err(self.broken("the answer is longer than this client takes"));
            }
            answer.extend_from_slice(&chunk);
        }
        if status.is_success() {
            let answer = if answer.is_empty() {
                b"null".as_slice()
            } else {
                &answer
            };
            return serde_json::from_slice(answer).map_err(|error| self.broken(error));
        }
        Err(ClientError::Problem(
            serde_json::from_slice(&answer).unwrap_or_else(|_| {
                Problem::new(
                    Code::Internal,
                    format!("the service answered with status {status}"),
                )
                .next("check that client and service are of the same version")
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
fn append_query<Q: Serialize + ?Sized>(url: &mut Url, query: &Q) {
    let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(query) else {
        return;
    };
    if fields.is_empty() {
        return;
    }
    let mut pairs = url.query_pairs_mut();
    for (name, value) in &fields {
        match value {
            serde_json::Value::Null => continue,
            serde_json::Value::String(text) => pairs.append_pair(name, text),
            other => pairs.append_pair(name, &other.to_string()),
        };
    }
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

    #[test]
    fn query_holds_what_is_there() {
        let mut url = url(&["events"]);
        append_query(
            &mut url,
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
        assert_eq!(client.with_query(url(&["targets"])).query(), None);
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
