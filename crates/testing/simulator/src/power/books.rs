//! What was promised about each sector, and so what may be found in it.
//!
//! Beginnings and ends are counted, and that is the time here. Of two writes of a sector the one that
//! began after the other had ended is newer; of two that overlap in time either may be the one that stays.
//! So what holds names a moment, and nothing that had ended before it may be found.

use std::ops::Range;

use super::Violation;
use crate::content::Content;

/// A write of one sector.
#[derive(Clone, Copy, Debug)]
struct Version {
    write: u64,
    /// What the sector has of it: the write's number, or 0 for zeros.
    content: u64,
    began: u64,
    /// When whoever asked for it heard of its end, or was gone; `u64::MAX` before that.
    ended: u64,
    acknowledged: bool,
    /// Promised to outlive a power cut, by its own acknowledgement.
    stable: bool,
    /// The device has told that it may be lost: a later flush promises nothing about it.
    doubtful: bool,
}

impl Version {
    /// What has always been there.
    const fn old(content: u64) -> Self {
        Self {
            write: 0,
            content,
            began: 0,
            ended: 0,
            acknowledged: true,
            stable: true,
            doubtful: false,
        }
    }

    /// Whether it was promised to outlive a power cut, where all that had ended by `flushed` was made
    /// stable.
    const fn is_promised(&self, flushed: u64) -> bool {
        let by_flush = self.acknowledged && !self.doubtful && self.ended <= flushed;
        self.stable || by_flush
    }
}

/// An atomic write.
#[derive(Clone, Debug)]
struct Atomic {
    write: u64,
    place: Range<usize>,
    began: u64,
    /// As that of its [`Version`]s.
    ended: u64,
}

/// The books of a device.
#[derive(Debug)]
pub(super) struct Books {
    sectors: Vec<Vec<Version>>,
    /// Since the device was opened.
    atomic: Vec<Atomic>,
    now: u64,
    flushed: u64,
}

impl Books {
    /// Of a device full of zeros.
    pub(super) fn new(sectors: usize) -> Self {
        Self {
            sectors: vec![vec![Version::old(0)]; sectors],
            atomic: Vec::new(),
            now: 0,
            flushed: 0,
        }
    }

    pub(super) const fn now(&self) -> u64 {
        self.now
    }

    /// Something begins or ends.
    pub(super) const fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    /// A write begins; `content` is 0 for zeros. Nothing else touches the one place of an `atomic` one meanwhile.
    pub(super) fn begin(
        &mut self,
        write: u64,
        content: u64,
        places: &[Range<usize>],
        atomic: bool,
    ) {
        let version = Version {
            write,
            content,
            began: self.tick(),
            ended: u64::MAX,
            acknowledged: false,
            stable: false,
            doubtful: false,
        };
        for sector in places.iter().cloned().flatten() {
            self.sectors[sector].push(version);
        }
        let atomic = places.iter().filter(|_| atomic);
        self.atomic.extend(atomic.map(|place| Atomic {
            write,
            place: place.clone(),
            began: version.began,
            ended: u64::MAX,
        }));
    }

    /// A write has ended, well or not; `stable`: by the rule of its mode that is a promise.
    pub(super) fn end(&mut self, write: u64, places: &[Range<usize>], well: bool, stable: bool) {
        let ended = self.tick();
        for atomic in self.atomic.iter_mut().filter(|it| it.write == write) {
            atomic.ended = ended;
        }
        for sector in places.iter().cloned().flatten() {
            let versions = self.sectors[sector].iter_mut();
            for version in versions.filter(|version| version.write == write) {
                version.ended = ended;
                version.acknowledged = well;
                version.stable = well && stable;
            }
        }
    }

    /// All that was acknowledged before `began` is stable now.
    pub(super) fn flushed(&mut self, began: u64) {
        self.flushed = self.flushed.max(began);
    }

    /// Whoever had asked for something is gone. With `loss` the device is known to have lost data, so
    /// what is not stable by now is in doubt for good.
    pub(super) fn close(&mut self, loss: bool) {
        let (ended, flushed) = (self.tick(), self.flushed);
        for atomic in &mut self.atomic {
            atomic.ended = atomic.ended.min(ended);
        }
        for version in self.sectors.iter_mut().flatten() {
            version.ended = version.ended.min(ended);
            version.doubtful |= loss && !version.is_promised(flushed);
        }
    }

    /// Forgets what cannot be found any more. Only while nobody reads.
    pub(super) fn forget(&mut self) {
        for versions in &mut self.sectors {
            let promised = versions.iter().filter(|it| it.is_promised(self.flushed));
            let since = promised.map(|it| it.began).max().unwrap_or_default();
            versions.retain(|it| it.ended >= since);
        }
    }

    /// The device was opened and looked at: what there was of atomic writes was whole.
    pub(super) fn forget_atomic(&mut self) {
        self.atomic.clear();
    }

    /// Whether a read that began then has found each atomic write whole, or nothing of it: whether no sector has one while
    /// another one has what was there before.
    pub(super) fn whole(
        &self,
        place: &Range<usize>,
        found: &[Content],
        began: u64,
    ) -> Result<(), Violation> {
        let content = |sector: usize| found.get(sector - place.start)?.operation();
        for atomic in self.atomic.iter().filter(|it| it.ended <= began) {
            let seen = atomic.place.start.max(place.start)..atomic.place.end.min(place.end);
            let is_older = |sector: &usize| {
                let versions = self.sectors[*sector].iter();
                let mut same = versions.filter(|it| Some(it.content) == content(*sector));
                same.clone().count() > 0 && same.all(|it| it.ended < atomic.began)
            };
            let new = seen.clone().find(|it| content(*it) == Some(atomic.write));
            let old = seen.clone().find(is_older);
            if let (Some(new), Some(old)) = (new, old) {
                let write = atomic.write;
                return Err(Violation::Torn { write, new, old });
            }
        }
        Ok(())
    }

    /// A read that began then has found this.
    pub(super) fn read(&self, sector: usize, found: Content, began: u64) -> Result<(), Violation> {
        let holds = |it: &Version| it.acknowledged && it.ended <= began;
        self.judge(sector, found, holds)
            .map_err(|(write, found)| Violation::Read {
                sector,
                write,
                found,
            })
    }

    /// After a power cut a sector has this, and has it for good. Whether something newer was lost that
    /// had been acknowledged.
    pub(super) fn recover(&mut self, sector: usize, found: Content) -> Result<bool, Violation> {
        let holds = |it: &Version| it.is_promised(self.flushed);
        self.judge(sector, found, holds)
            .map_err(|(write, found)| Violation::Lost {
                sector,
                write,
                found,
            })?;
        let content = found.operation().unwrap_or_default();
        let versions = &mut self.sectors[sector];
        let acknowledged = versions.iter().filter(|it| it.acknowledged);
        let newest = acknowledged.max_by_key(|it| it.began);
        let lost = newest.is_some_and(|it| it.content != content);
        *versions = vec![Version::old(content)];
        Ok(lost)
    }

    /// Whether a sector may have what was found, where some versions `holds`. If not: the write that is
    /// missing, and what is there.
    fn judge(
        &self,
        sector: usize,
        found: Content,
        holds: impl Fn(&Version) -> bool,
    ) -> Result<(), (u64, String)> {
        let versions = &self.sectors[sector];
        let newest = versions
            .iter()
            .filter(|it| holds(it))
            .max_by_key(|it| it.began);
        let (write, since) = newest.map_or((0, 0), |it| (it.write, it.began));
        let content = match found {
            Content::Tag(tag) if tag.lba != sector as u64 => None,
            found => found.operation(),
        };
        let may = |it: &Version| Some(it.content) == content && it.ended >= since;
        if versions.iter().any(may) {
            return Ok(());
        }
        let found = match found {
            Content::Zero => "zeros".to_owned(),
            Content::Tag(tag) => format!("write {} of sector {}", tag.operation, tag.lba),
            Content::Garbage => "what nobody has written".to_owned(),
        };
        Err((write, found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::Tag;

    #[expect(
        clippy::single_range_in_vec_init,
        reason = "one range, not its numbers"
    )]
    const PLACE: [Range<usize>; 1] = [0..1];

    fn found(operation: u64) -> Content {
        match operation {
            0 => Content::Zero,
            operation => Content::Tag(Tag {
                operation,
                lba: 0,
                value: 0,
            }),
        }
    }

    fn write(books: &mut Books, number: u64, stable: bool) {
        books.begin(number, number, &PLACE, false);
        books.end(number, &PLACE, true, stable);
    }

    #[test]
    fn what_was_promised_may_not_be_older() {
        for flush in [false, true] {
            let mut books = Books::new(1);
            write(&mut books, 1, !flush);
            if flush {
                let began = books.tick();
                books.flushed(began);
            }
            write(&mut books, 2, false);
            books.begin(3, 3, &PLACE, false);
            books.close(false);
            assert!(
                books
                    .judge(0, found(0), |it| it.is_promised(books.flushed))
                    .is_err()
            );
            for (number, lost) in [(1, true), (2, false)] {
                let mut books = Books {
                    sectors: books.sectors.clone(),
                    atomic: Vec::new(),
                    ..books
                };
                assert_eq!(books.recover(0, found(number)).ok(), Some(lost));
                assert!(books.read(0, found(number), books.now()).is_ok());
            }
            assert!(books.recover(0, found(3)).is_ok());
        }
    }

    #[test]
    fn a_flush_promises_nothing_about_what_it_did_not_cover() {
        let mut books = Books::new(1);
        books.begin(1, 1, &PLACE, false);
        let began = books.tick();
        books.end(1, &PLACE, true, false);
        books.flushed(began);
        assert_eq!(books.recover(0, found(0)).ok(), Some(true));
        // What was in doubt when the device was closed stays so.
        write(&mut books, 2, false);
        books.close(true);
        let began = books.tick();
        books.flushed(began);
        assert_eq!(books.recover(0, found(0)).ok(), Some(true));
    }

    #[test]
    fn reads_find_what_was_there_meanwhile() {
        let mut books = Books::new(1);
        write(&mut books, 1, false);
        let early = books.tick();
        write(&mut books, 2, true);
        let late = books.tick();
        assert!(books.read(0, found(1), early).is_ok());
        assert!(books.read(0, found(2), early).is_ok());
        assert!(books.read(0, found(1), late).is_err());
        assert!(books.read(0, Content::Garbage, late).is_err());
        books.forget();
        assert_eq!(books.sectors[0].len(), 1);
    }

    #[test]
    #[expect(
        clippy::single_range_in_vec_init,
        reason = "a write of one range is a list of one"
    )]
    fn an_atomic_write_is_whole_or_not_there() {
        let mut books = Books::new(3);
        books.begin(1, 1, &[0..3], false);
        books.end(1, &[0..3], true, true);
        books.begin(2, 2, &[0..3], true);
        let meanwhile = books.tick();
        books.end(2, &[0..3], false, false);
        books.begin(3, 3, &[2..3], false);
        books.end(3, &[2..3], true, false);
        let now = books.tick();
        let seen = |writes: [u64; 3], began| {
            let contents = writes.iter().enumerate().map(|(sector, operation)| {
                Content::Tag(Tag {
                    operation: *operation,
                    lba: sector as u64,
                    value: 0,
                })
            });
            let contents: Vec<_> = contents.collect();
            books.whole(&(0..3), &contents, began).is_ok()
        };
        assert!(seen([1, 1, 1], now) && seen([2, 2, 2], now));
        assert!(seen([1, 1, 3], now) && seen([2, 2, 3], now));
        assert!(!seen([2, 1, 3], now) && !seen([2, 2, 1], now));
        assert!(seen([2, 1, 3], meanwhile), "it was under way");
    }
}
