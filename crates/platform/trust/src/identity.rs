//! Who this host is: by its own key, and by what clusters have certified.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::RwLock;
use rcgen::{KeyPair, PublicKeyData};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SigningKey};
use serde::{Deserialize, Serialize};

use crate::authority::{bearer, certified, check_name, host_params};
use crate::error::TrustError;
use crate::fingerprint::Fingerprint;
use crate::{limits, tls};

/// What makes a host a member of a cluster, as node, witness or SAN. Nothing in it is secret.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Membership {
    /// The cluster, as its [`Authority`](crate::Authority) names it.
    pub cluster: String,
    /// The authority's certificate (DER).
    #[serde(with = "text")]
    pub authority: Vec<u8>,
    /// The host's certificate by that authority (DER).
    #[serde(with = "text")]
    pub certificate: Vec<u8>,
}

/// Bytes as base64.
mod text {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{BASE64, Engine};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(from)?;
        BASE64.decode(text).map_err(D::Error::custom)
    }
}

/// A membership that was looked at.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) membership: Membership,
    /// What is asked for by who wants to reach this member.
    server_name: String,
    shown: Arc<CertifiedKey>,
}

/// Memberships by cluster.
pub(crate) type Members = BTreeMap<String, Member>;

/// What every connection of this host is judged by.
pub(crate) struct Identity {
    pub(crate) host: Fingerprint,
    pub(crate) public_key: Vec<u8>,
    /// What signatures of others are looked at with.
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    /// The key with this host's own certificate.
    pub(crate) own: Arc<CertifiedKey>,
    /// No lock is held here but for a moment.
    pub(crate) members: RwLock<Members>,
}

impl Identity {
    pub(crate) fn new(key: KeyPair, provider: &CryptoProvider) -> Result<Self, TrustError> {
        let public_key = key.subject_public_key_info();
        let host = Fingerprint::of(&public_key);
        let certificate = host_params(host).self_signed(&key)?;
        let key = provider.key_provider.load_private_key(key.into())?;
        Ok(Self {
            host,
            public_key,
            algorithms: provider.signature_verification_algorithms,
            own: shown(certificate.into(), key),
            members: RwLock::default(),
        })
    }

    /// Looks at a membership.
    pub(crate) fn member(&self, membership: Membership) -> Result<Member, TrustError> {
        check_name(&membership.cluster)?;
        let certificate = CertificateDer::from(membership.certificate.clone());
        let right = membership.authority.len() <= limits::CERTIFICATE_BYTES_MAX
            && membership.certificate.len() <= limits::CERTIFICATE_BYTES_MAX
            && bearer(&certificate) == Some(self.host)
            && certified(&certificate, &membership.authority);
        if !right {
            let cluster = membership.cluster;
            return Err(TrustError::Certificate { cluster });
        }
        // Or anybody who may join something here could take another cluster's place.
        let known = self.authority(&membership.cluster);
        if known.is_some_and(|known| known != membership.authority) {
            let cluster = membership.cluster;
            return Err(TrustError::OtherAuthority { cluster });
        }
        Ok(Member {
            server_name: tls::member_name(&membership.cluster),
            shown: shown(certificate, Arc::clone(&self.own.key)),
            membership,
        })
    }

    /// What this host shows in a cluster.
    pub(crate) fn shown_in(&self, cluster: &str) -> Option<Arc<CertifiedKey>> {
        let members = self.members.read();
        Some(Arc::clone(&members.get(cluster)?.shown))
    }

    /// What this host shows to who asks for a name.
    pub(crate) fn shown_as(&self, server_name: Option<&str>) -> Arc<CertifiedKey> {
        let members = self.members.read();
        let asked = asked(&members, server_name);
        Arc::clone(asked.map_or(&self.own, |member| &member.shown))
    }

    /// The membership that is meant by who asks for a name.
    pub(crate) fn meant(&self, server_name: Option<&str>) -> Option<Membership> {
        let members = self.members.read();
        Some(asked(&members, server_name)?.membership.clone())
    }

    /// The certificate of a cluster's authority.
    pub(crate) fn authority(&self, cluster: &str) -> Option<Vec<u8>> {
        let members = self.members.read();
        Some(members.get(cluster)?.membership.authority.clone())
    }
}

fn asked<'a>(members: &'a Members, server_name: Option<&str>) -> Option<&'a Member> {
    let name = server_name?;
    members.values().find(|member| member.server_name == name)
}

fn shown(certificate: CertificateDer<'static>, key: Arc<dyn SigningKey>) -> Arc<CertifiedKey> {
    Arc::new(CertifiedKey::new(vec![certificate], key))
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("host", &self.host)
            .field("clusters", &self.members.read().keys())
            .finish_non_exhaustive()
    }
}
