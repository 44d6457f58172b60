//! `sanctum user totp`: two-factor authentication with one-time codes.

use api::sign_in::{DisableTotp, EnableTotp};
use api::{ClientError, Code, Secret};
use clap::Subcommand;

use crate::cli::Context;
use crate::failure::Failure;
use crate::{limits, output, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show a new key for an authenticator app, ask for its code, and print recovery codes
    ///
    /// On a remote host, this works only for your own account and first asks for your password. Without a terminal,
    /// the answers are read from standard input.
    #[command(after_help = "Examples:\n  sanctum user totp enable anna")]
    Enable {
        /// User name
        name: String,
    },
    /// Disable your own two-factor authentication; a remote host asks for your password and a code
    #[command(after_help = "Examples:\n  sanctum user totp disable anna --on san1")]
    Disable {
        /// User name
        name: String,
    },
    /// Disable the two-factor authentication of a user who has lost the authenticator
    #[command(after_help = "Examples:\n  sanctum user totp reset ben")]
    Reset {
        /// User name
        name: String,
    },
}

fn ask(what: &str) -> Result<Secret, Failure> {
    match prompt::interactive() {
        true => prompt::hidden_once(what),
        false => prompt::secret_from_stdin(),
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let is_remote = client.is_remote();
        let name = match self {
            Self::Enable { name } => return enable(context, &name, is_remote).await,
            Self::Disable { name } if is_remote => {
                let request = DisableTotp {
                    password: ask(&format!("password for {name}"))?,
                    code: ask("one-time code")?,
                };
                client.disable_totp(&name, &request).await?;
                name
            }
            Self::Disable { name } | Self::Reset { name } => {
                client.reset_totp(&name).await?;
                name
            }
        };
        context.output.done(
            &(),
            &format!("two-factor authentication disabled for {name}"),
        )
    }
}

async fn enable(context: &Context, name: &str, is_remote: bool) -> Result<(), Failure> {
    let new = context.client.new_totp_key(name).await?;
    let password = is_remote
        .then(|| ask(&format!("password for {name}")))
        .transpose()?;
    let fields = output::block(vec![
        ("Key", new.key.expose().to_owned()),
        ("URI", new.uri.expose().to_owned()),
    ]);
    eprint!(
        "Add this key to an authenticator app, then enter the code that the app shows.\n{fields}"
    );
    let mut request = EnableTotp {
        key: new.key,
        code: ask("one-time code")?,
        password,
    };
    let mut retries = 1..limits::QUESTION_TRIES;
    let made = loop {
        match context.client.enable_totp(name, &request).await {
            Ok(made) => break made,
            Err(ClientError::Problem(problem))
                if problem.code == Code::InvalidRequest
                    && prompt::interactive()
                    && retries.next().is_some() =>
            {
                eprintln!("  {}", output::plain(&problem.what));
                request.code = ask("one-time code")?;
            }
            Err(ClientError::Problem(problem)) => {
                return Err(problem
                    .detail("delete the key from the app: the next attempt has a new key")
                    .into());
            }
            Err(error) => return Err(error.into()),
        }
    };
    let codes: Vec<&str> = made.recovery_codes.iter().map(Secret::expose).collect();
    let sentence = format!(
        "two-factor authentication enabled for {name}. Recovery codes (shown only once):\n  {}",
        codes.join("\n  ")
    );
    context.output.done(&made, &sentence)
}
