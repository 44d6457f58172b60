//! The branch cache at a glance.

use api::branch::{
    Brought, CacheStatus, Content, Figures, HostedCacheStatus, Mode, Purpose, Status,
};

use super::content::source;
use super::smb_server::activity;
use crate::cli::Context;
use crate::commands::count;
use crate::failure::Failure;
use crate::limits;
use crate::size::show as bytes;

pub(super) async fn show(context: &Context) -> Result<(), Failure> {
    let status = context.client.branch().await?;
    let contents = context.client.branch_contents().await?;
    context.output.one(&status, fields(&status, &contents))
}

/// Bytes of content that did not cross the link.
pub(super) const fn from_branch(figures: &Figures) -> u64 {
    figures.from_cache + figures.from_peers + figures.from_hosted_cache
}

fn fields(status: &Status, contents: &[Content]) -> Vec<(&'static str, String)> {
    let mut fields = vec![("mode", mode(status))];
    if !contents.is_empty() {
        let lines: Vec<String> = contents.iter().map(published).collect();
        fields.push(("content", lines.join("\n")));
    }
    let smb = status.smb.iter().flat_map(|smb| &smb.listen);
    let listening = status.listening.iter();
    let listening: Vec<String> = listening
        .map(|one| format!("{} {}", one.address, purpose(one.what)))
        .chain(smb.map(|address| format!("{address} content server (SMB)")))
        .collect();
    if !listening.is_empty() {
        fields.push(("listening", listening.join("\n")));
    }
    fields.extend(status.smb.iter().map(|smb| ("SMB", activity(smb))));
    fields.push(("cache", cache(&status.cache, "segment")));
    if !status.brought.is_empty() {
        fields.push(("cached from", filled(&status.brought, status.cache.bytes)));
    }
    if !contents.is_empty() {
        fields.push(("hash cache", cache(&status.hashes, "file")));
    }
    let all = &status.figures;
    fields.push(("downloaded", fetched(all)));
    if all.given > 0 {
        fields.push((
            "uploaded",
            format!("{} to other hosts in the branch", bytes(all.given)),
        ));
    }
    if all.published > 0 || all.spared > 0 {
        let sent = format!(
            "{} (bandwidth saved: {})",
            bytes(all.published),
            bytes(all.spared)
        );
        fields.push(("served", sent));
    }
    if status.peers > 0 {
        let machines = usize::try_from(status.peers).unwrap_or(usize::MAX);
        fields.push(("peers", count(machines, "host")));
    }
    let attention = attention(status, contents);
    if !attention.is_empty() {
        fields.push(("warnings", attention.join("\n")));
    }
    fields
}

fn mode(status: &Status) -> String {
    let mode = match status.mode {
        Mode::Disabled => "disabled: this host's own downloads bypass the cache",
        Mode::Local => "local: downloads use only this host's cache",
        Mode::Distributed => "distributed: content is shared with peers on the same subnet",
        Mode::Hosted => return hosted(&status.hosted_caches),
    };
    mode.to_owned()
}

fn hosted(caches: &[HostedCacheStatus]) -> String {
    if let Some(used) = caches.iter().find(|cache| cache.in_use) {
        return format!("hosted: {}", used.address);
    }
    let each = caches.iter().map(|cache| match &cache.trouble {
        Some(trouble) => format!("hosted: {} is unavailable: {trouble}", cache.address),
        None => format!("hosted: {} has not been contacted yet", cache.address),
    });
    match caches.is_empty() {
        true => "hosted: no hosted cache discovered yet".to_owned(),
        false => each.collect::<Vec<_>>().join("\n"),
    }
}

fn published(content: &Content) -> String {
    let share = content
        .share
        .as_ref()
        .map(|share| format!(" (SMB share {})", share.name));
    format!(
        "{} {}{}",
        content.path,
        source(content),
        share.unwrap_or_default()
    )
}

const fn purpose(what: Purpose) -> &'static str {
    match what {
        Purpose::Proxy => "HTTP proxy",
        Purpose::Origin => "reverse proxy for one server",
        Purpose::Peer => "peer retrieval",
        Purpose::Discovery => "peer discovery (UDP)",
        Purpose::Content => "content server (HTTP)",
        Purpose::ContentTls => "content server (HTTPS)",
        Purpose::HostedCache => "hosted cache (HTTP)",
        Purpose::HostedCacheTls => "hosted cache (TLS)",
    }
}

fn cache(cache: &CacheStatus, of: &str) -> String {
    let entries = usize::try_from(cache.entries).unwrap_or(usize::MAX);
    format!(
        "{} of {}, {} in {}",
        bytes(cache.bytes),
        bytes(cache.bytes_max),
        count(entries, of),
        cache.directory.display()
    )
}

/// Who has brought most of what a hosted cache holds.
fn filled(brought: &[Brought], all: u64) -> String {
    let shown = brought.iter().take(limits::NAMED_MAX).map(|one| {
        let client = one.client.as_deref().unwrap_or("this host");
        let percent = one.bytes.saturating_mul(100) / all.max(1);
        format!("{client}: {} ({percent}%)", bytes(one.bytes))
    });
    let mut lines: Vec<String> = shown.collect();
    if brought.len() > lines.len() {
        lines.push(format!("and {} more", brought.len() - lines.len()));
    }
    lines.join("\n")
}

/// Sources that gave something, the branch's first.
pub(super) fn fetched(from: &Figures) -> String {
    let sources = [
        (from.from_cache, "from the local cache"),
        (from.from_peers, "from peers"),
        (from.from_hosted_cache, "from the hosted cache"),
        (from.from_server, "from the server"),
        (from.not_shared, "from servers, not shared"),
        (from.hashes, "of content information"),
    ];
    let gave = sources.into_iter().filter(|(count, _)| *count > 0);
    let lines: Vec<String> = gave
        .map(|(count, source)| format!("{} {source}", bytes(count)))
        .collect();
    match lines.is_empty() {
        true => "nothing yet".to_owned(),
        false => lines.join("\n"),
    }
}

fn attention(status: &Status, contents: &[Content]) -> Vec<String> {
    let problems = status.problems.iter();
    let mut lines: Vec<String> = problems
        .map(|problem| format!("{}: {}; {}", problem.what, problem.cause, problem.next_step))
        .collect();
    lines.extend(acl_notes(status));
    let has_cache = status
        .listening
        .iter()
        .any(|one| matches!(one.what, Purpose::HostedCache | Purpose::HostedCacheTls));
    if status.mode == Mode::Disabled && contents.is_empty() && !has_cache {
        lines.push(
            "not configured; run one of these commands:\n\
             `sanctum branch set --mode distributed` (client)\n\
             `sanctum branch content add DIRECTORY` (content server)\n\
             `sanctum branch hosted-cache enable` (hosted cache)"
                .to_owned(),
        );
    }
    lines
}

/// The counts of restricted files that are not among the problems.
pub(super) fn acl_notes(status: &Status) -> impl Iterator<Item = String> {
    let counts = status.restricted.iter();
    counts
        .filter(|count| count.trouble().is_none())
        .map(api::branch::Restricted::summary)
}

#[cfg(test)]
mod tests {
    use api::branch::{Listens, Trouble};

    use super::*;
    use crate::output;

    fn of(directory: &str) -> CacheStatus {
        CacheStatus {
            directory: directory.into(),
            bytes_max: 1 << 30,
            ..CacheStatus::default()
        }
    }

    #[test]
    fn a_new_one_says_what_to_do() {
        let status = Status {
            cache: of("/d"),
            ..Status::default()
        };
        insta::assert_snapshot!(output::block(fields(&status, &[])), @r"
        mode        disabled: this host's own downloads bypass the cache
        cache       0 B of 1 GiB, 0 segments in /d
        downloaded  nothing yet
        warnings    not configured; run one of these commands:
                    `sanctum branch set --mode distributed` (client)
                    `sanctum branch content add DIRECTORY` (content server)
                    `sanctum branch hosted-cache enable` (hosted cache)
        ");
    }

    #[test]
    fn a_hosted_cache_is_named_also_where_it_does_not_answer() {
        let cache = |address: &str, trouble: Option<&str>| HostedCacheStatus {
            address: address.to_owned(),
            in_use: false,
            trouble: trouble.map(str::to_owned),
        };
        assert!(hosted(&[]).contains("no hosted cache discovered"));
        let mut caches = vec![cache("a:80", Some("it does not answer")), cache("b", None)];
        insta::assert_snapshot!(hosted(&caches), @r"
        hosted: a:80 is unavailable: it does not answer
        hosted: b has not been contacted yet
        ");
        caches[1].in_use = true;
        assert_eq!(hosted(&caches), "hosted: b");
    }

    #[test]
    fn who_fills_a_cache_is_told() {
        let one = |client: Option<&str>, bytes| Brought {
            client: client.map(str::to_owned),
            bytes,
        };
        let mut brought = vec![one(Some("10.1.0.5"), 3 << 30), one(None, 1 << 30)];
        insta::assert_snapshot!(filled(&brought, 4 << 30), @r"
        10.1.0.5: 3 GiB (75%)
        this host: 1 GiB (25%)
        ");
        brought.resize(limits::NAMED_MAX + 2, one(Some("10.1.0.6"), 1));
        assert!(filled(&brought, 4 << 30).ends_with("and 2 more"));
    }

    #[test]
    fn all_is_told() {
        let listens = |address: &str, what| Listens {
            address: address.parse().unwrap(),
            what,
        };
        let status = Status {
            mode: Mode::Distributed,
            cache: of("/c"),
            hashes: of("/h"),
            listening: vec![
                listens("127.0.0.1:7281", Purpose::Proxy),
                listens("0.0.0.0:3702", Purpose::Discovery),
            ],
            figures: Figures {
                from_peers: 3 << 20,
                from_server: 1 << 20,
                given: 5 << 20,
                published: 1 << 20,
                spared: 9 << 20,
                ..Figures::default()
            },
            peers: 12,
            problems: vec![Trouble {
                what: "cannot listen on 0.0.0.0:80".to_owned(),
                cause: "another program does".to_owned(),
                next_step: "choose another port".to_owned(),
            }],
            ..Status::default()
        };
        let content = Content {
            path: "/images".to_owned(),
            directory: Some("/srv/images".into()),
            origin: None,
            hashes: api::branch::Hashed::All,
            tagged: Vec::new(),
            ignore_case: false,
            ignore_acls: false,
            networks: Vec::new(),
            accounts: Vec::new(),
            share: None,
        };
        insta::assert_snapshot!(output::block(fields(&status, &[content])), @r"
        mode        distributed: content is shared with peers on the same subnet
        content     /images /srv/images
        listening   127.0.0.1:7281 HTTP proxy
                    0.0.0.0:3702 peer discovery (UDP)
        cache       0 B of 1 GiB, 0 segments in /c
        hash cache  0 B of 1 GiB, 0 files in /h
        downloaded  3 MiB from peers
                    1 MiB from the server
        uploaded    5 MiB to other hosts in the branch
        served      1 MiB (bandwidth saved: 9 MiB)
        peers       12 hosts
        warnings    cannot listen on 0.0.0.0:80: another program does; choose another port
        ");
    }
}
