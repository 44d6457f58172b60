//! Requests that the host agent performs as root.

use std::path::{Path, PathBuf};

use api::host_setup::{
    HostMounts, HostNetwork, LinkChange, LocalDisk, MOUNTS, MountSource, NewMount, RunDoctor,
};
use api::task::{ObjectType, Task, TaskKind};
use api::view::ServiceRole;
use api::{Result, problem};
use changes::{Admin, By};
use host_agent::Agent;
use settings::Role;

/// Sends a request to this host's agent.
pub async fn ask<T: Send + 'static>(
    admin: &Admin,
    request: impl FnOnce(Agent) -> Result<T> + Send + 'static,
) -> Result<T> {
    let agent = Agent::beside(admin.socket_access().socket().path());
    tasks::blocking(move || request(agent)).await?
}

/// The role of this service.
pub fn role(admin: &Admin) -> Result<ServiceRole> {
    Ok(match admin.current()?.document.service.role {
        Role::San => ServiceRole::San,
        Role::Node => ServiceRole::Node,
        Role::Witness => ServiceRole::Witness,
        Role::Branch => ServiceRole::Branch,
    })
}

/// Shows the network configuration.
#[boxed::future]
pub async fn network(admin: Admin) -> Result<HostNetwork> {
    ask(&admin, |agent| agent.network()).await
}

/// Changes the network, until the change is confirmed or undone.
#[boxed::future]
pub async fn change_network(admin: Admin, by: By, change: LinkChange) -> Result<HostNetwork> {
    let done =
        format!("began the network change \"{change}\", which is undone unless it is confirmed");
    let network = ask(&admin, move |agent| agent.change(change)).await?;
    admin.record(&by, "network-changed", "network", done);
    Ok(network)
}

/// Keeps the pending network change.
#[boxed::future]
pub async fn confirm_network(admin: Admin, id: u64, by: By) -> Result<HostNetwork> {
    let network = ask(&admin, move |agent| agent.confirm(id)).await?;
    admin.record(
        &by,
        "network-confirmed",
        "network",
        "confirmed the network change".to_owned(),
    );
    Ok(network)
}

/// Undoes the pending network change.
#[boxed::future]
pub async fn undo_network(admin: Admin, id: u64, by: By) -> Result<HostNetwork> {
    let network = ask(&admin, move |agent| agent.undo(id)).await?;
    admin.record(
        &by,
        "network-undone",
        "network",
        "undid the network change".to_owned(),
    );
    Ok(network)
}

/// Lists the mounts and the unused disks.
#[boxed::future]
pub async fn mounts(admin: Admin) -> Result<HostMounts> {
    ask(&admin, |agent| agent.mounts()).await
}

/// Formats a disk or connects to a share, and mounts it.
#[boxed::future]
pub async fn add_mount(admin: Admin, by: By, new: NewMount) -> Result<Task> {
    let (what, objects) = match &new.source {
        MountSource::Disk(LocalDisk { disk, .. }) => (
            format!("format and mount disk {disk}"),
            vec![ObjectType::Disk.named(disk)],
        ),
        MountSource::Share(_) => (format!("mount the share {}", new.name), Vec::new()),
    };
    let task = by.task(TaskKind::Create, objects, what);
    admin.clone().tasks().spawn(task, |running| async move {
        let mount = ask(&admin, move |agent| agent.mount(new)).await?;
        let done = format!("mounted {} at {}", mount.source, mount.path.display());
        running.conclude(&done);
        admin.record(&by, "mount-added", &mount.name, done);
        Ok(())
    })
}

/// Unmounts a disk or share that the settings do not use.
#[boxed::future]
pub async fn remove_mount(admin: Admin, name: String, by: By) -> Result<()> {
    let (current, point) = (admin.current()?, Path::new(MOUNTS).join(&name));
    let (san, repositories) = (&current.document.iscsi, &current.document.repositories);
    let mut users = (san
        .pools
        .iter()
        .map(|pool| ("pool", &pool.name, pool.path.as_deref())))
    .chain(
        san.devices
            .iter()
            .map(|device| ("device", &device.name, device.backing.path())),
    )
    .chain(
        repositories
            .iter()
            .map(|it| ("repository", &it.name, Some(it.location.as_ref()))),
    );
    if let Some((kind, user, _)) =
        users.find(|(_, _, path)| path.is_some_and(|path| path.starts_with(&point)))
    {
        return Err(
            problem!(InUse, "cannot unmount {name}: {kind} {user} is there")
                .next(format!("delete the {kind} first")),
        );
    }
    let own = name.clone();
    ask(&admin, move |agent| agent.unmount(own)).await?;
    admin.record(
        &by,
        "mount-removed",
        &name,
        format!("unmounted {}", point.display()),
    );
    Ok(())
}

/// Tries to make a new or empty directory the SAN's. If it is not, its first use fails and says what to do.
#[boxed::future]
pub async fn claim_directory(admin: &Admin, path: PathBuf) {
    if let Err(problem) = ask(admin, move |agent| agent.give_directory(path)).await {
        tracing::debug!(%problem, "the host agent did not change the directory's owner");
    }
}

/// Runs `sanctum doctor`.
#[boxed::future]
pub async fn doctor(admin: Admin, by: By, run: RunDoctor) -> Result<serde_json::Value> {
    let role = role(&admin)?;
    let report = ask(&admin, move |agent| agent.doctor(role, run.fix)).await?;
    if report["applied"] == true {
        admin.record(
            &by,
            "doctor-fixed",
            "host",
            "applied the automatic fixes of the doctor".to_owned(),
        );
    }
    Ok(report)
}
