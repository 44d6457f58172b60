//! Limits and defaults of the SAN's settings.

use std::time::Duration;

/// Worker threads (shards) of the iSCSI service, regardless of the number of CPUs.
pub const SHARDS_MAX: usize = 64;
/// Portals per host.
pub const PORTALS_MAX: usize = 256;
/// Targets per host.
pub const TARGETS_MAX: usize = 1024;
/// Devices per host.
pub const DEVICES_MAX: usize = 4096;
/// Storage pools per host.
pub const POOLS_MAX: usize = 64;
/// Deleted disks that a pool remembers, in order to refuse a delayed request to create them.
pub const POOL_DELETED_MAX: usize = 256;
/// RBD devices per gateway group.
pub const RBD_DEVICES_MAX: usize = 512;
/// Largest RBD device. The object map of an image holds at most 256 million objects of 4 MiB.
pub const RBD_BYTES_MAX: u64 = 976 << 40;
/// Gateways per group.
pub const GATEWAYS_MAX: u16 = 8;
/// Peer link addresses per gateway.
pub const GATEWAY_ADDRESSES_MAX: usize = 4;
/// Default TCP port of the peer link between gateways.
pub const GATEWAY_PORT: u16 = 3262;
/// Distance between the portal group tags of consecutive gateways on a shared target.
pub const GATEWAY_TAG_STEP: u16 = 1000;
/// Length of a Ceph user name, pool name or image name.
pub const CEPH_NAME_BYTES_MAX: usize = 255;
/// Range of LUN numbers, starting at 0: the range of single-level flat space addressing.
pub const LUN_NUMBERS: u16 = 16_384;
/// LUNs per target, and entries in the LUN map of an access rule. Each LUN uses about 50 bytes in every session that
/// sees it.
pub const LUNS_PER_TARGET_MAX: usize = 4096;
/// Access rules per target.
pub const RULES_MAX: usize = 1024;
/// CHAP accounts per host.
pub const ACCOUNTS_MAX: usize = 4096;
/// CHAP accounts listed in one target, one access rule or the discovery settings.
pub const ACCOUNTS_PER_RULE_MAX: usize = 256;
/// Length of a portal name or device name.
pub const NAME_BYTES_MAX: usize = 64;
/// Length of this host's iSNS entity identifier (the protocol's limit).
pub const ENTITY_BYTES_MAX: usize = 255;
/// Length of a CHAP user name (CHAP_N).
pub const USER_BYTES_MAX: usize = 255;
/// Length of a target alias.
pub const ALIAS_BYTES_MAX: usize = 255;
/// Length of the initiator pattern in an access rule.
pub const PATTERN_BYTES_MAX: usize = 223;
/// Connections per session that a target can allow. A further connection is refused at login.
pub const CONNECTIONS_PER_SESSION_MAX: u16 = 16;
/// Highest error recovery level that a target can offer.
pub const RECOVERY_LEVEL_MAX: u8 = 2;
/// Longest configurable logout timeout for a drained portal.
pub const LOGOUT_TIME_MAX: Duration = Duration::from_secs(3600);
/// Largest configurable device size.
pub const DEVICE_BYTES_MAX: u64 = 1 << 60;
/// Highest queue depth of a device.
pub const QUEUE_DEPTH_MAX: u16 = 1024;
/// Default queue depth of a device.
pub const QUEUE_DEPTH_DEFAULT: u16 = 128;
/// Buckets in the latency histogram of a device. Bucket `n` counts commands under 2^n microseconds.
pub const LATENCY_BUCKETS: usize = 32;
/// Default logical block size of an image or RAM disk, in bytes.
pub const BLOCK_SIZE_DEFAULT: u32 = 512;
/// Default limit on unflushed bytes in write-back mode. A 100 MB/s disk flushes this in three seconds. On a slower disk
/// the limit is lower (`disk::limits::STABLE_SECONDS`).
pub const CACHE_LIMIT_DEFAULT: u64 = 256 << 20;
/// Smallest cache limit, in bytes. The largest write fits in half of it, so small writes cannot starve a large one.
pub const CACHE_LIMIT_MIN: u64 = 32 << 20;
/// Largest cache limit, in bytes.
pub const CACHE_LIMIT_MAX: u64 = 64 << 30;

const _: () = assert!(LUNS_PER_TARGET_MAX <= LUN_NUMBERS as usize);
/// Longest serial number of a device, in bytes.
pub const SERIAL_BYTES_MAX: usize = 64;

const _: () = assert!(PATTERN_BYTES_MAX == iscsi_name::NAME_BYTES_MAX);
const _: () =
    assert!(CACHE_LIMIT_MIN <= CACHE_LIMIT_DEFAULT && CACHE_LIMIT_DEFAULT <= CACHE_LIMIT_MAX);
