//! Two ends of a connection in memory: who is let through as whom, and who is not.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};
use tempfile::TempDir;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use trust::{Authority, Caller, Expected, Fingerprint, Membership, Office, Trust, TrustError};

struct Host {
    directory: TempDir,
    trust: Trust,
}

impl Host {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let trust = Trust::open(directory.path()).unwrap();
        Self { directory, trust }
    }

    fn of(authority: &Authority) -> Self {
        let host = Self::new();
        host.trust.join(membership(authority, &host.trust)).unwrap();
        host
    }

    fn itself(&self) -> Expected {
        Expected::Host(self.trust.fingerprint())
    }

    fn member(&self, cluster: &str) -> Expected {
        Expected::Member {
            cluster: cluster.to_owned(),
            host: self.trust.fingerprint(),
        }
    }
}

fn membership(authority: &Authority, host: &Trust) -> Membership {
    membership_as(Office::Voter, authority, host)
}

fn membership_as(office: Office, authority: &Authority, host: &Trust) -> Membership {
    Membership {
        cluster: authority.cluster().to_owned(),
        authority: authority.certificate().to_vec(),
        certificate: authority.certify(&host.public_key(), office).unwrap(),
    }
}

/// What the one that connects and the one that listens make of each other.
async fn meet(client: &Trust, expected: &Expected, server: &Trust) -> Met {
    let name = client.server_name(expected);
    let config = client.client_config(expected);
    meet_with(config, &name, server, server.server_config()).await
}

type Met = (Result<(), String>, Result<Caller, String>);

async fn meet_with(
    client: Arc<ClientConfig>,
    name: &str,
    server: &Trust,
    config: Arc<ServerConfig>,
) -> Met {
    let (near, far) = tokio::io::duplex(64 << 10);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let connect = async {
        let stream = TlsConnector::from(client).connect(name, near).await;
        stream.map(|_| ()).map_err(|error| error.to_string())
    };
    let accept = async {
        let stream = TlsAcceptor::from(config).accept(far).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let (_, connection) = stream.get_ref();
        let shown = connection.peer_certificates().unwrap_or_default();
        Ok(server.caller(connection.server_name(), shown))
    };
    tokio::join!(connect, accept)
}

#[tokio::test]
async fn hosts_that_know_each_others_keys() {
    let (one, two) = (Host::new(), Host::new());
    let met = meet(&one.trust, &two.itself(), &two.trust).await;
    assert_eq!(met, (Ok(()), Ok(Caller::Host(one.trust.fingerprint()))));
}

#[tokio::test]
async fn members_know_each_other() {
    let authority = Authority::create("Blau & Söhne").unwrap();
    let (one, two) = (Host::of(&authority), Host::of(&authority));
    let met = meet(&one.trust, &two.member("Blau & Söhne"), &two.trust).await;
    let caller = Caller::Member {
        cluster: "Blau & Söhne".to_owned(),
        host: one.trust.fingerprint(),
        office: Office::Voter,
        certificate: one.trust.certificate("Blau & Söhne").unwrap(),
    };
    assert_eq!(met, (Ok(()), Ok(caller)));
    // Members of a cluster are hosts still.
    let met = meet(&one.trust, &two.itself(), &two.trust).await;
    assert_eq!(met, (Ok(()), Ok(Caller::Host(one.trust.fingerprint()))));
}

#[tokio::test]
async fn a_certificate_says_what_its_bearer_is() {
    let authority = Authority::create("blue").unwrap();
    let (san, node) = (Host::new(), Host::of(&authority));
    for office in [Office::San, Office::Voter, Office::San] {
        let membership = membership_as(office, &authority, &san.trust);
        san.trust.join(membership).unwrap();
        let (_, caller) = meet(&san.trust, &node.member("blue"), &node.trust).await;
        let (cluster, host) = ("blue".to_owned(), san.trust.fingerprint());
        let wanted = Caller::Member {
            cluster,
            host,
            office,
            certificate: san.trust.certificate("blue").unwrap(),
        };
        assert_eq!(caller, Ok(wanted));
    }
}

#[tokio::test]
async fn any_voter_answers_at_the_address_of_a_cluster() {
    let blue = Authority::create("blue").unwrap();
    let (node, asker, san) = (Host::of(&blue), Host::of(&blue), Host::new());
    let membership = membership_as(Office::San, &blue, &san.trust);
    san.trust.join(membership).unwrap();
    let cluster = "blue".to_owned();
    let anyone = Expected::AnyMember { cluster };
    let (asked, caller) = meet(&asker.trust, &anyone, &node.trust).await;
    assert_eq!(asked, Ok(()));
    assert!(matches!(caller, Ok(Caller::Member { .. })), "{caller:?}");
    let stranger = Host::of(&Authority::create("blue").unwrap());
    for other in [san, stranger] {
        let (asked, _) = meet(&asker.trust, &anyone, &other.trust).await;
        asked.unwrap_err();
    }
}

#[tokio::test]
async fn another_host_at_the_address_is_no_replacement() {
    let authority = Authority::create("blue").unwrap();
    let (one, two, three) = (
        Host::of(&authority),
        Host::of(&authority),
        Host::of(&authority),
    );
    for expected in [two.itself(), two.member("blue")] {
        let (refused, _) = meet(&one.trust, &expected, &three.trust).await;
        let wanted = format!("instead of {}", two.trust.fingerprint());
        assert!(refused.unwrap_err().contains(&wanted));
    }
}

#[tokio::test]
async fn a_foreign_authority_of_the_same_name_counts_for_nothing() {
    let (ours, theirs) = (
        Authority::create("blue").unwrap(),
        Authority::create("blue").unwrap(),
    );
    let (one, eve) = (Host::of(&ours), Host::of(&theirs));
    let (refused, _) = meet(&one.trust, &eve.member("blue"), &eve.trust).await;
    assert!(
        refused
            .unwrap_err()
            .contains("authenticate as a member of cluster blue")
    );
    // Eve does not care who answers, but cannot make herself a member there.
    let mut config = (*eve.trust.client_config(&one.itself())).clone();
    let membership = membership(&theirs, &eve.trust);
    config.client_auth_cert_resolver =
        Arc::new(Shows(Some(shown(&membership.certificate, &key_of(&eve)))));
    let name = eve.trust.server_name(&one.member("blue"));
    let server = one.trust.server_config();
    let (_, caller) = meet_with(Arc::new(config), &name, &one.trust, server).await;
    assert_eq!(caller, Ok(Caller::Host(eve.trust.fingerprint())));
}

#[tokio::test]
async fn clusters_are_kept_apart() {
    let (blue, red) = (
        Authority::create("blue").unwrap(),
        Authority::create("red").unwrap(),
    );
    let (one, two, witness) = (Host::of(&blue), Host::of(&red), Host::of(&blue));
    let also = membership(&red, &witness.trust);
    witness.trust.join(also).unwrap();
    for (host, cluster) in [(&one, "blue"), (&two, "red")] {
        let (_, caller) = meet(&host.trust, &witness.member(cluster), &witness.trust).await;
        let wanted = Caller::Member {
            cluster: cluster.to_owned(),
            host: host.trust.fingerprint(),
            office: Office::Voter,
            certificate: host.trust.certificate(cluster).unwrap(),
        };
        assert_eq!(caller, Ok(wanted));
    }
    let (refused, _) = meet(&one.trust, &witness.member("red"), &witness.trust).await;
    assert!(
        refused
            .unwrap_err()
            .contains("this host is not a member of cluster red")
    );
}

#[tokio::test]
async fn a_certificate_without_its_key_opens_nothing() {
    let authority = Authority::create("blue").unwrap();
    let (one, two) = (Host::of(&authority), Host::of(&authority));
    let stolen = membership(&authority, &one.trust).certificate;
    let other_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let stolen = shown(&stolen, &other_key.serialize_pem());

    let expected = two.member("blue");
    let mut client = (*one.trust.client_config(&expected)).clone();
    client.client_auth_cert_resolver = Arc::new(Shows(Some(Arc::clone(&stolen))));
    let name = one.trust.server_name(&expected);
    let server = two.trust.server_config();
    let (_, refused) = meet_with(Arc::new(client), &name, &two.trust, server).await;
    assert!(refused.is_err());

    let mut server = (*one.trust.server_config()).clone();
    server.cert_resolver = Arc::new(Shows(Some(stolen)));
    let client = two.trust.client_config(&one.member("blue"));
    let (refused, _) = meet_with(client, &name, &one.trust, Arc::new(server)).await;
    assert!(refused.is_err());
}

#[tokio::test]
async fn who_shows_nothing_is_nobody() {
    let authority = Authority::create("blue").unwrap();
    let (one, two) = (Host::of(&authority), Host::of(&authority));
    let expected = two.member("blue");
    let mut client = (*one.trust.client_config(&expected)).clone();
    client.client_auth_cert_resolver = Arc::new(Shows(None));
    let name = one.trust.server_name(&expected);
    let server = two.trust.server_config();
    let met = meet_with(Arc::new(client), &name, &two.trust, server).await;
    assert_eq!(met, (Ok(()), Ok(Caller::Nobody)));
}

#[tokio::test]
async fn configurations_follow_joins_and_leaves() {
    let authority = Authority::create("blue").unwrap();
    let (one, two) = (Host::of(&authority), Host::new());
    let expected = two.member("blue");
    let name = one.trust.server_name(&expected);
    let (client, server) = (
        one.trust.client_config(&expected),
        two.trust.server_config(),
    );
    let meet = || meet_with(Arc::clone(&client), &name, &two.trust, Arc::clone(&server));
    assert!(meet().await.0.is_err());
    two.trust.join(membership(&authority, &two.trust)).unwrap();
    assert!(meet().await.0.is_ok());
    two.trust.leave("blue").unwrap();
    assert!(meet().await.0.is_err());
}

#[test]
fn a_host_stays_who_it_is() {
    let authority = Authority::create("blue").unwrap();
    let host = Host::of(&authority);
    let path = |name| host.directory.path().join(name);
    for name in ["host.key", "memberships.json"] {
        let mode = fs::metadata(path(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let again = Trust::open(host.directory.path()).unwrap();
    assert_eq!(again.fingerprint(), host.trust.fingerprint());
    assert_eq!(again.memberships(), ["blue"]);

    // Memberships of another key are told, and not taken for ours.
    fs::remove_file(path("host.key")).unwrap();
    let refused = Trust::open(host.directory.path());
    assert!(matches!(refused, Err(TrustError::Damaged { .. })));
    fs::set_permissions(path("host.key"), Permissions::from_mode(0o644)).unwrap();
    let refused = Trust::open(host.directory.path());
    assert!(matches!(refused, Err(TrustError::TooOpen { .. })));
}

#[test]
fn what_is_no_membership_of_this_host_is_refused() {
    let authority = Authority::create("blue").unwrap();
    let (host, other) = (Host::new(), Host::new());
    let right = membership(&authority, &host.trust);
    let foreign = Authority::create("blue").unwrap().certificate().to_vec();
    let wrong = [
        membership(&authority, &other.trust),
        Membership {
            authority: foreign,
            ..right.clone()
        },
        Membership {
            authority: vec![0; 5000],
            ..right.clone()
        },
        Membership {
            certificate: Vec::new(),
            ..right.clone()
        },
        Membership {
            certificate: right.authority.clone(),
            ..right.clone()
        },
    ];
    for wrong in wrong {
        let refused = host.trust.join(wrong);
        assert!(matches!(refused, Err(TrustError::Certificate { .. })));
    }
    let nameless = Membership {
        cluster: String::new(),
        ..right
    };
    assert!(matches!(
        host.trust.join(nameless),
        Err(TrustError::ClusterName)
    ));
    assert!(host.trust.memberships().is_empty());
    let key = host.trust.public_key();
    for wrong in [&key[1..], &[&key[..], &[0]].concat(), b""] {
        assert!(matches!(
            authority.certify(wrong, Office::San),
            Err(TrustError::PublicKey)
        ));
    }
    assert_eq!(Fingerprint::of(&key), host.trust.fingerprint());
}

/// Shows a certificate, whosoever it is.
#[derive(Debug)]
struct Shows(Option<Arc<CertifiedKey>>);

impl ResolvesClientCert for Shows {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Shows {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }
}

fn key_of(host: &Host) -> String {
    fs::read_to_string(host.directory.path().join("host.key")).unwrap()
}

/// A certificate with a key (PEM) that may be another one's.
fn shown(certificate: &[u8], key: &str) -> Arc<CertifiedKey> {
    let key = KeyPair::from_pem(key).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let key = provider.key_provider.load_private_key(key.into()).unwrap();
    let certificate = CertificateDer::from(certificate.to_vec());
    Arc::new(CertifiedKey::new(vec![certificate], key))
}
