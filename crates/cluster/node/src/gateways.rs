//! Cluster disks that several gateways serve: which gateways the cluster uses, and calls that any of them can answer.

use std::time::Duration;

use cluster::model::Helper;
use futures_util::stream::{FuturesUnordered, StreamExt};
use scsi::epoch::{Hex, Signed};
use tokio::time::{Instant, sleep};
use trust::{Fingerprint, Office};

use crate::admit::AdmitError;
use crate::limits;
use crate::links::{CallError, Links, Place};
use crate::node::{Inner, certify};
use crate::route;
use crate::wire::{GatewayHost, GatewayInvitation, Introduction, bytes};

/// The HTTP status of a gateway that has no reachable owner for the LUN.
const UNAVAILABLE: u16 = 503;
/// The HTTP status of a refusal by the epoch gate, which every gateway would repeat.
const CONFLICT: u16 = 409;

/// Sends an epoch change to all of a disk's SANs at once, so that a dead gateway adds no delay. The call is idempotent.
pub(crate) async fn advance(
    inner: &Inner,
    sans: &[Place],
    signed: &Signed,
    within: Duration,
) -> Result<(), CallError> {
    let deadline = Instant::now() + within;
    let mut calls = FuturesUnordered::new();
    for san in sans {
        calls.push(async move {
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                match inner
                    .member
                    .links()
                    .call(san, route::ADVANCE, signed, left)
                    .await
                {
                    Err(CallError::Refused {
                        status: UNAVAILABLE,
                        ..
                    }) if sans.len() > 1 && Instant::now() + limits::GATEWAY_RETRY < deadline => {}
                    result => return result,
                }
                sleep(limits::GATEWAY_RETRY).await;
            }
        });
    }
    let mut last = CallError::NotSent {
        place: "the disk's SAN".to_owned(),
        why: "no valid address is known".to_owned(),
    };
    while let Some(result) = calls.next().await {
        match result {
            Ok(())
            | Err(CallError::Refused {
                status: CONFLICT, ..
            }) => return result,
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Why a cluster does not use a gateway of its disk.
#[derive(Debug, thiserror::Error)]
enum Unused {
    #[error("it is down or still starting; the cluster adds it when it is up")]
    Down,
    #[error("it has no address for cluster traffic; run `sanctum host set --listen ADDRESS` on it")]
    NotListening,
    #[error("the cluster's feature level is too low; run `sanctum cluster upgrade`")]
    FeatureLevel,
    #[error(transparent)]
    Admit(#[from] AdmitError),
}

/// The hosts that the cluster uses for the LUN `lun` from now on, sorted by name, and a message for each other gateway.
pub(crate) async fn resolve(
    inner: &Inner,
    lun: &str,
    known: &[Helper],
    listed: &[GatewayHost],
) -> (Vec<Helper>, Vec<String>) {
    let (mut hosts, mut unused) = (Vec::new(), Vec::new());
    for gateway in listed.iter().take(limits::GATEWAYS_MAX) {
        match host_of(inner, lun, known, gateway).await {
            Ok(host) => hosts.push(host),
            Err(why) => unused.push(format!(
                "the disk does not use gateway {} yet: {why}",
                gateway.name
            )),
        }
    }
    // An incomplete list does not prove that a gateway has left.
    if hosts.is_empty() || listed.iter().any(|gateway| gateway.host.is_none()) {
        hosts.extend_from_slice(known);
    }
    hosts.sort_by(|one, other| one.name.cmp(&other.name));
    hosts.dedup_by(|one, other| one.name == other.name);
    (hosts, unused)
}

async fn host_of(
    inner: &Inner,
    lun: &str,
    known: &[Helper],
    gateway: &GatewayHost,
) -> Result<Helper, Unused> {
    let host = gateway.host.as_ref().ok_or(Unused::Down)?;
    let key =
        bytes(&host.public_key).ok_or(AdmitError::Answer("the host's public key is malformed"))?;
    let fingerprint = Fingerprint::of(&key).to_string();
    if host.addresses.is_empty() {
        return Err(Unused::NotListening);
    }
    if let Some(helper) = known.iter().find(|helper| helper.host == fingerprint) {
        let addresses = host.addresses.clone();
        return Ok(Helper {
            addresses,
            ..helper.clone()
        });
    }
    let (level, member, is_taken) = inner.look(|state| {
        let member = state
            .helpers
            .values()
            .find(|helper| helper.host == fingerprint);
        (
            state.settings.feature_level,
            member.cloned(),
            state.is_taken(&host.name, &fingerprint),
        )
    });
    match member {
        _ if level < cluster::GATEWAYS => Err(Unused::FeatureLevel),
        // The witness must keep its voter's certificate.
        Some(member) => Ok(member),
        // A rebuilt gateway gets its name in the next round, after its old host is removed.
        None if is_taken => Err(AdmitError::Namesake {
            name: host.name.clone(),
        }
        .into()),
        None if gateway.up => Ok(invite(inner, lun, host, &key).await?),
        None => Err(Unused::Down),
    }
}

async fn invite(
    inner: &Inner,
    lun: &str,
    host: &Introduction,
    key: &[u8],
) -> Result<Helper, AdmitError> {
    let membership = certify(&inner.keyring, &inner.home.cluster, key, Office::San)?;
    let signature = Hex(inner
        .keyring
        .sign(GatewayInvitation::to_be_signed(&membership).as_bytes()));
    let invitation = GatewayInvitation {
        lun: lun.to_owned(),
        membership,
        signature,
    };
    let place = Place {
        host: Fingerprint::of(key),
        addresses: host.addresses.clone(),
    };
    let links = Links::to_hosts(inner.options.trust.clone());
    let () = links
        .call(&place, route::GATEWAY, &invitation, limits::SAN_QUERY_TIME)
        .await?;
    Ok(Helper {
        name: host.name.clone(),
        host: place.host.to_string(),
        certificates: vec![Fingerprint::of(&invitation.membership.certificate).to_string()],
        addresses: place.addresses,
        voter: None,
        feature_level: host.feature_level,
    })
}
