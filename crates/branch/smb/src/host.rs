//! The interface between the engine and the program that has the sockets, files and accounts.

use std::sync::Arc;

use zeroize::Zeroizing;

use crate::status::Status;

/// The services that one connection needs. Calls may block. Dropping a value releases it.
pub trait Host {
    /// An authentication exchange in progress.
    type Logon;
    /// An authenticated user.
    type User;
    /// A connected share.
    type Tree;
    /// An open file or directory, with its watches.
    type File;

    /// The current time.
    fn now(&self) -> FileTime;

    /// Fills `bytes` from a secure random source.
    fn random(&mut self, bytes: &mut [u8]) -> Result<(), Status>;

    /// The server's identity.
    fn server(&self) -> Server;

    /// Starts an authentication exchange.
    fn start_logon(&mut self) -> Result<Self::Logon, Status>;

    /// Processes the client's next security token.
    fn logon(&mut self, logon: &mut Self::Logon, token: &[u8]) -> Result<Step<Self::User>, Status>;

    /// Whether a session of `old` may be re-authenticated as `new`.
    fn is_same_user(old: &Self::User, new: &Self::User) -> bool;

    /// The names of the shares to show to `user`, without `IPC$`.
    fn shares(&mut self, user: &Self::User) -> Vec<String>;

    /// Connects to the share `name`, which is in the client's letter case.
    fn connect(&mut self, user: &Self::User, name: &str) -> Result<(Self::Tree, Share), Status>;

    /// Whether `user` may still use `tree`. Called for each CREATE, after re-authentication, and on
    /// [`Event::RightsChanged`]. The engine closes a tree that is no longer allowed.
    fn is_allowed(&mut self, user: &Self::User, tree: &Self::Tree) -> bool;

    /// Opens `path`, ignoring letter case. The path is relative, separated by `/`, and empty for the root. It has no
    /// empty, `.` or `..` component and no NUL. Events for this open carry `handle`.
    fn open(
        &mut self,
        tree: &Self::Tree,
        path: &str,
        handle: Handle,
    ) -> Result<Opened<Self::File>, Status>;

    /// Fails if the data of a file that was just opened cannot be read now. Not called for an open of only its metadata.
    fn check_readable(&mut self, _file: &Self::File) -> Result<(), Status> {
        Ok(())
    }

    /// The current metadata of an open file or directory.
    fn metadata(&mut self, file: &Self::File) -> Result<Metadata, Status>;

    /// Fills `buffer` from `offset`, and returns the count, which is less only at the end of the file.
    fn read(&mut self, file: &Self::File, offset: u64, buffer: &mut [u8]) -> Result<usize, Status>;

    /// The entries of a directory, without `.` and `..`. The engine keeps them until the enumeration ends.
    fn list(&mut self, directory: &Self::File) -> Result<Arc<[Entry]>, Status>;

    /// The entry of a directory that is called `name`, ignoring letter case. `name` is one valid path component.
    fn find(&mut self, directory: &Self::File, name: &str) -> Result<Option<Entry>, Status>;

    /// The size of a share's file system.
    fn volume(&mut self, tree: &Self::Tree) -> Result<Volume, Status>;

    /// Answers `FSCTL_SRV_READ_HASH` with at most `room` bytes. The engine has checked that the open is a file with
    /// read access, and that the dialect allows the requested version.
    fn hashes(&mut self, file: &Self::File, request: &[u8], room: u32) -> Result<Vec<u8>, Status>;

    /// Starts to report [`Event::Changed`] and [`Event::Opened`] for a file, because the client requests a lease.
    fn lease(&mut self, file: &mut Self::File) -> Caching;

    /// Starts to report [`Event::Notify`] and [`Event::Overflow`] for a directory. Called once for an open.
    fn watch(&mut self, directory: &mut Self::File, recursive: bool) -> Result<(), Status>;
}

/// Identifies an open within its connection. Never reused.
pub type Handle = u64;

/// A time in units of 100 ns since 1601.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct FileTime(pub u64);

impl FileTime {
    /// Converts a time since 1970, clamped to the range of Windows.
    #[must_use]
    pub fn from_unix(seconds: i64, nanoseconds: i64) -> Self {
        let seconds = seconds.saturating_add(11_644_473_600);
        let ticks = seconds
            .saturating_mul(10_000_000)
            .saturating_add(nanoseconds / 100);
        Self(u64::try_from(ticks).unwrap_or(0))
    }
}

/// The identity of the server.
#[derive(Clone, Debug)]
pub struct Server {
    /// The same for all connections.
    pub guid: [u8; 16],
    /// The NetBIOS name.
    pub name: String,
    /// The SPNEGO token of the NEGOTIATE response, which lists the mechanisms.
    pub mechanisms: Vec<u8>,
}

/// The result of one round of authentication.
#[derive(Debug)]
pub enum Step<U> {
    /// The client must answer this token.
    Continue(Vec<u8>),
    /// The user is authenticated.
    Done {
        /// The last token for the client.
        token: Vec<u8>,
        /// The user.
        user: U,
        /// The session key in its full length.
        key: Zeroizing<Vec<u8>>,
        /// When the client must authenticate again.
        expires: Option<FileTime>,
    },
}

/// The properties of a connected share.
#[derive(Clone, Debug)]
pub struct Share {
    /// The configured name.
    pub name: String,
    /// Whether the share publishes hashes.
    pub hashes: bool,
    /// Whether the share requires encryption.
    pub encrypt: bool,
}

/// A file or directory that was just opened.
#[derive(Debug)]
pub struct Opened<F> {
    /// The host's object.
    pub file: F,
    /// The path as it is spelled on disk, separated by `/`.
    pub path: String,
    /// The metadata at the time of opening.
    pub metadata: Metadata,
}

/// The metadata of a file or directory.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Metadata {
    /// Identifies the file within its share, such as the inode number.
    pub id: u64,
    /// Whether it is a directory.
    pub is_directory: bool,
    /// Whether it has the hidden attribute.
    pub is_hidden: bool,
    /// The size in bytes; ignored for a directory.
    pub size: u64,
    /// The creation time.
    pub created: FileTime,
    /// The time of the last write, also reported as the access time.
    pub modified: FileTime,
    /// The time of the last change of data or metadata.
    pub changed: FileTime,
}

/// An entry of a directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// The name. Here and in paths, the host substitutes the characters that Windows forbids.
    pub name: String,
    /// The metadata.
    pub metadata: Metadata,
}

/// The file system of a share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Volume {
    /// The size in bytes.
    pub total: u64,
    /// The free bytes.
    pub free: u64,
}

/// What a client may cache of a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Caching {
    /// Nothing: the file cannot be watched, or has already changed.
    None,
    /// Data and handles: another connection has the file open.
    Shared,
    /// Everything: no other connection has the file open.
    Exclusive,
}

/// Something that happened outside the connection. Events for closed handles are ignored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A leased file was changed, renamed or deleted: its lease is broken to none.
    Changed(Handle),
    /// Another connection opened a leased file: write caching is broken.
    Opened(Handle),
    /// Something changed in a watched directory.
    Notify(Handle, Change),
    /// Changes in a watched directory were lost: the client must list it again.
    Overflow(Handle),
    /// Shares or accounts changed: every tree is authorized again.
    RightsChanged,
}

/// A change in a watched directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// What happened.
    pub action: Action,
    /// The path relative to the watched directory, separated by `/`.
    pub path: String,
    /// Whether the path is a directory.
    pub is_directory: bool,
}

/// The kind of a [`Change`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// Created, or moved in.
    Added,
    /// Deleted, or moved out.
    Removed,
    /// Data or metadata changed.
    Modified,
    /// Renamed from this path.
    RenamedFrom(String),
}
