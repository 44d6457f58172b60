//! Workflows that create a site, add hosts and pools, and remove hosts. Each can be repeated after a failure, and then does what is missing.

use std::net::SocketAddr;
use std::path::Path;

use cluster::site::{ServiceRole, SiteCommand};
use cluster::{Command, State};
use node::admit::{self, Guest};
use node::node::Node;
use node::route;
use node::site::SitePool;
use node::trust::Purpose;

use crate::lifecycle::{self, NewCluster};
use crate::members::{contact, look, name_as_helper};
use crate::outcome::Part;
use crate::site::{
    ADD_ADVICE, Service, leave_advice, node_of, release, services, services_of, unmanaged_sans,
};
use crate::{ClusterHost, Error, Progress, StepError, networks, nodes, pools, witness};

/// The name of the pool that a new site gets.
pub const FIRST_POOL: &str = "main";

pub(crate) const BACKUP_ADVICE: &str =
    "to back up this pool's VMs, run or repeat `sanctum site add-repository`";

/// Creates a site with the hosts of `new.node_tokens`, or makes this host's cluster one. `pool` is the first pool.
#[boxed::future]
pub async fn create(
    host: &ClusterHost,
    new: NewCluster<'_>,
    pool: Option<SitePool>,
    progress: &mut Progress,
) -> Result<(), Error> {
    host.is_itself()?;
    if host.options().listen.is_empty() {
        return Err(Error::NotListening);
    }
    pool.as_ref()
        .map_or(Ok(()), |pool| check_path(&pool.path))?;
    if host
        .node()
        .is_none_or(|node| look(&node, |state| state.settings.addresses.is_empty()))
    {
        for address in lifecycle::parse_addresses(new.addresses)? {
            networks::check_free(address.addr()).await?;
        }
    }
    let guests = contact_all(host, &new.node_tokens).await?;
    let is_new = host.node().is_none();
    let node = match host.node() {
        Some(node) => adopt(node, &new).await?,
        None => lifecycle::found(host, &new, progress).await?,
    };
    node.member().ask(SiteCommand::Create.into()).await?;
    progress.done(format!("create site {}", new.name));
    let _ = node.member().voter().read().await;
    let existing = Vec::from_iter(
        look(&node, services)
            .into_iter()
            .filter(Service::is_node)
            .map(|service| service.name),
    );
    let portals = add_all(host, &node, guests, existing, false, progress).await;
    if is_new {
        networks::mark_storage(&node, &portals, progress).await;
    }
    for san in look(&node, unmanaged_sans) {
        progress.advise(format!(
            "the site does not manage {san}, which has its disks: {ADD_ADVICE}"
        ));
    }
    match pool {
        Some(pool) if !look(&node, |state| state.pools.contains_key(&pool.name)) => {
            let san = look(&node, |state| default_san(state, node.name()));
            create_pool(host, &node, san, pool, progress).await;
        }
        Some(pool) => progress.advise(format!("pool {} exists and keeps its directory; create another pool with `sanctum site add-pool`", pool.name)),
        None if look(&node, |state| state.pools.is_empty()) => progress
            .advise("create a pool for VM disks with `sanctum site add-pool main --path DIR`"),
        _ => {}
    }
    Ok(())
}

/// Checks that an existing cluster is the one that was asked for, and gives it the addresses.
async fn adopt(node: Node, new: &NewCluster<'_>) -> Result<Node, Error> {
    let settings = look(&node, |state| state.settings.clone());
    if settings.name != new.name {
        return Err(Error::Site(
            format!("this host is a node of cluster {}", settings.name),
            "give that name to make the cluster a site",
        ));
    }
    let addresses = lifecycle::parse_addresses(new.addresses)?;
    if !addresses.is_empty() && addresses != settings.addresses {
        if !settings.addresses.is_empty() {
            return Err(Error::Site(
                format!("cluster {} already has other addresses", settings.name),
                "omit `--address`, and change them with `sanctum cluster set --address`",
            ));
        }
        node.member()
            .ask(Command::Change {
                name: None,
                addresses: Some(addresses),
                sensitivity: None,
            })
            .await?;
    }
    Ok(node)
}

/// Adds the hosts that created these site tokens. Returns their names.
#[boxed::future]
pub async fn add(
    host: &ClusterHost,
    tokens: &[&str],
    progress: &mut Progress,
) -> Result<Vec<String>, Error> {
    let node = node_of(host)?;
    let guests = contact_all(host, tokens).await?;
    if guests.is_empty() {
        return Err(Error::Site(
            "no token of another host was given".to_owned(),
            "run `sanctum site prepare` on the host to add",
        ));
    }
    let names = guests
        .iter()
        .map(|guest| guest.introduction.name.clone())
        .collect();
    let has_node = guests.iter().any(|it| it.purpose() == Purpose::Join);
    add_all(host, &node, guests, Vec::new(), true, progress).await;
    if has_node
        && look(&node, |state| {
            state.roles.keys().any(|it| state.is_pool_server(it))
        })
    {
        progress.advise("give the new node access to the array's LUNs, and repeat `sanctum site add-repository --existing` for a share");
    }
    Ok(names)
}

/// Contacts all hosts before anything is changed. A host that is named twice counts once.
async fn contact_all(host: &ClusterHost, tokens: &[&str]) -> Result<Vec<Guest>, Error> {
    let mut guests: Vec<Guest> = Vec::new();
    for token in tokens {
        let guest = contact(host, token, Purpose::Site).await?;

        let is_own = guest.fingerprint() == host.trust().fingerprint().to_string();
        if !is_own
            && guests
                .iter()
                .all(|other| other.fingerprint() != guest.fingerprint())
        {
            guests.push(guest);
        }
    }
    Ok(guests)
}

/// Adds the guests, and the other services on the hosts of new nodes and of `nodes`. Returns the portals of all that were added.
/// `is_last` says that no step follows this function.
async fn add_all(
    host: &ClusterHost,
    node: &Node,
    guests: Vec<Guest>,
    mut nodes: Vec<String>,
    is_last: bool,
    progress: &mut Progress,
) -> Vec<SocketAddr> {
    let (joining, others): (Vec<_>, Vec<_>) = guests
        .into_iter()
        .partition(|guest| guest.purpose() == Purpose::Join);
    for guest in joining {
        let is_member = guest.introduction.cluster.as_deref() == Some(node.cluster())
            && look(node, |state| state.is_node(&guest.fingerprint()));
        if is_member || nodes::join(node, &guest, progress).await {
            nodes.push(guest.introduction.name);
        }
    }
    let _ = node.member().voter().read().await;
    let mut pending = Vec::from_iter(others.into_iter().map(|guest| (guest, None)));
    for one in look(node, services)
        .into_iter()
        .filter(|one| one.is_node() && nodes.contains(&one.name))
    {
        let work = async {
            for token in one.tokens(node).await? {
                pending.push((
                    contact(host, &token, Purpose::Site).await?,
                    Some(one.host.clone()),
                ));
            }
            Ok(String::new())
        };
        if progress
            .step(format!("find the services of {}", one.host), work)
            .await
            .is_err()
        {
            progress.advise(format!(
                "fix {}, then repeat `sanctum site create` with only the site's name",
                one.host
            ));
        }
    }
    let mut portals = Vec::new();
    let count = pending.len();
    for (index, (guest, host)) in pending.into_iter().enumerate() {
        // Setting the witness would be a further step. A service on its own host may become the candidate.
        let may_set_witness = look(node, |state| {
            lacks_witness(state) && (host.is_none() || witness_candidate(state).is_some())
        });
        let is_last = is_last && index + 1 == count && !may_set_witness;
        portals.extend(&guest.introduction.portals);
        add_service(node, guest, host, is_last, progress).await;
    }
    choose_witness(host, node, is_last, progress).await;
    networks::advise_on_bridges(node, progress);
    portals
}

/// `host` is the node that runs the service, if that is known.
async fn add_service(
    node: &Node,
    mut guest: Guest,
    host: Option<String>,
    is_last: bool,
    progress: &mut Progress,
) {
    let (role, fingerprint) = (
        guest.introduction.role.unwrap_or_default(),
        guest.fingerprint(),
    );
    let known = look(node, |state| {
        Some(
            state
                .helpers
                .values()
                .find(|helper| helper.host == fingerprint)?
                .name
                .clone(),
        )
    });
    let own_name = guest.introduction.name.clone();
    match (known, &host) {
        (Some(name), _) => guest.introduction.name = name,
        (None, Some(host)) => guest.introduction.name = format!("{host}-{}", role.name()),
        (None, None) => name_as_helper(node, &mut guest),
    }
    // A node that was installed again has a new SAN in place of the old one.
    let name = guest.introduction.name.clone();
    let replaces = host.is_some()
        && look(node, |state| {
            state.service(&name).is_some() && state.is_taken(&name, &fingerprint)
        });
    if is_last {
        progress.ends_with_new(Part::Service(name.clone()), fingerprint);
    }
    let host = host.unwrap_or(own_name);
    let what = format!("add the {} service of {host}", role.name());
    let advice =
        format!("run `sanctum site prepare` on {host}, then `sanctum site add` with the new token");
    let work = async {
        if role == ServiceRole::Node {
            return Err(StepError::new("a node needs a join token", ""));
        }
        if replaces {
            node.member()
                .ask(SiteCommand::Remove(name).into())
                .await
                .map_err(Error::from)?;
            let _ = node.member().voter().read().await;
        }
        admit::service(node, &guest, cluster::site::Service { host, role }).await?;
        Ok(String::new())
    };
    if progress.step(what, work).await.is_err() {
        progress.advise(advice);
    }
    let _ = node.member().voter().read().await;
}

/// The services with a role on hosts that are not nodes. Those of an evicted node do not count.
fn separate(state: &State, role: ServiceRole) -> impl Iterator<Item = Service> {
    let is_apart = move |service: &Service| {
        if state.is_pool_server(&service.name) {
            return false;
        }
        if service.name == format!("{}-{}", service.host, role.name())
            && state.service(&service.host).is_none()
        {
            return false;
        }
        let addresses = service
            .place
            .iter()
            .flat_map(|place| &place.addresses)
            .filter(|address| !address.ip().is_loopback());
        let shared = state.host_at(
            &service
                .place
                .as_ref()
                .map(|place| place.host.to_string())
                .unwrap_or_default(),
            &Vec::from_iter(addresses.copied()),
        );
        [Some(service.host.as_str()), shared]
            .into_iter()
            .flatten()
            .all(|host| state.node_named(host).is_none())
    };
    services(state)
        .into_iter()
        .filter(move |service| service.role == role && is_apart(service))
}

fn lacks_witness(state: &State) -> bool {
    state.any_witness().is_none() && state.nodes.len() > 1
}

/// A witness host, otherwise a separate SAN.
fn witness_candidate(state: &State) -> Option<Service> {
    separate(state, ServiceRole::Witness)
        .chain(separate(state, ServiceRole::San))
        .next()
}

/// Gives a cluster of several nodes a witness if it has none.
async fn choose_witness(host: &ClusterHost, node: &Node, is_last: bool, progress: &mut Progress) {
    if !look(node, lacks_witness) {
        return;
    }
    match look(node, witness_candidate) {
        Some(service) => {
            let guest = async {
                Ok::<_, StepError>(
                    contact(
                        host,
                        &service.call(node, route::SITE_WITNESS, &()).await?,
                        Purpose::Witness,
                    )
                    .await?,
                )
            };
            match guest.await {
                Ok(mut guest) => {
                    if is_last {
                        progress.ends_with_new(
                            Part::Witness(service.name.clone()),
                            guest.fingerprint(),
                        );
                    }
                    guest.introduction.name = service.name;
                    witness::join(node, &guest, progress).await;
                }
                Err(error) => {
                    _ = progress
                        .step(format!("set {} as the witness", service.name), async {
                            Err(error)
                        })
                        .await
                }
            }
        }
        None if look(node, |state| state.nodes.len() == 2) => progress.advise(
            "add a witness: with only two hosts, the site stops if one particular host fails. Run \
             `sanctum site prepare --witness` on a third host, then `sanctum site add`, or use a LUN with \
             `sanctum cluster witness set --disk`",
        ),
        None => {}
    }
}

/// The first SAN on a host of its own, otherwise the SAN of the node `own`.
fn default_san(state: &State, own: &str) -> Option<Service> {
    let local = || {
        services(state)
            .into_iter()
            .find(|service| service.role == ServiceRole::San && service.host == own)
    };
    separate(state, ServiceRole::San).next().or_else(local)
}

fn check_path(path: &Path) -> Result<(), Error> {
    match path.is_absolute() {
        true => Ok(()),
        false => Err(Error::Site(
            format!(
                "the pool directory {} is not an absolute path",
                path.display()
            ),
            "give a path such as /srv/pool",
        )),
    }
}

/// Creates a pool on the SAN of the host `san`, or on the default SAN, and adds it to the cluster.
#[boxed::future]
pub async fn add_pool(
    host: &ClusterHost,
    san: Option<&str>,
    pool: SitePool,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = node_of(host)?;
    check_path(&pool.path)?;
    let san = match san {
        Some(name) => services_of(&node, name)?
            .into_iter()
            .find(|service| service.role == ServiceRole::San),
        None => look(&node, |state| default_san(state, node.name())),
    };
    let san = san.filter(|it| !look(&node, |state| state.is_pool_server(&it.name)));
    let san = san.ok_or_else(|| Error::NotInSite("SAN on that host".to_owned()))?;
    let new = cluster::pool::Pool {
        remote: pool.name.clone(),
        sans: vec![san.name.clone()],
    };
    look(&node, |state| state.check_new_pool(&pool.name, &new))
        .map_err(node::member::AskError::from)?;
    create_pool(host, &node, Some(san), pool, progress).await;
    if !progress.report().has_failure() {
        progress.advise(BACKUP_ADVICE);
    }
    Ok(())
}

pub(crate) async fn create_pool(
    host: &ClusterHost,
    node: &Node,
    san: Option<Service>,
    pool: SitePool,
    progress: &mut Progress,
) {
    let (mut token, name) = (String::new(), &pool.name);
    let work = async {
        let advice =
            "run `sanctum site prepare --san` on a host, and add it with `sanctum site add`";
        let san = san.ok_or_else(|| StepError::new("the site has no SAN", advice))?;
        // A node runs as root, and the SAN does not.
        if let Some(beside) = services_of(node, &san.host)?
            .iter()
            .find(|service| service.is_node())
        {
            beside.call(node, route::SITE_DIRECTORY, &pool.path).await?;
        }
        token = san
            .call(node, route::SITE_POOL, &pool)
            .await?
            .map_err(|reason| StepError::new(reason, ""))?;
        Ok(format!("on {}", san.host))
    };
    let created = progress
        .step(
            format!("create pool {name} in {}", pool.path.display()),
            work,
        )
        .await;
    if created.is_err() {
        return progress.advise(format!(
            "fix the cause, then create the pool with `sanctum site add-pool {name}`"
        ));
    }
    if let Err(error) = pools::add(host, name, name, &token, progress).await {
        let _ = progress
            .step(format!("add pool {name}"), async { Err(error.into()) })
            .await;
    }
}

/// Removes a host with all its services. With `force`, the host may be down, and its other services are not contacted.
#[boxed::future]
pub async fn remove(
    host: &ClusterHost,
    name: &str,
    force: bool,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = node_of(host)?;
    let (nodes, managed): (Vec<_>, Vec<_>) = services_of(&node, name)?
        .into_iter()
        .partition(Service::is_node);
    if nodes.iter().any(|one| one.name == node.name()) {
        return Err(Error::Site(
            format!("{name} cannot remove itself from the site"),
            "run the command on another node; `sanctum cluster destroy` ends the site",
        ));
    }
    let commands = managed
        .iter()
        .map(|service| SiteCommand::Remove(service.name.clone()).into())
        .collect();
    let removal = Command::Each { commands };
    look(&node, State::clone)
        .apply(0, &removal)
        .map_err(node::member::AskError::from)?;
    for service in managed.iter().filter(|_| !force) {
        if let Err(error) = service.call(&node, route::SITE_REFRESH, &()).await {
            return Err(Error::Site(
                format!("cannot remove {name}: {error}"),
                "start the host, or use `--force` if it is lost",
            ));
        }
    }
    let has_gateway = look(&node, |state| {
        let mut hosts = state.storage.as_ref()?.layout.hosts.iter().rev();
        // After a recovery, the layout has neither a lost server's gateway nor a lost witness.
        let is_witness = managed.iter().any(|it| it.role == ServiceRole::Witness);
        hosts
            .find(|it| it.name.eq_ignore_ascii_case(name))
            .map(|it| it.gateway || it.lost && !it.disks.is_empty())
            .or_else(|| (force && is_witness).then_some(false))
    });
    for one in &nodes {
        nodes::evict(host, &one.name, force, progress).await?;
    }
    node.member().ask(removal).await?;
    progress.done(format!("remove {name} from the site"));
    for service in &managed {
        match force {
            true => progress.advise(leave_advice(service)),
            false => release(&node, service, progress).await,
        }
    }
    if let Some(has_gateway) = has_gateway {
        let first = if has_gateway {
            "`sanctum gateway leave --force` and "
        } else {
            ""
        };
        progress.advise(format!(
            "then run {first}`sanctum storage forget` on {name}"
        ));
    }
    let _ = node.member().voter().read().await;
    Ok(())
}
