//! Heartbeats: one datagram, and what is made of those that come back.
//!
//! Each beat carries a number that nobody can guess, and gives back the last one that was heard from
//! the other side on the same path. A path counts as alive when a number of ours has come back: so
//! both directions are proven, and a datagram that somebody recorded proves nothing. Every beat is
//! sealed with a key that only nodes have.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use cluster::model::NodeId;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The version of heartbeats that this release sends and takes.
pub const VERSION: u8 = 1;

const SEAL_BYTES: usize = 32;

/// What a heartbeat says.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Beat {
    /// Who sends it.
    pub from: NodeId,
    /// Whom it is for.
    pub to: NodeId,
    /// The sender's end of the path.
    pub source: SocketAddr,
    /// The receiver's end.
    pub destination: SocketAddr,
    /// The sender's boot.
    pub boot: String,
    /// To be given back.
    pub mine: u64,
    /// The last one that was heard on this path.
    pub yours: u64,
}

/// Why a datagram is no heartbeat of this cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BeatError {
    /// Too short, too long, or of another version.
    #[error("invalid heartbeat length or version")]
    Form,
    /// Sealed with another key: another cluster's, or nobody's.
    #[error("the heartbeat is not authenticated with this cluster's key")]
    Seal,
    /// The seal holds and the contents make no sense.
    #[error("malformed heartbeat")]
    Contents,
}

/// The key that seals heartbeats.
pub struct Key(hmac::Key);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(…)")
    }
}

impl Key {
    /// From bytes that only this cluster's nodes know.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// The datagram of a beat.
    #[must_use]
    pub fn seal(&self, beat: &Beat) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        // A beat is small and always has a JSON form.
        bytes.extend(serde_json::to_vec(beat).unwrap_or_default());
        let seal = hmac::sign(&self.0, &bytes);
        bytes.extend_from_slice(seal.as_ref());
        bytes
    }

    /// The beat of a datagram.
    ///
    /// # Errors
    /// [`BeatError`]; nothing in it is looked at before its seal.
    pub fn open(&self, datagram: &[u8]) -> Result<Beat, BeatError> {
        if datagram.len() > limits::BEAT_BYTES_MAX || datagram.first() != Some(&VERSION) {
            return Err(BeatError::Form);
        }
        let length = datagram.len().checked_sub(SEAL_BYTES);
        let (bytes, seal) = length
            .and_then(|length| datagram.split_at_checked(length))
            .ok_or(BeatError::Form)?;
        hmac::verify(&self.0, bytes, seal).map_err(|_| BeatError::Seal)?;
        let contents = bytes.get(1..).unwrap_or_default();
        serde_json::from_slice(contents).map_err(|_| BeatError::Contents)
    }
}

/// The two ends of a way between this host and another, ours first.
pub type Ends = (SocketAddr, SocketAddr);

/// What is known of one path.
#[derive(Debug, Default)]
struct Path {
    sent: VecDeque<(u64, Instant)>,
    heard: u64,
    proven: Option<Instant>,
    delay: Duration,
}

/// A peer and its paths.
#[derive(Debug, Default)]
struct Peer {
    boot: Option<String>,
    paths: BTreeMap<Ends, Path>,
}

/// How one path stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PathSeen {
    /// Its ends.
    pub ends: Ends,
    /// How long ago it was proven last; `None`: never.
    pub silent: Option<Duration>,
    /// How long the last beat took there and back, with the wait for the other side's next one.
    pub delay: Duration,
}

/// What all heartbeats together say. Pure: the caller has the sockets and the clock.
#[derive(Debug)]
pub struct Pulse {
    node: NodeId,
    boot: String,
    peers: BTreeMap<NodeId, Peer>,
}

impl Pulse {
    /// Of this node.
    #[must_use]
    pub const fn new(node: NodeId, boot: String) -> Self {
        Self {
            node,
            boot,
            peers: BTreeMap::new(),
        }
    }

    /// Says which peers there are, and over which paths they are reached.
    pub fn set_peers(&mut self, peers: &BTreeMap<NodeId, Vec<Ends>>) {
        self.peers.retain(|node, _| peers.contains_key(node));
        for (node, paths) in peers {
            let known = &mut self.peers.entry(*node).or_default().paths;
            known.retain(|ends, _| paths.contains(ends));
            for ends in paths.iter().take(limits::WAYS_MAX) {
                known.entry(*ends).or_default();
            }
        }
    }

    /// One beat for each path. `draw` gives numbers that cannot be guessed.
    pub fn beats(&mut self, now: Instant, mut draw: impl FnMut() -> u64) -> Vec<Beat> {
        let mut beats = Vec::new();
        for (node, peer) in &mut self.peers {
            for (ends, path) in &mut peer.paths {
                let mine = draw();
                if path.sent.len() >= limits::ECHOES_MAX {
                    path.sent.pop_front();
                }
                path.sent.push_back((mine, now));
                beats.push(Beat {
                    from: self.node,
                    to: *node,
                    source: ends.0,
                    destination: ends.1,
                    boot: self.boot.clone(),
                    mine,
                    yours: path.heard,
                });
            }
        }
        beats
    }

    /// Takes a beat in. Those of strangers, and on paths that are none, are passed over.
    pub fn hear(&mut self, now: Instant, beat: &Beat) {
        if beat.to != self.node {
            return;
        }
        let Some(peer) = self.peers.get_mut(&beat.from) else {
            return;
        };
        let ends = (beat.destination, beat.source);
        let Some(path) = peer.paths.get_mut(&ends) else {
            return;
        };
        path.heard = beat.mine;
        let echo = path.sent.iter().find(|(mine, _)| *mine == beat.yours);
        if let Some((_, at)) = echo.copied() {
            // It proves that the other side lived when it heard us, not later.
            path.proven = path.proven.max(Some(at));
            path.delay = now.saturating_duration_since(at);
            peer.boot = Some(beat.boot.clone());
        }
    }

    /// How long ago a peer was heard last over any path; `None`: never.
    #[must_use]
    pub fn silent(&self, now: Instant, node: NodeId) -> Option<Duration> {
        let paths = self.peers.get(&node)?.paths.values();
        let last = paths.filter_map(|path| path.proven).max()?;
        Some(now.saturating_duration_since(last))
    }

    /// The boot that a peer last told.
    #[must_use]
    pub fn boot(&self, node: NodeId) -> Option<&String> {
        self.peers.get(&node)?.boot.as_ref()
    }

    /// How each path to a peer stands.
    #[must_use]
    pub fn paths(&self, now: Instant, node: NodeId) -> Vec<PathSeen> {
        let paths = self
            .peers
            .get(&node)
            .into_iter()
            .flat_map(|peer| &peer.paths);
        let seen = |(ends, path): (&Ends, &Path)| PathSeen {
            ends: *ends,
            silent: path.proven.map(|at| now.saturating_duration_since(at)),
            delay: path.delay,
        };
        paths.map(seen).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn ends() -> Ends {
        (
            "10.0.0.1:7260".parse().unwrap(),
            "10.0.0.2:7260".parse().unwrap(),
        )
    }

    fn pair() -> (Pulse, Pulse) {
        let (mut a, mut b) = (
            Pulse::new(A, "boot-a".to_owned()),
            Pulse::new(B, "boot-b".to_owned()),
        );
        let (ours, theirs) = ends();
        a.set_peers(&BTreeMap::from([(B, vec![(ours, theirs)])]));
        b.set_peers(&BTreeMap::from([(A, vec![(theirs, ours)])]));
        (a, b)
    }

    fn count() -> impl FnMut() -> u64 {
        let mut last = 100;
        move || {
            last += 1;
            last
        }
    }

    #[test]
    fn a_path_is_alive_when_both_directions_are() {
        let (mut a, mut b) = pair();
        let (start, mut draw) = (crate::now(), count());
        let at = |ms| start + Duration::from_millis(ms);
        // One way alone: b hears a, and a hears nothing.
        for beat in a.beats(at(0), &mut draw) {
            b.hear(at(1), &beat);
        }
        assert_eq!(b.silent(at(1), A), None);
        for beat in b.beats(at(10), &mut draw) {
            a.hear(at(11), &beat);
        }
        assert_eq!(a.silent(at(11), B), Some(Duration::from_millis(11)));
        assert_eq!(a.boot(B).map(String::as_str), Some("boot-b"));
        assert_eq!(
            b.silent(at(11), A),
            None,
            "a has not given its number back yet"
        );
        for beat in a.beats(at(20), &mut draw) {
            b.hear(at(21), &beat);
        }
        assert_eq!(b.silent(at(21), A), Some(Duration::from_millis(11)));
    }

    #[test]
    fn what_was_recorded_proves_nothing() {
        let (mut a, mut b) = pair();
        let (start, mut draw) = (crate::now(), count());
        for beat in a.beats(start, &mut draw) {
            b.hear(start, &beat);
        }
        let recorded = b.beats(start, &mut draw);
        recorded.iter().for_each(|beat| a.hear(start, beat));
        let later = start + Duration::from_secs(60);
        for _ in 0..=limits::ECHOES_MAX {
            a.beats(later, &mut draw);
        }
        recorded.iter().for_each(|beat| a.hear(later, beat));
        assert_eq!(a.silent(later, B), Some(Duration::from_secs(60)));
    }

    #[test]
    fn only_this_clusters_beats_are_opened() {
        let (mut a, _) = pair();
        let beat = a.beats(crate::now(), count()).remove(0);
        let key = Key::new(&[7; 32]);
        let mut datagram = key.seal(&beat);
        assert!(datagram.len() <= limits::BEAT_BYTES_MAX);
        assert_eq!(key.open(&datagram), Ok(beat));
        assert_eq!(Key::new(&[8; 32]).open(&datagram), Err(BeatError::Seal));
        assert_eq!(key.open(&[]), Err(BeatError::Form));
        assert_eq!(key.open(&[VERSION]), Err(BeatError::Form));
        datagram[5] ^= 1;
        assert_eq!(key.open(&datagram), Err(BeatError::Seal));
    }
}
