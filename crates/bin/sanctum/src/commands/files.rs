//! `sanctum vm files` and `sanctum device files`: single files from a backup or snapshot.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use api::files::{FileEntry, FilePart, FilePartState, FileRequest, FileSession, FileSource};
use api::problem;
use base64::Engine as _;
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use user_text::size;

use super::snapshot::view::local_time;
use crate::cli::Context;
use crate::failure::Failure;
use crate::{output, progress};

// The subcommands named `Files` already have an argument group of this name.
#[derive(Args, Debug)]
#[group(skip)]
pub(crate) struct Files {
    /// File or folder, starting with a file system, such as /sda1/etc; / lists the file systems
    #[arg(default_value = "/")]
    path: String,
    /// Download to this new file or into this folder, or with - to standard output. A folder comes as a tar archive
    #[arg(long, value_name = "DESTINATION")]
    to: Option<PathBuf>,
    /// Backup ID (default: the newest backup)
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Use this snapshot instead of a backup
    #[arg(long, value_name = "NAME", conflicts_with_all = ["backup", "repository"])]
    snapshot: Option<String>,
    /// Search only this repository
    #[arg(long)]
    repository: Option<String>,
    /// Close the selected backup or snapshot now, instead of after five idle minutes
    #[arg(long, conflicts_with_all = ["path", "to"])]
    close: bool,
}

fn warn(text: &str) {
    eprintln!("warning: {}", output::plain(text));
}

impl Files {
    pub(crate) async fn run(
        self,
        context: &Context,
        vm: Option<String>,
        device: Option<String>,
    ) -> Result<(), Failure> {
        let source = FileSource {
            vm,
            device,
            backup: self.backup,
            snapshot: self.snapshot,
            repository: self.repository,
        };
        let session = progress::waiting("opening", context.client.open_files(&source)).await?;
        if self.close {
            context.client.close_files(&session.id).await?;
            return context
                .output
                .done(&session, &format!("closed {}", session.description));
        }
        session.warnings.iter().for_each(|warning| warn(warning));
        let request = FileRequest {
            id: super::cluster::random_uuid()?,
            path: self.path,
            download: self.to.is_some(),
            part: 0,
        };
        let bar = progress::spinner(&format!("reading {}", session.description));
        let mut parts = Parts {
            context,
            session,
            request,
            bar,
        };
        match self.to {
            Some(to) => parts.download(&to).await,
            None => parts.list().await,
        }
    }
}

struct Parts<'a> {
    context: &'a Context,
    session: FileSession,
    request: FileRequest,
    bar: ProgressBar,
}

impl Parts<'_> {
    async fn next(&mut self) -> Result<FilePart, Failure> {
        loop {
            let part = self
                .context
                .client
                .read_files(&self.session.id, &self.request)
                .await?;
            match part.state {
                FilePartState::Waiting => continue,
                FilePartState::More => self.request.part += 1,
                FilePartState::Last => self.bar.finish_and_clear(),
            }
            return Ok(part);
        }
    }

    async fn list(&mut self) -> Result<(), Failure> {
        let (mut entries, mut state, mut damage) = (Vec::new(), FilePartState::More, None);
        while state == FilePartState::More {
            let part = self.next().await?;
            (state, damage) = (part.state, damage.or(part.warning));
            entries.extend(part.entries);
        }
        let table = output::table(
            &["name", "type", "size", "modified", "detail"],
            entries.iter().map(row).collect(),
        );
        self.context
            .output
            .show(&entries, &format!("{}\n{table}", self.session.description))?;
        damage.map_or(Ok(()), |what| {
            Err(problem!(Refused, "{what}")
                .next("download what is listed, or use another backup or snapshot")
                .into())
        })
    }

    /// Passes on `part` and the remaining parts. Returns their size, and the bytes that the session has read.
    async fn copy(
        &mut self,
        mut part: FilePart,
        to: &mut (dyn FnMut(&[u8]) -> std::io::Result<()> + Send),
    ) -> Result<(u64, u64), Failure> {
        let mut bytes = 0;
        loop {
            let data = base64::prelude::BASE64_STANDARD
                .decode(&part.data)
                .map_err(|error| problem!(Internal, "invalid data from the service: {error}"))?;
            to(&data).map_err(|error| Failure::local("cannot write the download", &error))?;
            bytes += data.len() as u64;
            if part.state == FilePartState::Last {
                return Ok((bytes, part.read_bytes));
            }
            self.bar.set_message(size::show(bytes));
            part = self.next().await?;
        }
    }

    async fn download(&mut self, to: &Path) -> Result<(), Failure> {
        let failed = |path: &Path, error| {
            Failure::local(format!("cannot create {}", path.display()), &error)
        };
        let first = self.next().await?;
        if to == Path::new("-") {
            let mut out = std::io::stdout();
            return self
                .copy(first, &mut |data| {
                    out.write_all(data).and_then(|()| out.flush())
                })
                .await
                .map(drop);
        }
        let (ending, form) = if first.folder {
            (
                ".tar",
                " as a tar archive, to unpack with `tar --one-top-level -xf`",
            )
        } else {
            ("", "")
        };
        let path = destination(&self.request.path, to, ending)?;
        let file = tempfile::Builder::new()
            .prefix("incomplete-")
            .suffix(ending)
            .tempfile_in(path.with_file_name("."));
        let mut file = file.map_err(|error| {
            failed(
                &path,
                std::fs::metadata(path.with_file_name("."))
                    .err()
                    .unwrap_or(error),
            )
        })?;
        let copied = self.copy(first, &mut |data| file.write_all(data)).await;
        let (bytes, read_bytes) = match copied {
            Ok(sizes) => sizes,
            Err(mut failure) => {
                // The intact part of damaged data may be all that is left.
                if failure.problem.code == api::Code::Refused
                    && let Ok((_, kept)) = file.keep()
                {
                    failure
                        .problem
                        .details
                        .push(format!("what could be read is in {}", kept.display()));
                }
                return Err(failure);
            }
        };
        file.as_file()
            .sync_all()
            .map_err(|error| failed(&path, error))?;
        file.persist_noclobber(&path)
            .map_err(|error| failed(&path, error.error))?;
        let (source, path) = (&self.session.description, path.to_string_lossy());
        let sentence = format!(
            "saved {path} ({}){form}: {} in {source}",
            size::show(bytes),
            self.request.path
        );
        self.context.output.done(
            &json!({"file": path, "size": bytes, "read_bytes": read_bytes, "source": source}),
            &sentence,
        )
    }
}

/// The new file for a download of `source` to the file or folder `to`.
fn destination(source: &str, to: &Path, ending: &str) -> Result<PathBuf, Failure> {
    // A backslash is part of a Linux name, unless the path is written as in Windows.
    let source = source.trim_start_matches('/');
    let name = source
        .rsplit(if source.contains('/') { '/' } else { '\\' })
        .find(|part| !["", ".", ".."].contains(part));
    let is_folder = to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/");
    let path = if is_folder {
        to.join(format!("{}{ending}", name.unwrap_or("files")))
    } else {
        to.to_owned()
    };
    if path.symlink_metadata().is_ok() {
        return Err(problem!(Refused, "{} already exists", path.display())
            .next("choose another name with --to; files are never overwritten")
            .into());
    }
    Ok(path)
}

fn row(entry: &FileEntry) -> Vec<String> {
    let modified = entry
        .modified
        .and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    vec![
        entry.name.clone(),
        entry.kind.clone(),
        entry.size.map(size::show).unwrap_or_default(),
        modified.map(local_time).unwrap_or_default(),
        entry.detail.clone(),
    ]
}
