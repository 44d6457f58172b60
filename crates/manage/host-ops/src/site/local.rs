//! What a node, which runs as root, does for the unprivileged services on its host.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::cluster::{Listen, NewToken, TokenPurpose};
use api::health::{HealthCheck, HealthStatus};
use api::view::ServiceRole;
use api::{Client, ClientError, Code, Problem, Result, problem};
use cluster_ops::members::look;
use cluster_ops::site::{node_of, services};
use node::node::Node;

use crate::{HostOps, limits};

/// The runtime directory of another role, if this service is laid out as the packages do it: `…/ROLE/api.sock`.
fn runtime_directory(ops: &HostOps, role: ServiceRole) -> Option<PathBuf> {
    let own = ops.socket_access().socket().path().parent()?;
    let other = own.with_file_name(role.name());
    // A stopped service has no socket.
    let settings = ops
        .data_dir()
        .path()
        .with_file_name(role.name())
        .join("settings");
    let is_set_up = other.join(api::SOCKET_NAME).exists() || settings.exists();
    (own.ends_with(ServiceRole::Node.name()) && is_set_up).then_some(other)
}

/// A check for each running service of this node's host that the site lacks, as after an interrupted `site add`.
pub(super) fn missing(ops: &HostOps) -> Vec<HealthCheck> {
    let Ok(node) = node_of(ops.cluster()) else {
        return Vec::new();
    };
    let (host, known) = (node.name(), look(&node, services));
    let site = look(&node, |state| state.settings.name.clone());
    let check = |role: ServiceRole| {
        runtime_directory(ops, role).filter(|it| it.join(api::SOCKET_NAME).exists())?;
        let message = format!("the {} service of {host} is not in the site", role.name());
        let check = HealthCheck::new(
            HealthStatus::Warning,
            "service-not-in-site",
            role.name(),
            message,
        )
        .cause("adding the host was interrupted, or the service was set up later")
        .remedy(format!(
            "run `sanctum site create {site}`, which adds what is missing"
        ));
        known
            .iter()
            .all(|it| !it.host.eq_ignore_ascii_case(host) || it.role != role)
            .then_some(check)
    };
    Vec::from_iter(
        [ServiceRole::San, ServiceRole::Branch]
            .into_iter()
            .filter_map(check),
    )
}

/// Site tokens of the SAN and the branch cache on this host. A service without addresses gets those of the node.
#[boxed::future]
pub async fn tokens(ops: &HostOps) -> Result<Vec<String>> {
    let mut tokens = Vec::new();
    for (role, port) in [ServiceRole::San, ServiceRole::Branch]
        .into_iter()
        .zip(limits::SECOND_PORT..)
    {
        let Some(directory) = runtime_directory(ops, role) else {
            continue;
        };
        let token = async {
            let client = Client::new(directory.join(api::SOCKET_NAME))?;
            if client.host().await?.listen.is_empty() {
                let own = ops.cluster().options().listen;
                let addresses = own
                    .iter()
                    .map(|address| SocketAddr::new(address.ip(), port))
                    .collect();
                client.set_listen(&Listen { addresses }).await?;
            }
            site_token(&client).await
        };
        let token = token.await.map_err(|error: ClientError| {
            Problem::new(
                Code::Refused,
                format!("cannot use the {} service: {error}", role.name()),
            )
            .next(format!("check `systemctl status sanctum-{}`", role.name()))
        })?;
        tokens.push(token);
    }
    Ok(tokens)
}

async fn site_token(client: &Client) -> Result<String, ClientError> {
    let purpose = TokenPurpose::Site;
    let token = client.make_token(&NewToken { purpose }).await?.token;
    client.wait_until_listening().await?;
    Ok(token.expose().to_owned())
}

/// A site token of the SAN that a role runs on this node.
#[boxed::future]
pub async fn pool_server_token(node: &Node, role: &str) -> Result<String> {
    if !look(node, |state| state.is_pool_server(role)) {
        return Err(problem!(NotFound, "role {role} serves no pool"));
    }
    let socket = node.pool_server_directory(role).join(api::SOCKET_NAME);
    let token = async { site_token(&Client::new(socket)?).await };
    token.await.map_err(|error| {
        problem!(Refused, "cannot use the service of {role}: {error}")
            .next(format!("see `sanctum cluster role show {role}`"))
    })
}

/// Gives a new or empty directory to the user of this host's SAN.
#[boxed::future]
pub async fn give_directory(ops: &HostOps, path: PathBuf) -> Result<()> {
    let san = runtime_directory(ops, ServiceRole::San);
    let san = san.filter(|it| it.exists()).ok_or_else(|| {
        problem!(Refused, "the SAN service of this host is not running")
            .next("run `systemctl start sanctum-san`")
    })?;
    tasks::blocking(move || {
        let owner = san.metadata().map_err(|error| tasks::internal(&error))?;
        give(&path, (owner.uid(), owner.gid()))
    })
    .await?
}

fn give(path: &Path, owner: (u32, u32)) -> Result<()> {
    // On NFS, the SAN claims the directory itself, after it has accepted the export.
    if crate::nfs::check(path)? {
        return Ok(());
    }
    doctor::ownership::give_directory(path, owner).map_err(|error| {
        problem!(Refused, "cannot use {} for a pool: {error}", path.display())
            .next("choose a new or empty directory, such as /srv/pool")
    })
}
