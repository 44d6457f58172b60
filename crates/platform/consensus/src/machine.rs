//! The state machine above, and how the engine drives it.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::RwLock;

use crate::engine::{LogId, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::store::Store;
use crate::{StateMachine, limits};

/// A state as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) version: u32,
    pub(crate) bytes: Arc<[u8]>,
}

/// The machine, and how far it has come.
#[derive(Debug)]
pub(crate) struct Applied<M> {
    pub(crate) machine: M,
    last: Option<LogId>,
    membership: StoredMembership,
}

/// Kept in memory; after a restart rebuilt from the last snapshot and the log.
#[derive(Debug)]
pub(crate) struct Driver<M> {
    state: Arc<RwLock<Applied<M>>>,
    store: Store,
}

impl<M: StateMachine> Driver<M> {
    pub(crate) fn new(machine: M, store: Store) -> Self {
        let applied = Applied {
            machine,
            last: None,
            membership: StoredMembership::default(),
        };
        Self {
            state: Arc::new(RwLock::new(applied)),
            store,
        }
    }

    pub(crate) fn state(&self) -> Arc<RwLock<Applied<M>>> {
        Arc::clone(&self.state)
    }
}

/// A snapshot that was taken and is still to be written.
#[derive(Debug)]
pub(crate) struct Builder {
    meta: SnapshotMeta,
    image: Image,
    store: Store,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Image;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.store.save_snapshot(&self.meta, &self.image).await?;
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: self.image.clone(),
        })
    }
}

impl<M: StateMachine> RaftStateMachine<Types> for Driver<M> {
    type SnapshotData = Image;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.state.read();
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let answer = {
                let mut state = self.state.write();
                state.last = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => Vec::new(),
                    EntryPayload::Normal(command) => {
                        state.machine.apply(entry.log_id.index, &command.0)
                    }
                    EntryPayload::Membership(membership) => {
                        state.membership = StoredMembership::new(Some(entry.log_id), membership);
                        Vec::new()
                    }
                }
            };
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        let builder = self.get_snapshot_builder().await;
        let length = builder.image.bytes.len();
        if length > limits::SNAPSHOT_BYTES_MAX {
            // The log grows on: a nuisance that can be mended, unlike a voter that is gone.
            tracing::error!(
                length,
                "the cluster database is too large for a snapshot; its log keeps growing"
            );
            return None;
        }
        Some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let state = self.state.read();
        Builder {
            meta: SnapshotMeta {
                last_log_id: state.last,
                last_membership: state.membership.clone(),
            },
            image: Image {
                version: state.machine.version(),
                bytes: state.machine.snapshot().into(),
            },
            store: self.store.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, image: Image) -> io::Result<()> {
        {
            // First the machine: what it cannot read must not become the store's only snapshot.
            let mut state = self.state.write();
            let restored = state.machine.restore(image.version, &image.bytes);
            restored.map_err(|reason| {
                let version = image.version;
                io::Error::other(format!(
                    "cannot read a cluster database snapshot of version {version}: {reason}"
                ))
            })?;
            state.last = meta.last_log_id;
            state.membership = meta.last_membership.clone();
        }
        self.store.save_snapshot(meta, &image).await?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let found = self.store.load_snapshot().await?;
        Ok(found.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}
