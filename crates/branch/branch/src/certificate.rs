//! The certificate of a content server or hosted cache, and clients that know it by its thumbprint: offers of version 1
//! need TLS, and small sites have no authority that signs.

use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::{constant_time, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as TlsError, ServerConfig, SignatureScheme,
};
use zeroize::Zeroizing;

/// The certificate and its key, in the service's directory: one file, so that both are replaced at once.
const FILE: &str = "certificate.pem";

/// Why a certificate cannot be had or used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    /// A file.
    #[error(transparent)]
    File(#[from] trust::TrustError),
    /// None can be made.
    #[error("cannot generate a certificate")]
    Make(#[source] rcgen::Error),
    /// What was brought is none.
    #[error("the PEM data does not contain both a certificate and a private key: {0}")]
    Pem(String),
    /// The key is another's, or of a kind that is not known.
    #[error("the private key does not match the certificate, or its type is not supported")]
    Pair(#[source] TlsError),
    /// No SHA-256.
    #[error("invalid thumbprint `{0}`: expected 64 hexadecimal digits (SHA-256)")]
    Thumbprint(String),
}

/// A certificate with its key.
pub(crate) struct Certificate {
    /// The certificate, with those that it is signed by (PEM).
    pub(crate) pem: String,
    /// Its key (PEM).
    pub(crate) key: Zeroizing<String>,
}

impl Certificate {
    /// That of a directory; one is made where there is none. Waits for the disk.
    ///
    /// # Errors
    /// See [`CertificateError`].
    pub(crate) fn of(directory: &Path) -> Result<Self, CertificateError> {
        match trust::files::read(&directory.join(FILE)) {
            Ok(text) => return Self::parse(&String::from_utf8_lossy(&text)),
            Err(error) if error.is_absence() => {}
            Err(error) => return Err(error.into()),
        }
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        let made = rcgen::generate_simple_self_signed([host]).map_err(CertificateError::Make)?;
        let made = Self {
            pem: made.cert.pem(),
            key: Zeroizing::new(made.signing_key.serialize_pem()),
        };
        made.save(directory)?;
        Ok(made)
    }

    /// Reads certificate and key from one text, in whatever order.
    ///
    /// # Errors
    /// [`CertificateError::Pem`], [`CertificateError::Pair`].
    pub(crate) fn parse(text: &str) -> Result<Self, CertificateError> {
        let pem = |error: rustls::pki_types::pem::Error| CertificateError::Pem(error.to_string());
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(pem)?;
        if chain.map_err(pem)?.is_empty() {
            return Err(CertificateError::Pem("no certificate found".to_owned()));
        }
        let (mut certificate, mut key) = (String::new(), Zeroizing::new(String::new()));
        let mut within = false;
        for line in text.lines() {
            within |= line.starts_with("-----BEGIN") && line.contains("PRIVATE KEY");
            let into = if within { &mut *key } else { &mut certificate };
            into.push_str(line);
            into.push('\n');
            within &= !line.starts_with("-----END");
        }
        let parsed = Self {
            pem: certificate,
            key,
        };
        parsed.server()?;
        Ok(parsed)
    }

    /// Puts it in place of a directory's. Waits for the disk.
    ///
    /// # Errors
    /// [`CertificateError::File`].
    pub(crate) fn save(&self, directory: &Path) -> Result<(), CertificateError> {
        let both = Zeroizing::new(format!("{}{}", self.pem, *self.key));
        trust::files::make_directory(directory)?;
        trust::files::write(&directory.join(FILE), both.as_bytes())?;
        Ok(())
    }

    /// SHA-256 in hexadecimal digits, as clients are told it.
    ///
    /// # Errors
    /// [`CertificateError::Pem`].
    pub(crate) fn thumbprint(&self) -> Result<String, CertificateError> {
        let der = CertificateDer::from_pem_slice(self.pem.as_bytes());
        let der = der.map_err(|error| CertificateError::Pem(error.to_string()))?;
        Ok(thumbprint_of(&der))
    }

    /// How connections are taken with it; also those of Windows 7, which knows no TLS 1.3.
    ///
    /// # Errors
    /// [`CertificateError::Pem`], [`CertificateError::Pair`].
    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, CertificateError> {
        let pem = |error: rustls::pki_types::pem::Error| CertificateError::Pem(error.to_string());
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(self.pem.as_bytes()).collect();
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(pem)?;
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(CertificateError::Pair)?
            .with_no_client_auth()
            .with_single_cert(chain.map_err(pem)?, key)
            .map_err(CertificateError::Pair)?;
        Ok(Arc::new(config))
    }
}

fn thumbprint_of(certificate: &CertificateDer<'_>) -> String {
    let sum = digest::digest(&digest::SHA256, certificate);
    let digits = sum.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// How a client connects to the server with this certificate, and to nobody else.
///
/// # Errors
/// [`CertificateError::Thumbprint`], [`CertificateError::Pair`].
pub(crate) fn pinned(thumbprint: &str) -> Result<ClientConfig, CertificateError> {
    let digits = thumbprint.replace([':', ' '], "").to_ascii_lowercase();
    let plain = digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    if !plain {
        return Err(CertificateError::Thumbprint(thumbprint.to_owned()));
    }
    let provider = provider();
    let judge = Pinned {
        digits,
        provider: Arc::clone(&provider),
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(CertificateError::Pair)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(judge))
        .with_no_client_auth();
    Ok(config)
}

/// Judges by the certificate alone.
#[derive(Debug)]
struct Pinned {
    digits: String,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let digits = thumbprint_of(certificate);
        constant_time::verify_slices_are_equal(digits.as_bytes(), self.digits.as_bytes())
            .map(|()| ServerCertVerified::assertion())
            .map_err(|_| {
                TlsError::General(
                    "the server's certificate does not match the configured thumbprint".to_owned(),
                )
            })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let known = &self.provider.signature_verification_algorithms;
        known.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_made_and_moves_to_another_server() {
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let made = Certificate::of(first.path()).unwrap();
        let thumbprint = made.thumbprint().unwrap();
        assert_eq!(
            Certificate::of(first.path()).unwrap().thumbprint().unwrap(),
            thumbprint
        );
        let text = format!("{}{}", *made.key, made.pem);
        Certificate::parse(&text)
            .unwrap()
            .save(second.path())
            .unwrap();
        assert_eq!(
            Certificate::of(second.path())
                .unwrap()
                .thumbprint()
                .unwrap(),
            thumbprint
        );
        let other = Certificate::of(tempfile::tempdir().unwrap().path()).unwrap();
        let mixed = format!("{}{}", *other.key, made.pem);
        assert!(matches!(
            Certificate::parse(&mixed),
            Err(CertificateError::Pair(_))
        ));
        assert!(matches!(
            Certificate::parse("nothing"),
            Err(CertificateError::Pem(_))
        ));
        assert!(pinned(&thumbprint.to_uppercase()).is_ok());
        assert!(pinned("abc").is_err());
    }
}
