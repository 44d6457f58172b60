//! `/branch/contents`: published content, by URL path.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use api::branch::{Account, Content, NewContent, NewVisitor, Share};
use api::request::Page;
use api::view::Applied;
use api::{Code, Problem, Result, problem};
use aws_lc_rs::digest::{SHA256, digest};
use changes::{Admin, By, NewSecrets};
use secrecy::SecretString;
use settings::{Document, SecretFault};

use super::smb::{check_addresses, set_keytab};
use crate::handlers::fresh;
use crate::paging::{Part, part};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::branch_contents(), list)
        .on(op::add_branch_content(), add)
        .on(op::branch_content(), show)
        .on(op::replace_branch_content(), replace)
        .on(op::remove_branch_content(), remove)
}

async fn list(admin: Admin, page: Page) -> Result<Part<Content>> {
    admin.branch_cache()?;
    let all = admin.current()?.document.branch.contents.clone();
    Ok(part(all, &page, |content| content.path.clone()))
}

async fn show(admin: Admin, path: String) -> Result<Content> {
    admin.branch_cache()?;
    let current = admin.current()?;
    let place = find(&current.document, &path)?;
    Ok(current.document.branch.contents[place].clone())
}

async fn add(admin: Admin, by: By, new: NewContent) -> Result<Applied> {
    put(&admin, by, None, new).await
}

async fn replace(admin: Admin, path: String, by: By, new: NewContent) -> Result<Applied> {
    put(&admin, by, Some(path), new).await
}

async fn remove(admin: Admin, path: String, by: By) -> Result<Applied> {
    admin.branch_cache()?;
    let what = format!("remove content {path}");
    let at = admin.clone();
    let changed = admin.edit(by, what, move |document| {
        let place = find(document, &path)?;
        if document.branch.contents.remove(place).share.is_some() {
            close_unused_smb(&at, document);
        }
        Ok(())
    });
    Ok(changed.await?.applied())
}

fn find(document: &Document, path: &str) -> Result<usize> {
    let mut contents = document.branch.contents.iter();
    let found = contents.position(|content| content.path == path);
    found.ok_or_else(|| {
        problem!(NotFound, "no content is published at {path}")
            .next("list the content with `sanctum branch content list`")
    })
}

/// Publishes something, in the place of another where one is named.
async fn put(
    admin: &Admin,
    by: By,
    instead: Option<String>,
    mut new: NewContent,
) -> Result<Applied> {
    admin.branch_cache()?;
    if let Some(share) = &mut new.share {
        resolve_groups(admin, &mut share.groups).await?;
    }
    let what = description(&new);
    let at = admin.clone();
    let changed = admin.edit_with_secrets(by, what, move |document| {
        if let Some(directory) = &new.directory {
            at.paths().look(directory, readable)??;
        }
        let place = match &instead {
            Some(path) => Some(find(document, path)?),
            None => None,
        };
        let contents = &document.branch.contents;
        let mut others = contents.iter().enumerate();
        fresh(
            others.any(|(n, other)| Some(n) != place && other.path == new.path),
            &format!("content at {}", new.path),
            "choose another path, or remove the content with `sanctum branch content remove PATH`",
        )?;
        let before = place.map_or(&[][..], |place| &contents[place].accounts);
        let old_share = place.and_then(|place| contents[place].share.as_ref());
        let share = share(&new, old_share)?;
        let suffix = share.as_ref().map(secret_suffix).unwrap_or_default();
        let (accounts, mut secrets) =
            accounts(&new.accounts, before, &suffix, &|name| at.has_secret(name))?;
        let unshared = old_share.is_some() && share.is_none();
        let smb = &mut document.branch.smb;
        check_addresses(smb, &new.listen_smb)?;
        listen(&mut smb.listen, &new.listen_smb);
        smb.hash_publication = new.hash_publication.unwrap_or(smb.hash_publication);
        secrets.extend(set_keytab(smb, new.keytab.as_ref())?);
        let publish = &mut document.branch.publish;
        listen(&mut publish.listen, &new.listen);
        listen(&mut publish.listen_tls, &new.listen_tls);
        let content = Content {
            path: new.path,
            directory: new.directory,
            origin: new.origin,
            hashes: new.hashes,
            tagged: new.tagged,
            ignore_case: new.ignore_case,
            ignore_acls: new.ignore_acls,
            networks: new.networks,
            accounts,
            share,
        };
        match place {
            Some(place) => document.branch.contents[place] = content,
            None => document.branch.contents.push(content),
        }
        if unshared {
            close_unused_smb(&at, document);
        }
        Ok(((), secrets))
    });
    Ok(changed.await?.applied())
}

/// Replaces group names with their SIDs, if this host has a directory to ask. The settings check refuses what remains.
async fn resolve_groups(admin: &Admin, groups: &mut [String]) -> Result<()> {
    let Some(directory) = &admin.auth().book().directory else {
        return Ok(());
    };
    for group in groups.iter_mut().filter(|group| !group.starts_with("S-1-")) {
        *group = directory.group_id(group).await?;
    }
    Ok(())
}

/// Describes a request for the settings history.
fn description(new: &NewContent) -> String {
    let source = match (&new.directory, &new.origin) {
        (Some(directory), _) => directory.display().to_string(),
        (None, Some(_)) => "an origin server".to_owned(),
        (None, None) => "nothing".to_owned(),
    };
    let share = new.share.as_ref().map(|share| {
        let kind = if share.encrypt {
            "encrypted share"
        } else {
            "share"
        };
        format!(
            " and as {kind} {:.80} (accounts: {}, groups: {})",
            share.name,
            new.accounts.len(),
            share.groups.len()
        )
    });
    let acls = if new.ignore_acls {
        ", ignoring ACLs"
    } else {
        ""
    };
    let share = share.unwrap_or_default();
    format!("publish {source} at {}{}{acls}", new.path, share)
}

/// Ties the name of a secret to its share. Otherwise, restored settings could name the password that another share
/// has stored since. The suffix is the same on every host, so that a policy can name the secret.
fn secret_suffix(share: &Share) -> String {
    let hash = digest(&SHA256, share.name.as_bytes());
    let start = hash.as_ref().first_chunk().copied().unwrap_or_default();
    format!(":{:08x}", u32::from_be_bytes(start))
}

/// The share after a request. Clients that predate shares omit it, so only `remove_share` removes it.
fn share(new: &NewContent, before: Option<&Share>) -> Result<Option<Share>> {
    if !new.remove_share {
        return Ok(new.share.as_ref().or(before).cloned());
    }
    if new.share.is_some() {
        let what = "`share` and `remove_share` cannot be combined";
        return Err(Problem::new(Code::InvalidRequest, what).next("omit one of them"));
    }
    match before {
        Some(Share { name, .. }) if new.directory.is_some() && new.accounts.is_empty() => {
            let what = format!(
                "cannot remove share {name}: anyone could then read {} over HTTP",
                new.path
            );
            Err(Problem::new(Code::Refused, what).next(
                "add an account, or remove the content with `sanctum branch content remove PATH`",
            ))
        }
        _ => Ok(None),
    }
}

/// Removes the SMB listen addresses when no share remains, unless a policy sets them.
fn close_unused_smb(admin: &Admin, document: &mut Document) {
    let policy = admin.store().policy();
    let locked = policy.map(|policy| policy.paths()).unwrap_or_default();
    let mut contents = document.branch.contents.iter();
    let is_used = contents.any(|content| content.share.is_some());
    if !is_used && !locked.iter().any(|path| path == "branch.smb.listen") {
        document.branch.smb.listen.clear();
    }
}

/// A name that is not right is told now, and not to the first who asks.
fn readable(directory: &Path) -> Result<()> {
    let Err(error) = directory.read_dir() else {
        return Ok(());
    };
    let (path, user) = (directory.display(), rustix::process::geteuid().as_raw());
    let (what, next) = match error.kind() {
        ErrorKind::NotFound => (
            format!("directory {path} does not exist on this host"),
            "check the path",
        ),
        ErrorKind::PermissionDenied => (
            format!("the service user (uid {user}) is not allowed to read directory {path}"),
            "give the service user read access; the service cannot access /home, /root or /tmp",
        ),
        _ => (
            format!("cannot read directory {path}: {error}"),
            "check the path",
        ),
    };
    Err(Problem::new(Code::Refused, what).next(next))
}

fn listen(have: &mut Vec<SocketAddr>, wanted: &[SocketAddr]) {
    for address in wanted {
        if !have.contains(address) {
            have.push(*address);
        }
    }
}

/// The accounts of a content, and the secrets that are new. `before` are those that it had.
fn accounts(
    wanted: &[NewVisitor],
    before: &[Account],
    suffix: &str,
    stored: &dyn Fn(&str) -> bool,
) -> Result<(Vec<Account>, NewSecrets)> {
    let mut secrets = NewSecrets::new();
    let mut accounts = Vec::with_capacity(wanted.len());
    for NewVisitor { user, password } in wanted {
        let known = before.iter().find(|account| account.user == *user);
        let secret = match (password, known) {
            (None, Some(known)) => known.secret.clone(),
            (None, None) => {
                return Err(problem!(InvalidRequest, "account {user} needs a password")
                    .next("give the password with `--password-file FILE`"));
            }
            (Some(password), known) => {
                let password = SecretString::from(password.expose());
                settings::check_secret(&password).map_err(|fault| {
                    let fault = match fault {
                        SecretFault::TooShort { .. } => format!(
                            "it needs at least {} bytes",
                            settings::limits::SECRET_BYTES_MIN
                        ),
                        other => other.to_string(),
                    };
                    let what = format!("invalid password for account {user}: {fault}");
                    Problem::new(Code::InvalidRequest, what).next("choose another password")
                })?;
                let taken =
                    |name: &str| stored(name) || secrets.iter().any(|(other, _)| other == name);
                let name = known.map_or_else(
                    || free_name(user, suffix, &taken),
                    |account| account.secret.clone(),
                );
                secrets.push((name.clone(), password));
                name
            }
        };
        accounts.push(Account {
            user: user.clone(),
            secret,
        });
    }
    Ok((accounts, secrets))
}

/// A name for a visitor's secret, with a number where it is taken.
fn free_name(user: &str, suffix: &str, taken: &dyn Fn(&str) -> bool) -> String {
    let plain = |c: &char| c.is_ascii_alphanumeric() || "-_.@".contains(*c);
    let base: String = user.chars().filter(plain).take(40).collect();
    changes::free_secret_name(&format!("branch:{base}{suffix}"), taken)
}

#[cfg(test)]
mod tests {
    use api::Secret;

    use super::*;

    fn visitor(user: &str, password: Option<&str>) -> NewVisitor {
        NewVisitor {
            user: user.to_owned(),
            password: password.map(Secret::new),
        }
    }

    #[test]
    fn who_was_there_keeps_their_password() {
        let before = [Account {
            user: "anna".to_owned(),
            secret: "old".to_owned(),
        }];
        let stored = |name: &str| name == "branch:ben";
        let wanted = [
            visitor("anna", None),
            visitor("ben", Some("a password of ben")),
            visitor("ben!", Some("another password")),
        ];
        let (accounts, secrets) = accounts(&wanted, &before, "", &stored).unwrap();
        let names: Vec<&str> = accounts.iter().map(|each| each.secret.as_str()).collect();
        assert_eq!(names, ["old", "branch:ben-2", "branch:ben-3"]);
        assert_eq!(secrets.len(), 2);
    }

    #[test]
    fn nobody_is_let_in_without_a_password_of_some_length() {
        for password in [None, Some("short")] {
            let refused = accounts(&[visitor("ben", password)], &[], "", &|_| false).unwrap_err();
            assert_eq!(refused.code, Code::InvalidRequest);
            assert!(!refused.to_string().contains("short,"), "{refused}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_told() {
        let temporary = tempfile::tempdir().unwrap();
        assert!(readable(temporary.path()).is_ok());
        let missing = readable(&temporary.path().join("none")).unwrap_err();
        assert!(
            missing.what.contains("does not exist on this host"),
            "{missing}"
        );
    }
}
