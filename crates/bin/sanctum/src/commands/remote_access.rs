//! Steps of adding a remote host: the second factor, and the keys behind a cluster's address.

use std::path::Path;

use api::people::OwnAccess;
use api::sign_in::TOTP_REQUIRED;
use api::{Client, ClientError, Fingerprint, Secret};

use crate::failure::Failure;
use crate::prompt;

/// Where a one-time code comes from.
pub(crate) enum OneTimeCode<'a> {
    /// A form.
    Given(Option<Secret>),
    /// This file, or else the terminal.
    Ask(Option<&'a Path>),
}

/// Creates a personal token, with a one-time code if the host asks for one.
pub(crate) async fn personal_token(
    client: &Client,
    mut request: OwnAccess,
    code: OneTimeCode<'_>,
) -> Result<Secret, Failure> {
    match client.own_token(&request).await {
        Err(ClientError::Problem(problem))
            if problem.details.iter().any(|line| line == TOTP_REQUIRED) => {}
        answer => return Ok(answer?.token),
    }
    request.code = match code {
        OneTimeCode::Given(code) => code,
        OneTimeCode::Ask(file) => Some(prompt::secret("one-time code", file, "--code-file")?),
    };
    Ok(client.own_token(&request).await?.token)
}

/// The keys of the other nodes, if `address` is the address of the cluster of the node with the key `pinned`.
pub(crate) async fn other_nodes(
    client: &Client,
    address: &str,
    pinned: Option<Fingerprint>,
) -> Option<Vec<Fingerprint>> {
    let pinned = pinned?;
    let cluster = client.cluster_fingerprints().await.ok()?;
    let mut resolved = tokio::net::lookup_host(address).await.ok()?;
    resolved.find(|address| cluster.addresses.contains(&address.ip()))?;
    let keys = cluster
        .fingerprints
        .iter()
        .filter_map(|key| key.parse().ok());
    Some(keys.filter(|key| *key != pinned).collect())
}
