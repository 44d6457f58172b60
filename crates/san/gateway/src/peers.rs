//! The tasks that keep a link to each other gateway, and accept their links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use boxed::JoinSet;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::group::{Group, Incoming, State, Status};
use crate::limits::{CONNECTIONS_MAX, HEARTBEAT, REQUESTS_MAX, RETRY, SILENCE};
use crate::link::{self, Link};

impl Group {
    /// The working link to a gateway.
    pub fn link(&self, gateway: u16) -> Option<Arc<Link>> {
        self.links.lock().get(&gateway).cloned()
    }

    /// All working links.
    pub fn links(&self) -> Vec<Arc<Link>> {
        self.links.lock().values().cloned().collect()
    }

    /// The numbers of the other gateways that may have sessions.
    pub fn running_peers(&self) -> Vec<u16> {
        let state = self.state.lock();
        let members = state.table.members.values().map(|member| member.number);
        let mut numbers: Vec<u16> = members.chain(state.peers.keys().copied()).collect();
        numbers.retain(|number| *number != self.identity.settings.number);
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    /// Closes the link from a gateway, and waits until none of its commands can execute.
    #[boxed::future]
    pub async fn disconnect(&self, gateway: u16) {
        drop(self.close_incoming(gateway).busy.lock().await);
    }

    fn close_incoming(&self, gateway: u16) -> Arc<Incoming> {
        let incoming = Arc::clone(self.state.lock().incoming.entry(gateway).or_default());
        incoming.close.send_replace(());
        incoming
    }

    /// Keeps a link to the gateway with this number, whenever the group has one.
    pub(crate) async fn dial(self: Arc<Self>, number: u16) {
        let addresses = |state: &State| {
            let gateway = state
                .table
                .gateways
                .values()
                .find(|it| state.joined && it.number == number);
            gateway
                .map(|gateway| gateway.addresses.clone())
                .unwrap_or_default()
        };
        let mut reported = String::new();
        loop {
            if !self.wait(RETRY, |state| !addresses(state).is_empty()).await {
                continue;
            }
            let addresses = addresses(&self.state.lock());
            let error = self
                .use_link(number, addresses)
                .await
                .err()
                .map(|it| it.to_string())
                .unwrap_or_default();
            let was_up = self.link(number).is_some();
            if was_up {
                self.update(|state| drop(state.peers.remove(&number)));
            }
            if was_up || error != reported {
                tracing::info!(gateway = number, error, "the peer link is down");
                reported = error;
            }
            sleep(HEARTBEAT).await;
        }
    }

    async fn use_link(self: &Arc<Self>, number: u16, addresses: Vec<SocketAddr>) -> io::Result<()> {
        let (own, secret) = (self.identity.settings.number, self.secret());
        let mut connected = Err(io::ErrorKind::NotConnected.into());
        for address in addresses {
            let connect = async {
                let stream = TcpStream::connect(address).await?;
                match link::handshake(stream, &secret, own, true).await? {
                    found if found.peer == number => Ok(found),
                    _ => Err(io::Error::other(format!(
                        "{address} belongs to another gateway"
                    ))),
                }
            };
            connected = timeout(RETRY, connect)
                .await
                .unwrap_or_else(|late| Err(late.into()));
            if connected.is_ok() {
                break;
            }
        }
        let on_status = |link: &Arc<Link>, status: &[u8]| {
            let status: Status = serde_json::from_slice(status)?;
            self.update(|state| {
                let changes = status.changes;
                let old = state.peers.insert(number, (Arc::clone(link), status));
                if old.is_none_or(|(_, old)| old.changes != changes) {
                    self.refresh.notify_one();
                }
            });
            Ok(())
        };
        let connection = connected?;
        tokio::select! {
            ended = link::request(connection, on_status) => ended,
            () = self.revoked(number, &secret) => Err(io::Error::other("the gateway was removed")),
        }
    }

    /// Resolves when a gateway is removed and the secret of its link is replaced. Other links outlive their secret.
    async fn revoked(&self, number: u16, secret: &[u8]) {
        loop {
            sleep(HEARTBEAT).await;
            let state = self.state.lock();
            let mut gateways = state.table.gateways.values();
            if **state.secret != *secret && gateways.all(|it| it.number != number) {
                return;
            }
        }
    }

    /// Accepts links on an address, once the gateway has joined.
    pub(crate) async fn listen(self: Arc<Self>, address: SocketAddr) {
        while !self.wait(RETRY, |state| state.joined).await {}
        let mut is_reported = false;
        let listener = loop {
            match TcpListener::bind(address).await {
                Ok(listener) => break listener,
                Err(error) if !is_reported => {
                    tracing::error!(%address, %error, "cannot listen for other gateways")
                }
                Err(_) => {}
            }
            is_reported = true;
            sleep(RETRY).await;
        };
        let mut links = JoinSet::new();
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(HEARTBEAT).await;
                continue;
            };
            while links.try_join_next().is_some() {}
            if links.len() < CONNECTIONS_MAX {
                links.spawn(Arc::clone(&self).serve(stream));
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let (own, secret) = (self.identity.settings.number, self.secret());
        let connection = timeout(SILENCE, link::handshake(stream, &secret, own, false)).await??;
        let number = connection.peer;
        let incoming = self.close_incoming(number);
        let mut close = incoming.close.subscribe();
        // The first status tells the peer that the commands of its previous link have ended.
        let _busy = timeout(SILENCE, incoming.busy.lock()).await?;
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        let served = boxed::spawn(self.host.serve(received));
        tokio::select! {
            biased;
            _ = close.changed() => {}
            () = self.revoked(number, &secret) => {}
            _ = link::respond(connection, self.status.subscribe(), requests) => {}
        }
        served.await?;
        // Pauses the LUNs on which commands of this link are still running.
        self.update(|_| {});
        Ok(())
    }
}
