//! A certificate with its issuers and its key: how it is assembled, checked and described.

use std::net::IpAddr;

use api::operations::table::certificate::InstalledCertificate;
use api::{Problem, Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use node::trust::ForPeople;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use serde::{Deserialize, Serialize};
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA};
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate};

use crate::files::Contents;
use crate::limits;

const AGAIN: &str = "nothing was changed; ask your certificate authority for a server certificate";

/// The stored form, in Base64 DER. The server's certificate comes first.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Chain {
    certificates: Vec<String>,
    pub(crate) key: Secret,
}

/// A chain that is ready to be served.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) tls: ForPeople,
    pub(crate) view: InstalledCertificate,
    own: CertificateDer<'static>,
}

pub(crate) fn encode_key(der: &[u8]) -> Secret {
    Secret::new(BASE64.encode(der))
}

pub(crate) fn decode_key(key: &Secret) -> Result<PrivateKeyDer<'static>> {
    let der = BASE64
        .decode(key.expose())
        .map_err(|error| tasks::internal(&error))?;
    PrivateKeyDer::try_from(der).map_err(|error| unusable(&error))
}

fn unusable(why: &dyn std::fmt::Display) -> Problem {
    problem!(InvalidRequest, "the certificate cannot be used: {why}").next(AGAIN)
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|error| unusable(&error))?.1)
}

fn validity(certificate: &X509Certificate<'_>) -> (Timestamp, Timestamp) {
    let time = |it: x509_parser::time::ASN1Time| {
        Timestamp::from_second(it.timestamp()).unwrap_or(Timestamp::MAX)
    };
    (
        time(certificate.validity.not_before),
        time(certificate.validity.not_after),
    )
}

fn public_key(key: &PrivateKeyDer<'_>) -> Result<Vec<u8>> {
    let signer = rustls::crypto::aws_lc_rs::sign::any_supported_type(key).ok();
    let public = signer.and_then(|signer| Some(signer.public_key()?.to_vec()));
    public.ok_or_else(|| unusable(&"its key is not RSA with at least 2048 bits, ECDSA or Ed25519"))
}

fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let all = extension.iter().flat_map(|it| &it.value.general_names);
    all.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .map(|address| address.to_string())
            .ok(),
        _ => None,
    })
    .collect()
}

/// Whether `issuer` has the key that `certificate` names. An authority keeps its name when it gets a new key.
fn has_key_of(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let own = issuer
        .iter_extensions()
        .find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id),
            _ => None,
        });
    let wanted = certificate
        .iter_extensions()
        .find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        });
    own.zip(wanted).is_none_or(|(own, wanted)| own == wanted)
}

/// Refuses what browsers would refuse.
fn check(certificate: &X509Certificate<'_>, now: Timestamp) -> Result<()> {
    let (start, end) = validity(certificate);
    let usage = certificate.extended_key_usage().ok().flatten();
    let algorithm = &certificate.signature_algorithm.algorithm;
    let why = if end <= now {
        format!("it expired at {end}")
    } else if start > now + limits::CLOCK_SKEW {
        format!("it is not valid before {start}, and this host's clock shows {now:.0}")
    } else if names(certificate).is_empty() {
        "it has no subject alternative name".to_owned()
    } else if usage.is_some_and(|it| !it.value.server_auth && !it.value.any) {
        "its extended key usage excludes servers".to_owned()
    } else if [OID_PKCS1_SHA1WITHRSA, OID_PKCS1_MD5WITHRSAENC].contains(algorithm) {
        "it is signed with SHA-1 or MD5".to_owned()
    } else {
        return Ok(());
    };
    Err(unusable(&why))
}

impl Chain {
    /// Picks the certificate of one of the keys, and its issuers in order, also from `current`. Ignores the other certificates.
    pub(crate) fn assemble(
        contents: &Contents,
        current: Option<&Self>,
        now: Timestamp,
    ) -> Result<Self> {
        let known = current.map(Self::decode).transpose()?.unwrap_or_default();
        let parsed = contents
            .certificates
            .iter()
            .map(|der| Ok((der, parse(der)?)));
        let mut all = parsed.collect::<Result<Vec<_>>>()?;
        if all.is_empty() {
            return Err(problem!(InvalidRequest, "the files contain no certificate")
                .next("give the certificate, the certificates of its issuers, and its key"));
        }
        // Of two certificates with one key or subject, the newer valid one counts.
        all.sort_by_key(|(_, it)| (check(it, now).is_err(), std::cmp::Reverse(validity(it).1)));
        let keys = contents.keys.iter().map(|key| Ok((key, public_key(key)?)));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let found = all.iter().enumerate().find_map(|(index, (_, it))| {
            let (key, _) = keys
                .iter()
                .find(|(_, public)| public == it.public_key().raw)?;
            Some((index, *key))
        });
        let (index, key) = found.ok_or_else(|| {
            problem!(InvalidRequest, "the private key of the certificate is missing")
                .next("give its key too, or a certificate that was issued for this site's signing request")
        })?;
        let (der, mut last) = all.remove(index);
        check(&last, now)?;
        let uploaded = Vec::from_iter(all.iter().map(|(_, it)| it.subject().to_string()));
        all.extend(known.iter().filter_map(|der| Some((der, parse(der).ok()?))));
        let mut certificates = vec![BASE64.encode(der)];
        while certificates.len() < node::trust::limits::CHAIN_MAX && last.issuer() != last.subject()
        {
            let name = last.issuer().to_string();
            let Some(index) = all
                .iter()
                .position(|(_, it)| it.subject() == last.issuer() && has_key_of(it, &last))
            else {
                if uploaded.contains(&name) {
                    return Err(unusable(&format!(
                        "it was signed with another key than that of the given issuer {name}"
                    )));
                }
                break;
            };
            let (der, issuer) = all.remove(index);
            let (_, end) = validity(&issuer);
            if end <= now {
                return Err(unusable(&format!(
                    "its issuer {} expired at {end}",
                    issuer.subject()
                )));
            }
            certificates.push(BASE64.encode(der));
            last = issuer;
        }
        let chain = Self {
            certificates,
            key: encode_key(key.secret_der()),
        };
        chain.load().map(|_| chain)
    }

    fn decode(&self) -> Result<Vec<CertificateDer<'static>>> {
        let decoded = self
            .certificates
            .iter()
            .map(|it| BASE64.decode(it).map_err(|error| tasks::internal(&error)));
        decoded.map(|der| Ok(der?.into())).collect()
    }

    pub(crate) fn load(&self) -> Result<Loaded> {
        let chain = self.decode()?;
        let own = chain
            .first()
            .cloned()
            .ok_or_else(|| unusable(&"it is empty"))?;
        let tls = node::trust::server_from(chain, decode_key(&self.key)?)
            .map_err(|error| unusable(&error))?;
        let parsed = parse(&own)?;
        let (not_before, not_after) = validity(&parsed);
        let view = InstalledCertificate {
            names: names(&parsed),
            issuer: parsed.issuer().to_string(),
            serial: parsed.raw_serial_as_string(),
            not_before,
            not_after,
            chain_length: self.certificates.len(),
            fingerprint: tls.fingerprint.to_string(),
        };
        Ok(Loaded { tls, view, own })
    }
}

impl Loaded {
    /// Whether the certificate is valid for a DNS name or an address, or has the same wildcard.
    pub(crate) fn covers(&self, name: &str) -> bool {
        let parsed = ParsedCertificate::try_from(&self.own)
            .ok()
            .zip(ServerName::try_from(name).ok());
        parsed.is_some_and(|(own, name)| rustls::client::verify_server_name(&own, &name).is_ok())
            || self.view.names.iter().any(|own| own == name)
    }
}
