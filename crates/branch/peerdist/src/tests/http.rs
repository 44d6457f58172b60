//! The content encoding (MS-PCCRTP): what leads to content information, and what does not.

use crate::content::Version;
use crate::http::{self, Wish, wish};

const ACCEPTED: &str = "gzip, deflate, peerdist";
const BOTH: &str = "MinContentInformation=1.0, MaxContentInformation=2.0";

fn information(version: Version, can_return: bool, returned: bool) -> Wish {
    Wish::Information {
        version,
        can_return,
        returned,
    }
}

#[test]
fn ci_only_when_asked() {
    let v2 = information(Version::V2, true, false);
    let told = Some("Version=1.1");
    assert_eq!(wish(ACCEPTED, told, Some(BOTH)), v2);
    assert_eq!(wish("identity, PeerDist;q=0.5", told, Some(BOTH)), v2);
    assert_eq!(wish(ACCEPTED, None, Some(BOTH)), Wish::Content);
    assert_eq!(wish(ACCEPTED, Some(""), Some(BOTH)), Wish::Content);
    for refused in [
        "peerdist;q=0",
        "peerdist; q=0.000",
        "peerdist;Q=0",
        "peerdist;q=x",
    ] {
        assert_eq!(wish(refused, told, None), Wish::Content, "{refused}");
    }
}

#[test]
fn no_accept_encoding_identity() {
    for accepted in ["", "gzip", "*", "peerdistance", "x-peerdist", "peer dist"] {
        let wished = wish(accepted, Some("Version=1.1"), Some(BOTH));
        assert_eq!(wished, Wish::Content, "{accepted}");
    }
}

#[test]
fn ex_absent_gives_v1() {
    for told in ["Version=1.0", "Version=1.1", "version=1.23"] {
        let wished = wish(ACCEPTED, Some(told), None);
        assert_eq!(wished, information(Version::V1, false, false), "{told}");
    }
}

#[test]
fn ex_min2_max2_gives_v2() {
    let ex = Some("MinContentInformation=2.0, MaxContentInformation=2.0");
    let wished = wish(ACCEPTED, Some("Version=1.1"), ex);
    assert_eq!(wished, information(Version::V2, true, false));
    let [(_, told), (_, ex)] = http::CLIENT_HEADERS_V1;
    let wished = wish(ACCEPTED, Some(told), Some(ex));
    assert_eq!(wished, information(Version::V1, true, false));
}

#[test]
fn version_999_identity() {
    for told in ["Version=999.999", "Version=2.0", "Version=0.9"] {
        assert_eq!(wish(ACCEPTED, Some(told), Some(BOTH)), Wish::Content);
    }
}

#[test]
fn min_900_max_999_identity() {
    for ex in [
        "MinContentInformation=900.0, MaxContentInformation=999.0",
        "MinContentInformation=2.0, MaxContentInformation=1.0",
        "MinContentInformation=1.1, MaxContentInformation=1.9",
        "MinContentInformation=banana",
        "MaxContentInformation=2",
    ] {
        let wished = wish(ACCEPTED, Some("Version=1.1"), Some(ex));
        assert_eq!(wished, Wish::Content, "{ex}");
    }
}

fn missing(said: &str) -> Wish {
    let told = format!("Version=1.1, MissingDataRequest={said}");
    wish(ACCEPTED, Some(&told), Some(BOTH))
}

#[test]
fn missing_data_true() {
    assert_eq!(missing("true"), Wish::MissingData);
    let (name, told) = http::MISSING_DATA;
    assert_eq!(
        (name, wish("", Some(told), None)),
        (http::HEADER, Wish::MissingData)
    );
}

#[test]
fn missing_data_false() {
    assert_eq!(missing("false"), information(Version::V2, true, false));
}

#[test]
fn missing_data_garbage() {
    for said in ["1", "yes", "truetrue", "", "true, MissingDataRequest=false"] {
        assert_eq!(missing(said), Wish::Content, "{said}");
    }
}

#[test]
fn make_hash_request_flow() {
    // A server without hashes asks to be asked again …
    let [(header, told), (header_ex, ex)] = http::MAKE_HASH;
    assert_eq!((header, told), (http::HEADER, "Version=1.1"));
    assert_eq!((header_ex, ex), (http::HEADER_EX, "MakeHashRequest=true"));
    assert!(http::makes_hashes(ex));
    assert!(!http::makes_hashes("MakeHashRequest=false"));
    // … and the client that comes back need not name the encoding.
    let again = format!("{BOTH}, HashRequest=true");
    let wished = wish("", Some("Version=1.1"), Some(&again));
    assert_eq!(wished, information(Version::V2, true, true));
    let never = again.replace("true", "false");
    assert_eq!(wish("", Some("Version=1.1"), Some(&never)), Wish::Content);
    // Windows 7 is never told to.
    let old = wish(ACCEPTED, Some("Version=1.0"), None);
    assert_eq!(old, information(Version::V1, false, false));
}

#[test]
fn vary_header() {
    for name in ["Accept-Encoding", http::HEADER, http::HEADER_EX] {
        let mut names = http::VARY.split(", ");
        assert!(names.any(|varies| varies.eq_ignore_ascii_case(name)));
    }
}

#[test]
fn response_version_mirrors_request() {
    for (told, answered) in [
        ("Version=1.0", "Version=1.0, ContentLength=184946"),
        ("Version=1.1", "Version=1.1, ContentLength=184946"),
        ("Version=1.23", "Version=1.1, ContentLength=184946"),
    ] {
        let header = http::information_header(told, 184_946);
        assert_eq!(header, answered);
        assert_eq!(http::content_length(&header), Some(184_946));
    }
    assert_eq!(http::content_length("Version=1.1"), None);
    assert_eq!(
        http::content_length("ContentLength=99999999999999999999"),
        None
    );
}
