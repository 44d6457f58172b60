//! Who has reserved a unit, in words, and whether that forbids this host to write.

use scsi::client::Registrant;

use crate::disks::Known;

/// The reservations of a unit, as they were told last.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Reserved {
    keys: Vec<String>,
    holder: Option<String>,
    by_other: bool,
}

impl Reserved {
    /// `initiator` is this host's name.
    pub(crate) fn of(registrants: &[Registrant], initiator: &str) -> Self {
        let own =
            |port: Option<&str>| port.is_some_and(|name| name.eq_ignore_ascii_case(initiator));
        let mut reserved = Self::default();
        let (mut ours, mut held, mut shared) = (false, false, false);
        for registrant in registrants {
            let port = registrant.port.as_ref().map(|port| port.name.as_str());
            reserved.keys.push(format!("{:#018x}", registrant.key.0));
            ours |= own(port);
            if let Some(kind) = registrant.holds {
                held |= own(port);
                // The types for registrants, and for all registrants.
                shared |= kind as u8 > 3;
                let who = port.unwrap_or("an unidentified initiator");
                reserved.holder = Some(format!("{who} ({kind:?})"));
            }
        }
        reserved.by_other = reserved.holder.is_some() && !held && !(shared && ours);
        reserved
    }

    /// Tells it with the unit.
    pub(crate) fn put(&self, unit: &mut Known) {
        unit.keys.clone_from(&self.keys);
        unit.holder.clone_from(&self.holder);
        unit.reserved_by_other = self.by_other;
    }
}

#[cfg(test)]
mod tests {
    use scsi::reservation::{InitiatorPort, Key, Type};

    use super::*;

    fn registrant(name: Option<&str>, holds: Option<Type>) -> Registrant {
        let port = name.map(|name| InitiatorPort {
            name: name.to_owned(),
            isid: None,
        });
        Registrant {
            key: Key(7),
            port,
            target_port: None,
            holds,
        }
    }

    #[test]
    fn whether_we_may_write() {
        let by_other = |list: &[Registrant]| Reserved::of(list, "iqn.a:US").by_other;
        let (us, them) = (Some("iqn.a:us"), Some("iqn.a:them"));
        let alone = Some(Type::WriteExclusive);
        let together = Some(Type::WriteExclusiveRegistrantsOnly);
        assert!(!by_other(&[registrant(them, None)]));
        assert!(by_other(&[registrant(them, alone), registrant(us, None)]));
        assert!(!by_other(&[registrant(us, alone)]));
        assert!(by_other(&[registrant(them, together)]));
        assert!(!by_other(&[
            registrant(them, together),
            registrant(us, None)
        ]));
        assert!(
            by_other(&[registrant(None, alone)]),
            "nobody says that it is us"
        );
    }
}
