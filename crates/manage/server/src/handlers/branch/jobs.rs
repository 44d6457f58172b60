//! Long-running branch cache operations (hashing, packages), run as tasks.

use std::path::{Path, PathBuf};

use api::branch::{PackageExport, PackageImport, Published};
use api::task::{ObjectType, TaskKind};
use api::view::Task;
use api::{Code, Problem, Result, problem};
use branch::status::Progress;
use branch::{Refused, Service};
use changes::{Admin, AuditEntry, By};

use super::SUBJECT;
use crate::{Routes, op};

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

async fn publish(admin: Admin, by: By, what: Published) -> Result<Task> {
    let work = match what.verify {
        true => Long::Verify(what.path),
        false => Long::Publish(what.path),
    };
    begin(&admin, by, work).await
}

async fn export(admin: Admin, by: By, to: PackageExport) -> Result<Task> {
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

async fn import(admin: Admin, by: By, from: PackageImport) -> Result<Task> {
    whole(&from.file)?;
    begin(&admin, by, Long::Import(from.file)).await
}

fn whole(file: &Path) -> Result<()> {
    if file.is_absolute() {
        return Ok(());
    }
    let what = format!("{} is not an absolute file path", file.display());
    Err(Problem::new(Code::InvalidRequest, what).next("give a path that starts with \"/\""))
}

/// What is there is never written over.
fn new_file(file: &Path) -> Result<()> {
    whole(file)?;
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    Err(problem!(AlreadyExists, "{} already exists", file.display())
        .next("choose another file name, or delete the file first"))
}

fn among_our_own(file: &Path) -> Problem {
    let what = format!("{} is inside the service's data directory", file.display());
    Problem::new(Code::Refused, what)
        .next("choose another directory that the service user can write to")
}

/// Runs it as a task, on the branch cache's own threads.
async fn begin(admin: &Admin, by: By, work: Long) -> Result<Task> {
    admin.expected(&by)?;
    // One that is not there is told at once.
    let branched = admin.branch_cache()?.clone();
    let what = work.what();
    let deed = AuditEntry::new(work.code(), SUBJECT, format!("completed the task: {what}"));
    let (kind, path) = match &work {
        Long::Publish(path) | Long::Verify(path) => (TaskKind::Verify, path.as_deref()),
        Long::Export(path, _) => (TaskKind::Export, path.as_deref()),
        Long::Import(_) => (TaskKind::Import, None),
    };
    let objects = [ObjectType::Content.named(path.unwrap_or("/"))];
    let task = by.task(kind, objects, what.clone());
    let own = admin.clone();
    admin.tasks().spawn(task, |running| async move {
        let reporting = running.clone();
        let report = move |at: Progress| reporting.progress(at.done, at.all);
        let done = branched.ask(|service| async move { work.run(&service, &report).await });
        let done = done.await;
        if running.is_cancelled() {
            return Err(problem!(Cancelled, "{what}: canceled")
                .next("the completed part is kept; run the command again to finish"));
        }
        done?;
        own.audit(&by, &deed, None);
        Ok(())
    })
}
