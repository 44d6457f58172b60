//! Publishes this gateway's host key and addresses in Ceph, and reads those of the other gateways. A failover cluster
//! learns the whole group from any one gateway.
//!
//! The OMAP object `sanctum.hosts.GROUP` maps a gateway's name to its [`Introduction`] as JSON, followed by an HMAC with
//! the group secret. Other clients of the pool therefore cannot introduce a host to a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::hmac;
use node::wire::{GatewayHost, Introduction};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{SanOps, limits};

/// Keeps the host's list of gateways current. Runs until it is dropped.
#[boxed::future]
pub(crate) async fn follow_gateway_hosts(ops: SanOps) {
    let verified = Arc::new(Mutex::default());
    loop {
        let mut gateways = None;
        if ops.san().config().ceph.is_some() {
            let (own, verified) = (ops.clone(), Arc::clone(&verified));
            let mut work = boxed::spawn_blocking(move || exchange(&own, &mut verified.lock()));
            match timeout(limits::GATEWAY_HOSTS_POLL, &mut work).await {
                Ok(done) => gateways = done.ok().flatten(),
                Err(_) => {
                    ops.cluster().set_gateways(Vec::new());
                    // At most one thread waits for Ceph.
                    let _ = work.await;
                }
            }
        }
        ops.cluster().set_gateways(gateways.unwrap_or_default());
        sleep(limits::GATEWAY_HOSTS_POLL).await;
    }
}

/// Blocks. Returns nothing if Ceph fails, which the gateway's health checks report.
/// The `known` entries stay valid after a rotation of the secret, because a gateway that is down cannot sign again.
fn exchange(ops: &SanOps, known: &mut BTreeMap<String, Vec<u8>>) -> Option<Vec<GatewayHost>> {
    let (service, config) = (ops.san().running()?, ops.san().config());
    let settings = config.ceph.as_ref()?;
    let key = hmac::Key::new(
        hmac::HMAC_SHA256,
        ops.secret_of(&settings.secret)?.as_bytes(),
    );
    let pool = service.ceph().ok()?.pool(&settings.pool).ok()?;
    let object = format!("sanctum.hosts.{}", settings.group);
    let mut entries = pool.read_map(&object).ok()?;
    let members = service.gateways()?.gateways;
    // The list of members is incomplete until this gateway has joined.
    members
        .iter()
        .find(|member| member.name == settings.name && member.up)?;
    let mut own = serde_json::to_vec(&ops.cluster().introduction()).ok()?;
    let tag = hmac::sign(&key, &own);
    own.extend_from_slice(tag.as_ref());
    if entries.insert(settings.name.clone(), own.clone()).as_ref() != Some(&own) {
        let has_left = |name: &&String| members.iter().all(|member| member.name != **name);
        let former = Vec::from_iter(entries.keys().filter(has_left).cloned());
        pool.update_map(&object, &[], &[(settings.name.clone(), own)], &former)
            .ok()?;
    }
    entries.retain(|name, entry| {
        let parts = entry.split_last_chunk::<32>();
        known.get(name) == Some(entry)
            || parts.is_some_and(|(json, tag)| hmac::verify(&key, json, tag).is_ok())
    });
    *known = entries;
    let hosts = members.into_iter().map(|member| GatewayHost {
        host: known.get(&member.name).and_then(|entry| decode(entry)),
        name: member.name,
        up: member.up,
    });
    Some(hosts.collect())
}

fn decode(entry: &[u8]) -> Option<Introduction> {
    serde_json::from_slice(entry.split_last_chunk::<32>()?.0).ok()
}
