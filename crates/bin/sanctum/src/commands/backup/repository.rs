//! `sanctum backup repository`

use std::path::PathBuf;

use api::Secret;
use api::backup::{NewRepository, Repository, RepositoryView};
use clap::{ArgGroup, Args, Subcommand};

use super::{absolute, password};
use crate::cli::Context;
use crate::commands::nothing_done;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::output::Format;
use crate::prompt::{self, Consent};
use crate::{input, limits, progress};

pub(crate) const SAVE_PASSWORD: &str =
    "Keep a copy of the password away from this host: no backup can be restored without it.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List repositories and the last results of this host's jobs
    #[command(after_help = "Examples:\n  sanctum backup repository list")]
    List,
    /// Create a repository
    ///
    /// Without --new, this also connects to an existing repository. Use `connect` for that: it refuses a mistyped location.
    /// Keep a copy of the password away from this host: no backup can be restored without it.
    #[command(after_help = "Examples:\n  \
        sanctum backup repository create nas --new --path /mnt/backup/san1 --password-file password.txt\n  \
        sanctum backup repository create vault --new --rest https://backup.example.com:8000/san1 --user san1\n  \
        sanctum backup repository create cloud --new --s3 https://s3.example.com/bucket/san1 --access-key KEY")]
    Create {
        #[command(flatten)]
        settings: Box<Settings>,
        /// Fail if the location already holds a repository
        #[arg(long)]
        new: bool,
    },
    /// Connect to an existing repository; fails if the location holds none
    #[command(
        after_help = "Examples:\n  sanctum backup repository connect nas --path /mnt/backup/san1 --password-file password.txt"
    )]
    Connect(Box<Settings>),
    /// Remove a repository and its password from this host; its backups are kept
    #[command(after_help = "Examples:\n  sanctum backup repository delete nas")]
    Delete {
        /// Repository name
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Arguments of `backup repository create` and `connect`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("destination").required(true).args(["path", "rest", "s3"])))]
pub(crate) struct Settings {
    /// Repository name: letters, digits, "-", "_" and "."
    name: String,
    /// Directory on the SAN host, such as a mounted disk or NFS share
    #[arg(long, value_name = "DIR")]
    path: Option<PathBuf>,
    /// URL of the repository on a restic REST server
    #[arg(long, value_name = "URL")]
    rest: Option<String>,
    /// URL of an existing S3 bucket, optionally followed by a prefix
    #[arg(long, value_name = "URL", requires = "user")]
    s3: Option<String>,
    /// File with the repository password, or "-" for standard input (default: prompt)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// User name for the server, or S3 access key ID
    #[arg(
        long,
        value_name = "NAME",
        visible_alias = "access-key",
        conflicts_with = "path"
    )]
    user: Option<String>,
    /// File with that user's password or the S3 secret key (default: prompt)
    #[arg(long, value_name = "FILE", requires = "user")]
    secret_file: Option<PathBuf>,
    /// S3 region (default: us-east-1)
    #[arg(long, conflicts_with_all = ["path", "rest"])]
    region: Option<String>,
    /// PEM file with the certificates to trust instead of the system's
    #[arg(long, value_name = "FILE", conflicts_with = "path")]
    ca_file: Option<PathBuf>,
    /// Limit a job's reads and writes of the device to SIZE per second, such as 100M
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    device_rate: Option<u64>,
    /// Limit a job's transfers to and from the repository to SIZE per second, such as 10M
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    transfer_rate: Option<u64>,
    /// Replace all settings and stored secrets of the repository with this name; its backups are kept
    #[arg(long)]
    replace: bool,
}

fn rate(text: &str) -> Result<u64, String> {
    user_text::size::parse(text.strip_suffix("/s").unwrap_or(text))
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Create { settings, new } => settings.run(context, new.then_some(false)).await,
            Self::Connect(settings) => settings.run(context, Some(true)).await,
            Self::List => {
                let views = context.client.repositories().await?;
                if views.is_empty() && context.output.format == Format::Table {
                    name_vm_repositories(context).await;
                }
                let header = ["name", "location", "last backup", "verified", "problems"];
                context
                    .output
                    .list(&views, &header, views.iter().map(row).collect())
            }
            Self::Delete { name, consent } => {
                let pools = context.client.pools().await.unwrap_or_default();
                let granted = pools
                    .iter()
                    .filter(|pool| pool.repositories.contains(&name));
                let warnings = Vec::from_iter(granted.map(|pool| format!("\nwarning: pool {} grants {name}; its cluster cannot back up or restore VMs there until you connect it again", pool.name))).concat();
                let what = format!(
                    "This removes repository {name} and its password from this host. {SAVE_PASSWORD}{warnings}"
                );
                if !consent.unless_declined(&what, "Continue?")? {
                    return nothing_done(context);
                }
                let applied = context.client.remove_repository(&name).await?;
                context.output.done(
                    &applied,
                    &format!(
                        "repository {name} removed from this host; its backups are kept{warnings}"
                    ),
                )
            }
        }
    }
}

fn row(view: &RepositoryView) -> Vec<String> {
    let last_backup = view
        .devices
        .iter()
        .filter_map(|device| device.last_success)
        .max();
    let verified = view
        .verification
        .as_ref()
        .filter(|last| last.error.is_none());
    let failed = view
        .devices
        .iter()
        .filter(|status| status.last_failure.is_some());
    let mut problems =
        Vec::from_iter(failed.map(|status| format!("last backup of {} failed", status.device)));
    if view.verification.is_some() && verified.is_none() {
        problems.push("verification failed".to_owned());
    }
    let faults = [
        (&view.damage, "damaged"),
        (&view.mismatch, "backups missing"),
        (&view.unavailable, "not accessible"),
    ];
    problems.extend(
        faults
            .iter()
            .filter(|(cause, _)| cause.is_some())
            .map(|(_, text)| (*text).to_owned()),
    );
    vec![
        view.settings.name.clone(),
        view.settings.location.clone(),
        last_backup.map(local_time).unwrap_or_default(),
        verified
            .map(|last| local_time(last.time))
            .unwrap_or_default(),
        problems.join("; "),
    ]
}

impl Settings {
    /// Asks for the secrets. Returns `None` if the user has not saved the password.
    pub(crate) fn request(
        &self,
        mut existing: Option<bool>,
    ) -> Result<Option<NewRepository>, Failure> {
        let (name, location) = (&self.name, self.location()?);
        let ca = self
            .ca_file
            .as_ref()
            .map(|file| input::certificates(file, limits::CERTIFICATE_BYTES_MAX));
        let settings = Repository {
            name: name.clone(),
            location: location.clone(),
            user: self.user.clone(),
            region: self.region.clone(),
            ca: ca.transpose()?,
            device_rate: self.device_rate.unwrap_or(0),
            transfer_rate: self.transfer_rate.unwrap_or(0),
        };
        // A script gives a password file, and must not wait for an answer.
        if existing.is_none() && self.password_file.is_none() && prompt::interactive() {
            let question = format!(
                "Create a new, empty repository in {location}? Answer no to connect to an existing one"
            );
            existing = Some(!prompt::yes_or_no(&question)?);
        }
        let Some(password) = self.password()? else {
            return Ok(None);
        };
        let secret = |user: &String| {
            prompt::secret(
                &format!("secret of {user}"),
                self.secret_file.as_deref(),
                "--secret-file",
            )
        };
        let user_secret = self.user.as_ref().map(secret).transpose()?;
        Ok(Some(NewRepository {
            settings,
            password,
            user_secret,
            replace: self.replace,
            existing,
        }))
    }

    async fn run(&self, context: &Context, existing: Option<bool>) -> Result<(), Failure> {
        let Some(new) = self.request(existing)? else {
            return nothing_done(context);
        };
        let (name, location, existing) = (&self.name, &new.settings.location, new.existing);
        let added = progress::waiting(
            &format!("open repository {name}"),
            context.client.add_repository(&new),
        )
        .await?;
        if added.created && existing.is_none() && context.output.format == Format::Table {
            eprintln!(
                "warning: no repository was found at {location}, so an empty one was created. If you expected backups there, \
                 correct the location with `sanctum backup repository connect --replace`. To avoid this warning, give --new."
            );
        }
        let done = match added.created {
            true => format!("new repository {name} created in {location}\n{SAVE_PASSWORD}"),
            false => format!(
                "connected to the existing repository in {location} as {name}; see its backups with `sanctum backup list`"
            ),
        };
        context.output.done(&added, &done)
    }

    fn location(&self) -> Result<String, Failure> {
        for (prefix, url) in [("rest:", &self.rest), ("s3:", &self.s3)] {
            if let Some(url) = url {
                return Ok(format!(
                    "{prefix}{}",
                    user_text::trim(url).trim_start_matches(prefix)
                ));
            }
        }
        let Some(path) = &self.path else {
            return Ok(String::new());
        };
        // `sftp:host:/dir`, `host:/dir` and `\\host\share` must not become local directories.
        let is_remote = |text: &str| {
            text.split('/')
                .take(1)
                .any(|first| first.contains([':', '\\']))
        };
        if path.to_str().is_none_or(is_remote) {
            let what = format!("{} is not a valid local directory path", path.display());
            return Err(Failure::usage(
                what,
                "mount the storage with `sanctum host mount add` and give its path, or use --rest or --s3",
            ));
        }
        Ok(absolute(path)?.display().to_string())
    }

    /// Returns `None` if the user typed a password and has not saved it.
    fn password(&self) -> Result<Option<Secret>, Failure> {
        match &self.password_file {
            Some(file) => password::read(file).map(Some),
            None if prompt::interactive() => {
                let password = prompt::hidden_twice("Repository password")?;
                eprintln!("{SAVE_PASSWORD}");
                Ok(prompt::yes_or_no("Have you saved the password?")?.then_some(password))
            }
            None => prompt::secret("repository password", None, "--password-file").map(Some),
        }
    }
}

/// On a cluster node, says where the repositories of the VMs are.
async fn name_vm_repositories(context: &Context) {
    if context
        .client
        .site()
        .await
        .is_ok_and(|site| site.managed_by.is_some())
    {
        eprintln!(
            "note: this lists only one SAN of the site; on a node, see `sanctum vm backup list` for the backups of VMs"
        );
    }
    let pools = context.client.cluster_pools().await.unwrap_or_default();
    for pool in pools.iter().filter(|pool| !pool.repositories.is_empty()) {
        eprintln!(
            "note: the VMs of pool {} are backed up to {} on {}; see `sanctum vm backup list`",
            pool.name,
            pool.repositories.join(", "),
            pool.sans.join(", ")
        );
    }
}
