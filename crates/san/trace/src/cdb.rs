//! CDBs by name and field.

use crate::names;
use crate::record::{Fields, Value};
use crate::wire::{be16, be24, be32, be64, byte};

/// A CDB, decoded.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Decoded {
    pub(crate) name: &'static str,
    pub(crate) opcode: u8,
    pub(crate) fields: Fields,
}

const fn number(name: &'static str, value: u64) -> (&'static str, Value) {
    (name, Value::Number(value))
}

fn text(name: &'static str, value: impl Into<String>) -> (&'static str, Value) {
    (name, Value::Text(value.into()))
}

/// Those that are set.
fn flags<const N: usize>(
    bits: [(&'static str, bool); N],
) -> impl Iterator<Item = (&'static str, Value)> {
    bits.into_iter()
        .filter(|(_, set)| *set)
        .map(|(name, _)| (name, Value::Flag(true)))
}

/// The service action of an operation code that has any.
pub(crate) fn action(cdb: &[u8]) -> Option<u16> {
    match byte(cdb, 0) {
        0x7f => Some(be16(cdb, 8)),
        0x48 | 0x5e | 0x5f | 0x83 | 0x84 | 0x9e | 0x9f | 0xa3 | 0xa4 => {
            Some(u16::from(byte(cdb, 1) & 0x1f))
        }
        _ => None,
    }
}

/// Decodes a CDB.
pub(crate) fn decode(cdb: &[u8]) -> Decoded {
    let opcode = byte(cdb, 0);
    let name = names::command(opcode, action(cdb));
    let mut fields = match opcode {
        0x08 | 0x0a => short(cdb),
        0x28 | 0x2a | 0x2e | 0x2f | 0x34 | 0x35 | 0x41 => {
            blocks(cdb, u64::from(be32(cdb, 2)), u32::from(be16(cdb, 7)))
        }
        0xa8 | 0xaa | 0xae | 0xaf => blocks(cdb, u64::from(be32(cdb, 2)), be32(cdb, 6)),
        0x88 | 0x8a | 0x8b | 0x8e | 0x8f | 0x90 | 0x91 | 0x93 => {
            blocks(cdb, be64(cdb, 2), be32(cdb, 10))
        }
        0x89 => blocks(cdb, be64(cdb, 2), u32::from(byte(cdb, 13))),
        0x9c => blocks(cdb, be64(cdb, 2), u32::from(be16(cdb, 12))),
        0x7f => blocks_32(cdb),
        0x12 => inquiry(cdb),
        0x1a => mode(cdb, u32::from(byte(cdb, 4))),
        0x5a => mode(cdb, u32::from(be16(cdb, 7))),
        0x15 => vec![number("length", byte(cdb, 4).into())],
        0x55 => vec![number("length", be16(cdb, 7).into())],
        0x1b => start_stop(cdb),
        0x1e => vec![number("prevent", u64::from(byte(cdb, 4) & 3))],
        0x42 => vec![number("length", be16(cdb, 7).into())],
        0x5e => reserve_in(cdb),
        0x5f => reserve_out(cdb),
        0x9e => service_in(cdb),
        0xa0 => vec![
            number("report", byte(cdb, 2).into()),
            number("length", be32(cdb, 6).into()),
        ],
        0xa3 | 0xa4 => vec![number("length", be32(cdb, 6).into())],
        _ => Vec::new(),
    };
    if name.is_none() {
        fields.push(text("cdb", format!("{opcode:02x}h")));
    }
    Decoded {
        name: name.unwrap_or("UNKNOWN COMMAND"),
        opcode,
        fields,
    }
}

/// READ(6) and WRITE(6): 21 bits of address, and 0 blocks are 256.
fn short(cdb: &[u8]) -> Fields {
    let blocks = match byte(cdb, 4) {
        0 => 256,
        some => u64::from(some),
    };
    let lba = be24(cdb, 1) & 0x001f_ffff;
    vec![number("lba", lba.into()), number("blocks", blocks)]
}

/// Address, length, and the bits that the second byte has for this command.
fn blocks(cdb: &[u8], lba: u64, blocks: u32) -> Fields {
    let bits = byte(cdb, 1);
    let mut fields = vec![number("lba", lba), number("blocks", blocks.into())];
    match byte(cdb, 0) {
        0x41 | 0x93 => fields.extend(flags([
            ("unmap", bits & 0x08 != 0),
            ("anchor", bits & 0x10 != 0),
            ("ndob", bits & 0x01 != 0),
        ])),
        0x34 | 0x35 | 0x90 | 0x91 => fields.extend(flags([("immed", bits & 0x02 != 0)])),
        0x2f | 0x8f | 0xaf | 0x2e | 0x8e | 0xae => {
            fields.extend(flags([("dpo", bits & 0x10 != 0)]));
            fields.push(number("bytchk", u64::from(bits >> 1 & 3)));
        }
        _ => fields.extend(flags([
            ("fua", bits & 0x08 != 0),
            ("dpo", bits & 0x10 != 0),
        ])),
    }
    if bits >> 5 != 0 {
        fields.push(number("protect", u64::from(bits >> 5)));
    }
    fields
}

/// The 32-byte forms with variable length.
fn blocks_32(cdb: &[u8]) -> Fields {
    if !(0x09..=0x0d).contains(&be16(cdb, 8)) {
        return vec![text("action", format!("{:04x}h", be16(cdb, 8)))];
    }
    let bits = byte(cdb, 10);
    let mut fields = vec![
        number("lba", be64(cdb, 12)),
        number("blocks", be32(cdb, 28).into()),
    ];
    fields.extend(flags([
        ("fua", bits & 0x08 != 0),
        ("dpo", bits & 0x10 != 0),
    ]));
    fields
}

fn inquiry(cdb: &[u8]) -> Fields {
    let length = number("length", be16(cdb, 3).into());
    if byte(cdb, 1) & 1 == 0 {
        return vec![length];
    }
    let page = byte(cdb, 2);
    let name = match page {
        0x00 => "supported-pages",
        0x80 => "serial",
        0x83 => "identification",
        0x85 => "management-addresses",
        0x86 => "extended-inquiry",
        0x87 => "mode-policy",
        0x8f => "third-party-copy",
        0xb0 => "block-limits",
        0xb1 => "block-characteristics",
        0xb2 => "provisioning",
        _ => "?",
    };
    vec![text("page", format!("{page:02x}h/{name}")), length]
}

fn mode(cdb: &[u8], length: u32) -> Fields {
    let page = byte(cdb, 2);
    let control = ["current", "changeable", "default", "saved"];
    let control = control.get(usize::from(page >> 6)).copied().unwrap_or("?");
    let name = match page & 0x3f {
        0x01 => "error-recovery",
        0x08 => "caching",
        0x0a => "control",
        0x1a => "power",
        0x1c => "informational",
        0x2a => "capabilities",
        0x3f => "all",
        _ => "?",
    };
    let mut fields = vec![
        text("page", format!("{:02x}h/{name}", page & 0x3f)),
        text("values", control),
        number("length", length.into()),
    ];
    fields.extend(flags([("dbd", byte(cdb, 1) & 0x08 != 0)]));
    fields
}

fn start_stop(cdb: &[u8]) -> Fields {
    let bits = byte(cdb, 4);
    let mut fields = vec![
        text("action", if bits & 1 == 0 { "stop" } else { "start" }),
        number("power", u64::from(bits >> 4)),
    ];
    fields.extend(flags([
        ("load-eject", bits & 2 != 0),
        ("no-flush", bits & 4 != 0),
        ("immed", byte(cdb, 1) & 1 != 0),
    ]));
    fields
}

fn reserve_in(cdb: &[u8]) -> Fields {
    let action = match byte(cdb, 1) & 0x1f {
        0 => "read-keys",
        1 => "read-reservation",
        2 => "report-capabilities",
        3 => "read-full-status",
        _ => "?",
    };
    vec![
        text("action", action),
        number("length", be16(cdb, 7).into()),
    ]
}

fn reserve_out(cdb: &[u8]) -> Fields {
    let action = match byte(cdb, 1) & 0x1f {
        0 => "register",
        1 => "reserve",
        2 => "release",
        3 => "clear",
        4 => "preempt",
        5 => "preempt-and-abort",
        6 => "register-and-ignore",
        7 => "register-and-move",
        8 => "replace-lost",
        _ => "?",
    };
    let mut fields = vec![text("action", action)];
    // Only these look at the type.
    if matches!(byte(cdb, 1) & 0x1f, 1 | 2 | 4 | 5) {
        fields.push(text("type", names::reservation_type(byte(cdb, 2) & 0x0f)));
    }
    fields
}

fn service_in(cdb: &[u8]) -> Fields {
    let length = number("length", be32(cdb, 10).into());
    match byte(cdb, 1) & 0x1f {
        0x10 => vec![length],
        _ => vec![number("lba", be64(cdb, 2)), length],
    }
}

/// Keys in a parameter list of PERSISTENT RESERVE OUT, shown only when that was asked for.
pub(crate) fn reserve_list(data: &[u8], show: bool) -> Fields {
    if data.len() < 24 {
        return Vec::new();
    }
    let key = |at: usize| match be64(data, at) {
        0 => "0".to_owned(),
        key if show => format!("{key:016x}h"),
        _ => "(hidden)".to_owned(),
    };
    let mut fields = vec![text("key", key(0)), text("action-key", key(8))];
    fields.extend(flags([
        ("aptpl", byte(data, 20) & 1 != 0),
        ("all-ports", byte(data, 20) & 4 != 0),
    ]));
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(cdb: &[u8]) -> String {
        let decoded = decode(cdb);
        let fields = decoded.fields.iter().map(|(name, value)| match value {
            Value::Number(number) => format!(" {name}={number}"),
            Value::Text(text) => format!(" {name}={text}"),
            Value::Flag(_) => format!(" {name}"),
        });
        format!("{}{}", decoded.name, fields.collect::<String>())
    }

    #[test]
    fn commands_byte_by_byte() {
        for (cdb, wanted) in [
            (
                &[0x08, 0x1f, 0xff, 0xff, 0, 0][..],
                "READ(6) lba=2097151 blocks=256",
            ),
            (
                &[0x28, 0x18, 0, 0, 1, 0, 0, 0, 8, 0],
                "READ(10) lba=256 blocks=8 fua dpo",
            ),
            (
                &[0x8a, 0x08, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 16, 0, 0],
                "WRITE(16) lba=4294967296 blocks=16 fua",
            ),
            (
                &[0x93, 0x09, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 1, 0, 0, 0],
                "WRITE SAME(16) lba=5 blocks=256 unmap ndob",
            ),
            (
                &[0x89, 0, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 1, 0, 0],
                "COMPARE AND WRITE lba=9 blocks=1",
            ),
            (
                &[0x12, 1, 0x83, 0, 255, 0],
                "INQUIRY page=83h/identification length=255",
            ),
            (
                &[0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0],
                "READ CAPACITY(16) length=32",
            ),
            (
                &[0x5f, 5, 5, 0, 0, 0, 0, 0, 24, 0],
                "PERSISTENT RESERVE OUT action=preempt-and-abort type=write-exclusive-registrants-only",
            ),
            (
                &[0x5f, 0, 0, 0, 0, 0, 0, 0, 24, 0],
                "PERSISTENT RESERVE OUT action=register",
            ),
            (
                &[0xa8, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0],
                "READ(12) lba=1 blocks=2",
            ),
            (&[0xee], "UNKNOWN COMMAND cdb=eeh"),
            (&[], "TEST UNIT READY"),
        ] {
            assert_eq!(told(cdb), wanted);
        }
        let mut long = [0; 32];
        (long[0], long[9], long[10], long[19], long[31]) = (0x7f, 0x0b, 8, 3, 4);
        assert_eq!(told(&long), "WRITE(32) lba=3 blocks=4 fua");
    }

    #[test]
    fn keys_are_hidden_unless_asked_for() {
        let mut list = [0; 24];
        (list[7], list[15], list[20]) = (0xaa, 0xbb, 1);
        let hidden = format!("{:?}", reserve_list(&list, false));
        assert!(
            hidden.contains("(hidden)") && !hidden.contains("aa"),
            "{hidden}"
        );
        let shown = format!("{:?}", reserve_list(&list, true));
        assert!(shown.contains("00000000000000aah"), "{shown}");
        assert!(reserve_list(&list[..23], true).is_empty());
    }
}
