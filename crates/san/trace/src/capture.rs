//! Capture files: pcap (microseconds or nanoseconds, either byte order) and pcapng.

use std::io::{self, Read};

use pcap_parser::traits::{PcapNGPacketBlock, PcapReaderIterator};
use pcap_parser::{
    Block, InterfaceDescriptionBlock, OptionCode, PcapBlockOwned, PcapError, create_reader,
};
use thiserror::Error;

use crate::limits;
use crate::packet::Link;

/// One packet of a capture.
#[derive(Clone, Debug)]
pub struct Packet {
    /// Nanoseconds since 1970, UTC.
    pub time_ns: u64,
    /// What its bytes begin with.
    pub link: Link,
    /// The bytes.
    pub bytes: Vec<u8>,
    /// How many there were on the wire.
    pub length: usize,
}

/// What keeps a capture from being read.
#[derive(Debug, Error)]
pub enum CaptureError {
    /// Empty.
    #[error("the capture file is empty")]
    Empty,
    /// Neither pcap nor pcapng.
    #[error("the file is not in pcap or pcapng format")]
    Unknown,
    /// The file cannot be read.
    #[error("cannot read the capture file")]
    Read,
    /// A block that is longer than any packet.
    #[error(
        "a block of the capture file is longer than {} bytes",
        limits::BLOCK_BYTES_MAX
    )]
    Long,
    /// Not in the format.
    #[error("the capture file is damaged at byte offset {}", at)]
    Damaged {
        /// Where.
        at: usize,
    },
}

/// How times of an interface are written, and what its packets begin with.
#[derive(Clone, Copy, Debug)]
struct Interface {
    link: Link,
    /// Units a second.
    resolution: u64,
}

/// A capture being read.
pub struct Capture {
    reader: Box<dyn PcapReaderIterator + Send>,
    interfaces: Vec<Interface>,
    capacity: usize,
    /// It is of the newer form (pcapng).
    in_blocks: bool,
    /// It ends in the middle of a packet.
    cut_short: bool,
    at: usize,
}

impl std::fmt::Debug for Capture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Capture")
            .field("interfaces", &self.interfaces)
            .field("at", &self.at)
            .finish_non_exhaustive()
    }
}

/// The first read brings at least a file's header, also from a pipe.
struct Filled<R> {
    inner: R,
    started: bool,
}

impl<R: Read> Read for Filled<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if std::mem::replace(&mut self.started, true) {
            return self.inner.read(buffer);
        }
        let wanted = buffer.len().min(256);
        let mut filled: usize = 0;
        while filled < wanted {
            match self
                .inner
                .read(buffer.get_mut(filled..).unwrap_or_default())
            {
                Ok(0) => break,
                Ok(count) => filled = filled.saturating_add(count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

const CAPACITY: usize = 1024 * 1024;

/// How a pcapng file begins.
const SECTION: [u8; 4] = [0x0a, 0x0d, 0x0d, 0x0a];

/// Type and two lengths: no block is shorter, and the parser does not expect one that says so.
const BLOCK_BYTES_MIN: u32 = 12;

/// Whether the block that begins here says that it is shorter than any can be, in either byte order.
fn is_too_short(data: &[u8]) -> bool {
    let length = data.get(4..8).and_then(|length| length.try_into().ok());
    length.is_some_and(|length| {
        u32::from_le_bytes(length).min(u32::from_be_bytes(length)) < BLOCK_BYTES_MIN
    })
}

impl Capture {
    /// Looks at the file's header.
    ///
    /// # Errors
    /// [`CaptureError`]
    pub fn new<R: Read + Send + 'static>(file: R) -> Result<Self, CaptureError> {
        let file = Filled {
            inner: file,
            started: false,
        };
        let reader = create_reader(CAPACITY, file).map_err(|error| match error {
            PcapError::Eof => CaptureError::Empty,
            PcapError::ReadError => CaptureError::Read,
            _ => CaptureError::Unknown,
        })?;
        Ok(Self {
            in_blocks: reader.data().starts_with(&SECTION),
            reader,
            interfaces: Vec::new(),
            capacity: CAPACITY,
            cut_short: false,
            at: 0,
        })
    }

    /// Whether the file ended in the middle of a packet.
    #[must_use]
    pub const fn is_cut_short(&self) -> bool {
        self.cut_short
    }

    /// The next packet; none at the end.
    ///
    /// # Errors
    /// [`CaptureError`]; what came before it was good.
    pub fn next_packet(&mut self) -> Result<Option<Packet>, CaptureError> {
        loop {
            if self.in_blocks && is_too_short(self.reader.data()) {
                return Err(CaptureError::Damaged { at: self.at });
            }
            let (step, offset) = match self.reader.next() {
                Ok((offset, block)) => (taken(&mut self.interfaces, &block), offset),
                Err(PcapError::Eof) => return Ok(None),
                Err(PcapError::UnexpectedEof) => {
                    self.cut_short = true;
                    return Ok(None);
                }
                Err(PcapError::Incomplete(_)) => {
                    self.refill()?;
                    continue;
                }
                Err(PcapError::BufferTooSmall) => {
                    self.grow()?;
                    continue;
                }
                Err(PcapError::ReadError) => return Err(CaptureError::Read),
                Err(_) => return Err(CaptureError::Damaged { at: self.at }),
            };
            // A block without length would be read for ever.
            if offset == 0 {
                return Err(CaptureError::Damaged { at: self.at });
            }
            self.reader.consume(offset);
            self.at = self.at.saturating_add(offset);
            match step {
                Step::Packet(packet) => return Ok(Some(packet)),
                Step::Nothing => {}
                Step::Damaged => return Err(CaptureError::Damaged { at: self.at }),
            }
        }
    }

    /// Reads more; a buffer that is full grows first.
    fn refill(&mut self) -> Result<(), CaptureError> {
        let before = self.reader.data().len();
        self.reader.refill().map_err(|_| CaptureError::Read)?;
        if self.reader.data().len() == before && !self.reader.reader_exhausted() {
            return self.grow();
        }
        Ok(())
    }

    fn grow(&mut self) -> Result<(), CaptureError> {
        let more = self.capacity.saturating_mul(2);
        if more > limits::BLOCK_BYTES_MAX || !self.reader.grow(more) {
            return Err(CaptureError::Long);
        }
        self.capacity = more;
        self.reader.refill().map_err(|_| CaptureError::Read)
    }
}

enum Step {
    Packet(Packet),
    Nothing,
    Damaged,
}

fn taken(interfaces: &mut Vec<Interface>, block: &PcapBlockOwned<'_>) -> Step {
    match block {
        PcapBlockOwned::LegacyHeader(header) => {
            let nanoseconds = header.is_nanosecond_precision();
            *interfaces = vec![Interface {
                link: Link::from_number(header.network.0),
                resolution: if nanoseconds {
                    1_000_000_000
                } else {
                    1_000_000
                },
            }];
            Step::Nothing
        }
        PcapBlockOwned::Legacy(packet) => {
            let Some(interface) = interfaces.first() else {
                return Step::Damaged;
            };
            let unit = 1_000_000_000_u64.checked_div(interface.resolution);
            let seconds = u64::from(packet.ts_sec).saturating_mul(1_000_000_000);
            let rest = u64::from(packet.ts_usec).saturating_mul(unit.unwrap_or(1));
            Step::Packet(Packet {
                time_ns: seconds.saturating_add(rest),
                link: interface.link,
                bytes: packet.data.to_vec(),
                length: packet.origlen as usize,
            })
        }
        PcapBlockOwned::NG(block) => of_section(interfaces, block),
    }
}

fn of_section(interfaces: &mut Vec<Interface>, block: &Block<'_>) -> Step {
    match block {
        Block::SectionHeader(_) => {
            interfaces.clear();
            Step::Nothing
        }
        Block::InterfaceDescription(description) => {
            if interfaces.len() >= limits::INTERFACES_MAX {
                return Step::Damaged;
            }
            interfaces.push(Interface {
                link: Link::from_number(description.linktype.0),
                resolution: resolution(description),
            });
            Step::Nothing
        }
        Block::EnhancedPacket(packet) => {
            let Some(interface) = interfaces.get(packet.if_id as usize) else {
                return Step::Damaged;
            };
            let units = u64::from(packet.ts_high) << 32 | u64::from(packet.ts_low);
            let nanos = u128::from(units).saturating_mul(1_000_000_000);
            let nanos = nanos.checked_div(u128::from(interface.resolution));
            Step::Packet(Packet {
                time_ns: u64::try_from(nanos.unwrap_or(0)).unwrap_or(u64::MAX),
                link: interface.link,
                bytes: packet.packet_data().to_vec(),
                length: packet.origlen as usize,
            })
        }
        Block::SimplePacket(packet) => {
            let Some(interface) = interfaces.first() else {
                return Step::Damaged;
            };
            Step::Packet(Packet {
                time_ns: 0,
                link: interface.link,
                bytes: packet.packet_data().to_vec(),
                length: packet.origlen as usize,
            })
        }
        _ => Step::Nothing,
    }
}

/// Units a second: a power of ten, or of two with the highest bit set.
fn resolution(description: &InterfaceDescriptionBlock<'_>) -> u64 {
    let mut options = description.options.iter();
    let option = options.find(|option| option.code == OptionCode::IfTsresol);
    let exponent = option.and_then(|option| option.value.first().copied());
    let exponent = exponent.unwrap_or(6);
    let units = if exponent & 0x80 == 0 {
        10_u64.checked_pow(exponent.into())
    } else {
        2_u64.checked_pow((exponent & 0x7f).into())
    };
    units.unwrap_or(1_000_000)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[test]
    fn a_block_that_is_shorter_than_any_can_be() {
        let section = [
            0x0a, 0x0d, 0x0d, 0x0a, 28, 0, 0, 0, 0x4d, 0x3c, 0x2b, 0x1a, 1, 0, 0, 0, 0xff, 0xff,
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 28, 0, 0, 0,
        ];
        let process = [
            1, 0, 0, 0x80, 4, 0, 0, 0, 0, 0, 0, 0, 0xff, 0, 0x28, 0, 0, 0,
        ];
        let mut file = Capture::new(Cursor::new([&section[..], &process].concat())).unwrap();
        let read = file.next_packet();
        assert!(
            matches!(read, Err(CaptureError::Damaged { at: 28 })),
            "{read:?}"
        );
    }
}
