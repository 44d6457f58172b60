//! Persistent reservations as an initiator asks for them.

use super::answers::{BadAnswer, bad};
use crate::reservation::{InitiatorPort, Key, Type, parse_transport_id};
use crate::wire;

/// Service actions of PERSISTENT RESERVE IN.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum ReadAction {
    /// READ KEYS
    Keys = 0,
    /// READ RESERVATION
    Reservation = 1,
    /// REPORT CAPABILITIES
    Capabilities = 2,
    /// READ FULL STATUS
    FullStatus = 3,
}

/// Service actions of PERSISTENT RESERVE OUT that take the basic parameter list.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum OutAction {
    /// REGISTER
    Register = 0,
    /// RESERVE
    Reserve = 1,
    /// RELEASE
    Release = 2,
    /// CLEAR
    Clear = 3,
    /// PREEMPT
    Preempt = 4,
    /// PREEMPT AND ABORT
    PreemptAndAbort = 5,
    /// REGISTER AND IGNORE EXISTING KEY
    RegisterAndIgnore = 6,
}

/// The basic parameter list: our key, the key of the service action, and whether registrations
/// survive loss of power.
#[must_use]
pub fn out_list(key: Key, action_key: Key, aptpl: bool) -> [u8; 24] {
    let mut list = [0; 24];
    let bytes = key
        .0
        .to_be_bytes()
        .into_iter()
        .chain(action_key.0.to_be_bytes());
    for (to, from) in list.iter_mut().zip(bytes) {
        *to = from;
    }
    if let Some(flags) = list.get_mut(20) {
        *flags = u8::from(aptpl);
    }
    list
}

/// Registered keys.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Keys {
    /// PRGENERATION.
    pub generation: u32,
    /// One for each registered nexus.
    pub keys: Vec<Key>,
}

/// The list behind PRGENERATION and ADDITIONAL LENGTH; all of it has to be there.
fn list<'a>(data: &'a [u8], command: &'static str) -> Result<(u32, &'a [u8]), BadAnswer> {
    let rest = data
        .get(8..)
        .ok_or_else(|| bad(command, "shorter than 8 bytes"))?;
    let list = rest
        .get(..wire::index(wire::be32(data, 4)))
        .ok_or_else(|| bad(command, "the list is longer than the data returned"))?;
    Ok((wire::be32(data, 0), list))
}

/// Bytes that an answer would have in all, as its header says: for asking again with room.
#[must_use]
pub fn wanted(data: &[u8]) -> u32 {
    wire::be32(data, 4).saturating_add(8)
}

/// Reads the answer to READ KEYS.
///
/// # Errors
/// Cut short.
pub fn keys(data: &[u8]) -> Result<Keys, BadAnswer> {
    let (generation, list) = list(data, "READ KEYS")?;
    let keys = list
        .as_chunks::<8>()
        .0
        .iter()
        .map(|key| Key(wire::be64(key, 0)))
        .collect();
    Ok(Keys { generation, keys })
}

/// Who holds the reservation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Holder {
    /// PRGENERATION.
    pub generation: u32,
    /// The holder's key, zero under an all-registrants type, and the type; `None`: not reserved.
    pub reservation: Option<(Key, Type)>,
}

/// Reads the answer to READ RESERVATION.
///
/// # Errors
/// Cut short, or a type without meaning.
pub fn reservation(data: &[u8]) -> Result<Holder, BadAnswer> {
    let command = "READ RESERVATION";
    let (generation, list) = list(data, command)?;
    let reservation = if list.is_empty() {
        None
    } else if list.len() < 16 {
        return Err(bad(command, "truncated descriptor"));
    } else {
        let kind = Type::from_code(wire::byte(list, 13) & 0x0f)
            .ok_or_else(|| bad(command, "unknown reservation type"))?;
        Some((Key(wire::be64(list, 0)), kind))
    };
    Ok(Holder {
        generation,
        reservation,
    })
}

/// What a unit can do with persistent reservations.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Capabilities {
    /// PTPL_C: registrations can survive loss of power.
    pub persist: bool,
    /// PTPL_A: and do so now.
    pub persisting: bool,
    /// ATP_C: ALL_TG_PT is taken.
    pub all_ports: bool,
    /// SIP_C: SPEC_I_PT is taken.
    pub specify_initiators: bool,
    /// Bits of PERSISTENT RESERVATION TYPE MASK as one number; 0 where it is not said.
    pub types: u16,
}

/// Reads the answer to REPORT CAPABILITIES.
///
/// # Errors
/// Shorter than 8 bytes.
pub fn report_capabilities(data: &[u8]) -> Result<Capabilities, BadAnswer> {
    if data.len() < 8 {
        return Err(bad("REPORT CAPABILITIES", "shorter than 8 bytes"));
    }
    let (first, second) = (wire::byte(data, 2), wire::byte(data, 3));
    let types = if second & 0x80 != 0 {
        wire::be16(data, 4)
    } else {
        0
    };
    Ok(Capabilities {
        persist: first & 0x01 != 0,
        persisting: second & 0x01 != 0,
        all_ports: first & 0x04 != 0,
        specify_initiators: first & 0x08 != 0,
        types,
    })
}

/// One registration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Registrant {
    /// Its key.
    pub key: Key,
    /// The initiator port, or the initiator; `None` where it is one of another transport.
    pub port: Option<InitiatorPort>,
    /// RELATIVE TARGET PORT IDENTIFIER; `None` with ALL_TG_PT.
    pub target_port: Option<u16>,
    /// The reservation that it holds.
    pub holds: Option<Type>,
}

/// What READ KEYS and READ RESERVATION tell together, of a unit that does not do READ FULL STATUS: no
/// nexus is named.
#[must_use]
pub fn registrants(keys: &[Key], reservation: Option<(Key, Type)>) -> Vec<Registrant> {
    let registrant = |key: &Key| Registrant {
        key: *key,
        port: None,
        target_port: None,
        // Under the types where every registrant holds, no key is told.
        holds: reservation
            .filter(|(holder, _)| holder == key || *holder == Key::ZERO)
            .map(|(_, kind)| kind),
    };
    keys.iter().map(registrant).collect()
}

/// Reads the answer to READ FULL STATUS: PRGENERATION and the registrations.
///
/// # Errors
/// Cut short.
pub fn full_status(data: &[u8]) -> Result<(u32, Vec<Registrant>), BadAnswer> {
    let command = "READ FULL STATUS";
    let (generation, mut list) = list(data, command)?;
    let mut registrants = Vec::new();
    while !list.is_empty() {
        let end = wire::index(wire::be32(list, 20)).saturating_add(24);
        if list.len() < 24 || list.len() < end {
            return Err(bad(command, "truncated descriptor"));
        }
        let flags = wire::byte(list, 12);
        let holds = Type::from_code(wire::byte(list, 13) & 0x0f).filter(|_| flags & 1 != 0);
        registrants.push(Registrant {
            key: Key(wire::be64(list, 0)),
            port: parse_transport_id(list.get(..end).unwrap_or_default(), 24),
            target_port: (flags & 2 == 0).then(|| wire::be16(list, 18)),
            holds,
        });
        list = list.get(end..).unwrap_or_default();
    }
    Ok((generation, registrants))
}
