//! The operations of the API.

use api::operations::table::certificate::{
    AcmeSettings, AcmeView, CertificateFiles, CertificateNames, SigningRequest, SiteCertificate,
};
use api::task::{ObjectType, Task, TaskKind};
use api::{Problem, Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use changes::By;
use jiff::Timestamp;
use rcgen::{
    CertificateParams, CertificateSigningRequest, DistinguishedName, DnType, KeyPair,
    SignatureAlgorithm,
};
use rustls::pki_types::ServerName;
use tasks::Running;

use crate::chain::{Chain, decode_key, encode_key};
use crate::files::Contents;
use crate::store::{self, Acme, Stored};
use crate::{Certificates, SUBJECT, acme, limits};

impl Certificates {
    /// The certificate, without keys.
    #[boxed::future]
    pub async fn view(&self) -> Result<SiteCertificate> {
        let stored = self.refresh().await?;
        Ok(SiteCertificate {
            installed: self.loaded().map(|it| it.view.clone()),
            acme: stored.acme.map(|acme| AcmeView {
                directory: acme.directory,
                names: acme.names,
                http_port: acme.http_port,
            }),
            renewal_error: stored.failure,
            request_open: stored.request_key.is_some(),
            site_name: self.site_name(),
        })
    }

    fn site_name(&self) -> Option<String> {
        let dns = self
            .ops
            .cluster()
            .node()?
            .member()
            .voter()
            .look(|state| state.settings.dns.clone());
        Some(dns?.name.trim_end_matches('.').to_ascii_lowercase())
    }

    /// Refuses a certificate that has no name in common with the site or the current one.
    fn check_names(&self, names: &[String], covers: impl Fn(&str) -> bool) -> Result<()> {
        let current = self.loaded();
        let mut expected = current
            .as_ref()
            .map(|it| it.view.names.clone())
            .unwrap_or_default();
        expected.extend(self.site_name().filter(|name| !expected.contains(name)));
        if expected.is_empty()
            || expected.iter().any(|name| covers(name))
            || current.is_some_and(|it| names.iter().any(|name| it.covers(name)))
        {
            return Ok(());
        }
        Err(problem!(
            Refused,
            "the certificate is for {}, not for {}",
            names.join(", "),
            expected.join(" or ")
        )
        .next("check the names, or install it anyway with --force"))
    }

    /// Installs uploaded files, and ends the renewal by ACME.
    #[boxed::future]
    pub async fn import(&self, by: &By, upload: CertificateFiles) -> Result<SiteCertificate> {
        let (stored, force) = (self.refresh().await?, upload.force);
        let chain = tasks::blocking(move || assemble(&upload, &stored)).await??;
        let new = chain.load()?;
        let has = new.view.names.join(", ");
        if !force {
            self.check_names(&new.view.names, |name| new.covers(name))?;
        }
        let installed = store::edit(&self.ops, |stored| {
            let request_key = stored.request_key.take().filter(|key| *key != chain.key);
            *stored = Stored {
                chain: Some(chain.clone()),
                request_key,
                ..Stored::default()
            };
            Ok(())
        });
        installed.await?;
        self.ops.record(
            by,
            "certificate-changed",
            SUBJECT,
            format!("installed a certificate for {has}"),
        );
        self.view().await
    }

    /// Makes a signing request. Its key is kept until a certificate for it is imported, so earlier requests stay valid.
    #[boxed::future]
    pub async fn request(&self, by: &By, wanted: CertificateNames) -> Result<SigningRequest> {
        let names = clean_names(&wanted.names, self.site_name(), true)?;
        // The Web Server template of Active Directory accepts only RSA.
        let new = tasks::blocking(|| new_key(&rcgen::PKCS_RSA_SHA256)).await??;
        let key = parking_lot::Mutex::new(new.clone());
        let stored = store::edit(&self.ops, |stored| {
            key.lock()
                .clone_from(stored.request_key.get_or_insert_with(|| new.clone()));
            Ok(())
        });
        stored.await?;
        let pem = signing_request(&names, &key.into_inner())?
            .pem()
            .map_err(|error| tasks::internal(&error))?;
        self.ops.record(
            by,
            "certificate-requested",
            SUBJECT,
            format!("made a signing request for {}", names.join(", ")),
        );
        Ok(SigningRequest { pem, names })
    }

    /// Removes the certificate, the ACME account and the key of a signing request.
    #[boxed::future]
    pub async fn delete(&self, by: &By) -> Result<SiteCertificate> {
        store::clear(&self.ops).await?;
        self.ops.record(
            by,
            "certificate-changed",
            SUBJECT,
            "deleted the certificate".to_owned(),
        );
        self.view().await
    }

    /// Orders a certificate with a new account, which renews it from then on. A failure changes nothing.
    pub fn use_acme(&self, by: &By, settings: AcmeSettings) -> Result<Task> {
        if !settings.agree_to_terms {
            return Err(problem!(
                InvalidRequest,
                "the ACME server's terms of service were not accepted"
            )
            .next("read them on the certificate authority's website, then add --agree-to-terms"));
        }
        let names = clean_names(&settings.names, self.site_name(), false)?;
        if !settings.force {
            self.check_names(&names, |name| names.iter().any(|it| it == name))?;
        }
        let this = self.clone();
        self.start(by, "order the certificate by ACME", async move {
            let acme = acme::register(&settings, names).await?;
            let end = Timestamp::now() + limits::LISTEN_TIME + limits::ORDER_TIME_MAX;
            let is_ours = |stored: &Stored| {
                stored
                    .trial
                    .as_ref()
                    .is_some_and(|(trial, _)| *trial == acme)
            };
            let announced = store::edit(&this.ops, |stored| {
                stored.trial = Some((acme.clone(), end));
                Ok(())
            });
            announced.await?;
            this.refresh().await?;
            tokio::time::sleep(limits::LISTEN_TIME).await;
            let ordered = order(&acme, &new_key(&rcgen::PKCS_ECDSA_P256_SHA256)?).await;
            let ended = store::edit(&this.ops, |stored| {
                is_ours(stored).then_some(()).ok_or_else(replaced)?;
                stored.trial = None;
                if let Ok(chain) = &ordered {
                    (stored.chain, stored.acme, stored.failure) =
                        (Some(chain.clone()), Some(acme.clone()), None);
                }
                Ok(())
            });
            let ended = ended.await;
            ordered.and(ended)
        })
    }

    /// Renews the certificate now. It keeps its key, which clients may have pinned.
    pub fn renew(&self, by: &By) -> Result<Task> {
        let this = self.clone();
        self.start(by, "renew the certificate by ACME", async move {
            let stored = this.refresh().await?;
            let (acme, old) = stored.acme.zip(stored.chain).ok_or_else(|| {
                problem!(Refused, "the certificate is not from an ACME server")
                    .next("use `sanctum certificate import` or `sanctum certificate acme`")
            })?;
            let ordered = order(&acme, &old.key).await;
            let ended = store::edit(&this.ops, |stored| {
                (stored.acme.as_ref() == Some(&acme))
                    .then_some(())
                    .ok_or_else(replaced)?;
                stored.failure = ordered.as_ref().err().map(|problem| problem.what.clone());
                stored.chain = ordered.clone().ok().or_else(|| stored.chain.take());
                Ok(())
            });
            let ended = ended.await;
            ordered.and(ended)
        })
    }

    fn start(
        &self,
        by: &By,
        what: &str,
        work: impl Future<Output = Result<()>> + Send + 'static,
    ) -> Result<Task> {
        let busy =
            |_| problem!(InUse, "a certificate is being ordered").next("wait for that task to end");
        let turn = std::sync::Arc::clone(&self.ordering)
            .try_lock_owned()
            .map_err(busy)?;
        let host = ObjectType::Host.named(&self.ops.current()?.document.service.name);
        let (task, this, by) = (
            by.task(TaskKind::Change, [host], what.to_owned()),
            self.clone(),
            by.clone(),
        );
        let work = Box::pin(work);
        self.ops.tasks().spawn(task, |running: Running| async move {
            let (_turn, result) = (turn, work.await);
            let view = this.view().await;
            result?;
            if let Some(new) = view?.installed {
                let done = format!(
                    "installed a certificate for {}, valid until {}",
                    new.names.join(", "),
                    new.not_after
                );
                running.conclude(&done);
                this.ops.record(&by, "certificate-changed", SUBJECT, done);
            }
            Ok(())
        })
    }
}

fn replaced() -> Problem {
    problem!(Refused, "the certificate was changed during the order")
        .next("check `sanctum certificate show`")
}

/// Without a key in the files, uses that of the signing request or of the current certificate.
pub(crate) fn assemble(upload: &CertificateFiles, stored: &Stored) -> Result<Chain> {
    let mut contents = Contents::default();
    for (index, file) in upload.files.iter().enumerate() {
        let bytes = BASE64.decode(file.expose().split_whitespace().collect::<String>());
        let bytes = bytes.map_err(|_| {
            problem!(InvalidRequest, "the content is not in Base64")
                .next("encode each file in Base64")
        });
        let added = bytes.and_then(|bytes| {
            contents.add(&bytes, upload.password.as_ref().map_or("", Secret::expose))
        });
        added.map_err(|mut problem| {
            if upload.files.len() > 1 {
                problem.what = format!("file {}: {}", index + 1, problem.what);
            }
            problem
        })?;
    }
    if contents.keys.is_empty() {
        let keys = stored
            .request_key
            .iter()
            .chain(stored.chain.iter().map(|it| &it.key));
        contents.keys = keys.map(decode_key).collect::<Result<_>>()?;
    }
    Chain::assemble(&contents, stored.chain.as_ref(), Timestamp::now())
}

async fn order(acme: &Acme, key: &Secret) -> Result<Chain> {
    let request = signing_request(&acme.names, key)?;
    let mut contents = Contents {
        keys: vec![decode_key(key)?],
        ..Contents::default()
    };
    contents.add(acme::order(acme, request.der()).await?.as_bytes(), "")?;
    Chain::assemble(&contents, None, Timestamp::now())
}

fn new_key(algorithm: &'static SignatureAlgorithm) -> Result<Secret> {
    let key = KeyPair::generate_for(algorithm).map_err(|error| tasks::internal(&error))?;
    Ok(encode_key(key.serialized_der()))
}

fn signing_request(names: &[String], key: &Secret) -> Result<CertificateSigningRequest> {
    let key = decode_key(key)?;
    let made = CertificateParams::new(names).and_then(|mut params| {
        params.distinguished_name = DistinguishedName::new();
        // A common name has at most 64 characters, and ACME servers refuse an address there.
        if let Some(name) = names
            .iter()
            .find(|it| it.len() <= 64 && it.parse::<std::net::IpAddr>().is_err())
        {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        params.serialize_request(&KeyPair::try_from(&key)?)
    });
    made.map_err(|error| tasks::internal(&error))
}

pub(crate) fn clean_names(
    given: &[String],
    default: Option<String>,
    allow_wildcard: bool,
) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for name in given.iter().flat_map(|it| it.split([',', ';', ' ', '\n'])) {
        let name = user_text::trim(name)
            .trim_end_matches('.')
            .to_ascii_lowercase();
        if name.is_empty() || names.contains(&name) {
            continue;
        }
        if ServerName::try_from(
            name.strip_prefix("*.")
                .filter(|_| allow_wildcard)
                .unwrap_or(&name),
        )
        .is_err()
        {
            return Err(problem!(InvalidRequest, "{name:?} is not a DNS name or an IP address")
                .next("give a name such as site.example.com, without https:// or a port; ACME allows no wildcard"));
        }
        if names.len() == limits::NAMES_MAX {
            return Err(problem!(
                InvalidRequest,
                "a certificate can have at most {} names",
                limits::NAMES_MAX
            )
            .next("give fewer names"));
        }
        names.push(name);
    }
    let missing = || {
        problem!(InvalidRequest, "the certificate needs a name")
            .next("give the name that users type into the browser")
    };
    if names.is_empty() {
        default.map(|name| vec![name]).ok_or_else(missing)
    } else {
        Ok(names)
    }
}
