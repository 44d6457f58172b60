//! How the two ends of a connection judge each other.
//!
//! The one that connects knows whom it wants: it checks the key, and for a member of a cluster the
//! authority's signature, before it sends anything. The one that listens takes everybody who proves to
//! have the key of the certificate that he shows, or shows none; what he may do is judged afterwards.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WantsClientCert};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    ServerConfig, SignatureScheme, WantsVerifier,
};

use crate::authority::{Office, bearer, certified, office};
use crate::fingerprint::Fingerprint;
use crate::identity::Identity;

/// The name (SNI) that is asked for where a host is meant as itself. Names of both kinds are in a domain
/// that no public name server has, and are never looked up.
const HOST_NAME: &str = "host.sanctum.internal";

/// Whom a connection is to reach. It fails where anybody else answers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Expected {
    /// A host as itself: one that a token names.
    Host(Fingerprint),
    /// A host as a member of a cluster, to which this host belongs, too.
    Member {
        /// The cluster.
        cluster: String,
        /// The host.
        host: Fingerprint,
    },
    /// Whichever voter of a cluster answers, to which this host belongs, too: at the cluster's own address.
    AnyMember {
        /// The cluster.
        cluster: String,
    },
}

/// Who has connected.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Caller {
    /// Somebody who has shown nothing.
    Nobody,
    /// A host that nothing is known of but its key.
    Host(Fingerprint),
    /// A host that the authority of a cluster has certified, and that calls this host as a member of the
    /// same one. It may have been removed from the cluster since.
    Member {
        /// The cluster.
        cluster: String,
        /// The host.
        host: Fingerprint,
        /// What it was certified as.
        office: Office,
        /// The sum of its certificate. A host that was put out and taken in again has another one.
        certificate: Fingerprint,
    },
}

/// Why the other end is not the one that is wanted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stranger {
    #[error("the peer's certificate cannot be parsed")]
    Unreadable,
    #[error(
        "the peer has fingerprint {found} instead of {wanted}: the address now belongs to another host, or the \
         connection is being intercepted"
    )]
    Other {
        found: Fingerprint,
        wanted: Fingerprint,
    },
    #[error("the peer has the unknown fingerprint {0}; no data was sent")]
    Unknown(Fingerprint),
    #[error("the peer did not authenticate as a member of cluster {0}")]
    NoMember(String),
    #[error("the peer with fingerprint {0} is not a node or witness of the cluster")]
    NoVoter(Fingerprint),
    #[error("this host is not a member of cluster {0}")]
    NotHere(String),
}

/// The name (SNI) of an expected host.
pub(crate) fn server_name(expected: &Expected) -> String {
    match expected {
        Expected::Host(_) => HOST_NAME.to_owned(),
        Expected::Member { cluster, .. } | Expected::AnyMember { cluster } => member_name(cluster),
    }
}

/// Whether a name (SNI) that a connection asks for is one that hosts ask each other by.
#[must_use]
pub fn is_of_hosts(server_name: &str) -> bool {
    server_name.ends_with(".sanctum.internal")
}

/// The name (SNI) of a cluster's members. A sum, so that any name of a cluster will do.
pub(crate) fn member_name(cluster: &str) -> String {
    let sum = Fingerprint::of(cluster.as_bytes()).to_string();
    format!("{sum:.32}.sanctum.internal")
}

/// How every connection of others is taken. None is resumed: that would pass by the certificates, and
/// who was removed meanwhile would still be what he was.
pub(crate) fn server_config(
    identity: &Arc<Identity>,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::clone(identity) as _)
        .with_cert_resolver(Arc::clone(identity) as _);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// What all connections to others begin with.
pub(crate) fn client_builder(
    provider: &Arc<CryptoProvider>,
) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(&[&TLS13])
}

/// How an expected host is connected to.
pub(crate) fn client_config(
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    identity: &Arc<Identity>,
    expected: &Expected,
) -> ClientConfig {
    let peer = Arc::new(Peer {
        identity: Arc::clone(identity),
        expected: expected.clone(),
    });
    let builder: ConfigBuilder<ClientConfig, WantsClientCert> = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&peer) as _);
    let mut config = builder.with_client_cert_resolver(peer);
    config.resumption = Resumption::disabled();
    config
}

/// Who has connected, from what the handshake has proven.
pub(crate) fn caller(
    identity: &Identity,
    server_name: Option<&str>,
    certificates: &[CertificateDer<'_>],
) -> Caller {
    let shown = certificates.first();
    let Some((certificate, host)) = shown.and_then(|shown| Some((shown, bearer(shown)?))) else {
        return Caller::Nobody;
    };
    match identity.meant(server_name) {
        Some(meant) if certified(certificate, &meant.authority) => Caller::Member {
            cluster: meant.cluster,
            host,
            office: office(certificate),
            certificate: Fingerprint::of(certificate),
        },
        _ => Caller::Host(host),
    }
}

/// The other end of a connection that is begun here.
#[derive(Debug)]
struct Peer {
    identity: Arc<Identity>,
    expected: Expected,
}

impl Peer {
    fn judge(&self, certificate: &CertificateDer<'_>) -> Result<(), Stranger> {
        let (cluster, wanted) = match &self.expected {
            Expected::Host(host) => (None, Some(*host)),
            Expected::Member { cluster, host } => (Some(cluster), Some(*host)),
            Expected::AnyMember { cluster } => (Some(cluster), None),
        };
        let found = bearer(certificate).ok_or(Stranger::Unreadable)?;
        if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
            return Err(Stranger::Other { found, wanted });
        }
        if wanted.is_none() && office(certificate) != Office::Voter {
            return Err(Stranger::NoVoter(found));
        }
        let Some(cluster) = cluster else {
            return Ok(());
        };
        let authority = self.identity.authority(cluster);
        let authority = authority.ok_or_else(|| Stranger::NotHere(cluster.clone()))?;
        if certified(certificate, &authority) {
            Ok(())
        } else {
            Err(Stranger::NoMember(cluster.clone()))
        }
    }
}

pub(crate) fn only_tls13() -> Error {
    Error::General("only TLS 1.3 is supported".to_owned())
}

impl ServerCertVerifier for Peer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.judge(certificate)
            .map(|()| ServerCertVerified::assertion())
            .map_err(|stranger| Error::Other(OtherError(Arc::new(stranger))))
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.identity.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.identity.algorithms.supported_schemes()
    }
}

impl ResolvesClientCert for Peer {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        match &self.expected {
            Expected::Host(_) => Some(Arc::clone(&self.identity.own)),
            Expected::Member { cluster, .. } | Expected::AnyMember { cluster } => {
                self.identity.shown_in(cluster)
            }
        }
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Identity {
    /// A cluster that this host does not know gets the host's own certificate: the other end can say
    /// better what is wrong.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown_as(hello.server_name()))
    }
}

impl ClientCertVerifier for Identity {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Whoever it is: [`caller`] says it.
    fn verify_client_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
