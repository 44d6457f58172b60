//! The initiator service against our own target in this process, through a relay that can go silent.

mod fixture;
mod paths;
mod units;
