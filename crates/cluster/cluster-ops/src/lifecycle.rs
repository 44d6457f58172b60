//! What takes several steps and several hosts. Each gives a report of what was done, also where not all of
//! it went well.

use std::collections::BTreeSet;
use std::time::Duration;

use api::cluster::{Admit, ForceQuorum, NewCluster, NewDisk, ProcessReport, ProcessStep, Removal};
use api::{Code, Problem, Secret};
use axum::Json;
use axum::extract::State;
use cluster::command::Command;
use cluster::events::{Code as Event, Note};
use cluster::model::{Account, Disk, Helper, Wish};
use ipnet::IpNet;
use node::admit::{self, AdmitError, Guest};
use node::consensus::VoterId;
use node::links::{CallError, Place};
use node::node::{Node, NodeError};
use node::trust::{Purpose, Token};
use tokio::time::timeout;

use super::super::Answer;
use super::super::extract::{Body, Names, Params};
use super::{ask, look, node_named, tell};
use crate::admin::{Admin, By};
use crate::limits;

/// Notes steps as they are done.
#[derive(Default)]
struct Steps(ProcessReport);

/// What people are to do about a failed step, where it says so itself.
trait Advice: ToString {
    fn next_step(&self) -> Option<&str> {
        None
    }
}

impl Advice for AdmitError {}
impl Advice for CallError {}
impl Advice for NodeError {}
impl Advice for Problem {
    fn next_step(&self) -> Option<&str> {
        Some(&self.next_step)
            .filter(|step| !step.is_empty())
            .map(String::as_str)
    }
}

impl Steps {
    /// Notes what has just been done, and cannot fail.
    fn done(&mut self, what: impl Into<String>) {
        self.0.steps.push(ProcessStep {
            what: what.into(),
            ..ProcessStep::default()
        });
    }

    async fn take<T, E: Advice>(
        &mut self,
        what: impl Into<String>,
        work: impl Future<Output = Result<(T, String), E>>,
    ) -> Option<T> {
        let start = node::now();
        let done = work.await;
        let (value, detail, failed) = match done {
            Ok((value, detail)) => (Some(value), detail, false),
            Err(error) => {
                self.0
                    .next_steps
                    .extend(error.next_step().map(ToOwned::to_owned));
                (None, error.to_string(), true)
            }
        };
        self.0.steps.push(ProcessStep {
            what: what.into(),
            detail,
            milliseconds: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
            failed,
        });
        value
    }

    fn next(&mut self, step: impl Into<String>) {
        self.0.next_steps.push(step.into());
    }
}

/// The report of a piece of work; who began it is noted.
fn reported(admin: &Admin, by: &By, about: &str, what: &str, steps: Steps) -> Json<ProcessReport> {
    let failed = steps.0.steps.iter().any(|step| step.failed);
    let rest = if failed {
        "; not all of it was done"
    } else {
        ""
    };
    tell(admin, by, about, &format!("{what}{rest}"), "");
    Json(steps.0)
}

pub(super) fn addresses(list: &[String]) -> Result<Vec<IpNet>, Problem> {
    let parse = |text: &String| {
        text.parse().map_err(|_| {
            Problem::new(
                Code::InvalidRequest,
                format!("{text} is no address with a prefix"),
            )
            .next("write it like 10.0.0.100/24")
        })
    };
    list.iter().map(parse).collect()
}

fn token(secret: &Secret, wanted: Purpose) -> Result<Token, Problem> {
    let token: Token =
        secret
            .expose()
            .trim()
            .parse()
            .map_err(|error: node::trust::TokenError| {
                Problem::new(Code::InvalidRequest, error.to_string()).next(format!(
                    "make one on that host: sanctum host token --for {wanted}"
                ))
            })?;
    if token.purpose() != wanted {
        let what = format!(
            "this token is for `{}`, not for `{wanted}`",
            token.purpose()
        );
        return Err(Problem::new(Code::InvalidRequest, what).next(format!(
            "make one on that host: sanctum host token --for {wanted}"
        )));
    }
    Ok(token)
}

async fn meet(admin: &Admin, token: &Token) -> Result<Guest, Problem> {
    let met = Guest::meet(&admin.clustered().trust(), token).await;
    met.map_err(|error| {
        Problem::new(Code::Refused, error.to_string())
            .next("see that the host runs and can be reached, and make a new token there")
    })
}

/// All hosts are spoken to before anything is made.
pub(in crate::server) async fn create(
    State(admin): State<Admin>,
    by: By,
    Body(new): Body<NewCluster>,
) -> Answer<ProcessReport> {
    let clustered = admin.clustered();
    clustered.is_itself()?;
    if clustered.options().listen.is_empty() {
        return Err(
            Problem::new(Code::Refused, "other machines cannot reach this host")
                .next("say where, one address for each network: sanctum host listen ADDRESS…")
                .into(),
        );
    }
    let mut guests = Vec::new();
    for each in &new.nodes {
        guests.push(meet(&admin, &token(each, Purpose::Join)?).await?);
    }
    let witness = match &new.witness {
        Some(each) => Some(meet(&admin, &token(each, Purpose::Witness)?).await?),
        None => None,
    };
    let cluster = node::node::NewCluster {
        name: new.name.clone(),
        addresses: addresses(&new.addresses)?,
        sensitivity: new.sensitivity,
    };
    let mut steps = Steps::default();
    let founded = async {
        clustered
            .found(&cluster)
            .await
            .map(|node| (node, String::new()))
    };
    let own = clustered.options().name;
    let what = format!("made the cluster {} on {own}", new.name);
    let Some(node) = steps.take(what, founded).await else {
        let why = steps
            .0
            .steps
            .pop()
            .map(|step| step.detail)
            .unwrap_or_default();
        return Err(Problem::new(Code::Refused, "the cluster was not made")
            .detail(why)
            .next("nothing was changed; mend what is named above and repeat")
            .into());
    };
    for guest in &guests {
        take_in(&mut steps, &node, guest).await;
    }
    match &witness {
        Some(guest) => enlist(&mut steps, &node, guest).await,
        None if guests.len() == 1 => steps.next(
            "without a witness one of the two nodes decides, and its loss stops the cluster: sanctum cluster \
             witness set",
        ),
        None => {}
    }
    steps.next("give it a disk: sanctum cluster disk add");
    Ok(reported(
        &admin,
        &by,
        &new.name,
        &format!("made the cluster {}", new.name),
        steps,
    ))
}

async fn take_in(steps: &mut Steps, node: &Node, guest: &Guest) {
    let name = &guest.introduction.name;
    let work = async {
        let id = admit::node(node, guest).await?;
        Ok::<_, AdmitError>(((), format!("it is node {id}")))
    };
    if steps.take(format!("took {name} in"), work).await.is_none() {
        steps.next(format!(
            "make a new token on {name}, then: sanctum cluster node add"
        ));
        let why = steps.0.steps.last().map(|step| step.detail.clone());
        let note = Note::new(Event::NodeRefused, name, &why.unwrap_or_default());
        node.member().tell(note);
    }
}

async fn enlist(steps: &mut Steps, node: &Node, guest: &Guest) {
    let name = &guest.introduction.name;
    let work = async {
        admit::witness(node, guest).await?;
        Ok::<_, AdmitError>(((), String::new()))
    };
    if steps
        .take(format!("made {name} the witness"), work)
        .await
        .is_none()
    {
        steps.next("set a witness: sanctum cluster witness set");
    }
}

pub(in crate::server) async fn add_node(
    State(admin): State<Admin>,
    by: By,
    Body(Admit { token: secret }): Body<Admit>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let guest = meet(&admin, &token(&secret, Purpose::Join)?).await?;
    let mut steps = Steps::default();
    take_in(&mut steps, &node, &guest).await;
    Ok(reported(
        &admin,
        &by,
        &guest.introduction.name,
        &format!("took {} into the cluster", guest.introduction.name),
        steps,
    ))
}

/// Puts a node out of the cluster, and tells it so where it can be reached.
pub(in crate::server) async fn remove_node(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Params(Removal { force }): Params<Removal>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let (id, voter, place, up) = look(&node, |state| {
        let id = node_named(state, &name)?;
        let known = &state.nodes[&id];
        let place = Place {
            host: known.host.parse().map_err(|_| unreadable(&name))?,
            addresses: known.addresses.clone(),
        };
        let up = known.life != cluster::model::Life::Down;
        Ok::<_, Problem>((id, known.voter, place, up))
    })?;
    if !up && !force {
        return Err(Problem::new(Code::Refused, format!("{name} does not answer"))
            .next("to put it out all the same: --force; it has to forget the cluster when it is back")
            .into());
    }
    ask(&node, Command::RemoveNode { node: id }).await?;
    let mut steps = Steps::default();
    steps.done(format!("put {name} out"));
    let is_own = place.host == admin.clustered().trust().fingerprint();
    // A node that is down cannot be told, and nothing went wrong.
    let told = up && votes_no_more(&node, voter).await;
    let left = match told {
        true if is_own => {
            let left = async {
                admin
                    .clustered()
                    .leave()
                    .await
                    .map(|()| ((), String::new()))
            };
            steps.take("ended its own part", left).await.is_some()
        }
        true => say_goodbye(&mut steps, &node, &name, &place).await,
        false => false,
    };
    if !left {
        steps.next(format!(
            "on {name}, when it is back: sanctum cluster forget"
        ));
    }
    Ok(reported(
        &admin,
        &by,
        &name,
        &format!("put {name} out of the cluster"),
        steps,
    ))
}

/// Waits until the others do without a member's vote: before that, its end could be that of the quorum.
async fn votes_no_more(node: &Node, id: VoterId) -> bool {
    let voter = node.member().voter();
    let mut state = voter.watch();
    let without = async {
        loop {
            let members = voter.members();
            if !members.changing && !members.is_voter(id) {
                return;
            }
            // Not each change of the members is one of the state.
            let _ = timeout(Duration::from_millis(100), state.changed()).await;
        }
    };
    timeout(limits::VOTE_TIME_MAX, without).await.is_ok()
}

fn unreadable(name: &str) -> Problem {
    Problem::new(
        Code::Internal,
        format!("what is noted of {name} cannot be read"),
    )
    .next("see the log")
}

async fn say_goodbye(steps: &mut Steps, node: &Node, name: &str, place: &Place) -> bool {
    let path = format!("/api/v1/machine/clusters/{}/leave", node.cluster());
    let links = node.member().links();
    let told = async {
        let patience = node::limits::CALL_TIME_MAX;
        let (): () = links.call(place, &path, &(), patience).await?;
        Ok::<_, CallError>(((), String::new()))
    };
    steps
        .take(format!("told {name} that it is no member any more"), told)
        .await
        .is_some()
}

pub(in crate::server) async fn set_witness(
    State(admin): State<Admin>,
    by: By,
    Body(Admit { token: secret }): Body<Admit>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let guest = meet(&admin, &token(&secret, Purpose::Witness)?).await?;
    let before = look(&node, |state| state.witness().map(|(_, one)| one.clone()));
    let mut steps = Steps::default();
    enlist(&mut steps, &node, &guest).await;
    let is_set = steps.0.steps.iter().all(|step| !step.failed);
    if let Some(before) = before.filter(|one| is_set && one.name != guest.introduction.name) {
        retire(&mut steps, &node, before).await?;
    }
    Ok(reported(
        &admin,
        &by,
        &guest.introduction.name,
        &format!("chose {} as the cluster's witness", guest.introduction.name),
        steps,
    ))
}

/// Tells a host that it is the witness no more, once the others do without its vote. While others are lost it is
/// needed, and is taken away when they are back.
async fn retire(steps: &mut Steps, node: &Node, witness: Helper) -> Result<(), Problem> {
    let host = witness.host.parse();
    let place = Place {
        host: host.map_err(|_| unreadable(&witness.name))?,
        addresses: witness.addresses,
    };
    let free = match witness.voter {
        Some(voter) => votes_no_more(node, voter).await,
        None => true,
    };
    if !free || !say_goodbye(steps, node, &witness.name, &place).await {
        let cluster = look(node, |state| state.settings.name.clone());
        steps.next(format!(
            "on {}, when it is back: sanctum cluster forget --witness-of {cluster}",
            witness.name
        ));
    }
    Ok(())
}

pub(in crate::server) async fn remove_witness(
    State(admin): State<Admin>,
    by: By,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let witness = look(&node, |state| {
        let (name, helper) = state.witness()?;
        Some((helper.clone(), admit::demotion(state, name)?))
    });
    let (witness, demotion) = witness.ok_or_else(|| {
        Problem::new(Code::NotFound, "the cluster has no witness").next("nothing is to be done")
    })?;
    ask(&node, demotion).await?;
    let mut steps = Steps::default();
    steps.done(format!("{} is the witness no more", witness.name));
    let witness_name = witness.name.clone();
    retire(&mut steps, &node, witness).await?;
    Ok(reported(
        &admin,
        &by,
        &witness_name,
        &format!("took the cluster's witness {witness_name} away"),
        steps,
    ))
}

pub(in crate::server) async fn add_disk(
    State(admin): State<Admin>,
    by: By,
    Body(new): Body<NewDisk>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let mut steps = Steps::default();
    let what = format!(
        "LUN {} of {} is the cluster's disk {}",
        new.lun, new.target, new.name
    );
    match &new.san {
        Some(secret) => {
            let guest = meet(&admin, &token(secret, Purpose::Disk)?).await?;
            let granted = admit::disk(
                &node,
                &guest,
                &new.name,
                &new.target,
                new.lun,
                new.format.clone(),
            );
            let work = async {
                let disk = granted.await?;
                Ok::<_, AdmitError>(((), format!("{}, which lets all nodes in", disk.identity)))
            };
            if steps.take(what, work).await.is_none() {
                steps.next(format!(
                    "on {}: see its LUNs (sanctum target list), let go of one that is another cluster's \
                     (sanctum device release), and make a new token (sanctum host token --for disk)",
                    guest.introduction.name
                ));
            }
        }
        None => {
            let work = async {
                foreign_disk(&admin, &node, &new).await?;
                Ok::<_, Problem>(((), "fenced by reservations alone".to_owned()))
            };
            steps.take(what, work).await;
        }
    }
    if steps.0.steps.iter().all(|step| !step.failed) {
        if let Some(format) = &new.format {
            steps.next(format!("{format} is made when a role first uses the disk"));
        }
        steps.next("use it in a role: sanctum cluster role add");
        if new.format.is_none() {
            let name = &new.name;
            steps.next(format!(
                "or in a virtual machine: sanctum vm create {name} --disk {name}"
            ));
        }
    }
    Ok(reported(
        &admin,
        &by,
        &new.name,
        &format!("added the cluster disk {}", new.name),
        steps,
    ))
}

/// A LUN of an array that is not ours: what it is, is asked of the unit itself.
async fn foreign_disk(admin: &Admin, node: &Node, new: &NewDisk) -> Result<(), Problem> {
    if new.portals.is_empty() {
        return Err(
            Problem::new(Code::InvalidRequest, "the disk's portals are not named")
                .next("name them, or give a token of the SAN: sanctum host token --for disk"),
        );
    }
    let identity = crate::cluster::identify(admin, node, new).await?;
    let mut commands = Vec::new();
    let mut chap = None;
    if let (Some(user), Some(secret)) = (&new.chap_user, &new.chap_secret) {
        let name = format!("chap.disk.{}", new.name);
        let sealed = node.keyring().seal(&name, secret.expose().as_bytes());
        let sealed = sealed.map_err(|error| crate::trouble::internal(&error))?;
        commands.push(Command::SetSecret {
            name: name.clone(),
            sealed,
        });
        chap = Some(Account {
            user: user.clone(),
            secret: name,
        });
    }
    let disk = Disk {
        target: new.target.clone(),
        lun: new.lun,
        portals: new.portals.clone(),
        identity,
        chap,
        guests: None,
        gate: None,
        format: new.format.clone(),
    };
    let name = new.name.clone();
    commands.push(Command::AddDisk { name, disk });
    ask(node, Command::Each { commands }).await?;
    Ok(())
}

pub(in crate::server) async fn remove_disk(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let (gate, mut commands) = look(&node, |state| {
        let disk = state.disks.get(&name);
        let gate = disk.and_then(|disk| disk.gate.clone());
        (gate, leftovers(state, &name))
    });
    commands.insert(0, Command::RemoveDisk { name: name.clone() });
    ask(&node, Command::Each { commands }).await?;
    let mut steps = Steps::default();
    steps.done(format!("{name} is no cluster disk any more"));
    if let Some(san) = gate {
        steps.next(format!(
            "on {san}, to use the LUN otherwise: sanctum device release"
        ));
    }
    Ok(reported(
        &admin,
        &by,
        &name,
        &format!("let the cluster disk {name} go"),
        steps,
    ))
}

/// What nobody needs once a disk is gone: its secrets, and what is known of its SAN.
fn leftovers(state: &cluster::State, name: &str) -> Vec<Command> {
    let Some(disk) = state.disks.get(name) else {
        return Vec::new();
    };
    let others = || state.disks.iter().filter(|(other, _)| *other != name);
    let secrets = disk.accounts().map(|account| account.secret.clone());
    let secrets = secrets.filter(|secret| {
        let uses = |other: &Disk| other.accounts().any(|account| account.secret == *secret);
        !others().any(|(_, other)| uses(other))
    });
    let san = disk.gate.clone().filter(|san| {
        let votes = state
            .helpers
            .get(san)
            .is_some_and(|san| san.voter.is_some());
        !votes && !others().any(|(_, other)| other.gate.as_ref() == Some(san))
    });
    let secrets = secrets.map(|name| Command::RemoveSecret { name });
    let san = san.map(|name| Command::RemoveHelper { name });
    secrets.chain(san).collect()
}

/// Ends the cluster on all hosts.
pub(in crate::server) async fn destroy(
    State(admin): State<Admin>,
    by: By,
    Params(Removal { force }): Params<Removal>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let running = look(&node, |state| {
        let roles = state
            .roles
            .iter()
            .filter(|(_, standing)| standing.at.is_some());
        let roles = roles.filter(|(name, _)| *name != cluster::CORE);
        roles.map(|(name, _)| name.clone()).collect::<Vec<_>>()
    });
    if !running.is_empty() && !force {
        return Err(Problem::new(
            Code::InUse,
            format!("these roles run: {}", running.join(", ")),
        )
        .next("stop them first (sanctum cluster role stop), or end them with it: --force")
        .into());
    }
    let mut steps = Steps::default();
    end_roles(&mut steps, &node).await;
    let host = admin.clustered().trust().fingerprint().to_string();
    let (own, others) = look(&node, |state| {
        (state.settings.name.clone(), others(state, &host))
    });
    let sans: BTreeSet<String> = look(&node, |state| {
        let disks = state.disks.values();
        disks.filter_map(|disk| disk.gate.clone()).collect()
    });
    for (name, place) in &others {
        if !say_goodbye(&mut steps, &node, name, place).await {
            steps.next(format!("on {name}: sanctum cluster forget"));
        }
    }
    let ended = async {
        admin
            .clustered()
            .leave()
            .await
            .map(|()| ((), String::new()))
    };
    steps
        .take(format!("ended the cluster {own} on this host"), ended)
        .await;
    for san in sans {
        steps.next(format!(
            "on {san}, to use the cluster's LUNs otherwise: sanctum device release"
        ));
    }
    Ok(reported(&admin, &by, &own, "ended the cluster", steps))
}

/// All members but one, and where they are. A SAN that only serves disks takes no part.
pub(super) fn others(state: &cluster::State, own: &str) -> Vec<(String, Place)> {
    let nodes = state.nodes.values();
    let nodes = nodes.map(|one| (&one.name, &one.host, &one.addresses));
    let helpers = state.helpers.values().filter(|one| one.voter.is_some());
    let helpers = helpers.map(|one| (&one.name, &one.host, &one.addresses));
    let others = nodes.chain(helpers).filter(|(_, host, _)| *host != own);
    let place = |(name, host, addresses): (&String, &String, &Vec<_>)| {
        let host = host.parse().ok()?;
        let addresses = addresses.clone();
        Some((name.clone(), Place { host, addresses }))
    };
    others.filter_map(place).collect()
}

async fn end_roles(steps: &mut Steps, node: &Node) {
    let names = look(node, |state| {
        state.roles.keys().cloned().collect::<Vec<_>>()
    });
    let wish = Wish::Offline;
    let commands = names
        .into_iter()
        .map(|name| Command::WishRole { name, wish })
        .collect();
    let work = async {
        ask(node, Command::Each { commands }).await?;
        let mut changes = node.member().voter().watch();
        let ended = async {
            while look(node, |state| {
                state.roles.values().any(|standing| standing.at.is_some())
            }) {
                let _ = changes.changed().await;
            }
        };
        let bound = node::limits::CALL_TIME_MAX;
        tokio::time::timeout(bound, ended).await.map_err(|_| {
            Problem::new(Code::TimedOut, "not all of them have ended")
                .next("see what is left of them")
        })?;
        Ok::<_, Problem>(((), String::new()))
    };
    steps.take("ended all roles", work).await;
}

/// Makes this node go on alone, without those that it does not reach.
pub(in crate::server) async fn force(
    State(admin): State<Admin>,
    by: By,
    Body(ForceQuorum { confirm }): Body<ForceQuorum>,
) -> Answer<ProcessReport> {
    let node = admin.clustered().needed()?;
    let name = look(&node, |state| state.settings.name.clone());
    if name != confirm {
        return Err(
            Problem::new(Code::InvalidRequest, format!("this is the cluster {name}"))
                .next("repeat its name to confirm")
                .into(),
        );
    }
    if node.member().voter().watch().borrow().quorum {
        return Err(Problem::new(
            Code::Refused,
            "the cluster has a quorum: nothing is to be forced",
        )
        .next("see how it stands: sanctum cluster status")
        .into());
    }
    drop(node);
    let mut steps = Steps::default();
    let forced = async {
        admin
            .clustered()
            .force()
            .await
            .map(|()| ((), String::new()))
    };
    steps.take("made this node decide alone", forced).await;
    steps.next(
        "hosts of the other side must forget the cluster and join anew: sanctum cluster forget",
    );
    Ok(reported(
        &admin,
        &by,
        "cluster",
        "made this node decide alone",
        steps,
    ))
}
