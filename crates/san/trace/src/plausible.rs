//! Whether 48 bytes can be the header of a PDU: reserved bits are zero and fields make sense.
//!
//! Used to find the first PDU of a capture that begins in the middle. Data that happen to pass are
//! rare, and whatever they lead to soon fails.

use iscsi::pdu::{BHS_LEN, Header, NO_TAG, Opcode};

use crate::record::Direction;
use crate::wire::{be32, byte};

/// Longest data segment that is believed while searching.
const SEGMENT_MAX: u32 = 4 * 1024 * 1024;
/// Additional header segments that are believed, in bytes.
const AHS_MAX: usize = 268;

/// The way PDUs of a kind go.
pub(crate) const fn way(opcode: Opcode) -> Direction {
    if (opcode as u8) & 0x20 == 0 {
        Direction::ToTarget
    } else {
        Direction::ToInitiator
    }
}

/// Whether `bytes` begin with a header going that way. Strict: for searching.
pub(crate) fn is_header(bytes: &[u8], direction: Direction) -> bool {
    let Some(header) = bytes.first_chunk::<BHS_LEN>() else {
        return false;
    };
    let parsed = Header(*header);
    let Some(opcode) = parsed.opcode() else {
        return false;
    };
    let first = byte(header, 0);
    let immediate_fits = first & 0x40 == 0 || direction == Direction::ToTarget;
    if first & 0x80 != 0 || way(opcode) != direction || !immediate_fits {
        return false;
    }
    if parsed.data_len() > SEGMENT_MAX || parsed.ahs_len() > AHS_MAX {
        return false;
    }
    match direction {
        Direction::ToTarget => is_request(header, opcode, parsed.data_len()),
        Direction::ToInitiator => is_answer(header, opcode, parsed.data_len()),
    }
}

fn is_request(header: &[u8], opcode: Opcode, data: u32) -> bool {
    let flags = byte(header, 1);
    let reserved = byte(header, 2) | byte(header, 3);
    let itt = be32(header, 16);
    match opcode {
        Opcode::NopOut => flags == 0x80 && reserved == 0,
        Opcode::ScsiCommand => {
            let moves = be32(header, 20) == 0 || flags & 0x60 != 0;
            flags & 0x18 == 0 && flags & 7 <= 4 && reserved == 0 && itt != NO_TAG && moves
        }
        Opcode::TaskManagement => {
            flags & 0x80 != 0 && (1..=12).contains(&(flags & 0x7f)) && data == 0
        }
        Opcode::LoginRequest => {
            let stages = (flags >> 2 & 3) != 2 && (flags & 3) != 2;
            byte(header, 0) & 0x40 != 0 && flags & 0x30 == 0 && stages && data <= 65_536
        }
        Opcode::TextRequest => flags & 0x3f == 0 && reserved == 0,
        Opcode::DataOut => {
            flags & 0x7f == 0 && reserved == 0 && itt != NO_TAG && byte(header, 0) & 0x40 == 0
        }
        Opcode::LogoutRequest => flags & 0x80 != 0 && flags & 0x7f <= 2 && data == 0,
        Opcode::Snack => flags & 0x80 != 0 && flags & 0x7f <= 3 && data == 0,
        _ => false,
    }
}

fn is_answer(header: &[u8], opcode: Opcode, data: u32) -> bool {
    let flags = byte(header, 1);
    let (second, third) = (byte(header, 2), byte(header, 3));
    let is_status = |status| {
        matches!(
            status,
            0 | 0x02 | 0x04 | 0x08 | 0x10 | 0x14 | 0x18 | 0x22 | 0x28 | 0x30 | 0x40
        )
    };
    let untagged = be32(header, 16) == NO_TAG;
    match opcode {
        Opcode::NopIn => flags == 0x80 && second | third == 0,
        Opcode::ScsiResponse => {
            flags & 0x80 != 0
                && flags & 0x61 == 0
                && (second <= 1 || second >= 0x80)
                && is_status(third)
                && !untagged
        }
        Opcode::TaskManagementResponse => flags == 0x80 && third == 0 && data == 0,
        Opcode::LoginResponse => flags & 0x30 == 0 && byte(header, 36) <= 3 && data <= 65_536,
        Opcode::TextResponse => flags & 0x3f == 0 && second | third == 0,
        Opcode::DataIn => {
            let with_status = flags & 1 != 0;
            let residual = with_status || flags & 0x06 == 0;
            flags & 0x38 == 0
                && second == 0
                && residual
                && !untagged
                && (data > 0 || with_status)
                && is_status(third)
        }
        Opcode::LogoutResponse => flags == 0x80 && second <= 3 && data == 0,
        Opcode::ReadyToTransfer => {
            flags == 0x80 && second | third == 0 && data == 0 && be32(header, 44) != 0
        }
        Opcode::AsyncMessage => flags == 0x80 && second | third == 0 && untagged,
        Opcode::Reject => flags == 0x80 && untagged && data > 0,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use iscsi::pdu::{FINAL, READ, ScsiCommand, ScsiResponse};

    use super::*;

    #[test]
    fn headers_pass_and_data_do_not() {
        let command = ScsiCommand {
            flags: FINAL | READ | 1,
            edtl: 4096,
            itt: 1,
            ..Default::default()
        };
        let command = command.encode().0;
        assert!(is_header(&command, Direction::ToTarget));
        assert!(!is_header(&command, Direction::ToInitiator));
        assert!(!is_header(&command[..47], Direction::ToTarget));
        let response = ScsiResponse {
            flags: FINAL,
            status: 2,
            itt: 1,
            ..Default::default()
        };
        let response = response.encode().0;
        assert!(is_header(&response, Direction::ToInitiator));
        for fill in [0, 0xff, b'a', 0x20] {
            for direction in [Direction::ToTarget, Direction::ToInitiator] {
                assert!(!is_header(&[fill; 48], direction), "{fill:02x}");
            }
        }
        let mut rng: u32 = 1;
        let mut passed = 0;
        for _ in 0..100_000 {
            let noise: [u8; 48] = std::array::from_fn(|_| {
                rng = rng.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                rng.to_be_bytes()[0]
            });
            passed += u32::from(is_header(&noise, Direction::ToInitiator));
        }
        assert!(passed < 100, "{passed} of 100000 pass");
    }
}
