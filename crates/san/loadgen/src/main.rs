//! `loadgen`: drives a LUN and checks every block (`verify`), or measures (`bench`).

#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand, ValueEnum};
use iscsi::initiator::{ChapLogin, Secret};
use loadgen::verify::Mix;
use loadgen::{bench, limits, verify};

/// Load generator for an iSCSI target: verifies data integrity or measures performance.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run mixed I/O from several initiators with dropped connections and resets, and verify every block. Overwrites
    /// the LUN
    Verify(Verify),
    /// Measure throughput and latency at a given queue depth or rate
    Bench(Bench),
}

#[derive(Args, Debug)]
struct Where {
    /// Address and port of the portal
    #[arg(long)]
    portal: SocketAddr,
    /// Target name
    #[arg(long)]
    target: String,
    /// LUN number
    #[arg(long, default_value_t = 0)]
    lun: u8,
    /// CHAP user
    #[arg(long, requires = "secret_file")]
    user: Option<String>,
    /// File that contains only the CHAP secret
    #[arg(long, requires = "user")]
    secret_file: Option<PathBuf>,
    /// Maximum bytes of the LUN to use (default: the whole LUN, including space added during the run)
    #[arg(long)]
    size: Option<u64>,
    /// Duration in seconds
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

impl Where {
    fn chap(&self) -> Result<Option<ChapLogin>> {
        let (Some(user), Some(file)) = (&self.user, &self.secret_file) else {
            return Ok(None);
        };
        let secret = std::fs::read(file)
            .map_err(anyhow::Error::from)
            .and_then(|bytes| Ok(user_text::decode(&bytes)?.into_owned()))
            .with_context(|| format!("cannot read the secret from {}", file.display()))?;
        Ok(Some(ChapLogin {
            user: user.clone(),
            secret: Secret::new(secret.trim_end_matches('\n').as_bytes().to_vec()),
            algorithms: Vec::new(),
            optional: false,
            mutual: None,
        }))
    }
}

#[derive(Args, Debug)]
struct Verify {
    #[command(flatten)]
    place: Where,
    /// Number of initiators, each with its own session and blocks
    #[arg(long, default_value_t = 8)]
    initiators: usize,
    /// Queue depth per initiator
    #[arg(long, default_value_t = 16)]
    depth: usize,
    /// I/O size in bytes: MIN..MAX, in multiples of 512
    #[arg(long, default_value = "512..1048576", value_parser = parse_bytes)]
    block: RangeInclusive<u32>,
    /// Weight of each operation (default: read=43,write=42,unmap=3,flush=2,caw=10)
    #[arg(long)]
    mix: Option<Mix>,
    /// Interval between dropped connections, such as 500ms or 2s (a plain number is milliseconds; 0 disables)
    #[arg(long, default_value = "500ms", value_parser = parse_time)]
    kill_every: Duration,
    /// Interval between aborts or resets (0 disables)
    #[arg(long, default_value = "1s", value_parser = parse_time)]
    reset_every: Duration,
    /// Seconds that the target may be unreachable, as during a restart (0 makes a lost connection an error)
    #[arg(long, alias = "away-max", default_value_t = 0, value_name = "SECONDS")]
    tolerate_restart: u64,
    /// Seconds after which an unanswered request counts as hung
    #[arg(long, default_value_t = limits::HANG.as_secs(), value_name = "SECONDS")]
    hang: u64,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Continue with the data that an earlier run left on the LUN
    #[arg(long)]
    adopt: bool,
    /// Stop early when standard input is closed
    #[arg(long)]
    until_eof: bool,
    /// Also write the report to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct Bench {
    #[command(flatten)]
    place: Where,
    /// Number of sessions
    #[arg(long, default_value_t = 1)]
    sessions: usize,
    /// Number of identical LUNs to spread the sessions over, starting at --lun
    #[arg(long, default_value_t = 1)]
    luns: u16,
    /// Prefer header and data digests
    #[arg(long)]
    digests: bool,
    /// Queue depth per session
    #[arg(long, default_value_t = 32)]
    depth: usize,
    /// Total commands per second (default: as many as the queue depth allows)
    #[arg(long)]
    rate: Option<u32>,
    /// I/O size in bytes
    #[arg(long, default_value_t = 4096)]
    bytes: u32,
    /// Write instead of read. Destroys the data on the LUN
    #[arg(long)]
    write: bool,
    /// Set the FUA bit on each write
    #[arg(long, requires = "write")]
    fua: bool,
    /// Flush after each write, and count the pair as one command
    #[arg(long, requires = "write", conflicts_with = "fua")]
    flush: bool,
    /// Use sequential instead of random I/O
    #[arg(long)]
    sequential: bool,
    /// Restart the measurement at each line of standard input, and stop early when it is closed
    #[arg(long)]
    until_eof: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    Table,
    Json,
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Verify(verify) => run_verify(&verify),
        Command::Bench(bench) => run_bench(&bench),
    };
    match done {
        Ok(json) => {
            println!("{json}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("loadgen: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_verify(asked: &Verify) -> Result<String> {
    let place = &asked.place;
    let options = verify::Options {
        portal: place.portal,
        target: place.target.clone(),
        lun: place.lun,
        chap: place.chap()?,
        initiators: asked.initiators,
        depth: asked.depth,
        time: Duration::from_secs(place.seconds),
        enough: end_of_input(asked.until_eof),
        blocks: place.size.map(|size| size / 512),
        bytes: asked.block.clone(),
        mix: asked.mix.unwrap_or_default(),
        kill_every: asked.kill_every,
        reset_every: asked.reset_every,
        away_max: Duration::from_secs(asked.tolerate_restart),
        hang: Duration::from_secs(asked.hang),
        seed: asked.seed,
        adopt: asked.adopt,
    };
    let report = verify::run(&options).with_context(|| format!("seed {}", asked.seed))?;
    let text = serde_json::to_string_pretty(&report)?;
    if let Some(file) = &asked.json {
        std::fs::write(file, &text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(text)
}

/// Set once the standard input has ended, where that is `awaited`.
fn end_of_input(awaited: bool) -> Arc<AtomicBool> {
    let ended = Arc::new(AtomicBool::new(false));
    if awaited {
        let ended = Arc::clone(&ended);
        std::thread::spawn(move || {
            // Nothing is expected there, and an input that cannot be read has ended, too.
            std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).ok();
            ended.store(true, Ordering::Relaxed);
        });
    }
    ended
}

fn parse_time(text: &str) -> Result<Duration> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 1e-3),
        None => text
            .strip_suffix('s')
            .map_or((text, 1e-3), |number| (number, 1.0)),
    };
    let number: f64 = number
        .trim()
        .parse()
        .context("expected a duration such as 500ms or 2s")?;
    Duration::try_from_secs_f64(number * unit).context("expected a duration such as 500ms or 2s")
}

fn parse_bytes(text: &str) -> Result<RangeInclusive<u32>> {
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    let bytes = |text: &str| -> Result<u32> {
        let bytes = text.parse().context("expected MIN..MAX in bytes")?;
        anyhow::ensure!(bytes % 512 == 0, "{bytes} is not a multiple of 512");
        Ok(bytes)
    };
    Ok(bytes(least)?..=bytes(most)?)
}

fn run_bench(asked: &Bench) -> Result<String> {
    let place = &asked.place;
    let options = bench::Options {
        place: bench::Place {
            portal: place.portal,
            target: place.target.clone(),
            lun: place.lun.into(),
            luns: asked.luns,
            chap: place.chap()?,
            initiator: None,
            isid: [0; 2],
            digests: asked.digests,
        },
        sessions: asked.sessions,
        depth: asked.depth,
        rate: asked.rate,
        time: Duration::from_secs(place.seconds),
        bytes: asked.bytes,
        span: place.size,
        pattern: if asked.write {
            bench::Pattern::Write
        } else {
            bench::Pattern::Read
        },
        sequential: asked.sequential,
        durability: match (asked.fua, asked.flush) {
            (true, _) => bench::Durability::Fua,
            (_, true) => bench::Durability::Flush,
            _ => bench::Durability::CacheMode,
        },
    };
    let watch = Arc::new(bench::Watch::default());
    if asked.until_eof {
        let watch = Arc::clone(&watch);
        std::thread::spawn(move || {
            let lines = std::io::stdin().lines().map_while(Result::ok);
            lines.for_each(|_| watch.restart());
            watch.stop();
        });
    }
    let figures = bench::run(&options, &watch)?;
    Ok(match asked.output {
        Output::Table => figures.to_string(),
        Output::Json => serde_json::to_string_pretty(&figures)?,
    })
}
