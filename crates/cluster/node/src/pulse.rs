//! Heartbeats on the wire: a socket for each own address, one task.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use boxed::JoinHandle;
use cluster::model::NodeId;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep_until};

use crate::beat::{Beat, Ends, Key, PathSeen, Pulse};
use crate::limits;

/// The paths between two hosts, ours first: addresses on one subnet belong together; what is left on
/// both sides is paired in order, for hosts at different sites. Both hosts come to the same pairs.
#[must_use]
pub fn paths(ours: &[SocketAddr], theirs: &[SocketAddr], networks: &[IpNet]) -> Vec<Ends> {
    let mut paths = Vec::new();
    let (mut ours, mut theirs) = (ours.to_vec(), theirs.to_vec());
    for network in networks {
        let inside = |list: &[SocketAddr]| {
            list.iter()
                .position(|address| network.contains(&address.ip()))
        };
        if let (Some(one), Some(other)) = (inside(&ours), inside(&theirs)) {
            paths.push((ours.remove(one), theirs.remove(other)));
        }
    }
    paths.extend(ours.into_iter().zip(theirs));
    paths.truncate(limits::WAYS_MAX);
    paths
}

/// Hears other nodes, and lets itself be heard.
#[derive(Debug)]
pub struct Heart {
    pulse: Arc<Mutex<Pulse>>,
    own: watch::Sender<Vec<SocketAddr>>,
    task: JoinHandle<()>,
}

impl Drop for Heart {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Heart {
    /// Beats from now on, every `beat`.
    #[must_use]
    pub fn start(node: NodeId, boot: String, key: Key, beat: Duration) -> Self {
        let pulse = Arc::new(Mutex::new(Pulse::new(node, boot)));
        let (own, addresses) = watch::channel(Vec::new());
        let task = boxed::spawn(run(Arc::clone(&pulse), Arc::new(key), addresses, beat));
        Self { pulse, own, task }
    }

    /// Says where this host and its peers are reached.
    pub fn set(&self, own: &[SocketAddr], peers: &BTreeMap<NodeId, Vec<Ends>>) {
        self.pulse.lock().set_peers(peers);
        self.own.send_if_modified(|known| {
            let changed = known != own;
            own.clone_into(known);
            changed
        });
    }

    /// How long ago a peer was heard last over any network; `None`: never.
    #[must_use]
    pub fn silent(&self, node: NodeId) -> Option<Duration> {
        self.pulse.lock().silent(crate::now(), node)
    }

    /// The boot that a peer last told.
    #[must_use]
    pub fn boot(&self, node: NodeId) -> Option<String> {
        self.pulse.lock().boot(node).cloned()
    }

    /// How each path to a peer stands.
    #[must_use]
    pub fn paths(&self, node: NodeId) -> Vec<PathSeen> {
        self.pulse.lock().paths(crate::now(), node)
    }
}

/// One end of ours.
struct Ear {
    socket: Arc<UdpSocket>,
    task: JoinHandle<()>,
}

impl Drop for Ear {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    pulse: Arc<Mutex<Pulse>>,
    key: Arc<Key>,
    own: watch::Receiver<Vec<SocketAddr>>,
    beat: Duration,
) {
    let mut ears: BTreeMap<SocketAddr, Ear> = BTreeMap::new();
    let mut draw = crate::random_batches::<256>();
    let mut next = Instant::now();
    loop {
        sleep_until(next).await;
        next = Instant::now() + crate::until_shared_tick(beat);
        let addresses = own.borrow().clone();
        ears.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if ears.get(&address).is_none_or(|ear| ear.task.is_finished()) {
                // An address that has gone comes back some day: it is tried at each beat.
                if let Ok(ear) = listen(address, &pulse, &key).await {
                    ears.insert(address, ear);
                }
            }
        }
        let beats = pulse.lock().beats(crate::now(), &mut draw);
        for beat in beats {
            if let Some(ear) = ears.get(&beat.source) {
                // What cannot be sent is a beat that is not heard.
                let _ = ear.socket.try_send_to(&key.seal(&beat), beat.destination);
            }
        }
    }
}

async fn listen(
    address: SocketAddr,
    pulse: &Arc<Mutex<Pulse>>,
    key: &Arc<Key>,
) -> std::io::Result<Ear> {
    let socket = Arc::new(UdpSocket::bind(address).await?);
    let (heard, pulse, key) = (Arc::clone(&socket), Arc::clone(pulse), Arc::clone(key));
    let task = boxed::spawn(async move {
        let mut datagram = [0; limits::BEAT_BYTES_MAX + 1];
        loop {
            let length = match heard.recv_from(&mut datagram).await {
                Ok((length, _)) => length,
                // The answer to an earlier beat: nobody listens there.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => continue,
                Err(_) => return,
            };
            let beat: Option<Beat> = datagram
                .get(..length)
                .and_then(|datagram| key.open(datagram).ok());
            if let Some(beat) = beat {
                pulse.lock().hear(crate::now(), &beat);
            }
        }
    });
    Ok(Ear { socket, task })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(list: &[&str]) -> Vec<SocketAddr> {
        list.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn both_sides_pair_alike() {
        let networks: Vec<IpNet> = ["10.1.0.0/24", "10.2.0.0/24", "10.3.0.0/24"]
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let a = addresses(&["10.2.0.1:1", "10.1.0.1:1", "192.168.1.1:1"]);
        let b = addresses(&["10.1.0.2:1", "10.2.0.2:1", "192.168.2.1:1", "10.3.0.2:1"]);
        let there = paths(&a, &b, &networks);
        let mut back: Vec<Ends> = paths(&b, &a, &networks)
            .into_iter()
            .map(|(ours, theirs)| (theirs, ours))
            .collect();
        assert_eq!(there.len(), 3);
        back.sort();
        let mut sorted = there.clone();
        sorted.sort();
        assert_eq!(sorted, back);
        assert!(there.contains(&(a[0], b[1])), "{there:?}");
    }

    #[tokio::test]
    async fn two_hear_each_other() {
        let free = || {
            std::net::UdpSocket::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
        };
        let (a, b) = (free(), free());
        let key = || Key::new(&[3; 32]);
        let beat = Duration::from_millis(10);
        let one = Heart::start(NodeId(1), "x".to_owned(), key(), beat);
        let two = Heart::start(NodeId(2), "y".to_owned(), key(), beat);
        one.set(&[a], &BTreeMap::from([(NodeId(2), vec![(a, b)])]));
        two.set(&[b], &BTreeMap::from([(NodeId(1), vec![(b, a)])]));
        let heard = async {
            while one.boot(NodeId(2)).is_none() || two.boot(NodeId(1)).is_none() {
                tokio::time::sleep(beat).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), heard)
            .await
            .unwrap();
        assert!(one.silent(NodeId(2)).unwrap() < Duration::from_secs(20));
        assert_eq!(one.paths(NodeId(2))[0].ends, (a, b));
    }
}
