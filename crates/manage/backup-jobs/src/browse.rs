//! Random reads from backups. The worker runs beside the repository's jobs, until the last disk is dropped.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use api::{Problem, problem};
use backup_protocol::{CHUNK_SIZE, Handler, Operation};
use changes::Admin;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::details::Details;
use crate::{Jobs, limits};

/// The index of a backup, and the offset of a chunk.
type Position = (usize, u64);

/// A backup that can be read like a disk.
#[derive(Debug)]
pub struct BackupDisk {
    /// Logical block size of the device.
    pub block_size: u32,
    index: usize,
    chunks: Arc<Mutex<Chunks>>,
}

#[derive(Debug)]
struct Chunks {
    requests: SyncSender<Position>,
    replies: Receiver<Result<Vec<u8>, String>>,
    /// The most recently used comes first.
    cache: VecDeque<(Position, Vec<u8>)>,
    /// Why the worker has ended.
    failure: Arc<Mutex<String>>,
}

impl Jobs {
    /// Opens backups by their full IDs. `read_bytes` counts the data that is fetched from the repository.
    #[boxed::future]
    pub async fn browse(
        &self,
        admin: &Admin,
        repository: &str,
        ids: Vec<String>,
        read_bytes: Arc<AtomicU64>,
    ) -> Result<Vec<BackupDisk>, Problem> {
        let mut worker = self.reader(admin, repository)?;
        // Without a lock, data that a prune removes would look like damage.
        worker.results = None;
        let ((requests, wanted), (results, replies)) = (sync_channel(1), sync_channel(1));
        let ((opened, is_open), failure) = (oneshot::channel(), Arc::<Mutex<String>>::default());
        let mut server = Server {
            wanted,
            results,
            opened: Some(opened),
            block_sizes: Vec::new(),
            data: Vec::new(),
            read_bytes,
        };
        let cause = Arc::clone(&failure);
        let ended = boxed::spawn(async move {
            worker
                .start(move |session| {
                    let result = session.serve(Operation::Browse { ids }, &mut server);
                    result.inspect_err(|problem| cause.lock().clone_from(&problem.what))
                })
                .await
        });
        let Ok(block_sizes) = is_open.await else {
            ended.await.map_err(|error| tasks::internal(&error))??;
            return Err(problem!(Internal, "the backup worker ended early"));
        };
        let chunks = Arc::new(Mutex::new(Chunks {
            requests,
            replies,
            cache: VecDeque::new(),
            failure,
        }));
        let disk = |(index, block_size)| BackupDisk {
            block_size,
            index,
            chunks: Arc::clone(&chunks),
        };
        Ok(block_sizes.into_iter().enumerate().map(disk).collect())
    }
}

impl BackupDisk {
    /// Fills `buffer` from a range within the backup. Blocks.
    pub fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        let mut chunks = self.chunks.lock();
        while !buffer.is_empty() {
            let start = offset - offset % CHUNK_SIZE as u64;
            let data = &chunks.get((self.index, start)).map_err(io::Error::other)?
                [(start..offset).count()..];
            let (filled, rest) = buffer.split_at_mut(data.len().min(buffer.len()));
            filled.copy_from_slice(&data[..filled.len()]);
            (offset, buffer) = (offset + filled.len() as u64, rest);
        }
        Ok(())
    }
}

impl Chunks {
    fn get(&mut self, position: Position) -> Result<&[u8], String> {
        let index = self.cache.iter().position(|(known, _)| *known == position);
        let chunk = match index.and_then(|index| self.cache.remove(index)) {
            Some(cached) => cached,
            None => {
                let reply = self
                    .requests
                    .send(position)
                    .ok()
                    .and_then(|()| self.replies.recv().ok());
                (position, reply.ok_or_else(|| self.failure.lock().clone())??)
            }
        };
        self.cache.truncate(limits::CACHED_CHUNKS - 1);
        self.cache.push_front(chunk);
        Ok(&self.cache[0].1)
    }
}

struct Server {
    wanted: Receiver<Position>,
    results: SyncSender<Result<Vec<u8>, String>>,
    opened: Option<oneshot::Sender<Vec<u32>>>,
    block_sizes: Vec<u32>,
    data: Vec<u8>,
    read_bytes: Arc<AtomicU64>,
}

impl Handler for Server {
    fn details(&mut self, details: serde_json::Value) {
        self.block_sizes
            .push(serde_json::from_value::<Details>(details).map_or(512, |it| it.block_size));
    }

    fn next_chunk(&mut self, previous: Result<(), String>) -> io::Result<Position> {
        let data = std::mem::replace(&mut self.data, vec![0; CHUNK_SIZE]);
        match self.opened.take() {
            Some(opened) => drop(opened.send(std::mem::take(&mut self.block_sizes))),
            None => drop(self.results.send(previous.map(|()| data))),
        }
        self.wanted.recv().map_err(io::Error::other)
    }

    fn write(&mut self, _: u64, data: &[u8]) -> io::Result<()> {
        self.read_bytes
            .fetch_add(data.len() as u64, Ordering::Relaxed);
        self.data
            .get_mut(..data.len())
            .ok_or(io::ErrorKind::InvalidData)?
            .copy_from_slice(data);
        Ok(())
    }
}
