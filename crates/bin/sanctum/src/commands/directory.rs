//! `sanctum directory`: sign-in with Active Directory or LDAP accounts.

use std::path::PathBuf;

use api::sign_in::{DirectoryChange, DirectoryKind, DirectorySettings, DirectoryTest, GroupRole};
use api::{Code, Problem, Secret, problem};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::user::{Role, word};
use crate::commands::{listed, nothing_done};
use crate::failure::Failure;
use crate::{input, prompt};

const NOT_CONFIGURED: &str = "no directory is configured";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the directory settings and the mapped groups
    #[command(after_help = "Examples:\n  sanctum directory show")]
    Show,
    /// Configure the directory; the settings are saved only if a server accepts them
    Set(Box<Set>),
    /// Give a role to the members of a group, including members of nested groups
    #[command(
        after_help = "Examples:\n  sanctum directory map storage-admins --role administrator"
    )]
    Map {
        /// Name, DN or SID of the group
        group: String,
        /// Role of the members
        #[arg(long, value_enum)]
        role: Role,
    },
    /// Remove the role of a group
    #[command(after_help = "Examples:\n  sanctum directory unmap helpdesk")]
    Unmap {
        /// The group, as `sanctum directory show` lists it
        group: String,
    },
    /// Test every server, and show a user's role or why the user cannot sign in
    #[command(after_help = "Examples:\n  sanctum directory test\n  sanctum directory test alice")]
    Test {
        /// A directory user
        user: Option<String>,
    },
    /// Delete the directory settings, and the sessions, tokens and second factors of directory users
    #[command(after_help = "Examples:\n  sanctum directory delete --yes")]
    Delete {
        #[command(flatten)]
        consent: prompt::Consent,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// Active Directory, including Samba
    #[value(alias = "ad")]
    ActiveDirectory,
    /// OpenLDAP and similar servers
    Ldap,
}

/// Arguments of `directory set`.
#[derive(Args, Debug)]
#[command(
    after_help = "Omitted options keep their values. An empty value restores the default.\n\nExamples:\n  \
    sanctum directory set --domain corp.example --server dc1.corp.example --bind-user sanctum --ca-file ca.pem\n  \
    sanctum directory set --type ldap --domain corp.example --server ldap://ldap1 --bind-user cn=sanctum,dc=corp,dc=example"
)]
pub(crate) struct Set {
    /// Type of the directory (default: active-directory)
    #[arg(long = "type", value_enum, value_name = "TYPE")]
    kind: Option<Kind>,
    /// Domain name, as in user@domain
    #[arg(long)]
    domain: Option<String>,
    /// HOST or ldaps://HOST:PORT for LDAPS, or ldap://HOST:PORT for StartTLS (repeatable, in order of preference)
    #[arg(long)]
    server: Vec<String>,
    /// Service account that reads users and groups: a DN, or an Active Directory user name
    #[arg(long, alias = "bind-dn", value_name = "ACCOUNT")]
    bind_user: Option<String>,
    /// Read the service account's password from the first line of FILE; `-` reads standard input (default: prompt)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Verify the servers with the CA certificates in this PEM file
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Verify the servers with the host's trust store (the default)
    #[arg(long, conflicts_with = "ca_file")]
    system_ca: bool,
    /// DN that contains the users and groups (default: derived from the domain)
    #[arg(long, value_name = "DN")]
    base_dn: Option<String>,
    /// Attribute with the user name (default: sAMAccountName or uid)
    #[arg(long, value_name = "ATTRIBUTE")]
    user_attribute: Option<String>,
    /// LDAP filter that users must also match
    #[arg(long, value_name = "FILTER")]
    user_filter: Option<String>,
    /// Interval between checks for disabled accounts and changed groups (default: 120)
    #[arg(long, value_name = "SECONDS")]
    recheck: Option<u64>,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Show => show(context).await,
            Self::Set(set) => set.run(context).await,
            Self::Map { group, role } => map(context, group, Some(role)).await,
            Self::Unmap { group } => map(context, group, None).await,
            Self::Test { user } => {
                let tested = context
                    .client
                    .test_directory(&DirectoryTest { user })
                    .await?;
                let mut fields = vec![("Working servers", tested.servers.join("\n"))];
                if let Some(role) = tested.role {
                    fields.push(("Role", word(role).to_owned()));
                    fields.push(("Mapped groups", tested.groups.join("\n")));
                }
                context.output.one(&tested, fields)
            }
            Self::Delete { consent } => {
                if !consent.given(
                    "Directory users will lose access.",
                    "Delete the directory settings?",
                )? {
                    return nothing_done(context);
                }
                context.client.remove_directory().await?;
                context.output.done(&(), "directory settings deleted")
            }
        }
    }
}

impl Set {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let old = context.client.directory().await?.settings;
        if old.is_none()
            && (self.domain.is_none() || self.server.is_empty() || self.bind_user.is_none())
        {
            return Err(Failure::usage(
                NOT_CONFIGURED,
                "give --domain, --server and --bind-user",
            ));
        }
        let old = old.unwrap_or_default();
        let ca_certificates = match &self.ca_file {
            Some(file) => Some(input::certificates(
                file,
                api::limits::BODY_BYTES_MAX as u64 / 2,
            )?),
            None => old.ca_certificates.filter(|_| !self.system_ca),
        };
        let file = self.password_file.as_deref();
        let password = (file.is_some() || self.bind_user.is_some())
            .then(|| prompt::secret("password of the service account", file, "--password-file"))
            .transpose()?;
        let settings = DirectorySettings {
            kind: match self.kind {
                Some(Kind::ActiveDirectory) => DirectoryKind::ActiveDirectory,
                Some(Kind::Ldap) => DirectoryKind::Ldap,
                None => old.kind,
            },
            domain: self.domain.unwrap_or(old.domain),
            servers: if self.server.is_empty() {
                old.servers
            } else {
                self.server
            },
            bind_user: self.bind_user.unwrap_or(old.bind_user),
            base_dn: self.base_dn.or(old.base_dn),
            ca_certificates,
            user_attribute: self.user_attribute.or(old.user_attribute),
            user_filter: self.user_filter.or(old.user_filter),
            recheck_seconds: self.recheck.or(old.recheck_seconds),
            groups: old.groups,
        };
        let sentence = match settings.groups.is_empty() {
            true => {
                "directory settings saved; give access to a group with `sanctum directory map GROUP --role viewer`"
            }
            false => "directory settings saved",
        };
        save(context, settings, password, sentence).await
    }
}

async fn save(
    context: &Context,
    settings: DirectorySettings,
    bind_password: Option<Secret>,
    sentence: &str,
) -> Result<(), Failure> {
    let saved = context
        .client
        .set_directory(&DirectoryChange {
            settings,
            bind_password,
        })
        .await?;
    context.output.done(&saved, sentence)
}

/// Sets or removes the role of a group.
async fn map(context: &Context, group: String, role: Option<Role>) -> Result<(), Failure> {
    let settings = context.client.directory().await?.settings;
    let mut settings = settings.ok_or_else(|| {
        Problem::new(Code::NotFound, NOT_CONFIGURED)
            .next("configure one with `sanctum directory set`")
    })?;
    let before = settings.groups.len();
    settings
        .groups
        .retain(|known| known.group.to_lowercase() != group.to_lowercase());
    let sentence = match role.map(Into::into) {
        Some(role) => {
            let sentence = format!("members of {group} now have the role {}", word(role));
            settings.groups.push(GroupRole {
                group,
                role,
                id: None,
            });
            sentence
        }
        None if settings.groups.len() < before => format!("group {group} is no longer mapped"),
        None => {
            return Err(problem!(NotFound, "group {group} is not mapped")
                .next("list the groups with `sanctum directory show`")
                .into());
        }
    };
    save(context, settings, None, &sentence).await
}

async fn show(context: &Context) -> Result<(), Failure> {
    let view = context.client.directory().await?;
    let Some(settings) = view.settings.clone() else {
        return context.output.done(&view, NOT_CONFIGURED);
    };
    let kind = match settings.kind {
        DirectoryKind::ActiveDirectory => "Active Directory",
        DirectoryKind::Ldap => "LDAP",
    };
    let trusted = settings
        .ca_certificates
        .map_or("the host's trust store", |_| "from a CA file");
    let groups: Vec<String> = settings
        .groups
        .iter()
        .map(|mapping| format!("{} ({})", mapping.group, word(mapping.role)))
        .collect();
    let fields = [
        ("Type", Some(kind.to_owned())),
        ("Domain", Some(settings.domain)),
        ("Servers", Some(settings.servers.join("\n"))),
        ("Service account", Some(settings.bind_user)),
        ("Trusted CAs", Some(trusted.to_owned())),
        ("Base DN", settings.base_dn),
        ("User attribute", settings.user_attribute),
        ("User filter", settings.user_filter),
        (
            "Recheck interval",
            settings
                .recheck_seconds
                .map(|seconds| format!("{seconds} s")),
        ),
        ("Mapped groups", Some(listed(&groups, "none"))),
    ];
    context.output.one(
        &view,
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect(),
    )
}
