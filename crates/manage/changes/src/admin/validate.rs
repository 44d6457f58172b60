//! Checks that a settings document can be served, before anything is changed.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use auth::peer::group_id;
use iscsi_target::provision;
use san_config::info::DeviceInfo;
use san_config::{Backing, Device, backup, pattern};
use settings::{CheckError, Document, Ring};

use super::{Admin, NewSecrets};
use crate::data_dir::DataDir;
use crate::removals::Removals;
use crate::shared::membership;

impl Admin {
    /// Whether the data path could serve a document.
    pub fn check(&self, document: &Document) -> Result<(), CheckError> {
        self.check_with(document, &Vec::new())
    }

    /// Whether the data path could serve a document once the store has these secrets, too.
    pub fn check_with(&self, document: &Document, secrets: &NewSecrets) -> Result<(), CheckError> {
        self.check_stored(document, secrets)?;
        let now = self.store().current();
        check_new_rules(document, now.as_ref().map(|loaded| &loaded.document))
    }

    /// As [`Self::check_with`], for an earlier revision: its access rules were accepted once and are not judged again.
    pub fn check_stored(
        &self,
        document: &Document,
        secrets: &NewSecrets,
    ) -> Result<(), CheckError> {
        let now = self.store().current();
        let now = now.as_ref().map(|loaded| &loaded.document);
        check_group(document, now)?;
        check_name(document, now)?;
        check_membership(document, now)?;
        self.check_ring(document, now)?;
        now.map_or(Ok(()), |now| self.check_locks(document, now))?;
        now.map_or(Ok(()), |now| {
            self.check_pools(&document.iscsi, &now.iscsi, secrets)
        })?;
        let known = now.map_or(&[][..], |now| &now.iscsi.devices);
        // First, because the size of a file in another format is often invalid too.
        new_images(document, known).try_for_each(|(n, path)| {
            let raw = self.paths().look(path, check_raw);
            raw.unwrap_or_else(|problem| Err(problem.what))
                .map_err(|reason| refused(n, reason))
        })?;
        let stored = self.secrets();
        check(document, &|name| {
            stored.contains(name) || secrets.iter().any(|(other, _)| other == name)
        })?;
        self.check_identities(document, known)?;
        new_folders(document, now).try_for_each(|(place, path)| {
            let dir = self.data_dir().clone();
            let look = self.paths().look(path, move |path| apart(&dir, path));
            look.unwrap_or_else(|problem| Err(problem.what))
                .map_err(|reason| CheckError::new(place, reason))
        })?;
        new_paths(document, known).try_for_each(|(n, path)| {
            let (dir, removals) = (self.data_dir().clone(), self.removals().clone());
            let may = move |path: &Path| may_back(&dir, path).and_then(|()| free(&removals, path));
            let may = self.paths().look(path, may);
            may.unwrap_or_else(|problem| Err(problem.what))
                .map_err(|reason| refused(n, reason))
        })
    }
}

impl Admin {
    /// A device keeps its serial number and NAA identifier, and no other device gets them, even while it is offline.
    fn check_identities(&self, document: &Document, known: &[Device]) -> Result<(), CheckError> {
        let devices = &document.iscsi.devices;
        let known: HashMap<_, _> = known
            .iter()
            .map(|old| (&old.name, (&old.serial, old.naa)))
            .collect();
        let is_assigned = |device: &Device| {
            (device.serial.is_some() || device.naa.is_some())
                && known.get(&device.name) != Some(&(&device.serial, device.naa))
        };
        if !devices.iter().any(is_assigned) {
            return Ok(());
        }
        let names: HashSet<&str> = devices.iter().map(|device| device.name.as_str()).collect();
        let mut served = self.san().devices();
        let offline = served.iter().filter(|live| live.serial.is_empty());
        let offline: Vec<_> = offline
            .filter_map(|live| document.iscsi.device(&live.name))
            .map(|device| {
                (
                    &device.name,
                    provision::last_identifiers(device, self.data_dir().path()),
                )
            })
            .collect();
        served.retain(|live| !live.serial.is_empty() && names.contains(live.name.as_str()));
        for (n, device) in devices
            .iter()
            .enumerate()
            .filter(|(_, device)| is_assigned(device))
        {
            let wanted = [
                ("serial", device.serial.clone()),
                ("naa", device.naa.map(String::from)),
            ];
            for (key, wanted) in wanted
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?)))
            {
                let has_it = |live: &DeviceInfo| {
                    wanted
                        == *if key == "naa" {
                            &live.naa
                        } else {
                            &live.serial
                        }
                };
                let reason = match served.iter().find(|live| (live.name == device.name) != has_it(live)) {
                    None => match offline.iter().find(|(name, last)| **name != device.name && last.contains(&wanted)) {
                        Some((owner, _)) => provision::owned_offline(owner),
                        None => continue,
                    },
                    Some(live) if has_it(live) => format!("device `{}` already has this identifier", live.name),
                    Some(_) => "the identifiers of a device cannot be changed; delete the device (its file is kept) and create it again"
                        .to_owned(),
                };
                return Err(CheckError::new(format!("device[{n}].{key}"), reason));
            }
        }
        Ok(())
    }

    /// What the next start could not do is refused now, while somebody looks.
    fn check_ring(&self, document: &Document, now: Option<&Document>) -> Result<(), CheckError> {
        let wanted = document.service.ring;
        if wanted != Ring::Uring || now.is_some_and(|now| now.service.ring == wanted) {
            return Ok(());
        }
        match self.san().io_uring_unavailable() {
            None => Ok(()),
            Some(why) => {
                let reason = format!(
                    "io_uring is not available on this host ({why}); use \"auto\" or \"epoll\""
                );
                Err(CheckError::new("service.ring", reason))
            }
        }
    }
}

/// The services' judgement of a document.
pub fn check(document: &Document, has_secret: &dyn Fn(&str) -> bool) -> Result<(), CheckError> {
    for (index, alert) in document.alerts.iter().enumerate() {
        if let Some((key, name)) = alert.secrets().find(|(_, name)| !has_secret(name)) {
            let reason = format!(
                "secret `{name}` does not exist; first create the alert with `sanctum alert create`"
            );
            return Err(CheckError::new(format!("alert[{index}].{key}"), reason));
        }
    }
    for (index, repository) in document.repositories.iter().enumerate() {
        if !repository.secrets().all(|name| has_secret(&name)) {
            let reason = "its password or credentials are not stored on this host; add the repository with \
                          `sanctum backup repository create`";
            return Err(CheckError::new(format!("repository[{index}]"), reason));
        }
    }
    if !document.outgoing.secret().is_none_or(has_secret) {
        let reason =
            "its password is not stored on this host; set both with `sanctum outgoing set`";
        return Err(CheckError::new("outgoing.proxy_user", reason));
    }
    let reserved = [
        settings::ALERT_SECRET_PREFIX,
        backup::SECRET_PREFIX,
        settings::PROXY_SECRET,
    ];
    let has_secret =
        &|name: &str| !reserved.iter().any(|prefix| name.starts_with(prefix)) && has_secret(name);
    let has_password = &|name: &str| name != settings::KEYTAB_SECRET && has_secret(name);
    check_keytab_name(&document.branch)?;
    san_config::check(&document.iscsi, has_password)
        .map_err(|error| CheckError::new(error.path, error.reason))?;
    attach_config::check(&document.initiator, has_password)
        .map_err(|error| CheckError::new(format!("initiator.{}", error.path), error.reason))?;
    branch_config::check(&document.branch, has_secret)
        .map_err(|error| CheckError::new(format!("branch.{}", error.path), error.reason))
}

/// A password cannot serve as the keytab, nor the keytab as a password.
fn check_keytab_name(branch: &branch_config::Config) -> Result<(), CheckError> {
    let name = settings::KEYTAB_SECRET;
    if branch
        .smb
        .keytab
        .as_ref()
        .is_some_and(|keytab| keytab != name)
    {
        let reason = format!(
            "must be \"{name}\", the name of the stored keytab; import a file with `sanctum branch smb set --keytab FILE`"
        );
        return Err(CheckError::new("branch.smb.keytab", reason));
    }
    for (n, content) in branch.contents.iter().enumerate() {
        if content
            .accounts
            .iter()
            .any(|account| account.secret == name)
        {
            let reason = format!("secret `{name}` is a keytab; name the secret of a password");
            return Err(CheckError::new(
                format!("branch.content[{n}].account"),
                reason,
            ));
        }
    }
    Ok(())
}

/// [`check`] where no service runs yet, and whether the devices leave its own files alone. Looks at
/// the files, and so may wait for a disk.
pub fn check_new(
    document: &Document,
    dir: &DataDir,
    has_secret: &dyn Fn(&str) -> bool,
) -> Result<(), CheckError> {
    new_images(document, &[])
        .try_for_each(|(n, path)| check_raw(path).map_err(|reason| refused(n, reason)))?;
    check(document, has_secret)?;
    new_folders(document, None).try_for_each(|(place, path)| {
        apart(dir, path).map_err(|reason| CheckError::new(place, reason))
    })?;
    new_paths(document, &[])
        .try_for_each(|(n, path)| may_back(dir, path).map_err(|reason| refused(n, reason)))
}

/// Refuses new access rules that can never match. Stored ones are kept; see [`crate::warnings`].
fn check_new_rules(document: &Document, now: Option<&Document>) -> Result<(), CheckError> {
    let targets = now.iter().flat_map(|now| &now.iscsi.targets);
    let stored: HashSet<(&str, &str)> = targets
        .flat_map(|target| {
            target
                .access
                .iter()
                .map(|rule| (&*target.name, &*rule.initiator))
        })
        .collect();
    for (t, target) in document.iscsi.targets.iter().enumerate() {
        for (r, rule) in target.access.iter().enumerate() {
            if !stored.contains(&(&*target.name, &*rule.initiator))
                && let Some(reason) = pattern::fault(&rule.initiator)
            {
                return Err(CheckError::new(
                    format!("target[{t}].access[{r}].initiator"),
                    reason,
                ));
            }
        }
    }
    Ok(())
}

fn refused(device: usize, reason: String) -> CheckError {
    CheckError::new(format!("device[{device}].path"), reason)
}

fn check_raw(path: &Path) -> Result<(), String> {
    provision::check_raw(path).map_err(|error| error.to_string())
}

fn may_back(dir: &DataDir, path: &Path) -> Result<(), String> {
    match dir.may_back(path) {
        true => super::snapshot_locks::check_not_metadata(path),
        false => Err(format!(
            "{} is inside the data directory, where only files in images/ can back a device",
            path.display()
        )),
    }
}

/// What lies here is published to nobody, and cleared by nobody.
fn apart(dir: &DataDir, path: &Path) -> Result<(), String> {
    match dir.is_apart_from(path) {
        true => super::snapshot_locks::check_not_metadata(path),
        false => Err(format!(
            "{} overlaps the service's data directory; choose another directory",
            path.display()
        )),
    }
}

fn free(removals: &Removals, path: &Path) -> Result<(), String> {
    match removals.hold(path) {
        false => Ok(()),
        true => Err(format!(
            "file {} is being deleted; try again after the event file-deleted or file-not-deleted",
            path.display()
        )),
    }
}

/// Paths of devices that no `known` one has, with the places of their devices in the document.
fn new_paths<'a>(
    document: &'a Document,
    known: &'a [Device],
) -> impl Iterator<Item = (usize, &'a Path)> {
    let known: HashSet<_> = known.iter().map(|device| device.backing.path()).collect();
    let devices = document.iscsi.devices.iter().enumerate();
    devices.filter_map(move |(n, device)| {
        let path = device.backing.path()?;
        (!known.contains(&Some(path))).then_some((n, path))
    })
}

/// The new paths of image files whose format is to be checked.
fn new_images<'a>(
    document: &'a Document,
    known: &'a [Device],
) -> impl Iterator<Item = (usize, &'a Path)> {
    new_paths(document, known).filter(|(n, path)| {
        let device = &document.iscsi.devices[*n];
        matches!(device.backing, Backing::Image { .. }) && !device.force_raw && path.is_absolute()
    })
}

/// Branch cache and backup repository directories that are not in the current settings, with their settings keys.
fn new_folders<'a>(
    document: &'a Document,
    now: Option<&'a Document>,
) -> impl Iterator<Item = (String, &'a Path)> {
    let known: HashSet<&Path> = now.map_or_else(HashSet::new, |now| {
        folders(now).map(|(_, path)| path).collect()
    });
    folders(document).filter(move |(_, path)| !known.contains(path))
}

fn folders(document: &Document) -> impl Iterator<Item = (String, &Path)> {
    let branch = &document.branch;
    let contents = branch.contents.iter().enumerate();
    let published = contents.filter_map(|(n, content)| {
        let directory = content.directory.as_deref()?;
        Some((format!("branch.content[{n}].directory"), directory))
    });
    let caches = [
        ("branch.cache.directory", &branch.cache.directory),
        ("branch.hashes.directory", &branch.hashes.directory),
    ];
    let caches = caches
        .into_iter()
        .filter_map(|(place, path)| Some((place.to_owned(), path.as_deref()?)));
    let repositories = document.repositories.iter().enumerate();
    let repositories = repositories.filter_map(|(n, repository)| match repository.destination() {
        backup::Location::Directory(path) => Some((format!("repository[{n}].location"), path)),
        _ => None,
    });
    published.chain(caches).chain(repositories)
}

/// Targets know this host's disks by its initiator name: it does not change while there are any.
fn check_name(document: &Document, now: Option<&Document>) -> Result<(), CheckError> {
    let (next, now) = (&document.initiator, now.map(|now| &now.initiator));
    let stays = |id: &str| next.attachment(id).is_some();
    match now.filter(|now| now.name.is_some() && now.name != next.name) {
        Some(now) if now.attachments.iter().any(|at| stays(&at.id)) => {
            let reason = "cannot be changed while LUNs are attached; disconnect them first with `sanctum initiator disconnect`";
            Err(CheckError::new("initiator.name", reason))
        }
        _ => Ok(()),
    }
}

/// Only `sanctum gateway leave` ends or changes a membership, which the other gateways rely on.
fn check_membership(document: &Document, now: Option<&Document>) -> Result<(), CheckError> {
    let identity = |document| {
        membership(document).map(|ceph| {
            (
                &ceph.group,
                &ceph.pool,
                &ceph.secret,
                &ceph.name,
                ceph.number,
            )
        })
    };
    match now.and_then(identity) {
        Some(active) if identity(document) != Some(active) => {
            let reason = "cannot remove this host from its gateway group, or change its group, pool, secret, name or number; first run `sanctum gateway leave`";
            Err(CheckError::new("ceph", reason))
        }
        _ => Ok(()),
    }
}

/// A group that is named anew must be there. One that went since keeps no change from being made.
fn check_group(document: &Document, now: Option<&Document>) -> Result<(), CheckError> {
    let group = document.service.api_group.as_deref();
    let before = now.and_then(|now| now.service.api_group.as_deref());
    match group {
        Some(name) if group != before && group_id(name).is_none() => {
            let reason = format!("group `{name}` does not exist on this host");
            Err(CheckError::new("service.api_group", reason))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_the_services_own_is_not_published() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = DataDir::make(&temporary.path().join("data")).unwrap();
        let link = temporary.path().join("link");
        std::os::unix::fs::symlink(dir.path(), &link).unwrap();
        let checked = |path: &Path| {
            let text = format!(
                "version = 1\nservice.role = \"branch\"\n[[branch.content]]\npath = \"/\"\ndirectory = {path:?}\n"
            );
            let document = settings::parse(text.as_bytes()).unwrap();
            check_new(&document, &dir, &|_| true).map_err(|error| error.path)
        };
        let images = temporary.path().join("images");
        assert_eq!(checked(&images), Ok(()));
        for wrong in [
            Path::new("/"),
            temporary.path(),
            &dir.path().join("secrets"),
            &link,
        ] {
            assert_eq!(checked(wrong).unwrap_err(), "branch.content[0].directory");
        }
    }
}
