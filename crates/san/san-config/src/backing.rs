//! The storage behind a device (image file, block device, RAM disk, ISO image, RBD image) and its cache mode.

use std::fmt;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::BLOCK_SIZE_DEFAULT;

/// The storage that backs a device.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Backing {
    /// A raw image file.
    Image {
        /// Absolute path of the file.
        path: PathBuf,
        /// Size in bytes, a multiple of the block size, up to 1 EiB. Increasing it resizes the device online. It cannot
        /// be reduced.
        #[serde(deserialize_with = "user_text::de::size")]
        size: u64,
        /// Thin or thick provisioning. Default: `thin`.
        #[serde(default)]
        provisioning: Provisioning,
        /// Logical block size in bytes: 512 (default) or 4096.
        #[serde(default = "default_block_size")]
        block_size: u32,
        /// Reject all writes. Default: false.
        #[serde(default)]
        read_only: bool,
    },
    /// A physical disk, partition or logical volume.
    Block {
        /// Absolute path of the device node. Use a path under /dev/disk/by-id, which stays the same after a reboot.
        path: PathBuf,
        /// Logical block size in bytes reported to initiators: 512 or 4096. Default: the block size of the disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        block_size: Option<u32>,
        /// Reject all writes. Default: false.
        #[serde(default)]
        read_only: bool,
    },
    /// A RAM disk. Its contents are lost when the service stops.
    Ram {
        /// Size in bytes, a multiple of the block size, up to 4 TiB.
        #[serde(deserialize_with = "user_text::de::size")]
        size: u64,
        /// Logical block size in bytes: 512 (default) or 4096.
        #[serde(default = "default_block_size")]
        block_size: u32,
    },
    /// An ISO image, presented as a read-only optical drive.
    Iso {
        /// Absolute path of the file.
        path: PathBuf,
    },
    /// An RBD image in a Ceph cluster. All gateways of the group serve it.
    Rbd {
        /// Ceph pool of the image.
        pool: String,
        /// Name of the image.
        image: String,
        /// ID of the image, as `rbd info` shows it. Another image with the same name is not served. Default: any ID.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        id: Option<String>,
        /// Size in bytes, a multiple of the block size, up to 976 TiB. Increasing it resizes the image online. It
        /// cannot be reduced.
        #[serde(deserialize_with = "user_text::de::size")]
        size: u64,
        /// Logical block size in bytes: 512 (default) or 4096.
        #[serde(default = "default_block_size")]
        block_size: u32,
        /// Reject all writes. Default: false.
        #[serde(default)]
        read_only: bool,
    },
}

impl Backing {
    /// Whether the storage is an RBD image.
    pub const fn is_rbd(&self) -> bool {
        matches!(self, Self::Rbd { .. })
    }

    /// The kind as the settings document spells it.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Image { .. } => "image",
            Self::Block { .. } => "block",
            Self::Ram { .. } => "ram",
            Self::Iso { .. } => "iso",
            Self::Rbd { .. } => "rbd",
        }
    }

    /// The file or device node; a RAM disk or RBD image has none.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Image { path, .. } | Self::Block { path, .. } | Self::Iso { path } => Some(path),
            Self::Ram { .. } | Self::Rbd { .. } => None,
        }
    }

    /// Whether writes are refused by the device itself.
    pub const fn read_only(&self) -> bool {
        match self {
            Self::Image { read_only, .. }
            | Self::Block { read_only, .. }
            | Self::Rbd { read_only, .. } => *read_only,
            Self::Ram { .. } => false,
            Self::Iso { .. } => true,
        }
    }
}

/// One line for people, such as `image /srv/a.img (1073741824 bytes, thin)`.
impl fmt::Display for Backing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image {
                path,
                size,
                provisioning,
                ..
            } => {
                write!(f, "image {} ({size} bytes, {provisioning})", path.display())
            }
            Self::Block { path, .. } => write!(f, "block device {}", path.display()),
            Self::Ram { size, .. } => write!(f, "RAM disk ({size} bytes)"),
            Self::Rbd {
                pool, image, size, ..
            } => write!(f, "RBD image {pool}/{image} ({size} bytes)"),
            Self::Iso { path } => write!(f, "ISO image {}", path.display()),
        }
    }
}

/// How space is allocated for an image file.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Provisioning {
    /// Thin provisioning: space is allocated on first write.
    #[default]
    Thin,
    /// Thick provisioning: all space is allocated when the file is created. Also accepted as `thick`.
    #[serde(alias = "thick")]
    Preallocated,
}

impl fmt::Display for Provisioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Thin => "thin",
            Self::Preallocated => "thick",
        })
    }
}

/// Cache mode of a device.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheMode {
    /// Direct I/O that bypasses the host's page cache.
    #[default]
    None,
    /// Reads are cached. A write is acknowledged after it reaches stable storage.
    WriteThrough,
    /// A write is acknowledged once it is in the host's page cache. Unflushed writes are lost in a power failure.
    WriteBack,
}

impl fmt::Display for CacheMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::WriteThrough => "write-through",
            Self::WriteBack => "write-back",
        })
    }
}

const fn default_block_size() -> u32 {
    BLOCK_SIZE_DEFAULT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_words_are_kept() {
        let image: Backing =
            serde_json::from_str(r#"{"kind":"image","path":"/a.img","size":1048576}"#).unwrap();
        assert_eq!(
            image,
            Backing::Image {
                path: "/a.img".into(),
                size: 1 << 20,
                provisioning: Provisioning::Thin,
                block_size: 512,
                read_only: false
            }
        );
        assert_eq!(image.to_string(), "image /a.img (1048576 bytes, thin)");
        let block = Backing::Block {
            path: "/dev/sda".into(),
            block_size: None,
            read_only: true,
        };
        let text = serde_json::to_string(&block).unwrap();
        assert_eq!(
            text,
            r#"{"kind":"block","path":"/dev/sda","read_only":true}"#
        );
        assert!(block.read_only() && Backing::Iso { path: "/x".into() }.read_only());
        let ram: Backing = serde_json::from_str(r#"{"kind":"ram","size":4096}"#).unwrap();
        assert_eq!((ram.kind(), ram.path()), ("ram", None));
    }

    #[test]
    fn thick_provisioning_is_stored_under_its_released_name() {
        let thick: Provisioning = serde_json::from_str(r#""thick""#).unwrap();
        assert_eq!(serde_json::to_string(&thick).unwrap(), r#""preallocated""#);
        assert_eq!(thick.to_string(), "thick");
    }
}
