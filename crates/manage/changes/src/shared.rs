//! The settings that all gateways of a group share: RBD devices, shared targets, their CHAP accounts and secrets.
//!
//! The copy in Ceph is authoritative. Each gateway caches it in its own settings document.

mod member;
mod object;
mod settings;

pub use member::Member;
pub use object::{Contents, Object};
pub use settings::Shared;

/// The Ceph settings of a host that shares settings. A single host without a peer link does not.
pub fn membership(document: &::settings::Document) -> Option<&san_config::Ceph> {
    let ceph = document.iscsi.ceph.as_ref();
    ceph.filter(|ceph| !ceph.addresses.is_empty())
}

/// Looks up a secret by its name.
pub type SecretLookup<'a> = &'a dyn Fn(&str) -> Option<String>;
