//! Gives all pools of a site a backup repository.

use api::backup::Location;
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
    let sans = pool_sans(&node);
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
            let added = san
                .call_within(
                    &node,
                    peer_api::REPOSITORY,
                    &request,
                    limits::REPOSITORY_TIME,
                )
                .await?;
            added.map(|()| String::new()).map_err(|problem| {
                StepError::new(
                    [&[problem.what], &problem.details[..]].concat().join(": "),
                    problem.next_step,
                )
            })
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
