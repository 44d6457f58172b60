//! The votes of a host that is no node: a voter for each cluster that has asked for one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use cluster::events::{Code, Note};
use cluster::model::{Helper, Sensitivity};
use cluster::{Command, FEATURE_LEVEL};
use consensus::{ClusterId, Identity, Store, VoterId};
use parking_lot::Mutex;
use tokio::time::{interval, sleep};
use trust::{Caller, Trust};

use crate::home::{Home, HomeError, Notes};
use crate::limits;
use crate::member::{Member, MessageRefused};
use crate::node::{NodeError, blocking};
use crate::wire::{Join, Joined};

/// Votes for other hosts' clusters. Each has a store of its own and sees nothing of the others; secrets of
/// a cluster are sealed to its nodes.
#[derive(Clone, Debug)]
pub struct Witness {
    directory: PathBuf,
    trust: Trust,
    voters: Arc<Mutex<BTreeMap<String, Member>>>,
    /// Held while one begins or ends.
    changing: Arc<tokio::sync::Mutex<()>>,
}

impl Witness {
    /// Goes on with what lies in a directory. A store that cannot be used is told and passed over: the other
    /// clusters need their votes.
    ///
    /// # Errors
    /// The directory cannot be read.
    #[boxed::future]
    pub async fn open(directory: &Path, trust: Trust) -> Result<Self, HomeError> {
        let witness = Self {
            directory: directory.to_owned(),
            trust,
            voters: Arc::default(),
            changing: Arc::default(),
        };
        for home in Home::all(directory)? {
            if let Err(error) = witness.go_on(&home).await {
                tracing::error!(cluster = home.cluster, %error, "this witness cannot vote for a cluster");
            }
        }
        Ok(witness)
    }

    async fn go_on(&self, home: &Home) -> Result<(), NodeError> {
        let path = home.store_path();
        let store = blocking(move || Store::open(&path))
            .await
            .map_err(HomeError::Store)?;
        self.start(home, store).await?;
        Ok(())
    }

    async fn start(&self, home: &Home, store: Store) -> Result<VoterId, NodeError> {
        let sensitivity = home.notes()?.sensitivity;
        let trust = self.trust.clone();
        let member = Member::start(&home.cluster, store, trust, sensitivity).await?;
        let id = member.voter().id();
        let voters = &mut *self.voters.lock();
        voters.insert(home.cluster.clone(), member.clone());
        boxed::spawn(self.clone().look_after(home.clone(), member));
        Ok(id)
    }

    /// Opens a voter anew that has failed: its disk may have been full, and is not now.
    fn look_after(self, home: Home, member: Member) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let store = home.store_path();
            let (why, mut pause) = tokio::select! {
                never = introduce(&member) => match never {},
                failure = member.failed() => {
                    let why = failure.map(|failure| failure.to_string());
                    (Some(why.unwrap_or_default()), limits::TRY_AGAIN)
                }
                sensitivity = other_pace(&member, &home) => match home.note(Notes { sensitivity, membership: None }) {
                    Ok(()) => (None, Duration::ZERO),
                    Err(error) => (Some(error.to_string()), limits::TRY_AGAIN),
                },
                () = outgrown(&store) => {
                    // Others have the disk, too. It stays so until somebody has looked.
                    tracing::error!(cluster = home.cluster, "stopped voting: the cluster's database is too large");
                    let why = "the cluster database exceeds the size limit on the witness";
                    let note = failing(&member, why);
                    let told = member.ask(Command::Note { note }).await;
                    tracing::debug!(?told, "reported the witness failure to the cluster");
                    member.stop().await;
                    return;
                }
            };
            let is_ours = || {
                let now = self.member(&home.cluster);
                now.is_some_and(|now| now.voter().id() == member.voter().id())
            };
            while is_ours() {
                if let Some(why) = &why {
                    tracing::error!(
                        cluster = home.cluster,
                        why,
                        "this witness cannot vote for a cluster"
                    );
                }
                member.clone().stop().await;
                sleep(std::mem::replace(&mut pause, limits::TRY_AGAIN)).await;
                let changing = self.changing.lock().await;
                if is_ours() && self.go_on(&home).await.is_ok() {
                    drop(changing);
                    if let (Some(member), Some(why)) = (self.member(&home.cluster), &why) {
                        member.tell(failing(&member, why));
                    }
                    return;
                }
            }
        })
    }

    /// Clusters that it votes for.
    #[must_use]
    pub fn clusters(&self) -> Vec<String> {
        self.voters.lock().keys().cloned().collect()
    }

    /// Its part in a cluster.
    #[must_use]
    pub fn member(&self, cluster: &str) -> Option<Member> {
        self.voters.lock().get(cluster).cloned()
    }

    /// Votes for one more cluster. One that it votes for already has what it needs; where that voter has
    /// failed, another one begins, with an empty store.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn join(&self, invitation: Join) -> Result<Joined, NodeError> {
        let cluster = invitation.membership.cluster.clone();
        let engine = u128::from_str_radix(&invitation.engine, 16);
        let engine = engine
            .map_err(|_| NodeError::Invitation("the join request contains no valid cluster ID"))?;
        if !crate::node::is_identity(&cluster) {
            return Err(NodeError::Invitation(
                "the join request contains no valid cluster ID",
            ));
        }
        if self.voters.lock().len() >= limits::CLUSTERS_MAX {
            return Err(NodeError::Invitation(
                "this host is already the witness of the maximum number of clusters: choose another host",
            ));
        }
        self.trust.check(&invitation.membership)?;
        let _changing = self.changing.lock().await;
        if let Some(before) = self.member(&cluster) {
            let voter = before.voter();
            let is_sound = voter.watch().borrow().failure.is_none();
            if is_sound && voter.cluster() == ClusterId(engine) {
                self.trust.join(invitation.membership)?;
                return Ok(Joined {
                    voter: voter.id().0,
                });
            }
            self.voters.lock().remove(&cluster);
            before.stop().await;
        }
        let identity = Identity {
            cluster: ClusterId(engine),
            voter: VoterId::random(),
        };
        let notes = Notes {
            sensitivity: invitation.sensitivity,
            membership: None,
        };
        let made = Home::create(&self.directory, &cluster, identity, notes, None)?;
        self.trust.join(invitation.membership)?;
        let voter = self.start(&made.0, made.1).await?;
        Ok(Joined { voter: voter.0 })
    }

    /// Brings a voter's message.
    ///
    /// # Errors
    /// [`MessageRefused`]
    #[boxed::future]
    pub async fn message(
        &self,
        cluster: &str,
        caller: &Caller,
        number: u64,
        message: Vec<u8>,
    ) -> Result<Arc<[u8]>, MessageRefused> {
        let member = self.member(cluster).ok_or(MessageRefused::Stranger)?;
        member.message(caller, number, message).await
    }

    /// Votes for a cluster no more.
    ///
    /// # Errors
    /// [`NodeError`]
    #[boxed::future]
    pub async fn leave(&self, cluster: &str) -> Result<(), NodeError> {
        let _changing = self.changing.lock().await;
        let member = self.voters.lock().remove(cluster);
        if let Some(member) = member {
            member.stop().await;
        }
        // Its certificate stays: a SAN that votes no more still hears who owns its LUNs.
        let mut homes = Home::all(&self.directory)?.into_iter();
        let home = homes.find(|home| home.cluster == cluster);
        home.map_or(Ok(()), |home| home.remove())?;
        Ok(())
    }

    /// Ends all votes; they go on at the next start.
    #[boxed::future]
    pub async fn stop(&self) {
        let voters = std::mem::take(&mut *self.voters.lock());
        for member in voters.into_values() {
            member.stop().await;
        }
    }
}

/// Why a cluster's witness was away, or will be.
fn failing(member: &Member, why: &str) -> Note {
    let name = member.voter().look(|state| {
        let witness = state.witness();
        witness.map(|(name, _)| name.clone())
    });
    Note::new(Code::WitnessFailing, &name.unwrap_or_default(), why)
}

/// Tells the cluster what this release can do, as nodes do: else it would wait for a witness that was upgraded.
async fn introduce(member: &Member) -> Infallible {
    let own = member.voter().id();
    loop {
        let news = member.voter().look(|state| {
            let (_, witness) = state.witness()?;
            let is_other = witness.voter == Some(own) && witness.feature_level != FEATURE_LEVEL;
            is_other.then(|| Command::Given {
                changes: state.changes,
                command: Box::new(Command::SetHelper {
                    helper: Helper {
                        feature_level: FEATURE_LEVEL,
                        ..witness.clone()
                    },
                }),
            })
        });
        if let Some(command) = news {
            let told = member.ask(command).await;
            tracing::debug!(?told, "reported the witness's new release to the cluster");
        }
        sleep(limits::TRY_AGAIN).await;
    }
}

/// Returns when the cluster has another sensitivity than this voter was started with.
async fn other_pace(member: &Member, home: &Home) -> Sensitivity {
    let own = home.notes().map(|notes| notes.sensitivity).ok();
    let mut changes = member.voter().watch();
    loop {
        let wanted = member.voter().look(|state| {
            let known = state.witness().is_some();
            known.then_some(state.settings.sensitivity)
        });
        if let Some(wanted) = wanted.filter(|wanted| Some(*wanted) != own) {
            return wanted;
        }
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns when a cluster's store takes more than its share of the disk.
async fn outgrown(store: &Path) {
    let mut timer = interval(limits::STORE_LOOK);
    loop {
        timer.tick().await;
        let bytes = tokio::fs::metadata(store)
            .await
            .map_or(0, |found| found.len());
        if bytes > limits::STORE_BYTES_MAX {
            return;
        }
    }
}
