//! Downloads a file with `curl`, which runs without privileges.

use crate::error::{Error, Result};
use crate::input::Input;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::spool::{Job, Spool};

/// The variables of the service's environment that `curl` gets.
const PROXY: [&str; 5] = [
    "http_proxy",
    "https_proxy",
    "HTTPS_PROXY",
    "no_proxy",
    "NO_PROXY",
];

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
    command.envs(
        PROXY
            .iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?))),
    );
    let job = Job {
        spool,
        verb: "download",
        name: &name,
        bytes_max: limits::DISK_BYTES_MAX,
        next_step: "check the URL, and that the node can reach it",
    };
    job.filter(command, "curl", &mut options.as_bytes())
}
