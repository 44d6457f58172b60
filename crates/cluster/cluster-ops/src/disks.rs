//! Workflows that add and remove cluster disks.

use std::net::SocketAddr;

use cluster::command::Command;
use cluster::model::{Account, Disk};
use node::admit;
use node::node::Node;
use node::trust::Purpose;

use crate::error::Error;
use crate::host::ClusterHost;
use crate::members::{contact, look};
use crate::outcome::Part;
use crate::progress::{Progress, StepError};

/// Where the nodes reach a LUN of a third-party array.
#[derive(Clone, Copy)]
pub struct LunAddress<'a> {
    /// Name of the iSCSI target.
    pub target: &'a str,
    /// LUN number.
    pub lun: u16,
    /// The target's portals.
    pub portals: &'a [SocketAddr],
    /// The nodes' CHAP user name and secret.
    pub chap: Option<(&'a str, &'a str)>,
}

impl LunAddress<'_> {
    /// The LUN's entry in the database, and the command that stores its CHAP secret under the name `secret`.
    pub(crate) fn disk(
        &self,
        node: &Node,
        identity: String,
        secret: &str,
    ) -> Result<(Disk, Vec<Command>), StepError> {
        let sealed = self.chap.map(|chap| seal(node, secret, chap));
        let (chap, set_secret) = sealed.transpose()?.unzip();
        let disk = Disk {
            target: self.target.to_owned(),
            lun: self.lun,
            portals: self.portals.to_vec(),
            identity,
            chap,
            ..Disk::default()
        };
        Ok((disk, Vec::from_iter(set_secret)))
    }
}

/// The name of the CHAP secret of a cluster disk on an array.
pub(crate) fn secret_name(disk: &str) -> String {
    format!("chap.disk.{disk}")
}

/// The tests of an array, which need the management layer.
pub trait Array: Sync {
    /// Logs in, and returns the LUN's identity.
    fn identify(&self) -> boxed::BoxFuture<'_, Result<String, StepError>>;
    /// Fails unless one node can fence another on the LUN.
    fn test_fencing<'a>(&'a self, identity: &'a str)
    -> boxed::BoxFuture<'a, Result<(), StepError>>;
}

impl std::fmt::Display for LunAddress<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LUN {} of {}", self.lun, self.target)
    }
}

impl std::fmt::Debug for LunAddress<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// A LUN that is to become a cluster disk.
#[derive(Clone, Copy, Debug)]
pub struct NewDisk<'a> {
    /// Name of the disk in the cluster.
    pub name: &'a str,
    /// Name of the iSCSI target.
    pub target: &'a str,
    /// LUN number.
    pub lun: u16,
    /// File system to create when a role first uses the disk.
    pub format: Option<&'a str>,
}

impl NewDisk<'_> {
    /// The step that adds the disk. `prepare` returns the LUN's identity and the commands.
    async fn commit(
        &self,
        node: &Node,
        prepare: impl Future<Output = Result<(String, Vec<Command>), StepError>>,
        detail: fn(&str) -> String,
        progress: &mut Progress,
    ) -> Result<(), StepError> {
        let (lun, target, name) = (self.lun, self.target, self.name);
        let what = format!("add LUN {lun} of {target} as cluster disk {name}");
        let prepared = progress.prepare(&what, prepare).await;
        if let Ok((identity, _)) = &prepared {
            progress.ends_with_new(Part::Disk(name.to_owned()), identity.clone());
        }
        let work = async {
            let (identity, commands) = prepared?;
            let added = node.member().ask(Command::Each { commands }).await;
            added.map_err(Error::Command)?;
            Ok(detail(&identity))
        };
        progress.step(what, work).await
    }

    fn advise_use(&self, progress: &mut Progress) {
        if let Some(format) = self.format {
            progress.advise(format!(
                "the {format} file system is created when a role first uses the disk"
            ));
        }
        progress.advise("use the disk in a role with `sanctum cluster role create`");
        if self.format.is_none() {
            let name = self.name;
            progress.advise(format!(
                "or use it in a VM with `sanctum vm create {name} --disk {name}`"
            ));
        }
    }
}

/// Adds a LUN of the Sanctum SAN that created the disk token. The SAN admits all nodes and enforces the disk's epoch.
#[boxed::future]
pub async fn add(
    host: &ClusterHost,
    new: NewDisk<'_>,
    token: &str,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = host.needed()?;
    let san = contact(host, token, Purpose::Disk).await?;
    let format = new.format.map(str::to_owned);
    let grant =
        async { Ok(admit::disk(&node, &san, new.name, new.target, new.lun, format).await?) };
    let detail = |identity: &str| format!("{identity}; all nodes have access");
    match new.commit(&node, grant, detail, progress).await {
        Ok(()) => {
            // If the service stops here, the nodes find the gateways in their next poll.
            for unused in node.find_gateways(new.name).await {
                progress.advise(unused);
            }
            new.advise_use(progress);
        }
        Err(_) => progress.advise(format!(
            "on {}: check the LUN with `sanctum lun list`, release it with `sanctum device release` if another \
             cluster used it, and create a new token with `sanctum host token --for disk`",
            san.introduction.name
        )),
    }
    Ok(())
}

/// Adds a LUN of a third-party array, which is fenced by persistent reservations only.
///
/// `chap` is the nodes' user name and secret. `identify` logs in to the array and returns the LUN's identity.
pub async fn add_third_party(
    host: &ClusterHost,
    new: NewDisk<'_>,
    portals: &[SocketAddr],
    chap: Option<(&str, &str)>,
    identify: impl Future<Output = Result<String, StepError>>,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = host.needed()?;
    let prepare = async {
        if portals.is_empty() {
            let advice = "specify `--portal`, or pass `--san` with a token from `sanctum host token --for disk` on the SAN";
            return Err(StepError::new(
                "no portals were specified for the disk",
                advice,
            ));
        }
        let identity = identify.await?;
        let (target, lun, name) = (new.target, new.lun, new.name.to_owned());
        let address = LunAddress {
            target,
            lun,
            portals,
            chap,
        };
        let (mut disk, mut commands) =
            address.disk(&node, identity.clone(), &secret_name(&name))?;
        disk.format = new.format.map(str::to_owned);
        commands.push(Command::AddDisk { name, disk });
        Ok((identity, commands))
    };
    let detail = |_: &str| "fenced by persistent reservations only".to_owned();
    if new.commit(&node, prepare, detail, progress).await.is_ok() {
        new.advise_use(progress);
    }
    Ok(())
}

/// The CHAP account of a disk, and the command that stores its encrypted secret.
fn seal(
    node: &Node,
    name: &str,
    (user, secret): (&str, &str),
) -> Result<(Account, Command), StepError> {
    let name = name.to_owned();
    let sealed = node.keyring().seal(&name, secret.as_bytes());
    let advice = "check the sanctumd log on this host";
    let sealed = sealed.map_err(|error| StepError::new(error.to_string(), advice))?;
    let account = Account {
        user: user.to_owned(),
        secret: name.clone(),
    };
    Ok((account, Command::SetSecret { name, sealed }))
}

/// Removes a disk from the cluster. The data on the LUN stays.
#[boxed::future]
pub async fn remove(host: &ClusterHost, name: &str, progress: &mut Progress) -> Result<(), Error> {
    let node = host.needed()?;
    let (san, mut commands) = look(&node, |state| {
        let san = state.disks.get(name).and_then(|disk| disk.gate.clone());
        (san, leftovers(state, name))
    });
    let volume = look(&node, |state| state.disks.get(name)?.volume.clone());
    let disk = name.to_owned();
    commands.insert(0, Command::RemoveDisk { name: disk });
    let what = format!("remove cluster disk {name}");
    progress.ends_with(Part::Disk(name.to_owned()), false);
    progress.begin(&what).await.ok();
    node.member().ask(Command::Each { commands }).await?;
    progress.done(what);
    if let Some(volume) = volume {
        progress.advise(format!(
            "its data stays in pool {0} as an orphan; see `sanctum cluster pool show {0}`",
            volume.pool
        ));
    } else if let Some(san) = san {
        progress.advise(format!(
            "to reuse the LUN outside the cluster, run `sanctum device release` on {san}"
        ));
    }
    Ok(())
}

/// Commands that remove the secrets and the SAN entries that only this disk uses.
pub(crate) fn leftovers(state: &cluster::State, name: &str) -> Vec<Command> {
    let Some(disk) = state.disks.get(name) else {
        return Vec::new();
    };
    let others = || state.disks.iter().filter(|(other, _)| *other != name);
    let secrets = disk.accounts().map(|account| account.secret.clone());
    let secrets = secrets.filter(|secret| {
        let uses = |other: &Disk| other.accounts().any(|account| account.secret == *secret);
        !others().any(|(_, other)| uses(other))
    });
    let san = disk.sans().iter().filter(|&san| {
        let votes = state
            .helpers
            .get(san)
            .is_some_and(|san| san.voter.is_some());
        !votes
            && state.service(san).is_none()
            && state.pool_on(san).is_none()
            && !others().any(|(_, other)| other.is_on(san))
    });
    let secrets = secrets.map(|name| Command::RemoveSecret { name });
    let san = san.cloned().map(|name| Command::RemoveHelper { name });
    secrets.chain(san).collect()
}
