//! `sanctum branch`: the branch cache of this host.

mod certificate;
mod client;
mod content;
mod fetched;
mod firewall;
mod get;
mod hosted;
mod key;
mod mount;
mod package;
mod status;
mod way;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use api::branch::{BranchChange, Config};
use api::view::Applied;
use api::{ClientError, Code};
use clap::Subcommand;

use crate::cli::Context;
use crate::commands::settings::expecting;
use crate::failure::Failure;
use crate::limits;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Gets a content through the branch, and tells where it came from
    Get(Box<get::Get>),
    /// Shows the files of a content server as a folder of this host, read only
    Mount(Box<mount::Mount>),
    /// The branch cache at a glance: where content comes from, what is listened at, what needs a person
    Status,
    /// Sets where this host looks for content before it asks the server
    Mode(client::SetMode),
    /// Has servers that answer faster than this be asked without the branch
    Latency {
        /// Milliseconds that a connection takes; 0: all go through the branch
        #[arg(value_name = "MS", value_parser = client::latency())]
        milliseconds: u32,
    },
    /// Sets how much the cache may hold
    Size {
        /// A share of its disk, such as 5%, or a size, such as 20G
        #[arg(value_parser = client::size)]
        size: client::Size,
        /// Of the hashes of what is published, in place of the blocks
        #[arg(long)]
        hashes: bool,
    },
    /// Empties the cache. A host that publishes a web server also discards its hashes
    Flush,
    /// Lists the hosted caches that this host uses
    Servers,
    /// Publishes a directory of this host, or stands before another server
    Serve(Box<content::Serve>),
    /// Publishes something no more; it stays where it is
    Unserve {
        /// Where its addresses begin, such as /images
        path: String,
    },
    /// Makes the hashes of what is published now, not when it is first asked for
    Publish {
        /// Of what lies under this path alone
        path: Option<String>,
        /// Makes those that are there again, too, and says whether they were true
        #[arg(long)]
        verify: bool,
    },
    /// Makes this host the hosted cache of a branch, or changes it
    Cache(hosted::Cache),
    /// Files with blocks, with which a branch begins without the link
    #[command(subcommand)]
    Package(package::Command),
    /// The key of the content server; servers with the same content need the same
    #[command(subcommand)]
    Key(key::Command),
    /// The certificate for HTTPS, which clients know a hosted cache by
    #[command(subcommand)]
    Certificate(certificate::Command),
    /// Lists what programs of this host have asked for, and where it came from
    List,
    /// Tells why something was shared in the branch, or was not
    Why {
        /// Its address, or a part of it
        url: String,
    },
    /// Finds out whether this host's firewall lets the branch in, and the rules that are missing
    Firewall(firewall::Firewall),
}

impl Command {
    /// It is about this very machine, whatever host is in use.
    pub(crate) const fn is_done_here(&self) -> bool {
        matches!(self, Self::Firewall(_) | Self::Get(_) | Self::Mount(_))
    }

    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Get(get) => Box::pin(get.run(context)).await,
            Self::Mount(mount) => Box::pin(mount.run(context)).await,
            Self::Status => status::show(context).await,
            Self::Mode(mode) => mode.run(context).await,
            Self::Latency { milliseconds } => client::set_latency(context, milliseconds).await,
            Self::Size { size, hashes } => client::set_size(context, size, hashes).await,
            Self::Flush => {
                context.client.flush_branch().await?;
                context.output.done(&(), "the cache is empty")
            }
            Self::Servers => client::servers(context).await,
            Self::Serve(serve) => Box::pin(serve.run(context)).await,
            Self::Unserve { path } => content::remove(context, &path).await,
            Self::Publish { path, verify } => content::publish(context, path, verify).await,
            Self::Cache(cache) => cache.run(context).await,
            Self::Package(command) => command.run(context).await,
            Self::Key(command) => command.run(context).await,
            Self::Certificate(command) => command.run(context).await,
            Self::List => fetched::list(context).await,
            Self::Why { url } => fetched::why(context, &url).await,
            Self::Firewall(firewall) => firewall.run(context).await,
        }
    }
}

/// Changes what rests on the settings as they are: where somebody else changes them meanwhile, it is worked out anew.
async fn edit(
    context: &Context,
    change: impl Fn(&Config) -> Result<BranchChange, Failure>,
) -> Result<Applied, Failure> {
    let mut left = limits::EDIT_TRIES;
    loop {
        let now = context.client.branch_settings().await?;
        let to = change(&now.settings)?;
        left -= 1;
        let client = expecting(context, Some(now.generation));
        match client.change_branch(&to).await {
            Err(ClientError::Problem(problem))
                if left > 0 && problem.code == Code::GenerationConflict => {}
            changed => return Ok(changed?),
        }
    }
}

/// Reads a file of a bounded size.
fn read(file: &Path, most: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|open| open.take(most + 1).read_to_end(&mut bytes));
    read.map_err(|error| Failure::local(format!("cannot read {}", file.display()), &error))?;
    if bytes.len() as u64 > most {
        return Err(Failure::usage(
            format!("{} is too large for what it is to hold", file.display()),
            "check that it is the right file",
        ));
    }
    Ok(bytes)
}
