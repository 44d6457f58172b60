//! `up` and `down`: a running service with a usable default, in one command.
//!
//! What the default is lives in `sanctumd init`; this builds, starts, waits and prints.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use serde::Deserialize;

use crate::build;
use crate::clock::wait_for;
use crate::workspace::target_dir;

/// How long the service may take until it answers.
const START_MAX: Duration = Duration::from_secs(30);
/// How long it may take to stop.
const STOP_MAX: Duration = Duration::from_secs(30);

/// Options of `up`.
#[derive(Args, Debug)]
pub(crate) struct Up {
    /// Data directory (default: target/sanctum-up)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Runs the binaries in this directory, such as target/debug; without it, optimized ones are built
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// Has no effect: the release profile is the default
    #[arg(long, hide = true, conflicts_with = "bin_dir")]
    release: bool,
    /// ADDRESS:PORT of the portal, for a new data directory
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3260")]
    portal: String,
    /// Size of the first, thin image, such as 20G, for a new data directory
    #[arg(long, value_name = "SIZE", default_value = "8G")]
    size: String,
}

/// Options of `down`.
#[derive(Args, Debug)]
pub(crate) struct Down {
    /// The data directory given to `up`
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// What `sanctumd init` made or found.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    created: bool,
    portal: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) secrets_file: PathBuf,
    pub(crate) socket: PathBuf,
    #[serde(default)]
    notes: Vec<String>,
}

/// Why `sanctumd init` failed.
#[derive(Debug, Deserialize)]
struct Problem {
    what: String,
    next_step: String,
}

fn data_dir(root: &Path, given: Option<&PathBuf>) -> Result<PathBuf> {
    let directory = given
        .cloned()
        .unwrap_or_else(|| target_dir(root).join("sanctum-up"));
    std::path::absolute(&directory).with_context(|| format!("cannot use {}", directory.display()))
}

impl Up {
    /// Builds, makes the data directory on first use, starts, prints.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        let programs = match &self.bin_dir {
            Some(directory) => std::path::absolute(directory)?,
            None => build::release(root, &[])?,
        };
        let directory = data_dir(root, self.data_dir.as_ref())?;
        let report = init(&programs, &directory, &self.portal, &self.size)?;
        let started = !answers(&programs, &report.socket);
        if started {
            start(&programs, &directory, &report.socket)?;
        }
        print(&report, &programs, &directory, started);
        let option = self.data_dir.as_ref();
        let option = option.map(|_| format!(" --data-dir {}", quoted(&directory)));
        println!(
            "\n`cargo xtask down{}` stops it.",
            option.unwrap_or_default()
        );
        check_portals(&programs, &report.socket)?;
        print_link(&programs, &directory, &report.socket)?;
        Ok(true)
    }
}

/// Creates the data directory unless it exists.
pub(crate) fn init(programs: &Path, directory: &Path, portal: &str, size: &str) -> Result<Report> {
    let sanctumd = programs.join("sanctumd");
    let output = Command::new(&sanctumd)
        .current_dir("/")
        .args(["init", "--output", "json", "--data-dir"])
        .arg(directory)
        .args(["--portal", portal, "--size", size])
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}", sanctumd.display()))?;
    if !output.status.success() {
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        match serde_json::from_str(&text) {
            Ok(Problem { what, next_step }) => bail!("sanctumd init failed: {what}; {next_step}"),
            Err(_) => bail!("sanctumd init failed: {text}"),
        }
    }
    serde_json::from_slice(&output.stdout).context("cannot read the output of sanctumd init")
}

/// Whether a service answers at the socket.
fn answers(programs: &Path, socket: &Path) -> bool {
    Command::new(programs.join("sanctum"))
        .args(["status", "--output", "json", "--socket"])
        .arg(socket)
        .stdin(Stdio::null())
        .output()
        .is_ok_and(|output| output.status.success())
}

/// Starts the service apart from this terminal and waits until it answers.
pub(crate) fn start(programs: &Path, directory: &Path, socket: &Path) -> Result<()> {
    let log_path = directory.join("sanctumd.log");
    let log = File::options().create(true).append(true).open(&log_path);
    let log = log.with_context(|| format!("cannot write {}", log_path.display()))?;
    let second = log.try_clone().context("cannot share the log")?;
    let mut child = Command::new(programs.join("sanctumd"))
        .current_dir("/")
        .args(["run", "--data-dir"])
        .arg(directory)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(second)
        .process_group(0)
        .spawn()
        .context("cannot start sanctumd")?;
    fs::write(pid_file(directory), child.id().to_string()).context("cannot note the process id")?;
    let look = || {
        let ended = child.try_wait().ok().flatten();
        if ended.is_some() || answers(programs, socket) {
            Some(ended)
        } else {
            None
        }
    };
    match wait_for(START_MAX, look) {
        Some(None) => Ok(()),
        Some(Some(status)) => {
            bail!(
                "sanctumd ended with {status}; {} says why:\n{}",
                log_path.display(),
                tail(&log_path)
            )
        }
        None => {
            drop(child.kill());
            bail!(
                "sanctumd does not answer after {} s; see {}",
                START_MAX.as_secs(),
                log_path.display()
            )
        }
    }
}

fn pid_file(directory: &Path) -> PathBuf {
    directory.join("xtask-up.pid")
}

fn tail(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(10)..].join("\n")
}

fn print(report: &Report, programs: &Path, directory: &Path, started: bool) {
    let none = || "none".to_owned();
    let portal = report.portal.clone().unwrap_or_else(none);
    let target = report.target.clone().unwrap_or_else(none);
    let word = if started {
        "started"
    } else {
        "already running"
    };
    println!(
        "\nsanctumd is {word}{}",
        if report.created {
            ", with a new data directory"
        } else {
            ""
        }
    );
    println!("  portal   {portal}");
    println!("  target   {target}");
    println!("  user     {}", report.user.clone().unwrap_or_else(none));
    println!(
        "  secrets  {} (readable by its owner only)",
        report.secrets_file.display()
    );
    println!("  data     {}", directory.display());
    println!("  socket   {}", report.socket.display());
    if let Some(console) = console(programs, &report.socket) {
        println!("  console  https://{console}");
    }
    for note in &report.notes {
        println!("  note     {note}");
    }
    let sanctum = programs.join("sanctum");
    println!("\nNext:");
    println!("  export SANCTUM_SOCKET={}", quoted(&report.socket));
    println!("  {} target list", quoted(&sanctum));
    let login = credentials(report);
    println!("\nWith the Debian packages libiscsi-bin, qemu-utils and qemu-block-extra:");
    println!("  {login}iscsi-ls -s iscsi://{portal}");
    if report.target.is_some() {
        println!("  {login}qemu-img info iscsi://{portal}/{target}/0");
    }
}

/// Prints the link to the console. Until a user exists, the link contains the setup secret.
fn print_link(programs: &Path, directory: &Path, socket: &Path) -> Result<()> {
    let Some(address) = console(programs, socket) else {
        println!(
            "\nThe web console is not listening. See `sanctum host show` and `sanctum event list`."
        );
        return Ok(());
    };
    check_console(programs, socket, &address)?;
    let file = directory.join("people/setup-secret");
    match fs::read_to_string(&file) {
        // Browsers do not send the part after `#`, so it reaches no server log.
        Ok(secret) => println!(
            "\nOpen this private link to choose a password and sign in as the first administrator.\n\
             Your browser will warn about the self-signed certificate.\n  https://{address}/#setup={}",
            secret.trim()
        ),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            println!("\nSign in:\n  https://{address}/")
        }
        Err(error) => bail!("cannot read {}: {error}", file.display()),
    }
    Ok(())
}

/// Fails if an enabled portal does not listen: the service starts without it.
fn check_portals(programs: &Path, socket: &Path) -> Result<()> {
    let portals =
        query(programs, socket, &["portal", "list"]).context("cannot list the portals")?;
    for portal in portals.as_array().into_iter().flatten() {
        if portal["enabled"] != false && portal["listening"] == false {
            bail!(
                "portal {} cannot listen on port {}; `sanctum event list --code portal-failed` gives the cause and the remedy",
                portal["name"],
                portal["port"]
            );
        }
    }
    Ok(())
}

/// Fails if the console does not listen: the link would give the setup secret to the program that has the port.
fn check_console(programs: &Path, socket: &Path, address: &str) -> Result<()> {
    let outcome = || {
        let host = query(programs, socket, &["host", "show"])?;
        let Some(listening) = host["listening"].as_array() else {
            return Some(Err(anyhow!(
                "the running service cannot confirm its console's address; restart it with `cargo xtask down` and `cargo xtask up`"
            )));
        };
        if listening.contains(&address.into()) {
            return Some(Ok(()));
        }
        let health = query(programs, socket, &["health"])?;
        let mut checks = health["checks"].as_array()?.iter();
        let check = checks
            .find(|check| check["name"] == "address-unusable" && check["subject"] == address)?;
        let text = |key| check[key].as_str().unwrap_or_default();
        Some(Err(anyhow!(
            "{}: {}; {}",
            text("message"),
            text("cause"),
            text("remedy")
        )))
    };
    wait_for(START_MAX, outcome).with_context(|| {
        format!("the web console does not listen on {address}; see `sanctum health`")
    })?
}

/// The JSON output of a `sanctum` command.
fn query(programs: &Path, socket: &Path, command: &[&str]) -> Option<serde_json::Value> {
    let output = Command::new(programs.join("sanctum"))
        .args(command)
        .args(["--output", "json", "--socket"])
        .arg(socket)
        .output()
        .ok()?;
    serde_json::from_slice(&output.stdout).ok()
}

/// Where the console is.
pub(crate) fn console(programs: &Path, socket: &Path) -> Option<String> {
    let host = query(programs, socket, &["host", "show"])?;
    Some(host["console"][0].as_str()?.to_owned())
}

/// A path as one word of a shell's command line.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_alphanumeric() || "/._-+,:@%".contains(c);
    if text.chars().all(plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Variable assignments that give a libiscsi program the CHAP account. They read the secret from its file.
fn credentials(report: &Report) -> String {
    let Some(user) = &report.user else {
        return String::new();
    };
    let secret = format!(
        "$(sed -n 's/^\"{user}\" = \"\\(.*\\)\"$/\\1/p' {})",
        quoted(&report.secrets_file)
    );
    format!("LIBISCSI_CHAP_USERNAME={user} LIBISCSI_CHAP_PASSWORD=\"{secret}\" ")
}

impl Down {
    /// Stops what `up` started.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        stop(&data_dir(root, self.data_dir.as_ref())?).map(|()| true)
    }
}

/// Stops the service that [`start`] started in a data directory.
pub(crate) fn stop(directory: &Path) -> Result<()> {
    let file = pid_file(directory);
    let Ok(pid) = fs::read_to_string(&file) else {
        println!("nothing to stop: {} does not exist", file.display());
        return Ok(());
    };
    // The process id may have gone to another program since: only a sanctumd of this directory
    // is stopped.
    let command_line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let ours =
        command_line.contains("sanctumd") && command_line.contains(&*directory.to_string_lossy());
    if ours {
        // A minimal Debian has only the shell's `kill`.
        Command::new("/bin/sh")
            .args(["-c", r#"kill -TERM "$0""#, &pid])
            .status()
            .context("cannot run kill")?;
        if wait_for(STOP_MAX, || ended(&pid).then_some(())).is_none() {
            bail!("sanctumd (process {pid}) does not stop");
        }
    }
    fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))?;
    println!(
        "{}",
        if ours {
            "stopped"
        } else {
            "the service was not running"
        }
    );
    Ok(())
}

/// A process that is gone, or that nobody waited for yet, has no command line.
fn ended(pid: &str) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).map_or(true, |line| line.is_empty())
}
