//! The loop that measures.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use iscsi::initiator::{Completion, TaskId};
use ring::{Buffer, Event, Reactor, SharedBuffer};
use rustix::time::{ClockId, clock_gettime};

use super::in_flight::{InFlight, Sent};
use super::{Agreed, BenchError, Durability, Figures, Options, Pattern, Watch};
use crate::limits::{self, HANG};
use crate::session::{News, Session};
use crate::{cdb, sense};

/// Share of its core above which the client is taken for the limit.
const BUSY: f64 = 0.95;

/// Runs it, until its time is over or `watch` ends it.
///
/// # Errors
/// Whatever keeps the sessions from their work; a command that does not end well.
pub fn run(options: &Options, watch: &Watch) -> Result<Figures, BenchError> {
    let mut reactor: Reactor<()> = Reactor::new(&ring::Options::default())?;
    let begun = reactor.now();
    let mut bench = Bench::new(options, begun)?;
    let mut events = Vec::new();
    let mut start: Option<(Instant, Clocks)> = None;
    loop {
        let wait = start.map_or(limits::TURN, |(start, _)| {
            bench.until_due(options, start, reactor.now())
        });
        reactor.turn(Some(wait), &mut events)?;
        let now = reactor.now();
        for event in events.drain(..) {
            let Event::Io(done) = event else { continue };
            let place = Session::place_of(done.token) as usize;
            if let Some(port) = bench.ports.get_mut(place) {
                port.session
                    .completed(&mut reactor, done.token, done.outcome, &mut port.news);
            }
        }
        bench.listen(&mut reactor, options, now)?;
        if start.is_some() && watch.restart.swap(false, Ordering::Relaxed) {
            bench.latencies.reset();
            (bench.answered, bench.issued) = (0, 0);
            start = Some((now, Clocks::now()));
        }
        match start {
            None if bench.is_calm() => start = Some((now, Clocks::now())),
            None if watch.is_stopped() => {
                return Ok(bench.figures(options, now, now, None));
            }
            None if now > begun + HANG => {
                return Err(BenchError::Silent {
                    portal: options.place.portal,
                    what: "login and READ CAPACITY",
                    seconds: HANG.as_secs(),
                });
            }
            None => bench.calm(now),
            Some((start, clocks)) => {
                watch.tell(bench.answered, now.saturating_duration_since(start));
                if now >= start + options.time || watch.is_stopped() {
                    let spent = clocks.since();
                    let mut figures = bench.figures(options, start, now, Some(spent));
                    figures.interrupted = now < start + options.time;
                    return Ok(figures);
                }
                bench.watch(options, now)?;
                bench.fill(options, start, now);
            }
        }
        for port in &mut bench.ports {
            port.session.flush(&mut reactor);
        }
    }
}

/// Processor time, of the process and of this thread.
#[derive(Clone, Copy, Debug)]
struct Clocks {
    process: Duration,
    thread: Duration,
}

impl Clocks {
    fn now() -> Self {
        let read = |clock| {
            let time = clock_gettime(clock);
            let seconds = Duration::from_secs(u64::try_from(time.tv_sec).unwrap_or(0));
            seconds + Duration::from_nanos(u64::try_from(time.tv_nsec).unwrap_or(0))
        };
        Self {
            process: read(ClockId::ProcessCPUTime),
            thread: read(ClockId::ThreadCPUTime),
        }
    }

    fn since(self) -> Self {
        let now = Self::now();
        Self {
            process: now.process.saturating_sub(self.process),
            thread: now.thread.saturating_sub(self.thread),
        }
    }
}

/// One session.
struct Port {
    session: Session,
    news: Vec<News>,
    /// When each command in flight was due.
    due: InFlight,
    /// When each completed write that still needs its flush was due.
    unflushed: VecDeque<Instant>,
    /// Its attentions are behind it, and it knows the capacity.
    is_calm: bool,
    /// When it was answered last.
    heard: Instant,
}

impl Port {
    /// Sends the flushes of completed writes, as far as the command window allows.
    fn send_flushes(&mut self) {
        while let Some(&due) = self.unflushed.front()
            && let Some(task) = self.session.send(cdb::flush(), None, 0)
        {
            self.unflushed.pop_front();
            self.due.insert(task, due, false);
        }
    }
}

struct Bench {
    ports: Vec<Port>,
    latencies: Histogram<u64>,
    answered: u64,
    /// Most commands of one session in flight at once.
    depth: usize,
    rng: fastrand::Rng,
    next: u64,
    /// Commands issued in the open loop.
    issued: u64,
    /// Places for a command.
    slots: u64,
    /// Blocks of a command.
    blocks: u32,
    payload: SharedBuffer,
    agreed: Option<Agreed>,
}

impl Bench {
    fn new(options: &Options, now: Instant) -> Result<Self, BenchError> {
        options.check()?;
        let latencies = Histogram::new_with_bounds(1, 3_600_000_000, 3)
            .map_err(|error| BenchError::Options(error.to_string()))?;
        let port = |place| Port {
            session: Session::new(place, options.place.destination(place), now),
            news: Vec::new(),
            due: InFlight::default(),
            unflushed: VecDeque::new(),
            is_calm: false,
            heard: now,
        };
        // With a fixed seed, a run would find the blocks of the previous run cached or allocated.
        let mut rng = fastrand::Rng::new();
        // Not zeros: disks and targets have short ways for those.
        let mut payload = Buffer::zeroed(options.bytes as usize);
        rng.fill(&mut payload);
        Ok(Self {
            ports: (0u32..).take(options.sessions).map(port).collect(),
            latencies,
            answered: 0,
            depth: 0,
            rng,
            next: 0,
            issued: 0,
            slots: 0,
            blocks: 0,
            payload: payload.share(),
            agreed: None,
        })
    }

    fn is_calm(&self) -> bool {
        self.ports.iter().all(|port| port.is_calm)
    }

    /// When a number of commands is due in the open loop.
    fn due(options: &Options, start: Instant, number: u64) -> Option<Instant> {
        let rate = u64::from(options.rate?);
        let rest = (number % rate) * 1_000_000_000 / rate;
        Some(start + Duration::from_secs(number / rate) + Duration::from_nanos(rest))
    }

    /// How long nothing is to be sent.
    fn until_due(&self, options: &Options, start: Instant, now: Instant) -> Duration {
        let due = Self::due(options, start, self.issued);
        let wait = due.map(|due| due.saturating_duration_since(now));
        // What is due and found no room waits for an answer.
        wait.filter(|wait| !wait.is_zero())
            .map_or(limits::TURN, |wait| wait.min(limits::TURN))
    }

    fn listen(
        &mut self,
        reactor: &mut Reactor<()>,
        options: &Options,
        now: Instant,
    ) -> Result<(), BenchError> {
        for place in 0..self.ports.len() {
            let port = &mut self.ports[place];
            port.session.tick(reactor, &mut port.news);
            let mut news = std::mem::take(&mut port.news);
            for news in news.drain(..) {
                match news {
                    News::Done(completion, data) => {
                        self.done(place, &completion, &data, options, now)?;
                    }
                    News::Lost { why, .. } => {
                        return Err(BenchError::Lost {
                            session: place,
                            portal: options.place.portal,
                            why,
                        });
                    }
                    News::Ready { .. } if place == 0 => {
                        self.agreed = self.ports[0].session.negotiated().map(Agreed::from);
                    }
                    News::Ready { .. } | News::Function(..) => {}
                }
            }
            self.ports[place].news = news;
        }
        Ok(())
    }

    fn done(
        &mut self,
        place: usize,
        completion: &Completion,
        data: &[u8],
        options: &Options,
        now: Instant,
    ) -> Result<(), BenchError> {
        let port = &mut self.ports[place];
        port.heard = now;
        let Some(Sent { due, needs_flush }) = port.due.remove(completion.task) else {
            return Ok(());
        };
        let good = completion.status == 0 && !completion.target_failure;
        if needs_flush && good {
            port.unflushed.push_back(due);
            return Ok(());
        }
        if port.is_calm && good {
            self.answered += 1;
            self.record(now.saturating_duration_since(due));
            return Ok(());
        }
        if good {
            port.is_calm = true;
            port.session.discard_data();
            return self.measured(data, options);
        }
        let attention = sense::key_and_code(&completion.sense).is_some_and(|(key, _)| key == 6);
        if attention && !port.is_calm {
            return Ok(());
        }
        let command = if port.is_calm {
            "a benchmark command"
        } else {
            "READ CAPACITY(16)"
        };
        let how = sense::told(completion);
        Err(BenchError::Command { command, how })
    }

    fn record(&mut self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.latencies.saturating_record(micros.max(1));
    }

    /// READ CAPACITY was answered.
    fn measured(&mut self, data: &[u8], options: &Options) -> Result<(), BenchError> {
        let fail = |what: String| Err(BenchError::Options(what));
        let Some((blocks, length)) = cdb::capacity(data).filter(|(_, length)| *length > 0) else {
            return fail(format!("invalid READ CAPACITY data {data:02x?}"));
        };
        let bytes = options.bytes;
        if !bytes.is_multiple_of(length) {
            return fail(format!(
                "the I/O size of {bytes} bytes is not a multiple of the LUN's block size of {length} bytes"
            ));
        }
        self.blocks = bytes / length;
        let span = options.span.map(|span| span / u64::from(length));
        let blocks = span.map_or(blocks, |span| blocks.min(span));
        let slots = blocks / u64::from(self.blocks);
        // Of several LUNs the smallest counts.
        self.slots = match self.slots {
            0 => slots,
            known => known.min(slots),
        };
        if slots == 0 {
            return fail("the I/O size is larger than the tested range of the LUN".to_owned());
        }
        Ok(())
    }

    /// Asks for the capacity until the attentions are behind.
    fn calm(&mut self, now: Instant) {
        for port in &mut self.ports {
            if !port.is_calm && port.due.is_empty() && port.session.room() > 0 {
                let task = port
                    .session
                    .send(cdb::read_capacity(), None, cdb::CAPACITY_BYTES);
                if let Some(task) = task {
                    port.due.insert(task, now, false);
                }
            }
        }
    }

    /// A target that answers nothing for too long ends the run; nobody is helped by waiting on.
    fn watch(&self, options: &Options, now: Instant) -> Result<(), BenchError> {
        let silent = |port: &&Port| !port.due.is_empty() && now > port.heard + HANG;
        if self.ports.iter().find(silent).is_some() {
            return Err(BenchError::Silent {
                portal: options.place.portal,
                what: "benchmark commands",
                seconds: HANG.as_secs(),
            });
        }
        Ok(())
    }

    /// Sends what is due, one command a session in turn, until all are full.
    fn fill(&mut self, options: &Options, start: Instant, now: Instant) {
        self.ports.iter_mut().for_each(Port::send_flushes);
        let mut sent = true;
        while std::mem::take(&mut sent) {
            for place in 0..self.ports.len() {
                let due = Self::due(options, start, self.issued).unwrap_or(now);
                if due > now {
                    return;
                }
                let port = &self.ports[place];
                if port.due.len() >= options.depth || port.session.room() == 0 {
                    continue;
                }
                if let Some((task, needs_flush)) = self.send(place, options) {
                    let port = &mut self.ports[place];
                    if port.due.is_empty() {
                        port.heard = now;
                    }
                    port.due.insert(task, due, needs_flush);
                    self.depth = self.depth.max(port.due.len());
                    self.issued += 1;
                    sent = true;
                }
            }
        }
    }

    /// Also returns whether a flush must follow the command.
    fn send(&mut self, place: usize, options: &Options) -> Option<(TaskId, bool)> {
        let slot = if options.sequential {
            let next = self.next;
            self.next = (next + 1) % self.slots;
            next
        } else {
            self.rng.u64(..self.slots)
        };
        let writes = match options.pattern {
            Pattern::Read => false,
            Pattern::Write => true,
            Pattern::Mixed { reads } => self.rng.u8(..100) >= reads,
        };
        let lba = slot * u64::from(self.blocks);
        let session = &mut self.ports[place].session;
        let task = if writes {
            let fua = options.durability == Durability::Fua;
            let data = Some(self.payload.clone());
            session.send(cdb::write(lba, self.blocks, fua), data, 0)
        } else {
            session.send(cdb::read(lba, self.blocks), None, options.bytes)
        };
        Some((task?, writes && options.durability == Durability::Flush))
    }

    #[expect(clippy::cast_precision_loss, reason = "figures for people")]
    fn figures(
        mut self,
        options: &Options,
        start: Instant,
        now: Instant,
        spent: Option<Clocks>,
    ) -> Figures {
        let seconds = now.saturating_duration_since(start).as_secs_f64();
        let waiting: Vec<Instant> = self
            .ports
            .iter()
            .filter(|port| port.is_calm)
            .flat_map(|port| port.due.due_times().chain(port.unflushed.iter().copied()))
            .collect();
        let mut unfinished = waiting.len() as u64;
        if options.rate.is_some() {
            for due in waiting {
                self.record(now.saturating_duration_since(due));
            }
            while let Some(due) = Self::due(options, start, self.issued).filter(|due| *due <= now) {
                self.record(now.saturating_duration_since(due));
                self.issued += 1;
                unfinished += 1;
            }
        }
        let a_second = |count: f64| if seconds > 0.0 { count / seconds } else { 0.0 };
        let iops = a_second(self.answered as f64);
        let busy = spent.map_or(0.0, |spent| a_second(spent.thread.as_secs_f64()));
        let cpu = spent.filter(|_| self.answered > 0);
        let cpu = cpu.map(|spent| spent.process.as_secs_f64() * 1e6 / self.answered as f64);
        let at = |quantile| self.latencies.value_at_quantile(quantile);
        Figures {
            depth: self.depth,
            commands: self.answered,
            unfinished,
            seconds,
            iops,
            megabytes: iops * f64::from(options.bytes) / 1e6,
            p50_us: at(0.5),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: self.latencies.max(),
            cpu_us: cpu,
            client_busy: busy,
            client_is_limit: busy >= BUSY,
            interrupted: spent.is_none(),
            agreed: self.agreed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Place;
    use super::*;

    fn options(rate: u32) -> Options {
        Options {
            place: Place {
                portal: ([127, 0, 0, 1], 3260).into(),
                target: "iqn.2026-11.test:none".to_owned(),
                lun: 0,
                luns: 1,
                chap: None,
                initiator: None,
                isid: [0; 2],
                digests: false,
            },
            sessions: 1,
            depth: 4,
            rate: Some(rate),
            time: Duration::from_secs(1),
            bytes: 4096,
            span: None,
            pattern: Pattern::Read,
            sequential: false,
            durability: Durability::CacheMode,
        }
    }

    fn any_moment() -> Instant {
        let reactor: Reactor<()> = Reactor::new(&ring::Options::default()).unwrap();
        reactor.now()
    }

    #[test]
    fn commands_are_due_at_their_rate_and_the_wait_ends_there() {
        let (options, start) = (options(3000), any_moment());
        let due = |number| Bench::due(&options, start, number).unwrap() - start;
        assert_eq!(due(0), Duration::ZERO);
        assert_eq!(due(1), Duration::from_nanos(333_333));
        assert_eq!(due(3_000_000_000), Duration::from_secs(1_000_000));
        let mut bench = Bench::new(&options, start).unwrap();
        bench.issued = 1;
        assert_eq!(bench.until_due(&options, start, start), due(1));
        let late = start + Duration::from_millis(1);
        assert_eq!(bench.until_due(&options, start, late), limits::TURN);
    }

    #[test]
    fn a_stall_shows_in_all_that_was_due() {
        // A target that takes nothing for a second: at 1000 a second, half have waited half of it.
        let (options, start) = (options(1000), any_moment());
        let bench = Bench::new(&options, start).unwrap();
        let end = start + Duration::from_secs(1);
        let figures = bench.figures(&options, start, end, None);
        assert_eq!((figures.commands, figures.unfinished), (0, 1001));
        assert!((499_000..=502_000).contains(&figures.p50_us), "{figures}");
        assert!(figures.max_us >= 999_000, "{figures}");
    }

    #[test]
    fn sessions_go_to_the_luns_in_turn() {
        let place = Place {
            lun: 1,
            luns: 3,
            ..options(1).place
        };
        let luns = (0..5).map(|session| place.destination(session).lun);
        let wanted = [1, 2, 3, 1, 2].map(scsi::sam_lun);
        assert!(luns.eq(wanted));
    }

    #[test]
    fn options_that_make_no_sense_are_refused() {
        let now = any_moment();
        let bad = [
            Options {
                sessions: 0,
                ..options(1)
            },
            Options {
                depth: 0,
                ..options(1)
            },
            Options {
                bytes: 1000,
                ..options(1)
            },
            options(0),
            Options {
                place: Place {
                    luns: 0,
                    ..options(1).place
                },
                ..options(1)
            },
            Options {
                pattern: Pattern::Mixed { reads: 101 },
                ..options(1)
            },
        ];
        for options in bad {
            assert!(matches!(
                Bench::new(&options, now),
                Err(BenchError::Options(_))
            ));
        }
    }
}
