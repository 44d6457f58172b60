//! What is published under one path, and who may ask for it.

use std::ffi::OsStr;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::constant_time;
use headers::authorization::Basic;
use headers::{Authorization, HeaderMap, HeaderMapExt as _};
use hyper::header::{self, HeaderValue};
use hyper::{StatusCode, Uri};
use ipnet::IpNet;
use peerdist::{Algorithm, Digest};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use wildmatch::WildMatch;

use super::acl::Acls;
use super::proxied::Remote;
use super::tree::Tree;
use crate::config::{Content, Hashed};
use crate::limits;
use crate::service::SecretOf;
use crate::status::Trouble;
use crate::web::{Answer, Caller, text};

/// What cannot stand in an address as it is.
const ADDRESS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'%')
    .add(b'?')
    .add(b'#')
    .add(b'"')
    .add(b'<')
    .add(b'>');

/// How paths are matched, and which of them have hashes.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    hashed: Hashed,
    tagged: Vec<WildMatch>,
    ignore_case: bool,
}

impl Policy {
    /// Returns the path on disk that a requested path stands for.
    pub(crate) async fn spelling(&self, tree: &Tree, path: PathBuf) -> io::Result<PathBuf> {
        match self.ignore_case {
            true => tree.spelling(path).await,
            false => Ok(path),
        }
    }

    /// Whether there are hashes of what lies at a path below the content's own.
    pub(crate) fn hashes(&self, path: &OsStr) -> bool {
        match self.hashed {
            Hashed::All => true,
            Hashed::None => false,
            Hashed::Tagged => {
                let path = path.to_string_lossy();
                self.tagged.iter().any(|pattern| pattern.matches(&path))
            }
        }
    }
}

/// Where it comes from.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Directory(Tree),
    Server(Arc<Remote>),
}

/// A part of what is published.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    /// Its path, name by name.
    names: Vec<String>,
    pub(crate) source: Source,
    pub(crate) policy: Policy,
    networks: Vec<IpNet>,
    /// Of user and secret, both hashed: so all are of one length.
    accounts: Option<Vec<(Digest, Digest)>>,
    /// Its share requires encryption, so plain HTTP is refused.
    encrypt: bool,
}

impl Site {
    /// A content of the settings. Secrets that are missing let nobody in.
    pub(crate) fn new(
        content: &Content,
        secret_of: SecretOf<'_>,
        troubles: &mut Vec<Trouble>,
    ) -> Option<Self> {
        let mut trouble = |cause: String, next_step: &str| {
            troubles.push(Trouble {
                what: format!("content {} is misconfigured", content.path),
                cause,
                next_step: next_step.to_owned(),
            });
        };
        // A share has no guests, so its content is never anonymous.
        let authenticated = !content.accounts.is_empty() || content.share.is_some();
        let acls = Acls {
            ignored: content.ignore_acls,
            authenticated,
        };
        let source = match (&content.directory, &content.origin) {
            (Some(directory), None) => Source::Directory(Tree::new(directory).with_acls(acls)),
            (None, Some(origin)) => match origin.parse::<Uri>() {
                Ok(uri) if uri.scheme().is_some() && uri.query().is_none() => {
                    let here = content.path.trim_end_matches('/');
                    let here = utf8_percent_encode(here, ADDRESS).to_string();
                    Source::Server(Arc::new(Remote::new(&uri, here)))
                }
                _ => {
                    let cause = format!("invalid origin URL {origin}");
                    trouble(cause, "use a URL such as http://files.example");
                    return None;
                }
            },
            _ => {
                let cause = "it must have exactly one source".to_owned();
                trouble(cause, "set either `directory` or `origin`");
                return None;
            }
        };
        let hashed = |text: &str| Algorithm::Sha256.hash(text.as_bytes());
        let accounts = content.accounts.iter().filter_map(|account| {
            let secret = secret_of(&account.secret);
            if secret.is_none() {
                let cause = format!("secret {} is not in the secrets store, so its account cannot sign in", account.secret);
                trouble(cause, "remove the content and add it again with `sanctum branch content add --user NAME`");
            }
            Some((hashed(&account.user.to_ascii_lowercase()), hashed(&secret?)))
        });
        let accounts: Vec<_> = accounts.collect();
        let names = content.path.split('/').filter(|name| !name.is_empty());
        Some(Self {
            names: names.map(str::to_owned).collect(),
            source,
            policy: Policy {
                ignore_case: content.ignore_case,
                hashed: content.hashes,
                tagged: content
                    .tagged
                    .iter()
                    .map(|tag| WildMatch::new(tag))
                    .collect(),
            },
            networks: content.networks.clone(),
            accounts: authenticated.then_some(accounts),
            encrypt: content.share.as_ref().is_some_and(|share| share.encrypt),
        })
    }

    /// How deep it lies: the deepest that fits answers.
    pub(crate) fn depth(&self) -> usize {
        self.names.len()
    }

    /// Its path.
    pub(crate) fn path(&self) -> String {
        format!("/{}", self.names.join("/"))
    }

    /// What follows this content's path in an address that lies there.
    pub(crate) fn rest<'a>(&self, path: &'a str) -> Option<&'a str> {
        let mut rest = path;
        for name in &self.names {
            let after = rest.strip_prefix('/')?;
            let first = after.split('/').next().unwrap_or_default();
            let asked = percent_decode_str(first).decode_utf8_lossy();
            if asked != *name && !(self.policy.ignore_case && asked.eq_ignore_ascii_case(name)) {
                return None;
            }
            rest = after.get(first.len()..)?;
        }
        Some(rest)
    }

    /// Whether a server that is less exact than this one could find a path in this content, which is for some only: one
    /// that has names in small and capital letters alike, or leaves out what says nothing.
    pub(crate) fn could_mean(&self, path: &str) -> bool {
        let path = percent_decode_str(path).decode_utf8_lossy().to_lowercase();
        let names = path
            .split(['/', '\\'])
            .filter_map(|name| name.split(';').next())
            .filter(|name| !matches!(*name, "" | "."));
        let own = self.names.iter().map(|name| name.to_lowercase());
        !self.networks.is_empty() && names.take(self.names.len()).eq(own)
    }

    /// Whether it is for some people only.
    pub(crate) fn is_guarded(&self) -> bool {
        !self.networks.is_empty() || self.accounts.is_some()
    }

    /// Whether `address` is in an allowed network.
    pub(crate) fn admits_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.is_empty()
            || self
                .networks
                .iter()
                .any(|network| network.contains(&address))
    }

    /// Checks the network, encryption and account of an HTTP request. The error is the response that refuses it.
    pub(crate) async fn admits(&self, caller: &Caller, headers: &HeaderMap) -> Result<(), Answer> {
        if !self.admits_address(caller.address.ip()) {
            let answer = text(
                StatusCode::FORBIDDEN,
                "access denied: your network is not allowed to access this content",
            );
            return Err(answer);
        }
        if self.encrypt && !caller.secure {
            let refusal = "access denied: this content requires encryption; use HTTPS or SMB 3";
            return Err(text(StatusCode::FORBIDDEN, refusal));
        }
        // A server judges for itself.
        let (Some(accounts), Source::Directory(_)) = (&self.accounts, &self.source) else {
            return Ok(());
        };
        let told = headers.typed_get::<Authorization<Basic>>();
        if let Some(told) = &told {
            if is_one(accounts, told.username(), told.password()) {
                return Ok(());
            }
            // Whoever tries many needs long.
            tokio::time::sleep(limits::REFUSAL_TIME).await;
        }
        let mut answer = text(
            StatusCode::UNAUTHORIZED,
            "authentication required: send a valid user name and password",
        );
        let how = HeaderValue::from_static("Basic realm=\"content\", charset=\"UTF-8\"");
        answer.headers_mut().insert(header::WWW_AUTHENTICATE, how);
        Err(answer)
    }
}

/// Looks at all accounts, whatever is found: the time tells nothing.
fn is_one(accounts: &[(Digest, Digest)], user: &str, secret: &str) -> bool {
    let [user, secret] =
        [&user.to_ascii_lowercase(), secret].map(|text| Algorithm::Sha256.hash(text.as_bytes()));
    let same = |one: &Digest, other: &Digest| {
        constant_time::verify_slices_are_equal(one.as_slice(), other.as_slice()).is_ok()
    };
    accounts.iter().fold(false, |found, (name, own)| {
        found | (same(name, &user) & same(own, &secret))
    })
}
