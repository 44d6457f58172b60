//! Decides which servers' certificates are trusted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::errors::has_no_trusted_issuer;

fn parse(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .map_while(Result::ok)
        .collect()
}

/// Checks PEM text with certificates to trust.
///
/// # Errors
/// What is wrong with the text.
pub fn check_certificates(pem: &str) -> Result<(), &'static str> {
    if pem.contains("PRIVATE KEY") {
        return Err("contains a private key");
    }
    match Trusted::new(parse(pem)).roots.is_empty() {
        true => Err("contains no certificate"),
        false => Ok(()),
    }
}

/// The configuration of a TLS client that trusts the certificates in `own`, or without them those of the system and of the
/// [`Settings`](crate::Settings) at the time of each handshake. Blocks while it reads the system's.
///
/// # Errors
/// The cryptographic library lacks TLS.
pub fn client(own: Option<&str>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Verifier::new(own, provider.signature_verification_algorithms);
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(builder.with_no_client_auth())
}

#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trusted {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self {
            certificates,
            roots,
        }
    }
}

#[derive(Debug)]
struct Verifier {
    trusted: Trusted,
    uses_settings: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(own: Option<&str>, algorithms: WebPkiSupportedAlgorithms) -> Self {
        let system = || rustls_native_certs::load_native_certs().certs;
        Self {
            trusted: Trusted::new(own.map_or_else(system, parse)),
            uses_settings: own.is_none(),
            algorithms,
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let verify = |Trusted {
                          certificates,
                          roots,
                      }: &Trusted| {
            let is_listed = || {
                certificates
                    .iter()
                    .any(|it| it.as_ref() == certificate.as_ref())
            };
            match verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            ) {
                // The server's own certificate can be trusted too. Its dates were checked before its issuer.
                Err(Error::InvalidCertificate(error))
                    if has_no_trusted_issuer(&error) && is_listed() =>
                {
                    Ok(())
                }
                result => result,
            }
        };
        verify(&self.trusted).or_else(|first| {
            let added = Trusted::new(parse(&crate::current().trusted));
            match self.uses_settings.then(|| verify(&added)) {
                None | Some(Err(Error::InvalidCertificate(CertificateError::UnknownIssuer))) => {
                    Err(first)
                }
                Some(second) => second,
            }
        })?;
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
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

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    fn params(name: &str, is_ca: bool, last_year: i32) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }

    /// Like that of `openssl req -x509`, which marks it as a CA.
    fn self_signed(last_year: i32) -> Certificate {
        params("nas.test", true, last_year)
            .self_signed(&KeyPair::generate().unwrap())
            .unwrap()
    }

    fn verdict(own: Option<&Certificate>, shown: &Certificate, name: &str) -> String {
        let algorithms =
            rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        let verifier = Verifier::new(own.map(Certificate::pem).as_deref(), algorithms);
        let result = verifier.verify_server_cert(
            shown.der(),
            &[],
            &name.try_into().unwrap(),
            &[],
            UnixTime::now(),
        );
        result.map_or_else(|error| crate::describe(&error), |_| "trusted".to_owned())
    }

    #[test]
    fn a_listed_certificate_still_needs_its_name_and_dates() {
        let (good, other, old) = (self_signed(2999), self_signed(2999), self_signed(2001));
        assert_eq!(verdict(Some(&good), &good, "nas.test"), "trusted");
        assert!(verdict(Some(&good), &good, "s3.test").contains("not valid for name s3.test"));
        assert!(verdict(Some(&good), &other, "nas.test").contains("trusted CA"));
        assert!(verdict(Some(&old), &old, "nas.test").contains("expired"));
    }

    #[test]
    fn the_settings_add_to_the_system_but_not_to_a_list_of_its_own() {
        let (authority, key) = (params("ca.test", true, 2999), KeyPair::generate().unwrap());
        let trusted = authority.self_signed(&key).unwrap().pem();
        let (own, issuer) = (KeyPair::generate().unwrap(), Issuer::new(authority, key));
        let server = params("nas.test", false, 2999)
            .signed_by(&own, &issuer)
            .unwrap();
        assert!(verdict(None, &server, "nas.test").contains("trusted CA"));
        assert_eq!(verdict(Some(&server), &server, "nas.test"), "trusted");
        crate::install(crate::Settings {
            proxy: None,
            trusted,
        });
        assert_eq!(verdict(None, &server, "nas.test"), "trusted");
        assert!(verdict(Some(&self_signed(2999)), &server, "nas.test").contains("trusted CA"));
    }
}
