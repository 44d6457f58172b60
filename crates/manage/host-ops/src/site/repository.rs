//! Gives all pools of a site a backup repository.

use api::Problem;
use api::backup::Location;
use api::host_setup::{MountSource, NewMount};
use api::site::NewSiteRepository;
use cluster_ops::members::look;
use cluster_ops::site::{ADD_ADVICE, Service, node_of, services, unmanaged_sans};
use cluster_ops::{Error, Progress, StepError};
use node::node::Node;
use peer_api::site::SharedRepository;

use crate::{HostOps, limits};

/// The managed SANs that store pools of the cluster.
pub(super) fn pool_sans(node: &Node) -> Vec<Service> {
    look(node, |state| {
        let mut all = services(state);
        all.retain(|service| {
            !service.is_node()
                && state
                    .pools
                    .values()
                    .any(|pool| pool.sans.contains(&service.name))
        });
        all
    })
}

/// Adds the repository to each SAN, up to the first failure. A repetition does what is missing.
#[boxed::future]
pub async fn add(
    ops: &HostOps,
    user: &str,
    new: NewSiteRepository,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = node_of(ops.cluster())?;
    let is_floating = |san: &Service| look(&node, |state| state.is_pool_server(&san.name));
    let mut sans = pool_sans(&node);
    sans.sort_by_key(is_floating);
    let mut unmanaged = look(&node, unmanaged_sans);
    unmanaged.retain(|san| look(&node, |state| state.pool_on(san).is_some()));
    for san in &unmanaged {
        let refusal = async { Err(StepError::new("the site does not manage it", ADD_ADVICE)) };
        let _ = progress
            .step(format!("add the repository on {san}"), refusal)
            .await;
    }
    if sans.is_empty() && unmanaged.is_empty() {
        return Err(Error::Site(
            "the site has no pool to back up".to_owned(),
            "create one with `sanctum site add-pool`",
        ));
    }
    let is_shared = new.share.is_some()
        || !matches!(
            new.repository.settings.destination(),
            Location::Directory(_)
        );
    let mut request = SharedRepository {
        new,
        user: format!("{user} via {}", node.name()),
    };
    for san in sans {
        let work = async {
            let mut request = request.clone();
            if is_floating(&san) {
                mount_on_all_nodes(&node, &mut request.new).await?;
            }
            let added = san.call_within(
                &node,
                peer_api::REPOSITORY,
                &request,
                limits::REPOSITORY_TIME,
            );
            added.await?.map(|()| String::new()).map_err(failed)
        };
        let what = format!(
            "add repository {} on {}",
            request.new.repository.settings.name, san.host
        );
        if progress.step(what, work).await.is_err() {
            return Ok(());
        }
        if is_shared {
            request.new.repository.existing = Some(true);
        }
    }
    Ok(())
}

fn failed(problem: Problem) -> StepError {
    let reason = [&[problem.what], &problem.details[..]].concat().join(": ");
    StepError::new(reason, problem.next_step)
}

/// A pool on an array must find its repository on every node. Replaces the share by its mount point.
async fn mount_on_all_nodes(node: &Node, new: &mut NewSiteRepository) -> Result<(), StepError> {
    let settings = &mut new.repository.settings;
    let Some(share) = new.share.take() else {
        return match settings.destination() {
            Location::Directory(_) => Err(StepError::new(
                "the pool moves between nodes, so a directory of one node cannot hold its backups",
                "use `--share`, S3 or a REST server",
            )),
            _ => Ok(()),
        };
    };
    let mount = NewMount {
        name: settings.name.clone(),
        source: MountSource::Share(share),
    };
    for host in look(node, services).into_iter().filter(Service::is_node) {
        let mounted = host.call_within(node, peer_api::MOUNT, &mount, limits::REPOSITORY_TIME);
        let on_host = |problem: Problem| failed(problem.context(&host.name));
        settings.location = location_in(&mounted.await?.map_err(on_host)?.path);
    }
    Ok(())
}

/// The location of the site's repository in a mounted share.
#[must_use]
pub fn location_in(mount_point: &std::path::Path) -> String {
    mount_point.join("sanctum").display().to_string()
}
