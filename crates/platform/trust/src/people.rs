//! TLS with people and programs. Nobody is asked for a certificate: they sign in, or have a token.
//!
//! They know a host by its key, as hosts know one another, or by a certificate that an administrator has put
//! in place of the host's own.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{DnType, SanType};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore, ServerConfig,
    SignatureScheme,
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::authority::{bearer, host_params};
use crate::error::TrustError;
use crate::files::{self, damaged};
use crate::fingerprint::Fingerprint;
use crate::host::host_key;
use crate::limits;
use crate::tls::{Stranger, only_tls13};

/// What is spoken after the handshake.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The certificate that people are shown, with the names it was made for.
#[derive(Deserialize, Serialize)]
struct Shown {
    names: Vec<String>,
    certificate: String,
}

/// A certificate for a host's key under names that people call it by: names of the DNS and addresses. It is
/// the one of before while the names are, for browsers ask people anew about another one. Waits for the disk.
pub(crate) fn certificate(
    directory: &Path,
    names: &[String],
) -> Result<CertificateDer<'static>, TrustError> {
    let file = directory.join("console.json");
    if let Some(known) = known(&file)?.filter(|known| known.names == names) {
        let certificate = BASE64.decode(known.certificate);
        let certificate = certificate.map_err(|error| damaged(&file, &error))?;
        return Ok(certificate.into());
    }
    let key = host_key(&directory.join("host.key"))?;
    let mut params = host_params(Fingerprint::of(
        &rcgen::PublicKeyData::subject_public_key_info(&key),
    ));
    let called = names.first().map_or("sanctum", String::as_str);
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Sanctum on {called}"));
    for name in names {
        params.subject_alt_names.push(match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.as_str().try_into()?),
        });
    }
    // The default is derived from the key. Firefox refuses a second certificate with the same issuer and serial number.
    let mut serial = [0; 16];
    aws_lc_rs::rand::fill(&mut serial)?;
    params.serial_number = Some(rcgen::SerialNumber::from_slice(&serial));
    let certificate: CertificateDer<'static> = params.self_signed(&key)?.into();
    let shown = Shown {
        names: names.to_vec(),
        certificate: BASE64.encode(&certificate),
    };
    let text = serde_json::to_vec(&shown).map_err(|error| TrustError::Write {
        path: file.clone(),
        source: error.into(),
    })?;
    files::write(&file, &text)?;
    Ok(certificate)
}

/// The certificate that was made last.
fn known(file: &Path) -> Result<Option<Shown>, TrustError> {
    match files::read(file) {
        Err(error) if error.is_absence() => Ok(None),
        // It is made anew: nothing is lost with it.
        text => Ok(serde_json::from_slice(&text?).ok()),
    }
}

/// How connections of people are taken with a certificate.
pub(crate) fn server(shown: CertifiedKey) -> Result<Arc<ServerConfig>, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        // Windows PowerShell and Debian 12's nginx need TLS 1.2. All its ciphers here are AEAD with forward secrecy.
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(shown)));
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Arc::new(config))
}

/// What people are shown, and what it is known by.
#[derive(Clone, Debug)]
pub struct ForPeople {
    /// How their connections are taken.
    pub config: Arc<ServerConfig>,
    /// The key that they see.
    pub fingerprint: Fingerprint,
}

/// How connections of people are taken with the certificate of an administrator: PEM files, the host's own
/// certificate first, then those that it is signed by. Waits for the disk.
///
/// # Errors
/// [`TrustError::Damaged`]: a file cannot be read, holds nothing of the kind, or the key is another one's.
pub fn server_with(certificate: &Path, key: &Path) -> Result<ForPeople, TrustError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&read_pem(certificate)?)
        .take(limits::CHAIN_MAX)
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(certificate, &error))?;
    if chain.first().and_then(bearer).is_none() {
        return Err(unusable(
            certificate,
            &"the file contains no PEM certificate",
        ));
    }
    let own =
        PrivateKeyDer::from_pem_slice(&read_pem(key)?).map_err(|error| unusable(key, &error))?;
    server_from(chain, own).map_err(|error| unusable(key, &error))
}

/// The TLS configuration for a certificate, followed by its issuers.
///
/// # Errors
/// The certificate cannot be parsed, or the key is not its key.
pub fn server_from(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ForPeople, Error> {
    let fingerprint = chain.first().and_then(bearer);
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    Ok(ForPeople {
        config: server(CertifiedKey::from_der(chain, key, &provider)?)?,
        fingerprint: fingerprint.ok_or(Error::NoCertificatesPresented)?,
    })
}

/// Reads a PEM file in any text encoding.
fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, TrustError> {
    let bytes = Zeroizing::new(std::fs::read(path).map_err(|error| unusable(path, &error))?);
    // Comments between the blocks may be in any code page.
    let decoded = user_text::decode(&bytes).map(|text| text.into_owned().into_bytes());
    Ok(decoded.map_or(bytes, Zeroizing::new))
}

fn unusable(path: &Path, why: &dyn fmt::Display) -> TrustError {
    TrustError::Unusable {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

/// The key of whoever answers, once somebody has.
#[derive(Clone, Debug, Default)]
pub struct Seen(Arc<OnceLock<Fingerprint>>);

impl Seen {
    /// What the host that answered is known by.
    #[must_use]
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.0.get().copied()
    }
}

/// How a client connects to the host with this key, and to nobody else.
///
/// # Errors
/// [`TrustError::Crypto`]
pub fn client_of(host: Fingerprint) -> Result<ClientConfig, TrustError> {
    client_of_any(&[host])
}

/// TLS client configuration for an address that moves between the hosts with these keys.
///
/// # Errors
/// [`TrustError::Crypto`]
pub fn client_of_any(hosts: &[Fingerprint]) -> Result<ClientConfig, TrustError> {
    client(hosts.to_vec(), Seen::default())
}

/// How a client learns who answers. Each handshake ends there: nothing is sent to somebody unknown.
///
/// # Errors
/// [`TrustError::Crypto`]
pub fn client_that_looks() -> Result<(ClientConfig, Seen), TrustError> {
    let seen = Seen::default();
    Ok((client(Vec::new(), seen.clone())?, seen))
}

fn client(wanted: Vec<Fingerprint>, seen: Seen) -> Result<ClientConfig, TrustError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let judge = Pinned {
        wanted,
        seen,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(judge));
    Ok(builder.with_no_client_auth())
}

/// How a client connects to a host whose certificate is signed by one of the authorities in a PEM file, and
/// names the host. Waits for the disk.
///
/// # Errors
/// [`TrustError::Unusable`], [`TrustError::Crypto`]
pub fn client_by(authorities: &Path) -> Result<ClientConfig, TrustError> {
    let pem = read_pem(authorities)?;
    let list = CertificateDer::pem_slice_iter(&pem);
    let mut roots = RootCertStore::empty();
    // One that nobody can use does not keep the others from being used.
    roots.add_parsable_certificates(list.take(limits::AUTHORITIES_MAX).flatten());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let judge = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let judge = judge
        .build()
        .map_err(|error| unusable(authorities, &error))?;
    let builder =
        ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    Ok(builder.with_webpki_verifier(judge).with_no_client_auth())
}

/// Judges by the key alone.
#[derive(Debug)]
struct Pinned {
    wanted: Vec<Fingerprint>,
    seen: Seen,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let refused = |stranger| Error::Other(OtherError(Arc::new(stranger)));
        let found = bearer(certificate).ok_or_else(|| refused(Stranger::Unreadable))?;
        self.seen.0.get_or_init(|| found);
        match self.wanted.first().copied() {
            Some(_) if self.wanted.contains(&found) => Ok(ServerCertVerified::assertion()),
            Some(wanted) => Err(refused(Stranger::Other { found, wanted })),
            None => Err(refused(Stranger::Unknown(found))),
        }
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

/// As a key with its own certificate.
pub(crate) fn certified(certificate: CertificateDer<'static>, key: &CertifiedKey) -> CertifiedKey {
    CertifiedKey::new(vec![certificate], Arc::clone(&key.key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_certificate_has_its_own_serial_number() {
        let directory = tempfile::tempdir().unwrap();
        let serial = |name: &str| {
            let der = certificate(directory.path(), &[name.to_owned()]).unwrap();
            let parsed = webpki::EndEntityCert::try_from(&der).unwrap();
            parsed.serial().to_vec()
        };
        assert_ne!(serial("one.example"), serial("two.example"));
    }
}
