//! This host's identity and memberships in their directory.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use zeroize::Zeroizing;

use crate::authority::new_key;
use crate::error::TrustError;
use crate::files::{self, damaged};
use crate::fingerprint::Fingerprint;
use crate::identity::{Identity, Member, Members, Membership};
use crate::people::ForPeople;
use crate::tls::{self, Caller, Expected};
use crate::{limits, people};

/// This host's identity, and the clusters that it is a member of. Cheap to clone.
///
/// One process at a time uses a directory.
#[derive(Clone)]
pub struct Trust {
    inner: Arc<Inner>,
}

struct Inner {
    identity: Arc<Identity>,
    server: Arc<ServerConfig>,
    client: ConfigBuilder<ClientConfig, WantsVerifier>,
    /// The file of the memberships; held while it is changed.
    file: Mutex<PathBuf>,
}

impl Trust {
    /// Opens a directory: the host's key is `host.key` (PKCS #8, PEM), made at the first call; its
    /// clusters are in `memberships.json`. Waits for the disk.
    ///
    /// # Errors
    /// [`TrustError::Read`], [`TrustError::Write`], [`TrustError::TooOpen`], [`TrustError::Damaged`],
    /// [`TrustError::Crypto`]
    pub fn open(directory: &Path) -> Result<Self, TrustError> {
        files::make_directory(directory)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let identity = Identity::new(host_key(&directory.join("host.key"))?, &provider)?;
        let file = directory.join("memberships.json");
        *identity.members.write() = memberships(&file, &identity)?;
        let identity = Arc::new(identity);
        let inner = Inner {
            server: Arc::new(tls::server_config(&identity, &provider)?),
            client: tls::client_builder(&provider)?,
            identity,
            file: Mutex::new(file),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// What other hosts know this one by.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.inner.identity.host
    }

    /// The public key (SubjectPublicKeyInfo, DER): what an [`Authority`](crate::Authority) certifies.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.inner.identity.public_key.clone()
    }

    /// Whether [`join`](Self::join) would take a membership; nothing is changed.
    ///
    /// # Errors
    /// [`TrustError::ClusterName`], [`TrustError::Certificate`], [`TrustError::OtherAuthority`]
    pub fn check(&self, membership: &Membership) -> Result<(), TrustError> {
        self.inner.identity.member(membership.clone()).map(drop)
    }

    /// Makes this host a member of a cluster, in place of what it was there. Connections from now on
    /// follow it, those of configurations included that were given before. Waits for the disk.
    ///
    /// # Errors
    /// As [`check`](Self::check); [`TrustError::TooManyMemberships`], [`TrustError::Write`]; it is then as before, but after an error of the disk a restart may find
    /// it done.
    pub fn join(&self, membership: Membership) -> Result<(), TrustError> {
        let member = self.inner.identity.member(membership)?;
        self.change(|members| {
            members.insert(member.membership.cluster.clone(), member);
        })
    }

    /// Forgets a cluster; fine where there is no such membership. Connections that are open stay: who
    /// has accepted them ends them. Waits for the disk.
    ///
    /// # Errors
    /// [`TrustError::Write`], as for [`join`](Self::join).
    pub fn leave(&self, cluster: &str) -> Result<(), TrustError> {
        self.change(|members| {
            members.remove(cluster);
        })
    }

    /// The sum of what this host shows in a cluster.
    #[must_use]
    pub fn certificate(&self, cluster: &str) -> Option<Fingerprint> {
        let members = self.inner.identity.members.read();
        Some(Fingerprint::of(
            &members.get(cluster)?.membership.certificate,
        ))
    }

    /// The clusters that this host is a member of, sorted.
    #[must_use]
    pub fn memberships(&self) -> Vec<String> {
        self.inner.identity.members.read().keys().cloned().collect()
    }

    /// How connections of others are taken: TLS 1.3, by the certificate that they ask for (SNI). It
    /// takes also who shows no certificate, or any: ask [`caller`](Self::caller) after the handshake.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.inner.server)
    }

    /// Who is at the other end of a connection that was taken by [`server_config`](Self::server_config),
    /// from the name (SNI) that was asked for and the certificates that were shown there.
    #[must_use]
    pub fn caller(&self, sni: Option<&str>, certificates: &[CertificateDer<'_>]) -> Caller {
        tls::caller(&self.inner.identity, sni, certificates)
    }

    /// How to connect to a host: TLS 1.3; to nobody else, and as a member of the same cluster, or as
    /// this host itself. To be used with the name that [`server_name`](Self::server_name) says.
    #[must_use]
    pub fn client_config(&self, expected: &Expected) -> Arc<ClientConfig> {
        let builder = self.inner.client.clone();
        Arc::new(tls::client_config(builder, &self.inner.identity, expected))
    }

    /// The name (SNI) that an expected host is asked for by. It is no name of the DNS.
    #[must_use]
    pub fn server_name(&self, expected: &Expected) -> String {
        tls::server_name(expected)
    }

    /// How connections of people and programs are taken: TLS 1.2 or 1.3, with a certificate for this host's key under
    /// the names that people call it by. Waits for the disk.
    ///
    /// # Errors
    /// [`TrustError::Read`], [`TrustError::Write`], [`TrustError::TooOpen`], [`TrustError::Damaged`],
    /// [`TrustError::Crypto`]: also where a name is none.
    pub fn server_for_people(&self, names: &[String]) -> Result<ForPeople, TrustError> {
        let file = self.inner.file.lock();
        let directory = file.parent().unwrap_or(&file);
        let certificate = people::certificate(directory, names)?;
        Ok(ForPeople {
            config: people::server(people::certified(certificate, &self.inner.identity.own))?,
            fingerprint: self.fingerprint(),
        })
    }

    /// Changes the memberships on the disk, then those in force.
    fn change(&self, change: impl FnOnce(&mut Members)) -> Result<(), TrustError> {
        let file = self.inner.file.lock();
        let mut members = self.inner.identity.members.read().clone();
        change(&mut members);
        if members.len() > limits::MEMBERSHIPS_MAX {
            return Err(TrustError::TooManyMemberships);
        }
        let list: Vec<&Membership> = members.values().map(|member| &member.membership).collect();
        let text = serde_json::to_vec_pretty(&list).map_err(|error| TrustError::Write {
            path: file.clone(),
            source: error.into(),
        })?;
        files::write(&file, &text)?;
        *self.inner.identity.members.write() = members;
        Ok(())
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.identity.fmt(f)
    }
}

/// Reads the host's key, or makes it.
pub(crate) fn host_key(path: &Path) -> Result<KeyPair, TrustError> {
    match files::read(path) {
        Ok(text) => {
            let text = std::str::from_utf8(&text).map_err(|error| damaged(path, &error))?;
            KeyPair::from_pkcs8_pem_and_sign_algo(text, &PKCS_ECDSA_P256_SHA256)
                .map_err(|error| damaged(path, &error))
        }
        Err(error) if error.is_absence() => {
            let key = new_key()?;
            let text = Zeroizing::new(key.serialize_pem());
            files::write(path, text.as_bytes())?;
            Ok(key)
        }
        Err(error) => Err(error),
    }
}

/// Reads the memberships; none where there is no file.
fn memberships(path: &Path, identity: &Identity) -> Result<Members, TrustError> {
    let text = match files::read(path) {
        Err(error) if error.is_absence() => return Ok(Members::new()),
        text => text?,
    };
    let list: Vec<Membership> =
        serde_json::from_slice(&text).map_err(|error| damaged(path, &error))?;
    let named = |member: Member| (member.membership.cluster.clone(), member);
    let members = list
        .into_iter()
        .map(|each| identity.member(each).map(named));
    members
        .collect::<Result<_, _>>()
        .map_err(|error| damaged(path, &error))
}
