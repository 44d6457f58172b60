//! The initiator's half: CDBs that ask, and answers read.
//!
//! What a target says is not trusted: every answer may be short, long or senseless, and is read into
//! a checked value or refused with [`BadAnswer`].

mod answers;
mod cdb;
mod identity;
mod reserved;

pub use answers::{
    BadAnswer, BlockLimits, Capacity, GroupState, Inquiry, PortGroup, Run, SenseInfo, block_limits,
    capacity, inquiry, lba_status, luns, port_groups, sense, serial, thin, write_cache,
};
pub use cdb::{
    compare_and_write, get_lba_status, inquiry_page, inquiry_standard, mode_caching, read,
    read_capacity, report_luns, report_port_groups, reserve_in, reserve_out, synchronize_cache,
    test_unit_ready, unmap, unmap_list, write, write_same,
};
pub use identity::{Identification, identification};
pub use reserved::{
    Capabilities, Holder, Keys, OutAction, ReadAction, Registrant, full_status, keys, out_list,
    registrants, report_capabilities, reservation, wanted,
};
