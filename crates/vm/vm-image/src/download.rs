//! Downloads a file with `curl`, which runs without privileges.

use std::fs::File;
use std::io::{self, Write};
use std::process::Command;

use command_fds::{CommandFdExt, FdMapping};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::error::{Error, Result};
use crate::input::Input;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::spool::{Job, Spool};

const SYSTEM_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Downloads an HTTP or HTTPS URL. Messages have only its file name, because the rest can hold a password. Blocks.
///
/// # Errors
/// The URL is invalid, or the transfer failed or stalled.
pub fn download(url: &str, spool: Spool<'_>) -> Result<Input> {
    let url = user_text::trim(url).replace(' ', "%20");
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let redirects = match scheme.to_lowercase().as_str() {
        _ if url.contains(|c: char| c.is_control() || "\"\\".contains(c)) => None,
        "http" => Some("=http,https"),
        "https" => Some("=https"),
        _ => None,
    };
    let redirects = redirects.ok_or_else(|| {
        Error::new(
            "the URL is invalid",
            "use a URL that starts with https:// or http://",
        )
    })?;
    let name = rest
        .split(['?', '#'])
        .next()
        .and_then(|path| path.rsplit_once('/'))
        .map(|(_, name)| name);
    let name = percent_encoding::percent_decode_str(
        name.filter(|name| !name.is_empty()).unwrap_or("download"),
    );
    let name = name
        .decode_utf8_lossy()
        .replace(|c: char| c.is_control() || c == '/', "-");
    let stall = limits::DOWNLOAD_STALL_TIME.as_secs();
    let options = format!(
        "silent\nshow-error\nfail\ngloboff\nlocation\nmax-redirs 10\nproto-redir \"{redirects}\"\n\
         connect-timeout 30\nspeed-limit 1\nspeed-time {stall}\nurl \"{url}\"\n"
    );
    let sandbox = Sandbox {
        network: true,
        ..Sandbox::new(0)
    };
    let mut command = sandbox.command(&["curl", "--disable", "--config", "-"]);
    command.envs(outgoing::environment());
    add_certificates(&mut command).map_err(|error| {
        Error::new(
            format!("cannot pass the trusted certificates to curl: {error}"),
            "try again",
        )
    })?;
    let job = Job {
        spool,
        verb: "download",
        name: &name,
        bytes_max: limits::DISK_BYTES_MAX,
        next_step: "check the URL, and that the node can reach it; `sanctum outgoing set` takes a proxy or a private CA",
    };
    job.filter(command, "curl", &mut options.as_bytes())
}

/// Makes `curl` trust the certificates of the settings in addition to the system's.
fn add_certificates(curl: &mut Command) -> io::Result<()> {
    let settings = outgoing::current();
    if settings.trusted.is_empty() {
        return Ok(());
    }
    let mut file = File::from(memfd_create("certificates", MemfdFlags::CLOEXEC)?);
    let system = std::fs::read_to_string(SYSTEM_CERTIFICATES).unwrap_or_default();
    writeln!(file, "{system}\n{}", settings.trusted)?;
    let mapping = FdMapping {
        parent_fd: file.into(),
        child_fd: 3,
    };
    curl.args(["--cacert", "/dev/fd/3"])
        .fd_mappings(vec![mapping])
        .map(drop)
        .map_err(io::Error::other)
}
