//! The device identification page.

use std::fmt::Write as _;

use super::answers::{self, BadAnswer};
use crate::wire;

/// What the device identification page says.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Identification {
    /// The unit's best name: `naa.…`, else `eui.…`, else `t10.…`, else a SCSI name string.
    pub unit: Option<String>,
    /// RELATIVE TARGET PORT IDENTIFIER of the port that was asked through.
    pub port: Option<u16>,
    /// TARGET PORT GROUP of that port.
    pub group: Option<u16>,
}

/// Reads the page; designators that make no sense are left out.
///
/// # Errors
/// Another page.
pub fn identification(data: &[u8]) -> Result<Identification, BadAnswer> {
    let mut list = answers::page(data, 0x83)?;
    let mut found = Identification::default();
    let mut best = usize::MAX;
    while list.len() >= 4 {
        let end = usize::from(wire::byte(list, 3)).saturating_add(4);
        let Some(value) = list.get(4..end) else { break };
        let (code_set, kind) = (wire::byte(list, 0) & 0x0f, wire::byte(list, 1) & 0x0f);
        match wire::byte(list, 1) >> 4 & 3 {
            0 => {
                if let Some((rank, name)) = unit_name(code_set, kind, value)
                    && rank < best
                {
                    (best, found.unit) = (rank, Some(name));
                }
            }
            1 if kind == 4 => found.port = value.get(2..4).map(|v| wire::be16(v, 0)),
            1 if kind == 5 => found.group = value.get(2..4).map(|v| wire::be16(v, 0)),
            _ => {}
        }
        list = list.get(end..).unwrap_or_default();
    }
    Ok(found)
}

/// A designator of the unit as text, with its rank: the lower, the better.
fn unit_name(code_set: u8, kind: u8, value: &[u8]) -> Option<(usize, String)> {
    let text = || answers::ascii(value.split(|b| *b == 0).next().unwrap_or(value));
    let named = match (code_set, kind) {
        (1, 3) => (0, hex("naa.", value)),
        (1, 2) => (1, hex("eui.", value)),
        (2 | 3, 1) => (2, format!("t10.{}", text())),
        (3, 8) => (3, text()),
        _ => return None,
    };
    (!value.is_empty()).then_some(named)
}

fn hex(prefix: &str, value: &[u8]) -> String {
    let mut text = prefix.to_owned();
    for byte in value {
        let _ = write!(text, "{byte:02x}");
    }
    text
}
