//! The store as the engine's log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::AsyncRuntime;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use super::{Reading, Store};
use crate::engine::{Entry, LogId, Runtime, Types, Vote};
use crate::limits;

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, io::Error>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(&range);
        let read = self.look(move |reading| reading.entries(start, end, usize::MAX));
        Ok(read.await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let bytes_max = limits::ENTRIES_BYTES_MAX;
        let read = self.look(move |reading| reading.entries(start, end, bytes_max));
        Ok(read.await?)
    }

    /// Returns a vote for another member as uncommitted, which is all that Raft needs to remember. Otherwise the engine
    /// renews that leader's lease at startup, to protect lease reads. We use none, and a disk witness must vote as soon
    /// as it starts on another node.
    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let own = self.identity().voter;
        Ok(self.look(Reading::vote).await?.map(|mut vote| {
            vote.committed &= vote.leader_id.voted_for == own;
            vote
        }))
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let read = self.look(|reading| {
            let last_purged_log_id = reading.purged()?;
            Ok(LogState {
                last_purged_log_id,
                last_log_id: reading.last()?.or(last_purged_log_id),
            })
        });
        Ok(read.await?)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        Ok(self.change(move |writing| writing.vote(&vote)).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.note_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(*self.inner.committed.lock())
    }

    /// Returns as soon as the entries can be read, so that they travel to the others while our disk
    /// works. What is proposed meanwhile makes one batch: the next write.
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let number = self.begin(move |writing| writing.append(&entries)).await?;
        let store = self.clone();
        Runtime::spawn(async move {
            let synced = store.sync(number).await;
            flushed.io_completed(synced.map_err(io::Error::from));
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let start = last.map_or(0, |last| last.index + 1);
        Ok(self.change(move |writing| writing.truncate(start)).await?)
    }

    async fn purge(&mut self, last: LogId) -> Result<(), io::Error> {
        Ok(self.change(move |writing| writing.purge(last)).await?)
    }
}
