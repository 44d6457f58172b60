//! Checks of the `[[repository]]` sections.

use std::path::Component;

use san_config::backup::{Location, Repository};
use san_config::schedule::Schedule;

use crate::document::is_label;
use crate::limits;
use crate::problem::CheckError;

/// An error holds the key and the reason.
type Checked = Result<(), (&'static str, String)>;

pub(crate) fn check(repositories: &[Repository], schedules: &[Schedule]) -> Result<(), CheckError> {
    if repositories.len() > limits::REPOSITORIES_MAX {
        let reason = format!(
            "at most {} repositories are allowed",
            limits::REPOSITORIES_MAX
        );
        return Err(CheckError::new("repository", reason));
    }
    for (index, repository) in repositories.iter().enumerate() {
        check_values(repository, &repositories[..index])
            .and_then(|()| check_destination(repository))
            .map_err(|(key, reason)| {
                CheckError::new(format!("repository[{index}].{key}"), reason)
            })?;
    }
    for (index, schedule) in schedules.iter().enumerate() {
        if let Some(name) = &schedule.repository
            && !repositories.iter().any(|other| other.name == *name)
        {
            let reason = format!("backup repository `{name}` does not exist");
            return Err(CheckError::new(
                format!("schedule[{index}].repository"),
                reason,
            ));
        }
    }
    Ok(())
}

fn check_values(repository: &Repository, earlier: &[Repository]) -> Checked {
    let Repository { name, location, .. } = repository;
    if !is_label(name, limits::HOST_NAME_BYTES) || name.starts_with(['.', '-', '_']) {
        let reason = format!(
            "must be 1 to {} letters, digits, \"-\", \"_\" and \".\", starting with a letter or digit",
            limits::HOST_NAME_BYTES
        );
        return Err(("name", reason));
    }
    for other in earlier {
        if other.name == *name {
            return Err((
                "name",
                "another repository already has this name".to_owned(),
            ));
        }
        if other.location.trim_end_matches('/') == location.trim_end_matches('/') {
            return Err((
                "location",
                format!("repository `{}` already has this location", other.name),
            ));
        }
    }
    let texts = [
        ("location", Some(location)),
        ("user", repository.user.as_ref()),
        ("region", repository.region.as_ref()),
    ];
    for (key, text) in texts {
        if text.is_some_and(|text| text.is_empty() || text.contains(char::is_control)) {
            return Err((
                key,
                "must not be empty or contain control characters".to_owned(),
            ));
        }
    }
    let rates = [
        ("device_rate", repository.device_rate),
        ("transfer_rate", repository.transfer_rate),
    ];
    for (key, rate) in rates {
        if (1..limits::BACKUP_RATE_MIN).contains(&rate) {
            let least = user_text::size::show(limits::BACKUP_RATE_MIN);
            return Err((
                key,
                format!("must be at least {least} per second, or 0 for no limit"),
            ));
        }
    }
    Ok(())
}

fn check_destination(repository: &Repository) -> Checked {
    let refused = |key, reason: &str| Err((key, reason.to_owned()));
    let is_pem = |ca: &str| ca.contains("BEGIN CERTIFICATE") && !ca.contains("PRIVATE KEY");
    match repository.destination() {
        Location::Directory(path)
            if !path.is_absolute()
                || path.components().any(|part| part == Component::ParentDir) =>
        {
            refused(
                "location",
                "must be an absolute path without \"..\", \"rest:URL\" or \"s3:URL\"",
            )
        }
        Location::Directory(_) | Location::Rest(_) if repository.region.is_some() => {
            refused("region", "applies only to S3")
        }
        Location::Directory(_) if repository.user.is_some() => {
            refused("user", "does not apply to a directory")
        }
        Location::Directory(_) if repository.ca.is_some() => {
            refused("ca", "does not apply to a directory")
        }
        Location::Directory(_) => Ok(()),
        Location::S3(_) if repository.user.is_none() => {
            refused("user", "S3 requires an access key ID")
        }
        _ if !repository.ca.as_deref().is_none_or(is_pem) => {
            refused("ca", "must hold PEM certificates and no private key")
        }
        Location::Rest(url) | Location::S3(url) => match url.split_once("://") {
            _ if url.contains('@') => refused(
                "location",
                "the URL must not contain credentials; give the user and the secret separately",
            ),
            Some(("http" | "https", address)) if !address.is_empty() => Ok(()),
            _ => refused("location", "the URL must start with https:// or http://"),
        },
    }
}
