//! What can fail on the control plane: opening, creating, growing, changing the mode, and the
//! document beside a device. The data path has the small closed [`crate::DiskError`] instead.

use std::io;
use std::path::PathBuf;

use crate::beside::BesideError;
use crate::request::CacheMode;

/// Why a device could not be opened, made or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeviceError {
    /// There is nothing at the path.
    #[error("{path} does not exist; mount its file system, connect the disk, or correct the path")]
    Missing {
        /// The path given.
        path: PathBuf,
    },
    /// The path names something of another kind.
    #[error("{path} is {found}, not {wanted}; correct the path or the device type")]
    WrongKind {
        /// The path given.
        path: PathBuf,
        /// What is there.
        found: &'static str,
        /// What this kind of device needs.
        wanted: &'static str,
    },
    /// What was opened is a file that may not be served. Nothing of it was read or changed.
    #[error("cannot serve {path}: {reason}")]
    Refused {
        /// The path given.
        path: PathBuf,
        /// Why, and what to do.
        reason: String,
    },
    /// The file is a disk image in another format than raw.
    #[error(
        "{path} is a {format} image, not a raw disk, and the first write would destroy it. Convert it \
         with `qemu-img convert -f {driver} -O raw FILE NEW.img`. To serve its bytes as they are, \
         use --force-raw (in the settings: force_raw = true)"
    )]
    NotRaw {
        /// The file.
        path: PathBuf,
        /// The usual name of its format.
        format: &'static str,
        /// The format's name in `qemu-img`.
        driver: &'static str,
    },
    /// The path of a block device leads to another disk than before.
    #[error(
        "{path} now refers to a different disk ({found}, expected {expected}). Connect the correct disk or correct \
         the path in the settings, then load the device. To serve the new disk, delete the device and create it \
         again (use --existing for an image; --naa and --serial keep the identity)"
    )]
    OtherDisk {
        /// The device node.
        path: PathBuf,
        /// The identity of the disk that was served.
        expected: String,
        /// The identity of the disk that is there now.
        found: String,
    },
    /// The system refused to open it.
    #[error("cannot open {path} (check that the service user has access to it)")]
    Open {
        /// The path given.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// Another service, or another device of this one, has it open; or a process that was killed, or
    /// a shard that was given up, left a request to the kernel that has not ended. The kernel does
    /// not say which.
    #[error(
        "{path} is in use by another device or program, or still has I/O pending from before a service restart; \
         stop the other program or wait for the I/O to finish, then load the device"
    )]
    Locked {
        /// The path given.
        path: PathBuf,
    },
    /// A question about an open file or device was not answered.
    #[error("cannot check {what} of {path}")]
    Inspect {
        /// The path given.
        path: PathBuf,
        /// What was asked.
        what: &'static str,
        /// The system's answer.
        source: io::Error,
    },
    /// The image file is shorter than the settings say; it is never grown silently.
    #[error(
        "{path} has {have} bytes, but the configured size is {want}, so data may be missing; move the file \
         away, and roll back to a snapshot or restore a backup. If it is a copy from before the device was resized, run `truncate --size {want} {path}`"
    )]
    TooShort {
        /// The file.
        path: PathBuf,
        /// Its length in bytes.
        have: u64,
        /// The size in the settings in bytes.
        want: u64,
    },
    /// The image file is longer than the settings say, by a part of a block.
    #[error(
        "{path} has {have} bytes, but the configured size is {want} and the difference is not a multiple of the \
         block size; check that this is the correct file"
    )]
    TooLong {
        /// The file.
        path: PathBuf,
        /// Its length in bytes.
        have: u64,
        /// The size in the settings in bytes.
        want: u64,
    },
    /// The block size cannot be used.
    #[error("invalid block size {block_size}: {reason}")]
    BlockSize {
        /// The block size in bytes.
        block_size: u32,
        /// Why not.
        reason: &'static str,
    },
    /// The size cannot be used.
    #[error("invalid size {size}: {reason}")]
    Size {
        /// The size in bytes.
        size: u64,
        /// Why not.
        reason: &'static str,
    },
    /// A file of that name is there already; nothing was changed.
    #[error("{path} already exists and was not overwritten")]
    Exists {
        /// The path given.
        path: PathBuf,
    },
    /// The document of an image that is no more lies where the new image's would; nothing was
    /// changed. Made beside it, a new image would have the old one's identity and reservations.
    #[error(
        "cannot create {path}: the sidecar file {document} still holds the identity and reservations of an earlier \
         image with this path"
    )]
    Leftover {
        /// The image that was to be made.
        path: PathBuf,
        /// The document that is in the way.
        document: PathBuf,
    },
    /// What the path leads to now is another file than the one to be removed; nothing was removed.
    #[error(
        "{path} was not deleted because it is not the file that the device uses; check what replaced it, and \
         delete the device's image file manually"
    )]
    Replaced {
        /// The path given.
        path: PathBuf,
    },
    /// An image or its document could not be removed; a repeated removal goes on from there.
    #[error("cannot delete {path}")]
    Remove {
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// It was removed, but its directory could not be made stable. What was to go after it is there
    /// still; a repeated removal goes on with that.
    #[error(
        "{path} was deleted but may reappear after a power failure (check the underlying disk): syncing the \
         directory failed"
    )]
    RemovedUnstable {
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// There is not enough space; nothing was left behind.
    #[error("not enough free space for {path}: {need} bytes are required")]
    NoSpace {
        /// The file.
        path: PathBuf,
        /// Bytes that were to be reserved.
        need: u64,
    },
    /// The caller cancelled; nothing was left behind.
    #[error("creation of {path} was canceled; no file was left behind")]
    Cancelled {
        /// The file.
        path: PathBuf,
    },
    /// A step of making a file failed; nothing was left behind.
    #[error("cannot create {path}: {step} failed")]
    Create {
        /// The file.
        path: PathBuf,
        /// The step.
        step: &'static str,
        /// The system's answer.
        source: io::Error,
    },
    /// The device would become smaller.
    #[error("cannot shrink {what} from {have} to {want} bytes")]
    Shrink {
        /// The device.
        what: String,
        /// Present size in bytes.
        have: u64,
        /// Size asked for in bytes.
        want: u64,
    },
    /// A block device has not got the size asked for.
    #[error("{path} has {have} bytes, not {want}; enlarge the underlying disk or volume first")]
    NotGrown {
        /// The device node.
        path: PathBuf,
        /// Present size in bytes.
        have: u64,
        /// Size asked for in bytes.
        want: u64,
    },
    /// Growing failed; the size is as before.
    #[error("cannot resize {path} (its size is unchanged)")]
    Grow {
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// This kind of device cannot do it.
    #[error("{what} cannot {verb}")]
    Unsupported {
        /// The device.
        what: String,
        /// What was asked.
        verb: &'static str,
    },
    /// The cache mode cannot be promised here.
    #[error("cannot use cache mode {mode} for {path}: {reason}")]
    Mode {
        /// The file or device.
        path: PathBuf,
        /// The mode asked for.
        mode: CacheMode,
        /// Why not.
        reason: &'static str,
    },
    /// Operations of the old cache mode, or making them stable, did not end within the bound. The
    /// old mode stays in force, and so does its promise.
    #[error(
        "cannot change the cache mode of {path}: pending writes were not flushed within {seconds} s. Try again \
         when the disk is less busy"
    )]
    Stuck {
        /// The file or device.
        path: PathBuf,
        /// The bound in seconds.
        seconds: u64,
    },
    /// Whoever asked for another cache mode had given up before it could take effect.
    #[error("the cache mode of {what} is unchanged: the change was canceled before it took effect")]
    GivenUp {
        /// The device.
        what: String,
    },
    /// Data could not be made stable. What was written since the last good flush may be lost.
    #[error(
        "flush of {path} failed (treat writes since the last successful flush as lost, then load the device)"
    )]
    Sync {
        /// The file or device.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// The file is no optical image.
    #[error(
        "{path} is not an ISO 9660 or UDF image (no volume descriptor at or after sector 16); choose another file"
    )]
    NotOptical {
        /// The file.
        path: PathBuf,
    },
    /// The journal of atomic writes cannot be used. What an atomic write has left half way could not be taken back.
    #[error(
        "cannot use the atomic-write journal {path} (fix the cause, or delete the journal if a partly completed \
         atomic write is acceptable): {step} failed"
    )]
    Journal {
        /// The file.
        path: PathBuf,
        /// The step.
        step: &'static str,
        /// The system's answer.
        source: io::Error,
    },
    /// Memory for the device's tables could not be had.
    #[error("not enough memory for the allocation tables of {what}")]
    Memory {
        /// The device.
        what: String,
    },
    /// A block device has no identity of its own, so what lies beside it has no key.
    #[error(
        "cannot identify {path}: it has no WWN, no serial number and no link in /dev/disk/by-id. Give the virtual \
         disk a serial number, or use a volume that has one"
    )]
    NoIdentity {
        /// The device node.
        path: PathBuf,
    },
    /// An encrypted device cannot be read with what the settings name, or a device cannot be encrypted.
    #[error("{reason}")]
    Key {
        /// Why, and what to do.
        reason: &'static str,
    },
    /// The document beside the device.
    #[error(transparent)]
    Beside(#[from] BesideError),
    /// A call to Ceph failed.
    #[error(transparent)]
    Ceph(#[from] ceph::Error),
}

impl DeviceError {
    /// The error for `EFBIG`.
    pub(crate) const fn too_large(size: u64) -> Self {
        let reason = "the file system does not support a file this large (the ext4 limit is 16 TiB). Put the image on XFS or \
         ZFS, or use a logical volume";
        Self::Size { size, reason }
    }
}
