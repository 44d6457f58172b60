//! The engines from outside: against each other, and against peers that break the rules.

mod bounds;
mod common;
mod connections;
mod full_feature;
mod login;
mod lossy;
mod pair;
mod robust;
