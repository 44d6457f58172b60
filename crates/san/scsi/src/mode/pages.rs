//! The pages themselves.

use super::{Saved, Values};
use crate::log;
use crate::unit::{Kind, Unit};
use crate::wire::{self, Writer};

/// PS: the page can be saved.
const SAVABLE: u8 = 0x80;

/// SPF: the page has a subpage code.
const SUBPAGE: u8 = 0x40;

/// All pages.
const ALL: u8 = 0x3f;

/// All subpages.
const ALL_SUBPAGES: u8 = 0xff;

/// SWP, in byte 4 of the control page.
pub(super) const SWP: u8 = 0x08;

/// D_SENSE, in byte 2 of the control page.
pub(super) const D_SENSE: u8 = 0x04;

/// WCE, in byte 2 of the caching page.
pub(super) const WCE: u8 = 0x04;

/// A page: its code and subpage code, its length with the header, and what it says. The writer that it gets holds
/// the header already; what it does not write is zero.
type Page = (u8, u8, usize, fn(&mut Writer, &Unit, Values));

/// Ascending.
const DISK: &[Page] = &[
    (0x01, 0, 12, error_recovery),
    (0x02, 0, 16, nothing),
    (0x03, 0, 24, format),
    (0x04, 0, 24, geometry),
    (0x07, 0, 12, nothing),
    (0x08, 0, 20, caching),
    (0x0a, 0, 12, control),
    (0x0a, 0x01, 32, control_extension),
    (0x1a, 0, 40, nothing),
    (0x1c, 0, 12, exceptions),
    (0x1c, 0x02, 24, provisioning),
];
const OPTICAL: &[Page] = &[
    (0x01, 0, 12, nothing),
    (0x0a, 0, 12, control),
    (0x0d, 0, 8, audio_units),
    (0x0e, 0, 16, audio_control),
    (0x1a, 0, 12, nothing),
    (0x1d, 0, 10, nothing),
    (0x2a, 0, 22, capabilities),
];

/// The pages that a page and subpage code ask for, one after another; `None` when there are none such.
pub(super) fn find(unit: &Unit, code: u8, subpage: u8, values: Values) -> Option<Vec<u8>> {
    let list = match unit.kind {
        Kind::Disk => DISK,
        Kind::Optical => OPTICAL,
    };
    let wanted = |(c, s, ..): &&Page| match (code, subpage) {
        (ALL, 0) => *s == 0,
        (ALL, ALL_SUBPAGES) => true,
        (code, ALL_SUBPAGES) => *c == code,
        (code, subpage) => (*c, *s) == (code, subpage),
    };
    let mut out = Writer::new();
    for each in list.iter().filter(wanted) {
        out.bytes(&page(unit, each, values));
    }
    match out.len() {
        0 => None,
        _ => Some(out.finish()),
    }
}

fn page(unit: &Unit, (code, subpage, len, write): &Page, values: Values) -> Vec<u8> {
    let mut out = Writer::new();
    let savable = match (code, subpage) {
        (0x0a, 0) => SAVABLE,
        (0x08, 0) if unit.volatile_cache => SAVABLE,
        _ => 0,
    };
    let after = |header: usize| len.saturating_sub(header);
    if *subpage == 0 {
        out.u8(savable | code).u8(wire::len8(after(2)));
    } else {
        out.u8(SUBPAGE | code).u8(*subpage);
        out.u16(wire::len16(after(4)));
    }
    // Of most pages nothing can be changed: their mask is all zeros.
    let has_mask = matches!((code, subpage), (0x08 | 0x0a, 0));
    if values != Values::Changeable || has_mask {
        write(&mut out, unit, values);
    }
    out.pad_to(*len);
    out.finish()
}

const fn nothing(_: &mut Writer, _: &Unit, _: Values) {}

/// 01h: AWRE and ARRE; a bad block finds another place beneath us, or it is told.
fn error_recovery(out: &mut Writer, _: &Unit, _: Values) {
    out.u8(0xc0);
}

/// Geometry that disks of no geometry have told since the PC: hosts of old lay out partitions by it.
const HEADS: u8 = 255;
const SECTORS: u16 = 63;

/// 03h: sectors of a track, and their length; interleave 1; hard sectors.
fn format(out: &mut Writer, unit: &Unit, _: Values) {
    let size = u16::try_from(unit.block_size).unwrap_or(u16::MAX);
    let removable = if unit.removable { 0x20 } else { 0 };
    out.u64(0).u16(SECTORS).u16(size).u16(1);
    out.u32(0).u8(0x40 | removable);
}

/// 04h: cylinders and heads; what turns, and what does not.
fn geometry(out: &mut Writer, unit: &Unit, _: Values) {
    let cylinder = u64::from(HEADS).saturating_mul(u64::from(SECTORS));
    let cylinders = unit.blocks.div_ceil(cylinder.max(1)).min(0xff_ffff);
    out.u24(u32::try_from(cylinders).unwrap_or(0)).u8(HEADS);
    out.pad_to(20).u16(if unit.rotational { 0 } else { 1 });
}

/// 08h: WCE.
fn caching(out: &mut Writer, unit: &Unit, values: Values) {
    let on = match values {
        Values::Changeable | Values::Default => true,
        Values::Current => !unit.mode.write_through,
        Values::Saved => !unit.mode.saved.write_through,
    };
    out.u8(if on && unit.volatile_cache { WCE } else { 0 });
}

/// 0Ah: one task set for all nexuses, GLTSD, no busy timeout limit; SWP and D_SENSE. QUEUE ALGORITHM MODIFIER 1: SIMPLE
/// tasks run in whatever order, while that of ORDERED and HEAD OF QUEUE ones is kept.
fn control(out: &mut Writer, unit: &Unit, values: Values) {
    let disk = unit.kind == Kind::Disk;
    let set = match values {
        Values::Current => unit.mode.current(),
        Values::Saved => unit.mode.saved,
        Values::Default => Saved::default(),
        Values::Changeable => Saved {
            write_protect: disk,
            descriptor_sense: true,
            write_through: false,
        },
    };
    let flag = |set: bool, bit: u8| if set { bit } else { 0 };
    let (fixed, order, busy) = match values {
        Values::Changeable => (0, 0, 0),
        _ => (0x02, 0x10, 0xffff),
    };
    out.u8(fixed | flag(set.descriptor_sense, D_SENSE))
        .u8(order)
        .u8(flag(set.write_protect, SWP))
        .u8(0)
        .u16(0)
        .u16(busy)
        .u16(0);
}

/// 0Ah/01h: IALUAE, for portal groups change their states by themselves, as far as initiators can see.
fn control_extension(out: &mut Writer, _: &Unit, _: Values) {
    out.u8(0x01);
}

/// 1Ch: DEXCPT: no informational exceptions are reported.
fn exceptions(out: &mut Writer, _: &Unit, _: Values) {
    out.u8(0x08);
}

/// 1Ch/02h: one threshold, on the space that is available. It is the operator's, whose space it is.
fn provisioning(out: &mut Writer, unit: &Unit, _: Values) {
    out.pad_to(16);
    let known = log::provisioning(unit).is_some();
    if known && unit.space_threshold > 0 {
        // Enabled; a soft threshold; reached when there is less.
        out.u8(0x80 | 0x02).u8(0x01).u16(0);
        out.u32(log::threshold_sets(unit.space_threshold));
    }
}

/// 0Dh: seconds of a minute, frames of a second.
fn audio_units(out: &mut Writer, _: &Unit, _: Values) {
    out.u16(0).u16(60).u16(75);
}

/// 0Eh: IMMED; nothing is played.
fn audio_control(out: &mut Writer, _: &Unit, _: Values) {
    out.u8(0x04);
}

/// Kilobytes a second that the drive claims: 40 times the speed of an audio disc.
pub(crate) const SPEED: u16 = 7056;

/// 2Ah: what the drive reads (CD-R, CD-RW, DVD-ROM, DVD-R; mode 2; sessions), a tray that ejects and
/// locks, its speed.
fn capabilities(out: &mut Writer, unit: &Unit, _: Values) {
    let locked = if unit.prevented.is_empty() { 0 } else { 0x02 };
    out.u8(0x1b)
        .u8(0)
        .u8(0x70)
        .u8(0)
        .u8(0x20 | 0x08 | 0x01 | locked)
        .u8(0)
        .u16(SPEED)
        .u16(0)
        .u16(512)
        .u16(SPEED);
}
