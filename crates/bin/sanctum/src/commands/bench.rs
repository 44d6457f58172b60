//! `sanctum bench`: measures any iSCSI target.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem};
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use initiator::bench::{
    Agreed, Bench, BenchError, Figures, GivenUp, Load, Login, MeasureError, Pattern, Secret, Seen,
    Url, UrlError, Watch, refuse_loss, standard,
};
use serde::Serialize;

use crate::commands::yes_no;
use crate::failure::{Exit, Failure};
use crate::output::{self, Format, Output};
use crate::prompt;
use crate::size;

/// Environment variable with the CHAP user, as libiscsi's programs have it.
const USER_VARIABLE: &str = "LIBISCSI_CHAP_USERNAME";
/// Environment variable with the CHAP secret, likewise.
const SECRET_VARIABLE: &str = "LIBISCSI_CHAP_PASSWORD";
/// Between two looks at how far it is.
const LOOK: Duration = Duration::from_millis(200);
/// Seconds of one load, and of each of the standard set.
const SECONDS: (u64, u64) = (10, 5);
/// Longest run of one load.
const SECONDS_MAX: u64 = 7 * 24 * 3600;

/// Measure the read or write performance of a LUN on any iSCSI target
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum bench iscsi://10.0.0.1/iqn.2026-11.com.example:data/0 --profile\n  \
    sanctum bench iscsi://10.0.0.1/iqn.2026-11.com.example:data/0 --queue-depth 8 --duration 30\n  \
    sanctum bench iscsi://10.0.0.1/iqn.2026-11.com.example:scratch/0 --pattern write --overwrite")]
pub(crate) struct Measure {
    /// The LUN to measure.
    #[arg(help = "URL of the LUN: iscsi://[user@]host[:port]/target/lun (without a CHAP secret)")]
    url: String,
    /// Run the standard workloads: 4 KiB random at queue depths 1, 8 and 32, then 64 KiB and 1 MiB sequential.
    /// With --overwrite, also run them as writes
    #[arg(
        long,
        conflicts_with_all = ["pattern", "access", "block_size", "depth", "sessions", "rate", "reads"]
    )]
    profile: bool,
    /// Type of I/O
    #[arg(long, value_enum, default_value_t = Kind::Read)]
    pattern: Kind,
    /// Percentage of reads in the mixed pattern
    #[arg(long = "read-percent", alias = "reads", default_value_t = 70, value_name = "PERCENT",
          value_parser = clap::value_parser!(u8).range(0..=100))]
    reads: u8,
    /// Access pattern
    #[arg(long, value_enum, default_value_t = Access::Random)]
    access: Access,
    /// Size of each I/O
    #[arg(long, default_value = "4K", value_name = "SIZE", value_parser = size::positive)]
    block_size: u64,
    /// Commands in flight per session
    #[arg(
        long = "queue-depth",
        alias = "depth",
        value_name = "N",
        default_value_t = 32
    )]
    depth: usize,
    /// Number of sessions; one thread drives all of them
    #[arg(long, value_name = "N", default_value_t = 1)]
    sessions: usize,
    /// Run time (default: 10, or 5 per workload with --profile)
    #[arg(long = "duration", alias = "seconds", value_name = "SECONDS",
          value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    seconds: Option<u64>,
    /// Send commands at a fixed total rate (open loop); latency is measured from each command's scheduled time
    #[arg(long, value_name = "IOPS",
          value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Use only the first SIZE bytes of the LUN (default: the whole LUN)
    #[arg(long, value_parser = size::positive)]
    size: Option<u64>,
    /// Allow writes, which destroy the data on the LUN
    #[arg(long)]
    overwrite: bool,
    /// Confirm overwriting a detected partition table or file system, such as GPT or XFS (repeatable)
    #[arg(long, value_name = "SIGNATURE", requires = "overwrite")]
    destroy: Vec<String>,
    /// Read the CHAP secret from the first line of FILE; `-` reads standard input (default:
    /// $LIBISCSI_CHAP_PASSWORD, or prompt)
    #[arg(long, value_name = "FILE")]
    chap_secret_file: Option<PathBuf>,
    /// Initiator name to log in with, for targets that restrict access
    #[arg(long, value_name = "IQN")]
    initiator_name: Option<String>,
    /// Prefer CRC32C header and data digests
    #[arg(long)]
    digests: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Kind {
    /// Reads only
    Read,
    /// Writes only
    Write,
    /// Reads and writes; see --read-percent
    Mixed,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Access {
    /// Random offsets
    Random,
    /// Consecutive offsets
    Sequential,
}

/// One line of the answer.
#[derive(Serialize)]
struct Line {
    pattern: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reads_percent: Option<u8>,
    access: &'static str,
    block_size: u32,
    /// The depth that was reached is among the figures.
    depth_wanted: usize,
    sessions: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<u32>,
    #[serde(flatten)]
    figures: Figures,
}

/// The answer.
#[derive(Serialize)]
struct Report {
    url: String,
    portal: String,
    product: String,
    size: u64,
    logical_block: u32,
    agreed: Option<Agreed>,
    lines: Vec<Line>,
    /// Whether it was ended before all was measured.
    interrupted: bool,
}

impl Measure {
    pub(crate) async fn run(self, output: Output) -> Result<(), Failure> {
        let url = self.url()?;
        let login = self.login(&url)?;
        let loads = self.loads()?;
        let writes = loads.iter().any(|load| load.pattern != Pattern::Read);
        let (bench, seen) = blocking({
            let url = url.clone();
            move || {
                let bench = Bench::open(&url, login)?;
                let seen = bench.look(writes)?;
                Ok((bench, seen))
            }
        })
        .await?;
        if writes {
            let given_up = GivenUp {
                overwrite: self.overwrite,
                contents: self.destroy.clone(),
            };
            refuse_loss(&seen, &given_up).map_err(|error| refused(&error))?;
        }
        let mut report = Report {
            url: url.to_string(),
            portal: bench.portal().to_string(),
            product: seen.product.clone(),
            size: seen.size,
            logical_block: seen.block,
            agreed: seen.agreed,
            lines: Vec::new(),
            interrupted: false,
        };
        let count = loads.len();
        for (number, load) in loads.into_iter().enumerate() {
            let title = format!("{}/{count} {}", number + 1, title(&load));
            let figures = measure(bench.clone(), load.clone(), &title).await;
            let figures = match figures {
                Ok(figures) => figures,
                Err(failure) if report.lines.is_empty() => return Err(failure),
                // What was measured before is not thrown away.
                Err(failure) => {
                    show(&report, &seen, output)?;
                    return Err(failure);
                }
            };
            report.interrupted = figures.interrupted;
            report.lines.push(line(&load, figures));
            if report.interrupted {
                break;
            }
        }
        show(&report, &seen, output)
    }

    fn url(&self) -> Result<Url, Failure> {
        let mut url: Url = self.url.parse().map_err(|error: UrlError| {
            let next = match error {
                UrlError::Secret => {
                    "remove the secret from the URL, and use --chap-secret-file, LIBISCSI_CHAP_PASSWORD or the \
                     prompt instead. Change the secret, because it may have been exposed"
                }
                _ => "use the form iscsi://HOST[:PORT]/TARGET/LUN, such as iscsi://192.0.2.1:3260/iqn.2026-11.a:b/0",
            };
            Failure::usage(format!("invalid URL: {error}"), next)
        })?;
        if url.user.is_none() {
            url.user = std::env::var(USER_VARIABLE).ok().filter(|u| !u.is_empty());
        }
        Ok(url)
    }

    fn login(&self, url: &Url) -> Result<Login, Failure> {
        let secret = match (&url.user, &self.chap_secret_file) {
            (_, Some(file)) => Some(prompt::secret_from_file(file)?),
            (Some(user), None) => Some(secret_for(user)?),
            (None, None) => None,
        };
        Ok(Login {
            secret: secret.map(|secret| Secret::new(secret.expose().as_bytes().to_vec())),
            initiator: self.initiator_name.clone(),
            digests: self.digests,
        })
    }

    fn loads(&self) -> Result<Vec<Load>, Failure> {
        let seconds = |default| Duration::from_secs(self.seconds.unwrap_or(default));
        if self.profile {
            return Ok(standard(self.overwrite, seconds(SECONDS.1), self.size));
        }
        let pattern = match self.pattern {
            Kind::Read => Pattern::Read,
            Kind::Write => Pattern::Write,
            Kind::Mixed => Pattern::Mixed { reads: self.reads },
        };
        if pattern == Pattern::Read && self.overwrite {
            return Err(Failure::usage(
                "--overwrite has no effect on a read-only workload",
                "add --pattern write, --pattern mixed or --profile, or remove --overwrite",
            ));
        }
        let bytes = u32::try_from(self.block_size).map_err(|_| {
            let what = format!("--block-size {} is too large", size::show(self.block_size));
            Failure::usage(what, "use a block size of at most 1M")
        })?;
        Ok(vec![Load {
            pattern,
            sequential: self.access == Access::Sequential,
            bytes,
            depth: self.depth,
            sessions: self.sessions,
            time: seconds(SECONDS.0),
            rate: self.rate,
            size: self.size,
        }])
    }
}

fn secret_for(user: &str) -> Result<api::Secret, Failure> {
    match std::env::var(SECRET_VARIABLE) {
        Ok(secret) => Ok(api::Secret::new(secret)),
        Err(_) => prompt::chap_secret(user, None, "--chap-secret-file"),
    }
}

/// Runs what blocks on a thread of its own.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MeasureError> + Send + 'static,
) -> Result<T, Failure> {
    match boxed::spawn_blocking(work).await {
        Ok(done) => done.map_err(|error| refused(&error)),
        Err(error) => Err(Failure::local(
            "the benchmark thread failed",
            &io::Error::other(error),
        )),
    }
}

/// One load, with a bar on a terminal; ctrl-C ends it with what it has.
async fn measure(bench: Bench, load: Load, title: &str) -> Result<Figures, Failure> {
    let watch = Arc::new(Watch::default());
    let bar = bar(load.time, title);
    let mut run = Box::pin(blocking({
        let watch = Arc::clone(&watch);
        move || bench.run(&load, &watch)
    }));
    let mut ticks = tokio::time::interval(LOOK);
    let mut before = (0, Duration::ZERO);
    let figures = loop {
        tokio::select! {
            figures = &mut run => break figures,
            _ = ticks.tick() => {
                let now = watch.progress();
                bar.set_position(millis(now.1));
                bar.set_message(format!("{:.0} IOPS", rate(before, now)));
                before = now;
            }
            interrupt = tokio::signal::ctrl_c(), if !watch.is_stopped() => {
                interrupt.map_err(|error| Failure::local("cannot install the Ctrl-C handler", &error))?;
                bar.set_message("stopping");
                watch.stop();
            }
        }
    };
    bar.finish_and_clear();
    figures
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn rate(before: (u64, Duration), now: (u64, Duration)) -> f64 {
    let passed = now.1.saturating_sub(before.1).as_secs_f64();
    if passed > 0.0 {
        now.0.saturating_sub(before.0) as f64 / passed
    } else {
        0.0
    }
}

fn bar(time: Duration, title: &str) -> ProgressBar {
    let target = if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    let bar = ProgressBar::with_draw_target(Some(millis(time)), target);
    if let Ok(style) = ProgressStyle::with_template("{prefix} [{bar:30}] {eta} {msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar.set_prefix(title.to_owned());
    bar
}

const fn pattern(load: &Load) -> &'static str {
    match load.pattern {
        Pattern::Read => "read",
        Pattern::Write => "write",
        Pattern::Mixed { .. } => "mixed",
    }
}

const fn access(load: &Load) -> &'static str {
    if load.sequential {
        "sequential"
    } else {
        "random"
    }
}

fn title(load: &Load) -> String {
    let bytes = size::show(u64::from(load.bytes));
    format!("{bytes} {} {}", access(load), pattern(load))
}

fn line(load: &Load, figures: Figures) -> Line {
    Line {
        pattern: pattern(load),
        reads_percent: match load.pattern {
            Pattern::Mixed { reads } => Some(reads),
            _ => None,
        },
        access: access(load),
        block_size: load.bytes,
        depth_wanted: load.depth,
        sessions: load.sessions,
        rate: load.rate,
        figures,
    }
}

const HEADER: [&str; 12] = [
    "workload",
    "block",
    "depth",
    "sessions",
    "IOPS",
    "MB/s",
    "p50 us",
    "p99 us",
    "p99.9 us",
    "max us",
    "CPU us/IO",
    "client CPU",
];

fn row(line: &Line) -> Vec<String> {
    let figures = &line.figures;
    let mut load = format!("{} {}", line.access, line.pattern);
    if let Some(reads) = line.reads_percent {
        load.push_str(&format!(" {reads}/{}", 100 - reads));
    }
    let limit = if figures.client_is_limit {
        " LIMIT"
    } else {
        ""
    };
    vec![
        load,
        size::show(u64::from(line.block_size)),
        figures.depth.to_string(),
        line.sessions.to_string(),
        format!("{:.0}", figures.iops),
        format!("{:.1}", figures.megabytes),
        figures.p50_us.to_string(),
        figures.p99_us.to_string(),
        figures.p999_us.to_string(),
        figures.max_us.to_string(),
        figures
            .cpu_us
            .map_or_else(String::new, |cpu| format!("{cpu:.2}")),
        format!("{:.0} %{limit}", figures.client_busy * 100.0),
    ]
}

fn show(report: &Report, seen: &Seen, output: Output) -> Result<(), Failure> {
    if output.format == Format::Json {
        return output.done(report, "");
    }
    let mut fields = vec![
        ("target", report.url.clone()),
        ("portal", report.portal.clone()),
        (
            "LUN",
            format!(
                "{}, {}, {}-byte blocks",
                seen.product,
                size::show(seen.size),
                seen.block
            ),
        ),
    ];
    fields.extend(report.agreed.as_ref().map(|it| ("negotiated", agreed(it))));
    let mut text = output::block(fields);
    text.push('\n');
    text.push_str(&output::table(
        &HEADER,
        report.lines.iter().map(row).collect(),
    ));
    for note in notes(report) {
        text.push_str(&format!("\n{note}\n"));
    }
    output::text(&text)
}

fn agreed(agreed: &Agreed) -> String {
    let digests = match (agreed.header_digest, agreed.data_digest) {
        (false, false) => "no digests",
        (true, false) => "header digests",
        (false, true) => "data digests",
        (true, true) => "header and data digests",
    };
    let show = |bytes: u32| size::show(u64::from(bytes));
    format!(
        "{digests}; MaxRecvDataSegmentLength {} (initiator), {} (target); MaxBurstLength {}; \
         FirstBurstLength {}; ImmediateData {}; InitialR2T {}; MaxOutstandingR2T {}",
        show(agreed.receive_segment),
        show(agreed.send_segment),
        show(agreed.burst),
        show(agreed.first_burst),
        yes_no(agreed.immediate_data),
        yes_no(agreed.initial_r2t),
        agreed.outstanding_r2t,
    )
}

fn notes(report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    if report.lines.iter().any(|line| line.figures.client_is_limit) {
        notes.push(
            "LIMIT: the client saturated its CPU core, so the target may be faster. Run the benchmark from \
             several hosts at once"
                .to_owned(),
        );
    }
    // At a rate, fewer may do.
    let is_shallow =
        |line: &&Line| line.rate.is_none() && (1..line.depth_wanted).contains(&line.figures.depth);
    if let Some(line) = report.lines.iter().find(is_shallow) {
        notes.push(format!(
            "depth: the target allows a queue depth of {} per session, not {}. Use --sessions for more commands \
             in flight",
            line.figures.depth, line.depth_wanted
        ));
    }
    let late = |line: &&Line| line.rate.is_some() && line.figures.unfinished > 0;
    if let Some(line) = report.lines.iter().find(late) {
        notes.push(format!(
            "{} scheduled commands had not completed at the end; their latency is the time they had waited",
            line.figures.unfinished
        ));
    }
    if report.interrupted {
        notes.push("interrupted: the last row is a partial result".to_owned());
    }
    notes
}

/// Errors of the service, with what to do here.
fn refused(error: &MeasureError) -> Failure {
    let (exit, next) = match error {
        MeasureError::NotAllowed => (
            Exit::Usage,
            "choose a LUN whose data you do not need, and add --overwrite",
        ),
        MeasureError::Contents { .. } => (
            Exit::Conflict,
            "choose another LUN, or confirm the loss of each item, named as above, with --destroy (for example, --destroy GPT \
             --destroy XFS)",
        ),
        MeasureError::Registered { .. } => (
            Exit::Conflict,
            "choose another LUN; the benchmark never writes to a LUN that a cluster uses",
        ),
        MeasureError::NoDisk { .. } => (Exit::Usage, "choose a LUN that is a disk"),
        MeasureError::Chap { .. } => (
            Exit::Usage,
            "put the CHAP user in the URL (iscsi://user@host/…) and pass the secret with --chap-secret-file",
        ),
        MeasureError::Name { .. } => (Exit::Failed, "check the host name, or use the IP address"),
        MeasureError::Connect { .. } => (
            Exit::Failed,
            "check the address and port, that the target is running, and that no firewall blocks the connection",
        ),
        MeasureError::Load(BenchError::Options(_)) => (
            Exit::Failed,
            "correct the option; see `sanctum bench --help`",
        ),
        MeasureError::Load(_) => (
            Exit::Failed,
            "check the target's log; `iscsi-ls -s` lists its LUNs, and `sanctum trace` decodes the traffic",
        ),
    };
    let code = match error {
        MeasureError::NotAllowed | MeasureError::NoDisk { .. } | MeasureError::Chap { .. } => {
            Code::InvalidRequest
        }
        MeasureError::Contents { .. } | MeasureError::Registered { .. } => Code::InUse,
        MeasureError::Name { .. } => Code::NotFound,
        MeasureError::Connect { .. } | MeasureError::Load(_) => Code::Refused,
    };
    Failure {
        problem: Problem::new(code, error.to_string())
            .causes(error)
            .next(next),
        exit,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        measure: Measure,
    }

    fn parse(line: &str) -> Result<Measure, clap::Error> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        Cli::try_parse_from(words).map(|cli| cli.measure)
    }

    #[test]
    fn lines_that_make_no_sense_are_refused() {
        for line in [
            "",
            "u --profile --depth 3",
            "u --reads 101",
            "u --rate 0",
            "u --seconds 0",
            "u --destroy GPT",
            "u --block-size 0",
        ] {
            assert!(parse(line).is_err(), "`{line}` was taken");
        }
        let loads = |line: &str| parse(line).unwrap().loads();
        assert!(loads("u --overwrite").is_err());
        assert!(loads("u --block-size 8G").is_err());
        assert_eq!(loads("u --profile").unwrap().len(), 5);
        assert_eq!(loads("u --profile --overwrite").unwrap().len(), 10);
        let mixed = &loads("u --pattern mixed --overwrite").unwrap()[0];
        assert_eq!(mixed.pattern, Pattern::Mixed { reads: 70 });
    }

    #[test]
    fn a_secret_in_the_url_is_refused_with_the_reason_and_not_repeated() {
        let measure = parse("iscsi://me%hunter2hunter2@h/iqn.a/0").unwrap();
        let failure = measure.url().unwrap_err();
        let text = failure.render(Format::Table, false);
        assert!(text.contains("other users can see"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }

    #[test]
    fn a_row_has_a_cell_for_each_title() {
        let load = Load {
            pattern: Pattern::Mixed { reads: 70 },
            sequential: false,
            bytes: 4096,
            depth: 8,
            sessions: 2,
            time: Duration::from_secs(1),
            rate: None,
            size: None,
        };
        let figures = Figures {
            depth: 8,
            commands: 10,
            unfinished: 0,
            seconds: 1.0,
            iops: 10.0,
            megabytes: 0.04,
            p50_us: 1,
            p99_us: 2,
            p999_us: 3,
            max_us: 4,
            cpu_us: Some(5.25),
            client_busy: 0.97,
            client_is_limit: true,
            interrupted: false,
            agreed: None,
        };
        let row = row(&line(&load, figures));
        assert_eq!(row.len(), HEADER.len());
        assert_eq!(row[0], "random mixed 70/30");
        assert_eq!(row[11], "97 % LIMIT");
    }
}
