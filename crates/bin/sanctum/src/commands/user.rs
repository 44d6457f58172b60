//! `sanctum user`: people who may use the console and the API over the network.

mod totp;

use api::Secret;
use api::people::{NewUser, UserChange, UserRole};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::{listed, yes_no};
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List users with their roles, sessions and tokens
    #[command(after_help = "Examples:\n  sanctum user list")]
    List,
    /// Create a user
    #[command(alias = "add")]
    #[command(after_help = "Examples:\n  \
        sanctum user create anna --role administrator\n  \
        sanctum user create ben --role operator --generate")]
    Create {
        /// User name
        name: String,
        /// Role of the user
        #[arg(long, value_enum)]
        role: Role,
        #[command(flatten)]
        source: Source,
    },
    /// Change a user's role, with immediate effect
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  sanctum user set ben --role viewer")]
    Set {
        /// User name
        name: String,
        /// New role
        #[arg(long, value_enum)]
        role: Role,
    },
    /// Set a user's password and end all of the user's sessions
    #[command(after_help = "Examples:\n  sanctum user set-password ben")]
    SetPassword {
        /// User name
        name: String,
        /// Read the password from the first line of standard input (default: prompt)
        #[arg(long)]
        password_stdin: bool,
    },
    /// Delete a user, with the user's sessions and personal tokens
    #[command(alias = "remove")]
    #[command(after_help = "Examples:\n  sanctum user delete ben")]
    Delete {
        /// User name
        name: String,
    },
    /// Manage two-factor authentication with one-time codes (TOTP)
    #[command(subcommand)]
    Totp(totp::Command),
    /// Keep the users and tokens that were renamed when nodes formed a cluster, and clear the warnings
    #[command(after_help = "Examples:\n  sanctum user acknowledge")]
    Acknowledge,
}

/// What somebody may do.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Role {
    /// Read-only access
    Viewer,
    /// Can also manage targets, devices and attachments, and move cluster roles
    Operator,
    /// Full access
    Administrator,
}

impl From<Role> for UserRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Viewer => Self::Viewer,
            Role::Operator => Self::Operator,
            Role::Administrator => Self::Administrator,
        }
    }
}

/// Where the password comes from. Never from the command line, which every user of the host can read.
#[derive(Args, Debug)]
pub(crate) struct Source {
    /// Read the password from the first line of standard input (default: prompt)
    #[arg(long, conflicts_with = "generate")]
    password_stdin: bool,
    /// Generate a random password and print it once
    #[arg(long)]
    generate: bool,
}

impl Source {
    /// A password; none: one is to be made up.
    fn password(&self, name: &str) -> Result<Option<Secret>, Failure> {
        match self.generate {
            true => Ok(None),
            false => typed(name, self.password_stdin).map(Some),
        }
    }
}

fn typed(name: &str, from_stdin: bool) -> Result<Secret, Failure> {
    if from_stdin {
        return prompt::secret_from_stdin();
    }
    if prompt::interactive() {
        return prompt::hidden_twice(&format!("password for {name}"));
    }
    Err(Failure::usage(
        "cannot prompt for the password: no terminal",
        "pass the password on standard input with --password-stdin",
    ))
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, &context.output);
        match self {
            Self::List => list(context).await,
            Self::Totp(command) => command.run(context).await,
            Self::Acknowledge => {
                client.acknowledge_clashes().await?;
                output.done(&(), "name clashes acknowledged")
            }
            Self::Create { name, role, source } => {
                let password = source.password(&name)?;
                let role = role.into();
                let made = client
                    .add_user(&NewUser {
                        name,
                        role,
                        password,
                    })
                    .await?;
                let shown = made.password.as_ref();
                let shown = shown
                    .map(|password| format!("; password (shown only once): {}", password.expose()));
                let sentence = format!("user {} created{}", made.name, shown.unwrap_or_default());
                output.done(&made, &sentence)
            }
            Self::Set { name, role } => {
                let to = UserChange {
                    role: Some(role.into()),
                    password: None,
                };
                client.change_user(&name, &to).await?;
                let role = UserRole::from(role).name();
                output.done(&(), &format!("user {name} is now {role}"))
            }
            Self::SetPassword {
                name,
                password_stdin,
            } => {
                let password = typed(&name, password_stdin)?;
                let to = UserChange {
                    role: None,
                    password: Some(password),
                };
                client.change_user(&name, &to).await?;
                output.done(&(), &format!("password of user {name} changed"))
            }
            Self::Delete { name } => {
                client.remove_user(&name).await?;
                // Programs go on when somebody leaves; whoever left may know their tokens.
                let tokens = client.tokens().await.unwrap_or_default();
                let made = tokens.into_iter().filter(|token| token.made_by == name);
                let made: Vec<String> = made.map(|token| token.name).collect();
                let left = match made.is_empty() {
                    true => String::new(),
                    false => format!(
                        "; the API tokens that {name} created are still valid: {}. Replace each one, then \
                         revoke it with `sanctum token delete NAME`",
                        made.join(", ")
                    ),
                };
                output.done(&made, &format!("user {name} deleted{left}"))
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let users = context.client.users().await?;
    let rows = users.iter().map(|user| {
        vec![
            user.name.clone(),
            if user.disabled {
                "none"
            } else {
                word(user.role)
            }
            .to_owned(),
            user.sessions.to_string(),
            listed(&user.tokens, "none"),
            yes_no(user.totp),
        ]
    });
    let rows = rows.collect();
    let header = ["name", "role", "sessions", "tokens", "totp"];
    context.output.list(&users, &header, rows)
}

/// A role as it stands on the command line.
pub(crate) const fn word(role: UserRole) -> &'static str {
    match role {
        UserRole::Viewer => "viewer",
        UserRole::Operator => "operator",
        UserRole::Administrator => "administrator",
    }
}
