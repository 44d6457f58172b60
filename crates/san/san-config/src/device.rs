//! Settings of a device, their defaults and their checks.

use std::collections::HashMap;
use std::fmt;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backing::{Backing, CacheMode};
use crate::defaults::{is_default, is_yes, yes};
use crate::identity::Naa;
use crate::limits;
use crate::validate::{ConfigError, fail, no_longer};

/// A device: the storage behind a LUN.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Device {
    /// Device name, 1 to 64 bytes. It must not contain `/` or start with `.`.
    pub name: String,
    /// Type and location of the backing storage.
    #[serde(flatten)]
    pub backing: Backing,
    /// Cache mode. It can be changed online. Default: `none`.
    #[serde(default)]
    pub cache: CacheMode,
    /// Maximum unflushed data in write-back mode, in bytes: 32 MiB to 64 GiB. Writes are throttled from half of this
    /// limit. Default: 256 MiB.
    #[serde(
        default = "Device::default_cache_limit",
        skip_serializing_if = "Device::is_default_cache_limit"
    )]
    #[serde(deserialize_with = "user_text::de::size")]
    pub cache_limit: u64,
    /// Report a removable medium (RMB), which can be ejected and loaded. Default: false.
    #[serde(default)]
    pub removable: bool,
    /// Run several I/O operations concurrently. If false, operations run one at a time. Default: true.
    #[serde(default = "yes")]
    pub asynchronous: bool,
    /// Maximum concurrent I/O operations in asynchronous mode, 1 to 1024. Further commands are queued, and get TASK SET
    /// FULL when the queue is full. Default: 128.
    #[serde(default = "Device::default_depth")]
    pub queue_depth: u16,
    /// Report the physical block size if it is larger than the logical block size. Some hypervisors reject such disks.
    /// Default: true.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub physical_blocks: bool,
    /// Name of the secret that holds the key for encryption at rest. Each device needs its own key. Default: no
    /// encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<String>,
    /// Whether persistent reservations belong to an initiator port (`port`) or to an initiator name (`initiator`).
    /// Default: `port`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reservations_by: ReservationsBy,
    /// Report SPC-3 instead of SPC-4, for old hosts that reject newer versions. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spc3: bool,
    /// For a thin image: warn initiators and record an event when its file system has fewer free bytes than this.
    /// Default: 0, which disables the warning.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(deserialize_with = "user_text::de::size")]
    pub space_threshold: u64,
    /// Serve an existing image file as a raw disk even if it looks like qcow2, VHDX or another format. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force_raw: bool,
    /// Unit serial number, 1 to 64 printable ASCII characters. Set it to keep the identity of a disk migrated from
    /// another target. Default: generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// NAA identifier, 32 hexadecimal digits that begin with 6. Set it to keep the identity of a disk migrated from
    /// another target. Default: generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub naa: Option<Naa>,
}

/// What identifies the holder of a persistent reservation.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReservationsBy {
    /// The initiator port (initiator name and ISID), as the SCSI standard specifies.
    #[default]
    Port,
    /// The initiator name alone, for hosts that use a different ISID at each login.
    Initiator,
}

impl fmt::Display for ReservationsBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Port => "port",
            Self::Initiator => "initiator",
        })
    }
}

impl Device {
    const fn default_depth() -> u16 {
        limits::QUEUE_DEPTH_DEFAULT
    }

    const fn default_cache_limit() -> u64 {
        limits::CACHE_LIMIT_DEFAULT
    }

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde hands over a reference"
    )]
    const fn is_default_cache_limit(bytes: &u64) -> bool {
        *bytes == limits::CACHE_LIMIT_DEFAULT
    }

    /// A device with everything else at its default.
    pub fn new(name: impl Into<String>, backing: Backing) -> Self {
        Self {
            name: name.into(),
            backing,
            cache: CacheMode::None,
            cache_limit: Self::default_cache_limit(),
            removable: false,
            asynchronous: true,
            queue_depth: Self::default_depth(),
            physical_blocks: true,
            encryption: None,
            reservations_by: ReservationsBy::Port,
            spc3: false,
            space_threshold: 0,
            force_raw: false,
            serial: None,
            naa: None,
        }
    }
}

/// `paths`: of the devices `before` it, with their names.
pub(crate) fn check_device<'a>(
    n: usize,
    device: &'a Device,
    before: &[Device],
    paths: &mut HashMap<&'a Path, &'a str>,
) -> Result<(), ConfigError> {
    let at = |field: &str| format!("device[{n}].{field}");
    no_longer(&at("name"), &device.name, limits::NAME_BYTES_MAX)?;
    if device.name.contains('/') || device.name.starts_with('.') {
        return fail(at("name"), "must not contain `/` or start with `.`");
    }
    let deepest = limits::QUEUE_DEPTH_MAX;
    if !(1..=deepest).contains(&device.queue_depth) {
        return fail(at("queue_depth"), format!("must be 1 to {deepest}"));
    }
    let (least, most) = (limits::CACHE_LIMIT_MIN, limits::CACHE_LIMIT_MAX);
    if !(least..=most).contains(&device.cache_limit) {
        let (least, most) = (least >> 20, most >> 30);
        let reason = format!(
            "{} bytes: must be {least} MiB to {most} GiB",
            device.cache_limit
        );
        return fail(at("cache_limit"), reason);
    }
    check_encryption(&at("encryption"), device, before)?;
    check_identity(n, device, before)?;
    if device.space_threshold > 0 && !matches!(device.backing, Backing::Image { .. }) {
        let reason = "applies only to image devices";
        return fail(at("space_threshold"), reason);
    }
    match &device.backing {
        Backing::Image {
            size, block_size, ..
        }
        | Backing::Rbd {
            size, block_size, ..
        }
        | Backing::Ram { size, block_size } => {
            check_block_size(&at("block_size"), *block_size)?;
            if *size == 0 {
                return fail(at("size"), "must be greater than 0");
            }
            if size % u64::from(*block_size) != 0 {
                let remedy = match device.backing {
                    Backing::Image { .. } => format!(
                        ". To pad an existing image file with zeros, run `truncate -s %{block_size} FILE`"
                    ),
                    _ => String::new(),
                };
                let reason = format!(
                    "{size} bytes: must be a multiple of the block size, {block_size}{remedy}"
                );
                return fail(at("size"), reason);
            }
            if *size > limits::DEVICE_BYTES_MAX {
                let most = limits::DEVICE_BYTES_MAX >> 60;
                return fail(
                    at("size"),
                    format!("{size} bytes: must be at most {most} EiB"),
                );
            }
        }
        Backing::Block {
            block_size: Some(block_size),
            ..
        } => {
            check_block_size(&at("block_size"), *block_size)?;
        }
        Backing::Block { .. } | Backing::Iso { .. } => {}
    }
    check_path(&at("path"), device, paths)
}

fn check_path<'a>(
    at: &str,
    device: &'a Device,
    paths: &mut HashMap<&'a Path, &'a str>,
) -> Result<(), ConfigError> {
    let Some(path) = device.backing.path() else {
        return Ok(());
    };
    let shown = path.display();
    if !path.is_absolute() {
        return fail(at, format!("{shown} is not an absolute path"));
    }
    match paths.insert(path, &device.name) {
        Some(twin) => fail(at, format!("{shown} is already used by device `{twin}`")),
        None => Ok(()),
    }
}

/// Whether the key is there is seen when the device is opened: without it, it alone is not served.
fn check_encryption(at: &str, device: &Device, before: &[Device]) -> Result<(), ConfigError> {
    let Some(key) = &device.encryption else {
        return Ok(());
    };
    if matches!(device.backing, Backing::Iso { .. }) {
        return fail(at, "an ISO image cannot be encrypted; remove this setting");
    }
    // Names that may be secrets by mistake are not repeated.
    match before
        .iter()
        .find(|other| other.encryption.as_ref() == Some(key))
    {
        Some(twin) => fail(
            at,
            format!(
                "device `{}` already uses this key; give each device its own key, so that it can be erased separately",
                twin.name
            ),
        ),
        None => Ok(()),
    }
}

fn check_block_size(path: &str, block_size: u32) -> Result<(), ConfigError> {
    if matches!(block_size, 512 | 4096) {
        return Ok(());
    }
    fail(path, format!("{block_size}: must be 512 or 4096"))
}

fn check_identity(n: usize, device: &Device, before: &[Device]) -> Result<(), ConfigError> {
    if let Some(serial) = &device.serial {
        let (path, most) = (format!("device[{n}].serial"), limits::SERIAL_BYTES_MAX);
        let printable = serial.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if !printable || serial.len() > most || serial.trim().is_empty() {
            return fail(
                path,
                format!("must be 1 to {most} printable ASCII characters"),
            );
        }
        if let Some(twin) = before.iter().find(|other| other.serial == device.serial) {
            return fail(
                path,
                format!("device `{}` already has this serial number", twin.name),
            );
        }
    }
    match device
        .naa
        .and_then(|naa| before.iter().find(|other| other.naa == Some(naa)))
    {
        Some(twin) => fail(
            format!("device[{n}].naa"),
            format!("device `{}` already has this NAA identifier", twin.name),
        ),
        None => Ok(()),
    }
}
