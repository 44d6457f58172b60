//! Sign-in with Active Directory and LDAP accounts: a service account finds the user, and a bind checks the password.

mod connection;
mod entry;
mod lookup;
mod settings;

use std::time::Duration;

use api::people::UserRole;
use api::sign_in::{DirectoryKind, DirectorySettings, DirectoryTested};
use api::{Code, Problem, Secret};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use self::connection::{Connection, in_time};
use crate::limits;

/// A configured directory.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Directory {
    /// The settings, with the identifier of every group.
    pub settings: DirectorySettings,
    /// Password of the service account.
    pub bind_password: Secret,
    /// The domain as in `DOMAIN\user`, in lower case.
    short_domain: String,
}

/// A directory user who has access.
#[derive(Clone, Debug)]
pub struct Person {
    /// `objectGUID` in hexadecimal digits, or `entryUUID`.
    pub id: String,
    /// `user@domain` in lower case. No local user has such a name.
    pub name: String,
    /// The highest role of `groups`.
    pub role: UserRole,
    /// The time of the last password change, as text that sorts by time. Empty if unknown.
    pub password_changed: String,
    groups: Vec<String>,
    dn: String,
}

/// The user, or the reason why the directory denies access.
pub type Verdict = Result<Person, &'static str>;

/// The one reason for a denial that says nothing about the user's access.
pub const UNREADABLE: &str =
    "the service account cannot read the user's name, identifier, status or groups";

impl Directory {
    /// Checks the settings against a server, and looks up the groups.
    #[boxed::future]
    pub async fn configure(
        settings: DirectorySettings,
        bind_password: Secret,
    ) -> Result<Self, Problem> {
        let settings = settings::checked(settings, &bind_password)?;
        let short_domain = settings
            .domain
            .split('.')
            .next()
            .unwrap_or_default()
            .to_owned();
        let draft = Self {
            settings,
            bind_password,
            short_domain,
        };
        in_time(async {
            let mut connection = Connection::open(&draft).await?;
            connection.check_base().await?;
            let mut directory = draft.clone();
            if let Some(name) = connection.netbios_name().await {
                directory.short_domain = name;
            }
            let mut groups = Vec::new();
            for mut mapping in draft.settings.groups.iter().cloned() {
                if mapping.id.is_none() {
                    mapping.id = Some(connection.group_id(&mapping.group).await?);
                }
                // The last mapping of a group replaces earlier ones, also under another spelling.
                groups.retain(|known: &api::sign_in::GroupRole| known.id != mapping.id);
                groups.push(mapping);
            }
            directory.settings.groups = groups;
            Ok(directory)
        })
        .await
    }

    /// The SID or `entryUUID` of a group.
    #[boxed::future]
    pub async fn group_id(&self, group: &str) -> Result<String, Problem> {
        in_time(async { Connection::open(self).await?.group_id(group).await }).await
    }

    /// Tests every server, and the access of a user.
    #[boxed::future]
    pub async fn test(&self, user: Option<&str>) -> Result<DirectoryTested, Problem> {
        let mut tested = DirectoryTested {
            servers: self.settings.servers.clone(),
            role: None,
            groups: Vec::new(),
        };
        in_time(async {
            for server in &self.settings.servers {
                let mut connection = Connection::to_any(self, std::slice::from_ref(server)).await?;
                connection.check_base().await?;
                let Some(user) = user else { continue };
                let person = connection.by_name(user).await?.map_err(|reason| {
                    Problem::new(Code::Refused, format!("{user} cannot sign in: {reason}"))
                        .next("check the account in the directory, and the mapped groups with `sanctum directory show`")
                })?;
                (tested.role, tested.groups) = (Some(person.role), person.groups);
            }
            Ok(tested)
        })
        .await
    }

    /// Checks a name and a password. `slots` limits the concurrent connections.
    pub(crate) async fn authenticate(
        &self,
        slots: &Semaphore,
        name: &str,
        password: &Secret,
    ) -> Result<Verdict, Problem> {
        if !settings::is_usable_password(password) {
            return Ok(Err("the password is empty or invalid"));
        }
        in_time(async {
            let _slot = slots.acquire().await;
            let mut connection = Connection::open(self).await?;
            Ok(match connection.by_name(name).await? {
                Ok(person) if connection.bind(&person.dn, password).await? => Ok(person),
                Ok(_) => Err("the password is incorrect or expired, or the account is locked"),
                denied => denied,
            })
        })
        .await
    }

    /// The current access of users, by their identifiers.
    #[boxed::future]
    pub async fn recheck(&self, ids: &[String]) -> Result<Vec<Verdict>, Problem> {
        let mut connection = in_time(Connection::open(self)).await?;
        // A service account that can no longer read the directory must not look like deleted users.
        in_time(connection.check_base()).await?;
        let mut verdicts = Vec::new();
        for id in ids {
            verdicts.push(in_time(connection.by_id(id)).await?);
        }
        Ok(verdicts)
    }

    /// The time between two calls of [`recheck`](Self::recheck).
    pub fn recheck_interval(&self) -> Duration {
        self.settings
            .recheck_seconds
            .map_or(limits::RECHECK_DEFAULT, Duration::from_secs)
    }

    /// A typed name in lower case, without this directory's domain.
    pub(crate) fn bare_name(&self, typed: &str) -> String {
        let typed = typed.trim().to_lowercase();
        let split = typed
            .split_once('\\')
            .or_else(|| typed.rsplit_once('@').map(|(name, domain)| (domain, name)));
        match split {
            Some((domain, name))
                if domain == self.settings.domain || domain == self.short_domain =>
            {
                name.to_owned()
            }
            _ => typed,
        }
    }

    fn is_active_directory(&self) -> bool {
        self.settings.kind == DirectoryKind::ActiveDirectory
    }

    fn base_dn(&self) -> String {
        let derived = || format!("dc={}", self.settings.domain.replace('.', ",dc="));
        self.settings.base_dn.clone().unwrap_or_else(derived)
    }

    fn user_attribute(&self) -> &str {
        let default = if self.is_active_directory() {
            "sAMAccountName"
        } else {
            "uid"
        };
        self.settings.user_attribute.as_deref().unwrap_or(default)
    }
}
