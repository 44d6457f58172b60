//! The NBD exports of snapshots.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use api::snapshot_export::SnapshotExport;
use api::{Code, Problem, Result, problem};
use aws_lc_rs::digest::{SHA256, digest};
use changes::Admin;
use export::limits::{NBD_BITMAPS_MAX, NBD_SHUTDOWN_TIME_MAX};
use export::nbd::wire::{BASE_ALLOCATION, DIRTY_BITMAP};
use export::{Image, ReadOnly, nbd};
use iscsi_target::snapshot::{Changes, Lease, Reader};
use san_config::snapshot::{SnapshotInfo, SnapshotState};
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::limits;
use crate::snapshots::{call, find, problem, service};

/// The running exports, by device and snapshot name.
#[derive(Default)]
pub(crate) struct Exports(Mutex<BTreeMap<(String, String), Export>>);

struct Export {
    view: SnapshotExport,
    server: nbd::Handle,
    lease: Option<Lease>,
    released: oneshot::Receiver<()>,
}

impl Export {
    fn view(&self) -> SnapshotExport {
        SnapshotExport {
            connections: self.server.connections(),
            ..self.view.clone()
        }
    }
}

impl Exports {
    pub(crate) async fn list(&self) -> Vec<SnapshotExport> {
        self.0.lock().await.values().map(Export::view).collect()
    }

    /// Starts an export, or returns the running one if it has the requested bitmaps.
    pub(crate) async fn start(
        &self,
        admin: &Admin,
        snapshot: &SnapshotInfo,
        since: Vec<String>,
    ) -> Result<SnapshotExport> {
        let (device, name) = (&snapshot.device, &snapshot.name);
        let key = (device.clone(), name.clone());
        let refused = |code, why: &str| {
            Problem::new(
                code,
                format!("cannot export snapshot {name} of device {device}: {why}"),
            )
        };
        let context = |bitmap: &String| format!("{DIRTY_BITMAP}{bitmap}");
        let bitmaps = bitmaps(admin, snapshot, since.clone()).await?;
        let names = key.clone();
        let opened = call(admin, |service| async move {
            service.open_snapshot(&names.0, &names.1).await
        })
        .await?;
        if snapshot.checkpoint.as_ref() != Some(&opened.checkpoint) {
            return Err(refused(Code::Busy, "it was just replaced").next("try again"));
        }
        let mut exports = self.0.lock().await;
        if let Some(export) = exports.get(&key) {
            if since
                .iter()
                .all(|one| export.view.contexts.contains(&context(one)))
            {
                return Ok(export.view());
            }
            return Err(refused(
                Code::AlreadyExists,
                "it is already exported with other bitmaps",
            )
            .next(format!(
                "end that export with `sanctum snapshot unexport {device} {name}`"
            )));
        }
        if exports.len() >= limits::SNAPSHOT_EXPORTS_MAX {
            return Err(refused(Code::Refused, &format!("the limit of {} exports is reached", exports.len()))
                .next("list them with `sanctum snapshot exports`, and end one with `sanctum snapshot unexport`"));
        }
        let mut contexts = vec![BASE_ALLOCATION.to_owned()];
        contexts.extend(bitmaps.iter().map(|(bitmap, _)| context(bitmap)));
        let socket = socket_path(admin, device, &opened.checkpoint);
        let view = SnapshotExport {
            device: device.clone(),
            snapshot: name.clone(),
            checkpoint: opened.checkpoint,
            uri: uri(&socket.to_string_lossy()),
            socket: socket.clone(),
            contexts,
            connections: 0,
        };
        let (release, released) = oneshot::channel();
        let source = Source {
            reader: opened.reader,
            bitmaps,
            _release: release,
        };
        let server = serve(socket, name.clone(), source).await?;
        let export = Export {
            view: view.clone(),
            server,
            released,
            lease: opened.lease,
        };
        exports.insert(key, export);
        Ok(view)
    }

    /// Ends an export, and waits until it no longer uses the snapshot.
    pub(crate) async fn end(&self, device: &str, name: &str) -> Result<()> {
        let mut exports = self.0.lock().await;
        let Some(export) = exports.remove(&(device.to_owned(), name.to_owned())) else {
            let what = format!("snapshot {name} of device {device} is not exported");
            return Err(Problem::new(Code::NotFound, what)
                .next("list the exports with `sanctum snapshot exports`"));
        };
        export.server.shutdown();
        drop(export.server);
        let _ = timeout(2 * NBD_SHUTDOWN_TIME_MAX, export.released).await;
        if let Some(lease) = export.lease {
            lease.end().await;
        }
        let _ = std::fs::remove_file(export.view.socket.with_added_extension("lock"));
        Ok(())
    }
}

pub(crate) async fn serve(
    socket: PathBuf,
    name: String,
    source: impl Image,
) -> Result<nbd::Handle> {
    let limits = nbd::Limits {
        bytes: limits::SNAPSHOT_EXPORT_BYTES_MAX,
        connection_bytes: limits::SNAPSHOT_EXPORT_BYTES_MAX / 2,
        ..nbd::Limits::default()
    };
    let options = nbd::Options {
        socket,
        name,
        limits,
    };
    let bound =
        tasks::blocking(move || nbd::Server::bind(options, Arc::new(ReadOnly::new(source))));
    let server = bound.await?.map_err(|error| tasks::internal(&error))?;
    let handle = server.handle();
    boxed::spawn(async move {
        if let Err(error) = server.serve_image().await {
            tracing::error!(%error, "a snapshot export failed");
        }
    });
    Ok(handle)
}

/// A short path that depends on the checkpoint, so that a client never reconnects to a different snapshot.
fn socket_path(admin: &Admin, device: &str, checkpoint: &str) -> PathBuf {
    let hash = digest(&SHA256, format!("{device}/{checkpoint}").as_bytes());
    let start = hash.as_ref().iter().take(6);
    let id = start.fold(0_u64, |id, byte| id << 8 | u64::from(*byte));
    let socket = admin.socket_access().socket().path();
    let path = socket.with_file_name(format!("nbd/{id:012x}"));
    std::path::absolute(&path).unwrap_or(path)
}

fn uri(socket: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    format!(
        "nbd+unix:///?socket={}",
        String::from_iter(socket.bytes().map(encode))
    )
}

/// Names of the complete snapshots before `snapshot`, oldest first.
fn earlier(admin: &Admin, snapshot: &SnapshotInfo) -> Result<Vec<String>> {
    let all = service(admin)?
        .snapshots(&snapshot.device)
        .map_err(|error| problem(&error))?;
    let before = all.into_iter().take_while(|one| one.name != snapshot.name);
    Ok(before
        .filter(|one| one.state == SnapshotState::Complete)
        .map(|one| one.name)
        .collect())
}

async fn bitmaps(
    admin: &Admin,
    snapshot: &SnapshotInfo,
    mut since: Vec<String>,
) -> Result<Vec<(String, Changes)>> {
    since.sort();
    since.dedup();
    if since.len() > NBD_BITMAPS_MAX {
        return Err(problem!(
            InvalidRequest,
            "an export can have at most {NBD_BITMAPS_MAX} dirty bitmaps"
        )
        .next("name fewer snapshots with --since"));
    }
    if since.is_empty() {
        since = earlier(admin, snapshot)?;
        since.drain(..since.len().saturating_sub(NBD_BITMAPS_MAX));
    }
    let mut bitmaps = Vec::new();
    for name in since {
        let changes = changes(admin, snapshot, &name).await?;
        bitmaps.push((name, changes));
    }
    Ok(bitmaps)
}

/// The blocks of `snapshot` that changed since an earlier snapshot or a checkpoint.
///
/// Checkpoints expire, so an unknown ID means that everything changed. An unknown snapshot name is an error.
pub(crate) async fn changes(
    admin: &Admin,
    snapshot: &SnapshotInfo,
    since: &str,
) -> Result<Changes> {
    let SnapshotInfo {
        device,
        name,
        state,
        ..
    } = snapshot;
    let list = format!("list the snapshots with `sanctum snapshot list {device}`");
    if *state != SnapshotState::Complete {
        let what = format!("cannot read snapshot {name} of device {device}: its state is {state}");
        return Err(Problem::new(Code::Refused, what).next(list));
    }
    let is_checkpoint = since.len() == 32 && since.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_checkpoint && !earlier(admin, snapshot)?.iter().any(|one| one == since) {
        find(admin, device, since)
            .map_err(|problem| problem.next("for a deleted snapshot, use its checkpoint ID"))?;
        let what = format!("{since} is not a complete snapshot that is older than {name}");
        return Err(Problem::new(Code::InvalidRequest, what).next(list));
    }
    // The snapshot's name could be mistaken for a checkpoint ID.
    let until = snapshot.checkpoint.clone().unwrap_or_default();
    let (service, device, since) = (service(admin)?.clone(), device.clone(), since.to_owned());
    let changes = tasks::blocking(move || service.changes(&device, &since, Some(&until)))
        .await?
        .map_err(|error| problem(&error))?;
    // The device may have grown since the snapshot.
    Ok(if changes.is_everything() {
        Changes::everything(snapshot.size)
    } else {
        changes
    })
}

struct Source {
    reader: Reader,
    bitmaps: Vec<(String, Changes)>,
    /// Dropped after `reader`, which keeps the snapshot in use.
    _release: oneshot::Sender<()>,
}

impl Image for Source {
    fn size(&self) -> u64 {
        self.reader.size()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.reader.read_at(offset, buffer)
    }

    fn allocated(&self, range: Range<u64>, max: usize) -> io::Result<Vec<Range<u64>>> {
        self.reader.allocated(range, max)
    }

    fn dirty_bitmaps(&self) -> Vec<String> {
        self.bitmaps.iter().map(|(name, _)| name.clone()).collect()
    }

    fn dirty(&self, bitmap: usize, range: Range<u64>, max: usize) -> Vec<Range<u64>> {
        let extents = self.bitmaps[bitmap].1.extents_in(range).take(max);
        extents
            .map(|extent| extent.offset..extent.offset + extent.len)
            .collect()
    }
}
