//! Generates iSCSI names for this host.

/// A new name for this host's initiator.
pub fn initiator_name(host: &str) -> String {
    let host = host.to_lowercase().replace('_', "-");
    format!("iqn.2026-11.local.sanctum:host.{host}-{}", random_suffix())
}

/// A new name for this host's first target.
pub fn target_name(host: &str) -> String {
    format!("iqn.2026-11.local.sanctum:{host}-{}", random_suffix())
}

/// Four hexadecimal digits that distinguish two data directories on one host, or two hosts with the same name.
fn random_suffix() -> String {
    let mut bytes = [0; 2];
    // If the kernel provides no random bytes, the suffix is 0000.
    let _ = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty());
    format!("{:04x}", u16::from_be_bytes(bytes))
}
