//! What this host does as a client of the branch.

use api::branch::{
    BranchChange, Cache, Config, HOSTED_PORT, Hashes, HostedCacheStatus, LATENCY_MS_MAX, Mode,
    Server, host_and_port,
};
use clap::builder::RangedI64ValueParser;
use clap::{ArgGroup, Args, ValueEnum};

use super::edit;
use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;

/// Modes by the names of the settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Where {
    /// Download everything from the content server
    Disabled,
    /// Use only this host's cache
    Local,
    /// Share content with peers on the same subnet (distributed cache mode)
    Distributed,
    /// Share content through a hosted cache (hosted cache mode)
    Hosted,
}

impl From<Where> for Mode {
    fn from(mode: Where) -> Self {
        match mode {
            Where::Disabled => Self::Disabled,
            Where::Local => Self::Local,
            Where::Distributed => Self::Distributed,
            Where::Hosted => Self::Hosted,
        }
    }
}

/// Options of `branch set`.
#[derive(Args, Debug, Default)]
#[command(group = ArgGroup::new("change").required(true).multiple(true)
    .args(["mode", "servers", "discover", "latency", "cache_size", "hash_size"]))]
pub(crate) struct Set {
    /// Where this host looks for content before it asks the content server
    #[arg(long, value_enum)]
    mode: Option<Where>,
    #[command(flatten)]
    caches: Caches,
    /// Bypass the cache for servers that accept a connection within this many milliseconds; 0 never bypasses it
    #[arg(long, value_name = "MS", value_parser = latency())]
    latency: Option<u32>,
    /// Maximum size of the cache: a percentage of its disk (5%) or a size (20G)
    #[arg(long, value_name = "SIZE", value_parser = size)]
    cache_size: Option<Size>,
    /// Maximum size of a content server's hash cache: a percentage of its disk (1%) or a size (2G)
    #[arg(long, value_name = "SIZE", value_parser = size)]
    hash_size: Option<Size>,
}

/// Options that select the hosted caches.
#[derive(Args, Debug, Default)]
struct Caches {
    /// Hosted cache to use, as HOST or HOST:PORT; repeat in order of preference. Replaces the current list and implies
    /// --mode hosted
    #[arg(long = "server", value_name = "HOST", value_parser = host)]
    servers: Vec<String>,
    /// Clear the list of hosted caches and discover them on the local network (DNS-SD). Implies --mode hosted
    #[arg(long, conflicts_with = "servers")]
    discover: bool,
    /// TLS port of the hosted caches for version 1 (Windows 7) offers (default: 443 with --thumbprint, otherwise no TLS)
    #[arg(long, value_name = "PORT", requires = "servers", value_parser = clap::value_parser!(u16).range(1..))]
    tls_port: Option<u16>,
    /// SHA-256 thumbprint of the hosted cache's certificate, from `sanctum branch certificate show` on that host
    #[arg(long, value_name = "SHA256", requires = "servers", value_parser = thumbprint)]
    thumbprint: Option<String>,
}

/// Arguments of the hidden `branch mode`.
#[derive(Args, Debug)]
pub(crate) struct SetMode {
    /// Client mode
    #[arg(value_enum)]
    mode: Where,
    #[command(flatten)]
    caches: Caches,
}

impl From<SetMode> for Set {
    fn from(SetMode { mode, caches }: SetMode) -> Self {
        Self {
            mode: Some(mode),
            caches,
            ..Self::default()
        }
    }
}

fn host(text: &str) -> Result<String, String> {
    match host_and_port(text, HOSTED_PORT) {
        Some(_) => Ok(text.to_owned()),
        None => Err("expected HOST or HOST:PORT ([ADDRESS]:PORT for IPv6)".to_owned()),
    }
}

/// As certificates are shown: with colons or spaces, or without.
fn thumbprint(text: &str) -> Result<String, String> {
    let digits: String = text.chars().filter(|c| !": ".contains(*c)).collect();
    if digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(digits.to_lowercase());
    }
    Err(
        "expected 64 hexadecimal digits (SHA-256); the thumbprint that Windows shows is SHA-1"
            .to_owned(),
    )
}

impl Set {
    pub(super) fn latency(milliseconds: u32) -> Self {
        Self {
            latency: Some(milliseconds),
            ..Self::default()
        }
    }

    pub(super) fn size(size: Size, hashes: bool) -> Self {
        Self {
            cache_size: (!hashes).then_some(size),
            hash_size: hashes.then_some(size),
            ..Self::default()
        }
    }

    pub(super) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let servers = self.caches.servers()?;
        if servers.is_some() && *self.mode.get_or_insert(Where::Hosted) != Where::Hosted {
            return Err(Failure::usage(
                "--server and --discover apply only to the mode `hosted`",
                "run `sanctum branch set --mode hosted --server HOST`, or omit these options",
            ));
        }
        let change = BranchChange {
            mode: self.mode.map(Mode::from),
            servers,
            latency_ms: self.latency,
            ..BranchChange::default()
        };
        let applied = match self.cache_size.or(self.hash_size) {
            Some(_) => edit(context, |now| Ok(self.with_sizes(change.clone(), now))).await?,
            None => context.client.change_branch(&change).await?,
        };
        context.output.done(&applied, &self.summary())
    }

    /// Adds the sizes to `change`. A change replaces a whole section, so the other keys are copied from `now`.
    fn with_sizes(&self, mut change: BranchChange, now: &Config) -> BranchChange {
        change.cache = self.cache_size.map(|size| {
            let (percent, bytes) = size.limits(now.cache.percent);
            Cache {
                percent,
                bytes,
                ..now.cache.clone()
            }
        });
        change.hashes = self.hash_size.map(|size| {
            let (percent, bytes) = size.limits(now.hashes.percent);
            Hashes {
                percent,
                bytes,
                ..now.hashes.clone()
            }
        });
        change
    }

    /// One line for each setting that was changed.
    fn summary(&self) -> String {
        let mode = self.mode.map(|mode| match mode {
            Where::Disabled => "mode set to disabled: downloads bypass the cache",
            Where::Local => "mode set to local: downloads use only this host's cache",
            Where::Distributed => {
                "mode set to distributed: content is shared with peers on the same subnet"
            }
            Where::Hosted => "mode set to hosted: content is shared through a hosted cache",
        });
        let latency = self.latency.map(|milliseconds| match milliseconds {
            0 => "latency threshold set to 0: the cache is used for all servers".to_owned(),
            _ => format!(
                "latency threshold set to {milliseconds} ms: faster servers bypass the cache"
            ),
        });
        let lines = [
            mode.map(str::to_owned),
            latency,
            self.cache_size
                .map(|size| format!("cache size set to {size}")),
            self.hash_size
                .map(|size| format!("hash cache size set to {size}")),
        ];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }
}

impl Caches {
    /// The new list of hosted caches, or `None` if the list is not changed.
    fn servers(&self) -> Result<Option<Vec<Server>>, Failure> {
        if self.thumbprint.is_some() && self.servers.len() > 1 {
            return Err(Failure::usage(
                "--thumbprint cannot be used with more than one --server",
                "name one server, or set a thumbprint for each `[[branch.server]]` with `sanctum settings apply`",
            ));
        }
        let named = self.servers.iter().map(|address| Server {
            address: address.clone(),
            tls_port: self.tls_port,
            thumbprint: self.thumbprint.clone(),
        });
        Ok((self.discover || !self.servers.is_empty()).then(|| named.collect()))
    }
}

pub(super) fn latency() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=i64::from(LATENCY_MS_MAX))
}

/// How much a cache may hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Size {
    /// Of its disk.
    Percent(u8),
    Bytes(u64),
}

impl Size {
    /// The values of the `percent` and `bytes` settings. A size in bytes keeps the `current` percentage.
    const fn limits(self, current: u8) -> (u8, Option<u64>) {
        match self {
            Self::Percent(percent) => (percent, None),
            Self::Bytes(bytes) => (current, Some(bytes)),
        }
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Percent(percent) => write!(f, "{percent}% of the disk"),
            Self::Bytes(bytes) => f.write_str(&crate::size::show(*bytes)),
        }
    }
}

pub(super) fn size(text: &str) -> Result<Size, String> {
    let Some(percent) = text.strip_suffix('%') else {
        let bytes = crate::size::positive(text)?;
        if bytes < limits::CACHE_BYTES_MIN {
            let (is, least) = (
                crate::size::show(bytes),
                crate::size::show(limits::CACHE_BYTES_MIN),
            );
            // `netsh branchcache set cachesize` takes a share for a number.
            return Err(format!(
                "{is} is below the minimum of {least}; for a percentage of the disk, write 10%"
            ));
        }
        return Ok(Size::Bytes(bytes));
    };
    let percent = percent.trim().parse().ok();
    let percent = percent.filter(|percent| (1..=100).contains(percent));
    percent
        .map(Size::Percent)
        .ok_or_else(|| "the percentage must be 1% to 100%".to_owned())
}

pub(super) async fn servers(context: &Context) -> Result<(), Failure> {
    let settings = context.client.branch_settings().await?.settings;
    let caches = context.client.branch().await?.hosted_caches;
    let state = |cache: &HostedCacheStatus| match &cache.trouble {
        _ if cache.in_use => "in use".to_owned(),
        trouble => trouble.clone().unwrap_or_default(),
    };
    let rows = settings.servers.iter().map(|server| {
        let status = caches.iter().find(|cache| cache.address == server.address);
        let known = match &server.thumbprint {
            Some(thumbprint) => format!("thumbprint {thumbprint}"),
            None if server.offers_over_tls().is_none() => String::new(),
            None => "certificate authority".to_owned(),
        };
        vec![
            server.address.clone(),
            server
                .offers_over_tls()
                .map_or_else(|| "none".to_owned(), |port| port.to_string()),
            known,
            status.map_or_else(String::new, state),
        ]
    });
    let mut rows: Vec<Vec<String>> = rows.collect();
    if rows.is_empty() {
        rows.extend(caches.iter().map(|found| {
            let state = format!("discovered {}", state(found));
            vec![
                found.address.clone(),
                String::new(),
                String::new(),
                state.trim_end().to_owned(),
            ]
        }));
    }
    let header = ["server", "tls port", "verified by", "state"];
    context.output.list(&settings.servers, &header, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_sizes() {
        assert_eq!(size("10%"), Ok(Size::Percent(10)));
        assert_eq!(size("20G"), Ok(Size::Bytes(20 << 30)));
        for wrong in ["0%", "101%", "-1%", "%", "5.5%", "ten"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
        assert!(size("10").unwrap_err().contains("10%"));
    }

    #[test]
    fn thumbprints_as_they_are_shown() {
        let shown = ["0A"; 32].join(":");
        assert_eq!(thumbprint(&shown), Ok("0a".repeat(32)));
        assert!(thumbprint(&"0a".repeat(20)).unwrap_err().contains("SHA-1"));
    }
}
