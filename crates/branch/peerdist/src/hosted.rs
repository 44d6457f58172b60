//! Offers to a hosted cache (MS-PCHC).
//!
//! A client that fetched something from the content server tells the cache of its branch, which
//! comes for it with the retrieval protocol. Version 1 travels in TLS and brings the hashes and keys
//! of one segment, so that the cache can check what it gets; version 2 names up to 128 segments,
//! and the cache keeps what it can neither read nor check.

use crate::content::{ContentError, ContentInformation};
use crate::identity::{Algorithm, SegmentId};
use crate::limits;
use crate::wire::{Put, Reader, Truncated, length};

/// Where offers of version 1 go, over TLS.
pub const PATH_V1: &str = "/C574AC30-5794-4AEE-B1BB-6651C5315029/";

/// Where offers of version 2 go.
pub const PATH_V2: &str = "/0131501b-d67f-491b-9a40-c4bf27bcb4d4/";

/// Says which program a content was fetched by; feeds statistics alone.
pub type ContentTag = [u8; 16];

/// The tag of a name, filled with zeros.
#[must_use]
pub fn tag(name: &str) -> ContentTag {
    let mut tag = [0; 16];
    for (to, from) in tag.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    tag
}

/// A segment in an offer of version 2.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct OfferedSegment {
    /// Bytes of its blocks but the last.
    pub block_bytes: u32,
    /// Its bytes.
    pub length: u32,
    /// The program that fetched it.
    pub tag: ContentTag,
    /// What its identifier is made with; `None` for one that is not known, of which nothing is
    /// fetched.
    pub algorithm: Option<Algorithm>,
    /// Its identifier.
    pub segment: SegmentId,
}

/// What a client tells the cache.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Message {
    /// Version 1: there is this segment.
    InitialOffer(SegmentId),
    /// Version 1: its hashes and keys.
    SegmentInfo {
        /// The program that fetched it.
        tag: ContentTag,
        /// Describes exactly one segment, when it is right. A wrong one is answered and forgotten.
        information: Result<ContentInformation, ContentError>,
    },
    /// Version 2: there are these segments.
    BatchedOffer(Vec<OfferedSegment>),
}

/// An offer as it came.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Offer {
    /// Where the offerer answers the retrieval protocol.
    pub port: u16,
    /// What it tells.
    pub message: Message,
}

/// Why an offer is dropped.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum OfferError {
    /// Fields are missing.
    #[error("the offer is truncated")]
    Truncated,
    /// Longer than any offer.
    #[error("the offer exceeds the maximum size")]
    TooLong,
    /// Each address takes its own version only.
    #[error("offer version {0} is not supported on this port")]
    Version(u8),
    /// A type that is not known, or not in this version.
    #[error("offer type {0} is not supported on this port")]
    Type(u16),
    /// No identifier has so many bytes.
    #[error("invalid segment identifier length")]
    Identifier,
    /// 1 to 128 can be offered.
    #[error("invalid number of segments in an offer ({0})")]
    Segments(usize),
    /// Tags have 16 bytes.
    #[error("invalid content tag length ({0} bytes)")]
    Tag(u16),
}

impl From<Truncated> for OfferError {
    fn from(_: Truncated) -> Self {
        Self::Truncated
    }
}

impl OfferedSegment {
    /// How many blocks there are to fetch: none where the algorithm is not known, or the sizes are
    /// none that a segment of it has.
    #[must_use]
    pub fn blocks(&self) -> u32 {
        let block_bytes = match self.algorithm {
            // Its only block is as long as itself, whatever is said of it.
            Some(Algorithm::TruncatedSha512) => self.length,
            _ => self.block_bytes,
        };
        match self.algorithm {
            Some(algorithm) if algorithm.cuts(self.length, block_bytes) => {
                self.length.div_ceil(block_bytes)
            }
            _ => 0,
        }
    }

    /// Its algorithm on the wire; those of longer identifiers have none.
    fn number(&self) -> Option<u8> {
        match self.algorithm? {
            Algorithm::Sha256 => Some(1),
            Algorithm::TruncatedSha512 => Some(4),
            Algorithm::Sha384 | Algorithm::Sha512 => None,
        }
    }
}

/// Reads an offer of the version that its address takes.
///
/// # Errors
/// See [`OfferError`]. It is not answered then.
pub fn parse_offer(version: u8, bytes: &[u8]) -> Result<Offer, OfferError> {
    if bytes.len() > limits::OFFER_BYTES_MAX {
        return Err(OfferError::TooLong);
    }
    let mut reader = Reader(bytes);
    let (_minor, major) = (reader.u8()?, reader.u8()?);
    if major != version {
        return Err(OfferError::Version(major));
    }
    let kind = reader.u16()?;
    reader.take(4)?;
    let port = reader.u16()?;
    reader.take(6)?;
    let message = match (version, kind) {
        (1, 1) => {
            Message::InitialOffer(SegmentId::from_slice(reader.0).ok_or(OfferError::Identifier)?)
        }
        (1, 2) => Message::SegmentInfo {
            tag: reader.array()?,
            information: ContentInformation::parse_segment_info(reader.0),
        },
        (2, 3) => Message::BatchedOffer(offered(reader)?),
        (_, other) => return Err(OfferError::Type(other)),
    };
    Ok(Offer { port, message })
}

fn offered(mut reader: Reader<'_>) -> Result<Vec<OfferedSegment>, OfferError> {
    let mut segments = Vec::new();
    while !reader.0.is_empty() {
        if segments.len() == limits::OFFERED_SEGMENTS_MAX {
            return Err(OfferError::Segments(segments.len().saturating_add(1)));
        }
        let (block_bytes, length) = (reader.u32()?, reader.u32()?);
        let tag_bytes = reader.u16()?;
        if tag_bytes != 16 {
            return Err(OfferError::Tag(tag_bytes));
        }
        let tag = reader.array()?;
        let algorithm = match reader.u8()? {
            1 => Some(Algorithm::Sha256),
            4 => Some(Algorithm::TruncatedSha512),
            _ => None,
        };
        let segment = SegmentId::from_slice(reader.take(32)?).ok_or(OfferError::Identifier)?;
        segments.push(OfferedSegment {
            block_bytes,
            length,
            tag,
            algorithm,
            segment,
        });
    }
    match segments.is_empty() {
        true => Err(OfferError::Segments(0)),
        false => Ok(segments),
    }
}

impl Offer {
    /// The message as it is sent. Segments that version 2 has no words for are left out.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let (version, kind) = match &self.message {
            Message::InitialOffer(_) => (1, 1),
            Message::SegmentInfo { .. } => (1, 2),
            Message::BatchedOffer(_) => (2, 3),
        };
        let mut bytes = vec![0, version];
        bytes.put_u16(kind);
        bytes.extend([0; 4]);
        bytes.put_u16(self.port);
        bytes.extend([0; 6]);
        match &self.message {
            Message::InitialOffer(segment) => bytes.extend(segment.as_slice()),
            Message::SegmentInfo { tag, information } => {
                bytes.extend(tag);
                if let Ok(information) = information {
                    bytes.extend(information.to_segment_info());
                }
            }
            Message::BatchedOffer(segments) => {
                for segment in segments {
                    let Some(algorithm) = segment.number() else {
                        continue;
                    };
                    bytes.put_u32(segment.block_bytes);
                    bytes.put_u32(segment.length);
                    bytes.put_u16(length(segment.tag.len()).try_into().unwrap_or(u16::MAX));
                    bytes.extend(segment.tag);
                    bytes.push(algorithm);
                    bytes.extend(segment.segment.as_slice());
                }
            }
        }
        bytes
    }
}

/// What the cache answers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    /// It knows enough.
    Ok,
    /// To an initial offer: send the hashes.
    Interested,
}

impl Answer {
    /// The message as it is sent.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 5] {
        match self {
            Self::Ok => [0, 0, 0, 1, 0],
            Self::Interested => [0, 0, 0, 1, 1],
        }
    }

    /// Reads an answer; `None` for what is none.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0, 0, 0, 1, 0] => Some(Self::Ok),
            [0, 0, 0, 1, 1] => Some(Self::Interested),
            _ => None,
        }
    }
}
