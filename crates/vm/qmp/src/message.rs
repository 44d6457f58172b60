//! Lines, and what they say.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::limits::LINE_BYTES_MAX;

/// What came cannot be read, and neither can what follows: the connection is to be ended.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// See [`LINE_BYTES_MAX`].
    #[error("a QMP message exceeds {LINE_BYTES_MAX} bytes")]
    TooLong,
    /// No JSON object.
    #[error("malformed QMP message: {0}")]
    Json(String),
    /// Neither greeting, answer nor event.
    #[error("a QMP message is not a greeting, a response or an event")]
    Unknown,
}

/// The version of QEMU.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd)]
#[serde(default)]
pub struct Version {
    /// Of a year.
    pub major: u32,
    /// Of a release.
    pub minor: u32,
    /// Of a repair.
    pub micro: u32,
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.micro)
    }
}

/// Why a command was not carried out.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, thiserror::Error)]
#[error("{desc}")]
#[serde(default)]
pub struct Refusal {
    /// A class for programs: mostly `GenericError`.
    pub class: String,
    /// The reason in words.
    pub desc: String,
}

/// A line of QEMU.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// The first one.
    Greeting(Version),
    /// What came of a command.
    Answer {
        /// That of the command. None where QEMU could not even read it.
        id: Option<u64>,
        /// What the command's own type makes an answer of.
        result: Result<Value, Refusal>,
    },
    /// Something happened. What, is asked for: events may be missed.
    Event,
}

/// As it comes: which fields are there says what it is.
#[derive(Deserialize)]
struct Raw {
    #[serde(rename = "QMP")]
    greeting: Option<Greeting>,
    #[serde(default, deserialize_with = "present")]
    r#return: Option<Value>,
    error: Option<Refusal>,
    event: Option<IgnoredAny>,
    id: Option<Value>,
}

#[derive(Deserialize)]
struct Greeting {
    #[serde(default)]
    version: Versions,
}

#[derive(Default, Deserialize)]
struct Versions {
    #[serde(default)]
    qemu: Version,
}

/// An answer of `null` is one, too.
fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

impl Message {
    /// Reads a line.
    ///
    /// # Errors
    /// See [`Malformed`].
    pub fn parse(line: &[u8]) -> Result<Self, Malformed> {
        let raw: Raw =
            serde_json::from_slice(line).map_err(|error| Malformed::Json(error.to_string()))?;
        let id = raw.id.as_ref().and_then(Value::as_u64);
        if let Some(refusal) = raw.error {
            let result = Err(refusal);
            return Ok(Self::Answer { id, result });
        }
        if let Some(answer) = raw.r#return {
            let result = Ok(answer);
            return Ok(Self::Answer { id, result });
        }
        if raw.event.is_some() {
            return Ok(Self::Event);
        }
        let greeting = raw.greeting.ok_or(Malformed::Unknown)?;
        Ok(Self::Greeting(greeting.version.qemu))
    }
}

/// Cuts lines from a stream.
#[derive(Clone, Debug, Default)]
pub struct Lines {
    held: Vec<u8>,
    /// Bytes that are known to have no end of a line.
    searched: usize,
}

impl Lines {
    /// Takes what came. Messages are to be taken out before more is pushed.
    ///
    /// # Errors
    /// More than a line may have is held.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let most = LINE_BYTES_MAX.saturating_sub(self.held.len());
        if bytes.len() > most {
            return Err(Malformed::TooLong);
        }
        self.held.extend_from_slice(bytes);
        Ok(())
    }

    /// The next message, if all of it is there.
    ///
    /// # Errors
    /// See [`Malformed`]. QEMU does not say such a thing: the next line is none of its words either.
    #[expect(clippy::should_implement_trait, reason = "an error is no item")]
    pub fn next(&mut self) -> Result<Option<Message>, Malformed> {
        loop {
            let fresh = self.held.get(self.searched..).unwrap_or_default();
            let Some(end) = fresh.iter().position(|byte| *byte == b'\n') else {
                self.searched = self.held.len();
                return Ok(None);
            };
            let end = self.searched.saturating_add(end);
            let line: Vec<u8> = self.held.drain(..=end).collect();
            self.searched = 0;
            if !line.trim_ascii().is_empty() {
                return Message::parse(&line).map(Some);
            }
        }
    }
}
