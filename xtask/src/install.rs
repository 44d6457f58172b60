//! Checks that `cargo install --git` gives binaries that serve a LUN and the web console outside the checkout.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::workspace::cargo;
use crate::{process, service};

/// Cargo builds each package and the console from nothing.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
const TOOL_TIMEOUT: Duration = Duration::from_secs(120);
const LUN_BYTES: u64 = 64 << 20;

/// Installs the checkout's last commit into a temporary directory and uses the binaries. Returns the verdict and a
/// line for the report.
pub(crate) fn check(root: &Path) -> Result<(bool, String)> {
    let scratch = std::env::temp_dir().join(format!("sanctum-install-{}", std::process::id()));
    fs::create_dir(&scratch).with_context(|| format!("cannot create {}", scratch.display()))?;
    let result = install(root, &scratch).and_then(|()| serve(&scratch.join("bin"), &scratch));
    let removed = fs::remove_dir_all(&scratch);
    let summary = result?;
    removed.with_context(|| format!("cannot remove {}", scratch.display()))?;
    Ok((true, summary))
}

fn install(root: &Path, scratch: &Path) -> Result<()> {
    let target = scratch.join("target");
    let mut install = cargo();
    install
        .args(["install", "--locked", "--git"])
        .arg(format!("file://{}", root.display()))
        .args([
            "sanctumd",
            "sanctum",
            "sanctum-backup",
            "sanctum-host",
            "--root",
        ])
        .arg(scratch)
        .env("CARGO_TARGET_DIR", &target)
        .current_dir(scratch);
    let ended = process::run(&mut install, INSTALL_TIMEOUT, |line| println!("{line}"))?;
    ensure!(ended.success(), "cargo install failed");
    // The binaries must not depend on the build directory.
    fs::remove_dir_all(&target).with_context(|| format!("cannot remove {}", target.display()))
}

/// Starts the service from `programs`, uses its LUN and its console, and stops it.
fn serve(programs: &Path, scratch: &Path) -> Result<String> {
    let data = scratch.join("data");
    let portal = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let report = service::init(programs, &data, &portal, &LUN_BYTES.to_string())?;
    service::start(programs, &data, &report.socket)?;
    let result = write_and_compare(&report, &portal, scratch).and_then(|()| {
        let address = service::console(programs, &report.socket);
        load_console(&address.context("the service reports no console address")?)
    });
    let stopped = service::stop(&data);
    let script_bytes = result?;
    stopped?;
    Ok(format!(
        "qemu-img wrote and read back {} MiB; the console served its page and a script of {script_bytes} bytes",
        LUN_BYTES >> 20
    ))
}

fn write_and_compare(report: &service::Report, portal: &str, scratch: &Path) -> Result<()> {
    let target = report.target.as_ref().context("init created no target")?;
    let user = report.user.as_ref().context("init created no CHAP user")?;
    let secrets = fs::read_to_string(&report.secrets_file).context("cannot read the secrets")?;
    let prefix = format!("\"{user}\" = \"");
    let secret = secrets
        .lines()
        .find_map(|line| line.strip_prefix(&prefix)?.strip_suffix('"'))
        .with_context(|| format!("the secrets file has no secret for {user}"))?;
    let source = scratch.join("source.raw");
    let mut random = File::open("/dev/urandom")?.take(LUN_BYTES);
    io::copy(&mut random, &mut File::create(&source)?)?;
    let steps: [&[&str]; 2] = [&["convert", "-n", "-O", "raw"], &["compare", "-F", "raw"]];
    for step in steps {
        run(Command::new("qemu-img")
            .args(step)
            .args(["-f", "raw"])
            .arg(&source)
            .arg(format!("iscsi://{portal}/{target}/0"))
            .env("LIBISCSI_CHAP_USERNAME", user)
            .env("LIBISCSI_CHAP_PASSWORD", secret))?;
    }
    Ok(())
}

/// Loads the console's page and the script that the page names. Returns the script's length.
fn load_console(address: &str) -> Result<usize> {
    let get = |path: &str| {
        // The new service has a self-signed certificate.
        run(Command::new("curl")
            .args(["--silent", "--show-error", "--fail-with-body", "--insecure"])
            .args(["--noproxy", "*", &format!("https://{address}/{path}")]))
    };
    let page = get("")?;
    let script = page
        .split('"')
        .filter_map(|word| word.strip_prefix("./"))
        .find(|path| path.ends_with(".js"))
        .with_context(|| format!("the console's page names no script:\n{page}"))?;
    Ok(get(script)?.len())
}

/// The output of a tool that must succeed.
fn run(command: &mut Command) -> Result<String> {
    let mut lines = Vec::new();
    let ended = process::run(command, TOOL_TIMEOUT, |line| lines.push(line.to_owned()))?;
    let (name, output) = (command.get_program().display(), lines.join("\n"));
    ensure!(ended.success(), "{name} failed: {output}");
    Ok(output)
}
