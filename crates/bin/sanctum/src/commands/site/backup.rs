//! `sanctum site add-repository` and `sanctum site backup`

use std::path::PathBuf;

use api::host_setup::NetworkShare;
use api::site::{NewSiteRepository, SiteBackupSettings};
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::backup::repository::{SAVE_PASSWORD, Settings};
use crate::commands::cluster::process;
use crate::commands::nothing_done;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::{progress, prompt};

#[derive(Args, Debug)]
#[command(mut_group("destination", |group| group.arg("share")))]
pub(crate) struct AddRepository {
    #[command(flatten)]
    settings: Settings,
    /// Share to mount on each SAN: //HOST/SHARE for SMB, with --user, or HOST:/PATH for NFS
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["region", "ca_file"])]
    share: Option<String>,
    /// Connect to an existing repository instead of creating one
    #[arg(long)]
    existing: bool,
}

impl AddRepository {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let Some(mut repository) = self.settings.request(Some(self.existing))? else {
            return nothing_done(context);
        };
        let share = self.share.map(|address| NetworkShare {
            address,
            user: repository.settings.user.take(),
            password: repository.user_secret.take(),
        });
        let new = NewSiteRepository { repository, share };
        let report = progress::waiting(
            "adding the repository",
            context.client.add_site_repository(&new),
        )
        .await?;
        let name = &new.repository.settings.name;
        process::tell(
            context.output,
            &report,
            &format!("the site's pools can use repository {name}\n{SAVE_PASSWORD}"),
        )
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the repository and the result of the last backup
    #[command(after_help = "Examples:\n  sanctum site backup show")]
    Show,
    /// Back up to this repository now and every day
    ///
    /// A restore needs the repository password and this passphrase. Keep both away from the site.
    #[command(after_help = "Examples:\n  sanctum site backup set nas")]
    Set {
        /// A repository of the site's pools
        repository: String,
        /// File whose first line is the passphrase, of at least 12 characters (default: prompt)
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Back up now
    #[command(after_help = "Examples:\n  sanctum site backup run")]
    Run,
    /// End the daily backups; existing backups are kept
    #[command(after_help = "Examples:\n  sanctum site backup off")]
    Off,
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Show => {
                let view = client.site_backup().await?;
                let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
                let fields = [
                    ("repository", view.repository.clone()),
                    ("stored by", view.san.clone()),
                    ("last success", view.last_success.map(local_time)),
                    ("problem", view.problem.clone()),
                ];
                context.output.one(
                    &view,
                    fields.map(|(label, text)| (label, or_none(text))).into(),
                )
            }
            Self::Set {
                repository,
                passphrase_file,
            } => {
                let passphrase = match passphrase_file {
                    Some(file) => prompt::first_line(&file)?,
                    None if prompt::interactive() => prompt::hidden_twice("backup passphrase")?,
                    None => prompt::secret("backup passphrase", None, "--passphrase-file")?,
                };
                let passphrase = api::Secret::new(user_text::trim(passphrase.expose()));
                progress::report(
                    context,
                    client.set_site_backup(&SiteBackupSettings {
                        repository,
                        passphrase,
                    }),
                )
                .await
            }
            Self::Run => progress::report(context, client.run_site_backup()).await,
            Self::Off => context.output.done(
                &client.end_site_backup().await?,
                "the configuration is no longer backed up",
            ),
        }
    }
}
