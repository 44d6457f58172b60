//! Tests of the crate through its public interface: commands as bytes against a disk in memory.

#![expect(
    clippy::cast_possible_truncation,
    reason = "tests build CDBs from small numbers"
)]

mod alua;
mod atomic;
mod attention;
mod block;
mod bounds;
mod change;
mod copying;
mod epoch;
mod erasing;
mod errands;
mod harness;
mod hostile;
mod identity;
mod log;
mod machines;
mod matrix;
mod mode;
mod model;
mod optical;
mod reservations;
mod supported;
