//! Translates addresses in headers between a published path and the web server behind it.

use hyper::Uri;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::uri::Authority;

use crate::proxy::leads_elsewhere;

/// The WebDAV header that names the target of COPY and MOVE.
const DESTINATION: &str = "destination";

/// The two addresses of a published web server, both without a final slash.
#[derive(Debug)]
pub(crate) struct Mapping {
    /// The web server's URL.
    pub(crate) base: String,
    /// The published path.
    pub(crate) here: String,
}

/// The `Destination` of a request, if it has a valid one.
pub(crate) fn destination(headers: &HeaderMap) -> Option<Uri> {
    Uri::try_from(headers.get(DESTINATION)?.as_bytes()).ok()
}

/// What follows `prefix` in `path`, if the prefix ends at a segment boundary.
fn below<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

impl Mapping {
    /// Translates a request's `Destination` for the web server. Returns `false` if it is outside the published path.
    pub(crate) fn request(&self, headers: &mut HeaderMap) -> bool {
        if !headers.contains_key(DESTINATION) {
            return true;
        }
        let translated = destination(headers).and_then(|uri| {
            let own = headers
                .get(header::HOST)
                .and_then(|own| Authority::try_from(own.as_bytes()).ok());
            let is_own = |host: &str| own.is_some_and(|own| own.host().eq_ignore_ascii_case(host));
            let rest = below(&self.here, uri.path())?;
            let allowed = uri.host().is_none_or(is_own) && !leads_elsewhere(rest);
            HeaderValue::from_str(&format!("{}{rest}", self.base))
                .ok()
                .filter(|_| allowed)
        });
        translated.is_some_and(|value| headers.insert(DESTINATION, value).is_some())
    }

    /// Translates the redirections and cookies of a response for the client.
    pub(crate) fn response(&self, headers: &mut HeaderMap) {
        for (name, value) in headers.iter_mut() {
            let translated = value.to_str().ok().and_then(|text| match *name {
                header::LOCATION | header::CONTENT_LOCATION => self.back(text),
                header::SET_COOKIE => Some(self.cookie(text)),
                _ => None,
            });
            if let Some(translated) = translated.and_then(|text| HeaderValue::from_str(&text).ok())
            {
                *value = translated;
            }
        }
    }

    /// Translates a cookie's `Path`, and drops a `Domain` that names the web server itself. `Path=/` already covers the
    /// published path and stays.
    fn cookie(&self, cookie: &str) -> String {
        let base = &self.base[self.root().len()..];
        let server: Option<Uri> = self.base.parse().ok();
        let server = server.as_ref().and_then(Uri::host).unwrap_or_default();
        let mut parts = cookie.split(';');
        let mut translated = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
            if name == "domain" && value.trim_start_matches('.').eq_ignore_ascii_case(server) {
                continue;
            }
            let is_path =
                name == "path" && value.starts_with('/') && value != "/" && !self.is_public(value);
            let above = || below(value.trim_end_matches('/'), base).map(|_| "");
            let part = match below(base, value).or_else(above).filter(|_| is_path) {
                Some("") if self.here.is_empty() => " Path=/".to_owned(),
                Some(rest) => format!(" Path={}{rest}", self.here),
                None => part.to_owned(),
            };
            translated.push(';');
            translated.push_str(&part);
        }
        translated
    }

    /// Whether an application at the root of its server has written the published path itself.
    fn is_public(&self, path: &str) -> bool {
        self.base == self.root() && !self.here.is_empty() && below(&self.here, path).is_some()
    }

    /// The scheme and name of the server.
    fn root(&self) -> &str {
        let name = self.base.find("://").map_or(0, |at| at + 3);
        let path = self.base[name..].find('/').map(|at| name + at);
        &self.base[..path.unwrap_or(self.base.len())]
    }

    /// Where a redirection leads for a client that knows the server by this one only.
    fn back(&self, location: &str) -> Option<String> {
        let (root, path) = (self.root(), &self.base[self.root().len()..]);
        let within = match location.get(..root.len()) {
            Some(same) if same.eq_ignore_ascii_case(root) => &location[root.len()..],
            _ if location.starts_with('/') && !location.starts_with("//") => location,
            _ => return None,
        };
        let begins = |rest: &&str| rest.is_empty() || rest.starts_with(['/', '?', '#']);
        match within.strip_prefix(path).filter(begins) {
            Some(rest) => Some(format!("{}{rest}", self.here)).map(|back| match back.is_empty() {
                true => "/".to_owned(),
                false => back,
            }),
            // Elsewhere on that server, where this one does not stand.
            None if location.starts_with('/') => Some(format!("{root}{location}")),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapping() -> Mapping {
        Mapping {
            base: "http://inner:8080/dav/files".to_owned(),
            here: "/app".to_owned(),
        }
    }

    #[test]
    fn cookies_apply_to_the_published_path() {
        for (sent, expected) in [
            (
                "s=1; Path=/dav/files/a; HttpOnly",
                "s=1; Path=/app/a; HttpOnly",
            ),
            ("s=1;path=/dav/files", "s=1; Path=/app"),
            ("s=1; Path=/dav/", "s=1; Path=/app"),
            ("s=1; Path=/", "s=1; Path=/"),
            ("s=1; Path=/dav/filesystem", "s=1; Path=/dav/filesystem"),
            ("path=/dav/files; Domain=.INNER", "path=/dav/files"),
            ("s=1; Domain=corp.example", "s=1; Domain=corp.example"),
        ] {
            assert_eq!(mapping().cookie(sent), expected);
        }
    }

    #[test]
    fn an_application_may_know_its_public_path() {
        let mut mapping = mapping();
        mapping.base = "http://inner".to_owned();
        assert_eq!(mapping.cookie("s=1; Path=/app"), "s=1; Path=/app");
        assert_eq!(mapping.cookie("s=1; Path=/apple"), "s=1; Path=/app/apple");
    }

    #[test]
    fn a_destination_stays_inside_the_published_path() {
        let translated = |destination: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static("front:81"));
            headers.insert(DESTINATION, HeaderValue::from_static(destination));
            mapping()
                .request(&mut headers)
                .then(|| headers[DESTINATION].clone())
        };
        for inside in ["http://FRONT:81/app/a%20b", "/app/a%20b"] {
            assert_eq!(
                translated(inside).unwrap(),
                "http://inner:8080/dav/files/a%20b"
            );
        }
        for outside in [
            "/apple",
            "/other/a",
            "/app/../a",
            "/app/%2e%2e/a",
            "http://inner:8080/app/a",
            "",
        ] {
            assert_eq!(translated(outside), None, "{outside}");
        }
    }
}
