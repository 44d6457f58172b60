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

/// Query of every changing request.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Change {
    /// Why, recorded in the settings history and the events; at most
    /// [`REASON_BYTES_MAX`](crate::limits::REASON_BYTES_MAX) bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The generation the caller read; the change is refused when another is active by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<u64>,
}

/// What to change of a target; what is absent stays.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct TargetChange {
    /// New alias; empty removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Several initiators at once, or one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_multiple: Option<bool>,
    /// TCP connections that one session may have, 1 to 16. Counts from the next login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<u16>,
    /// Highest error recovery level, 0 to 2, for initiators that ask for one. Counts from the next login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_recovery_level: Option<u8>,
    /// Portals by name; empty means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub portals: Option<Vec<String>>,
    /// CHAP accounts by user; empty asks no proof.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accounts: Option<Vec<String>>,
    /// Account the target proves itself with; empty removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
    /// Whether an initiator must ask for the target's proof.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual_required: Option<bool>,
    /// CHAP hashes that are allowed; empty means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub algorithms: Option<Vec<ChapAlgorithm>>,
    /// Where initiators are sent at login; empty: nowhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirects: Option<Vec<Redirect>>,
    /// Whether initiators may change the access states of portal groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explicit_alua: Option<bool>,
    /// What is said of one portal group, in place of what was said before; others stay as they are.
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
    /// Device by name.
    pub device: String,
    /// Its number; the lowest free one when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u16>,
    /// Nobody writes through this LUN.
    #[serde(default)]
    pub read_only: bool,
}

/// What to change of a LUN.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LunChange {
    /// Nobody writes through this LUN.
    pub read_only: bool,
}

/// A device to add; what is absent is as the settings have it by default.
///
/// Its backing has a key of its own: serde cannot refuse unknown keys where one is flattened in.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewDevice {
    /// Name.
    pub name: String,
    /// What it is made of.
    pub backing: NewBacking,
    /// Cache mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheMode>,
    /// Bytes written in write-back that may wait in memory to be made stable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_limit: Option<u64>,
    /// Told to initiators as removable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removable: Option<bool>,
    /// Several operations at once, or one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asynchronous: Option<bool>,
    /// Operations at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_depth: Option<u16>,
    /// Tell initiators of physical blocks larger than the logical ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub physical_blocks: Option<bool>,
    /// Encrypt what is stored, by a key that the service makes and keeps. What is encrypted already stays so without this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypt: bool,
    /// Whom persistent reservations belong to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservations_by: Option<ReservationsBy>,
    /// Claim SPC-3, for old hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spc3: Option<bool>,
    /// Warn when the file system beneath an image has less than so many bytes to give; 0: never.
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

/// What a device to add is made of.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum NewBacking {
    /// An image file.
    Image(NewImage),
    /// A physical disk, partition or volume.
    Block {
        /// The device node.
        path: PathBuf,
        /// Logical block size told to initiators; the disk's own when absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        block_size: Option<u32>,
        /// Refuse writes.
        #[serde(default)]
        read_only: bool,
    },
    /// Memory.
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
        /// The file.
        path: PathBuf,
    },
}

/// An image file to make, or one that is there.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewImage {
    /// The file; `NAME.img` in the service's own image directory when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// Size in bytes; when absent that of the file, which must be there then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The file is there already and keeps its contents. Otherwise it is made, and must not be
    /// there.
    pub existing: bool,
    /// Thin, or all space reserved.
    pub provisioning: Provisioning,
    /// Logical block size in bytes; [`BLOCK_SIZE_DEFAULT`](crate::limits::BLOCK_SIZE_DEFAULT) when
    /// absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_size: Option<u32>,
    /// Refuse writes.
    pub read_only: bool,
}

/// What to change of a device; what is absent stays.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceChange {
    /// New size in bytes; never smaller than it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// New cache mode; refused while reservations are held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheMode>,
    /// Bytes written in write-back that may wait in memory to be made stable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_limit: Option<u64>,
    /// Several operations at once, or one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asynchronous: Option<bool>,
    /// Operations at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_depth: Option<u16>,
    /// Told to initiators as removable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removable: Option<bool>,
    /// Tell initiators of physical blocks larger than the logical ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub physical_blocks: Option<bool>,
    /// Whom persistent reservations belong to. Those in force go over where it is clear whose they are; else that
    /// waits until nobody is registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservations_by: Option<ReservationsBy>,
    /// Claim SPC-3, for old hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spc3: Option<bool>,
    /// Warn when the file system beneath an image has less than so many bytes to give; 0: never.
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

/// Query of a device's removal.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct DeviceRemoval {
    /// Removes the image file as well, with what lies beside it. Never done unless asked.
    #[serde(default)]
    pub delete_file: bool,
}

/// What to change of a portal; what is absent stays.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct PortalChange {
    /// Listening or not. A portal that stops listening ends its sessions.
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

/// A CHAP account to add.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewAccount {
    /// CHAP_N.
    pub user: String,
    /// The secret; generated when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// A new secret for an account.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret; generated when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// An access rule to add.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewRule {
    /// Position it takes, from 1; last when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// The rule.
    pub rule: AccessRule,
}

/// Where an access rule goes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MoveRule {
    /// Position it takes, from 1.
    pub to: usize,
}

/// How settings are taken away.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Export {
    /// Puts all secrets into the document, under this passphrase; without it they stay out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Secret>,
}

/// A settings document to compare or apply.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SettingsText {
    /// The document, in TOML.
    pub text: String,
    /// Opens the secrets that an export holds; they replace those of the same names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Secret>,
    /// The file it came from, for messages only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<PathBuf>,
}

/// A policy to put in force, or to compare.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyText {
    /// What it is called: 1 to 64 letters, digits, `-`, `_`, `.`.
    pub name: String,
    /// The settings that it fixes, as a part of a document in TOML.
    pub text: String,
}

/// A generation to return to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// Its number in the history.
    pub generation: u64,
}

/// Which part of a list. The answer's header `link` leads to the next part, where there is one.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Page {
    /// What follows this one, by its name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// At most so many; all where absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// An initiator that may come.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Visitor {
    /// Its name.
    pub initiator: String,
    /// Its address.
    pub address: IpAddr,
}

/// Which directory of this host.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct FolderQuery {
    /// The directory; that of the service's own images where absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
}

/// Which figures.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct PerformanceQuery {
    /// Of this device; of all together where absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// The last day, in larger steps, in place of the last hour.
    pub day: bool,
}

/// Which events; at most [`EVENTS_PER_PAGE_MAX`](crate::limits::EVENTS_PER_PAGE_MAX) at once.
pub use events::Filter as EventQuery;

/// How to wait for a task.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct TaskQuery {
    /// Answer only once the task's version is past this one, or at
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
