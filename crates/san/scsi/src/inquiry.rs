//! INQUIRY: who this is. Vital product data pages are in [`vpd`].

mod vpd;

use crate::alua;
use crate::attention::NexusState;
use crate::command::Response;
use crate::job::Job;
use crate::nexus::Nexus;
use crate::opcodes::{Begun, Start};
use crate::unit::{Identity, Kind, Unit};
use crate::wire::{self, Cdb, Writer};

/// Bytes of standard INQUIRY data: up to the last version descriptor and the reserved bytes behind.
const STANDARD: usize = 96;

/// The VERSION field and the version descriptor of SPC-4, and of SPC-3 for hosts that want nothing newer.
const SPC_4: (u8, u16) = (0x06, 0x0460);
const SPC_3: (u8, u16) = (0x05, 0x0300);

/// Version descriptors (no version claimed) of SAM-5 and iSCSI.
const VERSIONS: [u16; 2] = [0x00a0, 0x0960];

const fn spc(identity: &Identity) -> (u8, u16) {
    if identity.spc3 { SPC_3 } else { SPC_4 }
}

/// Version descriptor of SBC-3.
const SBC_3: u16 = 0x04c0;

/// Version descriptor of MMC-6.
const MMC_6: u16 = 0x04e0;

pub(crate) fn begin(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    let allocation = u32::from(cdb.u16(3));
    let page = cdb.u8(2);
    // CMDDT is obsolete.
    if cdb.bit(1, 0x02) {
        return Err(Response::invalid_cdb(1, Some(1)));
    }
    let bytes = match (cdb.bit(1, 0x01), page) {
        (true, page) => vpd::page(start.unit, start.command.nexus, page),
        (false, 0) => Some(standard(start.unit, start.command.nexus)),
        (false, _) => None,
    };
    match bytes {
        Some(bytes) => Ok(Job::data(bytes, allocation)),
        None => Err(Response::invalid_cdb(2, Some(7))),
    }
}

/// The device type, and in PERIPHERAL QUALIFIER whether it can be had through the port of this nexus.
fn peripheral(unit: &Unit, nexus: &Nexus) -> u8 {
    let device = match unit.kind {
        Kind::Disk => 0x00,
        Kind::Optical => 0x05,
    };
    match alua::is_connected(unit, nexus.port) {
        true => device,
        false => 0x20 | device,
    }
}

fn standard(unit: &Unit, nexus: &Nexus) -> Vec<u8> {
    let standard = match unit.kind {
        Kind::Disk => SBC_3,
        Kind::Optical => MMC_6,
    };
    let mut out = Writer::new();
    out.u8(peripheral(unit, nexus))
        .u8(if unit.removable { 0x80 } else { 0 });
    common(&mut out, &unit.identity, unit.lets_set_paths());
    if unit.kind == Kind::Disk {
        // 3PC: third-party copy.
        out.or_u8(5, 0x08);
    }
    for version in VERSIONS {
        out.u16(version);
    }
    out.u16(spc(&unit.identity).1)
        .u16(standard)
        .pad_to(STANDARD);
    out.finish()
}

/// From byte 2 to the version descriptors.
fn common(out: &mut Writer, identity: &Identity, explicit: bool) {
    let multiport = if identity.ports.len() > 1 { 0x10 } else { 0 };
    // HISUP and response data format 2; TPGS, implicit or both; MULTIP; CMDQUE.
    out.u8(spc(identity).0)
        .u8(0x12)
        .u8(wire::len8(STANDARD.saturating_sub(5)))
        .u8(if explicit { 0x30 } else { 0x10 })
        .u8(multiport)
        .u8(0x02)
        .ascii(&identity.vendor, 8)
        .ascii(&identity.product, 16)
        .ascii(&identity.revision, 4)
        .pad_to(58);
}

/// Standard data for a LUN that is not there: qualifier 011b, no device type.
pub(crate) fn absent(cdb: &Cdb) -> Response {
    if cdb.bit(1, 0x03) || cdb.u8(2) != 0 {
        return Response::invalid_cdb(2, Some(7));
    }
    let nobody = Identity::new(Kind::Disk, "", [0; 16], "");
    let mut out = Writer::new();
    out.u8(0x7f).u8(0);
    common(&mut out, &nobody, false);
    out.pad_to(STANDARD);
    Response::data(out.finish(), u32::from(cdb.u16(3)))
}

/// The target port's SCSI name string.
fn port_name(identity: &Identity, port: u16) -> String {
    format!("{},t,0x{port:04x}", identity.target)
}
