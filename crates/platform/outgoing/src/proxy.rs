//! Chooses the HTTP proxy for a destination.

use std::fmt;

use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

/// Destinations that mean this host.
const LOCAL: &str = "localhost,127.0.0.0/8,::1";

const VARIABLES: [&str; 8] = [
    "http_proxy",
    "HTTP_PROXY",
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "no_proxy",
    "NO_PROXY",
];

/// An HTTP proxy with its exceptions.
#[derive(Clone, Eq, PartialEq)]
pub struct Proxy {
    /// Includes the credentials.
    url: String,
    direct: String,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

impl Proxy {
    /// `login` is a user and a password. `direct` has domains, addresses and networks; this host is always among them.
    ///
    /// # Errors
    /// What is wrong with the URL.
    pub fn new(
        url: &str,
        login: Option<(&str, &str)>,
        direct: &[String],
    ) -> Result<Self, &'static str> {
        let form = "must have the form http://HOST:PORT";
        let parsed = Url::parse(url).map_err(|_| form)?;
        if !parsed.username().is_empty() || parsed.password().is_some() {
            return Err(
                "must not contain a user or password, because every user can read the settings",
            );
        }
        let is_bare =
            parsed.path() == "/" && parsed.query().or_else(|| parsed.fragment()).is_none();
        let host = parsed
            .host_str()
            .filter(|_| parsed.scheme() == "http" && is_bare);
        let (host, port) = host.zip(parsed.port_or_known_default()).ok_or(form)?;
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let login =
            login.map(|(user, password)| format!("{}:{}@", encoded(user), encoded(password)));
        Ok(Self {
            url: format!("http://{}{host}:{port}", login.unwrap_or_default()),
            direct: direct
                .iter()
                .fold(LOCAL.to_owned(), |all, one| format!("{all},{one}")),
        })
    }

    /// Tells which destinations use this proxy.
    pub fn matcher(&self) -> Matcher {
        Matcher::builder()
            .all(&self.url)
            .no(&self.direct)
            .build_lossy()
    }
}

/// The proxy that a request for `url` must use, if any.
pub fn proxy_for(url: &Url) -> Option<reqwest::Proxy> {
    let settings = crate::current();
    let matcher = settings
        .proxy
        .as_ref()
        .map_or_else(Matcher::from_env, Proxy::matcher);
    let found = matcher.intercept(
        &url.origin()
            .ascii_serialization()
            .parse::<http::Uri>()
            .ok()?,
    )?;
    let proxy = reqwest::Proxy::all(found.uri().to_string()).ok()?;
    Some(match found.basic_auth() {
        Some(login) => proxy.custom_http_auth(login.clone()),
        None => proxy,
    })
}

/// The variables that make a child process use the same proxy. They can hold its password.
pub fn environment() -> Vec<(&'static str, String)> {
    let Some(Proxy { url, direct }) = crate::current().proxy.clone() else {
        let inherited = |name| Some((name, std::env::var(name).ok()?));
        return VARIABLES.into_iter().filter_map(inherited).collect();
    };
    vec![
        ("http_proxy", url.clone()),
        ("https_proxy", url),
        ("no_proxy", direct),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_and_this_host_are_reached_directly() {
        let direct = ["corp.test".to_owned(), "10.0.0.0/8".to_owned()];
        let proxy = Proxy::new(
            "http://proxy.test:3128/",
            Some((r"CORP\a", "p@:/%")),
            &direct,
        )
        .unwrap();
        assert!(!format!("{proxy:?}").contains("CORP"));
        let find = |url: &str| proxy.matcher().intercept(&url.parse().unwrap());
        for url in [
            "https://nas.corp.test",
            "http://10.1.2.3:8000",
            "http://127.0.0.1",
            "http://[::1]",
        ] {
            assert!(find(url).is_none(), "{url}");
        }
        let found = find("https://s3.example.com").unwrap();
        assert_eq!(found.uri(), "http://proxy.test:3128/");
        assert_eq!(found.basic_auth().unwrap(), "Basic Q09SUFxhOnBAOi8l");
    }

    #[test]
    fn only_a_bare_http_url_is_a_proxy() {
        for url in [
            "proxy:3128",
            "socks5://proxy",
            "http://a:b@proxy",
            "http://proxy/proxy.pac",
            "",
        ] {
            assert!(Proxy::new(url, None, &[]).is_err(), "{url}");
        }
    }
}
