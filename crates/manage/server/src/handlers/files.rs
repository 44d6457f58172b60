//! `/file-sessions`: files from backups and snapshots. A SAN reads those of its devices, and a node asks the SAN of a VM.

use api::files::{FilePart, FilePartState, FileRequest, FileSession, FileSource};
use api::operations::table::files as op;
use api::{Result, problem};
use changes::By;
use san_ops::requests::files as of_device;
use vm_ops::requests::files as of_vm;

use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::open_files(), open)
        .on(op::read_files(), read)
        .on(op::close_files(), close)
}

async fn open(app: App, by: By, source: FileSource) -> Result<FileSession> {
    let is_clear = source.backup.is_none() || source.snapshot.is_none();
    let (name, session) = match (&source.vm, &source.device) {
        (Some(vm), None) if is_clear => (vm, of_vm::open(&app.vms, vm, &source).await?),
        (None, Some(device)) if is_clear => (device, of_device::open(&app, device, &source).await?),
        _ => {
            return Err(problem!(
                InvalidRequest,
                "give either `vm` or `device`, and at most one of `backup` and `snapshot`"
            ));
        }
    };
    app.record(
        &by,
        "files-opened",
        name,
        format!(
            "opened the files in {} as session {}",
            session.description, session.id
        ),
    );
    Ok(session)
}

async fn read(app: App, by: By, session: String, request: FileRequest) -> Result<FilePart> {
    let started = (request.download && request.part == 0).then(|| request.path.clone());
    let part = match of_vm::Session::parse(&session) {
        Some(session) => session.read(&app.vms, request).await?,
        None => of_device::read(&app, &session, request).await?,
    };
    if let Some(path) = started.filter(|_| part.state != FilePartState::Waiting) {
        app.record(
            &by,
            "file-downloaded",
            "files",
            format!("started to download {path:?} in session {session}"),
        );
    }
    Ok(part)
}

async fn close(app: App, session: String) -> Result<()> {
    match of_vm::Session::parse(&session) {
        Some(session) => session.close(&app.vms).await,
        None => of_device::close(&app, &session).await,
    }
}
