//! One connection's protocol, without a socket: bytes in, replies and requests out.
//!
//! [`Engine::input`] looks at one thing at a time (an option, a request) and says how many bytes it
//! took, so that what it writes to [`Engine::output`] between two calls is small whatever a client
//! sends. The data of a write is not its business: it says that so many bytes follow, and whoever
//! drives it takes them off the stream before the next call.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::panic
    )
)]

use super::contexts::{self, Selection};
use super::wire::{self, Errno, Fields, Header, flag, info, option, reply, transmission};
use crate::Shape;
use crate::limits;
use crate::pieces;

/// What a client wants done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    /// Read.
    Read,
    /// Write; its data follows the request.
    Write,
    /// Make stable what has ended.
    Flush,
    /// Give back.
    Trim,
    /// Make zero.
    WriteZeroes,
    /// Tell what is allocated.
    BlockStatus,
}

/// A request that was found good.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Request {
    /// What.
    pub command: Command,
    /// Given back in the reply.
    pub cookie: u64,
    /// In bytes, in whole blocks; zero for a flush.
    pub offset: u64,
    /// In bytes, in whole blocks; zero for a flush.
    pub len: u32,
    /// See [`wire::flag`].
    pub flags: u16,
}

impl Request {
    /// Whether one of its flags is set.
    pub fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Whether it may change what the disk holds.
    pub fn changes(&self) -> bool {
        !matches!(
            self.command,
            Command::Read | Command::Flush | Command::BlockStatus
        )
    }
}

/// What came of some bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// The transmission phase begins.
    Ready,
    /// A request. When it is a write, `len` bytes of data follow and are to be taken off the
    /// stream.
    Request(Request),
    /// A request that was refused; its reply is in the bytes.
    Refused(Vec<u8>),
    /// The client wants to end; what is in flight is finished first.
    Disconnect,
    /// The handshake ends here, once the output is sent.
    Abort,
}

/// Why a connection cannot go on. There is nobody to tell: the stream has lost its sense.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Fatal {
    /// The client's flags are not those of this protocol.
    #[error("the NBD client does not support the fixed newstyle handshake (flags {0:#x})")]
    Flags(u32),
    /// An option without its magic.
    #[error("an NBD option does not begin with IHAVEOPT")]
    OptionMagic,
    /// An option's data is past every bound.
    #[error("an NBD option is too long ({0} bytes)")]
    OptionLength(u32),
    /// Too many options.
    #[error("too many options in the NBD handshake")]
    Options,
    /// NBD_OPT_EXPORT_NAME, which cannot be answered with an error, names no export.
    #[error("the requested NBD export does not exist")]
    Name,
    /// A request without its magic.
    #[error("an NBD request has an invalid magic number")]
    RequestMagic,
    /// Bytes after the end.
    #[error("received data after the NBD connection ended")]
    Ended,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Flags,
    Option,
    OptionData {
        option: u32,
        len: u32,
    },
    OptionSkip {
        option: u32,
        left: u32,
    },
    Transmission,
    /// The data of a refused write.
    Discard {
        left: u32,
    },
    Ended,
}

/// The protocol of one connection.
#[derive(Debug)]
pub struct Engine {
    name: String,
    phase: Phase,
    no_zeroes: bool,
    structured: bool,
    bitmaps: Vec<String>,
    selection: Selection,
    options: u32,
    stopping: bool,
    output: Vec<u8>,
}

/// What a call of [`Engine::input`] brought: bytes taken, and perhaps an event. No bytes and no
/// event: more bytes are wanted.
pub type Taken = (usize, Option<Event>);

impl Engine {
    /// A connection to the one export of that name; the greeting is in the output already.
    pub fn new(name: &str) -> Self {
        let mut output = Vec::new();
        wire::greeting(&mut output);
        Self {
            name: name.to_owned(),
            phase: Phase::Flags,
            no_zeroes: false,
            structured: false,
            bitmaps: Vec::new(),
            selection: Selection::default(),
            options: 0,
            stopping: false,
            output,
        }
    }

    /// Offers dirty bitmaps with these names.
    pub(super) fn with_bitmaps(self, bitmaps: Vec<String>) -> Self {
        Self { bitmaps, ..self }
    }

    pub(super) fn selection(&self) -> Selection {
        self.selection
    }

    /// What is to be sent, in the handshake.
    pub fn output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Whether the client reads structured replies.
    pub fn structured(&self) -> bool {
        self.structured
    }

    /// From now on every request is refused with ESHUTDOWN.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    /// Looks at the front of what came.
    ///
    /// # Errors
    /// The connection is to be closed: see [`Fatal`].
    pub fn input(&mut self, bytes: &[u8], shape: &Shape) -> Result<Taken, Fatal> {
        match self.phase {
            Phase::Flags => self.flags(bytes),
            Phase::Option => self.option(bytes, shape),
            Phase::OptionData { option, len } => {
                let Some(data) = bytes.get(..len as usize) else {
                    return Ok((0, None));
                };
                self.phase = Phase::Option;
                let event = self.answer(option, data, shape)?;
                Ok((data.len(), event))
            }
            Phase::OptionSkip { option, left } => Ok((self.skip_option(bytes, option, left), None)),
            Phase::Transmission => self.request(bytes, shape),
            Phase::Discard { left } => {
                let taken = left.min(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
                self.discard(left.saturating_sub(taken));
                Ok((taken as usize, None))
            }
            Phase::Ended => Err(Fatal::Ended),
        }
    }

    fn flags(&mut self, bytes: &[u8]) -> Result<Taken, Fatal> {
        let Some(flags) = Fields(bytes).u32() else {
            return Ok((0, None));
        };
        let known = u32::from(wire::FIXED_NEWSTYLE | wire::NO_ZEROES);
        if flags & !known != 0 || flags & u32::from(wire::FIXED_NEWSTYLE) == 0 {
            return Err(Fatal::Flags(flags));
        }
        self.no_zeroes = flags & u32::from(wire::NO_ZEROES) != 0;
        self.phase = Phase::Option;
        Ok((wire::CLIENT_FLAGS_BYTES, None))
    }

    fn option(&mut self, bytes: &[u8], shape: &Shape) -> Result<Taken, Fatal> {
        let mut fields = Fields(bytes);
        let (Some(magic), Some(option), Some(len)) = (fields.u64(), fields.u32(), fields.u32())
        else {
            return Ok((0, None));
        };
        if magic != wire::OPTION_MAGIC {
            return Err(Fatal::OptionMagic);
        }
        if len > limits::NBD_OPTION_SKIP_MAX {
            return Err(Fatal::OptionLength(len));
        }
        self.options = self.options.saturating_add(1);
        if self.options > limits::NBD_OPTIONS_MAX {
            return Err(Fatal::Options);
        }
        if len == 0 {
            // Nothing more is to come, so nobody may wait for it.
            return Ok((wire::OPTION_BYTES, self.answer(option, b"", shape)?));
        }
        self.phase = if len > limits::NBD_OPTION_BYTES_MAX {
            Phase::OptionSkip { option, left: len }
        } else {
            Phase::OptionData { option, len }
        };
        Ok((wire::OPTION_BYTES, None))
    }

    fn skip_option(&mut self, bytes: &[u8], option: u32, left: u32) -> usize {
        let taken = left.min(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        let left = left.saturating_sub(taken);
        self.phase = if left == 0 {
            self.tell(option, reply::ERR_TOO_BIG, b"");
            Phase::Option
        } else {
            Phase::OptionSkip { option, left }
        };
        taken as usize
    }

    fn tell(&mut self, option: u32, kind: u32, data: &[u8]) {
        wire::option_reply(&mut self.output, option, kind, data);
    }

    /// Answers an option whose data is whole.
    fn answer(&mut self, code: u32, data: &[u8], shape: &Shape) -> Result<Option<Event>, Fatal> {
        if self.stopping && code != option::ABORT {
            if code == option::EXPORT_NAME {
                return Err(Fatal::Ended);
            }
            self.tell(code, reply::ERR_SHUTDOWN, b"");
            return Ok(None);
        }
        match code {
            option::EXPORT_NAME => return self.export_name(data, shape).map(Some),
            option::ABORT => {
                self.tell(code, reply::ACK, b"");
                self.phase = Phase::Ended;
                return Ok(Some(Event::Abort));
            }
            option::LIST => self.list(data),
            option::INFO | option::GO => return Ok(self.go(code, data, shape)),
            option::STRUCTURED_REPLY => {
                let good = data.is_empty();
                self.structured |= good;
                let kind = if good { reply::ACK } else { reply::ERR_INVALID };
                self.tell(code, kind, b"");
            }
            option::LIST_META_CONTEXT | option::SET_META_CONTEXT => self.meta_context(code, data),
            _ => self.tell(code, reply::ERR_UNSUP, b""),
        }
        Ok(None)
    }

    /// The empty name stands for the only export there is.
    fn knows(&self, name: &[u8]) -> bool {
        name.is_empty() || name == self.name.as_bytes()
    }

    fn export_name(&mut self, data: &[u8], shape: &Shape) -> Result<Event, Fatal> {
        if !self.knows(data) {
            return Err(Fatal::Name);
        }
        self.output.extend(shape.size.to_be_bytes());
        self.output.extend(self.export_flags(shape).to_be_bytes());
        if !self.no_zeroes {
            self.output.extend([0; 124]);
        }
        self.phase = Phase::Transmission;
        Ok(Event::Ready)
    }

    fn list(&mut self, data: &[u8]) {
        if !data.is_empty() {
            return self.tell(option::LIST, reply::ERR_INVALID, b"");
        }
        let mut entry = Vec::new();
        let len = u32::try_from(self.name.len()).unwrap_or(0);
        entry.extend(len.to_be_bytes());
        entry.extend(self.name.as_bytes());
        self.tell(option::LIST, reply::SERVER, &entry);
        self.tell(option::LIST, reply::ACK, b"");
    }

    fn go(&mut self, code: u32, data: &[u8], shape: &Shape) -> Option<Event> {
        let Some((name, wanted)) = parse_go(data) else {
            self.tell(code, reply::ERR_INVALID, b"");
            return None;
        };
        if !self.knows(name) {
            self.tell(code, reply::ERR_UNKNOWN, b"");
            return None;
        }
        let mut export = Vec::from(info::EXPORT.to_be_bytes());
        export.extend(shape.size.to_be_bytes());
        export.extend(self.export_flags(shape).to_be_bytes());
        self.tell(code, reply::INFO, &export);
        if wanted
            .as_chunks::<2>()
            .0
            .contains(&info::NAME.to_be_bytes())
        {
            let mut name = Vec::from(info::NAME.to_be_bytes());
            name.extend(self.name.as_bytes());
            self.tell(code, reply::INFO, &name);
        }
        let mut blocks = Vec::from(info::BLOCK_SIZE.to_be_bytes());
        let preferred = shape.physical_block.max(shape.block).max(4096);
        for size in [shape.block, preferred, limits::REQUEST_BYTES_MAX] {
            blocks.extend(size.to_be_bytes());
        }
        self.tell(code, reply::INFO, &blocks);
        self.tell(code, reply::ACK, b"");
        if code != option::GO {
            return None;
        }
        self.phase = Phase::Transmission;
        Some(Event::Ready)
    }

    fn meta_context(&mut self, code: u32, data: &[u8]) {
        let set = code == option::SET_META_CONTEXT;
        if set {
            // Whatever comes of it, an earlier choice is gone.
            self.selection = Selection::default();
        }
        let Some((name, queries)) = parse_queries(data).filter(|_| self.structured) else {
            return self.tell(code, reply::ERR_INVALID, b"");
        };
        if !self.knows(name) {
            return self.tell(code, reply::ERR_UNKNOWN, b"");
        }
        for (id, name) in contexts::matching(&self.bitmaps, &queries, !set) {
            if set {
                self.selection.insert(id);
            }
            // A list has no numbers of contexts.
            let id = if set { id } else { 0 };
            let mut context = Vec::from(id.to_be_bytes());
            context.extend(name.as_bytes());
            self.tell(code, reply::META_CONTEXT, &context);
        }
        self.tell(code, reply::ACK, b"");
    }

    fn export_flags(&self, shape: &Shape) -> u16 {
        let when = |condition: bool, flag: u16| if condition { flag } else { 0 };
        transmission::HAS_FLAGS
            | transmission::SEND_FLUSH
            | transmission::SEND_FUA
            | transmission::SEND_WRITE_ZEROES
            | transmission::SEND_FAST_ZERO
            | transmission::CAN_MULTI_CONN
            | when(shape.read_only, transmission::READ_ONLY)
            | when(shape.rotational, transmission::ROTATIONAL)
            | when(shape.discard, transmission::SEND_TRIM)
            | when(self.structured, transmission::SEND_DF)
    }

    fn request(&mut self, bytes: &[u8], shape: &Shape) -> Result<Taken, Fatal> {
        let Some(bytes) = bytes.get(..wire::REQUEST_BYTES) else {
            return Ok((0, None));
        };
        let header = Header::parse(bytes).ok_or(Fatal::RequestMagic)?;
        let event = match self.judge(&header, shape) {
            Ok(Some(request)) => Event::Request(request),
            Ok(None) => {
                self.phase = Phase::Ended;
                Event::Disconnect
            }
            Err((errno, text)) => {
                if header.command == 1 {
                    self.discard(header.len);
                }
                Event::Refused(self.refusal(header.cookie, errno, text))
            }
        };
        Ok((wire::REQUEST_BYTES, Some(event)))
    }

    fn discard(&mut self, left: u32) {
        self.phase = if left == 0 {
            Phase::Transmission
        } else {
            Phase::Discard { left }
        };
    }

    /// The reply to a request that failed.
    pub fn refusal(&self, cookie: u64, errno: Errno, text: &str) -> Vec<u8> {
        failure(self.structured, cookie, errno, text)
    }

    /// A request, or `None` for the wish to disconnect.
    fn judge(&self, header: &Header, shape: &Shape) -> Result<Option<Request>, Refusal> {
        let (command, known) = match header.command {
            0 => (Command::Read, flag::DF),
            1 => (Command::Write, flag::FUA),
            2 => return Ok(None),
            3 => (Command::Flush, 0),
            4 => (Command::Trim, flag::FUA),
            6 => (
                Command::WriteZeroes,
                flag::FUA | flag::NO_HOLE | flag::FAST_ZERO,
            ),
            7 => (Command::BlockStatus, flag::REQ_ONE),
            _ => return Err((Errno::Inval, "unknown NBD command")),
        };
        let mut request = Request {
            command,
            cookie: header.cookie,
            offset: header.offset,
            len: header.len,
            flags: header.flags,
        };
        if self.stopping {
            return Err((Errno::Shutdown, "the export is shutting down"));
        }
        // FUA is allowed everywhere, and means nothing where nothing is written.
        if header.flags & !(known | flag::FUA) != 0 {
            return Err((Errno::Inval, "unsupported flag for this command"));
        }
        if request.changes() && shape.read_only {
            return Err((Errno::Perm, "the disk is read-only"));
        }
        if command == Command::Flush {
            (request.offset, request.len) = (0, 0);
            return Ok(Some(request));
        }
        self.judge_range(&request, shape)?;
        if request.has(flag::FAST_ZERO) {
            let text = "fast zeroing is not supported";
            return Err((Errno::NotSup, text));
        }
        if command == Command::Trim && !shape.discard {
            return Err((Errno::NotSup, "the disk does not support trim (discard)"));
        }
        if command == Command::BlockStatus && self.selection.is_empty() {
            return Err((Errno::Inval, "no metadata context was negotiated"));
        }
        Ok(Some(request))
    }

    fn judge_range(&self, request: &Request, shape: &Shape) -> Result<(), Refusal> {
        let data = matches!(request.command, Command::Read | Command::Write);
        if data && request.len > limits::REQUEST_BYTES_MAX {
            return Err((Errno::Inval, "the request exceeds the maximum length"));
        }
        if pieces::fits(shape, request.offset, u64::from(request.len)) {
            return Ok(());
        }
        let end = request.offset.checked_add(u64::from(request.len));
        if end.is_none_or(|end| end > shape.size) && request.changes() {
            return Err((Errno::NoSpc, "the range is past the end of the disk"));
        }
        if request.command == Command::Trim && request.len > 0 {
            return Ok(());
        }
        Err((
            Errno::Inval,
            "the range is empty, past the end of the disk, or not block-aligned",
        ))
    }
}

type Refusal = (Errno, &'static str);

fn parse_go(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = Fields(data);
    let name = fields.counted()?;
    let count = usize::from(fields.u16()?);
    let wanted = fields.bytes(count.checked_mul(2)?)?;
    (fields.0.is_empty() && name.len() <= limits::NBD_NAME_BYTES_MAX).then_some((name, wanted))
}

fn parse_queries(data: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    let mut fields = Fields(data);
    let name = fields.counted()?;
    let count = fields.u32()?;
    let mut queries = Vec::new();
    // Each takes four bytes at least, so the loop ends with the data.
    for _ in 0..count {
        queries.push(fields.counted()?);
    }
    fields.0.is_empty().then_some((name, queries))
}

/// The reply to a request that was done, without data: a simple one, which is allowed where no data
/// is, and shorter than a chunk that says the same.
pub fn success(cookie: u64) -> Vec<u8> {
    let mut out = Vec::new();
    wire::simple(&mut out, cookie, None);
    out
}

/// The reply to a request that failed.
pub fn failure(structured: bool, cookie: u64, errno: Errno, text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    if structured {
        wire::error_chunk(&mut out, cookie, errno, text);
    } else {
        wire::simple(&mut out, cookie, Some(errno));
    }
    out
}

/// What stands before the data of a read.
pub fn data_head(structured: bool, request: &Request) -> Vec<u8> {
    let mut out = Vec::new();
    if structured {
        let len = request.len.saturating_add(8);
        wire::last_chunk(&mut out, wire::chunk::OFFSET_DATA, request.cookie, len);
        out.extend(request.offset.to_be_bytes());
    } else {
        wire::simple(&mut out, request.cookie, None);
    }
    out
}

#[cfg(test)]
#[path = "engine_tests.rs"]
mod tests;
