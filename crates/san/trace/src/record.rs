//! What is told: one record for each PDU, and for what happens to a connection.

use std::fmt;
use std::net::SocketAddr;

use scsi::lun_number;
use serde::{Serialize, Serializer};

/// Which way a PDU goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From the initiator.
    ToTarget,
    /// From the target.
    ToInitiator,
}

impl Direction {
    /// The other one.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::ToTarget => Self::ToInitiator,
            Self::ToInitiator => Self::ToTarget,
        }
    }
}

/// A field's value.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Value {
    /// A number, written in decimal.
    Number(u64),
    /// A bit that is set.
    Flag(bool),
    /// A name, or a number that people write otherwise.
    Text(String),
}

/// Fields in the order in which they are told.
pub(crate) type Fields = Vec<(&'static str, Value)>;

/// One PDU, or something that happened to a connection.
#[derive(Clone, Debug, Serialize)]
pub struct Record {
    /// Nanoseconds since 1970, UTC.
    pub time_ns: u64,
    /// Number of the connection, from 1, in order of appearance.
    pub connection: u32,
    /// The initiator's end.
    pub initiator: SocketAddr,
    /// The target's end.
    pub target: SocketAddr,
    /// Which way it went; none for what happens to the connection as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direction: Option<Direction>,
    /// The PDU's name; `connection` for what happens to the connection.
    pub pdu: &'static str,
    /// Initiator task tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub itt: Option<u32>,
    /// Logical unit, as SAM writes it; in JSON its number, where it has a plain one.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_number")]
    pub lun: Option<u64>,
    /// The SCSI command that it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<&'static str>,
    /// Its operation code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opcode: Option<u8>,
    /// Microseconds from the request to this answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_us: Option<u64>,
    /// Whether something went wrong.
    pub error: bool,
    /// Everything else, by name.
    #[serde(serialize_with = "as_map")]
    pub fields: Vec<(&'static str, Value)>,
}

#[expect(clippy::ref_option, reason = "the form that serde calls")]
fn as_number<S: Serializer>(lun: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    match lun.map(|lun| (lun, lun_number(lun))) {
        None => serializer.serialize_none(),
        Some((_, Some(number))) => serializer.serialize_u16(number),
        Some((lun, None)) => serializer.collect_str(&format_args!("{lun:016x}h")),
    }
}

fn as_map<S: Serializer>(
    fields: &[(&'static str, Value)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(fields.iter().map(|(name, value)| (name, value)))
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        clock(f, self.time_ns)?;
        let way = match self.direction {
            Some(Direction::ToTarget) => '>',
            Some(Direction::ToInitiator) => '<',
            None => '-',
        };
        write!(f, " #{} {way} {:<13}", self.connection, self.pdu)?;
        if let Some(itt) = self.itt {
            write!(f, " itt={itt:08x}")?;
        }
        if let Some(lun) = self.lun {
            match lun_number(lun) {
                Some(number) => write!(f, " lun={number}")?,
                None => write!(f, " lun={lun:016x}h")?,
            }
        }
        if let Some(command) = self.command {
            write!(f, " {command}")?;
        }
        for (name, value) in &self.fields {
            match value {
                Value::Number(number) => write!(f, " {name}={number}")?,
                Value::Text(text) => write!(f, " {name}={text}")?,
                Value::Flag(true) => write!(f, " {name}")?,
                Value::Flag(false) => {}
            }
        }
        if let Some(latency) = self.latency_us {
            write!(f, " ({latency} µs)")?;
        }
        if self.error {
            f.write_str(" !")?;
        }
        Ok(())
    }
}

/// Time of day, UTC, with microseconds.
fn clock(f: &mut fmt::Formatter<'_>, time_ns: u64) -> fmt::Result {
    let seconds = (time_ns / 1_000_000_000) % 86_400;
    let micros = (time_ns / 1000) % 1_000_000;
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    write!(f, "{hours:02}:{minutes:02}:{:02}.{micros:06}", seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        Record {
            time_ns: 86_400_000_000_000 + 3_723_000_045_999,
            connection: 3,
            initiator: ([10, 0, 0, 1], 40_000).into(),
            target: ([10, 0, 0, 2], 3260).into(),
            direction: Some(Direction::ToTarget),
            pdu: "SCSI-Command",
            itt: Some(16),
            lun: Some(1 << 48),
            command: Some("READ(16)"),
            opcode: Some(0x88),
            latency_us: None,
            error: false,
            fields: vec![
                ("lba", Value::Number(7)),
                ("fua", Value::Flag(true)),
                ("dpo", Value::Flag(false)),
            ],
        }
    }

    #[test]
    fn a_line_for_people() {
        assert_eq!(
            record().to_string(),
            "01:02:03.000045 #3 > SCSI-Command  itt=00000010 lun=1 READ(16) lba=7 fua"
        );
    }
}
