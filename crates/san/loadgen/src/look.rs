//! A look at a LUN before a load: what it is, and what lies on it. Nothing is changed.

use std::time::Instant;

use iscsi::initiator::{Cdb, Completion};
use ring::{Event, Reactor};
use scsi::client;

use crate::bench::{Agreed, BenchError, Place};
use crate::session::{News, Session};
use crate::{contents, limits, sense};

/// What a LUN is.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Vendor, product and revision.
    pub product: String,
    /// Peripheral device type; 0 is a disk.
    pub device_type: u8,
    /// Bytes.
    pub size: u64,
    /// Bytes of a logical block.
    pub block: u32,
    /// What was agreed on at login.
    pub agreed: Option<Agreed>,
    /// What is recognized on it, where contents were asked for.
    pub contents: Vec<&'static str>,
    /// Keys registered for persistent reservations, where contents were asked for.
    pub registrations: usize,
}

/// Logs in, looks, and goes. `contents`: whether to look also at what lies there.
///
/// # Errors
/// No session; a command that does not end well; a LUN that is no disk.
pub fn look(place: &Place, contents: bool) -> Result<Seen, BenchError> {
    let mut talk = Talk::begin(place)?;
    let data = talk.ask("INQUIRY", client::inquiry_standard(96), 96)?;
    let inquiry = client::inquiry(&data).map_err(unusable)?;
    if inquiry.qualifier != 0 {
        let lun = place.lun;
        return Err(BenchError::Options(format!("the target has no LUN {lun}")));
    }
    let product = [&inquiry.vendor, &inquiry.product, &inquiry.revision];
    let product = product.map(|part| part.trim()).join(" ");
    talk.ask("TEST UNIT READY", client::test_unit_ready(), 0)?;
    let data = talk.ask("READ CAPACITY(16)", client::read_capacity(32), 32)?;
    let capacity = client::capacity(&data).map_err(unusable)?;
    let mut seen = Seen {
        product,
        device_type: inquiry.device_type,
        size: capacity.blocks.saturating_mul(u64::from(capacity.block)),
        block: capacity.block,
        agreed: talk.session.negotiated().map(Agreed::from),
        contents: Vec::new(),
        registrations: 0,
    };
    if contents {
        let head = contents::HEAD_BYTES as u64;
        let tail = seen.size.saturating_sub(contents::TAIL_BYTES as u64);
        let head = talk.read(&seen, 0, head.min(seen.size))?;
        let tail = talk.read(&seen, tail, seen.size)?;
        seen.contents = contents::found(&head, &tail);
        seen.registrations = talk.registrations()?;
    }
    Ok(seen)
}

fn unusable(error: client::BadAnswer) -> BenchError {
    BenchError::Options(error.to_string())
}

/// One session that asks one thing at a time.
struct Talk {
    reactor: Reactor<()>,
    session: Session,
    news: Vec<News>,
    place: Place,
}

impl Talk {
    fn begin(place: &Place) -> Result<Self, BenchError> {
        let reactor: Reactor<()> = Reactor::new(&ring::Options::default())?;
        let session = Session::new(0, place.destination(0), reactor.now());
        let mut talk = Self {
            reactor,
            session,
            news: Vec::new(),
            place: place.clone(),
        };
        talk.until("login", |news| matches!(news, News::Ready { .. }))?;
        Ok(talk)
    }

    /// Turns until there is the news that `is_it` knows.
    fn until(
        &mut self,
        what: &'static str,
        is_it: impl Fn(&News) -> bool,
    ) -> Result<News, BenchError> {
        let end: Instant = self.reactor.now() + limits::LOOK_TIME_MAX;
        let mut events = Vec::new();
        loop {
            self.session.tick(&mut self.reactor, &mut self.news);
            self.session.flush(&mut self.reactor);
            for news in self.news.drain(..) {
                if is_it(&news) {
                    return Ok(news);
                }
                if let News::Lost { why, .. } = news {
                    let portal = self.place.portal;
                    return Err(BenchError::Lost {
                        session: 0,
                        portal,
                        why,
                    });
                }
            }
            if self.reactor.now() > end {
                return Err(BenchError::Silent {
                    portal: self.place.portal,
                    what,
                    seconds: limits::LOOK_TIME_MAX.as_secs(),
                });
            }
            self.reactor.turn(Some(limits::TURN), &mut events)?;
            for event in events.drain(..) {
                if let Event::Io(done) = event {
                    self.session.completed(
                        &mut self.reactor,
                        done.token,
                        done.outcome,
                        &mut self.news,
                    );
                }
            }
        }
    }

    fn once(
        &mut self,
        what: &'static str,
        cdb: [u8; 16],
        len: u32,
    ) -> Result<(Completion, Vec<u8>), BenchError> {
        let Some(task) = self.session.send(Cdb::new(cdb), None, len) else {
            let how = "the target is not accepting commands".to_owned();
            return Err(BenchError::Command { command: what, how });
        };
        let is_it = |news: &News| matches!(news, News::Done(done, _) if done.task == task);
        match self.until(what, is_it)? {
            News::Done(completion, data) => Ok((completion, data)),
            other => Err(BenchError::Command {
                command: what,
                how: format!("{other:?}"),
            }),
        }
    }

    /// Asks, again while there are unit attentions; how it ended then, well or not.
    fn settled(
        &mut self,
        what: &'static str,
        cdb: [u8; 16],
        len: u32,
    ) -> Result<(Completion, Vec<u8>), BenchError> {
        for _ in 0..limits::ATTENTIONS_MAX {
            let (completion, data) = self.once(what, cdb, len)?;
            let told = client::sense(&completion.sense);
            let is_check = completion.status == 2 && !completion.target_failure;
            if !is_check || told.is_none_or(|sense| sense.key != 6) {
                return Ok((completion, data));
            }
        }
        Err(BenchError::Command {
            command: what,
            how: format!("more than {} unit attentions", limits::ATTENTIONS_MAX),
        })
    }

    fn ask(&mut self, what: &'static str, cdb: [u8; 16], len: u32) -> Result<Vec<u8>, BenchError> {
        let (completion, data) = self.settled(what, cdb, len)?;
        if completion.status == 0 && !completion.target_failure {
            return Ok(data);
        }
        let how = sense::told(&completion);
        Err(BenchError::Command { command: what, how })
    }

    /// Bytes `from..to`, rounded outwards to whole blocks.
    fn read(&mut self, seen: &Seen, from: u64, to: u64) -> Result<Vec<u8>, BenchError> {
        let block = u64::from(seen.block);
        let (mut lba, end) = (from / block, to.div_ceil(block));
        let most = (limits::LOOK_BYTES as u64 / block).max(1);
        let mut all = Vec::new();
        while lba < end {
            let blocks = u32::try_from((end - lba).min(most)).unwrap_or(1);
            let cdb = client::read(lba, blocks);
            let data = self.ask("READ(16)", cdb, blocks * seen.block)?;
            if data.len() != blocks as usize * seen.block as usize {
                let how = format!("unexpected response length of {} bytes", data.len());
                let command = "READ(16)";
                return Err(BenchError::Command { command, how });
            }
            all.extend_from_slice(&data);
            lba += u64::from(blocks);
        }
        Ok(all)
    }

    /// Registered keys. Whoever asks is about to overwrite: only a unit that does not know the command
    /// has none for certain, and every other refusal is an error.
    fn registrations(&mut self) -> Result<usize, BenchError> {
        let command = "PERSISTENT RESERVE IN";
        let cdb = client::reserve_in(client::ReadAction::Keys, 8);
        let (completion, header) = self.settled(command, cdb, 8)?;
        let is_unknown = sense::key_and_code(&completion.sense).is_some_and(|(key, _)| key == 5);
        let how = match (completion.target_failure, completion.status) {
            // Each key has eight bytes; how many there are is in the header's length.
            (false, 0) if header.len() == 8 => {
                return Ok((client::wanted(&header).saturating_sub(8) / 8) as usize);
            }
            (false, 0) => format!("unexpected response length of {} bytes", header.len()),
            (false, 2) if is_unknown => return Ok(0),
            _ => sense::told(&completion),
        };
        Err(BenchError::Command { command, how })
    }
}
