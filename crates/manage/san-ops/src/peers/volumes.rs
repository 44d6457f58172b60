//! A cluster's requests for a storage pool of this SAN.

use api::{Code, Problem, Result, problem};
use node::pool::{Creation, Granted, NewVolume, PoolGrant, SignedCall, Status, VolumeStatus};
use node::wire::{DiskGranted, Sealed};
use peer_api::Encoded;
use peer_api::volumes::{Request, Volumes};
use san_config::pool::{Pool, PoolOwner};
use services::san::config::lun_places;

use super::disk_grant::{TokenCheck, enrolment, join_as_san, portals_of, refused};
use crate::SanOps;
use crate::pools::{self, create, usage, volumes};

/// Grants a pool to the cluster that has a token.
#[boxed::future]
pub async fn grant(ops: &SanOps, grant: PoolGrant, token: TokenCheck<'_>) -> Result<()> {
    let identity = enrolment(&grant.membership, grant.tag, &grant.key)?;
    // A mistyped pool name does not use the token up.
    token(false)?;
    let pool = pools::find(ops, &grant.pool)?;
    let owner = PoolOwner {
        name: grant.name,
        id: identity.cluster.to_string(),
        tag: grant.tag,
        public_key: identity.key.to_string(),
    };
    if let Some(other) = pool.cluster.as_ref().filter(|other| other.id != owner.id) {
        let problem = problem!(
            InUse,
            "pool {} is already granted to cluster {}",
            pool.name,
            other.name
        );
        return Err(problem.next(format!("create another pool. If that cluster no longer exists, run `sanctum pool release {}` on the SAN", pool.name)));
    }
    ops.cluster()
        .trust()
        .check(&grant.membership)
        .map_err(refused)?;
    token(true)?;
    let what = format!("grant pool {} to cluster {}", pool.name, owner.name);
    let granted = Pool {
        cluster: Some(owner),
        ..pool.clone()
    };
    let changed = pools::edit(ops, pools::by(&granted), &pool, what, move |pool, _| {
        pool.cluster = granted.cluster;
        Ok(())
    });
    changed.await?;
    join_as_san(ops, grant.membership).await
}

async fn granted(ops: &SanOps, pool: &Pool, id: &str) -> Result<Granted> {
    let live = volumes::wait_until_ready(ops, &pools::device(ops, pool, id)?).await?;
    let document = &ops.current()?.document;
    let incomplete = || {
        let what = format!("device {} has no LUN or no CHAP account", live.name);
        Problem::new(Code::Refused, what).next("check `sanctum settings history` on the SAN")
    };
    let place = lun_places(document)
        .remove(live.name.as_str())
        .ok_or_else(incomplete)?;
    let secret = |user: &String| {
        let mut accounts = document.iscsi.accounts.iter();
        let account = accounts.find(|account| account.user == *user);
        let secret = account.and_then(|account| ops.secret_of(&account.secret));
        secret
            .map(|secret| Sealed(secret.into_bytes().into()))
            .ok_or_else(incomplete)
    };
    let mut portals = portals_of(ops, &place.target)?;
    if let Some(group) = ops.san().gateways().filter(|_| pool.ceph_pool.is_some()) {
        // A VM that starts at once needs a path through each gateway, and only the first portals get one.
        let others = group
            .gateways
            .iter()
            .filter(|it| it.name != group.name)
            .map(|it| &it.portals);
        let mut ranked = Vec::from_iter(
            [&portals]
                .into_iter()
                .chain(others)
                .flat_map(|list| list.iter().copied().enumerate()),
        );
        ranked.sort_by_key(|(rank, _)| *rank);
        portals = ranked
            .into_iter()
            .map(|(_, portal)| portal)
            .take(node::limits::PORTALS_MAX)
            .collect();
    }
    if portals.is_empty() {
        let what = format!("the SAN of pool {} has no listening portal", pool.name);
        return Err(Problem::new(Code::Refused, what)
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

/// Verifies and performs a request of a member of `cluster`.
#[boxed::future]
pub async fn serve(ops: SanOps, cluster: String, call: SignedCall) -> Encoded {
    let verify = || pools::verify::<Request>(&ops, &cluster, peer_api::VOLUMES.name, &call);
    let (pool, request) = match verify() {
        Ok((pool, request)) if pool.ceph_pool.is_none() || matches!(request, Request::Status) => {
            (pool, request)
        }
        Err(problem) if !crate::shared_schedules::is_member(&ops) => return Err(problem),
        // The grant, or the cluster's previous request, may have gone to another gateway.
        _ => {
            ops.alone(|admin| async move { admin.pull_shared().await })
                .await?;
            verify()?
        }
    };
    let (ops, pool) = (&ops, &pool);
    request.serve(&Access { ops, pool }).await
}

/// A cluster's verified access to one pool.
struct Access<'a> {
    ops: &'a SanOps,
    pool: &'a Pool,
}

impl Volumes for Access<'_> {
    async fn status(&self) -> Result<Status> {
        let view = usage::view(self.ops, self.pool).await?;
        if let Some(error) = view.error {
            return Err(
                Problem::new(Code::Refused, error).next("check `sanctum health` on the SAN")
            );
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

    async fn create(&self, group: String, volumes: Vec<NewVolume>) -> Result<Creation> {
        if let Some((done, total)) = create::create(self.ops, self.pool, &group, &volumes).await? {
            return Ok(Creation::Copying { done, total });
        }
        let mut all = Vec::new();
        for volume in &volumes {
            all.push(granted(self.ops, self.pool, &volume.id).await?);
        }
        Ok(Creation::Done(all))
    }

    async fn adopt(&self, id: String) -> Result<Granted> {
        volumes::adopt(self.ops, self.pool, &id).await?;
        granted(self.ops, self.pool, &id).await
    }

    async fn grow(&self, id: String, size: u64) -> Result<()> {
        volumes::grow(self.ops, self.pool, &id, size).await
    }

    async fn seal(&self, id: String) -> Result<()> {
        volumes::seal(self.ops, self.pool, &id).await
    }

    async fn delete(&self, id: String, epoch: u32) -> Result<()> {
        volumes::delete(self.ops, &pools::by(self.pool), self.pool, &id, epoch).await
    }
}
