//! LUNs as copies name them.

use crate::unit::{Identity, Unit};
use crate::wire;

/// Bytes of a CSCD descriptor.
pub(super) const DESCRIPTOR: usize = 32;

/// Type code of an identification descriptor CSCD descriptor.
pub(super) const IDENTIFICATION: u8 = 0xe4;

/// Designator types: T10 vendor ID based, NAA.
const VENDOR: u8 = 1;
const NAA: u8 = 3;

/// A LUN by one of the designators that its device identification page gives. Whether the initiator has it, and
/// under which number, only its LUN map says.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Device {
    /// CODE SET: 1 binary, 2 ASCII.
    code_set: u8,
    /// ASSOCIATION and DESIGNATOR TYPE.
    kind: u8,
    designator: Vec<u8>,
}

impl Device {
    /// That of a unit itself.
    pub(super) fn of(unit: &Unit) -> Self {
        Self {
            code_set: 1,
            kind: NAA,
            designator: unit.identity.naa.to_vec(),
        }
    }

    /// From an identification descriptor CSCD descriptor.
    pub(super) fn read(descriptor: &[u8]) -> Self {
        let len = usize::from(wire::byte(descriptor, 7)).min(20);
        let designator = descriptor.get(8..).unwrap_or_default();
        Self {
            code_set: wire::byte(descriptor, 4) & 0x0f,
            kind: wire::byte(descriptor, 5) & 0x3f,
            designator: designator.get(..len).unwrap_or_default().to_vec(),
        }
    }

    /// Whether a unit is meant.
    pub fn is(&self, identity: &Identity) -> bool {
        match (self.code_set, self.kind) {
            (1, NAA) => self.designator == identity.naa,
            // Vendor identification and serial number, as the page writes them. Asked of thousands of LUNs for one copy.
            (2, VENDOR) => self.designator.split_at_checked(8).is_some_and(|own| {
                let vendor = identity.vendor.bytes().chain(std::iter::repeat(b' '));
                own.1 == identity.serial.as_bytes() && vendor.take(8).eq(own.0.iter().copied())
            }),
            _ => false,
        }
    }
}

/// An identification descriptor CSCD descriptor of a unit.
pub(super) fn descriptor(unit: &Unit) -> Vec<u8> {
    let mut out = wire::Writer::new();
    out.u8(IDENTIFICATION).u8(0).u16(0);
    out.u8(1).u8(NAA).u8(0).u8(16).bytes(&unit.identity.naa);
    out.pad_to(29).u24(unit.block_size);
    out.finish()
}
