//! WRITE USING TOKEN: what a token stands for, or zeros, written to ranges of this LUN.

use std::sync::Arc;

use super::device::{DESCRIPTOR, Device};
use super::errand::Ask;
use super::extended::{Copying, Orders};
use super::span::{Rest, Side, Span, Wrong};
use super::token::{self, Rod, TOKEN, VULNERABLE};
use super::{INEXACT, INVALID_COPY, TOKEN_REVOKED, TOKEN_TYPE, TOKEN_UNKNOWN};
use crate::attention::NexusState;
use crate::command::Response;
use crate::limits;
use crate::opcodes::{Begun, Start};
use crate::unit::Unit;
use crate::wire;

/// ROD TYPE of the one token that nobody has to ask for: it stands for zeros.
pub(super) const ZEROS: u32 = 0xffff_0001;

/// Where a list has its token, and its first range.
const AT: usize = 16;
const HEADER: usize = 536;

pub(crate) fn write_using_token(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let most = HEADER.saturating_add(limits::TOKEN_RANGES.saturating_mul(16));
    let list_len = token::list_len(start, HEADER, most)?;
    let orders = Orders::Redeeming(Redeeming {
        initiator: Arc::clone(&start.command.nexus.initiator),
        identifier: start.cdb.u32(6),
        wanted: None,
    });
    Ok(Copying::job(list_len, state, orders))
}

/// A WRITE USING TOKEN that does not know yet what to copy.
#[derive(Debug)]
pub(super) struct Redeeming {
    initiator: Arc<str>,
    identifier: u32,
    wanted: Option<Wanted>,
}

/// What a list asks for.
struct Wanted {
    /// `None`: zeros.
    token: Option<Vec<u8>>,
    /// DEL_TKN: the token is not needed any more.
    deletes: bool,
    /// Blocks of what it stands for that are left out at the start.
    offset: u64,
    ranges: Vec<(u64, u32)>,
}

impl std::fmt::Debug for Wanted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Whoever has the token may read by it.
        f.debug_struct("Wanted")
            .field("offset", &self.offset)
            .field("ranges", &self.ranges.len())
            .finish_non_exhaustive()
    }
}

fn parse(list: &[u8], unit: &Unit) -> Result<Wanted, Response> {
    let flags = wire::byte(list, 2);
    // IMMED: a copy in the background is not offered.
    if flags & 0x01 != 0 {
        return Err(Response::invalid_parameter(2, Some(0)));
    }
    let token = list.get(AT..AT.saturating_add(TOKEN)).unwrap_or_default();
    let ranges = token::ranges(list, HEADER, unit)?;
    let token = match wire::be32(token, 0) {
        ZEROS => None,
        VULNERABLE => Some(token.to_vec()),
        _ => return Err(Response::illegal(TOKEN_TYPE)),
    };
    Ok(Wanted {
        token,
        deletes: flags & 0x02 != 0,
        offset: wire::be64(list, 8),
        ranges,
    })
}

impl Redeeming {
    pub(super) const fn identifier(&self) -> u32 {
        self.identifier
    }

    /// The parameter list is there: what must be asked first, or the runs where nothing must.
    pub(super) fn received(
        &mut self,
        list: &[u8],
        unit: &Unit,
    ) -> Result<(Option<Ask>, Option<Runs>), Response> {
        let wanted = parse(list, unit)?;
        let Some(token) = &wanted.token else {
            return Ok((None, Some(Runs::zeros(&wanted, unit)?)));
        };
        // A token says which LUN it is of.
        let descriptor = token.get(16..DESCRIPTOR.saturating_add(16));
        let source = Device::read(descriptor.unwrap_or_default());
        self.wanted = Some(wanted);
        Ok((Some(Ask::Find(vec![source])), None))
    }

    /// The LUN that the token is of, where the session has it.
    pub(super) fn found(&mut self, source: Option<&Unit>, unit: &Unit) -> Result<Runs, Response> {
        let unknown = || Response::illegal(TOKEN_UNKNOWN);
        let (Some(source), Some(wanted)) = (source, self.wanted.take()) else {
            return Err(unknown());
        };
        let token = wanted.token.as_deref().unwrap_or_default();
        let mut rods = source.rods.iter();
        let rod = rods.find(|rod| rod.is(token, &self.initiator));
        let rod = Arc::clone(rod.ok_or_else(unknown)?);
        let runs = Runs::of(rod, source, &wanted, unit)?;
        runs.check()?;
        Ok(runs)
    }
}

/// What WRITE USING TOKEN copies, run by run.
#[derive(Debug)]
pub(super) struct Runs {
    rod: Option<Arc<Rod>>,
    deletes: bool,
    runs: Vec<(Option<Side>, Side, u64)>,
}

/// How far something is through a list of ranges.
struct Cursor<'a> {
    ranges: std::slice::Iter<'a, (u64, u32)>,
    lba: u64,
    /// Bytes left of the range.
    left: u64,
    block_size: u64,
}

impl<'a> Cursor<'a> {
    fn new(ranges: &'a [(u64, u32)], unit: &Unit) -> Self {
        Self {
            ranges: ranges.iter(),
            lba: 0,
            left: 0,
            block_size: u64::from(unit.block_size.max(1)),
        }
    }

    /// Goes on to a range with something left; `false` behind the last one.
    fn open(&mut self) -> bool {
        while self.left == 0 {
            let Some((lba, blocks)) = self.ranges.next() else {
                return false;
            };
            self.lba = *lba;
            self.left = u64::from(*blocks).saturating_mul(self.block_size);
        }
        true
    }

    fn skip(&mut self, bytes: u64) {
        let blocks = bytes.checked_div(self.block_size).unwrap_or(0);
        self.lba = self.lba.saturating_add(blocks);
        self.left = self.left.saturating_sub(bytes);
    }
}

impl Runs {
    fn side(unit: &Unit, lba: u64) -> Result<Side, Response> {
        Side::new(unit, lba).map_err(Response::illegal)
    }

    fn zeros(wanted: &Wanted, unit: &Unit) -> Result<Self, Response> {
        let mut runs = Vec::new();
        let mut to = Cursor::new(&wanted.ranges, unit);
        while to.open() {
            runs.push((None, Self::side(unit, to.lba)?, to.left));
            to.skip(to.left);
        }
        Ok(Self {
            rod: None,
            deletes: false,
            runs,
        })
    }

    fn of(rod: Arc<Rod>, source: &Unit, wanted: &Wanted, unit: &Unit) -> Result<Self, Response> {
        let mut from = Cursor::new(rod.ranges(), source);
        let mut to = Cursor::new(&wanted.ranges, unit);
        let mut offset = wanted.offset.saturating_mul(from.block_size);
        while offset > 0 && from.open() {
            let bytes = offset.min(from.left);
            from.skip(bytes);
            offset = offset.saturating_sub(bytes);
        }
        let mut runs = Vec::new();
        while to.open() {
            // More than the token stands for.
            if !from.open() {
                return Err(Response::invalid_parameter(8, Some(7)));
            }
            let bytes = from.left.min(to.left);
            if !bytes.is_multiple_of(to.block_size) || !bytes.is_multiple_of(from.block_size) {
                return Err(Response::illegal(INEXACT));
            }
            let sides = (Self::side(source, from.lba)?, Self::side(unit, to.lba)?);
            runs.push((Some(sides.0), sides.1, bytes));
            from.skip(bytes);
            to.skip(bytes);
        }
        let runs = Self {
            rod: Some(rod),
            deletes: wanted.deletes,
            runs,
        };
        // Its own first write would revoke the token.
        if source.identity.naa == unit.identity.naa && runs.overlaps(&wanted.ranges) {
            return Err(Response::illegal(INVALID_COPY));
        }
        Ok(runs)
    }

    /// Whether some of these ranges are what the token stands for.
    fn overlaps(&self, ranges: &[(u64, u32)]) -> bool {
        let own = self.rod.as_ref().map(|rod| rod.ranges());
        let end = |range: &(u64, u32)| range.0.saturating_add(u64::from(range.1));
        let hit = |a: &(u64, u32)| ranges.iter().any(|b| a.0 < end(b) && b.0 < end(a));
        own.unwrap_or_default().iter().any(hit)
    }

    pub(super) fn span(&self, number: usize) -> Option<Result<Span, Wrong>> {
        let (source, to, bytes) = self.runs.get(number)?;
        let span = Span::new(source.clone(), to.clone(), *bytes, Rest::Refused);
        Some(span)
    }

    /// Whether the token still stands for what it was made of. As long as somebody asks, it is in use.
    pub(super) fn check(&self) -> Result<(), Response> {
        let Some(rod) = &self.rod else {
            return Ok(());
        };
        if !rod.is_good() {
            return Err(Response::illegal(TOKEN_REVOKED));
        }
        rod.touch();
        Ok(())
    }

    /// All is copied.
    pub(super) fn finished(&self) {
        if let Some(rod) = &self.rod {
            rod.touch();
            if self.deletes {
                rod.kill();
            }
        }
    }
}
