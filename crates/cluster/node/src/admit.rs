//! Taking hosts into a cluster, by tokens that were made on them: nodes, a witness, a SAN with a LUN.
//!
//! # Sketch
//!
//! ```text
//! a node                                     the other host
//!   hello (token, not used up)            →  its key, name, addresses, release
//!   join (token, used up; certificate,    →  keeps them, makes a store, starts its voter
//!         keyring)
//!   ← its voter
//!   AddNode → committed                       hears the leader, and sees itself in the state
//! ```
//!
//! Where the last step fails the host has a membership that nobody knows of: it runs nothing, and is taken in
//! again with a new token, or forgets the cluster.

use cluster::State;
use cluster::command::{Answer, Command};
use cluster::model::{Account, Disk, Helper, NodeId};
use cluster::pool::{Pool, PoolCommand};
use cluster::site::{Service, SiteCommand};
use consensus::VoterId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trust::{Fingerprint, Office, Purpose, Token, Trust};

use crate::limits;
use crate::links::{CallError, Links, Place};
use crate::member::AskError;
use crate::node::{Node, NodeError, certify, introduced};
use crate::pool::PoolGrant;
use crate::route::{self, Route};
use crate::site::{NodeList, SiteInvitation};
use crate::wire::{DiskGrant, DiskGranted, Introduction, Join, Joined, Sealed, bytes, text};

/// Why a host was not taken in.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    /// It cannot be spoken to, or said no.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The cluster said no.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// Something on this host.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The token is for something else.
    #[error(
        "this token was created for `{made}`: run `sanctum host token --for {wanted}` on that host"
    )]
    Purpose {
        /// What it was made for.
        made: Purpose,
        /// What is needed.
        wanted: Purpose,
    },
    /// It is a node of a cluster.
    #[error(
        "{name} is already a cluster node: evict it from that cluster, or run `sanctum cluster forget` on it"
    )]
    Taken {
        /// Its label.
        name: String,
    },
    /// The cluster knows and needs another one by its name.
    #[error(
        "the cluster already has a different host named {name}: give the new host another name, or first remove \
         the old host and its disks from the cluster"
    )]
    Namesake {
        /// Its label.
        name: String,
    },
    /// It votes for the cluster, or serves its disks.
    #[error(
        "{name} is the cluster's witness or SAN and cannot also be a node: choose another host"
    )]
    Helps {
        /// Its label.
        name: String,
    },
    /// The host's release could give it the initiator name of a former node.
    #[error(
        "{0} runs an earlier release, so the SAN could not distinguish it from a former node: upgrade {0} first"
    )]
    Outdated(String),
    /// What it says makes no sense.
    #[error("invalid response while adding the host: {0}")]
    Answer(&'static str),
    /// The witness would be lost together with a node.
    #[error(
        "{name} is a node of this cluster and cannot also be its witness: choose a host outside the cluster, \
         usually the SAN"
    )]
    OnMember {
        /// Its label.
        name: String,
    },
}

/// A host that a token names.
#[derive(Debug)]
pub struct Guest {
    links: Links,
    place: Place,
    purpose: Purpose,
    /// What it says of itself.
    pub introduction: Introduction,
}

impl Guest {
    /// Asks a host who it is. The token is not used up.
    ///
    /// # Errors
    /// [`AdmitError::Call`]
    #[boxed::future]
    pub async fn meet(trust: &Trust, token: &Token) -> Result<Self, AdmitError> {
        let links = Links::by_token(trust.clone(), token);
        let place = Place {
            host: token.host(),
            addresses: token.addresses().to_vec(),
        };
        let introduction = call(&links, &place, route::HELLO, &()).await?;
        Ok(Self {
            links,
            place,
            purpose: token.purpose(),
            introduction,
        })
    }

    fn is_for(&self, wanted: Purpose) -> Result<(), AdmitError> {
        let made = self.purpose;
        if made == wanted {
            Ok(())
        } else {
            Err(AdmitError::Purpose { made, wanted })
        }
    }

    /// The fingerprint of the host's key.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        self.place.host.to_string()
    }

    /// What its token is for.
    #[must_use]
    pub const fn purpose(&self) -> Purpose {
        self.purpose
    }

    fn invitation(&self, node: &Node) -> Result<Join, AdmitError> {
        let (own, host) = (&self.introduction.name, self.place.host.to_string());
        let (taken, votes, name, sensitivity) = node.member().voter().look(|state| {
            let (taken, votes) = (state.is_taken(own, &host), state.may_vote(&host));
            let settings = &state.settings;
            (taken, votes, settings.name.clone(), settings.sensitivity)
        });
        if taken {
            return Err(AdmitError::Namesake { name: own.clone() });
        }
        let key = bytes(&self.introduction.public_key);
        let key = key.ok_or(AdmitError::Answer("the host's public key is malformed"))?;
        // The witness stays one where it serves a disk, too.
        let office = match self.purpose {
            Purpose::Join | Purpose::Witness => Office::Voter,
            _ if votes => Office::Voter,
            _ => Office::San,
        };
        let membership = certify(node.keyring(), node.cluster(), &key, office)?;
        let with_keys = self.purpose == Purpose::Join;
        let keyring = with_keys.then(|| Sealed(node.keyring().to_bytes()));
        Ok(Join {
            name,
            membership,
            engine: node.engine(),
            sensitivity,
            keyring,
        })
    }
}

async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
    links: &Links,
    place: &Place,
    route: &Route<Q, A>,
    request: &Q,
) -> Result<A, CallError> {
    links
        .call(place, route, request, limits::CALL_TIME_MAX)
        .await
}

/// Takes a host in as a node.
///
/// # Errors
/// [`AdmitError`]
#[boxed::future]
pub async fn node(node: &Node, guest: &Guest) -> Result<NodeId, AdmitError> {
    guest.is_for(Purpose::Join)?;
    if guest
        .introduction
        .cluster
        .as_deref()
        .is_some_and(|other| other != node.cluster())
    {
        let name = guest.introduction.name.clone();
        return Err(AdmitError::Taken { name });
    }
    let own = guest.place.host.to_string();
    let helps = |state: &State| {
        let mut helpers = state.helpers.values();
        !state.is_node(&own) && helpers.any(|helper| helper.host == own)
    };
    if node.member().voter().look(helps) {
        let name = guest.introduction.name.clone();
        return Err(AdmitError::Helps { name });
    }
    let may_repeat = |state: &State| {
        let has_evicted = usize::from(state.last_node.0) > state.nodes.len();
        has_evicted || state.is_node(&own)
    };
    if !guest.introduction.unique_initiator && node.member().voter().look(may_repeat) {
        return Err(AdmitError::Outdated(guest.introduction.name.clone()));
    }
    let invitation = guest.invitation(node)?;
    let (pace, certificate) = (invitation.sensitivity, shown(&invitation));
    let joined: Joined = call(&guest.links, &guest.place, route::JOIN, &invitation).await?;
    let voter = VoterId(joined.voter);
    let host = introduced(
        &guest.introduction,
        guest.place.host,
        node.cluster(),
        voter,
        pace,
    );
    let host = Box::new(cluster::model::Node {
        certificate,
        ..host
    });
    match node.member().ask(Command::AddNode { node: host }).await? {
        Answer::Node { node } => Ok(node),
        _ => Err(AdmitError::Answer("the cluster did not assign a node ID")),
    }
}

/// Makes a host the witness, in place of an earlier one.
///
/// # Errors
/// [`AdmitError`]
#[boxed::future]
pub async fn witness(node: &Node, guest: &Guest) -> Result<String, AdmitError> {
    guest.is_for(Purpose::Witness)?;
    let name = guest.introduction.name.clone();
    let host = guest.place.host.to_string();
    if node.member().voter().look(|state| state.is_node(&host)) {
        return Err(AdmitError::OnMember { name });
    }
    let invitation = guest.invitation(node)?;
    let certificate = shown(&invitation);
    let joined: Joined = call(&guest.links, &guest.place, route::WITNESS, &invitation).await?;
    let mut commands = Vec::new();
    let voter = node.member().voter();
    let before = voter.look(|state| state.witness().map(|(name, _)| name.clone()));
    if let Some(before) = before.filter(|before| *before != name) {
        commands.extend(voter.look(|state| demotion(state, &before)));
    }
    let disk = voter.look(|state| Some(state.disk_witness.as_ref()?.voter));
    commands.extend(disk.map(|voter| Command::RemoveDiskWitness { voter }));
    let helper = helper(guest, certificate, Some(VoterId(joined.voter)));
    commands.push(Command::SetHelper { helper });
    node.member().ask(Command::Each { commands }).await?;
    Ok(name)
}

/// What makes a witness one no more: a SAN of the cluster's stays known as such.
#[must_use]
pub fn demotion(state: &State, witness: &str) -> Option<Command> {
    let helper = state.helpers.get(witness)?.clone();
    Some(match state.uses_san(witness) {
        true => Command::SetHelper {
            helper: Helper {
                voter: None,
                ..helper
            },
        },
        false => Command::RemoveHelper { name: helper.name },
    })
}

/// The sum of the certificate that comes with an invitation.
fn shown(invitation: &Join) -> String {
    Fingerprint::of(&invitation.membership.certificate).to_string()
}

fn helper(guest: &Guest, certificate: String, voter: Option<VoterId>) -> Helper {
    Helper {
        name: guest.introduction.name.clone(),
        host: guest.place.host.to_string(),
        certificates: vec![certificate],
        addresses: guest.introduction.addresses.clone(),
        voter,
        feature_level: guest.introduction.feature_level,
    }
}

/// An account at a SAN. The cluster is to keep its secret by a name, sealed to the nodes.
fn account(
    node: &Node,
    commands: &mut Vec<Command>,
    name: String,
    (user, secret): (String, &Sealed),
) -> Result<Account, AdmitError> {
    let sealed = node.keyring().seal(&name, &secret.0);
    commands.push(Command::SetSecret {
        name: name.clone(),
        sealed: sealed.map_err(NodeError::Trust)?,
    });
    Ok(Account { user, secret: name })
}

/// Has one of our SANs admit all nodes to a LUN. Returns the LUN's identity, and the commands that make it a cluster disk.
///
/// # Errors
/// [`AdmitError`]
#[boxed::future]
pub async fn disk(
    node: &Node,
    guest: &Guest,
    name: &str,
    target: &str,
    lun: u16,
    format: Option<String>,
) -> Result<(String, Vec<Command>), AdmitError> {
    guest.is_for(Purpose::Disk)?;
    let invitation = guest.invitation(node)?;
    let certificate = shown(&invitation);
    let grant = DiskGrant {
        name: invitation.name,
        membership: invitation.membership,
        tag: crate::jobs::tag(node.cluster()),
        key: text(&node.keyring().signer_public()),
        target: target.to_owned(),
        lun,
        short_names: true,
    };
    let granted: DiskGranted = call(&guest.links, &guest.place, route::GRANT_DISK, &grant).await?;
    let mut commands = Vec::new();
    let (known, for_machines) = node.member().voter().look(|state| {
        let helper = state.helpers.get(&guest.introduction.name);
        let for_machines = state.settings.feature_level >= cluster::MACHINES;
        (helper.and_then(|helper| helper.voter), for_machines)
    });
    commands.push(Command::SetHelper {
        helper: helper(guest, certificate, known),
    });
    let mut chap = None;
    if let (Some(user), Some(secret)) = (granted.chap_user, granted.chap_secret) {
        let key = format!("chap.{}", guest.introduction.name);
        chap = Some(account(node, &mut commands, key, (user, &secret))?);
    }
    let mut guests = None;
    // Members of an earlier release could not read it.
    if for_machines && let (Some(user), Some(secret)) = (granted.guests_user, granted.guests_secret)
    {
        let key = format!("chap.{}", granted.identity);
        guests = Some(account(node, &mut commands, key, (user, &secret))?);
    }
    let disk = Disk {
        target: granted.target.unwrap_or(grant.target),
        lun,
        portals: granted.portals,
        identity: granted.identity,
        chap,
        guests,
        gate: Some(guest.introduction.name.clone()),
        gateways: Vec::new(),
        volume: None,
        format,
    };
    commands.push(Command::AddDisk {
        name: name.to_owned(),
        disk: disk.clone(),
    });
    Ok((disk.identity, commands))
}

/// Adds the pool `remote` of one of our SANs under `name`.
#[boxed::future]
pub async fn pool(node: &Node, guest: &Guest, name: &str, remote: &str) -> Result<(), AdmitError> {
    guest.is_for(Purpose::Pool)?;
    let san = &guest.introduction.name;
    let pool = Pool {
        remote: remote.to_owned(),
        sans: vec![san.clone()],
    };
    let (checked, voter) = node.member().voter().look(|state| {
        (
            state.check_new_pool(name, &pool),
            state.helpers.get(san).and_then(|helper| helper.voter),
        )
    });
    checked.map_err(AskError::from)?;
    let invitation = guest.invitation(node)?;
    let helper = helper(guest, shown(&invitation), voter);
    let grant = PoolGrant {
        name: invitation.name,
        membership: invitation.membership,
        tag: crate::jobs::tag(node.cluster()),
        key: text(&node.keyring().signer_public()),
        pool: remote.to_owned(),
    };
    let () = call(&guest.links, &guest.place, route::GRANT_POOL, &grant).await?;
    let commands = vec![
        Command::SetHelper { helper },
        PoolCommand::Add(name.to_owned(), pool).into(),
    ];
    node.member().ask(Command::Each { commands }).await?;
    Ok(())
}

/// Makes a service that is not a node a managed service of the site.
#[boxed::future]
pub async fn service(node: &Node, guest: &Guest, service: Service) -> Result<(), AdmitError> {
    guest.is_for(Purpose::Site)?;
    let name = &guest.introduction.name;
    let invitation = guest.invitation(node)?;
    let (commands, checked) = node.member().voter().look(|state| {
        let known = state
            .helpers
            .get(name)
            .filter(|known| known.host == guest.fingerprint());
        let helper = helper(
            guest,
            shown(&invitation),
            known.and_then(|known| known.voter),
        );
        let commands = vec![
            Command::SetHelper { helper },
            SiteCommand::Add(name.clone(), service).into(),
        ];
        let commands = Command::Each { commands };
        let checked = state.clone().apply(0, &commands);
        (commands, checked)
    });
    checked.map_err(AskError::from)?;
    let invitation = SiteInvitation {
        membership: invitation.membership,
        nodes: NodeList::of(node),
    };
    let () = call(&guest.links, &guest.place, route::SITE_JOIN, &invitation).await?;
    node.member().ask(commands).await?;
    Ok(())
}
