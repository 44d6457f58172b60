//! Messages between who has blocks and who wants them (MS-PCCRR).
//!
//! A request and its response are the bodies of one HTTP POST to [`PATH`]. A server does
//! [`parse_request`] and answers with one of the encoders, a client does [`Request::to_bytes`] and
//! [`parse_response`]. Who answers from a cache sends the data between the two parts of a
//! [`BlockFrame`], as it lies there.

use crate::cipher::Cipher;
use crate::identity::SegmentId;
use crate::limits;
use crate::wire::{Put, Reader, Truncated, length, padding};

/// Where requests go. Clients write the letters in either case.
pub const PATH: &str = "/116B50EB-ECE2-41ac-8429-9F9E963361B7/";

/// Bytes of the header that both directions have.
const HEADER: usize = 16;

/// A version of the protocol.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Version {
    /// What has to agree.
    pub major: u16,
    /// What need not.
    pub minor: u16,
}

/// The first version.
pub const V1: Version = Version { major: 1, minor: 0 };

/// The version that asks for many segments at once.
pub const V2: Version = Version { major: 2, minor: 0 };

/// Blocks that follow each other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BlockRange {
    /// The first of them.
    pub index: u32,
    /// How many.
    pub count: u32,
}

impl BlockRange {
    /// The one after the last.
    #[must_use]
    pub fn end(self) -> u32 {
        self.index.saturating_add(self.count)
    }

    fn overlaps(self, other: Self) -> bool {
        self.index < other.end() && other.index < self.end()
    }
}

/// What a client asks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request<'a> {
    /// Which versions are spoken?
    Negotiate {
        /// The lowest that the client speaks.
        min: Version,
        /// The highest.
        max: Version,
    },
    /// Which of these blocks are there?
    GetBlockList {
        /// The segment.
        segment: SegmentId,
        /// The blocks.
        ranges: Vec<BlockRange>,
    },
    /// One block, please.
    GetBlocks {
        /// The segment.
        segment: SegmentId,
        /// The block; what is more than one is not sent.
        ranges: Vec<BlockRange>,
    },
    /// Which of these segments are there?
    GetSegmentList {
        /// Comes back in the answer.
        id: [u8; 16],
        /// The segments.
        segments: Vec<SegmentId>,
        /// Ages, or what else was added to the protocol.
        blob: &'a [u8],
    },
}

/// Why a request is not answered.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MessageError {
    /// Fields are missing, or say more than there is.
    #[error("the message is truncated")]
    Truncated,
    /// Its length is not what it says.
    #[error("the message is {got} bytes long, but its header declares {said}")]
    Size {
        /// What it says.
        said: u32,
        /// What came.
        got: usize,
    },
    /// Longer than any message.
    #[error("the message exceeds the maximum size")]
    TooLong,
    /// The answer is [`negotiated`].
    #[error("unsupported retrieval protocol version {0}")]
    Version(u16),
    /// A type that is not known, or belongs to the other direction.
    #[error("unexpected message type {0}")]
    Type(u32),
    /// No identifier has so many bytes.
    #[error("invalid segment identifier length")]
    Identifier,
    /// No segment has such blocks.
    #[error("the message contains an invalid block range")]
    Blocks,
    /// A cipher that is not known.
    #[error("unknown cipher {0}")]
    Cipher(u32),
    /// Lengths of a block's data and vector that its cipher does not give, or too much data.
    #[error("the block's data or initialization vector has an invalid length for its cipher")]
    Data,
}

impl From<Truncated> for MessageError {
    fn from(_: Truncated) -> Self {
        Self::Truncated
    }
}

/// A request as it came.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Asked<'a> {
    /// The cipher that the client would like; the server may use another.
    pub cipher: Cipher,
    /// What it asks.
    pub request: Request<'a>,
}

/// Reads a request.
///
/// # Errors
/// [`MessageError::Version`] is answered with [`negotiated`], all others with nothing.
pub fn parse_request(bytes: &[u8]) -> Result<Asked<'_>, MessageError> {
    if bytes.len() > limits::REQUEST_BYTES_MAX {
        return Err(MessageError::TooLong);
    }
    let mut reader = Reader(bytes);
    let (kind, cipher) = header(&mut reader, bytes.len())?;
    let request = match kind {
        0 => Request::Negotiate {
            min: version(&mut reader)?,
            max: version(&mut reader)?,
        },
        2 | 3 => {
            let segment = segment(&mut reader)?;
            let ranges = ranges(&mut reader, limits::BLOCKS_MAX)?;
            match kind {
                2 => Request::GetBlockList { segment, ranges },
                _ => {
                    // Data for a verification that the protocol never got.
                    blob(reader)?;
                    Request::GetBlocks { segment, ranges }
                }
            }
        }
        6 => segment_list(reader)?,
        other => return Err(MessageError::Type(other)),
    };
    Ok(Asked {
        cipher: Cipher::from_number(cipher).unwrap_or_default(),
        request,
    })
}

/// The header: type and cipher.
fn header(reader: &mut Reader<'_>, got: usize) -> Result<(u32, u32), MessageError> {
    let version = version(reader)?;
    let kind = reader.u32()?;
    let said = reader.u32()?;
    let cipher = reader.u32()?;
    if usize::try_from(said) != Ok(got) {
        return Err(MessageError::Size { said, got });
    }
    match version.major {
        1 | 2 => Ok((kind, cipher)),
        other => Err(MessageError::Version(other)),
    }
}

fn version(reader: &mut Reader<'_>) -> Result<Version, Truncated> {
    let (minor, major) = (reader.u16()?, reader.u16()?);
    Ok(Version { major, minor })
}

fn segment(reader: &mut Reader<'_>) -> Result<SegmentId, MessageError> {
    let bytes = reader.sized()?;
    reader.pad(bytes.len())?;
    SegmentId::from_slice(bytes).ok_or(MessageError::Identifier)
}

/// Ranges below a bound; those of nothing are left out.
fn ranges(reader: &mut Reader<'_>, bound: u32) -> Result<Vec<BlockRange>, MessageError> {
    let count = reader.u32()?;
    if count > limits::RANGES_MAX {
        return Err(MessageError::Blocks);
    }
    let mut ranges = Vec::new();
    for _ in 0..count {
        let (index, count) = (reader.u32()?, reader.u32()?);
        if index.checked_add(count).is_none_or(|end| end > bound) {
            return Err(MessageError::Blocks);
        }
        if count > 0 {
            ranges.push(BlockRange { index, count });
        }
    }
    Ok(ranges)
}

fn segment_list(mut reader: Reader<'_>) -> Result<Request<'_>, MessageError> {
    let id = reader.array()?;
    let count = reader.u32()?;
    // The length of each identifier alone takes four bytes.
    let fits = usize::try_from(count).is_ok_and(|count| count <= reader.0.len() / 4);
    if count == 0 || !fits {
        return Err(MessageError::Truncated);
    }
    let mut segments = Vec::new();
    for _ in 0..count {
        segments.push(segment(&mut reader)?);
    }
    let blob = blob(reader)?;
    Ok(Request::GetSegmentList { id, segments, blob })
}

/// The blob at the end, which may be absent together with its length.
fn blob(mut reader: Reader<'_>) -> Result<&[u8], MessageError> {
    match reader.0.is_empty() {
        true => Ok(&[]),
        false => Ok(reader.sized()?),
    }
}

impl Request<'_> {
    /// Whether a response is one to this request (MS-PCCRR 3.1.5): it speaks of the same segment, of
    /// a block that was asked for, of places that the question has. Any other ends the exchange.
    #[must_use]
    pub fn is_answered_by(&self, response: &Response<'_>) -> bool {
        match (self, response) {
            // Every request may be of a version that the server does not speak.
            (_, Response::Negotiated { .. }) => true,
            (
                Self::GetBlockList { segment, ranges },
                Response::BlockList {
                    segment: of,
                    ranges: held,
                    ..
                },
            ) => {
                let asked = |held: &BlockRange| ranges.iter().any(|asked| asked.overlaps(*held));
                segment == of && held.iter().all(asked)
            }
            (Self::GetBlocks { segment, ranges }, Response::Block(block)) => {
                let first = ranges.iter().map(|range| range.index).min();
                *segment == block.segment && first == Some(block.index)
            }
            (
                Self::GetSegmentList { id, segments, .. },
                Response::SegmentList { id: of, ranges, .. },
            ) => {
                id == of
                    && ranges
                        .iter()
                        .all(|range| range.end() <= length(segments.len()))
            }
            _ => false,
        }
    }

    /// The message as it is sent, preferring a cipher.
    #[must_use]
    pub fn to_bytes(&self, cipher: Cipher) -> Vec<u8> {
        let mut body = Vec::new();
        let (version, kind) = match self {
            Self::Negotiate { min, max } => {
                put_version(&mut body, *min);
                put_version(&mut body, *max);
                (V1, 0)
            }
            Self::GetBlockList { segment, ranges } => {
                put_segment(&mut body, segment);
                put_ranges(&mut body, ranges);
                (V1, 2)
            }
            Self::GetBlocks { segment, ranges } => {
                put_segment(&mut body, segment);
                put_ranges(&mut body, ranges);
                // Data for a verification that the protocol never got.
                body.put_u32(0);
                (V1, 3)
            }
            Self::GetSegmentList { id, segments, blob } => {
                body.extend(id);
                body.put_u32(length(segments.len()));
                for segment in segments {
                    put_segment(&mut body, segment);
                }
                body.put_u32(length(blob.len()));
                body.extend(*blob);
                (V2, 6)
            }
        };
        framed(version, kind, cipher, &body)
    }
}

fn put_version(bytes: &mut Vec<u8>, version: Version) {
    bytes.put_u16(version.minor);
    bytes.put_u16(version.major);
}

fn put_segment(bytes: &mut Vec<u8>, segment: &SegmentId) {
    bytes.put_u32(length(segment.as_slice().len()));
    bytes.put_padded(segment.as_slice());
}

/// Writes ranges, of which those past the most that are read are left out.
fn put_ranges(bytes: &mut Vec<u8>, ranges: &[BlockRange]) {
    let most = usize::try_from(limits::RANGES_MAX).unwrap_or(usize::MAX);
    let ranges = ranges.get(..most).unwrap_or(ranges);
    bytes.put_u32(length(ranges.len()));
    for range in ranges {
        bytes.put_u32(range.index);
        bytes.put_u32(range.count);
    }
}

fn put_header(bytes: &mut Vec<u8>, version: Version, kind: u32, size: usize, cipher: Cipher) {
    put_version(bytes, version);
    bytes.put_u32(kind);
    bytes.put_u32(length(size));
    bytes.put_u32(cipher.number());
}

fn framed(version: Version, kind: u32, cipher: Cipher, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let size = body.len().saturating_add(HEADER);
    put_header(&mut bytes, version, kind, size, cipher);
    bytes.extend(body);
    bytes
}

/// A response: its own length goes before it.
fn answer(version: Version, kind: u32, body: &[u8]) -> Vec<u8> {
    let message = framed(version, kind, Cipher::None, body);
    let mut bytes = Vec::new();
    bytes.put_u32(length(message.len()));
    bytes.extend(message);
    bytes
}

/// Says which versions are spoken here.
#[must_use]
pub fn negotiated() -> Vec<u8> {
    let mut body = Vec::new();
    put_version(&mut body, V1);
    put_version(&mut body, V2);
    answer(V1, 1, &body)
}

/// Says which blocks are here; `next` is the first one after them that is, or 0.
#[must_use]
pub fn block_list(segment: &SegmentId, ranges: &[BlockRange], next: u32) -> Vec<u8> {
    let mut body = Vec::new();
    put_segment(&mut body, segment);
    put_ranges(&mut body, ranges);
    body.put_u32(next);
    answer(V1, 4, &body)
}

/// Says which of the segments that were asked for are here, by their places in the question.
#[must_use]
pub fn segment_list_answer(id: [u8; 16], ranges: &[BlockRange], blob: &[u8]) -> Vec<u8> {
    let mut body = id.to_vec();
    put_ranges(&mut body, ranges);
    body.put_u32(length(blob.len()));
    body.extend(blob);
    answer(V2, 7, &body)
}

/// What stands before and after the data of a block that is sent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BlockFrame {
    /// Goes before the data.
    pub front: Vec<u8>,
    /// Goes after it.
    pub back: Vec<u8>,
}

impl BlockFrame {
    /// Frames data of `bytes` bytes; `next` is the next block after it that is here, or 0.
    #[must_use]
    pub fn new(
        segment: &SegmentId,
        (index, next): (u32, u32),
        (cipher, vector): (Cipher, &[u8]),
        bytes: usize,
    ) -> Self {
        let mut back = vec![0; padding(bytes)];
        back.put_u32(0);
        back.put_u32(length(vector.len()));
        back.extend(vector);
        let mut fields = Vec::with_capacity(96);
        put_segment(&mut fields, segment);
        fields.put_u32(index);
        fields.put_u32(next);
        fields.put_u32(length(bytes));
        let size = [HEADER, fields.len(), bytes, back.len()]
            .into_iter()
            .fold(0, usize::saturating_add);
        let mut front = Vec::with_capacity(fields.len().saturating_add(20));
        front.put_u32(length(size));
        put_header(&mut front, V1, 5, size, cipher);
        front.extend(fields);
        Self { front, back }
    }

    /// Says that a block is not here, or that there is no time for it; `next` is the one after it that is, or 0.
    #[must_use]
    pub fn absent(segment: &SegmentId, index: u32, next: u32) -> Vec<u8> {
        let frame = Self::new(segment, (index, next), (Cipher::None, &[]), 0);
        [frame.front, frame.back].concat()
    }

    /// Bytes of the whole message with its data.
    #[must_use]
    pub fn message_bytes(&self, data: usize) -> usize {
        [self.front.len(), data, self.back.len()]
            .into_iter()
            .fold(0, usize::saturating_add)
    }
}

/// A block that came.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Block<'a> {
    /// Its segment.
    pub segment: SegmentId,
    /// Its place there.
    pub index: u32,
    /// The next one that the server has, or 0.
    pub next: u32,
    /// How its data is encrypted.
    pub cipher: Cipher,
    /// Its data; empty when the server does not have it, or is busy.
    pub data: &'a [u8],
    /// What it was encrypted with.
    pub vector: &'a [u8],
}

/// What a server answers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Response<'a> {
    /// The versions that it speaks.
    Negotiated {
        /// The lowest.
        min: Version,
        /// The highest.
        max: Version,
    },
    /// Blocks that it has.
    BlockList {
        /// The segment.
        segment: SegmentId,
        /// The blocks.
        ranges: Vec<BlockRange>,
        /// The first after them, or 0.
        next: u32,
    },
    /// A block.
    Block(Block<'a>),
    /// Segments that it has, by their places in the question.
    SegmentList {
        /// That of the question.
        id: [u8; 16],
        /// The places.
        ranges: Vec<BlockRange>,
        /// Ages, or what else was added to the protocol.
        blob: &'a [u8],
    },
}

/// Reads a response, with the length that goes before it.
///
/// # Errors
/// See [`MessageError`]. The exchange is over then.
pub fn parse_response(bytes: &[u8]) -> Result<Response<'_>, MessageError> {
    if bytes.len() > limits::RESPONSE_BYTES_MAX.saturating_add(4) {
        return Err(MessageError::TooLong);
    }
    let mut reader = Reader(bytes);
    let said = reader.u32()?;
    let got = reader.0.len();
    if usize::try_from(said) != Ok(got) {
        return Err(MessageError::Size { said, got });
    }
    let (kind, cipher) = header(&mut reader, got)?;
    match kind {
        1 => Ok(Response::Negotiated {
            min: version(&mut reader)?,
            max: version(&mut reader)?,
        }),
        4 => Ok(Response::BlockList {
            segment: segment(&mut reader)?,
            ranges: ranges(&mut reader, limits::BLOCKS_MAX)?,
            next: reader.u32()?,
        }),
        5 => block(reader, cipher).map(Response::Block),
        7 => Ok(Response::SegmentList {
            id: reader.array()?,
            ranges: ranges(&mut reader, u32::MAX)?,
            blob: blob(reader)?,
        }),
        other => Err(MessageError::Type(other)),
    }
}

fn block(mut reader: Reader<'_>, cipher: u32) -> Result<Block<'_>, MessageError> {
    let segment = segment(&mut reader)?;
    let (index, next) = (reader.u32()?, reader.u32()?);
    let data = reader.sized()?;
    reader.pad(data.len())?;
    let verification = reader.sized()?;
    reader.pad(verification.len())?;
    let vector = reader.sized()?;
    if index >= limits::BLOCKS_MAX {
        return Err(MessageError::Blocks);
    }
    // What is not there is not encrypted, whatever the header says.
    let cipher = match data.is_empty() {
        true => Cipher::None,
        false => Cipher::from_number(cipher).ok_or(MessageError::Cipher(cipher))?,
    };
    let fits = data.len() <= limits::SEALED_BYTES_MAX && cipher.shapes(vector, data);
    if !data.is_empty() && !fits {
        return Err(MessageError::Data);
    }
    Ok(Block {
        segment,
        index,
        next,
        cipher,
        data,
        vector,
    })
}

/// How old segments are in a cache, by their places in the message (MS-PCCRR 2.2.6). An age is in
/// hundredths of a second, and ends at 46 hours.
#[must_use]
pub fn ages(entries: impl IntoIterator<Item = (u8, u32)>) -> Vec<u8> {
    let entries: Vec<_> = entries.into_iter().take(255).collect();
    let mut blob = vec![0, 1, 3, u8::try_from(entries.len()).unwrap_or(u8::MAX)];
    for (place, age) in entries {
        let [low, middle, high, _] = age.min(0x00FF_FFFF).to_le_bytes();
        blob.extend([place, low, middle, high]);
    }
    blob
}

/// Reads ages in milliseconds. What is no such blob says nothing.
#[must_use]
pub fn parse_ages(blob: &[u8]) -> Vec<(u8, u64)> {
    let Some(([0, 1, units, count], entries)) = blob.split_first_chunk() else {
        return Vec::new();
    };
    let unit = match units {
        1 => 1000,
        2 => 100,
        3 => 10,
        4 => 1,
        _ => return Vec::new(),
    };
    let (entries, _) = entries.as_chunks::<4>();
    match entries.get(..usize::from(*count)) {
        None => Vec::new(),
        Some(entries) => entries
            .iter()
            .map(|[place, low, middle, high]| {
                let age = u32::from_le_bytes([*low, *middle, *high, 0]);
                (*place, u64::from(age).saturating_mul(unit))
            })
            .collect(),
    }
}
