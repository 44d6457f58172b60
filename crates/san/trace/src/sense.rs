//! Sense data, in both formats.

use crate::names;
use crate::record::{Fields, Value};
use crate::wire::{be16, be32, be64, byte};

/// Key, code and what comes with them.
pub(crate) fn decode(sense: &[u8]) -> Fields {
    let response = byte(sense, 0) & 0x7f;
    let (key, code) = match response {
        0x70 | 0x71 => (byte(sense, 2) & 0x0f, be16(sense, 12)),
        0x72 | 0x73 => (byte(sense, 1) & 0x0f, be16(sense, 2)),
        _ => return vec![("sense", Value::Text(format!("format {response:02x}h")))],
    };
    let [asc, ascq] = code.to_be_bytes();
    let name = names::sense_code(code).unwrap_or("?");
    let key = names::sense_key(key);
    let mut fields = vec![(
        "sense",
        Value::Text(format!("{key} {asc:02x}h/{ascq:02x}h \"{name}\"")),
    )];
    if response & 1 != 0 {
        fields.push(("deferred", Value::Flag(true)));
    }
    let fixed = response & 2 == 0;
    if fixed && byte(sense, 0) & 0x80 != 0 {
        fields.push(("information", Value::Number(be32(sense, 3).into())));
    }
    if fixed {
        fields.extend(pointer(sense.get(15..18).unwrap_or_default()));
    } else {
        fields.extend(descriptors(sense.get(8..).unwrap_or_default()));
    }
    fields
}

/// Which byte (and bit) of the CDB or the parameter list is wrong.
fn pointer(specific: &[u8]) -> Option<(&'static str, Value)> {
    let bits = byte(specific, 0);
    if bits & 0x80 == 0 {
        return None;
    }
    let place = if bits & 0x40 != 0 { "cdb" } else { "list" };
    let at = be16(specific, 1);
    let bit = if bits & 0x08 != 0 {
        format!(" bit {}", bits & 7)
    } else {
        String::new()
    };
    Some(("field", Value::Text(format!("{place} byte {at}{bit}"))))
}

fn descriptors(mut rest: &[u8]) -> Fields {
    let mut fields = Vec::new();
    while rest.len() >= 2 {
        let len = usize::from(byte(rest, 1)).saturating_add(2);
        match byte(rest, 0) {
            0x00 if len == 12 => fields.push(("information", Value::Number(be64(rest, 4)))),
            0x02 if len == 8 => {
                fields.extend(pointer(rest.get(4..7).unwrap_or_default()));
            }
            _ => {}
        }
        rest = rest.get(len..).unwrap_or_default();
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_and_descriptor() {
        let mut fixed = [0; 18];
        (fixed[0], fixed[2], fixed[6], fixed[7]) = (0xf0, 0x05, 9, 10);
        (fixed[12], fixed[15], fixed[17]) = (0x24, 0xcb, 2);
        let told = format!("{:?}", decode(&fixed));
        assert!(
            told.contains("ILLEGAL-REQUEST 24h/00h \\\"invalid field in CDB\\\""),
            "{told}"
        );
        assert!(told.contains("information\", Number(9)"), "{told}");
        assert!(told.contains("cdb byte 2 bit 3"), "{told}");
        let mut other = vec![0x73, 6, 0x2a, 0x05, 0, 0, 0, 12, 0, 10, 0x80, 0];
        other.extend(7_u64.to_be_bytes());
        let told = format!("{:?}", decode(&other));
        assert!(told.contains("registrations preempted"), "{told}");
        assert!(
            told.contains("deferred") && told.contains("Number(7)"),
            "{told}"
        );
        assert!(format!("{:?}", decode(&[])).contains("format 00h"));
    }
}
