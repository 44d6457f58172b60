//! The requests between the nodes of a site and the services that it manages.

use api::{Code, Problem, Result};
use events::Draft;
use host_ops::site::{backup, local};
use node::route;
use node::site::{JoinError, NodeList, SiteInvitation};
use node::trust::Purpose;
use san_ops::site;

use super::{Call, Routes, refused};
use crate::{App, cluster_problem};

fn storage_routes() -> Routes {
    Routes::default()
        .on(storage_ops::REPORT, |call, _| async move {
            Ok(call.app.storage.clone().report().await)
        })
        .on(::peer_api::MOUNT, |call, new| async move {
            let app = call.app.clone();
            let mount =
                async move { host_ops::host_setup::ask(&app, move |agent| agent.mount(new)).await };
            call.once(Box::pin(mount)).await
        })
        .on(storage_ops::PATHS, |call, _| async move {
            Ok(call.app.storage.paths())
        })
        .on(storage_ops::AGENT, |call, request| async move {
            call.once(call.app.storage.clone().ask_agent(request)).await
        })
        .on(storage_ops::GATEWAY, |call, request| async move {
            call.once(storage_ops::gateway::serve(call.san(), request))
                .await
        })
}

pub(super) fn routes() -> Routes {
    storage_routes()
        .on(route::SITE_JOIN, join)
        .on(route::SITE_NODES, |call, ()| async move {
            Ok(NodeList::of(&call.node()?))
        })
        .on(route::SITE_REFRESH, refresh)
        .on(route::SITE_RELEASE, release)
        .on(route::SITE_SERVICES, |call, ()| async move {
            let app = call.app.clone();
            call.once(Box::pin(async move { local::tokens(&app).await }))
                .await?
        })
        .on(route::SITE_POOL_SERVER, |call, role| async move {
            local::pool_server_token(&call.node()?, &role).await
        })
        .on(route::SITE_WITNESS, |call, ()| async move {
            token(&call.app, Purpose::Witness)
        })
        .on(route::SITE_DIRECTORY, |call, path| async move {
            local::give_directory(&call.app, path).await
        })
        .on(route::SITE_POOL, |call, pool| async move {
            let (app, created) = (
                call.app.clone(),
                site::create_pool(call.san(), call.cluster.clone(), pool),
            );
            let work = async move {
                created
                    .await
                    .and_then(|()| token(&app, Purpose::Pool))
                    .map_err(|problem| {
                        format!(
                            "{} ({})",
                            [&[problem.what], &problem.details[..]].concat().join(": "),
                            problem.next_step
                        )
                    })
            };
            call.once(Box::pin(work)).await
        })
        .on(::peer_api::REPOSITORY, |call, new| async move {
            call.once(Box::pin(site::add_repository(
                call.san(),
                call.cluster.clone(),
                new,
            )))
            .await
        })
        .on(::peer_api::CONFIGURATION, |call, ()| async move {
            Ok(backup::of_host(&call.app).await)
        })
        .on(
            ::peer_api::STORE_CONFIGURATION,
            |call, (repository, step)| async move {
                let san = call.san();
                call.once(Box::pin(async move {
                    site::store_configuration(san, repository, step)
                }))
                .await
            },
        )
}

/// The refusal of a sender that may not administer this service.
pub(crate) fn unmanaged(app: &App) -> Problem {
    let name = app.cluster().options().name;
    match app.cluster().node() {
        Some(_) => Problem::new(Code::Forbidden, format!("{name} refuses the request: it has no quorum, or the sender is not a node of its site")).next("check `sanctum cluster status` on that host"),
        None => Problem::new(Code::Forbidden, format!("{name} refuses the request: the sender is not a node of the site that manages it"))
            .next(format!("run `sanctum site prepare` on {name}, then `sanctum site add` on a node")),
    }
}

/// Carries both kinds of refusal through [`node::site::Management::join`].
struct Refusal(Problem);

impl From<JoinError> for Refusal {
    fn from(error: JoinError) -> Self {
        Self(Problem::new(Code::Refused, error.to_string()))
    }
}

async fn join(call: Call, invitation: SiteInvitation) -> Result<()> {
    call.token(Purpose::Site, false)?;
    let host = call.app.cluster();
    if host.node().is_some() {
        return Err(refused("this service is a cluster node"));
    }
    let joined = host.management().join(invitation, || {
        call.token(Purpose::Site, true).map_err(Refusal)
    });
    joined.await.map_err(|Refusal(problem)| problem)?;
    let (_, name) = host.management().site().unwrap_or_default();
    let message =
        format!("This service joined site {name}, whose administrators can now manage it");
    call.app
        .events()
        .record(Draft::info("site-joined", &name, &message));
    Ok(())
}

async fn refresh(call: Call, (): ()) -> Result<Vec<String>> {
    let management = call.app.cluster().management();
    if management
        .site()
        .is_none_or(|(site, _)| site != call.cluster)
    {
        return Ok(Vec::new());
    }
    management.update().await;
    Ok(management.nodes())
}

async fn release(call: Call, (): ()) -> Result<()> {
    let app = call.app.clone();
    let work = async move {
        let management = app.cluster().management();
        let (_, name) = management.site().unwrap_or_default();
        management
            .leave()
            .await
            .map_err(|error| tasks::internal(&error))?;
        app.events().record(Draft::info(
            "site-left",
            &name,
            &format!("This service was removed from site {name}"),
        ));
        Ok(())
    };
    call.once(Box::pin(work)).await?
}

fn token(app: &App, purpose: Purpose) -> Result<String> {
    Ok(app
        .cluster()
        .make_token(purpose)
        .map_err(cluster_problem)?
        .to_string())
}
