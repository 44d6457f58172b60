//! What a site asks of a SAN that it manages: pools, repositories and configuration backups.

use std::path::Path;

use api::backup::{Location, Repository};
use api::host_setup::{MOUNTS, MountSource, NewMount};
use api::pools::{NewPool, PoolChange};
use api::site::NewSiteRepository;
use api::task::{Task, TaskKind};
use api::{Result, problem};
use changes::{Admin, By};
use host_ops::host_setup;
use node::site::SitePool;
use peer_api::site::{ConfigurationStep, SharedRepository};
use san_config::pool::Pool;

use crate::{SanOps, backups, pools, requests};

fn pools_of(ops: &SanOps, cluster: &str) -> Result<Vec<Pool>> {
    let mut pools = ops.current()?.document.iscsi.pools.clone();
    pools.retain(|pool| {
        pool.cluster
            .as_ref()
            .is_some_and(|owner| owner.id == cluster)
    });
    Ok(pools)
}

/// Creates a pool, unless it exists. It gets the repositories of the site's other pools here.
#[boxed::future]
pub async fn create_pool(ops: SanOps, cluster: String, new: SitePool) -> Result<()> {
    let SitePool {
        name,
        path,
        user,
        write_through,
        nfs_sync,
    } = new;
    if ops
        .current()?
        .document
        .iscsi
        .pool(&name)
        .is_some_and(|pool| pool.path.as_ref() == Some(&path))
    {
        return Ok(());
    }
    // Claiming the directory already writes to it.
    let (directory, check) = (path.clone(), move |it: &Path| {
        pools::nfs::check_confirmed(it, nfs_sync)
    });
    ops.look(move |admin| admin.paths().look(&directory, check)?)
        .await?;
    let mut repositories = Vec::from_iter(
        pools_of(&ops, &cluster)?
            .into_iter()
            .flat_map(|pool| pool.repositories),
    );
    repositories.sort();
    repositories.dedup();
    repositories.retain(|name| backup_jobs::repository(&ops, name).is_ok());
    host_setup::claim_directory(&ops, path.clone()).await;
    let new = NewPool {
        name,
        path: Some(path),
        ceph_pool: None,
        quota: None,
        repositories,
        nfs_sync,
    };
    requests::pools::create(ops, By::local(user), new, write_through)
        .await
        .map(drop)
}

/// Adds a repository, unless this SAN has it at that location, and grants it to the site's pools.
#[boxed::future]
pub async fn add_repository(ops: SanOps, cluster: String, shared: SharedRepository) -> Result<()> {
    let SharedRepository { new, user } = shared;
    let (
        NewSiteRepository {
            mut repository,
            share,
        },
        by,
    ) = (new, By::local(user));
    let name = repository.settings.name.clone();
    let point = Path::new(MOUNTS).join(&name);
    let mut is_new_mount = false;
    if let Some(share) = share {
        repository.settings.location = host_ops::site::repository::location_in(&point);
        let new = NewMount {
            name: name.clone(),
            source: MountSource::Share(share),
        };
        is_new_mount = host_setup::ask(&ops, move |agent| {
            let is_new = agent
                .mounts()?
                .mounts
                .iter()
                .all(|mount| mount.path != point);
            agent.mount(new).map(|_| is_new)
        })
        .await?;
    } else if let (Location::Directory(path), Some(false)) =
        (repository.settings.destination(), repository.existing)
    {
        check_directory(&ops, path)?;
        if backup_jobs::repository(&ops, &name).is_err() {
            host_setup::claim_directory(&ops, path.to_owned()).await;
        }
    }
    if let Ok(known) = backup_jobs::repository(&ops, &name)
        && known.location.trim_end_matches('/')
            == repository.settings.location.trim_end_matches('/')
    {
        if !repository.replace {
            repository.settings = Repository {
                user: repository.settings.user,
                ..known
            };
        }
        // This checks the password, which the user may write down.
        (repository.replace, repository.existing) = (true, Some(true));
    }
    let added = requests::backups::add(ops.clone(), by.clone(), repository).await;
    if added.is_err() && is_new_mount {
        let _ = host_setup::remove_mount(Admin::clone(&ops), name.clone(), by.clone()).await;
    }
    added?;
    for mut pool in pools_of(&ops, &cluster)?
        .into_iter()
        .filter(|pool| !pool.repositories.contains(&name))
    {
        pool.repositories.push(name.clone());
        let change = PoolChange {
            repositories: Some(pool.repositories),
            ..PoolChange::default()
        };
        requests::pools::change(ops.clone(), pool.name, by.clone(), change).await?;
    }
    Ok(())
}

/// Refuses a directory for a new repository that is probably a mistake.
fn check_directory(ops: &SanOps, path: &Path) -> Result<()> {
    let shown = path.display().to_string();
    if shown.starts_with("//") {
        return Err(
            problem!(InvalidRequest, "{shown} is a share, not a directory")
                .next("give it with `--share`"),
        );
    }
    let current = ops.current()?;
    let is_around = |pool: &&Pool| {
        pool.path
            .as_ref()
            .is_some_and(|directory| path.starts_with(directory))
    };
    match current.document.iscsi.pools.iter().find(is_around) {
        Some(pool) => Err(problem!(
            Refused,
            "{shown} is in pool {}, so the backups would be lost with it",
            pool.name
        )
        .next("choose a share, or a directory on another disk")),
        None => Ok(()),
    }
}

/// Starts a step of the site's configuration backup.
pub fn store_configuration(
    ops: SanOps,
    repository: String,
    step: ConfigurationStep,
) -> Result<Task> {
    let by = host_ops::accounts::by_service("the site's configuration backup".to_owned());
    let task = match &step {
        ConfigurationStep::Store { name, .. } => by.task(
            TaskKind::BackUp,
            [],
            format!("store the configuration of {name}"),
        ),
        ConfigurationStep::Expire(_) => tasks::NewTask {
            // The refusal of an append-only server.
            no_alert_for: &[api::Code::InvalidRequest],
            ..by.task(
                TaskKind::Prune,
                [],
                "delete old configuration backups".to_owned(),
            )
        },
    };
    backups::start(ops, by, repository, task, |job, _| async move {
        match step {
            ConfigurationStep::Store {
                name,
                identity,
                text,
            } => job.store_configuration(name, identity, text).await,
            ConfigurationStep::Expire(identities) => job.expire_configuration(&identities).await,
        }
    })
}
