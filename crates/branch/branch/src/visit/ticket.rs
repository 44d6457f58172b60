//! Gets the calling user's Kerberos ticket for a file server.
//!
//! MIT's `kvno` requests it, so every kind of credential cache, `krb5.conf` and cross-realm trusts work as they do for
//! other programs. This runs in the user's process: the proxy never sees the ticket-granting ticket.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::Arc;

use hyper::header::HeaderValue;
use tokio::sync::Mutex;
use url::Host;
use zeroize::Zeroizing;

use super::VisitError;
use crate::limits;
use crate::origin::share::ticket_in;

/// The last ticket, with the name of its server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Tickets(Arc<Mutex<Option<(String, HeaderValue)>>>);

impl Tickets {
    /// Returns an `Authorization` header for `host`. A ticket that the server has `refused` is requested again.
    pub(super) async fn get(
        &self,
        host: &str,
        refused: Option<&HeaderValue>,
    ) -> Result<HeaderValue, VisitError> {
        let mut last = self.0.lock().await;
        if let Some((server, ticket)) = &*last
            && server == host
            && Some(ticket) != refused
        {
            return Ok(ticket.clone());
        }
        *last = None;
        let server = host.to_owned();
        let ticket = boxed::spawn_blocking(move || request(&server)).await;
        let ticket = ticket.unwrap_or_else(|error| Err(error.to_string()));
        let ticket = ticket.map_err(|cause| VisitError::Ticket(host.to_owned(), cause))?;
        *last = Some((host.to_owned(), ticket.clone()));
        Ok(ticket)
    }
}

fn request(host: &str) -> Result<HeaderValue, String> {
    if !matches!(Host::parse(host), Ok(Host::Domain(_))) {
        return Err("Kerberos needs the server's DNS name, not its IP address".to_owned());
    }
    let directory = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory =
        directory.map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let cache = directory.path().join("ticket");
    let mut command = Command::new("kvno");
    command.args(["-q", "--out-cache", &format!("FILE:{}", cache.display())]);
    // With an empty realm, the user's own KDC refers the request to the server's realm.
    command.arg(format!("cifs/{}@", host.trim_end_matches('.')));
    let limits = process::Limits {
        time: limits::SHARE_LOGON_TIME_MAX,
        output_bytes: limits::REASON_BYTES_MAX as u64,
        kill_time: limits::REASON_TIME_MAX,
    };
    let output = process::run_blocking(command, &[], limits);
    let output = output.map_err(|error| format!("kvno (package krb5-user): {error}"))?;
    if !output.status.success() {
        let cause = output.stderr.trim().trim_start_matches("kvno: ");
        return Err(cause.split(" while ").next().unwrap_or(cause).to_owned());
    }
    let cache = std::fs::read(cache).map_err(|error| format!("cannot read the ticket: {error}"))?;
    let header = ticket_in(&Zeroizing::new(cache))?.to_header();
    header.ok_or_else(|| "cannot encode the ticket".to_owned())
}
