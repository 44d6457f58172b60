//! The check functions. They do no I/O and read no clock.

pub(crate) mod cluster;
pub(crate) mod devices;
pub(crate) mod gateways;
pub(crate) mod host;
pub(crate) mod protection;
