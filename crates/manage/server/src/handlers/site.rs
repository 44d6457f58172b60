//! `/site`: the hosts that a cluster manages.

use api::cluster::{ProcessReport, Removal};
use api::request::EventQuery;
use api::site::{
    HostEvents, NewArrayPool, NewSite, NewSiteHosts, NewSitePool, NewSiteRepository,
    SiteBackupSettings, SiteView,
};
use api::task::{ObjectType, TaskKind};
use api::{Result, Secret, problem};
use changes::By;
use cluster_ops::lifecycle::NewCluster;
use cluster_ops::{array_pool, site_changes};
use host_ops::site::{backup, repository};
use node::site::SitePool;

use super::cluster::workflows::array::{self, ForeignLun};
use super::cluster::workflows::{change, run};
use super::outgoing;
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    use api::operations::table::site as op;
    Routes::default()
        .on(op::site(), show)
        .on(op::create_site(), create)
        .on(op::add_site_hosts(), add)
        .on(op::remove_site_host(), remove)
        .on(op::add_site_pool(), add_pool)
        .on(op::add_array_pool(), add_array_pool)
        .on(op::site_events(), events)
        .on(op::leave_site(), leave)
        .on(op::add_site_repository(), add_repository)
        .on(
            op::site_backup(),
            |app: App| async move { backup::view(&app) },
        )
        .on(
            op::set_site_backup(),
            |app: App, by: By, settings: SiteBackupSettings| async move {
                backup::set(&app, &by, settings)
            },
        )
        .on(op::run_site_backup(), |app: App, by: By| async move {
            backup::run(&app, &by)
        })
        .on(op::end_site_backup(), |app: App, by: By| async move {
            backup::end(&app, &by).await
        })
}

async fn show(app: App) -> Result<SiteView> {
    app.cluster().restarted().await;
    Ok(host_ops::site::view(&app))
}

async fn create(app: App, by: By, new: NewSite) -> Result<ProcessReport> {
    let role = app.current()?.document.service.role;
    if role != settings::Role::Node && app.cluster().node().is_none() {
        return Err(problem!(
            Refused,
            "cannot create a site here: this service is not a node"
        )
        .next("run the command on a host that will run VMs"));
    }
    let (ops, host, name) = (&app, app.cluster(), &new.name);
    let cluster = NewCluster {
        name,
        addresses: &new.addresses,
        sensitivity: cluster::model::Sensitivity::default(),
        node_tokens: new.hosts.iter().map(Secret::expose).collect(),
        witness_token: None,
    };
    let pool = new.pool_path.clone().map(|path| SitePool {
        name: site_changes::FIRST_POOL.to_owned(),
        path,
        user: by.caller.name.clone(),
        write_through: false,
        nfs_sync: false,
    });
    let task = by.task(
        TaskKind::Create,
        [ObjectType::Cluster.named(name)],
        format!("create site {name}"),
    );
    let by = &by;
    run(&app, by, task, |mut progress| async move {
        site_changes::create(host, cluster, pool, &mut progress).await?;
        outgoing::pass_on(ops, by, &[], &mut progress).await;
        host_ops::site::await_probes(ops).await;
        Ok((progress, name.clone(), format!("created site {name}")))
    })
    .await
}

async fn add(app: App, by: By, new: NewSiteHosts) -> Result<ProcessReport> {
    let (ops, host, tokens) = (
        &app,
        app.cluster(),
        Vec::from_iter(new.tokens.iter().map(Secret::expose)),
    );
    let (by, before) = (&by, &outgoing::other_services(&app));
    run(
        &app,
        by,
        change(&app, by, "add hosts to the site"),
        |mut progress| async move {
            let names = site_changes::add(host, &tokens, &mut progress)
                .await?
                .join(", ");
            outgoing::pass_on(ops, by, before, &mut progress).await;
            host_ops::site::await_probes(ops).await;
            Ok((
                progress,
                names.clone(),
                format!("added {names} to the site"),
            ))
        },
    )
    .await
}

async fn remove(
    app: App,
    name: String,
    by: By,
    Removal { force }: Removal,
) -> Result<ProcessReport> {
    storage_ops::check_removal(&app.storage, &name).await?;
    let host = app.cluster();
    let task = by.task(
        TaskKind::Delete,
        [ObjectType::Host.named(&name)],
        format!("remove {name} from the site"),
    );
    run(&app, &by, task, |mut progress| async move {
        site_changes::remove(host, &name, force, &mut progress).await?;
        Ok((
            progress,
            name.clone(),
            format!("removed {name} from the site"),
        ))
    })
    .await
}

async fn add_pool(app: App, by: By, new: NewSitePool) -> Result<ProcessReport> {
    let (
        host,
        NewSitePool {
            name,
            path,
            host: san,
            nfs_sync,
        },
    ) = (app.cluster(), new);
    let pool = SitePool {
        name: name.clone(),
        path,
        user: by.caller.name.clone(),
        write_through: false,
        nfs_sync,
    };
    run(
        &app,
        &by,
        change(&app, &by, &format!("create pool {name}")),
        |mut progress| async move {
            site_changes::add_pool(host, san.as_deref(), pool, &mut progress).await?;
            Ok((progress, name.clone(), format!("created pool {name}")))
        },
    )
    .await
}

async fn add_array_pool(app: App, by: By, new: NewArrayPool) -> Result<ProcessReport> {
    let (app, name, lun) = (&app, &new.name, array::address(&new.disk).await?);
    let pool = array_pool::NewPool {
        name,
        address: &new.address,
        lun,
        user: &by.caller.name,
    };
    let task = change(app, &by, &format!("create pool {name}"));
    run(app, &by, task, |mut progress| async move {
        let node = &app.cluster().needed()?;
        let array = ForeignLun { app, node, lun };
        array_pool::add(app.cluster(), pool, &array, &mut progress).await?;
        Ok((
            progress,
            name.clone(),
            format!("created pool {name} on {lun}"),
        ))
    })
    .await
}

async fn add_repository(app: App, by: By, new: NewSiteRepository) -> Result<ProcessReport> {
    let (ops, user, name) = (&app, &by.caller.name, new.repository.settings.name.clone());
    let task = change(&app, &by, &format!("add repository {name} to the site"));
    run(&app, &by, task, |mut progress| async move {
        repository::add(ops, user, new, &mut progress).await?;
        Ok((
            progress,
            name.clone(),
            format!("added repository {name} to the site"),
        ))
    })
    .await
}

async fn events(app: App, query: EventQuery) -> Result<Vec<HostEvents>> {
    Ok(host_ops::cluster_tasks::events(&app, &super::events::bounded(query)).await)
}

async fn leave(app: App) -> Result<SiteView> {
    let management = app.cluster().management();
    if management.site().is_none() {
        return Err(problem!(NotFound, "no site manages this service")
            .next("to remove a node, run `sanctum site remove HOST` on another node"));
    }
    management
        .leave()
        .await
        .map_err(|error| tasks::internal(&error))?;
    Ok(host_ops::site::view(&app))
}
