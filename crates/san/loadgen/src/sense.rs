//! What sense data say.

use iscsi::initiator::Completion;

/// Sense key, and additional sense code with its qualifier, of the command that the sense data came
/// with. None for deferred errors: those speak of an earlier command.
pub fn key_and_code(sense: &[u8]) -> Option<(u8, u16)> {
    let sense = scsi::client::sense(sense).filter(|sense| !sense.deferred)?;
    Some((sense.key, sense.code))
}

/// How a command ended, for people.
pub fn told(completion: &Completion) -> String {
    if completion.target_failure {
        return "the target reported a target failure".to_owned();
    }
    let status = completion.status;
    let name = match status {
        0x02 => "CHECK CONDITION",
        0x08 => "BUSY",
        0x18 => "RESERVATION CONFLICT",
        0x28 => "TASK SET FULL",
        0x40 => "TASK ABORTED",
        _ => "status",
    };
    match key_and_code(&completion.sense) {
        Some((key, code)) => {
            let [asc, ascq] = code.to_be_bytes();
            format!("{name} ({status:02x}h), sense {key:x}h/{asc:02x}h/{ascq:02x}h")
        }
        None => format!("{name} ({status:02x}h)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read_and_deferred_ones_are_not_the_commands() {
        let mut fixed = [0; 18];
        (fixed[0], fixed[2], fixed[12], fixed[13]) = (0xf0, 0x26, 0x29, 0x07);
        assert_eq!(key_and_code(&fixed), Some((6, 0x2907)));
        assert_eq!(key_and_code(&[0x72, 5, 0x24, 0]), Some((5, 0x2400)));
        fixed[0] = 0x71;
        assert_eq!(key_and_code(&fixed), None);
        assert_eq!(key_and_code(&[]), None);
    }
}
