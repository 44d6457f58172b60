//! `sanctum trace`: decodes iSCSI PDUs and SCSI CDBs of a capture file or an interface.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::{Code, Problem};
use clap::Args;
use serde::Serialize;
use trace::capture::{Capture, CaptureError};
use trace::live::{Live, LiveError};
use trace::{Filter, Options, PcapWriter, Record, Summary, Tracer};

use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::size;

/// Longest wait for packets before it is looked whether to end.
const TURN: Duration = Duration::from_millis(100);
/// Text that is gathered before it is written.
const CHUNK: usize = 64 * 1024;

/// Decode iSCSI PDUs and SCSI commands, one per line
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum trace capture.pcap --errors-only\n  \
    sanctum trace --interface eth1 --host 10.0.2.11 --duration 30 --write iscsi.pcap")]
pub(crate) struct Trace {
    /// Capture file (pcap or pcapng); `-` reads standard input
    #[arg(required_unless_present = "interface", conflicts_with = "interface")]
    file: Option<PathBuf>,
    /// Capture live from a network interface until Ctrl-C (needs root or CAP_NET_RAW)
    #[arg(long)]
    interface: Option<String>,
    /// TCP port of the target (repeatable; default: 3260, and in a file also any connection that starts with an
    /// iSCSI login)
    #[arg(long, alias = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    target_port: Vec<u16>,
    /// Show only connections to or from this IP address
    #[arg(long, value_name = "ADDRESS", value_parser = user_text::address::ip)]
    host: Option<IpAddr>,
    /// Show only traffic for this LUN
    #[arg(long)]
    lun: Option<u16>,
    /// Show only this PDU type (login, r2t), SCSI command (read, write16, persistent) or operation code (0x88)
    #[arg(long, value_name = "NAME")]
    opcode: Option<String>,
    /// Show only the task with this initiator task tag
    #[arg(long, value_name = "HEX", value_parser = tag)]
    itt: Option<u32>,
    /// Show only errors
    #[arg(long)]
    errors_only: bool,
    /// Show persistent reservation keys
    #[arg(long)]
    show_keys: bool,
    /// Show only the summary
    #[arg(long)]
    summary: bool,
    /// Stop after this many lines
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop the live capture after this many seconds
    #[arg(long = "duration", alias = "seconds", value_name = "SECONDS", conflicts_with = "file",
          value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Save the packets to a new pcap file. It contains all data and logins, so only its owner can read it
    #[arg(long, conflicts_with = "file", value_name = "FILE")]
    write: Option<PathBuf>,
}

fn tag(text: &str) -> Result<u32, String> {
    let hex = text.strip_prefix("0x").unwrap_or(text);
    let is_hex = hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parsed = u32::from_str_radix(hex, 16).ok().filter(|_| is_hex);
    parsed.ok_or_else(|| {
        format!("invalid task tag `{text}`: expected up to 8 hexadecimal digits, such as 1000001f")
    })
}

impl Trace {
    pub(crate) async fn run(self, output: Output) -> Result<(), Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let seconds = self.seconds;
        let is_live = self.interface.is_some();
        let mut work = boxed::spawn_blocking({
            let stop = Arc::clone(&stop);
            move || self.work(output, &stop)
        });
        if is_live {
            tokio::select! {
                done = &mut work => return ended(done),
                () = time(seconds) => {}
                interrupt = tokio::signal::ctrl_c() => {
                    interrupt.map_err(|error| Failure::local("cannot install the Ctrl-C handler", &error))?;
                }
            }
            stop.store(true, Ordering::Relaxed);
        }
        ended(work.await)
    }

    fn work(&self, output: Output, stop: &AtomicBool) -> Result<(), Failure> {
        let options = Options {
            ports: self.target_port.clone(),
            filter: Filter {
                host: self.host,
                lun: self.lun,
                opcode: self.opcode.clone(),
                itt: self.itt,
                errors_only: self.errors_only,
            },
            show_keys: self.show_keys,
        };
        let tracer = Tracer::new(options);
        let lines = Lines {
            format: output.format,
            silent: self.summary,
            left: self.count,
            text: String::new(),
            failure: None,
            is_read: true,
        };
        match (&self.interface, &self.file) {
            (Some(interface), _) => self.live(interface, tracer, lines, stop),
            (None, Some(file)) => of_file(file, tracer, lines),
            (None, None) => Err(Failure::usage(
                "no capture file or interface was specified",
                "specify a capture file, or an interface with --interface",
            )),
        }
    }

    fn live(
        &self,
        interface: &str,
        mut tracer: Tracer,
        mut lines: Lines,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let ports = if self.target_port.is_empty() {
            vec![3260]
        } else {
            self.target_port.clone()
        };
        let mut live = Live::open(interface, &ports).map_err(|error| refused(&error))?;
        let mut file = match &self.write {
            Some(path) => Some(Written::new(path, &live)?),
            None => None,
        };
        let shown: Vec<String> = ports.iter().map(u16::to_string).collect();
        eprintln!(
            "listening on {interface}, port {}; press Ctrl-C to stop",
            shown.join(", ")
        );
        let mut go_on = true;
        while go_on && (!stop.load(Ordering::Relaxed) || live.finish()) {
            let turned = live.turn(TURN, &mut |packet| {
                let more = tracer.packet(packet, &mut |record| lines.take(&record));
                if tracer.has_followed()
                    && let Some(file) = &mut file
                {
                    file.packet(packet);
                }
                more && file.as_ref().is_none_or(Written::is_fine)
            });
            go_on = turned.map_err(|error| refused(&error))?;
            tracer.dropped(live.dropped());
            lines.flush();
            go_on &= lines.goes_on();
        }
        if let Some(file) = file {
            file.end()?;
        }
        lines.end(tracer)
    }
}

/// Ends after so many seconds, or never.
async fn time(seconds: Option<u64>) {
    match seconds {
        Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
        None => std::future::pending().await,
    }
}

fn ended(done: Result<Result<(), Failure>, tokio::task::JoinError>) -> Result<(), Failure> {
    match done {
        Ok(done) => done,
        Err(error) => Err(Failure::local(
            "the tracing thread failed",
            &io::Error::other(error),
        )),
    }
}

fn of_file(path: &Path, mut tracer: Tracer, mut lines: Lines) -> Result<(), Failure> {
    let shown = path.display();
    let bad = |error: &CaptureError| {
        let next = "create a capture with `tcpdump -w FILE` or `sanctum trace --interface NAME --write FILE`";
        Failure::from(api::problem!(Internal, "cannot read {shown}: {error}").next(next))
    };
    let capture = if path == Path::new("-") {
        Capture::new(io::stdin())
    } else {
        let file = File::open(path);
        Capture::new(file.map_err(|e| Failure::local(format!("cannot open {shown}"), &e))?)
    };
    let mut capture = capture.map_err(|error| bad(&error))?;
    let mut trouble = None;
    while lines.goes_on() {
        match capture.next_packet() {
            Ok(Some(packet)) => {
                tracer.packet(&packet, &mut |record| lines.take(&record));
            }
            Ok(None) => break,
            Err(error) => {
                trouble = Some(bad(&error));
                break;
            }
        }
    }
    lines.end(tracer)?;
    if capture.is_cut_short() {
        eprintln!("note: {shown} is truncated in the middle of a packet");
    }
    trouble.map_or(Ok(()), Err)
}

/// A capture being written.
struct Written {
    path: PathBuf,
    writer: PcapWriter<BufWriter<File>>,
    error: Option<io::Error>,
}

impl Written {
    fn new(path: &Path, live: &Live) -> Result<Self, Failure> {
        let failed =
            |error: io::Error| Failure::local(format!("cannot write {}", path.display()), &error);
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(path);
        let file = BufWriter::new(file.map_err(failed)?);
        Ok(Self {
            path: path.to_owned(),
            writer: PcapWriter::new(file, live.link()).map_err(failed)?,
            error: None,
        })
    }

    fn packet(&mut self, packet: &trace::capture::Packet) {
        if self.error.is_none() {
            let written = self
                .writer
                .packet(packet.time_ns, &packet.bytes, packet.length);
            self.error = written.err();
        }
    }

    const fn is_fine(&self) -> bool {
        self.error.is_none()
    }

    fn end(mut self) -> Result<(), Failure> {
        let ended = self.error.take().map_or_else(|| self.writer.flush(), Err);
        ended.map_err(|error| {
            Failure::local(format!("cannot write {}", self.path.display()), &error)
        })
    }
}

/// Lines on their way to standard output.
struct Lines {
    format: Format,
    silent: bool,
    left: Option<u64>,
    text: String,
    failure: Option<Failure>,
    is_read: bool,
}

#[derive(Serialize)]
struct Closing<'a> {
    summary: &'a Summary,
}

impl Lines {
    /// Takes a record; whether more is wanted.
    fn take(&mut self, record: &Record) -> bool {
        if self.silent {
            return true;
        }
        if self.left == Some(0) {
            return false;
        }
        match self.format {
            Format::Table => self.text.push_str(&record.to_string()),
            Format::Json => match serde_json::to_string(record) {
                Ok(line) => self.text.push_str(&line),
                Err(error) => {
                    self.failure = Some(Failure::local("cannot write JSON", &error.into()));
                }
            },
        }
        self.text.push('\n');
        self.left = self.left.map(|left| left - 1);
        if self.text.len() >= CHUNK {
            self.flush();
        }
        self.goes_on()
    }

    fn goes_on(&self) -> bool {
        self.is_read && self.failure.is_none() && self.left != Some(0)
    }

    fn flush(&mut self) {
        if self.text.is_empty() {
            return;
        }
        match output::still_read(&std::mem::take(&mut self.text)) {
            Ok(is_read) => self.is_read &= is_read,
            Err(failure) => self.failure = Some(failure),
        }
    }

    fn end(mut self, tracer: Tracer) -> Result<(), Failure> {
        let summary = tracer.finish(&mut |record| self.take(&record));
        self.flush();
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        if !self.is_read {
            return Ok(());
        }
        match self.format {
            Format::Table => output::text(&told(&summary)),
            Format::Json => {
                let closing = serde_json::to_string(&Closing { summary: &summary });
                let line = closing.map_err(|e| Failure::local("cannot write JSON", &e.into()))?;
                output::text(&format!("{line}\n"))
            }
        }
    }
}

/// Columns of the per-command statistics.
const HEADER: [&str; 8] = [
    "command",
    "requests",
    "responses",
    "errors",
    "bytes",
    "p50 us",
    "p99 us",
    "max us",
];

/// The summary for people.
fn told(summary: &Summary) -> String {
    let listed = |map: &std::collections::BTreeMap<&'static str, u64>| {
        let parts: Vec<String> = map
            .iter()
            .map(|(name, count)| format!("{count} {name}"))
            .collect();
        super::listed(&parts, "none")
    };
    let mut fields = vec![
        (
            "packets",
            format!(
                "{} total, {} iSCSI; connections: {}",
                summary.packets, summary.segments, summary.connections
            ),
        ),
        ("PDUs", listed(&summary.pdus)),
        ("statuses", listed(&summary.statuses)),
    ];
    let troubles = [
        ("unanswered requests", summary.unanswered),
        ("retransmissions", summary.retransmissions),
        ("out of order", summary.out_of_order),
        ("header digest errors", summary.header_digest_errors),
        ("data digest errors", summary.data_digest_errors),
        ("PDU resynchronizations", summary.searches),
        ("dropped packets", summary.dropped),
        ("truncated packets", summary.cut_short),
        ("skipped IP fragments", summary.fragments),
        ("packets of unknown link type", summary.unknown_link),
        ("out-of-window segments", summary.strange),
    ];
    for (name, count) in troubles {
        if count > 0 {
            fields.push((name, count.to_string()));
        }
    }
    if summary.gaps > 0 {
        let what = format!("{}, {} bytes", summary.gaps, summary.missing_bytes);
        fields.push(("gaps in the capture", what));
    }
    let mut text = format!("\n{}", output::block(fields));
    if !summary.commands.is_empty() {
        let rows = summary.commands.iter().map(|(name, of)| {
            vec![
                (*name).to_owned(),
                of.requests.to_string(),
                of.answers.to_string(),
                of.errors.to_string(),
                size::show(of.bytes),
                of.p50_us.to_string(),
                of.p99_us.to_string(),
                of.max_us.to_string(),
            ]
        });
        text.push('\n');
        text.push_str(&output::table(&HEADER, rows.collect()));
    }
    text
}

/// Errors of the service, with what to do here.
fn refused(error: &LiveError) -> Failure {
    let next = match error {
        LiveError::NoInterface { .. } => "specify one of the listed interfaces with --interface",
        LiveError::Kind { .. } => {
            "capture on the underlying interface, or capture with `tcpdump -w FILE` and run `sanctum trace FILE`"
        }
        LiveError::Open { .. } => "run the command with sudo; capturing needs root or CAP_NET_RAW",
        LiveError::Read(_) => "check that the interface still exists and is up",
    };
    let problem = Problem::new(Code::Internal, error.to_string());
    problem.causes(error).next(next).into()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        trace: Trace,
    }

    #[test]
    fn lines_that_make_no_sense_are_refused() {
        let parse = |line: &str| {
            let words = std::iter::once("trace").chain(line.split_whitespace());
            Cli::try_parse_from(words).map(|cli| cli.trace)
        };
        for line in [
            "",
            "f --interface lo",
            "f --write g",
            "f --seconds 3",
            "f --itt +1",
            "f --itt 123456789",
            "f --target-port 0",
            "f --count 0",
            "f --host nowhere",
        ] {
            assert!(parse(line).is_err(), "`{line}` was taken");
        }
        assert_eq!(parse("f --itt 0x1f").unwrap().itt, Some(31));
        assert_eq!(
            parse("--interface lo --port 3261").unwrap().target_port,
            [3261]
        );
    }

    #[test]
    fn a_summary_names_only_what_there_was() {
        let mut summary = Summary::default();
        summary.statuses.insert("GOOD", 3);
        let text = told(&summary);
        assert!(
            text.contains("3 GOOD") && !text.contains("digest"),
            "{text}"
        );
        summary.data_digest_errors = 1;
        assert!(told(&summary).contains("data digest errors"));
    }
}
