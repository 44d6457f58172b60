//! Types for import and export of VMs, uploads, and the ISO library.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::RoleText;
use crate::machine::NewVm;

/// Largest chunk of an upload, in bytes.
pub const CHUNK_BYTES_MAX: usize = 8 << 20;

/// How many bytes at the start of an ISO image its checksum covers. They include the image's creation time.
pub const ISO_CHECKSUM_BYTES: u64 = 8 << 20;

/// A file to send to a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewUpload {
    /// File name, without a directory.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Pass an open file descriptor instead of the data. Only on the management socket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
    /// Folder of the file within a VM's source, such as `mail/Virtual Hard Disks`. It only resolves references between uploads.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// The file was found in a folder. If it is not part of the VM, an import reports it instead of failing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// A file that one node holds for one user. It is deleted after an hour without use, and when the service stops.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Upload {
    /// Random ID.
    pub id: String,
    /// File name.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Bytes received so far.
    pub received: u64,
    /// For a local file: the Unix datagram socket to which to send the ID, with the descriptor as `SCM_RIGHTS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub socket: Option<PathBuf>,
}

/// The position of a chunk.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ChunkQuery {
    /// Offset in the file. Send chunks of up to 8 MiB in order; a chunk may be repeated.
    pub offset: u64,
}

/// Files to download, verify and unpack. Later requests with the same uploads use the result.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportSource {
    /// IDs of complete uploads. With `url`, the ID of one empty upload, which stands for the download.
    pub uploads: Vec<String>,
    /// HTTP or HTTPS URL of a disk image or archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<crate::Secret>,
    /// SHA-256, SHA-512 or SHA-1 checksum of the download or the only upload, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Bytes to which the files may expand. Default: 250 times their size, and at least 8 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpack_limit: Option<u64>,
}

/// The files of one VM.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImageFiles {
    /// IDs of complete uploads: disk images with the boot disk first, an archive, or a descriptor with its files.
    pub uploads: Vec<String>,
    /// Name or number of the VM, if the source describes several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_vm: Option<String>,
    /// Check this VM and compare it with the source, instead of proposing one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<Box<NewVm>>,
}

/// The content of the files to import.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct ImportPlan {
    /// The VM that the files describe. A NIC's bridge is empty if the user has to choose one.
    pub vm: NewVm,
    /// The disks, boot disk first.
    pub disks: Vec<ImageDisk>,
    /// What the user should know before starting the VM.
    pub warnings: Vec<String>,
    /// The name of each NIC's network in the source.
    #[serde(default)]
    pub networks: Vec<String>,
    /// What becomes of the source's hardware and files.
    #[serde(default)]
    pub report: ImportReport,
}

/// A comparison of an imported VM with its source.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ImportReport {
    /// What stays as it is.
    pub kept: Vec<String>,
    /// What the source does not specify.
    pub chosen: Vec<String>,
    /// What differs from the source.
    pub changed: Vec<String>,
    /// What is not imported.
    pub dropped: Vec<String>,
}

/// A disk to import.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ImageDisk {
    /// File name.
    pub name: String,
    /// `vhdx`, `vhd`, `vmdk`, `qcow2`, `vdi`, `raw`, or `blank` for a disk without a file.
    pub format: String,
    /// Size that the guest sees, in bytes.
    pub size: u64,
}

/// A VM to import.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewImport {
    /// IDs of the uploads. A successful import deletes them.
    pub uploads: Vec<String>,
    /// Name or number of the VM, if the source describes several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_vm: Option<String>,
    /// The VM, usually that of the import plan. The imported disks come before its `new_disks`.
    pub vm: NewVm,
}

/// The definition and the disk files of an exported VM.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ExportFiles {
    /// The VM's definition.
    pub role: RoleText,
    /// The upload ID for each cluster disk of the definition. An export needs empty local files.
    pub disks: BTreeMap<String, String>,
}

/// An exported VM to import.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ExportImport {
    /// Name of the new VM.
    pub name: String,
    /// The export. A successful import deletes its uploads.
    pub files: ExportFiles,
    /// Pool for the disks. Default: the only pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Generate a new UUID and new MAC addresses.
    #[serde(default)]
    pub new_identity: bool,
    /// Check the export, and create nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Start the VM.
    #[serde(default)]
    pub start: bool,
}

/// An image to add to the ISO library.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewIso {
    /// ID of a complete upload, which is deleted on success.
    pub upload: String,
    /// Name of the image's cluster disk. Default: the file name, with `-` for unsupported characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Pool. Default: the only pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

/// An image in the ISO library.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Iso {
    /// Name of its cluster disk.
    pub name: String,
    /// Pool.
    pub pool: String,
    /// Size of the disk in bytes: that of the image, rounded up to whole MiB.
    pub size: u64,
    /// The VMs that use it.
    pub used_by: Vec<String>,
}

/// Turns a file name into a name for a disk or VM.
pub fn cluster_name(file: &str) -> String {
    let words = file.split(|c: char| !c.is_ascii_alphanumeric() && !"_.".contains(c));
    let name = Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("-")
        .replace("-.", ".");
    name.trim_start_matches(['_', '.', '-'])
        .chars()
        .take(cluster::limits::NAME_BYTES_MAX)
        .collect()
}

/// An import whose files are not uploaded yet.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportCheck {
    /// Name of the new VM, unless it is an ISO image.
    pub vm: Option<String>,
    /// Pool for the disks. Default: the only pool.
    pub pool: Option<String>,
}
