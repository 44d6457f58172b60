//! `key=value` text of login and text PDUs, with what must not be shown hidden.

use crate::limits;

/// One key, as it may be shown.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Pair {
    pub(crate) key: String,
    pub(crate) value: String,
}

/// Keys whose values are no secrets. All others are hidden: a capture may begin in the middle of a
/// CHAP response, whose rest looks like a key.
const SHOWN: &[&str] = &[
    "AuthMethod",
    "CHAP_A",
    "CHAP_I",
    "CHAP_N",
    "DataDigest",
    "DataPDUInOrder",
    "DataSequenceInOrder",
    "DefaultTime2Retain",
    "DefaultTime2Wait",
    "ErrorRecoveryLevel",
    "FirstBurstLength",
    "HeaderDigest",
    "IFMarkInt",
    "IFMarker",
    "ImmediateData",
    "InitialR2T",
    "InitiatorAlias",
    "InitiatorName",
    "InitiatorRecvDataSegmentLength",
    "MaxAHSLength",
    "MaxBurstLength",
    "MaxConnections",
    "MaxOutstandingR2T",
    "MaxOutstandingUnexpectedPDUs",
    "MaxRecvDataSegmentLength",
    "NodeArchitecture",
    "OFMarkInt",
    "OFMarker",
    "RDMAExtensions",
    "SendTargets",
    "SessionType",
    "TargetAddress",
    "TargetAlias",
    "TargetName",
    "TargetPortalGroupTag",
    "TargetRecvDataSegmentLength",
    "TaskReporting",
    "X#NodeArchitecture",
    "iSCSIProtocolLevel",
];

/// Splits a text; pieces that are no pair, and values that may be secret, are told by length only.
pub(crate) fn pairs(text: &[u8]) -> Vec<Pair> {
    let pieces = text.split(|byte| *byte == 0);
    let pieces = pieces.filter(|piece| !piece.is_empty());
    pieces.take(limits::KEYS_SHOWN_MAX).map(pair).collect()
}

fn pair(piece: &[u8]) -> Pair {
    let hidden = |key: &str| Pair {
        key: key.to_owned(),
        value: "(hidden)".to_owned(),
    };
    let at = piece.iter().position(|byte| *byte == b'=');
    let parts = at.and_then(|at| piece.split_at_checked(at));
    let Some((key, value)) = parts else {
        return hidden("?");
    };
    match str::from_utf8(key) {
        Ok("CHAP_R") => hidden("CHAP_R"),
        Ok("CHAP_C") => hidden("CHAP_C"),
        Ok(key) if SHOWN.contains(&key) => Pair {
            key: key.to_owned(),
            value: printable(value.get(1..).unwrap_or_default()),
        },
        _ => hidden("?"),
    }
}

/// Nothing that moves a cursor, and not for ever.
fn printable(value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    let clean = |c: char| if c.is_control() { '?' } else { c };
    text.chars()
        .take(limits::VALUE_CHARS_MAX)
        .map(clean)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(text: &[u8]) -> String {
        let pairs = pairs(text);
        let pairs = pairs
            .iter()
            .map(|pair| format!("{}={}", pair.key, pair.value));
        pairs.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn secrets_never_come_out() {
        let text = b"CHAP_N=me\0CHAP_R=0xdeadbeef\0CHAP_C=0bAAAA==\0CHAP_I=7\0";
        assert_eq!(
            told(text),
            "CHAP_N=me CHAP_R=(hidden) CHAP_C=(hidden) CHAP_I=7"
        );
        // What is left of a response that began before the capture, or in the PDU before.
        for rest in [
            &b"adbeef\0"[..],
            b"QUJD==\0",
            b"chap_r=0x1\0",
            b"CHAP_R =0x1\0",
            b"\xff=1\0",
        ] {
            assert!(told(rest).ends_with("=(hidden)"), "{}", told(rest));
        }
    }

    #[test]
    fn values_do_not_move_the_cursor_and_end() {
        assert_eq!(told(b"InitiatorName=a\x1b[2J\0"), "InitiatorName=a?[2J");
        let long = [b"TargetAlias=".to_vec(), vec![b'x'; 1000]].concat();
        assert_eq!(
            told(&long).len(),
            "TargetAlias=".len() + limits::VALUE_CHARS_MAX
        );
        assert!(SHOWN.is_sorted());
    }
}
