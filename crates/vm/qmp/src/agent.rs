//! The agent in a guest (`qemu-ga`), behind a port of the machine: commands like those of QEMU, but no greeting, no events and
//! no numbers.
//!
//! Nobody can tell an answer from one to somebody who has asked before and gone. So whoever connects asks for a number of his
//! own first ([`Sync`]), and passes over everything until that comes.
//!
//! ```
//! use qmp::Command;
//! use qmp::agent::{self, Answers, HostName};
//!
//! assert!(agent::line(&HostName {}).contains("\"guest-get-host-name\""));
//! let mut answers = Answers::default();
//! answers.push(b"{\"return\": {}}\n{\"ret\xff{\"return\": 7}\n{\"return\": {\"host-name\": \"mail\"}}\n")?;
//! while answers.next() != Some(Ok(7.into())) {}
//! assert_eq!(HostName::answer(answers.next().unwrap()?)?.host_name, "mail");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Who speaks
//!
//! Whoever has the guest. Its words are bounded ([`AGENT_BYTES_MAX`]) and read as data; what they say is its claim.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::command::{Command, Done, commands};
use crate::limits::AGENT_BYTES_MAX;
use crate::message::{Lines, Malformed, Message, Refusal};

/// Stands in no text. Before [`Sync`] it makes the agent forget what it has of another command, and it comes before the answer.
pub const MARK: u8 = 0xff;

commands! {
    /// Gives a number back.
    "guest-sync-delimited" Sync {
        /// One that nobody has used before.
        id: u32
    } -> u64;
    /// The guest's name.
    "guest-get-host-name" HostName {} -> Name;
    /// What runs there.
    "guest-get-osinfo" QuerySystem {} -> System;
    /// Its networks.
    "guest-network-get-interfaces" QueryInterfaces {} -> Vec<Interface>;
    /// Shuts the guest down. Only a failure is answered.
    "guest-shutdown" ShutDown {} -> Done;
    /// Flushes and freezes the guest's file systems, and returns their number.
    "guest-fsfreeze-freeze" Freeze {} -> u32;
    /// Thaws the guest's file systems, and returns the number that were frozen.
    "guest-fsfreeze-thaw" Thaw {} -> u32;
    /// Its clock: nanoseconds since 1970.
    "guest-get-time" QueryTime {} -> i64;
    /// Sets it.
    "guest-set-time" SetTime {
        /// Nanoseconds since 1970.
        time: i64
    } -> Done;
}

/// A command as the agent reads it.
pub fn line<C: Command>(command: &C) -> String {
    format!("{}\n", json!({"execute": C::NAME, "arguments": command}))
}

/// The answer to [`HostName`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Name {
    /// It.
    pub host_name: String,
}

/// The answer to [`QuerySystem`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct System {
    /// Its name and release, such as `Debian GNU/Linux 12 (bookworm)`.
    pub pretty_name: String,
    /// Its name alone.
    pub name: String,
}

/// A network interface of a guest.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Interface {
    /// Its addresses. An interface may have none.
    pub ip_addresses: Vec<Address>,
}

/// An address of a guest.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Address {
    /// As text.
    pub ip_address: String,
}

/// What an agent says, cut into answers.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    lines: Lines,
    /// Bytes that have come in all.
    come: usize,
}

impl Answers {
    /// Takes what came.
    ///
    /// # Errors
    /// It is more than one connection is read for.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        self.come = self.come.saturating_add(bytes.len());
        if self.come > AGENT_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        // What a mark breaks off is a line of its own, which says nothing.
        let ended = |byte: &u8| if *byte == MARK { b'\n' } else { *byte };
        let bytes: Vec<u8> = bytes.iter().map(ended).collect();
        self.lines.push(&bytes)
    }

    /// The next answer, if all of it is there. What is none is passed over.
    #[expect(clippy::should_implement_trait, reason = "more may come after the end")]
    pub fn next(&mut self) -> Option<Result<Value, Refusal>> {
        loop {
            match self.lines.next() {
                Ok(Some(Message::Answer { result, .. })) => return Some(result),
                Ok(None) => return None,
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }
}
