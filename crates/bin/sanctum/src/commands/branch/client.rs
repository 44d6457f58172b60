//! What this host does as a client of the branch.

use api::branch::{
    BranchChange, Cache, HOSTED_PORT, Hashes, HostedCacheStatus, LATENCY_MS_MAX, Mode, Server,
    host_and_port,
};
use clap::builder::RangedI64ValueParser;
use clap::{Args, ValueEnum};

use super::edit;
use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;

/// Modes by the names of the settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Where {
    /// Nowhere: the server is asked for everything
    Disabled,
    /// In its own cache alone
    Local,
    /// With the other machines of its network
    Distributed,
    /// In a hosted cache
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

/// The mode, with what belongs to it.
#[derive(Args, Debug)]
pub(crate) struct SetMode {
    /// Where
    #[arg(value_enum)]
    mode: Where,
    /// Hosted cache, HOST or HOST:PORT; repeat for several, best first (hosted; default: as set before, else
    /// found in the network)
    #[arg(long = "server", value_name = "HOST", value_parser = host)]
    servers: Vec<String>,
    /// Forgets the hosted caches that were named, and finds them in the network (hosted)
    #[arg(long, conflicts_with = "servers")]
    discover: bool,
    /// Port of the hosted caches for offers over TLS, as Windows 7 makes them (default: 443 with a thumbprint, else over
    /// HTTP)
    #[arg(long, value_name = "PORT", requires = "servers", value_parser = clap::value_parser!(u16).range(1..))]
    tls_port: Option<u16>,
    /// What the hosted cache's certificate is known by: `sanctum branch certificate show` tells it there
    #[arg(long, value_name = "SHA256", requires = "servers", value_parser = thumbprint)]
    thumbprint: Option<String>,
}

fn host(text: &str) -> Result<String, String> {
    match host_and_port(text, HOSTED_PORT) {
        Some(_) => Ok(text.to_owned()),
        None => Err("HOST or HOST:PORT ([ADDRESS]:PORT for IPv6)".to_owned()),
    }
}

/// As certificates are shown: with colons or spaces, or without.
fn thumbprint(text: &str) -> Result<String, String> {
    let digits: String = text.chars().filter(|c| !": ".contains(*c)).collect();
    if digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(digits.to_lowercase());
    }
    Err("64 hexadecimal digits (SHA-256; what Windows shows is SHA-1)".to_owned())
}

impl SetMode {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        if self.mode != Where::Hosted && (self.discover || !self.servers.is_empty()) {
            return Err(Failure::usage(
                "hosted caches are for the mode `hosted`",
                "write: sanctum branch mode hosted --server HOST",
            ));
        }
        if self.thumbprint.is_some() && self.servers.len() > 1 {
            return Err(Failure::usage(
                "a thumbprint is that of one server",
                "name one server, or set the others in the settings: sanctum settings apply",
            ));
        }
        let named = self.servers.iter().map(|address| Server {
            address: address.clone(),
            tls_port: self.tls_port,
            thumbprint: self.thumbprint.clone(),
        });
        let named: Vec<Server> = named.collect();
        let to = BranchChange {
            mode: Some(self.mode.into()),
            servers: (self.discover || !named.is_empty()).then_some(named),
            ..BranchChange::default()
        };
        let applied = context.client.change_branch(&to).await?;
        let sentence = match self.mode {
            Where::Disabled => "content is fetched without the branch",
            Where::Local => "content is looked for in this host's own cache",
            Where::Distributed => "content is shared with the machines of this network",
            Where::Hosted => "content is looked for in a hosted cache",
        };
        context.output.done(&applied, sentence)
    }
}

pub(super) fn latency() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=i64::from(LATENCY_MS_MAX))
}

pub(super) async fn set_latency(context: &Context, milliseconds: u32) -> Result<(), Failure> {
    let to = BranchChange {
        latency_ms: Some(milliseconds),
        ..BranchChange::default()
    };
    let applied = context.client.change_branch(&to).await?;
    let sentence = match milliseconds {
        0 => "all servers are asked through the branch".to_owned(),
        _ => format!("servers that answer within {milliseconds} ms are asked without the branch"),
    };
    context.output.done(&applied, &sentence)
}

/// How much a cache may hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Size {
    /// Of its disk.
    Percent(u8),
    Bytes(u64),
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
                "that is {is}, and a cache has {least} at least; a share of the disk is written 10%"
            ));
        }
        return Ok(Size::Bytes(bytes));
    };
    let percent = percent.trim().parse().ok();
    let percent = percent.filter(|percent| (1..=100).contains(percent));
    percent
        .map(Size::Percent)
        .ok_or_else(|| "a share is 1% to 100%".to_owned())
}

pub(super) async fn set_size(context: &Context, size: Size, hashes: bool) -> Result<(), Failure> {
    let changed = edit(context, |now| {
        let share = |usual: u8| match size {
            Size::Percent(percent) => (percent, None),
            Size::Bytes(bytes) => (usual, Some(bytes)),
        };
        Ok(if hashes {
            let (percent, bytes) = share(now.hashes.percent);
            let hashes = Hashes {
                percent,
                bytes,
                ..now.hashes.clone()
            };
            BranchChange {
                hashes: Some(hashes),
                ..BranchChange::default()
            }
        } else {
            let (percent, bytes) = share(now.cache.percent);
            let cache = Cache {
                percent,
                bytes,
                ..now.cache.clone()
            };
            BranchChange {
                cache: Some(cache),
                ..BranchChange::default()
            }
        })
    });
    let applied = changed.await?;
    let what = if hashes { "hashes" } else { "cache" };
    let most = match size {
        Size::Percent(percent) => format!("{percent} % of its disk"),
        Size::Bytes(bytes) => crate::size::show(bytes),
    };
    let sentence = format!("the {what} may hold {most}");
    context.output.done(&applied, &sentence)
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
            None => "an authority".to_owned(),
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
            let state = format!("found in the network {}", state(found));
            vec![
                found.address.clone(),
                String::new(),
                String::new(),
                state.trim_end().to_owned(),
            ]
        }));
    }
    let header = ["server", "tls port", "known by", "state"];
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
