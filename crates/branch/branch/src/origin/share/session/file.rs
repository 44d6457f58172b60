//! An open file on a file server: its version, pipelined reads, and hash requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Bytes;
use peerdist::smb::{HashRequest, READ_HASH, Status};
use smb2::msg::close::{CloseRequest, CloseResponse, SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB};
use smb2::msg::create::{
    CreateDisposition, CreateRequest, CreateResponse, ImpersonationLevel, ShareAccess,
};
use smb2::msg::ioctl::{IoctlRequest, IoctlResponse, SMB2_0_IOCTL_IS_FSCTL};
use smb2::msg::query_info::{InfoType, QueryInfoRequest, QueryInfoResponse};
use smb2::msg::read::{ReadRequest, ReadResponse};
use smb2::pack::{FileTime, Pack, ReadCursor, Unpack};
use smb2::types::flags::FileAccessMask;
use smb2::types::status::NtStatus;
use smb2::types::{Command, CreditCharge, FileId, OplockLevel};
use smb2::{CompoundOp, Error, Frame};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::Session;
use crate::limits;
use crate::origin::share::ShareError;

/// Payload bytes that one credit pays for.
const CREDIT_BYTES: u32 = 65_536;
const FILE_NON_DIRECTORY_FILE: u32 = 0x40;
const FILE_INTERNAL_INFORMATION: u8 = 6;
const FILE_NETWORK_OPEN_INFORMATION: u8 = 34;
const HASH_NOT_SUPPORTED: NtStatus = NtStatus(0xC000_A100);
/// How servers refuse a version of the hashes, or the request as such.
const NO_HASHES: [NtStatus; 5] = [
    HASH_NOT_SUPPORTED,
    NtStatus::NOT_SUPPORTED,
    NtStatus::NOT_IMPLEMENTED,
    NtStatus::INVALID_DEVICE_REQUEST,
    NtStatus::INVALID_PARAMETER,
];

type Pieces = BoxStream<'static, Result<Bytes, ShareError>>;

/// What tells the versions of a file apart. Times count 100 ns since 1601.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct State {
    pub(crate) size: u64,
    pub(crate) written: u64,
    pub(crate) changed: u64,
}

/// An open file, bound to one version.
pub(crate) struct File {
    session: Arc<Session>,
    id: FileId,
    pub(crate) path: String,
    pub(crate) state: State,
    /// The file's number on the server, or 0 if the server reports none.
    index: u64,
}

/// What opening a path for its attributes, and closing it again, reports.
///
/// While a file is open, Samba answers CREATE and QUERY_INFO with the times of the first open, even after a local
/// program has written to the file. Only the response to CLOSE has the current times.
struct Probe {
    index: u64,
    opened: State,
    closed: State,
}

impl Session {
    /// Opens a file for reading.
    pub(crate) async fn open(self: &Arc<Self>, path: &str) -> Result<Arc<File>, ShareError> {
        let (session, path) = (Arc::clone(self), path.to_owned());
        detached(async move {
            let (file, probe) = tokio::join!(
                session.bounded(session.create(&path)),
                session.bounded(session.probe(&path))
            );
            let (mut file, probe) = (file?, probe?);
            if (probe.index, probe.opened) != (file.index, file.state) {
                return Err(ShareError::Changed);
            }
            file.state = probe.closed;
            Ok(Arc::new(file))
        })
        .await
    }

    async fn create(self: &Arc<Self>, path: &str) -> Result<File, ShareError> {
        // Servers delay the time stamps of a file that an SMB client writes, so writing is not shared.
        let create = self.create_request(path, FileAccessMask::FILE_READ_DATA);
        let query = query(FileId::SENTINEL, FILE_INTERNAL_INFORMATION);
        let [created, index] = self
            .compound([(Command::Create, &create), (Command::QueryInfo, &query)])
            .await?;
        let created: CreateResponse = response(&created)?;
        Ok(File {
            session: Arc::clone(self),
            id: created.file_id,
            path: path.to_owned(),
            state: State::from(&created),
            index: index_in(&index).unwrap_or_default(),
        })
    }

    async fn probe(&self, path: &str) -> Result<Probe, ShareError> {
        let create = self.create_request(path, 0);
        let query = query(FileId::SENTINEL, FILE_INTERNAL_INFORMATION);
        let close = CloseRequest {
            flags: SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB,
            file_id: FileId::SENTINEL,
        };
        let [created, index, closed] = self
            .compound([
                (Command::Create, &create),
                (Command::QueryInfo, &query),
                (Command::Close, &close),
            ])
            .await?;
        let opened = State::from(&response::<CreateResponse>(&created)?);
        let closed: CloseResponse = response(&closed)?;
        let closed = match closed.flags & SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB {
            0 => opened,
            _ => State {
                size: closed.end_of_file,
                written: closed.last_write_time.0,
                changed: closed.change_time.0,
            },
        };
        Ok(Probe {
            index: index_in(&index).unwrap_or_default(),
            opened,
            closed,
        })
    }

    /// A request to open a file for its attributes, and for `access`.
    fn create_request(&self, path: &str, access: u32) -> CreateRequest {
        let mut name = smb2::encode_path(path);
        if self.tree.is_dfs {
            name = format!(r"{}\{}\{name}", self.tree.server, self.tree.share_name);
        }
        CreateRequest {
            requested_oplock_level: OplockLevel::None,
            impersonation_level: ImpersonationLevel::Impersonation,
            desired_access: FileAccessMask::new(access | FileAccessMask::FILE_READ_ATTRIBUTES),
            file_attributes: 0,
            share_access: ShareAccess(
                ShareAccess::FILE_SHARE_READ | ShareAccess::FILE_SHARE_DELETE,
            ),
            create_disposition: CreateDisposition::FileOpen,
            create_options: FILE_NON_DIRECTORY_FILE,
            name,
            create_contexts: Vec::new(),
        }
    }

    /// Sends requests that the server runs in order, in one round trip.
    async fn compound<const N: usize>(
        &self,
        requests: [(Command, &dyn Pack); N],
    ) -> Result<[Frame; N], Error> {
        let requests =
            requests.map(|(command, body)| CompoundOp::new(command, body, Some(self.tree.tree_id)));
        let frames = self.connection.execute_compound(&requests).await?;
        let frames: Vec<Frame> = frames.into_iter().collect::<Result<_, _>>()?;
        frames.try_into().map_err(|_| Error::Disconnected)
    }

    /// Allows one more read in flight, up to the limit.
    fn widen(&self) {
        let added = self.quick_reads.fetch_add(1, Ordering::Relaxed);
        if added < limits::SHARE_READS_AHEAD - limits::SHARE_READS_AT_FIRST {
            self.reads.add_permits(1);
        }
    }
}

impl File {
    /// A name for this version of the file.
    pub(crate) fn version(&self) -> String {
        let State {
            size,
            written,
            changed,
        } = self.state;
        format!("{:x}-{size:x}-{written:x}-{changed:x}", self.index)
    }

    /// The time of the last change, by the server's clock.
    pub(crate) fn changed(&self) -> SystemTime {
        FileTime(self.state.changed)
            .to_system_time()
            .unwrap_or(UNIX_EPOCH)
    }

    /// Reads a range that has no hashes. Each batch is delivered only if the file was unchanged after it was read.
    pub(crate) fn read_unchanged(self: &Arc<Self>, range: Range<u64>) -> Pieces {
        let file = Arc::clone(self);
        let batches = self
            .read(range)
            .try_chunks(limits::SHARE_READS_CHECKED)
            .map(move |batch| {
                let file = Arc::clone(&file);
                detached(async move {
                    let batch = batch.map_err(|failed| failed.1)?;
                    let now = file.session.bounded(file.session.probe(&file.path)).await?;
                    match (now.index, now.closed) == (file.index, file.state) {
                        true => Ok(stream::iter(batch).map(Ok)),
                        false => Err(ShareError::Changed),
                    }
                })
            });
        batches
            .buffered(limits::SHARE_READS_AHEAD / limits::SHARE_READS_CHECKED)
            .try_flatten()
            .boxed()
    }

    /// Reads a range with many requests in flight. The caller must verify the data.
    pub(crate) fn read(self: &Arc<Self>, range: Range<u64>) -> Pieces {
        let params = self.session.connection.params();
        let step = params.map_or(CREDIT_BYTES, |params| {
            params.max_read_size.min(limits::SHARE_READ_BYTES)
        });
        let (file, end) = (Arc::clone(self), range.end);
        let reads = range.step_by(step as usize).map(move |offset| {
            let length = u32::try_from(end - offset).unwrap_or(step).min(step);
            let file = Arc::clone(&file);
            let (sender, receiver) = oneshot::channel();
            // Each read is a task, so a reader that pauses or leaves holds up no other file of the session.
            boxed::spawn(async move {
                let _permit = file.session.reads.acquire().await;
                if sender.is_closed() {
                    return;
                }
                let began = Instant::now();
                let data = file
                    .session
                    .bounded(file.read_exactly(offset, length))
                    .await;
                if data.is_ok() && length == step && began.elapsed() < limits::SHARE_QUICK_READ_TIME
                {
                    file.session.widen();
                }
                let _ = sender.send(data);
            });
            async move { receiver.await.map_err(|_| Error::Cancelled)? }
        });
        stream::iter(reads)
            .buffered(limits::SHARE_READS_AHEAD)
            .boxed()
    }

    async fn read_exactly(&self, mut offset: u64, mut length: u32) -> Result<Bytes, ShareError> {
        let mut data = Vec::new();
        while length > 0 {
            let request = ReadRequest {
                padding: 0,
                flags: 0,
                length,
                offset,
                file_id: self.id,
                minimum_count: 0,
                channel: 0,
                remaining_bytes: 0,
                read_channel_info: Vec::new(),
            };
            let charge =
                CreditCharge(u16::try_from(length.div_ceil(CREDIT_BYTES)).unwrap_or(u16::MAX));
            let Session {
                connection, tree, ..
            } = &*self.session;
            let sent = connection.execute_with_credits(
                Command::Read,
                &request,
                Some(tree.tree_id),
                charge,
            );
            let read: ReadResponse = response(&sent.await?)?;
            let bytes = u32::try_from(read.data.len())
                .ok()
                .filter(|bytes| (1..=length).contains(bytes));
            let bytes =
                bytes.ok_or_else(|| Error::invalid_data("a read response has the wrong length"))?;
            (offset, length) = (offset + u64::from(bytes), length - bytes);
            data.extend(read.data);
        }
        Ok(data.into())
    }

    /// Sends `FSCTL_SRV_READ_HASH`. The inner error is `HashNotPresent` or `HashNotSupported`.
    pub(crate) async fn read_hash(
        &self,
        request: HashRequest,
    ) -> Result<Result<Vec<u8>, Status>, ShareError> {
        let request = IoctlRequest {
            ctl_code: READ_HASH,
            file_id: self.id,
            max_input_response: 0,
            max_output_response: CREDIT_BYTES,
            flags: SMB2_0_IOCTL_IS_FSCTL,
            input_data: request.to_bytes(),
        };
        let read = async {
            let query = query(self.id, FILE_NETWORK_OPEN_INFORMATION);
            let [frame, after] = self
                .session
                .compound([(Command::Ioctl, &request), (Command::QueryInfo, &query)])
                .await?;
            if frame.header.status.0 == Status::HashNotPresent.number() {
                return Ok(Err(Status::HashNotPresent));
            }
            if NO_HASHES.contains(&frame.header.status) {
                return Ok(Err(Status::HashNotSupported));
            }
            let hashes: IoctlResponse = response(&frame)?;
            match state_in(&after)? == self.state {
                true => Ok(Ok(hashes.output_data)),
                false => Err(ShareError::Changed),
            }
        };
        self.session.bounded(read).await
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let (session, id) = (Arc::clone(&self.session), self.id);
        if let Ok(runtime) = Handle::try_current() {
            boxed::spawn_on(&runtime, async move {
                let mut connection = session.connection.clone();
                let close = session.tree.close_handle(&mut connection, id);
                // If this fails, the server closes the file with the connection.
                let _ = timeout(limits::SHARE_RESPONSE_TIME_MAX, close).await;
            });
        }
    }
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("File").field(&self.path).finish()
    }
}

/// Decodes a successful response.
fn response<T: Unpack>(frame: &Frame) -> Result<T, Error> {
    match frame.header.status {
        NtStatus::SUCCESS => T::unpack(&mut ReadCursor::new(&frame.body)),
        status => Err(Error::Protocol {
            status,
            command: frame.header.command,
        }),
    }
}

/// Decodes `FileNetworkOpenInformation` (MS-FSCC).
fn state_in(frame: &Frame) -> Result<State, Error> {
    let information: QueryInfoResponse = response(frame)?;
    let mut cursor = ReadCursor::new(&information.output_buffer);
    let mut fields = [0; 6];
    for field in &mut fields {
        *field = cursor.read_u64_le()?;
    }
    let [_created, _accessed, written, changed, _allocated, size] = fields;
    Ok(State {
        size,
        written,
        changed,
    })
}

/// Decodes `FileInternalInformation` (MS-FSCC).
fn index_in(frame: &Frame) -> Result<u64, Error> {
    ReadCursor::new(&response::<QueryInfoResponse>(frame)?.output_buffer).read_u64_le()
}

impl From<&CreateResponse> for State {
    fn from(created: &CreateResponse) -> Self {
        Self {
            size: created.end_of_file,
            written: created.last_write_time.0,
            changed: created.change_time.0,
        }
    }
}

fn query(file_id: FileId, class: u8) -> QueryInfoRequest {
    QueryInfoRequest {
        info_type: InfoType::File,
        file_info_class: class,
        output_buffer_length: 64,
        additional_information: 0,
        flags: 0,
        file_id,
        input_buffer: Vec::new(),
    }
}

/// Runs requests to their end even if the caller pauses or leaves, so that no file stays open.
fn detached<T: Send + 'static>(
    requests: impl Future<Output = Result<T, ShareError>> + Send + 'static,
) -> impl Future<Output = Result<T, ShareError>> {
    let task = boxed::spawn(requests);
    async move { task.await.map_err(|_| Error::Cancelled)? }
}
