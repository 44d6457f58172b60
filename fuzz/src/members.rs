//! Harness of what hosts of a cluster say to each other.
//!
//! Input: one byte that chooses the kind of message, then the message.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use cluster::command::{Command, Envelope, Founding, VERSION};
use cluster::model::{NodeId, Settings};
use cluster::{Agent, Contact, Seen, State, Timing, plan};
use consensus::{StateMachine, VoterId};
use node::beat::{Beat, Key};
use node::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trust::Fingerprint;

/// A small cluster, to which commands are sent.
static FOUNDED: LazyLock<State> = LazyLock::new(|| {
    let host = wire::Introduction {
        unique_initiator: true,
        role: None,
        portals: Vec::new(),
        name: "n1".to_owned(),
        public_key: String::new(),
        addresses: Vec::new(),
        version: "0.1.0".to_owned(),
        feature_level: cluster::FEATURE_LEVEL,
        cluster: None,
    };
    let settings = Settings {
        name: "site".to_owned(),
        ..Settings::default()
    };
    let pace = settings.sensitivity;
    let founding = Founding {
        settings,
        node: node::node::introduced(&host, Fingerprint::of(b"n1"), "00", VoterId(1), pace),
        networks: Vec::new(),
    };
    let mut state = State::default();
    let founding = Box::new(founding);
    state
        .apply(0, &Command::Found { founding })
        .expect("it is well-formed");
    state
});

/// A message of another member.
///
/// # Panics
/// When what was taken does not come back from its own form.
pub fn members(data: &[u8]) {
    let Some((&kind, message)) = data.split_first() else {
        return;
    };
    match kind % 8 {
        0 => {
            command(message);
        }
        1 => beat(message),
        2 => {
            let sound = consensus::is_sound(message);
            assert!(!sound || consensus::sender(message).is_ok());
        }
        3 => drop(std::str::from_utf8(message).map(str::parse::<trust::Token>)),
        4 => drop(trust::Keyring::from_bytes(message)),
        5 => {
            json::<wire::Join>(message);
            json::<wire::Introduction>(message);
            json::<wire::HeardOf>(message);
        }
        6 => {
            json::<wire::DiskGrant>(message);
            json::<wire::DiskGranted>(message);
            json::<scsi::epoch::Signed>(message);
        }
        _ => {
            json::<validation::Request>(message);
            json::<validation::Answer>(message);
        }
    }
}

fn json<T: DeserializeOwned + Serialize>(message: &[u8]) {
    if let Ok(taken) = serde_json::from_slice::<T>(message) {
        let written = serde_json::to_vec(&taken).expect("what was read can be written");
        let again: T = serde_json::from_slice(&written).expect("what was written can be read");
        assert_eq!(serde_json::to_vec(&again).ok(), Some(written));
    }
}

/// Whether the command was understood.
///
/// # Panics
/// When the state does not outlive an image of itself.
pub(crate) fn command(message: &[u8]) -> bool {
    let mut state = FOUNDED.clone();
    StateMachine::apply(&mut state, 1, message);
    let mut copy = State::default();
    copy.restore(state.version(), &state.snapshot())
        .expect("an image can be read");
    assert_eq!(copy, state);
    let now = node::now();
    let contact = Contact {
        alive: Some(true),
        boot: "b".to_owned(),
        ..Contact::default()
    };
    let seen = Seen {
        now: 5,
        nodes: BTreeMap::from([(NodeId(1), contact)]),
    };
    let commands = plan(&state, &seen);
    state
        .apply(5, &Command::Each { commands })
        .expect("a plan fits its state");
    let mut agent = Agent::new(
        NodeId(1),
        "b".to_owned(),
        Timing::of(state.settings.sensitivity),
        now,
        now,
        Vec::new(),
    );
    agent.confirm(now);
    agent.next(now, &state);
    let envelope = serde_json::from_slice::<Envelope>(message);
    envelope.is_ok_and(|envelope| envelope.version == VERSION)
}

fn beat(message: &[u8]) {
    let key = Key::new(&[7; 32]);
    let _ = key.open(message);
    // Behind a good seal, too.
    if let Ok(beat) = serde_json::from_slice::<Beat>(message) {
        let _ = key.open(&key.seal(&beat));
    }
}
