//! Tests of imports, names and health checks.

use api::Secret;
use api::health::HealthStatus;
use api::operations::table::certificate::CertificateFiles;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd,
};

use crate::chain::{Chain, encode_key};
use crate::requests::{assemble, clean_names};
use crate::store::{Acme, Stored};

fn params(subject: &str, names: &[&str]) -> CertificateParams {
    let mut params =
        CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    params
}

fn authority(subject: &str) -> CertifiedIssuer<'static, KeyPair> {
    CertifiedIssuer::self_signed(params(subject, &[]), KeyPair::generate().unwrap()).unwrap()
}

fn import(files: &[&[u8]], stored: &Stored) -> Result<Chain, String> {
    let files = files
        .iter()
        .map(|it| Secret::new(BASE64.encode(it)))
        .collect();
    assemble(
        &CertificateFiles {
            files,
            password: None,
            force: false,
        },
        stored,
    )
    .map_err(|problem| problem.what)
}

#[test]
fn untidy_files_give_the_same_chain() {
    let (root, key) = (authority("root"), KeyPair::generate().unwrap());
    let middle =
        CertifiedIssuer::signed_by(params("middle", &[]), KeyPair::generate().unwrap(), &root)
            .unwrap();
    let own = params("site", &["*.example.com", "10.0.0.1"])
        .signed_by(&key, &middle)
        .unwrap();
    let none = Stored::default();
    let clean = import(
        &[own.der(), middle.der(), root.der(), key.serialized_der()],
        &none,
    )
    .unwrap();
    let loaded = clean.load().unwrap();
    assert_eq!(
        (loaded.view.chain_length, loaded.view.issuer.as_str()),
        (3, "CN=middle")
    );
    assert!(
        ["SITE.example.com", "10.0.0.1", "*.example.com"]
            .iter()
            .all(|it| loaded.covers(it))
    );
    assert!(
        !["example.com", "a.b.example.com", "10.0.0.2"]
            .iter()
            .any(|it| loaded.covers(it))
    );

    let text = [
        root.pem(),
        key.serialize_pem(),
        authority("other").pem(),
        own.pem(),
        middle.pem(),
    ]
    .concat();
    let utf16 = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
    let (indented, joined) = (text.replace('\n', " \n\t"), text.replace("-\n-", "--"));
    let commented = [b"subject=M\xfcller\n", text.as_bytes()].concat();
    for file in [
        text.as_bytes(),
        &utf16,
        indented.as_bytes(),
        joined.as_bytes(),
        &commented,
    ] {
        assert_eq!(import(&[file], &none).unwrap(), clean);
    }
    let requested = Stored {
        request_key: Some(encode_key(key.serialized_der())),
        ..Stored::default()
    };
    for stored in [
        requested,
        Stored {
            chain: Some(clean.clone()),
            ..none
        },
    ] {
        assert_eq!(
            import(&[middle.der(), root.der(), own.der()], &stored).unwrap(),
            clean
        );
    }
}

#[test]
fn an_unusable_certificate_is_refused_with_its_cause() {
    let (root, key) = (authority("root"), KeyPair::generate().unwrap());
    let refusal = |files: &[&[u8]]| import(files, &Stored::default()).unwrap_err();
    let issued = |change: fn(&mut CertificateParams)| {
        let mut params = params("site", &["site.example.com"]);
        change(&mut params);
        params.signed_by(&key, &root).unwrap()
    };
    let with_key = |change| refusal(&[issued(change).der(), key.serialized_der()]);
    assert!(with_key(|it| it.not_after = date_time_ymd(2020, 1, 1)).contains("expired at 2020"));
    assert!(
        with_key(|it| it.not_before = date_time_ymd(2400, 1, 1)).contains("not valid before 2400")
    );
    assert!(with_key(|it| it.subject_alt_names.clear()).contains("no subject alternative name"));
    assert!(
        with_key(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])
            .contains("excludes servers")
    );
    let good = issued(|_| {});
    assert!(
        refusal(&[good.der(), KeyPair::generate().unwrap().serialized_der()])
            .contains("key of the certificate is missing")
    );
    assert!(refusal(&[key.serialized_der()]).contains("no certificate"));
    assert!(refusal(&[&good.pem().as_bytes()[..200]]).contains("incomplete"));
    assert!(refusal(&[good.der(), b""]).starts_with("file 2: cannot read the file"));
    let mut old = params("root", &[]);
    old.not_after = date_time_ymd(2021, 1, 1);
    let old = old.self_signed(root.key()).unwrap();
    assert!(
        refusal(&[good.der(), old.der(), key.serialized_der()]).contains("issuer CN=root expired")
    );
    import(
        &[good.der(), old.der(), root.der(), key.serialized_der()],
        &Stored::default(),
    )
    .unwrap();
}

#[test]
fn names_are_cleaned_and_checked() {
    let clean = |text: &str, wildcard| {
        clean_names(&[text.to_owned()], Some("site".into()), wildcard).map(|it| it.join(" "))
    };
    assert_eq!(
        clean(" A.example., b.example;a.example ::1", false).unwrap(),
        "a.example b.example ::1"
    );
    assert_eq!(clean("", false).unwrap(), "site");
    assert_eq!(clean("*.example.com", true).unwrap(), "*.example.com");
    assert!(
        ["*.example.com", "https://site", "site:7260"]
            .iter()
            .all(|it| clean(it, false).is_err())
    );
    assert!(clean_names(&[], None, true).is_err());
}

#[test]
fn health_warns_before_the_certificate_expires() {
    let key = KeyPair::generate().unwrap();
    let own = params("site", &["site"]).self_signed(&key).unwrap();
    let mut view = import(&[own.der(), key.serialized_der()], &Stored::default())
        .unwrap()
        .load()
        .unwrap()
        .view;
    let day = |days: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * days);
    (view.not_before, view.not_after) = (day(0), day(90));
    let at = |stored: &Stored, days| {
        let checks = crate::renewal::checks(stored, &view, day(days));
        Vec::from_iter(checks.into_iter().map(|it| (it.name, it.severity)))
    };
    let warning = |name: &str| vec![(name.to_owned(), HealthStatus::Warning)];
    let mut stored = Stored::default();
    assert_eq!(
        (at(&stored, 59), at(&stored, 62)),
        (vec![], warning("certificate-expiry"))
    );
    stored.acme = Some(Acme {
        directory: String::new(),
        names: vec![],
        http_port: 80,
        credentials: Secret::new(""),
        thumbprint: String::new(),
    });
    assert_eq!(
        (at(&stored, 62), at(&stored, 70)),
        (vec![], warning("certificate-expiry"))
    );
    assert_eq!(at(&stored, 85)[0].1, HealthStatus::Critical);
    stored.failure = Some("down".to_owned());
    assert_eq!(at(&stored, 60), warning("certificate-renewal"));
}

#[test]
fn issuers_are_chosen_by_key_and_kept() {
    let (right, wrong, key) = (
        authority("ca"),
        authority("ca"),
        KeyPair::generate().unwrap(),
    );
    let with_key_id = |issuer: &CertifiedIssuer<'_, KeyPair>| {
        let mut params = params("ca", &[]);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.self_signed(issuer.key()).unwrap()
    };
    let mut own = params("site", &["site"]);
    own.use_authority_key_identifier_extension = true;
    let (own, none) = (own.signed_by(&key, &right).unwrap(), Stored::default());
    let (right, wrong) = (with_key_id(&right), with_key_id(&wrong));
    let chain = import(&[own.der(), right.der(), key.serialized_der()], &none).unwrap();
    assert_eq!(
        import(
            &[own.der(), wrong.der(), right.der(), key.serialized_der()],
            &none
        )
        .unwrap(),
        chain
    );
    assert!(
        import(&[own.der(), wrong.der(), key.serialized_der()], &none)
            .unwrap_err()
            .contains("another key")
    );
    let stored = Stored {
        chain: Some(chain.clone()),
        ..none
    };
    assert_eq!(import(&[own.der()], &stored).unwrap(), chain);
    assert!(
        import(
            &[own.der(), KeyPair::generate().unwrap().serialized_der()],
            &stored
        )
        .is_err()
    );
}
