//! Workflows that create and remove a pool on an array's LUN. A repetition continues after a failure, unless `mkfs` was interrupted.

use std::net::IpAddr;

use cluster::array_pool::{self, server_name};
use cluster::model::{Disk, Reached, Wish};
use cluster::pool::{Pool, PoolCommand};
use cluster::site::{ServiceRole, SiteCommand};
use cluster::{Command, State};
use ipnet::IpNet;
use node::disk_witness::{Content, WitnessLun};
use node::node::Node;
use node::site::SitePool;
use node::trust::Purpose;
use node::{admit, route};
use tokio::time::{sleep, timeout};

use crate::disks::{Array, LunAddress, leftovers, secret_name};
use crate::members::{contact, look};
use crate::site::{Service, node_of, services};
use crate::site_changes::{BACKUP_ADVICE, create_pool};
use crate::{ClusterHost, Error, Progress, StepError, limits, networks, pools};

/// A pool to create.
#[derive(Clone, Copy, Debug)]
pub struct NewPool<'a> {
    /// Pool name.
    pub name: &'a str,
    /// The IP address at which the nodes reach the pool.
    pub address: &'a str,
    /// The LUN.
    pub lun: LunAddress<'a>,
    /// The user who asks.
    pub user: &'a str,
}

/// Formats a blank LUN, and adds it as a pool. A failed step is in the report.
#[boxed::future]
pub async fn add(
    host: &ClusterHost,
    new: NewPool<'_>,
    array: &dyn Array,
    progress: &mut Progress,
) -> Result<(), Error> {
    let (node, name, server) = (node_of(host)?, new.name, server_name(new.name));
    let _ = node.member().voter().read().await;
    let pool = Pool {
        remote: name.to_owned(),
        sans: vec![server.clone()],
    };
    let address = look(&node, |state| {
        state.check_new_pool(name, &pool).map_err(refused)?;
        if !state.is_pool_server(&server) && state.helpers.contains_key(&server) {
            let advice = "choose another name for the pool";
            return Err(Error::Site(format!("a host is named {server}"), advice));
        }
        address_in(state, new.address)
    })?;
    if let Ok(san) = start_server(host, &node, (new, address), array, progress).await {
        let pool = SitePool {
            name: name.to_owned(),
            path: array_pool::mount_point(&server).join(array_pool::IMAGES),
            user: new.user.to_owned(),
            // A failover loses the owner's cache, and would otherwise restart every VM.
            write_through: true,
            nfs_sync: false,
        };
        create_pool(host, &node, san, pool, progress).await;
    }
    if !progress.report().has_failure() {
        progress.advise(BACKUP_ADVICE);
    } else if look(&node, |state| {
        state.is_pool_server(&server) && !state.pools.contains_key(name)
    }) {
        progress.advise(format!(
            "repeat the command to continue, or give up with `sanctum cluster pool remove {name}`"
        ));
    }
    Ok(())
}

fn refused(refusal: cluster::command::Refusal) -> Error {
    Error::Command(refusal.into())
}

/// The address with the prefix of its cluster network.
fn address_in(state: &State, text: &str) -> Result<IpNet, Error> {
    let bare = user_text::trim(text).split('/').next().unwrap_or_default();
    let address = bare.parse::<IpAddr>().ok();
    let net = address.and_then(|address| {
        let network = state
            .networks
            .iter()
            .find(|it| it.subnet.contains(&address))?;
        let ends = [network.subnet.network(), network.subnet.broadcast()];
        IpNet::new(address, network.subnet.prefix_len())
            .ok()
            .filter(|_| !ends.contains(&address))
    });
    net.ok_or_else(|| {
        let what = format!("{text:?} is not a host address in a network of the nodes");
        let advice = "give a free address in a storage network; see `sanctum cluster network list`";
        Error::Site(what, advice)
    })
}

/// Starts the role, and adds its SAN to the site.
async fn start_server(
    host: &ClusterHost,
    node: &Node,
    (new, address): (NewPool<'_>, IpNet),
    array: &dyn Array,
    progress: &mut Progress,
) -> Result<Option<Service>, StepError> {
    let (server, mut identity) = (server_name(new.name), String::new());
    let mut command = Command::each([]);
    let work = async {
        (identity, command) = check(node, new, address, array).await?;
        Ok(identity.clone())
    };
    progress.step(format!("check {}", new.lun), work).await?;
    if !look(node, |state| state.is_pool_server(&server)) {
        let work = async { array.test_fencing(&identity).await.map(|()| String::new()) };
        progress.step("test the array's fencing", work).await?;
    }
    let work = async {
        ask(node, command).await?;
        let owner = wait_until_running(node, &server).await?;
        // From now on, a LUN that reads as blank is damaged, and must not be formatted.
        let formatted = look(node, |state| state.disks.get(&server).cloned());
        if let Some(disk) = formatted.filter(|disk| disk.format.is_some()) {
            let disk = Disk {
                format: None,
                ..disk
            };
            let name = server.clone();
            ask(node, Command::AddDisk { name, disk }).await?;
        }
        let token = owner.call(node, route::SITE_POOL_SERVER, &server).await?;
        let guest = contact(host, &token, Purpose::Site).await?;
        let service = cluster::site::Service {
            host: server.clone(),
            role: ServiceRole::San,
        };
        admit::service(node, &guest, service).await?;
        let _ = node.member().voter().read().await;
        Ok(format!("on {}", owner.name))
    };
    progress.step(format!("start role {server}"), work).await?;
    Ok(look(node, services)
        .into_iter()
        .find(|it| it.name == server))
}

/// Only reads. Returns the LUN's identity, and the command that creates or starts the role.
async fn check(
    node: &Node,
    new: NewPool<'_>,
    address: IpNet,
    array: &dyn Array,
) -> Result<(String, Command), StepError> {
    let (name, identity) = (server_name(new.name), array.identify().await?);
    let (mut disk, mut commands) = new.lun.disk(node, identity.clone(), &secret_name(&name))?;
    let (known_address, known_disk) = look(node, |state| {
        let address = state.roles.get(&name).and_then(|it| it.role.pool_address());
        (address, state.disks.get(&name).cloned())
    });
    let is_same = known_address == Some(address.addr())
        && known_disk
            .as_ref()
            .is_some_and(|it| it.identity == identity);
    if !is_same && (known_address.is_some() || known_disk.is_some()) {
        let what = format!("{name} already exists, with another LUN or address");
        return Err(StepError::new(what, "choose another name for the pool"));
    }
    disk.format = known_disk.map_or_else(|| Some(array_pool::FORMAT.to_owned()), |it| it.format);
    let lun = WitnessLun::new(node, disk.clone(), new.lun.chap.map(|(_, secret)| secret));
    let role = Box::new(array_pool::role(&name, address));
    commands.push(Command::AddDisk {
        name: name.clone(),
        disk,
    });
    commands.push(match is_same {
        true => Command::WishRole {
            name,
            wish: Wish::Online,
        },
        false => Command::AddRole { name, role },
    });
    let command = Command::each(commands);
    look(node, State::clone)
        .apply(0, &command)
        .map_err(refused)?;
    if !is_same {
        networks::check_free(address.addr()).await?;
        if lun.inspect().await? != Content::Blank {
            let what = "the LUN holds an earlier witness or reservation of this cluster";
            return Err(StepError::new(what, "create a new LUN"));
        }
    }
    Ok((identity, command))
}

async fn ask(node: &Node, command: Command) -> Result<(), Error> {
    node.member().ask(command).await?;
    let _ = node.member().voter().read().await;
    Ok(())
}

/// Polls the database until `outcome` has a result.
async fn wait_for<T>(node: &Node, outcome: impl Fn(&State) -> Option<T>) -> Option<T> {
    let polls = async {
        loop {
            if let Some(result) = look(node, &outcome) {
                return result;
            }
            sleep(limits::VOTERS_POLL).await;
        }
    };
    timeout(limits::POOL_ROLE_TIME_MAX, polls).await.ok()
}

/// Returns the role's owner.
async fn wait_until_running(node: &Node, server: &str) -> Result<Service, StepError> {
    let outcome = |state: &State| {
        let Some(standing) = state.roles.get(server) else {
            return Some(Err("the role was deleted".to_owned()));
        };
        let mut reached = standing.at.iter().flat_map(|at| at.reached.values());
        if standing.runs() {
            let owner = state.node_name(standing.at.as_ref()?.node);
            services(state)
                .into_iter()
                .find(|it| it.name == owner)
                .map(Ok)
        } else if standing.misses.0 > 0 || reached.any(Reached::is_failed) {
            Some(Err(state.last_failure(server)?.to_owned()))
        } else {
            let is_blocked = standing.homeless || state.must_stop(server);
            is_blocked.then(|| Err("no node can start the role".to_owned()))
        }
    };
    let result = wait_for(node, outcome).await;
    let result = result.unwrap_or_else(|| Err("the role has not started in time".to_owned()));
    result.map_err(|why| StepError::new(why, format!("see `sanctum cluster role show {server}`")))
}

/// Returns the command that completes the removal of any pool. The role of a pool on an array is stopped first.
#[boxed::future]
pub async fn prepare_removal(node: &Node, name: &str) -> Result<Command, Error> {
    let server = server_name(name);
    let is_on_array = |state: &State| {
        let pool = state.pools.get(name);
        state.is_pool_server(&server) && pool.is_none_or(|it| it.sans.contains(&server))
    };
    match look(node, is_on_array) {
        true => stop(node, name).await,
        false => Ok(look(node, |state| pools::removal(state, name))),
    }
}

/// Removes a pool without disks, and stops its role. Returns the command that removes the role and its disk. The LUN keeps its content.
async fn stop(node: &Node, pool: &str) -> Result<Command, Error> {
    let name = server_name(pool);
    let commands = look(node, |state| {
        let is_added = state.pool_on(&name).is_some();
        let pool = is_added.then(|| PoolCommand::Remove(pool.to_owned()).into());
        let service = state
            .service(&name)
            .map(|_| SiteCommand::Remove(name.clone()).into());
        let (name, wish) = (name.clone(), Wish::Offline);
        Vec::from_iter(
            pool.into_iter()
                .chain(service)
                .chain([Command::WishRole { name, wish }]),
        )
    });
    ask(node, Command::Each { commands }).await?;
    let is_stopped = |state: &State| state.roles.get(&name).is_none_or(|it| it.at.is_none());
    // If the role still runs, the returned command is refused.
    wait_for(node, |state| is_stopped(state).then_some(())).await;
    let secrets = look(node, |state| leftovers(state, &name));
    let role = Command::RemoveRole { name: name.clone() };
    Ok(Command::each(
        [role, Command::RemoveDisk { name }]
            .into_iter()
            .chain(secrets),
    ))
}
