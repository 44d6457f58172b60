//! Bodies and query strings that are not a settings type by themselves.
//!
//! Every request that changes something may carry [`Change`] in its query string.

use std::net::IpAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::config::{
    AccessRule, AccessState, CacheMode, ChapAlgorithm, Device, PortalGroup, Provisioning, Redirect,
    ReservationsBy, Target,
};

/// Query parameters of every change.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Change {
    /// Reason for the change, recorded in the settings history and the event log; at most
    /// [`REASON_BYTES_MAX`](crate::limits::REASON_BYTES_MAX) bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Expected settings revision. The change is refused if another revision is active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
}

/// Changes to a target. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetChange {
    /// New alias. An empty string removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Whether several initiators may be logged in at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_multiple: Option<bool>,
    /// Maximum TCP connections per session, 1 to 16. Applies to new logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<u16>,
    /// Highest error recovery level to negotiate, 0 to 2. Applies to new logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_recovery_level: Option<u8>,
    /// Portals by name; empty means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub portals: Option<Vec<String>>,
    /// User names of the allowed CHAP accounts. An empty list disables authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accounts: Option<Vec<String>>,
    /// The target's account for mutual CHAP. An empty string removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
    /// Whether initiators must use mutual CHAP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual_required: Option<bool>,
    /// Allowed CHAP algorithms; empty means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub algorithms: Option<Vec<ChapAlgorithm>>,
    /// Login redirects. An empty list removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirects: Option<Vec<Redirect>>,
    /// Whether initiators may change the access states of portal groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explicit_alua: Option<bool>,
    /// New ALUA settings of one portal group. Other groups are unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<PortalGroup>,
}

impl TargetChange {
    /// Sets the fields of `target` that this change names.
    pub fn apply_to(self, target: &mut Target) {
        let optional = |text: String| (!text.is_empty()).then_some(text);
        let authentication = &mut target.authentication;
        if let Some(alias) = self.alias {
            target.alias = optional(alias);
        }
        if let Some(allow_multiple) = self.allow_multiple {
            target.allow_multiple = allow_multiple;
        }
        if let Some(max_connections) = self.max_connections {
            target.max_connections = max_connections;
        }
        if let Some(level) = self.error_recovery_level {
            target.error_recovery_level = level;
        }
        if let Some(portals) = self.portals {
            target.portals = portals;
        }
        if let Some(redirects) = self.redirects {
            target.redirects = redirects;
        }
        if let Some(accounts) = self.accounts {
            authentication.accounts = accounts;
        }
        if let Some(mutual) = self.mutual {
            authentication.mutual = optional(mutual);
        }
        if let Some(mutual_required) = self.mutual_required {
            authentication.mutual_required = mutual_required;
        }
        if let Some(algorithms) = self.algorithms {
            authentication.algorithms = algorithms;
        }
        if let Some(explicit_alua) = self.explicit_alua {
            target.explicit_alua = explicit_alua;
        }
        if let Some(group) = self.group {
            target.groups.retain(|other| other.tag != group.tag);
            // What every group has by itself need not be said.
            if group.state != AccessState::default() || group.preferred {
                target.groups.push(group);
                target.groups.sort_by_key(|group| group.tag);
            }
        }
    }
}

/// A LUN to add to a target.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewLun {
    /// Device name.
    pub device: String,
    /// LUN number. Default: the lowest free number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u16>,
    /// Whether the LUN is read-only.
    #[serde(default)]
    pub read_only: bool,
}

/// Changes to a LUN.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunChange {
    /// Whether the LUN is read-only.
    pub read_only: bool,
}

/// A device to create. Omitted fields have the defaults of the settings file.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDevice {
    /// Name.
    pub name: String,
    /// Backing store.
    pub backing: NewBacking,
    /// Cache mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheMode>,
    /// Maximum dirty bytes in the write-back cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_limit: Option<u64>,
    /// Report the device as removable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removable: Option<bool>,
    /// Whether operations run concurrently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asynchronous: Option<bool>,
    /// Maximum concurrent operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_depth: Option<u16>,
    /// Report a physical block size that is larger than the logical block size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub physical_blocks: Option<bool>,
    /// Encrypt the data with a key that the service generates and stores. An image that is already encrypted stays
    /// encrypted without this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypt: bool,
    /// Whether persistent reservations belong to the initiator port or to the initiator name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservations_by: Option<ReservationsBy>,
    /// Report SPC-3 instead of SPC-4, for old initiators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spc3: Option<bool>,
    /// Warn when the file system of an image has fewer free bytes than this. 0 disables the warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub space_threshold: Option<u64>,
    /// Serve an existing image file as a raw disk even if it looks like qcow2, VHDX or another format.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force_raw: bool,
    /// Unit serial number, for a disk that comes from another target. Generated unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// NAA identifier (32 hexadecimal digits), for a disk that comes from another target. Generated unless given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub naa: Option<san_config::Naa>,
}

impl NewDevice {
    /// Sets the options of `device` that this request names. The caller handles name, backing and encryption.
    pub fn apply_to(&self, device: &mut Device) {
        device.cache = self.cache.unwrap_or(device.cache);
        device.cache_limit = self.cache_limit.unwrap_or(device.cache_limit);
        device.removable = self.removable.unwrap_or(device.removable);
        device.asynchronous = self.asynchronous.unwrap_or(device.asynchronous);
        device.queue_depth = self.queue_depth.unwrap_or(device.queue_depth);
        device.physical_blocks = self.physical_blocks.unwrap_or(device.physical_blocks);
        device.reservations_by = self.reservations_by.unwrap_or(device.reservations_by);
        device.spc3 = self.spc3.unwrap_or(device.spc3);
        device.space_threshold = self.space_threshold.unwrap_or(device.space_threshold);
        device.force_raw = self.force_raw;
        device.serial.clone_from(&self.serial);
        device.naa = self.naa;
    }
}

/// Backing store of a new device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum NewBacking {
    /// An image file.
    Image(NewImage),
    /// A physical disk, partition or volume.
    Block {
        /// The device node.
        path: PathBuf,
        /// Logical block size reported to initiators. Default: that of the disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        block_size: Option<u32>,
        /// Reject writes.
        #[serde(default)]
        read_only: bool,
    },
    /// A RAM disk.
    Ram {
        /// Size in bytes.
        size: u64,
        /// Logical block size in bytes; [`BLOCK_SIZE_DEFAULT`](crate::limits::BLOCK_SIZE_DEFAULT)
        /// when absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        block_size: Option<u32>,
    },
    /// An ISO image as a read-only optical drive.
    Iso {
        /// Path of the ISO file.
        path: PathBuf,
    },
    /// An RBD image in a Ceph cluster.
    Rbd(crate::gateway::NewRbd),
}

/// A new or existing image file.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewImage {
    /// Path of the file. Default: `NAME.img` in the service's image directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// Size in bytes. Default: the size of the existing file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Use an existing file and keep its contents. If false, the file is created and must not exist.
    pub existing: bool,
    /// Thin or thick (`preallocated`) provisioning.
    pub provisioning: Provisioning,
    /// Logical block size in bytes; [`BLOCK_SIZE_DEFAULT`](crate::limits::BLOCK_SIZE_DEFAULT) when
    /// absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_size: Option<u32>,
    /// Reject writes.
    pub read_only: bool,
}

/// Changes to a device. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceChange {
    /// New size in bytes. A device cannot shrink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// New cache mode; refused while reservations are held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheMode>,
    /// Maximum dirty bytes in the write-back cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_limit: Option<u64>,
    /// Whether operations run concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asynchronous: Option<bool>,
    /// Maximum concurrent operations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_depth: Option<u16>,
    /// Report the device as removable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removable: Option<bool>,
    /// Report a physical block size that is larger than the logical block size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub physical_blocks: Option<bool>,
    /// Whether persistent reservations belong to the initiator port or to the initiator name. Existing registrations
    /// are converted if they are unambiguous; otherwise the change waits until there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservations_by: Option<ReservationsBy>,
    /// Report SPC-3 instead of SPC-4, for old initiators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spc3: Option<bool>,
    /// Warn when the file system of an image has fewer free bytes than this. 0 disables the warning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub space_threshold: Option<u64>,
}

impl DeviceChange {
    /// Sets the options of `device` that this change names. The caller handles the size.
    pub fn apply_to(&self, device: &mut Device) {
        device.cache = self.cache.unwrap_or(device.cache);
        device.cache_limit = self.cache_limit.unwrap_or(device.cache_limit);
        device.removable = self.removable.unwrap_or(device.removable);
        device.asynchronous = self.asynchronous.unwrap_or(device.asynchronous);
        device.queue_depth = self.queue_depth.unwrap_or(device.queue_depth);
        device.physical_blocks = self.physical_blocks.unwrap_or(device.physical_blocks);
        device.reservations_by = self.reservations_by.unwrap_or(device.reservations_by);
        device.spc3 = self.spc3.unwrap_or(device.spc3);
        device.space_threshold = self.space_threshold.unwrap_or(device.space_threshold);
    }
}

/// Options for deleting a device.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DeviceRemoval {
    /// Also delete the image file and its sidecar files.
    #[serde(default)]
    pub delete_file: bool,
}

/// Changes to a portal. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PortalChange {
    /// Whether the portal listens. Disabling a portal ends its sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// New address and port. Sessions at the old address end.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_socket::<3260, _>")]
    #[schemars(with = "Option<String>")]
    pub address: Option<std::net::SocketAddr>,
    /// Address and port that discovery advertises; empty: the portal's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

/// A CHAP account to create.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewAccount {
    /// CHAP user name.
    pub user: String,
    /// The secret. Generated if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// A new secret for an account.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret. Generated if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// An access rule to add.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRule {
    /// Position in the list, from 1. Default: last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// The rule.
    pub rule: AccessRule,
}

/// The new position of an access rule.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MoveRule {
    /// Position in the list, from 1.
    pub to: usize,
}

/// Options for exporting the settings.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Export {
    /// Include all secrets, encrypted with this passphrase. If omitted, no secrets are exported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Secret>,
}

/// A settings document to compare or apply.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SettingsText {
    /// The document in TOML. Both current and earlier key names are accepted.
    pub text: String,
    /// Passphrase of the secrets in an export. They replace stored secrets with the same names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Secret>,
    /// Name of the source file, used only in messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<PathBuf>,
}

/// A policy to apply or compare.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyText {
    /// Policy name: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// The settings to lock, as a partial settings document in TOML.
    pub text: String,
}

/// A revision to roll back to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// Revision number.
    pub generation: u64,
}

/// Pagination. The `Link` response header points to the next page, if any.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Page {
    /// Return the items after the one with this name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Maximum number of items. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// An initiator to test against the access rules.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Visitor {
    /// Initiator name.
    pub initiator: String,
    /// IP address of the initiator.
    pub address: IpAddr,
}

/// The directory to list.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct FolderQuery {
    /// Absolute path. Default: the service's image directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
}

/// The statistics to return.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct PerformanceQuery {
    /// Device name. Default: the total of all devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// Return the last day at a lower resolution instead of the last hour.
    pub day: bool,
}

/// Which events; at most [`EVENTS_PER_PAGE_MAX`](crate::limits::EVENTS_PER_PAGE_MAX) at once.
pub use events::Filter as EventQuery;

/// How to wait for a task.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct TaskQuery {
    /// Wait until the task's version is higher than this, for at most
    /// [`TASK_WAIT_MAX`](crate::limits::TASK_WAIT_MAX).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_key_of_a_new_device_is_told() {
        let new = |text: &str| serde_json::from_str::<NewDevice>(text).map_err(|e| e.to_string());
        let wrong = [
            (
                r#"{"name":"a","CACHE":"none","backing":{"kind":"iso","path":"/a"}}"#,
                "CACHE",
            ),
            (
                r#"{"name":"a","backing":{"kind":"image","sise":512}}"#,
                "sise",
            ),
            (
                r#"{"name":"a","backing":{"kind":"block","path":"/a","readonly":true}}"#,
                "readonly",
            ),
            (
                r#"{"name":"a","backing":{"kind":"ram","size":512,"blocksize":512}}"#,
                "blocksize",
            ),
            (
                r#"{"name":"a","backing":{"kind":"iso","path":"/a","size":1}}"#,
                "size",
            ),
        ];
        for (text, key) in wrong {
            let error = new(text).unwrap_err();
            assert!(error.contains(&format!("unknown field `{key}`")), "{error}");
        }
        // As they were before, beside the name.
        assert!(new(r#"{"name":"a","kind":"ram","size":512}"#).is_err());
    }

    #[test]
    fn a_new_device_arrives_as_it_was_sent() {
        let image = NewImage {
            size: Some(512),
            read_only: true,
            ..NewImage::default()
        };
        let (path, block_size) = (PathBuf::from("/dev/a"), Some(4096));
        let backings = [
            NewBacking::Image(image),
            NewBacking::Block {
                path: path.clone(),
                block_size,
                read_only: true,
            },
            NewBacking::Ram {
                size: 4096,
                block_size,
            },
            NewBacking::Iso { path },
        ];
        for backing in backings {
            let sent = NewDevice {
                name: "a".to_owned(),
                backing,
                cache: Some(CacheMode::WriteBack),
                cache_limit: Some(1 << 30),
                removable: None,
                asynchronous: None,
                queue_depth: Some(7),
                physical_blocks: None,
                encrypt: false,
                reservations_by: Some(ReservationsBy::Initiator),
                spc3: Some(true),
                space_threshold: None,
                force_raw: false,
                serial: None,
                naa: None,
            };
            let text = serde_json::to_string(&sent).unwrap();
            assert_eq!(serde_json::from_str::<NewDevice>(&text).unwrap(), sent);
        }
    }
}
