//! The real binaries together: `sanctumd` on a temporary data directory, driven by `sanctum`.

mod branch;
mod branch_told;
mod cluster;
mod completion;
mod encodings;
mod fake;
mod faults;
mod harness;
mod lun_create;
mod names;
mod nouns;
mod paths;
mod peers;
mod policy;
mod secrets;
mod setup;
mod tasks;
mod vm;
