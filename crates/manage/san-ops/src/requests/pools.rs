//! `/pools`

use std::path::Path;

use api::operations::table::pools as op;
use api::pools::{NewPool, PoolChange, PoolDeletion, PoolView};
use api::view::Applied;
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use changes::{Admin, By, errors};
use iscsi_target::provision::pool::{MARKER, initialize, random_id};
use san_config::pool::Pool;
use settings::Document;

use super::{fresh, named};
use crate::app::App;
use crate::extract::{Body, Names, Params};
use crate::pools::{self, usage, volumes};
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::pools(), list)
        .on(op::add_pool(), add)
        .on(op::pool(), show)
        .on(op::change_pool(), change)
        .on(op::release_pool(), release)
        .on(op::remove_pool(), remove)
}

async fn list(State(app): State<App>) -> Answer<Vec<PoolView>> {
    let mut views = Vec::new();
    for pool in &app.current()?.document.iscsi.pools {
        views.push(usage::view(&app, pool).await?);
    }
    Ok(Json(views))
}

async fn show(State(app): State<App>, Names(name): Names<String>) -> Answer<PoolView> {
    Ok(Json(usage::view(&app, &pools::find(&app, &name)?).await?))
}

fn insert(document: &mut Document, pool: Pool) -> Result<(), Problem> {
    fresh(
        document.iscsi.pool(&pool.name).is_some(),
        &format!("pool {}", pool.name),
        "choose another name",
    )?;
    document.iscsi.pools.push(pool);
    Ok(())
}

fn check_repositories(admin: &Admin, names: &[String]) -> Result<(), Problem> {
    names
        .iter()
        .try_for_each(|name| backup_jobs::repository(admin, name).map(drop))
}

async fn add(State(app): State<App>, by: By, Body(new): Body<NewPool>) -> Answer<Applied> {
    app.expected(&by)?;
    check_repositories(&app, &new.repositories)?;
    let what = format!("create pool {}", new.name);
    let mut pool = Pool {
        name: new.name,
        id: random_id(),
        path: new.path,
        ceph_pool: new.ceph_pool,
        quota: new.quota,
        repositories: new.repositories,
        ..Pool::default()
    };
    let prepared = app.look(move |admin| {
        let mut document = admin.current()?.document.clone();
        insert(&mut document, pool.clone())?;
        admin
            .check(&document)
            .map_err(|error| errors::settings_refused(&[format!("iscsi.{error}")]))?;
        if let Some(directory) = &pool.path {
            pool.id = prepare_directory(admin, directory, pool.id)?;
        }
        Ok(pool)
    });
    let pool = prepared.await?;
    pools::with_storage(&app, &pool, |storage| storage.list()).await?;
    Ok(Json(
        app.edit(by, what, |document| insert(document, pool))
            .await?
            .applied(),
    ))
}

/// Returns the pool's ID.
fn prepare_directory(admin: &Admin, directory: &Path, id: String) -> Result<String, Problem> {
    let (data, directory) = (admin.data_dir().clone(), directory.to_owned());
    admin.paths().look(&directory.join(MARKER), move |marker| {
        let shown = directory.display();
        if !data.may_back(marker) {
            let images = data.path().join("images");
            return Err(Problem::new(Code::Refused, format!("cannot create a pool in {shown}: it is inside the service's data directory"))
                .next(format!("choose a directory outside it, or below {}", images.display())));
        }
        initialize(&directory, &id).map_err(|error| {
            Problem::new(Code::Refused, format!("cannot create a pool in {shown}: {error}"))
                .next(format!("give the directory to the service's user, for example with `install -d -o sanctum-san -m 700 {shown}`"))
        })
    })?
}

async fn change(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Body(to): Body<PoolChange>,
) -> Answer<Applied> {
    check_repositories(&admin, to.repositories.as_deref().unwrap_or_default())?;
    let changed = admin.edit(by, format!("change pool {name}"), move |document| {
        let pool = document
            .iscsi
            .pools
            .iter_mut()
            .find(|pool| pool.name == name);
        let pool = named(pool, "pool", &format!("pool {name}"))?;
        pool.quota = to.quota.or(pool.quota).filter(|quota| *quota > 0);
        pool.other_clusters = to.other_clusters.unwrap_or(pool.other_clusters);
        if let Some(repositories) = to.repositories {
            pool.repositories = repositories;
        }
        Ok(())
    });
    Ok(Json(changed.await?.applied()))
}

async fn release(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Applied> {
    let pool = pools::find(&app, &name)?;
    let released = pools::edit(
        &app,
        by,
        &pool,
        format!("release pool {name} from its cluster"),
        |pool, _| {
            pool.cluster = None;
            Ok(())
        },
    );
    Ok(Json(released.await?.settled()?.applied()))
}

async fn remove(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Params(PoolDeletion { delete_disks }): Params<PoolDeletion>,
) -> Answer<Applied> {
    app.expected(&by)?;
    let (pool, by) = (pools::find(&app, &name)?, By { expect: None, ..by });
    let in_use = |why: &str| Problem::new(Code::InUse, format!("cannot delete pool {name}: {why}"));
    if let Some(owner) = &pool.cluster {
        return Err(in_use(&format!("it is granted to cluster {}", owner.name))
            .next(format!("run `sanctum cluster pool remove` on a node, then `sanctum pool release {name}` here")).into());
    }
    if delete_disks {
        for disk in usage::view(&app, &pool).await?.disks {
            Box::pin(volumes::delete(&app, &by, &pool, &disk.id, u32::MAX)).await?;
        }
    } else if !pool.volumes.is_empty() {
        return Err(in_use("it has disks")
            .next("add --delete-disks to destroy them")
            .into());
    }
    let removed = app.edit(by, format!("delete pool {name}"), move |document| {
        document.iscsi.pools.retain(|other| other.id != pool.id);
        Ok(())
    });
    Ok(Json(removed.await?.applied()))
}
