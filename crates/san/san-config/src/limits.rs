//! Limits and defaults of the SAN's settings.

use std::time::Duration;

/// Shards at most, whatever the machine has.
pub const SHARDS_MAX: usize = 64;
/// Portals at most.
pub const PORTALS_MAX: usize = 256;
/// Targets at most.
pub const TARGETS_MAX: usize = 1024;
/// Devices at most.
pub const DEVICES_MAX: usize = 4096;
/// LUN numbers are below this: all that one level of flat space addressing can name.
pub const LUN_NUMBERS: u16 = 16_384;
/// LUNs of one target at most, and lines of a rule's LUN map. Each costs every session that sees it some fifty
/// bytes.
pub const LUNS_PER_TARGET_MAX: usize = 4096;
/// Access rules of one target at most.
pub const RULES_MAX: usize = 1024;
/// CHAP accounts at most.
pub const ACCOUNTS_MAX: usize = 4096;
/// CHAP accounts that one target, rule or discovery takes.
pub const ACCOUNTS_PER_RULE_MAX: usize = 256;
/// Bytes of the name of a portal or device.
pub const NAME_BYTES_MAX: usize = 64;
/// Bytes of this host's name at an iSNS server, as the protocol bounds it; a longer one is refused.
pub const ENTITY_BYTES_MAX: usize = 255;
/// Bytes of a CHAP user's name (CHAP_N).
pub const USER_BYTES_MAX: usize = 255;
/// Bytes of a target's alias.
pub const ALIAS_BYTES_MAX: usize = 255;
/// Bytes of a rule's pattern for initiator names: as long as a name.
pub const PATTERN_BYTES_MAX: usize = 223;
/// Connections that a target may allow one session; one more is refused at its login.
pub const CONNECTIONS_PER_SESSION_MAX: u16 = 16;
/// Highest error recovery level that a target may offer.
pub const RECOVERY_LEVEL_MAX: u8 = 2;
/// The most that the settings can give initiators of a portal that is drained.
pub const LOGOUT_TIME_MAX: Duration = Duration::from_secs(3600);
/// Bytes of a device that the settings give a size.
pub const DEVICE_BYTES_MAX: u64 = 1 << 60;
/// Operations at once on one device.
pub const QUEUE_DEPTH_MAX: u16 = 1024;
/// Default queue depth of a device.
pub const QUEUE_DEPTH_DEFAULT: u16 = 128;
/// Places for the latencies of a device's commands: that at `n` counts those below 2^n microseconds.
pub const LATENCY_BUCKETS: usize = 32;
/// Logical block in bytes of an image or RAM disk where nothing else is said.
pub const BLOCK_SIZE_DEFAULT: u32 = 512;
/// Bytes written under write-back that may wait to be made stable, where nothing else is said. A disk
/// of 100 MB/s has them in three seconds; a slower one is given fewer (`disk::limits::STABLE_SECONDS`).
pub const CACHE_LIMIT_DEFAULT: u64 = 256 << 20;
/// Smallest cache limit, in bytes: half of it has room for the largest write, so that a large one is never
/// kept out by small ones for ever.
pub const CACHE_LIMIT_MIN: u64 = 32 << 20;
/// Largest cache limit, in bytes.
pub const CACHE_LIMIT_MAX: u64 = 64 << 30;

const _: () = assert!(LUNS_PER_TARGET_MAX <= LUN_NUMBERS as usize);
/// Longest serial number of a device, in bytes.
pub const SERIAL_BYTES_MAX: usize = 64;

const _: () = assert!(PATTERN_BYTES_MAX == iscsi_name::NAME_BYTES_MAX);
const _: () =
    assert!(CACHE_LIMIT_MIN <= CACHE_LIMIT_DEFAULT && CACHE_LIMIT_DEFAULT <= CACHE_LIMIT_MAX);
