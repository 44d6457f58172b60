//! What lies where in the store's file, and the transactions over it.
//!
//! | table | key | value |
//! |---|---|---|
//! | `facts` | a name | format, identity, opening, changes, vote, committed, purged, restored |
//! | `log` | index | an entry |
//! | `snapshot` | `meta` or `image` | the last snapshot |
//! | `peers` | voter | the newest that was seen of its store |
//!
//! The format's number alone is big-endian and never changes its place or shape: any release can
//! read it. All else is postcard and belongs to that number, the engine's own types included; tests
//! pin their bytes.

use redb::{
    Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
    TableError, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{FORMAT, StoreError};
use crate::engine::{Entry, LogId, SnapshotMeta, Vote};
use crate::machine::Image;
use crate::peers::{Mark, Opening};
use crate::{Identity, VoterId};

const FACTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("facts");
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const SNAPSHOT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshot");
const PEERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("peers");

fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, StoreError> {
    postcard::from_bytes(bytes).map_err(|_| StoreError::Damaged { what })
}

fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, StoreError> {
    postcard::to_vec(value).map_err(|_| StoreError::Damaged { what })
}

/// One view of the store.
pub(super) struct Reading {
    transaction: ReadTransaction,
}

impl Reading {
    pub(super) fn begin(database: &Database) -> Result<Self, StoreError> {
        let transaction = database.begin_read();
        let transaction =
            transaction.map_err(|e| StoreError::disk("starting a read transaction", e))?;
        Ok(Self { transaction })
    }

    fn table<K: redb::Key + 'static, V: redb::Value + 'static>(
        &self,
        table: TableDefinition<'_, K, V>,
    ) -> Result<ReadOnlyTable<K, V>, StoreError> {
        let opened = self.transaction.open_table(table);
        opened.map_err(|e| StoreError::disk("reading a table", e))
    }

    fn fact<T: DeserializeOwned>(&self, name: &'static str) -> Result<Option<T>, StoreError> {
        let table = self.table(FACTS)?;
        let found = table.get(name);
        let found = found.map_err(|e| StoreError::disk("reading metadata", e))?;
        found.map(|bytes| decode(name, bytes.value())).transpose()
    }

    /// The format's number, `None` where the store was never finished.
    pub(super) fn format(&self) -> Result<Option<u32>, StoreError> {
        let table = match self.transaction.open_table(FACTS) {
            Ok(table) => table,
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(StoreError::disk("reading a table", error)),
        };
        let found = table.get("format");
        let found = found.map_err(|e| StoreError::disk("reading the format version", e))?;
        let Some(found) = found else { return Ok(None) };
        let bytes = found.value().try_into();
        let bytes = bytes.map_err(|_| StoreError::Damaged { what: "format" })?;
        Ok(Some(u32::from_be_bytes(bytes)))
    }

    pub(super) fn known_format(&self) -> Result<(), StoreError> {
        match self.format()? {
            Some(FORMAT) => Ok(()),
            Some(found) => Err(StoreError::Format { found }),
            None => Err(StoreError::Damaged { what: "format" }),
        }
    }

    pub(super) fn identity(&self) -> Result<Identity, StoreError> {
        let found = self.fact("identity")?;
        found.ok_or(StoreError::Damaged { what: "identity" })
    }

    pub(super) fn changes(&self) -> Result<u64, StoreError> {
        Ok(self.fact("changes")?.unwrap_or(0))
    }

    pub(super) fn opening(&self) -> Result<Option<Opening>, StoreError> {
        self.fact("opening")
    }

    pub(super) fn is_restored(&self) -> Result<bool, StoreError> {
        Ok(self.fact("restored")?.unwrap_or(false))
    }

    pub(super) fn vote(&self) -> Result<Option<Vote>, StoreError> {
        self.fact("vote")
    }

    pub(super) fn committed(&self) -> Result<Option<LogId>, StoreError> {
        Ok(self.fact("committed")?.flatten())
    }

    pub(super) fn purged(&self) -> Result<Option<LogId>, StoreError> {
        self.fact("purged")
    }

    pub(super) fn last(&self) -> Result<Option<LogId>, StoreError> {
        let table = self.table(LOG)?;
        let last = table.last();
        let last = last.map_err(|e| StoreError::disk("reading the log", e))?;
        let last = last.map(|(_, bytes)| decode::<Entry>("log", bytes.value()));
        Ok(last.transpose()?.map(|entry| entry.log_id))
    }

    /// Entries from `start` up to before `end`, without holes: fewer where the log has fewer, or
    /// past
    /// `bytes_max`, but then at least one.
    pub(super) fn entries(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let table = self.table(LOG)?;
        let mut entries: Vec<Entry> = Vec::new();
        let mut length = 0;
        if start >= end {
            return Ok(entries);
        }
        let range = table.range(start..end);
        for item in range.map_err(|e| StoreError::disk("reading the log", e))? {
            let (index, bytes) = item.map_err(|e| StoreError::disk("reading the log", e))?;
            length += bytes.value().len();
            if length > bytes_max && !entries.is_empty() {
                break;
            }
            let entry: Entry = decode("log", bytes.value())?;
            let before = entries.last().map(|entry| entry.log_id.index + 1);
            if entry.log_id.index != index.value() || before.is_some_and(|i| i != index.value()) {
                return Err(StoreError::Damaged { what: "log" });
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    pub(super) fn snapshot_meta(&self) -> Result<Option<SnapshotMeta>, StoreError> {
        let table = self.table(SNAPSHOT)?;
        let found = table.get("meta");
        let found = found.map_err(|e| StoreError::disk("reading the snapshot", e))?;
        let found = found.map(|bytes| decode("snapshot", bytes.value()));
        found.transpose()
    }

    pub(super) fn snapshot_last(&self) -> Result<Option<LogId>, StoreError> {
        Ok(self.snapshot_meta()?.and_then(|meta| meta.last_log_id))
    }

    pub(super) fn snapshot(&self) -> Result<Option<(SnapshotMeta, Image)>, StoreError> {
        let Some(meta) = self.snapshot_meta()? else {
            return Ok(None);
        };
        let table = self.table(SNAPSHOT)?;
        let found = table.get("image");
        let found = found.map_err(|e| StoreError::disk("reading the snapshot", e))?;
        let found = found.ok_or(StoreError::Damaged { what: "snapshot" })?;
        // Four bytes of version before the image, so that it is not copied through a decoder.
        let split = found.value().split_first_chunk::<4>();
        let (version, bytes) = split.ok_or(StoreError::Damaged { what: "snapshot" })?;
        let image = Image {
            version: u32::from_be_bytes(*version),
            bytes: bytes.into(),
        };
        Ok(Some((meta, image)))
    }

    pub(super) fn marks(&self) -> Result<Vec<(VoterId, Mark)>, StoreError> {
        let table = self.table(PEERS)?;
        let all = table.iter();
        let all = all.map_err(|e| StoreError::disk("reading peer state", e))?;
        all.map(|item| {
            let (id, bytes) = item.map_err(|e| StoreError::disk("reading peer state", e))?;
            Ok((VoterId(id.value()), decode("peers", bytes.value())?))
        })
        .collect()
    }
}

/// One change of the store. Dropped without [`commit`](Self::commit) it leaves nothing.
pub(super) struct Writing {
    transaction: WriteTransaction,
}

impl Writing {
    pub(super) fn begin(database: &Database) -> Result<Self, StoreError> {
        let transaction = database.begin_write();
        let transaction =
            transaction.map_err(|e| StoreError::disk("starting a write transaction", e))?;
        Ok(Self { transaction })
    }

    /// Makes it an empty store of this identity.
    pub(super) fn format(mut self, identity: Identity) -> Result<(), StoreError> {
        let doing = "creating the database";
        self.put(FACTS, "format", &FORMAT.to_be_bytes(), doing)?;
        self.identity(identity)?;
        let made = self.transaction.open_table(LOG).map(drop);
        let made = made.and_then(|()| self.transaction.open_table(SNAPSHOT).map(drop));
        let made = made.and_then(|()| self.transaction.open_table(PEERS).map(drop));
        made.map_err(|e| StoreError::disk(doing, e))?;
        self.commit(0)
    }

    /// On the disk when it returns.
    pub(super) fn commit(mut self, changes: u64) -> Result<(), StoreError> {
        self.fact("changes", &changes)?;
        let committed = self.transaction.commit();
        committed.map_err(|e| StoreError::disk("syncing a transaction", e))
    }

    /// To be read when it returns, and on the disk with the next [`commit`](Self::commit).
    pub(super) fn commit_soon(mut self, changes: u64) -> Result<(), StoreError> {
        let doing = "committing a transaction";
        let set = self.transaction.set_durability(redb::Durability::None);
        set.map_err(|e| StoreError::disk(doing, e))?;
        self.fact("changes", &changes)?;
        let committed = self.transaction.commit();
        committed.map_err(|e| StoreError::disk(doing, e))
    }

    fn put<'k, K: redb::Key + 'static>(
        &mut self,
        table: TableDefinition<'_, K, &'static [u8]>,
        key: K::SelfType<'k>,
        bytes: &[u8],
        doing: &'static str,
    ) -> Result<(), StoreError> {
        let table = self.transaction.open_table(table);
        let mut table = table.map_err(|e| StoreError::disk(doing, e))?;
        let put = table.insert(key, bytes);
        put.map(drop).map_err(|e| StoreError::disk(doing, e))
    }

    fn fact<T: Serialize>(&mut self, name: &'static str, value: &T) -> Result<(), StoreError> {
        let bytes = encode(name, value)?;
        self.put(FACTS, name, &bytes, "writing metadata")
    }

    pub(super) fn identity(&mut self, identity: Identity) -> Result<(), StoreError> {
        self.fact("identity", &identity)
    }

    pub(super) fn opening(&mut self, opening: Opening) -> Result<(), StoreError> {
        self.fact("opening", &opening)
    }

    pub(super) fn restored(&mut self, restored: bool) -> Result<(), StoreError> {
        self.fact("restored", &restored)
    }

    pub(super) fn vote(&mut self, vote: &Vote) -> Result<(), StoreError> {
        self.fact("vote", vote)
    }

    pub(super) fn committed(&mut self, committed: Option<LogId>) -> Result<(), StoreError> {
        self.fact("committed", &committed)
    }

    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<(), StoreError> {
        let doing = "appending to the log";
        let table = self.transaction.open_table(LOG);
        let mut table = table.map_err(|e| StoreError::disk(doing, e))?;
        for entry in entries {
            let bytes = encode("log", entry)?;
            let put = table.insert(entry.log_id.index, bytes.as_slice());
            put.map_err(|e| StoreError::disk(doing, e))?;
        }
        Ok(())
    }

    /// Removes the entries from `start` on.
    pub(super) fn truncate(&mut self, start: u64) -> Result<(), StoreError> {
        let doing = "truncating the log";
        let table = self.transaction.open_table(LOG);
        let mut table = table.map_err(|e| StoreError::disk(doing, e))?;
        let cut = table.retain_in(start.., |_, _| false);
        cut.map_err(|e| StoreError::disk(doing, e))
    }

    /// Removes the entries up to `last`, and notes that they were there.
    pub(super) fn purge(&mut self, last: LogId) -> Result<(), StoreError> {
        let doing = "compacting the log";
        self.fact("purged", &last)?;
        let table = self.transaction.open_table(LOG);
        let mut table = table.map_err(|e| StoreError::disk(doing, e))?;
        let cut = table.retain_in(..=last.index, |_, _| false);
        cut.map_err(|e| StoreError::disk(doing, e))
    }

    pub(super) fn snapshot(
        &mut self,
        meta: &SnapshotMeta,
        image: &Image,
    ) -> Result<(), StoreError> {
        let doing = "writing a snapshot";
        let bytes = encode("snapshot", meta)?;
        self.put(SNAPSHOT, "meta", &bytes, doing)?;
        let mut bytes = Vec::with_capacity(4 + image.bytes.len());
        bytes.extend_from_slice(&image.version.to_be_bytes());
        bytes.extend_from_slice(&image.bytes);
        self.put(SNAPSHOT, "image", &bytes, doing)
    }

    pub(super) fn marks(&mut self, marks: &[(VoterId, Mark)]) -> Result<(), StoreError> {
        for (id, mark) in marks {
            let bytes = encode("peers", mark)?;
            self.put(PEERS, id.0, &bytes, "writing peer state")?;
        }
        Ok(())
    }
}
