//! Settings that cannot be used: bring a kept generation back, or take what a person wrote.

use std::path::Path;

use api::{Code, Problem};
use auth::Caller;
use changes::data_dir::{DataDir, Lock};
use changes::{errors, host_backup};
use settings::backup::{Backup, FILE_BYTES_MAX};
use settings::{Document, LoadError, Secrets, Store};

/// Brings a generation back; the newest that is whole unless one is named.
///
/// # Errors
/// The settings are well, nothing can be restored, or the service runs.
pub(crate) fn restore(data_dir: &Path, generation: Option<u64>) -> Result<(), Problem> {
    let (dir, _lock, store, secrets) = open(data_dir)?;
    let number = match (store.load(), generation) {
        (Ok(_), _) => {
            return Err(Problem::new(
                Code::Refused,
                "nothing to restore: the current settings are intact",
            )
            .next("to roll back to an earlier revision, start the service and run `sanctum settings rollback REVISION`"));
        }
        (Err(LoadError::Absent { .. }), _) => {
            return Err(Problem::new(
                Code::NotFound,
                format!(
                    "nothing to restore: {} has no settings or saved revisions",
                    dir.path().display()
                ),
            )
            .next(format!(
                "create the settings with `sanctum setup --data-dir {}`",
                api::quoted(dir.path())
            )));
        }
        (Err(_), Some(number)) => number,
        (Err(error), None) => newest(&error).ok_or_else(|| errors::load(&error, dir.path()))?,
    };
    let plan = store
        .propose_restore(number, &|document| checked(document, &dir, &secrets))
        .map_err(|error| errors::propose(&error))?;
    let why = format!("restore revision {number}");
    let made = store
        .commit(plan, &Caller::this_user(), &why)
        .map_err(|error| errors::commit(&error))?;
    println!("restored revision {number} as revision {}", made.number);
    Ok(())
}

/// Takes the current file as it is.
///
/// # Errors
/// It is no settings document, or the service runs.
pub(crate) fn adopt(data_dir: &Path) -> Result<(), Problem> {
    let (dir, _lock, store, secrets) = open(data_dir)?;
    if store.load().is_ok() {
        println!("nothing to adopt: the settings file has not been edited");
        return Ok(());
    }
    let plan = store
        .propose_adoption(&|document| checked(document, &dir, &secrets))
        .map_err(|error| errors::propose(&error))?;
    let made = store
        .commit(plan, &Caller::this_user(), "adopt the edited file")
        .map_err(|error| errors::commit(&error))?;
    println!("adopted the edited settings as revision {}", made.number);
    Ok(())
}

/// Restores a host backup and returns notes. Standard input has the passphrase on its first line, then the backup.
pub(crate) fn restore_backup(data_dir: &Path) -> Result<Vec<String>, Problem> {
    let input = user_text::read(std::io::stdin().lock(), 2 * FILE_BYTES_MAX);
    let input = input.map_err(|error| tasks::internal(&error))?;
    let (passphrase, text) = input.split_once('\n').unwrap_or_default();
    let backup = Backup::parse(text).and_then(|file| file.open(passphrase));
    host_backup::restore(
        data_dir,
        &backup.map_err(|error| host_backup::problem(&error))?,
    )
}

fn open(data_dir: &Path) -> Result<(DataDir, Lock, Store, Secrets), Problem> {
    let dir = DataDir::open(data_dir)?;
    let lock = dir.lock()?;
    host_backup::finish_restore(&dir)?;
    let store = Store::open(dir.path()).map_err(|error| tasks::internal(&error))?;
    let secrets = Secrets::load(dir.path()).map_err(|error| errors::secrets(&error))?;
    Ok((dir, lock, store, secrets))
}

fn checked(
    document: &Document,
    dir: &DataDir,
    secrets: &Secrets,
) -> Result<(), settings::CheckError> {
    changes::check_new(document, dir, &|name| secrets.contains(name))
}

fn newest(error: &LoadError) -> Option<u64> {
    match error {
        LoadError::Missing { restorable, .. }
        | LoadError::Unusable { restorable, .. }
        | LoadError::Changed { restorable, .. } => restorable.as_ref().map(|kept| kept.number),
        LoadError::Absent { .. } | LoadError::Read { .. } => None,
    }
}
