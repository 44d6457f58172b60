//! Certificates, and who gives them: a cluster's authority for its members.
//!
//! All keys are P-256: every client knows them, browsers included. Certificates are valid for ever. A
//! host whose clock was lost with its battery has to find back into its cluster, so no date may keep it
//! out; who is no member any more is refused by its fingerprint.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::error::TrustError;
use crate::fingerprint::Fingerprint;
use crate::limits;

/// A day on which every certificate of ours is valid, in place of what the clock says.
const ANY_DAY: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1 << 30));

/// The name that the certificates of voters have. It is in a domain that no public name server has.
const VOTER: &str = "voter.sanctum.internal";

/// What a host is in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Office {
    /// It has a say: a node, or the witness.
    Voter,
    /// It serves disks.
    San,
}

/// Says which hosts belong to a cluster. Only nodes have it.
#[derive(Debug)]
pub struct Authority {
    cluster: String,
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl Authority {
    /// A new one. The name stays that of the cluster's certificates for good, so it should be one that
    /// does not change when somebody renames the cluster.
    ///
    /// # Errors
    /// [`TrustError::ClusterName`], [`TrustError::Crypto`]
    pub fn create(cluster: &str) -> Result<Self, TrustError> {
        check_name(cluster)?;
        let key = new_key()?;
        let certificate = authority_params(cluster).self_signed(&key)?.into();
        Ok(Self::with(cluster, key, certificate))
    }

    /// One that was written down.
    pub(crate) fn restore(
        cluster: &str,
        key: &[u8],
        certificate: &[u8],
    ) -> Result<Self, TrustError> {
        check_name(cluster)?;
        let key = PrivatePkcs8KeyDer::from(key);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateDer::from(certificate.to_vec());
        Ok(Self::with(cluster, key, certificate))
    }

    fn with(cluster: &str, key: KeyPair, certificate: CertificateDer<'static>) -> Self {
        Self {
            cluster: cluster.to_owned(),
            issuer: Issuer::new(authority_params(cluster), key),
            certificate,
        }
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Its own certificate (DER), by which members know each other.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Its key (PKCS #8).
    pub(crate) fn key(&self) -> &[u8] {
        self.issuer.key().serialized_der()
    }

    /// Makes a member's certificate (DER) for its public key (SubjectPublicKeyInfo, DER). That the
    /// member has the private one is proven by each connection. The certificate says what for: a member that
    /// does not know another one yet must not take a mere SAN for a voter.
    ///
    /// # Errors
    /// [`TrustError::PublicKey`], [`TrustError::Crypto`]
    pub fn certify(&self, public_key: &[u8], as_a: Office) -> Result<Vec<u8>, TrustError> {
        let point = public_key.last_chunk().ok_or(TrustError::PublicKey)?;
        let key = HostKey(point);
        if key.subject_public_key_info() != public_key {
            return Err(TrustError::PublicKey);
        }
        let mut params = host_params(Fingerprint::of(public_key));
        if as_a == Office::Voter {
            let name = SanType::DnsName(VOTER.try_into()?);
            params.subject_alt_names.push(name);
        }
        Ok(params.signed_by(&key, &self.issuer)?.der().to_vec())
    }
}

/// The point that a P-256 key is, uncompressed.
struct HostKey<'a>(&'a [u8; 65]);

impl PublicKeyData for HostKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A new key for a host or an authority.
pub(crate) fn new_key() -> Result<KeyPair, TrustError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

pub(crate) fn check_name(cluster: &str) -> Result<(), TrustError> {
    let right = (1..=limits::CLUSTER_NAME_BYTES).contains(&cluster.len())
        && !cluster.chars().any(char::is_control);
    if right {
        Ok(())
    } else {
        Err(TrustError::ClusterName)
    }
}

/// What an authority says of itself. Certificates name their issuer by this subject, so it has to stay
/// as it is for clusters that were founded by earlier releases.
fn authority_params(cluster: &str) -> CertificateParams {
    let mut params = params(cluster);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// What the certificates of a host say, its own and those of its clusters.
pub(crate) fn host_params(host: Fingerprint) -> CertificateParams {
    let mut params = params(&host.to_string());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    params
}

/// The host whose key a certificate is for, whoever has made it.
pub(crate) fn bearer(certificate: &CertificateDer<'_>) -> Option<Fingerprint> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    Some(Fingerprint::of(&certificate.subject_public_key_info()))
}

/// Whether an authority has made a host's certificate.
pub(crate) fn certified(certificate: &CertificateDer<'_>, authority: &[u8]) -> bool {
    let authority = CertificateDer::from(authority);
    let Ok(anchor) = anchor_from_trusted_cert(&authority) else {
        return false;
    };
    let Ok(certificate) = EndEntityCert::try_from(certificate) else {
        return false;
    };
    certificate
        .verify_for_usage(
            &[webpki::aws_lc_rs::ECDSA_P256_SHA256],
            &[anchor],
            &[],
            ANY_DAY,
            KeyUsage::client_auth(),
            None,
            None,
        )
        .is_ok()
}

/// What the authority that made a certificate has made its bearer.
pub(crate) fn office(certificate: &CertificateDer<'_>) -> Office {
    let voter = ServerName::try_from(VOTER);
    let certificate = EndEntityCert::try_from(certificate);
    match (certificate, voter) {
        (Ok(certificate), Ok(voter))
            if certificate.verify_is_valid_for_subject_name(&voter).is_ok() =>
        {
            Office::Voter
        }
        _ => Office::San,
    }
}
