//! Random or sequential reads or writes at a depth (closed loop) or at a rate (open loop).
//!
//! In the open loop a command is due at a fixed time, and its latency counts from then, whether or
//! not the target was ready to take it: a stall shows in full, not only in the one command that hit
//! it. What is due and has no answer at the end counts with the time it has waited.
//!
//! Processor time is that of the whole process between the first command and the last look, so
//! that what the kernel does for it on its own threads counts; whether the client was the limit is
//! told by the share of its one thread.

mod in_flight;
mod run;

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use iscsi::initiator::{ChapLogin, Digest, Negotiated, Settings};
use ring::RingError;
use serde::Serialize;
use thiserror::Error;

pub use self::run::run;
use crate::limits;
use crate::session::Destination;

/// Where a load goes, and as whom.
#[derive(Clone, Debug)]
pub struct Place {
    /// The portal.
    pub portal: SocketAddr,
    /// The target's name.
    pub target: String,
    /// The LUN's number, 0 to 16,383.
    pub lun: u16,
    /// Sessions go to so many LUNs in turn, which have numbers from `lun` on and are alike. One
    /// for most.
    pub luns: u16,
    /// How to prove who we are.
    pub chap: Option<ChapLogin>,
    /// The initiator's name; none: one of our own for each session.
    pub initiator: Option<String>,
    /// Middle bytes of the ISID. Two loads of one name that run at a time need different ones, or
    /// they take each other's sessions over.
    pub isid: [u8; 2],
    /// Whether digests are offered first.
    pub digests: bool,
}

impl Place {
    /// How session number `session` logs in.
    pub(crate) fn destination(&self, session: u32) -> Destination {
        let [.., low] = session.to_be_bytes();
        let own = || format!("iqn.2026-11.local.sanctum:bench-{session}");
        let name = self.initiator.clone().unwrap_or_else(own);
        let [high, middle] = self.isid;
        let isid = [0x80, 0x4c, 0x42, high, middle, low];
        let mut settings = Settings::new(&name, &self.target, isid);
        settings.chap = self.chap.clone();
        if self.digests {
            settings.offer.header_digest = vec![Digest::Crc32c, Digest::None];
            settings.offer.data_digest = vec![Digest::Crc32c, Digest::None];
        }
        let turn = session % u32::from(self.luns.max(1));
        let lun = self.lun.saturating_add(u16::try_from(turn).unwrap_or(0));
        Destination {
            portal: self.portal,
            settings,
            lun: scsi::sam_lun(lun),
        }
    }
}

/// Reads, writes, or both.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Pattern {
    /// Only reads.
    Read,
    /// Only writes. They destroy what is there.
    Write,
    /// Reads and writes; they destroy what is there.
    Mixed {
        /// Of a hundred commands, how many read.
        reads: u8,
    },
}

/// How a write is made durable.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Durability {
    /// As the LUN's cache mode decides.
    CacheMode,
    /// The write has the FUA bit.
    Fua,
    /// SYNCHRONIZE CACHE follows the write's response. The pair counts as one command.
    Flush,
}

/// What to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where.
    pub place: Place,
    /// Sessions.
    pub sessions: usize,
    /// Commands of each session in flight at most.
    pub depth: usize,
    /// Commands a second over all sessions; none: as fast as the depth allows.
    pub rate: Option<u32>,
    /// How long.
    pub time: Duration,
    /// Bytes of each command; whole blocks of the LUN.
    pub bytes: u32,
    /// Bytes of the LUN to be used; none: all.
    pub span: Option<u64>,
    /// What the commands are.
    pub pattern: Pattern,
    /// One after the other instead of at random.
    pub sequential: bool,
    /// How writes are made durable.
    pub durability: Durability,
}

impl Options {
    fn check(&self) -> Result<(), BenchError> {
        let fail = |what: String| Err(BenchError::Options(what));
        if self.sessions == 0 || self.sessions > limits::INITIATORS_MAX {
            return fail(format!(
                "the number of sessions must be 1 to {}",
                limits::INITIATORS_MAX
            ));
        }
        if self.depth == 0 || self.depth > limits::DEPTH_MAX {
            return fail(format!(
                "the queue depth must be 1 to {}",
                limits::DEPTH_MAX
            ));
        }
        let (bytes, most) = (self.bytes, limits::TRANSFER_BYTES_MAX);
        if bytes == 0 || bytes > most || !bytes.is_multiple_of(512) {
            return fail(format!(
                "invalid I/O size of {bytes} bytes: must be a multiple of 512, at most {most}"
            ));
        }
        if self.place.luns == 0 {
            return fail("the number of LUNs must be at least 1".to_owned());
        }
        if self.rate == Some(0) {
            return fail("the rate must be greater than 0".to_owned());
        }
        if matches!(self.pattern, Pattern::Mixed { reads: 101.. }) {
            return fail("the read percentage must be 0 to 100".to_owned());
        }
        Ok(())
    }
}

/// How far a run is, for those who wait for it on another thread, and their wish that it ends.
#[derive(Debug, Default)]
pub struct Watch {
    stop: AtomicBool,
    restart: AtomicBool,
    answered: AtomicU64,
    micros: AtomicU64,
}

impl Watch {
    /// Ends the run early; what was measured until then is told.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Discards the measurements so far and starts the run's time again. The load continues.
    pub fn restart(&self) {
        self.restart.store(true, Ordering::Relaxed);
    }

    /// Whether somebody wants it to end.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Commands answered, and for how long it has measured.
    pub fn progress(&self) -> (u64, Duration) {
        let micros = self.micros.load(Ordering::Relaxed);
        let answered = self.answered.load(Ordering::Relaxed);
        (answered, Duration::from_micros(micros))
    }

    fn tell(&self, answered: u64, since: Duration) {
        let micros = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
        self.answered.store(answered, Ordering::Relaxed);
        self.micros.store(micros, Ordering::Relaxed);
    }
}

/// What keeps a load from being measured.
#[derive(Debug, Error)]
pub enum BenchError {
    /// The options do not fit together, or not to the LUN.
    #[error("{0}")]
    Options(String),
    /// The reactor cannot go on.
    #[error("the I/O driver failed")]
    Ring(#[from] RingError),
    /// A session ended.
    #[error("session {session} with {portal} ended: {why}")]
    Lost {
        /// Which.
        session: usize,
        /// Where to.
        portal: SocketAddr,
        /// How it ended.
        why: String,
    },
    /// No login, or no answer, within a bound.
    #[error("no response from {portal} for {seconds} s while waiting for {what}")]
    Silent {
        /// Who.
        portal: SocketAddr,
        /// What was asked.
        what: &'static str,
        /// For how long.
        seconds: u64,
    },
    /// A command did not end well.
    #[error("{command} failed: {how}")]
    Command {
        /// Which.
        command: &'static str,
        /// Status and sense.
        how: String,
    },
}

/// What a session has agreed on with the target; those that bear on speed.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Agreed {
    /// CRC32C behind headers.
    pub header_digest: bool,
    /// CRC32C behind data.
    pub data_digest: bool,
    /// Longest data segment that we take, in bytes.
    pub receive_segment: u32,
    /// Longest data segment that the target takes.
    pub send_segment: u32,
    /// Longest sequence of data.
    pub burst: u32,
    /// Most data that go before the target asks.
    pub first_burst: u32,
    /// Whether data wait for the target to ask.
    pub initial_r2t: bool,
    /// Whether a command brings data along.
    pub immediate_data: bool,
    /// R2Ts at a time for one command.
    pub outstanding_r2t: u16,
}

impl From<&Negotiated> for Agreed {
    fn from(agreed: &Negotiated) -> Self {
        Self {
            header_digest: agreed.header_digest == Digest::Crc32c,
            data_digest: agreed.data_digest == Digest::Crc32c,
            receive_segment: agreed.max_recv_data_segment_length,
            send_segment: agreed.max_send_data_segment_length,
            burst: agreed.max_burst_length,
            first_burst: agreed.first_burst_length,
            initial_r2t: agreed.initial_r2t,
            immediate_data: agreed.immediate_data,
            outstanding_r2t: agreed.max_outstanding_r2t,
        }
    }
}

/// What was measured.
#[derive(Clone, Debug, Serialize)]
pub struct Figures {
    /// Most commands of one session that were in flight at once: fewer than were asked for where the
    /// target takes no more, or where a rate needs no more.
    pub depth: usize,
    /// Commands that were answered.
    pub commands: u64,
    /// Commands that were due and had no answer at the end; in the open loop they are among the
    /// latencies, with the time they had waited.
    pub unfinished: u64,
    /// Seconds measured.
    pub seconds: f64,
    /// Commands a second.
    pub iops: f64,
    /// Bytes a second, in millions.
    pub megabytes: f64,
    /// Median latency in microseconds.
    pub p50_us: u64,
    /// 99 % are not above.
    pub p99_us: u64,
    /// 99.9 % are not above.
    pub p999_us: u64,
    /// Longest latency.
    pub max_us: u64,
    /// Processor time of this process for each answered command, in microseconds; none without
    /// answers.
    pub cpu_us: Option<f64>,
    /// Share of a core that the client's one thread used.
    pub client_busy: f64,
    /// Whether the client, and not the target or the link, was the limit.
    pub client_is_limit: bool,
    /// Ended before its time, because somebody wanted it.
    pub interrupted: bool,
    /// What was agreed on, in the first session.
    pub agreed: Option<Agreed>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let titles = [
            "IOPS",
            "MB/s",
            "p50 us",
            "p99 us",
            "p99.9 us",
            "max us",
            "unfinished",
        ];
        for title in titles {
            write!(f, "{title:>12}")?;
        }
        writeln!(f)?;
        write!(f, "{:>12.0}{:>12.1}", self.iops, self.megabytes)?;
        for figure in [
            self.p50_us,
            self.p99_us,
            self.p999_us,
            self.max_us,
            self.unfinished,
        ] {
            write!(f, "{figure:>12}")?;
        }
        Ok(())
    }
}
