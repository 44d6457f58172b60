//! `sanctum branch mount`: remote files as a folder.

use std::path::PathBuf;

use branch::{Folder, FolderError};
use clap::Args;

use super::way::{Through, of_visit, typed_address};
use crate::cli::Context;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct Mount {
    /// URL of a directory on a content server (http://, https:// or smb://SERVER/SHARE)
    #[arg(value_parser = |text: &str| Ok::<_, String>(typed_address(text)))]
    url: String,
    /// Mount point: an empty directory on this host
    directory: PathBuf,
    #[command(flatten)]
    through: Through,
}

impl Mount {
    /// Serves the folder until it is unmounted, or ctrl-C.
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let way = self.through.find(&self.url).await?;
        let visitor = way.visitor.clone();
        let folder = Folder::mount(visitor, &self.url, &self.directory).await;
        let folder = folder.map_err(|error| match &error {
            FolderError::Listing(cause) => {
                let mut failure = of_visit(cause);
                failure
                    .problem
                    .details
                    .insert(0, failure.problem.what.clone());
                failure.problem.what = error.to_string();
                failure
            }
            FolderError::Left => {
                let next = format!("unmount it with `umount {}`", self.directory.display());
                Failure::usage(error.to_string(), next)
            }
            FolderError::Mount(cause) => Failure::local(error.to_string(), cause),
        })?;
        let on = self.directory.display().to_string();
        context.output.done(
            &serde_json::json!({ "url": self.url, "directory": on }),
            &format!(
                "mounted {} on {on}; press Ctrl-C or run `umount {on}` to unmount it",
                self.url
            ),
        )?;
        let ended = folder.ended();
        let mut asked =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
                .map_err(|error| Failure::local("cannot install the signal handler", &error))?;
        tokio::select! {
            () = ended => {}
            _ = tokio::signal::ctrl_c() => {}
            _ = asked.recv() => {}
        }
        let gone = boxed::spawn_blocking(move || folder.unmount()).await;
        way.end().await;
        match gone {
            Ok(Err(error)) => Err(Failure::local(format!("cannot unmount {on}"), &error)),
            _ => Ok(()),
        }
    }
}
