//! The keys of devices, and their errors as the service reports them.

use disk::{DeviceError, Key};
use lun::DeviceKey;

use crate::config::Device;
use crate::provision::Fault;
use crate::secrets::Secrets;

/// Looks up a device's key.
pub(crate) fn key_of(device: &Device, secrets: &Secrets) -> DeviceKey {
    let Some(name) = &device.encryption else {
        return Ok(None);
    };
    // What stands there may be the key itself by mistake: it is never repeated.
    let secret = secrets.get(name).ok_or(
        "the encryption key named in the settings is missing from the secrets store; restore the key",
    )?;
    let key = Key::from_text(secret);
    key.map(Some).map_err(|error| {
        format!(
            "the encryption key named in the settings is invalid ({error}); restore the correct key"
        )
    })
}

/// What is wrong, for programs.
pub(crate) fn fault(error: &DeviceError) -> Fault {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    match error {
        DeviceError::NoSpace { .. } => Fault::NoSpace,
        DeviceError::Missing { .. } => Fault::Missing,
        DeviceError::Locked { .. } => Fault::InUse,
        DeviceError::Beside(disk::BesideError::Save { source, .. })
            if matches!(source.kind(), StorageFull | QuotaExceeded) =>
        {
            Fault::NoSpace
        }
        _ => Fault::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Backing;

    #[test]
    fn a_key_in_the_place_of_its_name_is_not_repeated() {
        let (size, block_size) = (1 << 20, 512);
        let mut device = Device::new("a", Backing::Ram { size, block_size });
        let key = Key::generate().unwrap().to_text();
        device.encryption = Some(key.to_string());
        let reason = key_of(&device, &Secrets::new()).unwrap_err();
        assert!(
            reason.contains("missing from the secrets store"),
            "no reason"
        );
        assert!(!reason.contains(key.as_str()), "the key is told");
    }
}
