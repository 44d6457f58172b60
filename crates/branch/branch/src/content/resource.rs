//! What another server says of a content: enough to tell one version of it from all others, or not.
//!
//! Content information is given only where both sides can be sure of its version:
//!
//! | the server says | then |
//! |---|---|
//! | a strong entity tag | it names the version |
//! | a weak one, or none | the date of the last change does, with the length |
//! | a date within [`limits::STATE_AGE`] of its own clock | there may be two versions with it: the content itself passes |
//! | `Vary` | the headers that it names belong to the version; with `*` the content itself passes |
//! | `Cache-Control: private`, `Set-Cookie` | it may be for one person: who asks belongs to the version |
//! | `no-store`, `no-transform`, another content coding, no length | the content itself passes |

use std::time::SystemTime;

use headers::{ContentLength, ContentRange, Date, HeaderMap, HeaderMapExt as _, LastModified};
use hyper::StatusCode;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::response;
use peerdist::Algorithm;
use peerdist::content::Version;
use serde::Serialize;

use super::files::hashable;
use super::hashes::{Key, Secrets};
use super::negotiation::joined;
use crate::limits;

/// What belongs to the content, and is told along with its hashes whoever gets them.
const OF_THE_CONTENT: [HeaderName; 8] = [
    header::CONTENT_TYPE,
    header::CONTENT_LANGUAGE,
    header::CONTENT_DISPOSITION,
    header::CONTENT_SECURITY_POLICY,
    header::X_CONTENT_TYPE_OPTIONS,
    header::LAST_MODIFIED,
    header::ETAG,
    header::ACCEPT_RANGES,
];

/// Headers that have nothing to do with which version somebody gets here: only plain ones have hashes.
const OF_CODINGS: [&str; 3] = ["accept-encoding", "x-p2p-peerdist", "x-p2p-peerdistex"];

/// One version of a content on another server, as one request got it.
#[derive(Clone, Debug)]
pub(crate) struct Resource {
    told: Told,
    /// Request headers that the version depends on.
    depends: Vec<HeaderName>,
    /// See [`OF_THE_CONTENT`].
    pub(crate) headers: HeaderMap,
}

/// What names the version.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
struct Told {
    tag: Option<String>,
    modified: Option<String>,
    length: u64,
    /// A digest of what it depends on.
    asked: String,
}

impl Resource {
    /// Reads an answer to a request with these headers; none where its version is not sure.
    pub(crate) fn of(asked: &HeaderMap, answer: &response::Parts) -> Option<Self> {
        let headers = &answer.headers;
        let length = match answer.status {
            StatusCode::OK => headers.typed_get::<ContentLength>()?.0,
            StatusCode::PARTIAL_CONTENT => headers.typed_get::<ContentRange>()?.bytes_len()?,
            _ => return None,
        };
        let coding = joined(headers, "content-encoding");
        let plain = coding.is_empty() || coding.eq_ignore_ascii_case("identity");
        let cache = listed(headers, header::CACHE_CONTROL)?;
        let says = |directive: &str| {
            let mut names = cache.iter().filter_map(|one| one.split('=').next());
            names.any(|name| name.trim() == directive)
        };
        if !plain || !hashable(length) || says("no-store") || says("no-transform") {
            return None;
        }
        let modified = headers.typed_get::<LastModified>().map(SystemTime::from);
        if let Some(modified) = modified {
            let now = SystemTime::from(headers.typed_get::<Date>()?);
            let settled = now.duration_since(modified).ok();
            settled.filter(|age| *age > limits::STATE_AGE)?;
        }
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let strong = |tag: &&str| tag.starts_with('"');
        let tag = text(header::ETAG).filter(strong).map(str::to_owned);
        let date = text(header::LAST_MODIFIED).filter(|_| tag.is_none());
        if tag.is_none() && date.is_none() {
            return None;
        }
        let personal = says("private") || headers.contains_key(header::SET_COOKIE);
        let depends = depends(headers, personal)?;
        let kept = OF_THE_CONTENT.iter();
        let kept = kept.filter_map(|name| Some((name.clone(), headers.get(name)?.clone())));
        Some(Self {
            told: Told {
                modified: date.map(str::to_owned),
                tag,
                length,
                asked: selecting(&depends, asked),
            },
            depends,
            headers: kept.collect(),
        })
    }

    /// Its strong entity tag.
    pub(crate) fn tag(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(self.told.tag.as_ref()?).ok()
    }

    /// Bytes of the whole.
    pub(crate) fn length(&self) -> u64 {
        self.told.length
    }

    /// Whether a request with these headers may get the same.
    pub(crate) fn suits(&self, asked: &HeaderMap) -> bool {
        selecting(&self.depends, asked) == self.told.asked
    }

    /// Whether both are one version.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.told == other.told
    }

    /// Where its hashes are.
    pub(crate) fn key(&self, place: &str, secrets: &Secrets, version: Version) -> Key {
        Key::of_resource(place, &self.told, secrets, version)
    }
}

/// The request headers that an answer depends on; none where they are not all that it depends on.
fn depends(headers: &HeaderMap, personal: bool) -> Option<Vec<HeaderName>> {
    let vary = listed(headers, header::VARY)?;
    if vary.iter().any(|name| name == "*") {
        return None;
    }
    let names = vary.iter().map(String::as_str);
    let names = names.filter(|name| !OF_CODINGS.contains(name));
    let names: Result<Vec<HeaderName>, _> = names.map(str::parse).collect();
    let mut names = names.ok()?;
    if personal {
        names.extend([header::AUTHORIZATION, header::COOKIE]);
    }
    Some(names)
}

/// What a header lists, in small letters; none where it cannot be read.
fn listed(headers: &HeaderMap, name: HeaderName) -> Option<Vec<String>> {
    let lines = headers.get_all(name);
    let lines: Result<Vec<&str>, _> = lines.iter().map(HeaderValue::to_str).collect();
    let lines = lines.ok()?.join(",").to_ascii_lowercase();
    let all = lines.split(',').map(str::trim);
    Some(
        all.filter(|one| !one.is_empty())
            .map(str::to_owned)
            .collect(),
    )
}

fn selecting(names: &[HeaderName], asked: &HeaderMap) -> String {
    let mut all = Vec::new();
    for name in names {
        for value in asked.get_all(name) {
            all.extend(name.as_str().bytes());
            all.push(0);
            all.extend(value.as_bytes());
            all.push(0);
        }
    }
    Algorithm::Sha256.hash(&all).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(headers: &[(&'static str, &'static str)]) -> response::Parts {
        let usual = [
            ("content-length", "100000"),
            ("date", "Mon, 07 Dec 2026 12:00:00 GMT"),
        ];
        let mut answer = hyper::Response::new(()).into_parts().0;
        for (name, value) in usual.iter().chain(headers) {
            answer
                .headers
                .insert(*name, HeaderValue::from_static(value));
        }
        answer
    }

    #[test]
    fn only_sure_versions_have_hashes() {
        const TAG: (&str, &str) = ("etag", "\"1\"");
        const OLD: (&str, &str) = ("last-modified", "Mon, 07 Dec 2026 11:00:00 GMT");
        const NEW: (&str, &str) = ("last-modified", "Mon, 07 Dec 2026 11:59:59 GMT");
        for (headers, sure) in [
            (&[TAG][..], true),
            (&[OLD], true),
            (&[TAG, OLD], true),
            (&[("etag", "W/\"1\""), OLD], true),
            (&[("etag", "W/\"1\"")], false),
            (&[], false),
            (&[TAG, NEW], false),
            (&[TAG, ("vary", "*")], false),
            (&[TAG, ("vary", "Accept-Encoding, Origin")], true),
            (&[TAG, ("cache-control", "max-age=5, no-store")], false),
            (&[TAG, ("cache-control", "no-transform")], false),
            (&[TAG, ("cache-control", "max-age=1.5, No-Store")], false),
            (&[TAG, ("cache-control", "private")], true),
            (&[TAG, ("content-encoding", "gzip")], false),
            (&[TAG, ("content-length", "65535")], false),
        ] {
            let found = Resource::of(&HeaderMap::new(), &answer(headers));
            assert_eq!(found.is_some(), sure, "{headers:?}");
        }
        let mut other = answer(&[TAG]);
        other.status = StatusCode::CREATED;
        assert!(Resource::of(&HeaderMap::new(), &other).is_none());
    }

    #[test]
    fn what_is_for_one_person_is_another_version_for_the_next() {
        let asked = |name: &'static str, value| {
            HeaderMap::from_iter([(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )])
        };
        let (one, other) = (asked("cookie", "user=1"), asked("cookie", "user=2"));
        for (header, depends) in [
            (("cache-control", "private"), true),
            (("cache-control", "max-age=0.5, Private"), true),
            (("cache-control", "private=\"x-user\""), true),
            (("set-cookie", "seen=1"), true),
            (("vary", "Cookie"), true),
            (("vary", "Accept-Encoding"), false),
        ] {
            let answer = answer(&[("etag", "\"1\""), header]);
            let [first, second] = [&one, &other].map(|asked| Resource::of(asked, &answer).unwrap());
            assert_eq!(first.is(&second), !depends, "{header:?}");
            assert_eq!(first.suits(&other), !depends, "{header:?}");
            assert!(first.suits(&one));
        }
    }
}
