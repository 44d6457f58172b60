//! A cluster's requests for a storage pool of this SAN.

use api::{Code, Problem};
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Extension, Json, Router};
use node::pool::{Creation, Granted, PoolGrant, Request, Status, VolumeStatus};
use node::trust::{Caller, Purpose};
use node::wire::{DiskGranted, Sealed};
use san_config::pool::{Pool, PoolOwner};
use serde_json::{Value, json};
use services::san::config::lun_places;

use super::disk_grant::{enrolment, join_as_san, portals_of};
use super::{Answer, PeerState, is_member, parsed, refused, with_token};
use crate::app::App;
use crate::pools::{self, create, usage, volumes};

pub(super) fn routes() -> Router<PeerState> {
    Router::new()
        .route("/pool", post(grant))
        .route("/clusters/{cluster}/pool", post(call))
}

async fn grant(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer<()> {
    let (grant, app): (PoolGrant, _) = (parsed(&body)?, &peer.app);
    let identity = enrolment(&grant.membership, grant.tag, &grant.key)?;
    // A mistyped pool name does not use the token up.
    with_token(&peer, &caller, &headers, Purpose::Pool, false)?;
    let pool = pools::find(app, &grant.pool)?;
    let owner = PoolOwner {
        name: grant.name,
        id: identity.cluster.to_string(),
        tag: grant.tag,
        public_key: identity.key.to_string(),
    };
    if let Some(other) = pool.cluster.as_ref().filter(|other| other.id != owner.id) {
        let problem = Problem::new(
            Code::InUse,
            format!(
                "pool {} is already granted to cluster {}",
                pool.name, other.name
            ),
        );
        return Err(problem.next(format!("create another pool. If that cluster no longer exists, run `sanctum pool release {}` on the SAN", pool.name)).into());
    }
    peer.clustered
        .trust()
        .check(&grant.membership)
        .map_err(refused)?;
    with_token(&peer, &caller, &headers, Purpose::Pool, true)?;
    let what = format!("grant pool {} to cluster {}", pool.name, owner.name);
    let granted = Pool {
        cluster: Some(owner),
        ..pool.clone()
    };
    let changed = pools::edit(app, pools::by(&granted), &pool, what, move |pool, _| {
        pool.cluster = granted.cluster;
        Ok(())
    });
    changed.await?;
    Ok(Json(join_as_san(&peer, grant.membership).await?))
}

async fn call(
    State(peer): State<PeerState>,
    Extension(caller): Extension<Caller>,
    Path(cluster): Path<String>,
    body: Bytes,
) -> Answer<Result<Value, Problem>> {
    if !is_member(&peer, &caller) {
        return Err(refused("only members of the cluster may send this request"));
    }
    let verify = || pools::verify::<Request>(&peer.app, &caller, &cluster, "pool", &body);
    let answer = async {
        let (mut pool, mut request) = verify()?;
        if pool.ceph_pool.is_some() && !matches!(request, Request::Status) {
            // The cluster's previous request may have gone to another gateway.
            peer.app
                .alone(|admin| async move { admin.pull_shared().await })
                .await?;
            (pool, request) = verify()?;
        }
        Box::pin(perform(&peer.app, &pool, request)).await
    };
    Ok(Json(answer.await))
}

async fn perform(app: &App, pool: &Pool, request: Request) -> Result<Value, Problem> {
    match request {
        Request::Status => return Ok(json!(status(app, pool).await?)),
        Request::Create { group, volumes } => {
            if let Some((done, total)) = create::create(app, pool, &group, &volumes).await? {
                return Ok(json!(Creation::Copying { done, total }));
            }
            let mut all = Vec::new();
            for volume in &volumes {
                all.push(granted(app, pool, &volume.id).await?);
            }
            return Ok(json!(Creation::Done(all)));
        }
        Request::Adopt { id } => {
            volumes::adopt(app, pool, &id).await?;
            return Ok(json!(granted(app, pool, &id).await?));
        }
        Request::Grow { id, size } => volumes::grow(app, pool, &id, size).await?,
        Request::Seal { id } => volumes::seal(app, pool, &id).await?,
        Request::Delete { id, epoch } => {
            volumes::delete(app, &pools::by(pool), pool, &id, epoch).await?
        }
    }
    Ok(Value::Null)
}

async fn status(app: &App, pool: &Pool) -> Result<Status, Problem> {
    let view = usage::view(app, pool).await?;
    if let Some(error) = view.error {
        return Err(Problem::new(Code::Refused, error).next("check `sanctum health` on the SAN"));
    }
    let volumes = view.disks.into_iter().map(|disk| VolumeStatus {
        id: disk.id,
        label: disk.label,
        size: disk.size,
        allocated: disk.allocated,
        sealed: disk.sealed,
        served: disk.device.is_some(),
    });
    Ok(Status {
        quota: view.quota,
        provisioned: view.provisioned,
        free: view.free,
        ceph: view.ceph_pool.is_some(),
        repositories: view.repositories,
        volumes: volumes.collect(),
    })
}

async fn granted(app: &App, pool: &Pool, id: &str) -> Result<Granted, Problem> {
    let live = volumes::wait_until_ready(app, &pools::device(app, pool, id)?).await?;
    let document = &app.current()?.document;
    let incomplete = || {
        Problem::new(
            Code::Refused,
            format!("device {} has no LUN or no CHAP account", live.name),
        )
        .next("check `sanctum settings history` on the SAN")
    };
    let place = lun_places(document)
        .remove(live.name.as_str())
        .ok_or_else(incomplete)?;
    let secret = |user: &String| {
        let account = document
            .iscsi
            .accounts
            .iter()
            .find(|account| account.user == *user);
        let secret = account.and_then(|account| app.secret_of(&account.secret));
        secret
            .map(|secret| Sealed(secret.into_bytes().into()))
            .ok_or_else(incomplete)
    };
    let portals = portals_of(app, &place.target, &[])?;
    if portals.is_empty() {
        return Err(Problem::new(
            Code::Refused,
            format!("the SAN of pool {} has no listening portal", pool.name),
        )
        .next("create one with `sanctum portal create` on the SAN"));
    }
    let [nodes, guests] = pools::accounts(pool, id);
    let disk = DiskGranted {
        identity: format!("naa.{}", live.naa),
        portals,
        target: Some(place.target),
        chap_secret: Some(secret(&nodes)?),
        chap_user: Some(nodes),
        guests_secret: Some(secret(&guests)?),
        guests_user: Some(guests),
    };
    Ok(Granted {
        lun: place.number,
        size: live.size,
        disk,
    })
}
