//! Raw information about this host for a support bundle. Child processes collect it, because a disk may hang.

pub mod bundle;
mod redact;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Limits of each program.
const LIMITS: process::Limits = process::Limits {
    time: Duration::from_secs(39),
    output_bytes: 8 << 20,
    kill_time: Duration::from_secs(1),
};

/// Programs that describe the host.
const PROGRAMS: [(&str, &str); 9] = [
    ("kernel", "uname -a"),
    ("os-release", "cat /etc/os-release"),
    (
        "packages",
        "dpkg-query --show sanctum* qemu-system* ovmf swtpm samba resource-agents",
    ),
    ("memory", "cat /proc/loadavg /proc/meminfo"),
    ("addresses", "ip -statistics address"),
    ("routes", "ip route"),
    ("file-systems", "df --local --print-type --human-readable"),
    ("units", "systemctl list-units --all --no-pager sanctum-*"),
    (
        "journal",
        "journalctl --no-pager --output=short-iso --lines=5000 --unit=sanctum-*",
    ),
];

/// Collected text, or the reason why there is none.
pub type Collected = Result<String, String>;

/// The name and output of each program that describes the host.
pub fn system() -> impl Iterator<Item = (&'static str, impl Future<Output = Collected>)> {
    PROGRAMS
        .into_iter()
        .map(|(name, line)| (name, run(tool(line))))
}

/// The last lines of a file.
#[boxed::future]
pub async fn tail(path: PathBuf, lines: u32) -> Collected {
    let mut command = tool(&format!("tail -n {lines} --"));
    command.arg(path);
    run(command).await
}

/// The report of `sanctum doctor`, without the write test. The calling program must be `sanctum`.
#[boxed::future]
pub async fn report(role: String, data_dir: PathBuf) -> Collected {
    let mut command = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    command.args(["doctor", "--all", "--disk-test=off", "--role", &role]);
    command.arg("--data-dir").arg(data_dir);
    run(command).await
}

fn tool(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).env("PATH", process::SYSTEM_PATH);
    command
}

async fn run(command: Command) -> Collected {
    let output = process::run(command, &[], LIMITS).await;
    let output = output.map_err(|error| error.to_string())?;
    match output.stdout.is_empty() && !output.status.success() {
        true => Err(output.stderr),
        false => Ok(output.stdout),
    }
}
