//! Files that users have sent to this node.
//!
//! No request names a path. Uploaded data goes to a file without a name, so that nothing outlives the service. A local
//! client passes a descriptor instead, which proves that it may use the file.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;

use api::vm_images::{NewUpload, Upload};
use api::{Code, Problem, Result, problem};
use parking_lot::Mutex;
use tempfile::NamedTempFile;
use tokio::sync::watch;
use user_text::size::show;
use vm_image::{Files, Input};

use crate::limits;

/// The uploads by ID. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Uploads(Arc<Mutex<BTreeMap<String, Entry>>>);

#[derive(Debug)]
struct Entry {
    user: String,
    upload: Upload,
    content: Content,
    directory: String,
    optional: bool,
    /// The unpacked files of the uploads with these IDs, of which this is the first.
    prepared: Option<(Vec<String>, Files)>,
    /// Restarts the expiry timer.
    used: watch::Sender<()>,
}

/// Where the data of an upload is.
#[derive(Debug)]
pub enum Content {
    /// A file of this node.
    Stored(Arc<File>),
    /// The socket on which a local client's descriptor arrives.
    Expected(NamedTempFile<UnixDatagram>),
    /// The file of a local client.
    Local(Arc<File>),
}

impl Content {
    /// An empty file in `directory`. Blocks.
    pub fn stored(directory: &Path) -> io::Result<Self> {
        Ok(Self::Stored(vm_image::unnamed_file(directory)?.into()))
    }

    /// A socket in `directory` for one local user.
    pub fn expected(directory: &Path, uid: u32) -> io::Result<Self> {
        let socket = tempfile::Builder::new()
            .prefix("file-")
            .make_in(directory, |path| UnixDatagram::bind(path))?;
        socket.as_file().set_nonblocking(true)?;
        fs::set_permissions(socket.path(), Permissions::from_mode(0o600))?;
        chown(socket.path(), Some(uid), None)?;
        Ok(Self::Expected(socket))
    }
}

/// The problem that an upload cannot be stored.
pub fn storage_problem(error: &io::Error) -> Problem {
    problem!(Refused, "cannot store the upload on this node: {error}")
        .next("check the uploads directory in the node's data directory")
}

fn invalid(what: String, next_step: &str) -> Problem {
    Problem::new(Code::InvalidRequest, what).next(next_step)
}

/// The bytes that uploads may still take on a file's file system.
fn free_space(file: &File) -> Result<u64> {
    vm_image::free_space(file).map_err(|error| storage_problem(&error))
}

fn no_space(upload: &Upload, free: u64) -> Problem {
    problem!(
        NoSpace,
        "cannot upload {} ({}): this node has only {} free for uploads",
        upload.name,
        show(upload.size),
        show(free)
    )
    .next("free space on the node, or mount the file's storage on a node and run the command there")
}

impl Uploads {
    /// Starts an upload. Blocks.
    pub fn add(&self, user: &str, new: NewUpload, content: Content) -> Result<Upload> {
        let (name, size) = (new.name, new.size);
        if new.directory.len() > limits::UPLOAD_DIRECTORY_BYTES_MAX {
            return Err(invalid(
                format!("the directory of {name:?} is too long"),
                "use at most 1024 bytes",
            ));
        }
        if !(1..=limits::UPLOAD_FILE_NAME_BYTES_MAX).contains(&name.len())
            || name.contains(|c: char| c == '/' || c.is_control())
        {
            return Err(invalid(
                format!("invalid file name {name:?}"),
                "use a name of 1 to 255 bytes, without a directory",
            ));
        }
        let mut upload = Upload {
            id: tasks::new_uuid()?,
            name,
            size,
            received: 0,
            socket: None,
        };
        let free = match &content {
            Content::Stored(file) | Content::Local(file) => free_space(file)?,
            Content::Expected(socket) => {
                (upload.received, upload.socket) = (size, Some(socket.path().to_owned()));
                0
            }
        };
        let mut all = self.0.lock();
        if all.len() >= limits::UPLOADS_MAX {
            return Err(
                problem!(Busy, "this node already holds {} uploads", all.len())
                    .next("try again later; unused uploads expire after an hour"),
            );
        }
        let pending = all.values().map(|it| it.upload.size - it.upload.received);
        let free = free.saturating_sub(pending.sum());
        if size - upload.received > free {
            return Err(no_space(&upload, free));
        }
        let (used, uses) = watch::channel(());
        let entry = Entry {
            user: user.to_owned(),
            upload: upload.clone(),
            content,
            directory: new.directory,
            optional: new.optional,
            prepared: None,
            used,
        };
        all.insert(upload.id.clone(), entry);
        boxed::spawn(self.clone().expire(upload.id.clone(), uses));
        Ok(upload)
    }

    async fn expire(self, id: String, mut uses: watch::Receiver<()>) {
        while let Ok(Ok(())) = tokio::time::timeout(limits::UPLOAD_IDLE_MAX, uses.changed()).await {
        }
        self.forget(&[id]);
    }

    /// Deletes uploads. A task that has a file open can still read it.
    pub(crate) fn forget(&self, ids: &[String]) {
        let removed = Vec::from_iter(ids.iter().filter_map(|id| self.0.lock().remove(id)));
        // Freeing the blocks of a large file takes time.
        boxed::spawn_blocking(move || drop(removed));
    }

    /// Deletes a user's upload.
    pub fn remove(&self, user: &str, id: String) -> Result<()> {
        self.with(user, &id, |_| Ok(()))
            .map(|()| self.forget(&[id]))
    }

    /// A user's uploads.
    pub fn list(&self, user: &str) -> Vec<Upload> {
        let all = self.0.lock();
        let own = all.values().filter(|entry| entry.user == user);
        own.map(|entry| entry.upload.clone()).collect()
    }

    fn with<T>(
        &self,
        user: &str,
        id: &str,
        work: impl FnOnce(&mut Entry) -> Result<T>,
    ) -> Result<T> {
        let mut all = self.0.lock();
        let entry = all.get_mut(id).filter(|entry| entry.user == user).ok_or_else(|| {
            problem!(NotFound, "upload {id} does not exist on this node")
                .next("upload the file again; uploads expire after an hour without use, and when the service restarts")
        })?;
        entry.used.send_replace(());
        if let Content::Expected(socket) = &entry.content {
            let mut message = vec![0; id.len()];
            if let Ok((_, Some(file))) =
                export::fuse::receive_device(socket.as_file(), &mut message)
                && message == id.as_bytes()
            {
                (entry.content, entry.upload.socket) =
                    (Content::Local(Arc::new(file.into())), None);
            }
        }
        work(entry)
    }

    /// Stores a chunk. Data that has already arrived is kept. Blocks.
    pub fn write(&self, user: &str, id: &str, offset: u64, chunk: &[u8]) -> Result<Upload> {
        let end = offset.saturating_add(chunk.len() as u64);
        let (file, upload) = self.with(user, id, |entry| match (&entry.content, &entry.upload) {
            (Content::Stored(file), upload) if offset <= upload.received && end <= upload.size => Ok((Arc::clone(file), upload.clone())),
            (_, Upload { name, received, size, .. }) => Err(invalid(
                format!("cannot store bytes {offset} to {end} of {name}: {received} of its {size} bytes have arrived"),
                "send the chunks in order",
            )),
        })?;
        let new = usize::try_from(upload.received - offset)
            .ok()
            .and_then(|known| chunk.get(known..))
            .unwrap_or_default();
        let free = free_space(&file)?;
        if free < new.len() as u64 {
            return Err(no_space(&upload, free));
        }
        let store = || {
            if upload.received == 0 {
                file.set_len(upload.size)?;
            }
            vm_image::write_sparse(&file, new, upload.received)?;
            // Gigabytes of dirty pages would delay the syncs of the cluster database.
            file.sync_data()
        };
        store().map_err(|error| storage_problem(&error))?;
        // The first disk of a VM must not expire while the second is being uploaded.
        for entry in self
            .0
            .lock()
            .values()
            .filter(|entry| entry.user == user && entry.upload.received == entry.upload.size)
        {
            entry.used.send_replace(());
        }
        self.with(user, id, |entry| {
            entry.upload.received = entry.upload.received.max(end);
            Ok(entry.upload.clone())
        })
    }

    /// A complete upload, for reading.
    pub(crate) fn input(&self, user: &str, id: &str) -> Result<Input> {
        self.with(user, id, |entry| match (&entry.content, &entry.upload) {
            (Content::Stored(file) | Content::Local(file), upload)
                if upload.received == upload.size =>
            {
                let mut input = Input::new(upload.name.clone(), Arc::clone(file), upload.size);
                (input.directory, input.optional) = (entry.directory.clone(), entry.optional);
                Ok(input)
            }
            (_, upload) => Err(invalid(
                format!("the upload of {} is incomplete", upload.name),
                "send the whole file first",
            )),
        })
    }

    /// Keeps or discards the unpacked files of uploads. They are deleted with the first upload.
    pub(crate) fn set_prepared(
        &self,
        user: &str,
        ids: &[String],
        files: Option<Files>,
    ) -> Result<()> {
        let prepared = files.map(|files| (ids.to_vec(), files));
        let first = ids.first().map_or("", String::as_str);
        // The old files are closed outside the lock.
        self.with(user, first, |entry| {
            Ok(std::mem::replace(&mut entry.prepared, prepared))
        })
        .map(drop)
    }

    /// The files of an import, unpacked if they were prepared.
    pub(crate) async fn files(&self, user: &str, ids: &[String]) -> Result<Files> {
        let inputs = self.inputs(user, ids)?;
        match self.with(user, &ids[0], |entry| Ok(entry.prepared.clone()))? {
            Some((prepared, files)) if prepared == ids => Ok(files),
            _ => tasks::blocking(|| vm_image::unpack(inputs, None))
                .await?
                .map_err(crate::host::image_problem),
        }
    }

    pub(crate) fn inputs(&self, user: &str, ids: &[String]) -> Result<Vec<Input>> {
        let max = vm_image::limits::FILES_MAX;
        if !(1..=max).contains(&ids.len()) {
            return Err(invalid(
                format!("an import needs 1 to {max} files"),
                "give the files of one VM",
            ));
        }
        ids.iter().map(|id| self.input(user, id)).collect()
    }

    /// A local client's file, for writing.
    pub(crate) fn output(&self, user: &str, id: &str) -> Result<Arc<File>> {
        self.with(user, id, |entry| match &entry.content {
            Content::Local(file) => Ok(Arc::clone(file)),
            _ => Err(invalid(
                format!("{} is not a local file", entry.upload.name),
                "run `sanctum vm export` on a node",
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_upload_is_private_and_expires_when_idle() {
        let (uploads, directory) = (Uploads::default(), tempfile::tempdir().unwrap());
        let new = NewUpload {
            name: "disk.raw".to_owned(),
            ..NewUpload::default()
        };
        let id = uploads
            .add("ann", new, Content::stored(directory.path()).unwrap())
            .unwrap()
            .id;
        assert_eq!(uploads.input("bob", &id).unwrap_err().code, Code::NotFound);
        for _ in 0..2 {
            tokio::time::sleep(limits::UPLOAD_IDLE_MAX * 3 / 4).await;
            uploads.input("ann", &id).unwrap();
        }
        tokio::time::sleep(limits::UPLOAD_IDLE_MAX * 2).await;
        assert_eq!(uploads.list("ann"), []);
    }
}
