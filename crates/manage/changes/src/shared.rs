//! The settings that all gateways of a group share: RBD devices, shared targets, their CHAP accounts and secrets, and
//! the schedules and repositories of those devices.
//!
//! The copy in Ceph is authoritative. Each gateway caches it in its own settings document.

mod cipher;
mod jobs;
mod keyring;
mod member;
mod object;
mod settings;
mod view;

pub(crate) use cipher::{public_key, random_secret};
pub(crate) use jobs::LocalJobs;
pub use jobs::SharedSchedule;
pub(crate) use keyring::ImageKey;
pub use member::Member;
pub use object::{Contents, Credentials, Object, Records, State};
pub use settings::Shared;
pub use view::View;

/// The name of the secret that holds this gateway's private key.
pub fn private_key_name(ceph: &san_config::Ceph) -> String {
    format!("{}.private-key", ceph.secret)
}

/// The Ceph settings of a host that shares settings. A single host without a peer link does not.
pub fn membership(document: &::settings::Document) -> Option<&san_config::Ceph> {
    let ceph = document.iscsi.ceph.as_ref();
    ceph.filter(|ceph| !ceph.addresses.is_empty())
}

/// Looks up a secret by its name.
pub type SecretLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn outdated() -> api::Problem {
    api::Problem::new(
        api::Code::GenerationConflict,
        "cannot change the shared settings: this gateway has not applied their newest version",
    )
    .next("try again; if the error persists, `sanctum health` shows the cause. Nothing was changed")
}
