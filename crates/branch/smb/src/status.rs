//! The two kinds of failure: a status for one request, and a violation that ends the connection.

/// A protocol violation. The host must close the connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("SMB protocol violation: {0}")]
pub struct Violation(pub &'static str);

/// An NTSTATUS code (MS-ERREF 2.3).
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("NTSTATUS {0:#010X}")]
pub struct Status(pub u32);

#[expect(missing_docs, reason = "the names are those of MS-ERREF")]
impl Status {
    pub const SUCCESS: Self = Self(0x0000_0000);
    pub const PENDING: Self = Self(0x0000_0103);
    pub const NOTIFY_CLEANUP: Self = Self(0x0000_010B);
    pub const NOTIFY_ENUM_DIR: Self = Self(0x0000_010C);
    pub const BUFFER_OVERFLOW: Self = Self(0x8000_0005);
    pub const NO_MORE_FILES: Self = Self(0x8000_0006);
    pub const UNSUCCESSFUL: Self = Self(0xC000_0001);
    pub const INVALID_INFO_CLASS: Self = Self(0xC000_0003);
    pub const INFO_LENGTH_MISMATCH: Self = Self(0xC000_0004);
    pub const INVALID_PARAMETER: Self = Self(0xC000_000D);
    pub const NO_SUCH_FILE: Self = Self(0xC000_000F);
    pub const INVALID_DEVICE_REQUEST: Self = Self(0xC000_0010);
    pub const END_OF_FILE: Self = Self(0xC000_0011);
    pub const MORE_PROCESSING_REQUIRED: Self = Self(0xC000_0016);
    pub const ACCESS_DENIED: Self = Self(0xC000_0022);
    pub const BUFFER_TOO_SMALL: Self = Self(0xC000_0023);
    pub const OBJECT_NAME_INVALID: Self = Self(0xC000_0033);
    pub const OBJECT_NAME_NOT_FOUND: Self = Self(0xC000_0034);
    pub const OBJECT_NAME_COLLISION: Self = Self(0xC000_0035);
    pub const OBJECT_PATH_NOT_FOUND: Self = Self(0xC000_003A);
    pub const OBJECT_PATH_SYNTAX_BAD: Self = Self(0xC000_003B);
    pub const SHARING_VIOLATION: Self = Self(0xC000_0043);
    pub const NO_EAS_ON_FILE: Self = Self(0xC000_0052);
    pub const LOGON_FAILURE: Self = Self(0xC000_006D);
    pub const RANGE_NOT_LOCKED: Self = Self(0xC000_007E);
    pub const FILE_INVALID: Self = Self(0xC000_0098);
    pub const INSUFFICIENT_RESOURCES: Self = Self(0xC000_009A);
    pub const BAD_IMPERSONATION_LEVEL: Self = Self(0xC000_00A5);
    pub const PIPE_BUSY: Self = Self(0xC000_00AE);
    pub const PIPE_DISCONNECTED: Self = Self(0xC000_00B0);
    pub const IO_TIMEOUT: Self = Self(0xC000_00B5);
    pub const FILE_IS_A_DIRECTORY: Self = Self(0xC000_00BA);
    pub const NOT_SUPPORTED: Self = Self(0xC000_00BB);
    pub const NETWORK_NAME_DELETED: Self = Self(0xC000_00C9);
    pub const BAD_NETWORK_NAME: Self = Self(0xC000_00CC);
    pub const REQUEST_NOT_ACCEPTED: Self = Self(0xC000_00D0);
    pub const PIPE_EMPTY: Self = Self(0xC000_00D9);
    pub const INVALID_OPLOCK_PROTOCOL: Self = Self(0xC000_00E3);
    pub const UNEXPECTED_IO_ERROR: Self = Self(0xC000_00E9);
    pub const NOT_A_DIRECTORY: Self = Self(0xC000_0103);
    pub const TOO_MANY_OPENED_FILES: Self = Self(0xC000_011F);
    pub const CANCELLED: Self = Self(0xC000_0120);
    pub const FILE_CLOSED: Self = Self(0xC000_0128);
    pub const FS_DRIVER_REQUIRED: Self = Self(0xC000_019C);
    pub const INVALID_LOCK_RANGE: Self = Self(0xC000_01A1);
    pub const USER_SESSION_DELETED: Self = Self(0xC000_0203);
    pub const NOT_A_REPARSE_POINT: Self = Self(0xC000_0275);
    pub const NETWORK_SESSION_EXPIRED: Self = Self(0xC000_035C);
    pub const SMB_NO_PREAUTH_INTEGRITY_HASH_OVERLAP: Self = Self(0xC05D_0000);

    /// A field lies outside its message. This code is never sent: the dispatcher turns it into a [`Violation`].
    pub(crate) const MALFORMED: Self = Self(0xE000_0001);
    /// The client did not negotiate what the server saw. Also becomes a [`Violation`].
    pub(crate) const NEGOTIATION_ALTERED: Self = Self(0xE000_0002);
}

/// Fails with `error` unless `condition` holds.
pub(crate) fn require<E>(condition: bool, error: E) -> Result<(), E> {
    if condition { Ok(()) } else { Err(error) }
}
