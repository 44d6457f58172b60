//! Listeners of a shard, and which shard gets what they accept.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ring::{Fd, Op};

use super::connection::{Token, TokenKind};
use super::{Listener, Shard};
use crate::door::TurnedAway;
use crate::message::{PortalState, ShardMessage};

impl Shard {
    pub(super) fn listen(&mut self, portal: Arc<PortalState>, socket: Fd) {
        let generation = self.next_generation();
        let entry = self.listeners.vacant_entry();
        let token = Token {
            kind: TokenKind::Accept,
            index: u32::try_from(entry.key()).unwrap_or(u32::MAX),
            generation,
        };
        portal.listening.store(true, Ordering::Release);
        entry.insert(Listener {
            portal,
            socket: Arc::clone(&socket),
            token,
            resting: false,
        });
        self.reactor
            .submit(token.into(), Op::Accept { listener: socket });
    }

    pub(super) fn unlisten(&mut self, portal: &Arc<PortalState>) {
        let found: Vec<usize> = self
            .listeners
            .iter()
            .filter(|(_, listener)| Arc::ptr_eq(&listener.portal, portal))
            .map(|(index, _)| index)
            .collect();
        for index in found {
            let listener = self.listeners.remove(index);
            self.reactor.cancel(listener.token.into());
            listener.portal.listening.store(false, Ordering::Release);
        }
    }

    pub(super) fn accepted(&mut self, token: Token, result: io::Result<(OwnedFd, SocketAddr)>) {
        let index = token.index as usize;
        let current = self
            .listeners
            .get(index)
            .filter(|listener| listener.token == token);
        let Some(listener) = current else {
            // The portal was closed meanwhile; so is what came in.
            return;
        };
        let portal = Arc::clone(&listener.portal);
        let socket = Arc::clone(&listener.socket);
        match result {
            Ok((socket, peer)) => self.place(Arc::new(socket), peer, portal),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                // Out of descriptors or memory: the next look at the clocks tries again.
                tracing::warn!(portal = %portal.name, %error, "cannot accept a connection");
                if let Some(listener) = self.listeners.get_mut(index) {
                    listener.resting = true;
                }
                return;
            }
        }
        self.reactor
            .submit(token.into(), Op::Accept { listener: socket });
    }

    /// Listeners that could not accept try again.
    pub(super) fn wake_listeners(&mut self) {
        for (_, listener) in &mut self.listeners {
            if std::mem::take(&mut listener.resting) {
                let listening = Op::Accept {
                    listener: Arc::clone(&listener.socket),
                };
                self.reactor.submit(listener.token.into(), listening);
            }
        }
    }

    /// Gives a new connection to the shard that has the fewest.
    fn place(&mut self, socket: Fd, peer: SocketAddr, portal: Arc<PortalState>) {
        // Turned away, it is closed.
        let Ok(visit) = self.links.shared.door.enter(peer, &socket) else {
            return;
        };
        let load =
            |shard: &crate::message::ShardHandle| shard.board.connections.load(Ordering::Relaxed);
        let least = self
            .links
            .peers
            .iter()
            .enumerate()
            .filter(|(_, shard)| !shard.has_ended())
            .min_by_key(|(_, shard)| load(shard));
        match least {
            Some((index, shard)) if index != self.index => {
                // A full inbox means that the shard has enough to do; the connection is refused.
                let message = ShardMessage::Connection {
                    socket,
                    peer,
                    portal,
                    visit,
                };
                shard.board.connections.fetch_add(1, Ordering::Relaxed);
                if shard.try_send(message).is_err() {
                    self.links.shared.door.refuse(peer, TurnedAway::Shard);
                    shard.board.connections.fetch_sub(1, Ordering::Relaxed);
                }
            }
            _ => {
                self.board.connections.fetch_add(1, Ordering::Relaxed);
                self.add_connection(socket, peer, portal, visit);
            }
        }
    }
}
