//! `branch content set`: changes who may read published content, and its SMB share.

use std::net::SocketAddr;
use std::path::PathBuf;

use api::branch::{Content, NewContent, NewVisitor, Share};
use api::{Code, Problem, problem};
use clap::{ArgGroup, Args};
use ipnet::IpNet;

use super::{account, find, share};
use crate::cli::Context;
use crate::commands::branch::smb_server::{address, report};
use crate::commands::settings::expecting;
use crate::failure::Failure;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub(crate) struct Set {
    /// Published URL path, such as /images, or the name of its share
    #[arg(value_name = "PATH|SHARE")]
    content: String,
    /// Add this account, or change its password
    #[arg(long, value_name = "NAME", group = "change")]
    user: Option<String>,
    /// Read the password from the first line of FILE, or `-` for standard input (default: prompt)
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Remove this account; repeatable
    #[arg(long, value_name = "NAME", group = "change")]
    remove_user: Vec<String>,
    /// Replace the allowed client networks; repeatable
    #[arg(long = "network", value_name = "NETWORK", value_parser = user_text::address::network, group = "change")]
    networks: Vec<IpNet>,
    /// Allow clients from all networks
    #[arg(long, conflicts_with = "networks", group = "change")]
    any_network: bool,
    /// Add a read-only SMB share with this name, or rename the share
    #[arg(long, value_name = "NAME", group = "change")]
    share: Option<String>,
    /// Add an SMB listen address for all shares (default port: 445); repeatable; required for the first share
    #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = address, requires = "share")]
    smb_at: Vec<SocketAddr>,
    /// Remove the share, and keep publishing the content over HTTP
    #[arg(long, conflicts_with_all = ["share", "groups", "remove_group", "hash_tag", "encrypt"], group = "change")]
    no_share: bool,
    /// Also allow the domain group with this SID, or with this name after `sanctum directory set`, to read the share; repeatable
    #[arg(long = "group", value_name = "GROUP", value_parser = share::sid(), group = "change")]
    groups: Vec<String>,
    /// Remove this domain group; repeatable
    #[arg(long, value_name = "SID", value_parser = share::sid(), group = "change")]
    remove_group: Vec<String>,
    /// Tag the share, so that it publishes hashes under `--hash-publication tagged`
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", group = "change")]
    hash_tag: Option<bool>,
    /// Require SMB encryption, and refuse plain HTTP for this content
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", group = "change")]
    encrypt: Option<bool>,
    /// Serve files that an ACL restricts to every reader of this content
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", group = "change")]
    ignore_acls: Option<bool>,
}

impl Set {
    pub(super) async fn run(mut self, context: &Context) -> Result<(), Failure> {
        let now = context.client.branch_settings().await?;
        let before = find(&now.settings, &self.content)?.clone();
        if before.share.is_some() {
            // SMB ignores the letter case of user names.
            for user in self.user.iter_mut().chain(&mut self.remove_user) {
                let mut known = before.accounts.iter().map(|account| &account.user);
                if let Some(known) = known.find(|known| known.to_uppercase() == user.to_uppercase())
                {
                    user.clone_from(known);
                }
            }
        }
        let added = account(self.user.as_deref(), self.password_file.as_deref())?;
        let was_anonymous = before.accounts.is_empty() && before.share.is_none();
        let adds_share = before.share.is_none() && self.share.is_some();
        let new = self.request(before, added)?;
        let mut text = format!("changed {}", self.content);
        if was_anonymous && (adds_share || self.user.is_some()) {
            text += &format!(
                "\nwarning: {} can no longer be read anonymously over HTTP; to undo this, use `sanctum settings rollback {}`",
                new.path, now.generation
            );
        }
        if adds_share {
            let others = now
                .settings
                .contents
                .iter()
                .filter(|other| other.path != new.path);
            for note in others.flat_map(|other| share::overlaps(&new, other)) {
                text += &format!("\nwarning: {note}");
            }
            share::require_address(&new, &now.settings)?;
        }
        let client = expecting(context, Some(now.generation));
        let applied = client.replace_branch_content(&new.path, &new).await?;
        report(context, &applied, text).await
    }

    fn request(&self, before: Content, added: Option<NewVisitor>) -> Result<NewContent, Failure> {
        let share = self.changed_share(before.share)?;
        let mut users = Vec::from_iter(before.accounts.into_iter().map(|account| account.user));
        self.remove("account", &mut users, &self.remove_user)?;
        users.retain(|user| Some(user) != self.user.as_ref());
        let kept = users.into_iter().map(|user| NewVisitor {
            user,
            password: None,
        });
        let accounts = Vec::from_iter(kept.chain(added));
        if accounts.is_empty() && share.is_none() && !self.remove_user.is_empty() {
            let what = format!(
                "cannot remove the last account of {}: anyone could then read it",
                self.content
            );
            let next = "remove the content instead; to allow anonymous access, add it again without `--user`";
            return Err(Problem::new(Code::Refused, what).next(next).into());
        }
        let keeps_networks = self.networks.is_empty() && !self.any_network;
        Ok(NewContent {
            path: before.path,
            directory: before.directory,
            origin: before.origin,
            hashes: before.hashes,
            tagged: before.tagged,
            ignore_case: before.ignore_case,
            ignore_acls: self.ignore_acls.unwrap_or(before.ignore_acls),
            networks: if keeps_networks {
                before.networks
            } else {
                self.networks.clone()
            },
            accounts,
            share,
            remove_share: self.no_share,
            listen_smb: self.smb_at.clone(),
            ..NewContent::default()
        })
    }

    fn changed_share(&self, before: Option<Share>) -> Result<Option<Share>, Failure> {
        if self.no_share || before.is_none() && self.share.is_none() {
            let unused = self.groups.is_empty()
                && self.remove_group.is_empty()
                && self.hash_tag.or(self.encrypt).is_none();
            return match unused {
                true => Ok(None),
                false => Err(Failure::usage(
                    format!("{} has no SMB share", self.content),
                    "add `--share NAME`",
                )),
            };
        }
        let mut share = before.unwrap_or_default();
        share.name = self.share.clone().unwrap_or(share.name);
        share.tagged = self.hash_tag.unwrap_or(share.tagged);
        share.encrypt = self.encrypt.unwrap_or(share.encrypt);
        self.remove("group", &mut share.groups, &self.remove_group)?;
        for group in &self.groups {
            if !share.groups.contains(group) {
                share.groups.push(group.clone());
            }
        }
        Ok(Some(share))
    }

    /// Removes names from a list. A mistyped name is an error, because the right to read would silently remain.
    fn remove(&self, kind: &str, list: &mut Vec<String>, names: &[String]) -> Result<(), Failure> {
        if let Some(name) = names.iter().find(|name| !list.contains(name)) {
            return Err(problem!(NotFound, "{} has no {kind} {name}", self.content)
                .next("see `sanctum branch content list`")
                .into());
        }
        list.retain(|name| !names.contains(name));
        Ok(())
    }
}
