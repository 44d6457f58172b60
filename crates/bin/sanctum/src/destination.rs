//! Chooses the service that a command goes to, on a host with several roles or in a site.

use std::path::{Path, PathBuf};

use api::view::ServiceRole;
use api::{Client, Code, Problem};

use crate::failure::Failure;
use crate::hosts::{HERE, Hosts};
use crate::prompt;

/// What a command is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Subject {
    /// The work of one role.
    Role(ServiceRole),
    /// Something that the hosts of a site share, such as users and health.
    Site,
    /// Something that each service has for itself, such as settings.
    Service,
}

/// The socket of a role's unit.
pub(crate) fn unit_socket(role: ServiceRole) -> PathBuf {
    Path::new("/run/sanctum")
        .join(role.name())
        .join(api::SOCKET_NAME)
}

/// Asks the SAN's unit on this host. One that hangs must not hold up the commands for the node.
async fn ask_san<T>(request: impl AsyncFnOnce(Client) -> Option<T>) -> Option<T> {
    let san = Client::new(unit_socket(ServiceRole::San)).ok()?;
    tokio::time::timeout(crate::limits::ROUTING_TIME, request(san))
        .await
        .ok()?
}

/// Whether this host is a cluster node through its SAN service, as earlier releases could set it up.
pub(crate) async fn is_san_a_node() -> bool {
    ask_san(async |san| san.host().await.ok()?.cluster)
        .await
        .is_some()
}

/// The local socket for a subject.
///
/// On a site's host with a node and a SAN, the choice does not depend on which of them runs: a command must not reach the
/// other service's users or LUNs instead.
pub(crate) async fn local_socket(subject: Subject) -> PathBuf {
    let (default, node) = (api::default_socket(), unit_socket(ServiceRole::Node));
    let is_site_host = [
        "/var/lib/sanctum/san/trust/site.json",
        "/var/lib/sanctum/node/settings",
    ]
    .iter()
    .all(|path| Path::new(path).exists());
    let has_both = default == unit_socket(ServiceRole::San) && node.exists();
    match subject {
        Subject::Role(ServiceRole::Branch) => api::branch_socket(),
        Subject::Role(ServiceRole::Node) | Subject::Site if is_site_host => node,
        _ if is_site_host => unit_socket(ServiceRole::San),
        Subject::Role(ServiceRole::Node) if has_both && !is_san_a_node().await => node,
        // Only root can see the files above.
        Subject::Site
            if has_both
                && ask_san(async |san| san.site().await.ok()?.managed_by)
                    .await
                    .is_some() =>
        {
            node
        }
        _ => default,
    }
}

/// The client for `--on`, otherwise for `--socket`, the host in use, or this host.
pub(crate) async fn client(
    on: Option<String>,
    socket: Option<&Path>,
    subject: Subject,
) -> Result<Client, Failure> {
    let Some(name) = on else {
        return default_client(socket, subject).await;
    };
    if name == HERE {
        return local_client(socket, subject).await;
    }
    let unknown = match Hosts::load()?.named(&name) {
        Ok(known) => return known.client(),
        Err(unknown) => unknown,
    };
    let node = default_client(socket, Subject::Role(ServiceRole::Node)).await?;
    in_site(node, &name, subject).await.unwrap_or(Err(unknown))
}

/// A client of `HOST`, `HOST/ROLE` or a service's name in the site of `node`. `None` if `node` has no site.
pub(crate) async fn in_site(
    node: Client,
    name: &str,
    subject: Subject,
) -> Option<Result<Client, Failure>> {
    let site = node.site().await.ok().filter(|site| site.name.is_some())?;
    let (host, role) = name
        .split_once('/')
        .map_or((name, None), |(host, role)| (host, Some(role)));
    let fits = site.services.iter().filter(|service| {
        [&service.host, &service.name]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(host))
            && role.is_none_or(|role| role.eq_ignore_ascii_case(service.role.name()))
    });
    let service = fits.min_by_key(|service| {
        (
            Subject::Role(service.role) != subject,
            service.role != ServiceRole::Node,
        )
    });
    let unknown = || {
        Problem::new(Code::NotFound, format!("unknown host {name}"))
            .next("list hosts with `sanctum site status` or `sanctum host list`")
            .into()
    };
    Some(service.ok_or_else(unknown).map(|service| {
        if service.local {
            node
        } else {
            node.forwarded(service)
        }
    }))
}

async fn local_client(socket: Option<&Path>, subject: Subject) -> Result<Client, Failure> {
    Ok(Client::new(match socket {
        Some(given) => given.to_owned(),
        None => local_socket(subject).await,
    })?)
}

async fn default_client(socket: Option<&Path>, subject: Subject) -> Result<Client, Failure> {
    let hosts = if socket.is_some() {
        Hosts::default()
    } else {
        Hosts::load()?
    };
    let Some(name) = &hosts.chosen else {
        return local_client(socket, subject).await;
    };
    if prompt::interactive() {
        eprintln!("on {name}:");
    }
    hosts.named(name)?.client()
}
