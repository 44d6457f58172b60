//! `sanctum user`: people who may use the console and the API over the network.

use api::Secret;
use api::people::{NewUser, UserChange, UserRole};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::prompt;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists users, and where they are signed in
    List,
    /// Adds a user
    Add {
        /// Name that they sign in with
        name: String,
        /// What they may do
        #[arg(long, value_enum)]
        role: Role,
        #[command(flatten)]
        source: Source,
    },
    /// Changes what a user may do; it counts at once
    Update {
        /// Their name
        name: String,
        /// What they may do
        #[arg(long, value_enum)]
        role: Role,
    },
    /// Sets a new password; they are signed out everywhere
    SetPassword {
        /// Their name
        name: String,
        /// Reads the password from the first line of standard input (default: asks on the terminal)
        #[arg(long)]
        password_stdin: bool,
    },
    /// Removes a user with their tokens; they are signed out at once
    Remove {
        /// Their name
        name: String,
    },
}

/// What somebody may do.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Role {
    /// Looks, and changes nothing
    Viewer,
    /// Also changes what is served and attached, and moves what a cluster runs
    Operator,
    /// Everything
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
    /// Reads the password from the first line of standard input (default: asks on the terminal)
    #[arg(long, conflicts_with = "generate")]
    password_stdin: bool,
    /// Lets the service make up a password, which is shown once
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
        return prompt::hidden_twice(&format!("password of {name}"));
    }
    Err(Failure::usage(
        "there is no terminal to ask for the password on",
        "pipe it in with --password-stdin",
    ))
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, &context.output);
        match self {
            Self::List => list(context).await,
            Self::Add { name, role, source } => {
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
                let shown = shown.map(|password| {
                    format!("; the password, shown this once: {}", password.expose())
                });
                let sentence = format!("user {} added{}", made.name, shown.unwrap_or_default());
                output.done(&made, &sentence)
            }
            Self::Update { name, role } => {
                let to = UserChange {
                    role: Some(role.into()),
                    password: None,
                };
                client.change_user(&name, &to).await?;
                let role = UserRole::from(role).name();
                output.done(&(), &format!("user {name} is {role} now"))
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
                output.done(&(), &format!("user {name} has a new password"))
            }
            Self::Remove { name } => {
                client.remove_user(&name).await?;
                // Programs go on when somebody leaves; whoever left may know their tokens.
                let tokens = client.tokens().await.unwrap_or_default();
                let made = tokens.into_iter().filter(|token| token.made_by == name);
                let made: Vec<String> = made.map(|token| token.name).collect();
                let left = match made.is_empty() {
                    true => String::new(),
                    false => format!(
                        "; tokens that {name} made for programs still count: {}. Make new ones, and remove these: \
                         sanctum token remove",
                        made.join(", ")
                    ),
                };
                output.done(&made, &format!("user {name} removed{left}"))
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let users = context.client.users().await?;
    let rows = users.iter().map(|user| {
        vec![
            user.name.clone(),
            word(user.role).to_owned(),
            user.sessions.to_string(),
            listed(&user.tokens, "none"),
        ]
    });
    let rows = rows.collect();
    let header = ["name", "role", "signed in", "tokens"];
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
