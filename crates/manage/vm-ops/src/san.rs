//! Signed calls to the SAN of a pool, and the cluster disks that result.

use api::{Code, Problem};
use cluster::Command;
use cluster::model::{Account, Disk};
use cluster::pool::{Pool, Volume};
use cluster_ops::members::look;
use node::links::{CallError, Place};
use node::node::Node;
use node::pool::{Granted, SignedCall};
use node::wire::Sealed;
use scsi::epoch::Hex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::database;

/// The route of [`node::pool::Request`].
pub(crate) const ROUTE: &str = "pool";

/// Calls the SAN of a pool, or one of its working gateways.
pub async fn call<A: DeserializeOwned>(
    node: &Node,
    pool: &str,
    route: &str,
    request: &(impl Serialize + Sync),
) -> Result<A, Problem> {
    call_at(node, pool, &working_san(node, pool).await?, route, request).await
}

pub(crate) async fn working_san(node: &Node, pool: &str) -> Result<String, Problem> {
    let sans = database::pool(node, pool)?.sans;
    if sans.len() > 1
        && let Some(san) = node.working_gateway(&sans).await
    {
        return Ok(san);
    }
    Ok(sans.into_iter().next().unwrap_or_default())
}

/// Calls one SAN of a pool. The code of the error is [`Code::Busy`] if the SAN did not respond.
pub async fn call_at<A: DeserializeOwned>(
    node: &Node,
    pool: &str,
    san: &str,
    route: &str,
    request: &(impl Serialize + Sync),
) -> Result<A, Problem> {
    let remote = database::pool(node, pool)?.remote;
    let place = look(node, |state| {
        state
            .helpers
            .get(san)
            .and_then(|san| Place::of(&san.host, &san.addresses))
    });
    let place = place.ok_or_else(|| {
        Problem::new(
            Code::Refused,
            format!("the cluster has no address for SAN {san}"),
        )
    })?;
    let request = serde_json::to_string(request).map_err(|error| tasks::internal(&error))?;
    let text = SignedCall::to_be_signed(node.cluster(), route, &remote, &request);
    let call = SignedCall {
        pool: remote,
        request,
        signature: Hex(node.keyring().sign(text.as_bytes())),
    };
    let path = format!("/api/v1/machine/clusters/{}/{route}", node.cluster());
    let answer = Box::pin(node.member().links().call(
        &place,
        &path,
        &call,
        node::limits::CALL_TIME_MAX,
    ))
    .await;
    answer.map_err(|error| {
        let code = match error {
            CallError::Refused { .. } => Code::Refused,
            _ => Code::Busy,
        };
        Problem::new(
            code,
            format!("pool {pool} on {san} is unavailable: {error}"),
        )
        .next(format!(
            "check `sanctum status` and `sanctum pool list` on {san}"
        ))
    })?
}

/// A disk that is not in the database yet.
#[derive(Debug)]
pub(crate) struct PendingDisk {
    pub(crate) name: String,
    pub(crate) disk: Disk,
    /// Stores the CHAP secret of the nodes, then that for guest reservations.
    pub(crate) secrets: Vec<Command>,
}

impl PendingDisk {
    pub(crate) fn new(
        node: &Node,
        name: String,
        pool: &str,
        id: String,
        granted: Granted,
    ) -> Result<Self, Problem> {
        let sans = database::pool(node, pool)?.sans;
        let mut secrets = Vec::new();
        let mut account = |name: String, user: Option<String>, secret: Option<Sealed>| {
            let Some((user, secret)) = user.zip(secret) else {
                return Ok(None);
            };
            let sealed = node
                .keyring()
                .seal(&name, &secret.0)
                .map_err(|error| tasks::internal(&error))?;
            secrets.push(Command::SetSecret {
                name: name.clone(),
                sealed,
            });
            Ok::<_, Problem>(Some(Account { user, secret: name }))
        };
        let (gate, lun) = (sans.first().cloned(), granted.disk);
        let disk = Disk {
            target: lun.target.unwrap_or_default(),
            lun: granted.lun,
            portals: lun.portals,
            chap: account(Pool::secret(pool), lun.chap_user, lun.chap_secret)?,
            guests: account(
                format!("chap.{}", lun.identity),
                lun.guests_user,
                lun.guests_secret,
            )?,
            identity: lun.identity,
            gate,
            gateways: if sans.len() > 1 { sans } else { Vec::new() },
            format: None,
            volume: Some(Volume {
                pool: pool.to_owned(),
                id,
                size: granted.size,
                iso: false,
                rollback: None,
            }),
        };
        Ok(Self {
            name,
            disk,
            secrets,
        })
    }

    pub(crate) fn set_iso(&mut self, iso: bool) {
        if let Some(volume) = &mut self.disk.volume {
            volume.iso = iso;
        }
    }

    /// The commands that add the disk to the database.
    pub(crate) fn commands(&self) -> Vec<Command> {
        let mut commands = self.secrets.clone();
        commands.push(Command::AddDisk {
            name: self.name.clone(),
            disk: self.disk.clone(),
        });
        commands
    }
}
