//! The command line of the service.

use std::fmt::Write as _;
use std::io::{IsTerminal, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use api::Problem;
use clap::{Args, Parser, Subcommand, ValueEnum};
use monitoring::log_file::LogFile;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::{init, limits, log_filter, pool_server, repair, run};

/// What is logged where nothing else is said: of libraries that tell each step, only what is wrong.
pub(crate) const LOG: &str = "info,openraft=warn,netlink_proto=error";

/// The Sanctum service.
///
/// Exit codes: 0 success, 1 failure, 2 invalid command line.
#[derive(Debug, Parser)]
#[command(name = "sanctumd", version = env!("SANCTUM_VERSION"), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the service until SIGTERM or SIGINT
    ///
    /// When the service is ready, it prints one line to standard output:
    /// `ready portal=ADDRESS[,ADDRESS...] socket=PATH`. It logs to standard error.
    #[command(after_help = "Examples:\n  sanctumd run --data-dir /srv/sanctum --log debug")]
    Run(Run),
    /// Create a data directory with default settings; an existing one is left unchanged
    #[command(
        after_help = "Examples:\n  sanctumd init --data-dir /srv/sanctum --portal 10.0.2.1:3260"
    )]
    Init(Init),
    /// Restore a saved revision when the settings file is damaged or missing
    #[command(after_help = "Examples:\n  sanctumd restore --data-dir /srv/sanctum --revision 7")]
    Restore {
        #[command(flatten)]
        dir: Dir,
        /// Revision to restore (default: the newest intact revision)
        #[arg(long = "revision", alias = "generation", value_name = "N")]
        generation: Option<u64>,
    },
    /// Restore a host backup from standard input (internal: started by `sanctum host restore`)
    #[command(hide = true)]
    RestoreBackup {
        #[command(flatten)]
        dir: Dir,
    },
    /// Serve one attachment (internal: started by the service)
    #[command(hide = true)]
    Attach {
        /// Directory of the attachment
        #[arg(long, value_name = "DIR")]
        directory: PathBuf,
    },
    /// Serve a pool on an array's LUN (internal: started by the service)
    #[command(hide = true)]
    PoolServer(PoolServer),
    /// Serve the TPM of one VM (internal: started by the service)
    #[command(hide = true)]
    Tpm {
        /// NBD export of the TPM disk
        export: String,
    },
    /// Connect one VM disk to a working gateway (internal: started by the service)
    #[command(hide = true)]
    IscsiRelay {
        /// LUN number of the disk
        lun: u16,
        /// Portals of the gateways
        #[arg(required = true)]
        portals: Vec<SocketAddr>,
    },
    /// Accept a manually edited settings file as a new revision
    #[command(after_help = "Examples:\n  sanctumd adopt --data-dir /srv/sanctum")]
    Adopt {
        #[command(flatten)]
        dir: Dir,
    },
}

#[derive(Args, Debug)]
struct Dir {
    /// Data directory of the service
    #[arg(long, value_name = "DIR", env = "SANCTUM_DATA_DIR")]
    data_dir: PathBuf,
}

/// How to serve.
#[derive(Args, Debug)]
pub(crate) struct Run {
    /// Data directory of the service
    #[arg(long, value_name = "DIR", env = "SANCTUM_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// Management socket (default: api.sock in the data directory)
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    /// Runtime directory, on a file system that is cleared at boot
    #[arg(long, value_name = "DIR", default_value = "/run/sanctum")]
    pub(crate) run_dir: PathBuf,
    /// Number of I/O threads; 0 starts one per CPU core (default: from the settings)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=limits::SHARDS_MAX))]
    pub(crate) shards: Option<u16>,
    /// I/O backend (default: from the settings)
    #[arg(long, value_enum, value_name = "BACKEND")]
    pub(crate) ring: Option<Ring>,
    /// Log filter, such as info, debug or target=debug
    #[arg(
        long,
        value_name = "FILTER",
        env = "SANCTUM_LOG",
        default_value = LOG,
        value_parser = filter
    )]
    pub(crate) log: String,
    /// Where a pool's service shows its node that it is alive.
    #[arg(skip)]
    pub(crate) alive_file: Option<PathBuf>,
}

/// The role that serves a pool.
#[derive(Args, Debug)]
pub(crate) struct PoolServer {
    /// Name of the role
    pub(crate) name: String,
    /// Address of the role
    pub(crate) address: std::net::IpAddr,
    /// Mount point of the LUN
    pub(crate) directory: PathBuf,
    /// Runtime directory
    pub(crate) run_dir: PathBuf,
}

/// How the data path talks to the kernel.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Ring {
    /// io_uring if the kernel allows it, otherwise epoll with threads
    Auto,
    /// io_uring; fail to start if it is unavailable
    Uring,
    /// epoll with threads
    Epoll,
}

/// What a host does.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Role {
    /// iSCSI target that serves LUNs
    #[default]
    San,
    /// Cluster node that runs roles and VMs
    Node,
    /// Quorum witness for clusters
    Witness,
    /// Branch cache client, content server or hosted cache
    Branch,
}

/// What to make.
#[derive(Args, Debug)]
pub(crate) struct Init {
    /// Data directory to create
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Role of this host
    #[arg(long, value_enum, default_value_t)]
    pub(crate) role: Role,
    /// Address of the iSCSI portal; if the port is in use, the next free port is chosen
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:3260", value_parser = socket::<3260>)]
    pub(crate) portal: SocketAddr,
    /// Bind the portal to this network interface
    #[arg(long, value_name = "NAME")]
    pub(crate) interface: Option<String>,
    /// Address of the web console and API (default: 127.0.0.1:7260, or the next free port)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = socket::<7260>)]
    pub(crate) console: Option<SocketAddr>,
    /// Address for cluster traffic; repeat for each network
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = socket::<7260>)]
    pub(crate) listen: Vec<SocketAddr>,
    /// Size of the first LUN, a thin-provisioned image, such as 8G
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 30, value_parser = user_text::size::parse)]
    pub(crate) size: u64,
    /// Create no portal, target or LUN
    #[arg(long)]
    pub(crate) no_lun: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Format {
    /// One name=value pair per line
    #[default]
    Table,
    /// One JSON value, also for errors
    Json,
}

fn filter(text: &str) -> Result<String, String> {
    EnvFilter::try_new(text)
        .map(|_| text.to_owned())
        .map_err(|error| error.to_string())
}

impl Cli {
    /// Does what is asked for.
    pub(crate) fn run(self) -> u8 {
        let result = match self.command {
            Command::Run(run) => {
                log(&run.log, Some(&run.run_dir));
                run::run(&run)
            }
            Command::PoolServer(server) => pool_server::prepare(&server).and_then(|run| {
                log(&run.log, Some(&run.run_dir));
                run::run(&run)
            }),
            Command::Init(init) => return init.run(),
            Command::Restore { dir, generation } => repair::restore(&dir.data_dir, generation),
            Command::RestoreBackup { dir } => {
                let result = repair::restore_backup(&dir.data_dir);
                println!("{}", serde_json::json!(result));
                result.map(drop)
            }
            Command::Adopt { dir } => repair::adopt(&dir.data_dir),

            Command::Tpm { export } => {
                log("info", None);
                vm::tpm::relay::run(&export)
                    .map_err(|error| Problem::new(api::Code::Internal, error.to_string()))
            }
            Command::IscsiRelay { lun, portals } => {
                log("info", None);
                vm::iscsi_relay::run(lun, portals)
                    .map_err(|error| Problem::new(api::Code::Internal, error.to_string()))
            }
            Command::Attach { directory } => {
                log("info", None);
                attach::process::run(&directory).map_err(|error| {
                    Problem::new(api::Code::Internal, error.to_string()).next(
                        "check the service log; only the service should run `sanctumd attach`",
                    )
                })
            }
        };
        match result {
            Ok(()) => 0,
            Err(problem) => {
                eprint!("{}", render(&problem));
                1
            }
        }
    }
}

impl Init {
    fn run(&self) -> u8 {
        let (text, code) = match init::init(self) {
            Ok(report) if self.output == Format::Json => (init::json(&report), 0),
            Ok(report) => (init::show(&report), 0),
            Err(problem) if self.output == Format::Json => (
                serde_json::to_string(&problem).unwrap_or_default() + "\n",
                1,
            ),
            Err(problem) => {
                eprint!("{}", render(&problem));
                return 1;
            }
        };
        match std::io::stdout().lock().write_all(text.as_bytes()) {
            Ok(()) => code,
            Err(_) => 1,
        }
    }
}

/// A problem as a person reads it.
pub(crate) fn render(problem: &Problem) -> String {
    let mut text = format!("error: {}\n", problem.what);
    for line in problem.details.iter().flat_map(|detail| detail.lines()) {
        let _ = writeln!(text, "  {line}");
    }
    if !problem.next_step.is_empty() {
        let _ = writeln!(text, "what to do: {}", problem.next_step);
    }
    text
}

/// Logs to standard error, and for a service into its data directory, too.
fn log(filter: &str, data_dir: Option<&Path>) {
    let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let stderr = std::io::stderr;
    let shown = tracing_subscriber::fmt::layer()
        .with_writer(stderr)
        .with_ansi(!plain && stderr().is_terminal());
    let kept = data_dir.map(|data_dir| {
        let layer = tracing_subscriber::fmt::layer().with_ansi(false);
        layer.with_writer(LogFile::open(data_dir))
    });
    let logger = tracing_subscriber::registry()
        .with(EnvFilter::new(log_filter::translate(filter)))
        .with(shown)
        .with(kept);
    // Fails only where there is a logger already, and then that one logs.
    let _ = logger.try_init();
}

fn socket<const DEFAULT_PORT: u16>(text: &str) -> Result<SocketAddr, String> {
    user_text::address::any_socket(text, DEFAULT_PORT)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_definition_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn bad_flags_are_refused() {
        for line in [
            "",
            "run",
            "run --data-dir /d --shards many",
            "run --data-dir /d --shards 65",
            "run --data-dir /d --ring fast",
            "run --data-dir /d --log =,=",
            "init --data-dir /d --portal localhost",
            "init --data-dir /d --size -1",
            "restore --data-dir /d --generation last",
            "restore --data-dir /d --revision last",
            "serve",
        ] {
            let words = std::iter::once("sanctumd").chain(line.split_whitespace());
            assert!(Cli::try_parse_from(words).is_err(), "`{line}` was taken");
        }
    }

    #[test]
    fn a_problem_for_people() {
        let problem = Problem::new(
            api::Code::InvalidSettings,
            "/d/settings/current.toml cannot be used",
        )
        .detail("line 3, column 1: unknown key `nmae`")
        .next("correct the file");
        insta::assert_snapshot!(render(&problem), @r"
        error: /d/settings/current.toml cannot be used
          line 3, column 1: unknown key `nmae`
        what to do: correct the file
        ");
    }
}
