//! A connection to a directory server, always over verified TLS. Referrals are ignored.

use std::sync::Arc;

use api::{Code, Problem, Secret};
use boxed::JoinSet;
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchOptions};
use rustls::ClientConfig;
use tokio::time::timeout;

use super::Directory;
use super::entry::Entry;
use crate::limits;

// Result codes of RFC 4511.
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;

/// A connection that is bound as the service account.
pub(super) struct Connection<'a> {
    pub(super) directory: &'a Directory,
    ldap: Ldap,
    /// Closes the socket when dropped.
    _driver: JoinSet<Result<(), LdapError>>,
}

fn failed(cause: impl std::fmt::Display) -> Problem {
    Problem::new(Code::Refused, format!("cannot use the directory: {cause}"))
        .next("check the server, its certificate and the service account")
}

/// Bounds the time of a directory operation.
pub(super) fn in_time<T>(
    work: impl Future<Output = Result<T, Problem>>,
) -> impl Future<Output = Result<T, Problem>> {
    let (work, limit) = (Box::pin(work), limits::DIRECTORY_TIME_MAX);
    async move {
        let done = timeout(limit, work).await;
        done.map_err(|_| failed(format!("no answer within {} s", limit.as_secs())))?
    }
}

async fn tls(directory: &Directory) -> Result<Arc<ClientConfig>, Problem> {
    let own = directory.settings.ca_certificates.clone();
    let config = tasks::blocking(move || outgoing::client(own.as_deref())).await?;
    config.map(Arc::new).map_err(failed)
}

fn describe(error: &LdapError) -> String {
    match error {
        LdapError::LdapResult { result } if result.rc == INVALID_CREDENTIALS => {
            "the name or password of the service account was refused".to_owned()
        }
        LdapError::Io { source } => outgoing::describe(source),
        _ => error.to_string(),
    }
}

impl<'a> Connection<'a> {
    pub(super) async fn open(directory: &'a Directory) -> Result<Self, Problem> {
        Self::to_any(directory, &directory.settings.servers).await
    }

    /// Connects to the first of `servers` that works.
    pub(super) async fn to_any(
        directory: &'a Directory,
        servers: &[String],
    ) -> Result<Self, Problem> {
        let (tls, limit) = (tls(directory).await?, limits::DIRECTORY_CONNECT_TIME);
        let mut causes = Vec::new();
        for server in servers {
            let cause = match timeout(
                limit,
                Box::pin(Self::connect(directory, server, Arc::clone(&tls))),
            )
            .await
            {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => describe(&error),
                Err(_) => format!("no answer within {} s", limit.as_secs()),
            };
            causes.push(format!("{server}: {cause}"));
        }
        Err(failed(causes.join("; ")))
    }

    async fn connect(
        directory: &'a Directory,
        server: &str,
        tls: Arc<ClientConfig>,
    ) -> Result<Self, LdapError> {
        // StartTLS applies to `ldap://`, and its failure ends the connection.
        let options = LdapConnSettings::new().set_config(tls).set_starttls(true);
        let (connection, mut ldap) = LdapConnAsync::with_settings(options, server).await?;
        let mut driver = JoinSet::new();
        driver.spawn(connection.drive());
        let mut account = directory.settings.bind_user.clone();
        if directory.is_active_directory() && !account.contains(['@', '\\', '=']) {
            account = format!("{account}@{}", directory.settings.domain);
        }
        ldap.simple_bind(&account, directory.bind_password.expose())
            .await?
            .success()?;
        Ok(Self {
            directory,
            ldap,
            _driver: driver,
        })
    }

    /// Whether the server accepts a user's password. Afterwards the connection is not the service account's.
    pub(super) async fn bind(&mut self, dn: &str, password: &Secret) -> Result<bool, Problem> {
        let result = self
            .ldap
            .simple_bind(dn, password.expose())
            .await
            .map_err(failed)?;
        match result.rc {
            BUSY | UNAVAILABLE => Err(failed(result)),
            code => Ok(code == 0 && !dn.is_empty()),
        }
    }

    /// Searches below the base DN.
    pub(super) async fn search(
        &mut self,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<Entry>, Problem> {
        self.search_at(
            &self.directory.base_dn(),
            Scope::Subtree,
            filter,
            attributes,
        )
        .await
    }

    /// Reads one entry.
    pub(super) async fn read(
        &mut self,
        dn: &str,
        attributes: &[&str],
    ) -> Result<Option<Entry>, Problem> {
        Ok(self
            .search_at(dn, Scope::Base, "(objectClass=*)", attributes)
            .await?
            .pop())
    }

    pub(super) async fn search_at(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<Entry>, Problem> {
        let attributes: Vec<String> = attributes.iter().map(ToString::to_string).collect();
        let options = SearchOptions::new().sizelimit(limits::USER_GROUPS_MAX.into());
        let search = self
            .ldap
            .with_search_options(options)
            .search(base, scope, filter, attributes);
        let found = Box::pin(search).await.map_err(failed)?;
        if found.1.rc == NO_SUCH_OBJECT {
            return Ok(Vec::new());
        }
        let (entries, _) = found
            .success()
            .map_err(|error| failed(format!("the search in {base:?} failed: {error}")))?;
        let entries: Option<Vec<Entry>> = entries.into_iter().map(Entry::parse).collect();
        entries.ok_or_else(|| failed("the server sent a malformed entry"))
    }

    pub(super) async fn check_base(&mut self) -> Result<(), Problem> {
        let base = self.directory.base_dn();
        match self.read(&base, &["objectClass"]).await? {
            Some(_) => Ok(()),
            None => Err(failed(format!(
                "the base DN {base} does not exist, or the service account cannot read it"
            ))
            .next("check the domain and the base DN")),
        }
    }
}
