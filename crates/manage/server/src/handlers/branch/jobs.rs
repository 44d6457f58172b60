//! Long-running branch cache operations (hashing, packages), run as tasks.

use std::path::{Path, PathBuf};

use api::branch::{PackageExport, PackageImport, Published};
use api::operations::table as op;
use api::view::Task;
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use branch::status::Progress;
use branch::{Refused, Service};
use changes::{Admin, AuditEntry, By};
use services::branch_cache::refused;

use super::SUBJECT;
use crate::extract::Body;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::publish_branch(), publish)
        .on(op::export_branch_package(), export)
        .on(op::import_branch_package(), import)
}

/// Work of the branch cache.
enum Long {
    Publish(Option<String>),
    Verify(Option<String>),
    Export(Option<String>, PathBuf),
    Import(PathBuf),
}

impl Long {
    /// What it does, for people.
    fn what(&self) -> String {
        let of = |path: &Option<String>| match path {
            Some(path) => format!("the content at {path}"),
            None => "all content".to_owned(),
        };
        match self {
            Self::Publish(path) => format!("hash {}", of(path)),
            Self::Verify(path) => format!("verify the hashes of {}", of(path)),
            Self::Export(path, file) => format!("export {} to {}", of(path), file.display()),
            Self::Import(file) => format!("import {} into the branch cache", file.display()),
        }
    }

    const fn code(&self) -> &'static str {
        match self {
            Self::Publish(_) | Self::Verify(_) => "branch-published",
            Self::Export(..) => "branch-package-written",
            Self::Import(_) => "branch-package-taken",
        }
    }

    async fn run(
        self,
        service: &Service,
        progress: &(dyn Fn(Progress) -> bool + Send + Sync),
    ) -> Result<Progress, Refused> {
        match self {
            Self::Publish(path) => service.publish(path.as_deref(), progress).await,
            Self::Verify(path) => service.verify(path.as_deref(), progress).await,
            Self::Export(path, file) => {
                let written = service.export_package(path.as_deref(), file, progress);
                written.await
            }
            Self::Import(file) => service.import_package(file, progress).await,
        }
    }
}

async fn publish(State(admin): State<Admin>, by: By, Body(what): Body<Published>) -> Answer<Task> {
    let work = match what.verify {
        true => Long::Verify(what.path),
        false => Long::Publish(what.path),
    };
    begin(&admin, by, work).await
}

async fn export(State(admin): State<Admin>, by: By, Body(to): Body<PackageExport>) -> Answer<Task> {
    let file = to.file.clone();
    let free = admin.look(move |admin| {
        let dir = admin.data_dir().clone();
        admin
            .paths()
            .look(&file, move |file| match dir.may_back(file) {
                true => new_file(file),
                false => Err(among_our_own(file)),
            })?
    });
    free.await?;
    begin(&admin, by, Long::Export(to.path, to.file)).await
}

async fn import(
    State(admin): State<Admin>,
    by: By,
    Body(from): Body<PackageImport>,
) -> Answer<Task> {
    whole(&from.file)?;
    begin(&admin, by, Long::Import(from.file)).await
}

fn whole(file: &Path) -> Result<(), Problem> {
    if file.is_absolute() {
        return Ok(());
    }
    let what = format!("{} is not an absolute file path", file.display());
    Err(Problem::new(Code::InvalidRequest, what).next("give a path that starts with \"/\""))
}

/// What is there is never written over.
fn new_file(file: &Path) -> Result<(), Problem> {
    whole(file)?;
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    let what = format!("{} already exists", file.display());
    Err(Problem::new(Code::AlreadyExists, what)
        .next("choose another file name, or delete the file first"))
}

fn among_our_own(file: &Path) -> Problem {
    let what = format!("{} is inside the service's data directory", file.display());
    Problem::new(Code::Refused, what)
        .next("choose another directory that the service user can write to")
}

/// Runs it as a task, on the branch cache's own threads.
async fn begin(admin: &Admin, by: By, work: Long) -> Answer<Task> {
    admin.expected(&by)?;
    // One that is not there is told at once.
    let branched = admin.branch_cache()?.clone();
    let what = work.what();
    let deed = AuditEntry {
        code: work.code(),
        subject: SUBJECT.to_owned(),
        what: format!("completed the task: {what}"),
    };
    let (running, task) = admin.tasks().begin(what.clone(), 0)?;
    let admin = admin.clone();
    boxed::spawn(async move {
        let worked = branched.ask(|service| async move {
            let told = |at: Progress| running.progress(at.done, at.all);
            let done = work.run(&service, &told).await;
            Ok((running, done))
        });
        // Where it broke off, `running` was dropped there, which has ended the task as failed.
        let Ok((running, done)) = worked.await else {
            return;
        };
        let ended = match done {
            _ if running.is_cancelled() => {
                Err(Problem::new(Code::Cancelled, format!("{what}: canceled"))
                    .next("the completed part is kept; run the command again to finish"))
            }
            Ok(_) => Ok(admin
                .current()
                .map_or(0, |current| current.generation.number)),
            Err(error) => Err(refused(&error)),
        };
        if ended.is_ok() {
            admin.audit(&by, &deed, None);
        }
        running.end(ended);
    });
    Ok(Json(task))
}
