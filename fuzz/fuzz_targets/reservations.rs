//! libFuzzer's way into the reference model of persistent reservations, which lies with the tests of `scsi`.
#![no_main]
#![allow(
    dead_code,
    unused_imports,
    reason = "the tests beside it are not built here"
)]

#[path = "../../crates/san/scsi/tests/it/errands.rs"]
mod errands;
#[path = "../../crates/san/scsi/tests/it/harness.rs"]
mod harness;
#[path = "../../crates/san/scsi/tests/it/model.rs"]
mod model;

libfuzzer_sys::fuzz_target!(|data: &[u8]| model::play(data));
