//! A copy under way: runs one after the other, by EXTENDED COPY's segments or WRITE USING TOKEN's ranges.

use std::sync::Arc;

use super::device::Device;
use super::errand::{Answer, Ask};
use super::list::{self, Amount, Cscd, Descriptor, List};
use super::results::{Entry, Results};
use super::span::{Place, Progress, Rest, Side, Span, Wrong};
use super::write::{Redeeming, Runs};
use super::{CLEARED, GRANULARITY, Segment, UNREACHABLE, WRONG_TYPE, token};
use crate::attention::NexusState;
use crate::command::Response;
use crate::job::{Input, Job, Turn};
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::sense::{Code, Key, Sense};
use crate::unit::Unit;
use crate::wire;

/// The CSCD descriptor ID of the LUN that the command was sent to.
const HERE: u16 = 0xffff;

/// A copy.
#[derive(Debug)]
pub(crate) struct Copying {
    pub(super) list_len: u32,
    pub(super) results: Arc<Results>,
    pub(super) orders: Orders,
    pub(super) entry: Option<Entry>,
    /// The run that is being copied, and its place among all.
    span: Option<Span>,
    number: usize,
}

/// What is to be copied.
#[derive(Debug)]
pub(super) enum Orders {
    /// The parameter list of EXTENDED COPY is to come; `true`: that with a long list identifier.
    Listed(bool),
    /// That of WRITE USING TOKEN is.
    Redeeming(Redeeming),
    Segments(List, Vec<Option<Arc<Unit>>>),
    Runs(Runs),
}

pub(crate) fn extended(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let long = start.cdb.u8(1) & 0x1f == 0x01;
    let header = if long { 48 } else { 16 };
    let most = wire::index(limits::COPY_LIST).saturating_add(header);
    let list_len = token::list_len(start, header, most)?;
    let orders = Orders::Listed(long);
    Ok(Copying::job(list_len, state, orders))
}

impl Copying {
    pub(super) fn job(list_len: u32, state: &mut NexusState, orders: Orders) -> Job {
        Job::Copy(Box::new(Self {
            list_len,
            results: Arc::clone(state.copies()),
            orders,
            entry: None,
            span: None,
            number: 0,
        }))
    }

    pub(crate) fn start(&self) -> Turn {
        match self.list_len {
            0 => Turn::GOOD,
            len => Turn::Receive(len),
        }
    }

    pub(crate) fn resume(&mut self, with: Input<'_>, unit: &Unit) -> Turn {
        let next = match with {
            Input::Data(data) => {
                let list = data.get(..wire::index(self.list_len)).unwrap_or(data);
                self.received(list, unit)
            }
            Input::Copy(Answer::Found(units)) => self.found(units, unit),
            Input::Copy(Answer::Ran { response, late }) => self.ran(response, *late),
            Input::Disk(_) => return Turn::confused(),
        };
        next.unwrap_or_else(|response| self.end(response, false))
    }

    fn end(&mut self, response: Response, whole: bool) -> Turn {
        if let Some(entry) = self.entry.take() {
            entry.end(&response, whole);
        }
        Turn::Done(response)
    }

    fn received(&mut self, bytes: &[u8], unit: &Unit) -> Result<Turn, Response> {
        let long = match &mut self.orders {
            Orders::Listed(long) => *long,
            Orders::Redeeming(redeeming) => {
                let (ask, runs) = redeeming.received(bytes, unit)?;
                let identifier = Some(redeeming.identifier());
                self.entry = Some(Entry::open(&self.results, identifier, 0x11)?);
                if let Some(runs) = runs {
                    self.orders = Orders::Runs(runs);
                }
                return ask.map_or_else(|| self.next(), |ask| Ok(Turn::Copy(ask)));
            }
            Orders::Segments(..) | Orders::Runs(_) => return Ok(Turn::confused()),
        };
        let list = list::parse(long, bytes, unit.identity.spc3)?;
        let entry = Entry::open(&self.results, list.identifier, u8::from(long))?;
        self.entry = Some(entry);
        let mut devices: Vec<_> = list.devices.iter().map(|it| it.device.clone()).collect();
        devices.push(Device::of(unit));
        self.orders = Orders::Segments(list, Vec::new());
        Ok(Turn::Copy(Ask::Find(devices)))
    }

    fn found(&mut self, units: &[Option<Arc<Unit>>], unit: &Unit) -> Result<Turn, Response> {
        match &mut self.orders {
            Orders::Segments(_, known) => *known = units.to_vec(),
            Orders::Redeeming(redeeming) => {
                let source = units.first().and_then(Option::as_deref);
                let runs = redeeming.found(source, unit)?;
                self.orders = Orders::Runs(runs);
            }
            Orders::Listed(_) | Orders::Runs(_) => return Ok(Turn::confused()),
        }
        self.next()
    }

    /// The next errand, or the end.
    fn next(&mut self) -> Result<Turn, Response> {
        loop {
            if let Some(span) = &mut self.span {
                if let Some(errand) = span.next() {
                    return Ok(Turn::Copy(Ask::Run(errand)));
                }
                self.span = None;
                self.number = self.number.saturating_add(1);
                if let Some(entry) = &self.entry {
                    entry.segment();
                }
            }
            let span = match &self.orders {
                Orders::Segments(list, units) => segment(list, units, self.number),
                Orders::Runs(runs) => runs.span(self.number),
                Orders::Listed(_) | Orders::Redeeming(_) => return Ok(Turn::confused()),
            };
            match span {
                Some(Ok(span)) => self.span = Some(span),
                Some(Err(wrong)) => return Err(self.refusal(wrong)),
                None => return Ok(self.finished()),
            }
        }
    }

    fn finished(&mut self) -> Turn {
        if let Orders::Runs(runs) = &self.orders {
            runs.finished();
        }
        self.end(Response::good(), true)
    }

    fn ran(&mut self, response: &Response, late: bool) -> Result<Turn, Response> {
        let (Some(span), Some(entry)) = (&mut self.span, &self.entry) else {
            return Ok(Turn::confused());
        };
        if let Orders::Runs(runs) = &self.orders
            && span.is_reading()
        {
            // What was read may be newer than the token.
            runs.check()?;
        }
        match span.answered(response) {
            Ok(Progress::Next(errand)) if !entry.is_cancelled() => {
                return Ok(Turn::Copy(Ask::Run(errand)));
            }
            Ok(Progress::Next(_)) => {}
            Ok(Progress::Copied(bytes)) => entry.copied(bytes, span.block_size()),
            Err(wrong) => return Err(self.refusal(wrong)),
        }
        if entry.is_cancelled() {
            return Err(Response::error(Key::CopyAborted, CLEARED));
        }
        // An initiator that has a token asks how far it came, and goes on from there.
        if late && !span.is_done() && entry.has_copied() && matches!(self.orders, Orders::Runs(_)) {
            return Ok(self.end(Response::good(), false));
        }
        self.next()
    }

    /// COPY ABORTED, and where; a token's ranges have no descriptors to point into.
    fn refusal(&self, wrong: Wrong) -> Response {
        if matches!(self.orders, Orders::Runs(_)) {
            return Response::error(Key::CopyAborted, wrong.code);
        }
        let segment = Segment {
            number: wire::len16(self.number),
            byte: match wrong.place {
                Place::Run => 0,
                Place::Source => 4,
                Place::Destination => 6,
                Place::Amount => 8,
                Place::SourceBlocks => 12,
                Place::DestinationBlocks => 20,
            },
            forwarded: wrong.forwarded,
        };
        Response::check(Sense::copy_aborted(wrong.code, segment))
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.list_len
    }
}

/// A segment as a run; `None` behind the last one.
fn segment(list: &List, units: &[Option<Arc<Unit>>], number: usize) -> Option<Result<Span, Wrong>> {
    let segment = list.segments.get(number)?;
    Some(span(list, units, segment))
}

fn span(list: &List, units: &[Option<Arc<Unit>>], segment: &Descriptor) -> Result<Span, Wrong> {
    let side = |id: u16, lba: u64, place: Place| {
        side(list, units, id, lba).map_err(|code| Wrong::new(code, place))
    };
    let source = side(segment.source, segment.source_lba, Place::Source)?;
    let to = side(
        segment.destination,
        segment.destination_lba,
        Place::Destination,
    )?;
    if segment.has_offsets {
        return Err(Wrong::new(GRANULARITY, Place::Run));
    }
    let bytes = match segment.amount {
        Amount::SourceBlocks(blocks) => u64::from(blocks).saturating_mul(source.block_size()),
        Amount::DestinationBlocks(blocks) => u64::from(blocks).saturating_mul(to.block_size()),
        Amount::Bytes(bytes) => u64::from(bytes),
    };
    if bytes > u64::from(limits::COPY_SEGMENT_BYTES) {
        return Err(Wrong::new(Code::INVALID_PARAMETER, Place::Amount));
    }
    let padded = device(list, segment.destination).is_some_and(|cscd| cscd.pad);
    let rest = if padded { Rest::Padded } else { Rest::Refused };
    Span::new(Some(source), to, bytes, rest)
}

fn device(list: &List, id: u16) -> Option<&Cscd> {
    list.devices.get(usize::from(id))
}

/// A place on the LUN that a segment names.
fn side(list: &List, units: &[Option<Arc<Unit>>], id: u16, lba: u64) -> Result<Side, Code> {
    // The one that the command was sent to was looked up last.
    let place = match id {
        HERE => list.devices.len(),
        id if usize::from(id) < list.devices.len() => usize::from(id),
        _ => return Err(UNREACHABLE),
    };
    let cscd = device(list, id);
    let unit = units.get(place).and_then(Option::as_ref);
    let Some(unit) = unit.filter(|_| !cscd.is_some_and(|cscd| cscd.null)) else {
        return Err(UNREACHABLE);
    };
    if cscd.is_some_and(|cscd| cscd.kind != 0 || ![0, unit.block_size].contains(&cscd.block_size)) {
        return Err(WRONG_TYPE);
    }
    Side::new(unit, lba)
}
