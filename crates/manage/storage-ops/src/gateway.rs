//! What the leader asks of the SAN on each server. All requests can be repeated.

use std::net::SocketAddr;
use std::path::PathBuf;

use api::gateway::{
    CephAccess, GATEWAY_PORT, JoinGatewayGroup, LeaveGatewayGroup, NewGatewayGroup,
};
use api::pools::{NewPool, PoolChange};
use api::{Result, Secret, problem};
use changes::{Admin, By};
use cluster::storage::Host;
use san_config::Portal;
use san_ops::SanOps;
use san_ops::gateways::{self, join, membership};
use san_ops::requests::pools;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage_rules::request::DIRECTORY;

use crate::GATEWAY;
use crate::site::{Site, decode};

const ISCSI_PORT: u16 = 3260;

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request {
    /// Checks that the SAN can join, and serve a pool with this name.
    Check(String),
    /// Checks that no LUN is on the storage.
    CheckUnused,
    /// Returns a join token.
    Token,
    /// Joins the group with the token, or creates it in this Ceph pool.
    Join {
        host: Host,
        ceph: CephAccess,
        token: Option<Secret>,
        create: Option<String>,
    },
    /// Changes the Ceph user.
    User(CephAccess),
    /// Creates the pool, or updates a quota that is still the `previous` default. With `grant`, returns a token for it.
    Pool {
        name: String,
        quota: u64,
        previous: u64,
        grant: bool,
    },
    /// Removes a lost gateway.
    Remove(String),
    /// Leaves the group. `is_last` if the storage is being destroyed.
    Leave { is_last: bool },
}

impl Site {
    #[boxed::future]
    pub(crate) async fn ask_gateway(&self, host: &str, request: Request) -> Result<Option<Secret>> {
        decode(self.call(host, GATEWAY, json!(request)).await?)
    }

    /// Adds the gateways' pool to the cluster.
    #[boxed::future]
    pub(crate) async fn add_pool(&self, name: &str, token: &str) -> Result<()> {
        let mut progress = cluster_ops::Progress::new(|_| ());
        cluster_ops::pools::add(self.ops.san.cluster(), name, name, token, &mut progress)
            .await
            .map_err(host_ops::cluster_problem)?;
        let failed = progress.report().steps.iter().find(|step| step.failed);
        failed.map_or(Ok(()), |step| {
            Err(problem!(Refused, "cannot {}: {}", step.what, step.detail))
        })
    }
}

fn by() -> By {
    By::local("the site's replicated storage".to_owned())
}

fn configuration(admin: &Admin) -> PathBuf {
    admin
        .data_dir()
        .path()
        .with_file_name(DIRECTORY)
        .join("ceph.conf")
}

fn check(config: &san_config::Config, is_member: bool, request: &Request) -> Result<()> {
    let luns = Vec::from_iter(
        config
            .devices
            .iter()
            .filter(|it| is_member && it.backing.is_rbd())
            .map(|it| it.name.as_str()),
    );
    match request {
        Request::Check(_) if is_member => Err(problem!(
            Refused,
            "its SAN is still a gateway of an earlier storage"
        )
        .next("run `sanctum gateway leave --force` on that host")),
        Request::Check(_) | Request::Join { .. } if config.ceph.is_some() && !is_member => {
            Err(problem!(Refused, "its SAN uses another Ceph cluster")
                .next("a host can use only one; see `sanctum gateway status` there"))
        }
        Request::Check(pool) if config.pool(pool).is_some() => {
            Err(problem!(AlreadyExists, "its SAN already has a pool {pool}")
                .next("choose another name, or delete that pool"))
        }
        Request::CheckUnused if !luns.is_empty() => Err(problem!(
            InUse,
            "the storage still has the devices {}",
            luns.join(", ")
        )
        .next("delete them first; see `sanctum vm list`, `sanctum cluster disk list` and `sanctum device list`")),
        _ => Ok(()),
    }
}

/// Performs a request on a SAN.
#[boxed::future]
pub async fn serve(ops: SanOps, request: Value) -> Result<Value> {
    let (admin, current) = (Admin::clone(&ops), ops.current()?);
    let config = &current.document.iscsi;
    let is_member = config
        .ceph
        .as_ref()
        .is_some_and(|ceph| ceph.conf == configuration(&ops));
    let request = decode(request)?;
    check(config, is_member, &request)?;
    match request {
        Request::Join {
            host,
            ceph,
            token,
            create,
        } if !is_member => enter(admin, host, ceph, token, create).await?,
        Request::Leave { is_last } if is_member => {
            _ = membership::leave(admin, by(), LeaveGatewayGroup { force: is_last }).await?
        }
        Request::Check(_) | Request::CheckUnused | Request::Join { .. } | Request::Leave { .. } => {
        }
        _ if !is_member => return Err(problem!(Refused, "its SAN has left the gateway group")),
        Request::User(ceph) => {
            _ = membership::change(
                admin,
                by(),
                api::gateway::GatewayChange {
                    addresses: Vec::new(),
                    ceph,
                },
            )
            .await?
        }
        Request::Token => return Ok(json!(join::token(admin, by()).await?.token)),
        Request::Remove(name) => match gateways::remove(admin, name, by()).await {
            Err(problem) if problem.code == api::Code::NotFound => {}
            removed => removed?,
        },
        Request::Pool {
            name,
            quota,
            previous,
            grant,
        } => {
            set_pool(&ops, name, quota, previous).await?;
            if grant {
                return Ok(json!(
                    ops.cluster()
                        .make_token(node::trust::Purpose::Pool)
                        .map_err(host_ops::cluster_problem)?
                        .to_string()
                ));
            }
        }
    }
    Ok(Value::Null)
}

async fn set_pool(ops: &SanOps, name: String, quota: u64, previous: u64) -> Result<()> {
    let current = ops.current()?;
    let config = &current.document.iscsi;
    let known = config
        .pool(&name)
        .filter(|pool| pool.ceph_pool.as_ref() == Some(&name));
    if known.is_none() {
        pools::add(
            ops.clone(),
            by(),
            NewPool {
                nfs_sync: false,
                ceph_pool: Some(name.clone()),
                name,
                path: None,
                quota: Some(quota),
                repositories: Vec::new(),
            },
        )
        .await?;
    } else if quota > 0 && known.is_some_and(|pool| pool.quota == Some(previous)) {
        pools::change(
            ops.clone(),
            name,
            by(),
            PoolChange {
                quota: Some(quota),
                ..PoolChange::default()
            },
        )
        .await?;
    }
    Ok(())
}

/// Portals and peer links are on both networks, so that roles keep a path if the storage link fails.
async fn enter(
    admin: Admin,
    host: Host,
    ceph: CephAccess,
    token: Option<Secret>,
    create: Option<String>,
) -> Result<()> {
    let mut ips = vec![host.storage_address, host.address];
    ips.dedup();
    let addresses = Vec::from_iter(ips.iter().map(|ip| SocketAddr::new(*ip, GATEWAY_PORT)));
    add_portals(&admin, ips).await?;
    let (name, ceph) = (
        Some(host.name),
        CephAccess {
            conf: Some(configuration(&admin)),
            ..ceph
        },
    );
    match (token, create) {
        (Some(token), _) => join::join(
            admin,
            by(),
            JoinGatewayGroup {
                token,
                addresses,
                name,
                ceph,
            },
        )
        .await
        .map(drop),
        (None, pool @ Some(_)) => membership::create(
            admin,
            by(),
            NewGatewayGroup {
                addresses,
                name,
                pool,
                ceph,
            },
        )
        .await
        .map(drop),
        (None, None) => Err(problem!(Refused, "no other gateway is left to admit it")
            .next("run `sanctum gateway join` with the recovery key")),
    }
}

async fn add_portals(admin: &Admin, mut ips: Vec<std::net::IpAddr>) -> Result<()> {
    let existing = admin.current()?.document.iscsi.portals.clone();
    ips.retain(|ip| {
        !existing
            .iter()
            .map(|it| it.socket_address().ip())
            .any(|own| own == *ip || own.is_unspecified())
    });
    if !ips.is_empty() {
        let added = admin.edit(
            by(),
            "add portals for the replicated storage".to_owned(),
            move |document| {
                let config = &mut document.iscsi;
                // A target that was hidden on the storage network must not appear on the shared one.
                for target in config
                    .targets
                    .iter_mut()
                    .filter(|target| target.portals.is_empty())
                {
                    target.portals = config
                        .portals
                        .iter()
                        .map(|portal| portal.name.clone())
                        .collect();
                }
                for ip in ips {
                    let group = config
                        .portals
                        .iter()
                        .map(|portal| portal.group)
                        .max()
                        .unwrap_or(0)
                        .saturating_add(1);
                    config.portals.push(Portal {
                        group,
                        ..Portal::new(format!("replicated{group}"), (ip, ISCSI_PORT).into())
                    });
                }
                Ok(())
            },
        );
        added.await?;
    }
    Ok(())
}
