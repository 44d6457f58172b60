//! The content encoding `peerdist` (MS-PCCRTP).
//!
//! A client says in three headers that it takes content information in place of the content
//! ([`CLIENT_HEADERS`]); [`wish`] reads them. Whatever is odd in them leads to the content itself, which
//! is always right.

use crate::content::Version;
use crate::limits;

/// The name of the encoding.
pub const ENCODING: &str = "peerdist";

/// The header with the version, in both directions.
pub const HEADER: &str = "x-p2p-peerdist";

/// The header with the versions of content information.
pub const HEADER_EX: &str = "x-p2p-peerdistex";

/// What a client that takes both versions sends, beside `peerdist` among its encodings.
pub const CLIENT_HEADERS: [(&str, &str); 2] = [
    (HEADER, "Version=1.1"),
    (
        HEADER_EX,
        "MinContentInformation=1.0, MaxContentInformation=2.0",
    ),
];

/// What a client that takes version 1.0 alone sends.
pub const CLIENT_HEADERS_V1: [(&str, &str); 2] = [
    (HEADER, "Version=1.1"),
    (
        HEADER_EX,
        "MinContentInformation=1.0, MaxContentInformation=1.0",
    ),
];

/// What a client sends that fetches what its branch does not have.
pub const MISSING_DATA: (&str, &str) = (HEADER, "Version=1.1, MissingDataRequest=true");

/// What a server adds to the content while its hashes are being made.
pub const MAKE_HASH: [(&str, &str); 2] =
    [(HEADER, "Version=1.1"), (HEADER_EX, "MakeHashRequest=true")];

/// What depends on these headers, and what shared caches must know of.
pub const VARY: &str = "Accept-Encoding, X-P2P-PeerDist, X-P2P-PeerDistEx";

/// A version of the headers: two numbers, so that 1.23 is newer than 1.3.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct HeaderVersion(pub u32, pub u32);

impl HeaderVersion {
    fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        let number = |digits: &str| {
            let plain = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
            plain.then(|| digits.parse().ok())?
        };
        Some(Self(number(major)?, number(minor)?))
    }
}

/// What a client asks for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wish {
    /// The content as without the extension.
    Content,
    /// The content information of this version.
    Information {
        /// The highest version that both know.
        version: Version,
        /// The client is one that can be told to come back for hashes.
        can_return: bool,
        /// It was told so, and has come back.
        returned: bool,
    },
    /// A part of the content that the branch does not have.
    MissingData,
}

/// Reads the headers of a request; several of one name are joined by commas.
#[must_use]
pub fn wish(accept_encoding: &str, peerdist: Option<&str>, ex: Option<&str>) -> Wish {
    information_wish(accept_encoding, peerdist, ex).unwrap_or(Wish::Content)
}

fn information_wish(accepted: &str, peerdist: Option<&str>, ex: Option<&str>) -> Option<Wish> {
    let peerdist = parameters(peerdist?)?;
    let told = HeaderVersion::parse(value(&peerdist, "Version")?)?;
    match value(&peerdist, "MissingDataRequest") {
        None => {}
        Some(said) if said.eq_ignore_ascii_case("false") => {}
        Some(said) if said.eq_ignore_ascii_case("true") => return Some(Wish::MissingData),
        Some(_) => return None,
    }
    let ex = ex.map(parameters);
    let returned = match &ex {
        None => false,
        Some(ex) => {
            value(ex.as_ref()?, "HashRequest").is_some_and(|said| said.eq_ignore_ascii_case("true"))
        }
    };
    // Who was told to come back for the hashes does not name the encoding again.
    if told.0 != 1 || !(returned || accepts(accepted)) {
        return None;
    }
    let version = match &ex {
        None => Version::V1,
        Some(ex) => common_version(ex.as_ref()?)?,
    };
    Some(Wish::Information {
        version,
        can_return: ex.is_some() && told >= HeaderVersion(1, 1),
        returned,
    })
}

/// The highest version of content information between the client's limits.
fn common_version(ex: &[(&str, &str)]) -> Option<Version> {
    let limit = |name, otherwise| match value(ex, name) {
        None => Some(otherwise),
        Some(version) => HeaderVersion::parse(version),
    };
    let min = limit("MinContentInformation", HeaderVersion(1, 0))?;
    let max = limit("MaxContentInformation", min.max(HeaderVersion(1, 0)))?;
    let known = [
        (HeaderVersion(2, 0), Version::V2),
        (HeaderVersion(1, 0), Version::V1),
    ];
    known
        .into_iter()
        .find(|(version, _)| (min..=max).contains(version))
        .map(|(_, version)| version)
}

/// Whether the encoding is named, and not refused.
fn accepts(encodings: &str) -> bool {
    encodings.split(',').any(|encoding| {
        let mut parts = encoding.split(';').map(str::trim);
        let named = parts
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case(ENCODING));
        let refused = parts.any(|part| {
            let weight = part.strip_prefix(['q', 'Q']).map(str::trim_start);
            let weight = weight.and_then(|weight| weight.strip_prefix('='));
            weight.is_some_and(|weight| !weight.trim().parse().is_ok_and(|q: f32| q > 0.0))
        });
        named && !refused
    })
}

/// `Name=Value` pairs between commas; `None` for what is not like that, and for a name that says two
/// things.
fn parameters(text: &str) -> Option<Vec<(&str, &str)>> {
    let most = limits::HEADER_PARAMETERS_MAX.saturating_add(1);
    let pairs = text.split(',').take(most).map(|pair| {
        let (name, value) = pair.trim_matches([' ', '\t']).split_once('=')?;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.';
        let whole = !name.is_empty() && !value.is_empty();
        let odd = name.bytes().chain(value.bytes()).any(|byte| !plain(byte));
        (whole && !odd).then_some((name, value))
    });
    let pairs: Vec<(&str, &str)> = pairs.collect::<Option<_>>()?;
    let once = |(name, said): &(&str, &str)| value(&pairs, name) == Some(*said);
    let clear = pairs.len() <= limits::HEADER_PARAMETERS_MAX && pairs.iter().all(once);
    clear.then_some(pairs)
}

fn value<'a>(pairs: &[(&str, &'a str)], name: &str) -> Option<&'a str> {
    pairs
        .iter()
        .find(|(found, _)| found.eq_ignore_ascii_case(name))
        .map(|(_, value)| *value)
}

/// What a server sends along with content information, for a body of so many bytes.
#[must_use]
pub fn information_header(version_told: &str, content_bytes: u64) -> String {
    // The version of the headers is the client's: 1.0 is answered with 1.0.
    let old = parameters(version_told)
        .as_deref()
        .and_then(|pairs| value(pairs, "Version"))
        .and_then(HeaderVersion::parse)
        .is_some_and(|version| version < HeaderVersion(1, 1));
    let version = if old { "1.0" } else { "1.1" };
    format!("Version={version}, ContentLength={content_bytes}")
}

/// The bytes that the content has, as a server told beside its content information.
#[must_use]
pub fn content_length(header: &str) -> Option<u64> {
    value(&parameters(header)?, "ContentLength")?.parse().ok()
}

/// Whether a server says that it makes hashes, and to come back for them.
#[must_use]
pub fn makes_hashes(header_ex: &str) -> bool {
    parameters(header_ex).is_some_and(|pairs| {
        value(&pairs, "MakeHashRequest").is_some_and(|said| said.eq_ignore_ascii_case("true"))
    })
}
