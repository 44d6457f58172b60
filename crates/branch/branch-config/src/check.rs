//! Validation of the branch cache settings. It does no I/O.

mod smb;

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Component, Path};

use http::Uri;
use http::uri::{Authority, Scheme};
use ipnet::IpNet;

use crate::config::{Account, Config, Content, Hashed, Server, Upstream};
use crate::limits;

/// Something in the settings cannot be.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct ConfigError {
    /// Where, such as `content[1].path`.
    pub path: String,
    /// What is wrong and what would be right.
    pub reason: String,
}

type Checked = Result<(), ConfigError>;

fn fail(path: impl Into<String>, reason: impl Into<String>) -> Checked {
    Err(ConfigError {
        path: path.into(),
        reason: reason.into(),
    })
}

/// Checks addresses, paths, references, ranges and limits. `secret_exists` tells whether the store has a secret.
///
/// # Errors
/// The first thing found wrong, with its path.
pub fn check(config: &Config, secret_exists: &dyn Fn(&str) -> bool) -> Checked {
    if config.latency_ms > limits::LATENCY_MS_MAX {
        let reason = format!(
            "must be 0 to {} ms (0 turns the threshold off)",
            limits::LATENCY_MS_MAX
        );
        return fail("latency_ms", reason);
    }
    let seconds = config.answer_seconds.unwrap_or(limits::ANSWER_SECONDS);
    if !(1..=limits::ANSWER_SECONDS_MAX).contains(&seconds) {
        let reason = format!("must be 1 to {} seconds", limits::ANSWER_SECONDS_MAX);
        return fail("answer_seconds", reason);
    }
    config.upstream.as_ref().map_or(Ok(()), upstream)?;
    servers(&config.servers)?;
    stores(config)?;
    if config.peer.uploads == 0 {
        return fail(
            "peer.uploads",
            "must be at least 1; to stop serving peers, choose a mode other than `distributed`",
        );
    }
    interfaces(&config.peer.interfaces)?;
    contents(&config.contents, secret_exists)?;
    smb::check(config, secret_exists)?;
    let hosted = &config.hosted;
    percent("hosted.client_percent", hosted.client_percent)?;
    if hosted.uploads == 0 {
        return fail(
            "hosted.uploads",
            "must be at least 1; to turn the hosted cache off, run `sanctum branch hosted-cache disable`",
        );
    }
    no_more(
        "hosted.networks",
        hosted.networks.len(),
        limits::NETWORKS_MAX,
    )?;
    listeners(config)
}

/// The host and the port of a hosted cache, whose port may be left out.
#[must_use]
pub fn host_and_port(address: &str, usual: u16) -> Option<(String, u16)> {
    if let Ok(address) = address.parse::<IpAddr>() {
        return Some((address.to_string(), usual));
    }
    let parts: Authority = address.parse().ok()?;
    let port = match parts.port_u16() {
        Some(port) => port,
        // `host:` and `host:99999` have none, either.
        None if parts.as_str() == parts.host() => usual,
        None => return None,
    };
    let host = parts.host().trim_start_matches('[').trim_end_matches(']');
    let fits = !host.is_empty() && !parts.as_str().contains('@') && port != 0;
    fits.then(|| (host.to_owned(), port))
}

fn upstream(upstream: &Upstream) -> Checked {
    let authority = upstream.url.strip_prefix("http://");
    let authority = authority.and_then(|rest| rest.trim_end_matches('/').parse::<Authority>().ok());
    if authority.is_none_or(|at| host_and_port(at.as_str(), 80).is_none()) {
        // The value may hold a password, so it is not repeated.
        let reason = "must be http://HOST:PORT, without a user name, password or path";
        return fail("upstream.url", reason);
    }
    let direct = &upstream.direct;
    no_more("upstream.direct", direct.len(), limits::NETWORKS_MAX)?;
    let is_valid = |entry: &&String| {
        let in_domain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_domain = !entry.is_empty() && entry.bytes().all(in_domain);
        is_domain || entry.parse::<IpNet>().is_ok() || entry.parse::<IpAddr>().is_ok()
    };
    direct.iter().find(|entry| !is_valid(entry)).map_or(Ok(()), |entry| {
        let reason = format!(
            "{entry:?} is not a domain, address or network: write one per entry, such as \"hq.example\" (which \
             includes its subdomains) or \"10.0.0.0/8\""
        );
        fail("upstream.direct", reason)
    })
}

fn servers(servers: &[Server]) -> Checked {
    no_more("server", servers.len(), limits::SERVERS_MAX)?;
    let mut seen = HashSet::new();
    for (n, server) in servers.iter().enumerate() {
        let at = |key: &str| format!("server[{n}].{key}");
        let Some(place) = host_and_port(&server.address, limits::HOSTED_PORT) else {
            let reason = format!(
                "invalid address `{}`: use HOST or HOST:PORT",
                server.address
            );
            return fail(at("address"), reason);
        };
        if !seen.insert((place.0.to_lowercase(), place.1)) {
            return fail(
                at("address"),
                format!("`{}` is listed twice; remove one entry", server.address),
            );
        }
        if server.tls_port == Some(0) {
            return fail(at("tls_port"), "must be 1 to 65535");
        }
        if let Some(thumbprint) = &server.thumbprint
            && !(thumbprint.len() == 64 && thumbprint.bytes().all(|b| b.is_ascii_hexdigit()))
        {
            let reason = "must be 64 hexadecimal digits: the SHA-256 thumbprint that `sanctum branch certificate show` prints \
             on the hosted cache";
            return fail(at("thumbprint"), reason);
        }
    }
    Ok(())
}

/// The two caches. Neither may lie in the other: each clears what it does not know from its own.
fn stores(config: &Config) -> Checked {
    let (cache, hashes) = (&config.cache, &config.hashes);
    for (name, share, bytes, directory) in [
        ("cache", cache.percent, cache.bytes, &cache.directory),
        ("hashes", hashes.percent, hashes.bytes, &hashes.directory),
    ] {
        percent(&format!("{name}.percent"), share)?;
        if bytes == Some(0) {
            return fail(format!("{name}.bytes"), "must be at least 1");
        }
        if let Some(directory) = directory {
            whole(&format!("{name}.directory"), directory)?;
        }
    }
    if cache.days == 0 {
        return fail("cache.days", "must be at least 1");
    }
    if let (Some(cache), Some(hashes)) = (&cache.directory, &hashes.directory)
        && (cache.starts_with(hashes) || hashes.starts_with(cache))
    {
        let reason = format!(
            "must be separate from the cache directory ({}): neither directory may contain the other",
            cache.display()
        );
        return fail("hashes.directory", reason);
    }
    Ok(())
}

fn percent(path: &str, percent: u8) -> Checked {
    match percent {
        1..=100 => Ok(()),
        _ => fail(path, "must be 1 to 100"),
    }
}

fn no_more(path: &str, have: usize, most: usize) -> Checked {
    if have > most {
        return fail(path, format!("has {have} entries; the maximum is {most}"));
    }
    Ok(())
}

/// A path that means the same wherever the service was started, and whose parts can be compared.
fn whole(path: &str, directory: &Path) -> Checked {
    let plain = |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
    if directory.is_absolute() && directory.components().all(plain) {
        return Ok(());
    }
    let reason = format!(
        "invalid path `{}`: use an absolute path without `..`",
        directory.display()
    );
    fail(path, reason)
}

fn interfaces(names: &[String]) -> Checked {
    no_more("peer.interfaces", names.len(), limits::NETWORKS_MAX)?;
    let mut seen = HashSet::new();
    for name in names {
        // As the kernel has it.
        let fits = (1..=15).contains(&name.len())
            && !name.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control());
        if !fits {
            return fail(
                "peer.interfaces",
                format!(
                    "invalid interface name `{name}`: use 1 to 15 characters without spaces or `/`"
                ),
            );
        }
        if !seen.insert(name) {
            return fail(
                "peer.interfaces",
                format!("`{name}` is listed twice; remove one entry"),
            );
        }
    }
    Ok(())
}

fn contents(contents: &[Content], secret_exists: &dyn Fn(&str) -> bool) -> Checked {
    no_more("content", contents.len(), limits::CONTENTS_MAX)?;
    let mut seen = HashSet::new();
    for (n, content) in contents.iter().enumerate() {
        let at = |key: &str| format!("content[{n}].{key}");
        place(&at("path"), &content.path)?;
        if !seen.insert(content.path.as_str()) {
            return fail(
                at("path"),
                format!("`{}` is listed twice; remove one entry", content.path),
            );
        }
        match (&content.directory, &content.origin) {
            (Some(directory), None) => whole(&at("directory"), directory)?,
            (None, Some(url)) => origin(&at("origin"), url)?,
            _ => {
                let reason = format!(
                    "content `{}` must have exactly one of `directory` and `origin`",
                    content.path
                );
                return fail(at("directory"), reason);
            }
        }
        patterns(&at("tagged"), content)?;
        no_more(
            &at("networks"),
            content.networks.len(),
            limits::NETWORKS_MAX,
        )?;
        if content.origin.is_some() && content.share.is_none() && !content.accounts.is_empty() {
            let reason = "accounts apply only to a directory; configure authentication on the origin web server instead";
            return fail(at("account"), reason);
        }
        accounts(&at("account"), &content.accounts, secret_exists)?;
    }
    Ok(())
}

/// Where addresses begin: as they stand in a request, without what a client would have changed.
fn place(path: &str, place: &str) -> Checked {
    let part = |part: &str| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:@".contains(&byte);
        !part.is_empty() && part != "." && part != ".." && part.bytes().all(plain)
    };
    let rest = place.strip_prefix('/');
    let fits = rest.is_some_and(|rest| rest.is_empty() || rest.split('/').all(part));
    if fits && place.len() <= limits::TEXT_BYTES_MAX {
        return Ok(());
    }
    let reason = format!(
        "invalid URL path `{place}`: use a path such as `/` or `/images`, without a trailing slash, spaces or escapes"
    );
    fail(path, reason)
}

fn origin(path: &str, url: &str) -> Checked {
    let parsed: Option<Uri> = url.parse().ok();
    let fits = parsed.is_some_and(|uri| {
        let known = uri
            .scheme()
            .is_some_and(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
        let host = uri.authority().and_then(|to| host_and_port(to.as_str(), 1));
        known && host.is_some() && uri.query().is_none()
    });
    if fits && !url.contains('#') && url.len() <= limits::TEXT_BYTES_MAX {
        return Ok(());
    }
    // It may hold a password, and is not repeated.
    fail(
        path,
        "must be an http:// or https:// URL without a user name, query or fragment",
    )
}

fn patterns(path: &str, content: &Content) -> Checked {
    no_more(path, content.tagged.len(), limits::TAGS_MAX)?;
    if content.hashes == Hashed::Tagged && content.tagged.is_empty() {
        return fail(
            path,
            "is empty although `hashes` is `tagged`: add patterns such as `*.iso`, or set `hashes` to `all`",
        );
    }
    let fits = |pattern: &&String| {
        (1..=limits::TEXT_BYTES_MAX).contains(&pattern.len())
            && !pattern.starts_with('/')
            && !pattern.contains(char::is_control)
    };
    match content.tagged.iter().find(|pattern| !fits(pattern)) {
        None => Ok(()),
        Some(wrong) => {
            let reason = format!(
                "invalid pattern `{wrong}`: use a pattern relative to `{}`, such as `*.iso` or `updates/*`",
                content.path
            );
            fail(path, reason)
        }
    }
}

fn accounts(path: &str, accounts: &[Account], secret_exists: &dyn Fn(&str) -> bool) -> Checked {
    no_more(path, accounts.len(), limits::ACCOUNTS_MAX)?;
    let mut seen = HashSet::new();
    for (n, account) in accounts.iter().enumerate() {
        let at = |key: &str| format!("{path}[{n}].{key}");
        let user = &account.user;
        // HTTP Basic ends the name at its first colon.
        let fits = (1..=limits::TEXT_BYTES_MAX).contains(&user.len())
            && !user.contains(|c: char| c == ':' || c.is_control());
        if !fits {
            return fail(
                at("user"),
                format!(
                    "must be 1 to {} bytes, without a colon or control characters",
                    limits::TEXT_BYTES_MAX
                ),
            );
        }
        if !seen.insert(user) {
            return fail(
                at("user"),
                format!("`{user}` is listed twice; remove one entry"),
            );
        }
        // What stands there may be a secret by mistake: it is never repeated.
        if !secret_exists(&account.secret) {
            let reason = format!(
                "the secret of account `{user}` is not in the secrets store; give the name of a stored secret, not the password"
            );
            return fail(at("secret"), reason);
        }
    }
    Ok(())
}

/// Every address that is listened at: each can be so for one thing.
fn listeners(config: &Config) -> Checked {
    let mut seen: Vec<(SocketAddr, String)> = Vec::new();
    let lists = [
        ("proxy.listen", &config.proxy.listen),
        ("publish.listen", &config.publish.listen),
        ("publish.listen_tls", &config.publish.listen_tls),
        ("hosted.listen", &config.hosted.listen),
        ("hosted.listen_tls", &config.hosted.listen_tls),
        ("smb.listen", &config.smb.listen),
    ];
    for (path, addresses) in lists {
        no_more(path, addresses.len(), limits::LISTEN_MAX)?;
        for address in addresses {
            listener(path, *address, &mut seen)?;
        }
    }
    if let Some(open) =
        (config.proxy.listen.iter()).find(|at| !at.ip().to_canonical().is_loopback())
    {
        let reason = format!(
            "{open} would create an open proxy: use a loopback address (127.0.0.1 or [::1]). To give other hosts \
             access to one server, use `branch.proxy.origin`"
        );
        return fail("proxy.listen", reason);
    }
    no_more(
        "proxy.origin",
        config.proxy.origins.len(),
        limits::CONTENTS_MAX,
    )?;
    for (n, stands) in config.proxy.origins.iter().enumerate() {
        listener(
            &format!("proxy.origin[{n}].listen"),
            stands.listen,
            &mut seen,
        )?;
        origin(&format!("proxy.origin[{n}].url"), &stands.url)?;
    }
    listener("peer.listen", config.peer.listen, &mut seen)
}

fn listener(path: &str, address: SocketAddr, seen: &mut Vec<(SocketAddr, String)>) -> Checked {
    if address.port() == 0 || address.ip().is_multicast() {
        return fail(
            path,
            format!("cannot listen on {address}: use a unicast address and a port from 1 to 65535"),
        );
    }
    if let Some((other, place)) = seen.iter().find(|(other, _)| overlap(*other, address)) {
        let reason = match *other == address {
            true => format!("{address} is already used by {place}; choose another address or port"),
            false => format!(
                "{address} overlaps {other}, which {place} uses; choose another address or port"
            ),
        };
        return fail(path, reason);
    }
    seen.push((address, path.to_owned()));
    Ok(())
}

/// Whether the kernel refuses the second of two. `[::]` takes what comes over IPv4, too.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let all = |address: SocketAddr, than: SocketAddr| {
        address.ip().is_unspecified() && (address.is_ipv6() || than.is_ipv4())
    };
    one.port() == other.port() && (one.ip() == other.ip() || all(one, other) || all(other, one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Origin;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn content(path: &str, directory: &str) -> Content {
        Content {
            path: path.to_owned(),
            directory: Some(directory.into()),
            origin: None,
            hashes: Hashed::All,
            tagged: Vec::new(),
            ignore_case: false,
            ignore_acls: false,
            networks: Vec::new(),
            accounts: Vec::new(),
            share: None,
        }
    }

    /// Everything that can be set, in a way that can be.
    fn good() -> Config {
        let mut config = Config::default();
        config.servers.push(Server {
            address: "cache.example:8080".to_owned(),
            tls_port: Some(8443),
            thumbprint: Some("0aF9".repeat(16)),
        });
        config.cache.directory = Some("/srv/cache".into());
        config.hashes.directory = Some("/srv/hashes".into());
        config.proxy.origins.push(Origin {
            listen: at("127.0.0.1:8001"),
            url: "https://hq.example/files".to_owned(),
        });
        config.publish.listen.push(at("0.0.0.0:80"));
        config.publish.listen_tls.push(at("0.0.0.0:443"));
        config.contents.push(content("/", "/srv/www"));
        config.contents.push(content("/images/old", "/srv/images"));
        config.contents[0].accounts.push(Account {
            user: "anna".to_owned(),
            secret: "s".to_owned(),
        });
        config.hosted.listen.push(at("10.0.0.1:81"));
        config
    }

    fn refused(change: impl FnOnce(&mut Config)) -> String {
        let mut config = good();
        change(&mut config);
        let error = check(&config, &|name| name == "s").unwrap_err();
        assert!(!error.reason.is_empty());
        error.path
    }

    #[test]
    fn what_can_be_is_taken() {
        assert_eq!(check(&Config::default(), &|_| false), Ok(()));
        assert_eq!(check(&good(), &|_| true), Ok(()));
    }

    #[test]
    fn hosted_caches_have_addresses_and_thumbprints() {
        for wrong in [
            "",
            "a b",
            "host:",
            "host:0",
            "host:99999",
            "anna@host",
            "http://host/",
            "::1:x",
        ] {
            let path = refused(|config| config.servers[0].address = wrong.to_owned());
            assert_eq!(path, "server[0].address", "{wrong}");
        }
        let path = refused(|config| {
            let mut again = config.servers[0].clone();
            again.address = "Cache.Example:8080".to_owned();
            config.servers.push(again);
        });
        assert_eq!(path, "server[1].address");
        assert_eq!(
            refused(|config| config.servers[0].tls_port = Some(0)),
            "server[0].tls_port"
        );
        for wrong in ["", "0aF9", &"0aFg".repeat(16), &"ä".repeat(32)] {
            let path = refused(|config| config.servers[0].thumbprint = Some(wrong.to_owned()));
            assert_eq!(path, "server[0].thumbprint", "{wrong}");
        }
    }

    #[test]
    fn a_port_can_be_left_out() {
        let found = |text| host_and_port(text, 80);
        let is = |host: &str, port| Some((host.to_owned(), port));
        assert_eq!(found("cache"), is("cache", 80));
        assert_eq!(found("10.0.0.1:8080"), is("10.0.0.1", 8080));
        assert_eq!(found("fe80::1"), is("fe80::1", 80));
        assert_eq!(found("[fe80::1]"), is("fe80::1", 80));
        assert_eq!(found("[fe80::1]:81"), is("fe80::1", 81));
    }

    #[test]
    fn caches_have_a_share_and_a_place_of_their_own() {
        for percent in [0, 101] {
            assert_eq!(
                refused(|config| config.cache.percent = percent),
                "cache.percent"
            );
            assert_eq!(
                refused(|config| config.hashes.percent = percent),
                "hashes.percent"
            );
            let path = refused(|config| config.hosted.client_percent = percent);
            assert_eq!(path, "hosted.client_percent");
        }
        assert_eq!(refused(|config| config.cache.days = 0), "cache.days");
        assert_eq!(
            refused(|config| config.cache.bytes = Some(0)),
            "cache.bytes"
        );
        for wrong in ["cache", "/srv/../etc"] {
            let path = refused(|config| config.cache.directory = Some(wrong.into()));
            assert_eq!(path, "cache.directory");
        }
        let path = refused(|config| config.hashes.directory = Some("/srv/cache/hashes".into()));
        assert_eq!(path, "hashes.directory");
    }

    #[test]
    fn content_has_a_path_and_one_source() {
        for wrong in [
            "", "images", "/images/", "//", "/a/../b", "/a?b", "/a b", "/%61",
        ] {
            let path = refused(|config| config.contents[0].path = wrong.to_owned());
            assert_eq!(path, "content[0].path", "{wrong}");
        }
        assert_eq!(
            refused(|config| config.contents[1].path = "/".to_owned()),
            "content[1].path"
        );
        assert_eq!(
            refused(|config| config.contents[0].directory = None),
            "content[0].directory"
        );
        let url = || Some("http://hq.example:8080/a".to_owned());
        assert_eq!(
            refused(|config| config.contents[0].origin = url()),
            "content[0].directory"
        );
        let path = refused(|config| config.contents[0].directory = Some("www".into()));
        assert_eq!(path, "content[0].directory");
        let path = refused(|config| {
            (config.contents[0].directory, config.contents[0].origin) = (None, url());
        });
        assert_eq!(path, "content[0].account", "an origin judges for itself");
    }

    #[test]
    fn servers_are_named_by_their_urls() {
        for wrong in [
            "",
            "/srv/www",
            "hq.example",
            "ftp://hq.example/",
            "http://",
            "http:///a",
            "http://anna:secret@hq.example/",
            "http://hq.example/?a",
            "http://hq.example/#a",
            "http://hq.example:0/",
        ] {
            let path = refused(|config| config.proxy.origins[0].url = wrong.to_owned());
            assert_eq!(path, "proxy.origin[0].url", "{wrong}");
        }
    }

    #[test]
    fn tags_and_accounts_are_named() {
        assert_eq!(
            refused(|config| config.contents[0].hashes = Hashed::Tagged),
            "content[0].tagged"
        );
        for wrong in ["", "/a", "a\nb"] {
            let path = refused(|config| config.contents[0].tagged = vec![wrong.to_owned()]);
            assert_eq!(path, "content[0].tagged");
        }
        for wrong in ["", "an:na"] {
            let path = refused(|config| config.contents[0].accounts[0].user = wrong.to_owned());
            assert_eq!(path, "content[0].account[0].user");
        }
        let path = refused(|config| config.contents[0].accounts[0].secret = "t".to_owned());
        assert_eq!(path, "content[0].account[0].secret");
        let path = refused(|config| {
            let again = config.contents[0].accounts[0].clone();
            config.contents[0].accounts.push(again);
        });
        assert_eq!(path, "content[0].account[1].user");
    }

    #[test]
    fn an_address_is_for_one_thing() {
        let hosted = |address: &str| refused(|config| config.hosted.listen = vec![at(address)]);
        for wrong in [
            "0.0.0.0:0",
            "224.0.0.1:81",
            "0.0.0.0:80",
            "10.0.0.1:80",
            "[::]:80",
        ] {
            assert_eq!(hosted(wrong), "hosted.listen", "{wrong}");
        }
        // One of IPv6 alone is none of IPv4.
        let mut config = good();
        config.hosted.listen = vec![at("[fd00::1]:80")];
        assert_eq!(check(&config, &|_| true), Ok(()));
        assert_eq!(
            refused(|config| config.peer.listen = at("127.0.0.1:80")),
            "peer.listen"
        );
        let path = refused(|config| config.proxy.origins[0].listen = at("127.0.0.1:7281"));
        assert_eq!(path, "proxy.origin[0].listen");
    }

    #[test]
    fn nobody_else_asks_any_server_through_this_host() {
        for open in ["0.0.0.0:7300", "10.0.0.1:7300", "[::]:7300"] {
            let path = refused(|config| config.proxy.listen.push(at(open)));
            assert_eq!(path, "proxy.listen", "{open}");
        }
        let mut config = good();
        config.proxy.listen = vec![at("127.0.0.2:7281"), at("[::1]:7281")];
        // What stands for one server may be for all.
        config.proxy.origins[0].listen = at("0.0.0.0:8001");
        assert_eq!(check(&config, &|_| true), Ok(()));
    }

    #[test]
    fn an_upstream_proxy_is_an_http_address_with_exceptions() {
        let with = |url: &str, direct: &str| {
            let mut config = good();
            config.upstream = Some(Upstream {
                url: url.to_owned(),
                direct: vec![direct.to_owned()],
            });
            check(&config, &|_| true).map_err(|error| error.path)
        };
        for direct in ["hq.example", ".hq.example", "10.0.0.0/8", "fd00::1"] {
            assert_eq!(with("http://proxy:3128/", direct), Ok(()), "{direct}");
        }
        for url in [
            "proxy:3128",
            "socks5://proxy",
            "http://a:b@proxy",
            "http://proxy/x.pac",
        ] {
            assert_eq!(with(url, "a"), Err("upstream.url".to_owned()), "{url}");
        }
        for direct in ["", "*.example", "a,b", "a b", "a\""] {
            let refused = with("http://proxy", direct);
            assert_eq!(refused, Err("upstream.direct".to_owned()), "{direct}");
        }
        let path = refused(|config| config.answer_seconds = Some(0));
        assert_eq!(path, "answer_seconds");
    }

    #[test]
    fn interfaces_have_names() {
        for wrong in ["", "eth 0", "a/b", "sixteen-letters-"] {
            let path = refused(|config| config.peer.interfaces = vec![wrong.to_owned()]);
            assert_eq!(path, "peer.interfaces");
        }
        assert_eq!(refused(|config| config.peer.uploads = 0), "peer.uploads");
    }
}
