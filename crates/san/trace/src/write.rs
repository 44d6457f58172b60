//! Writes packets as a pcap file, in nanoseconds.

use std::io::{self, Write};

use crate::limits;
use crate::packet::Link;

/// A pcap file being written.
#[derive(Debug)]
pub struct PcapWriter<W> {
    out: W,
}

impl<W: Write> PcapWriter<W> {
    /// Writes the file's header; all packets begin with `link`.
    ///
    /// # Errors
    /// What the file says.
    pub fn new(mut out: W, link: Link) -> io::Result<Self> {
        let snap = u32::try_from(limits::PACKET_BYTES_MAX).unwrap_or(u32::MAX);
        let mut header = Vec::with_capacity(24);
        header.extend(0xa1b2_3c4d_u32.to_le_bytes());
        header.extend(2_u16.to_le_bytes());
        header.extend(4_u16.to_le_bytes());
        header.extend([0; 8]);
        header.extend(snap.to_le_bytes());
        header.extend(link.to_number().to_le_bytes());
        out.write_all(&header)?;
        Ok(Self { out })
    }

    /// Writes a packet.
    ///
    /// # Errors
    /// What the file says.
    pub fn packet(&mut self, time_ns: u64, bytes: &[u8], length: usize) -> io::Result<()> {
        let seconds = u32::try_from(time_ns / 1_000_000_000).unwrap_or(u32::MAX);
        let nanos = u32::try_from(time_ns % 1_000_000_000).unwrap_or(0);
        let len = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        let mut header = [0; 16];
        let fields = [seconds, nanos, len(bytes.len()), len(length)];
        for (place, field) in header.as_chunks_mut::<4>().0.iter_mut().zip(fields) {
            place.copy_from_slice(&field.to_le_bytes());
        }
        self.out.write_all(&header)?;
        self.out.write_all(bytes)
    }

    /// Hands over to the system what was written.
    ///
    /// # Errors
    /// What the file says.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
