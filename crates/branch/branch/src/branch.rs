//! The branch as a client sees it: nobody, the machines of its networks, or a hosted cache.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use peerdist::content::Version;
use peerdist::discovery::Form;
use peerdist::{ContentInformation, SegmentId};
use tokio::time::Instant;

use crate::caches::HostedCaches;
use crate::discovery::{Discovery, Round};
use crate::flights::Intent;
use crate::limits;
use crate::peer::{Asker, Peer};

/// Whom the client asks.
#[derive(Clone, Debug, Default)]
pub(crate) enum Way {
    /// Nobody.
    #[default]
    Alone,
    /// The machines of its networks.
    Network(Discovery),
    /// A hosted cache.
    Hosted(HostedCaches),
}

/// What came of asking the branch.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// Who has something.
    pub(crate) peers: Vec<Arc<Peer>>,
    /// This host fetches what nobody has from the content server.
    pub(crate) alone: bool,
    /// Others are told so as long as this is kept.
    pub(crate) intent: Option<Intent>,
}

/// Whom the client asks at the moment. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Branch {
    way: Arc<RwLock<Way>>,
    asker: Asker,
    talk: Arc<Mutex<Talk>>,
}

/// Whether asking the branch is of any use.
#[derive(Debug, Default)]
struct Talk {
    /// When somebody gave a block last.
    gave: Option<Instant>,
    /// When it was given up.
    given_up: Option<Instant>,
}

impl Branch {
    /// Somebody gave a block.
    pub(crate) fn gave(&self) {
        self.talk.lock().gave = Some(Instant::now());
    }

    /// Nobody has given anything to a content since then, though some say that they have it. Where nobody has given
    /// anything to others either, it is no use to ask for a while.
    pub(crate) fn is_silent_since(&self, since: Instant) {
        let mut talk = self.talk.lock();
        if talk.gave.is_none_or(|gave| gave <= since) {
            talk.given_up = Some(Instant::now());
        }
    }

    /// Whether the branch is left alone.
    pub(crate) fn is_given_up(&self) -> bool {
        let given_up = self.talk.lock().given_up;
        given_up.is_some_and(|since| since.elapsed() < limits::DOWN_TIME)
    }

    /// Asks others from now on, whatever became of those before.
    pub(crate) fn set(&self, way: Way) {
        *self.way.write() = way;
        *self.talk.lock() = Talk::default();
    }

    pub(crate) fn way(&self) -> Way {
        self.way.read().clone()
    }

    /// Who has something of some segments of one content, and who goes to the content server for the rest. Those that are
    /// known to be useless are found, too, and asked nothing: what they say to have comes from others.
    pub(crate) async fn look(
        &self,
        version: Version,
        segments: &[SegmentId],
        round: Round,
        useless: &HashSet<SocketAddr>,
    ) -> Found {
        match self.way() {
            Way::Alone => Found {
                alone: true,
                ..Found::default()
            },
            Way::Hosted(caches) => {
                let peers = caches.look(version, segments).await;
                let known = peers.iter().filter(|peer| useless.contains(&peer.at));
                known.for_each(|peer| peer.distrust());
                Found {
                    peers,
                    alone: true,
                    intent: None,
                }
            }
            Way::Network(discovery) => {
                let form = match version {
                    Version::V1 => Form::V1,
                    Version::V2 => Form::V2,
                };
                let looked = discovery.look(form, segments, round).await;
                let asked = looked.asked;
                let found = looked.found.into_iter().map(|(at, held)| async move {
                    let peer = Peer::new(self.asker.clone(), at, false);
                    // The first form counts blocks and does not say which. Who has all that was asked for is asked for
                    // the rest without more ado.
                    if useless.contains(&at) {
                        peer.distrust();
                    } else if version == Version::V2 && held.len() < asked {
                        peer.look_through(segments).await;
                    }
                    Arc::new(peer)
                });
                Found {
                    peers: join_all(found).await,
                    alone: looked.intent.is_some(),
                    intent: looked.intent,
                }
            }
        }
    }

    /// Whether somebody wants to know of what came from the content server.
    pub(crate) fn takes_offers(&self) -> bool {
        matches!(&*self.way.read(), Way::Hosted(_))
    }

    /// Tells a hosted cache what comes from the content server; each of these has one segment. Nobody waits for it.
    pub(crate) fn offer(&self, segments: &[Arc<ContentInformation>]) {
        if let Way::Hosted(caches) = self.way()
            && !segments.is_empty()
        {
            let segments = segments.to_vec();
            boxed::spawn(async move { caches.offer(&segments).await });
        }
    }
}
