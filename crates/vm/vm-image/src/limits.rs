//! Limits of images and of `qemu-img`.

use std::time::Duration;

/// Virtual size of an imported disk, in bytes. This is also the largest VHDX.
pub const DISK_BYTES_MAX: u64 = 64 << 40;

/// One allocation table of an image, in bytes. QEMU has the same limit for qcow2.
pub(crate) const TABLE_BYTES_MAX: u64 = 32 << 20;

/// An OVF descriptor, a manifest, or all headers of an OVA, in bytes.
pub(crate) const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Nesting depth of the elements of an OVF descriptor.
pub(crate) const XML_DEPTH_MAX: usize = 64;

/// Files in an OVA, lines in a manifest, and disks or NICs in an OVF descriptor.
pub const FILES_MAX: usize = 64;

/// Memory of one `qemu-img`, in bytes.
pub(crate) const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Threads of one `qemu-img`.
pub(crate) const THREADS_MAX: u32 = 256;

/// Messages and progress reports of one `qemu-img`, in bytes.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Time for `qemu-img` to open an image and read its first sectors.
pub(crate) const OPEN_TIME_MAX: Duration = Duration::from_secs(60);

/// Time for each percent of a conversion, in addition to one second for each MiB of that percent.
pub(crate) const STALL_TIME_MAX: Duration = Duration::from_secs(20 * 60);
