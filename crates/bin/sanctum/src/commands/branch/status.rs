//! The branch cache at a glance.

use api::branch::{
    Brought, CacheStatus, Content, Figures, HostedCacheStatus, Mode, Purpose, Status,
};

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
        fields.push(("publishes", lines.join("\n")));
    }
    let listening = status.listening.iter();
    let listening: Vec<String> = listening
        .map(|one| format!("{} {}", one.address, purpose(one.what)))
        .collect();
    if !listening.is_empty() {
        fields.push(("listens at", listening.join("\n")));
    }
    fields.push(("cache", cache(&status.cache, "segment")));
    if !status.brought.is_empty() {
        fields.push(("filled by", filled(&status.brought, status.cache.bytes)));
    }
    if !contents.is_empty() {
        fields.push(("hashes", cache(&status.hashes, "file")));
    }
    let all = &status.figures;
    fields.push(("fetched", fetched(all)));
    if all.given > 0 {
        fields.push(("given", format!("{} to the branch", bytes(all.given))));
    }
    if all.published > 0 || all.spared > 0 {
        let sent = format!("{}, and {} spared", bytes(all.published), bytes(all.spared));
        fields.push(("sent", sent));
    }
    if status.peers > 0 {
        let machines = usize::try_from(status.peers).unwrap_or(usize::MAX);
        fields.push(("peers", count(machines, "machine")));
    }
    let attention = attention(status, contents);
    if !attention.is_empty() {
        fields.push(("attention", attention.join("\n")));
    }
    fields
}

fn mode(status: &Status) -> String {
    let mode = match status.mode {
        Mode::Disabled => "disabled: content is fetched without the branch",
        Mode::Local => "local: this host's own cache",
        Mode::Distributed => "distributed: the machines of this network",
        Mode::Hosted => return hosted(&status.hosted_caches),
    };
    mode.to_owned()
}

fn hosted(caches: &[HostedCacheStatus]) -> String {
    if let Some(used) = caches.iter().find(|cache| cache.in_use) {
        return format!("hosted: {}", used.address);
    }
    let each = caches.iter().map(|cache| match &cache.trouble {
        Some(trouble) => format!("hosted: {} is not used: {trouble}", cache.address),
        None => format!("hosted: {} was not asked yet", cache.address),
    });
    match caches.is_empty() {
        true => "hosted: no hosted cache was found yet".to_owned(),
        false => each.collect::<Vec<_>>().join("\n"),
    }
}

fn published(content: &Content) -> String {
    let source = match (&content.directory, &content.origin) {
        (Some(directory), _) => directory.display().to_string(),
        (None, origin) => origin.clone().unwrap_or_default(),
    };
    format!("{} {source}", content.path)
}

const fn purpose(what: Purpose) -> &'static str {
    match what {
        Purpose::Proxy => "for programs of this host",
        Purpose::Origin => "in the place of a server",
        Purpose::Peer => "for machines of the branch",
        Purpose::Discovery => "(UDP) hears who looks for content",
        Purpose::Content => "publishes",
        Purpose::ContentTls => "publishes over TLS",
        Purpose::HostedCache => "hosted cache",
        Purpose::HostedCacheTls => "hosted cache, for offers over TLS",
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
        format!("{client}: {} ({percent} %)", bytes(one.bytes))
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
        (from.from_cache, "from this host's cache"),
        (from.from_peers, "from peers"),
        (from.from_hosted_cache, "from the hosted cache"),
        (from.from_server, "from the server"),
        (from.not_shared, "from servers, not shared"),
        (from.hashes, "hashes"),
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
    let has_cache = status
        .listening
        .iter()
        .any(|one| matches!(one.what, Purpose::HostedCache | Purpose::HostedCacheTls));
    if status.mode == Mode::Disabled && contents.is_empty() && !has_cache {
        lines.push(
            "nothing is set up: sanctum branch mode (a client), serve (a server at headquarters), cache (a hosted \
             cache)"
                .to_owned(),
        );
    }
    lines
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
        mode       disabled: content is fetched without the branch
        cache      0 B of 1 GiB, 0 segments in /d
        fetched    nothing yet
        attention  nothing is set up: sanctum branch mode (a client), serve (a server at headquarters), cache (a hosted cache)
        ");
    }

    #[test]
    fn a_hosted_cache_is_named_also_where_it_does_not_answer() {
        let cache = |address: &str, trouble: Option<&str>| HostedCacheStatus {
            address: address.to_owned(),
            in_use: false,
            trouble: trouble.map(str::to_owned),
        };
        assert!(hosted(&[]).contains("no hosted cache was found"));
        let mut caches = vec![cache("a:80", Some("it does not answer")), cache("b", None)];
        insta::assert_snapshot!(hosted(&caches), @r"
        hosted: a:80 is not used: it does not answer
        hosted: b was not asked yet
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
        10.1.0.5: 3 GiB (75 %)
        this host: 1 GiB (25 %)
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
                what: "cannot listen at 0.0.0.0:80".to_owned(),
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
            networks: Vec::new(),
            accounts: Vec::new(),
        };
        insta::assert_snapshot!(output::block(fields(&status, &[content])), @r"
        mode        distributed: the machines of this network
        publishes   /images /srv/images
        listens at  127.0.0.1:7281 for programs of this host
                    0.0.0.0:3702 (UDP) hears who looks for content
        cache       0 B of 1 GiB, 0 segments in /c
        hashes      0 B of 1 GiB, 0 files in /h
        fetched     3 MiB from peers
                    1 MiB from the server
        given       5 MiB to the branch
        sent        1 MiB, and 9 MiB spared
        peers       12 machines
        attention   cannot listen at 0.0.0.0:80: another program does; choose another port
        ");
    }
}
