//! `sanctum vm iso`: the ISO library.

use std::path::{Path, PathBuf};

use api::view::Task;
use api::vm_images::{ISO_CHECKSUM_BYTES, Iso, NewIso, cluster_name};
use api::{Code, Problem};

use super::transfer::{LocalFile, with_uploads};
use crate::cli::Context;
use crate::failure::Failure;
use crate::{progress, size};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add an ISO image to the library
    #[command(after_help = "Examples:\n  sanctum vm iso upload debian.iso")]
    Upload {
        /// ISO file
        file: PathBuf,
        /// Name in the library (default: the file name)
        #[arg(long)]
        name: Option<String>,
        /// Pool (default: the only pool)
        #[arg(long)]
        pool: Option<String>,
    },
    /// List the ISO images and the VMs that use them
    #[command(after_help = "Examples:\n  sanctum vm iso list")]
    List,
    /// Delete an ISO image that no VM uses
    #[command(after_help = "Examples:\n  sanctum vm iso delete debian.iso")]
    Delete {
        /// Name in the library
        name: String,
    },
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Upload { file, name, pool } => {
                let file = LocalFile::open(&file)?;
                let name = name.unwrap_or_else(|| cluster_name(&file.name));
                if client.isos().await?.iter().any(|iso| iso.name == name) {
                    return Err(taken(format!("ISO image {name} already exists")));
                }
                let task = add(context, file, &name, pool).await?;
                context
                    .output
                    .done(&task, &format!("ISO image {name} added"))
            }
            Self::List => {
                let isos = client.isos().await?;
                let row = |iso: &Iso| {
                    vec![
                        iso.name.clone(),
                        iso.pool.clone(),
                        size::show(iso.size),
                        iso.used_by.join(", "),
                    ]
                };
                context.output.list(
                    &isos,
                    &["image", "pool", "size", "used by"],
                    isos.iter().map(row).collect(),
                )
            }
            Self::Delete { name } => {
                let is_known = client.isos().await?.iter().any(|iso| iso.name == name);
                let name = if is_known { name } else { cluster_name(&name) };
                progress::report(context, client.remove_iso(&name)).await
            }
        }
    }
}

fn taken(what: String) -> Failure {
    let next = "add the file with `sanctum vm iso upload FILE --name NAME`, or run `sanctum vm iso delete` first";
    Problem::new(Code::AlreadyExists, what).next(next).into()
}

async fn add(
    context: &Context,
    file: LocalFile,
    name: &str,
    pool: Option<String>,
) -> Result<Task, Failure> {
    let client = &context.client;
    super::check(client, None, pool.clone()).await?;
    with_uploads(client, &[file], async |ids| {
        let new = NewIso {
            upload: ids.concat(),
            name: Some(name.to_owned()),
            pool,
        };
        progress::follow(client, client.add_iso(&new).await?).await
    })
    .await
}

/// The cluster disk of a library image or an ISO file. A file is uploaded unless the library has it.
pub(crate) async fn ensure_iso(
    context: &Context,
    file_or_name: &str,
    pool: Option<&str>,
) -> Result<String, Failure> {
    let (isos, path) = (context.client.isos().await?, Path::new(file_or_name));
    if !file_or_name.contains('/') && !path.is_file() {
        let known = isos
            .into_iter()
            .map(|iso| iso.name)
            .find(|name| name == file_or_name);
        let what = format!("{file_or_name} is neither a file nor an image in the ISO library");
        return Ok(known.ok_or_else(|| {
            Problem::new(Code::NotFound, what).next("check the name with `sanctum vm iso list`")
        })?);
    }
    let file = LocalFile::open(path)?;
    let name = cluster_name(&file.name);
    let Some(iso) = isos.iter().find(|iso| iso.name == name) else {
        add(context, file, &name, pool.map(str::to_owned)).await?;
        return Ok(name);
    };
    let len = usize::try_from(iso.size.min(ISO_CHECKSUM_BYTES)).unwrap_or_default();
    let (mut head, mut crc) = (file.read(0, len)?, flate2::Crc::new());
    head.resize(len, 0);
    crc.update(&head);
    if file.size.next_multiple_of(1 << 20) != iso.size
        || crc.sum() != context.client.iso_checksum(&name).await?
    {
        return Err(taken(format!(
            "the ISO library has a different image named {name}"
        )));
    }
    Ok(name)
}
