//! Reads and writes accounts. TOTP keys and the directory password are encrypted with `sealing.key` beside the file.

use std::error::Error;
use std::path::Path;

use api::Secret;
use trust::{Keyring, files};

use super::Accounts;

const KEY_FILE: &str = "sealing.key";
const LABEL: &str = "accounts";

impl Accounts {
    fn secrets(&mut self) -> Vec<&mut Secret> {
        let keys = self
            .users
            .iter_mut()
            .filter_map(|user| Some(&mut user.totp.as_mut()?.key));
        keys.chain(
            self.directory
                .as_mut()
                .map(|directory| &mut directory.bind_password),
        )
        .collect()
    }

    pub(crate) fn read(file: &Path) -> Result<Self, Box<dyn Error>> {
        let mut accounts: Self = serde_json::from_slice(&files::read(file)?)?;
        accounts.check()?;
        let secrets = accounts.secrets();
        if !secrets.is_empty() {
            let key = Keyring::load(&file.with_file_name(KEY_FILE))?;
            for secret in secrets {
                *secret = Secret::new(std::str::from_utf8(&key.open(LABEL, secret.expose())?)?);
            }
        }
        Ok(accounts)
    }

    /// What is usable without the key. Directory users and users with a second factor cannot sign in.
    pub(crate) fn read_without_secrets(file: &Path) -> Option<Self> {
        let mut accounts: Self = serde_json::from_slice(&files::read(file).ok()?).ok()?;
        accounts.check().ok()?;
        (accounts.directory, accounts.origin) = (None, None);
        accounts.users.retain(|user| user.directory.is_none());
        for secret in accounts.secrets() {
            *secret = Secret::new("");
        }
        Some(accounts)
    }

    /// Renames the file and its key to `*.damaged`.
    pub(crate) fn move_aside(file: &Path) -> std::io::Result<()> {
        for path in [file.with_file_name(KEY_FILE), file.to_owned()] {
            if path.try_exists()? {
                std::fs::rename(&path, path.with_extension("damaged"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn write(&self, file: &Path) -> Result<(), Box<dyn Error>> {
        let mut sealed = self.clone();
        let secrets = sealed.secrets();
        if !secrets.is_empty() {
            let key_file = file.with_file_name(KEY_FILE);
            if !key_file.try_exists()? {
                Keyring::create(LABEL)?.save(&key_file)?;
            }
            let key = Keyring::load(&key_file)?;
            for secret in secrets {
                *secret = Secret::new(key.seal(LABEL, secret.expose().as_bytes())?);
            }
        }
        let forms = [
            serde_json::to_vec_pretty(&sealed)?,
            serde_json::to_vec(&sealed)?,
        ];
        let readable = forms
            .iter()
            .find(|text| text.len() as u64 <= trust::limits::FILE_BYTES_MAX);
        Ok(files::write(
            file,
            readable.ok_or("the file would be too large")?,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use api::people::UserRole;

    use super::*;
    use crate::accounts::User;
    use crate::totp::tests::{KEY, enrolled};

    #[test]
    fn a_totp_key_is_stored_encrypted() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("people.json");
        let mut accounts = Accounts::default();
        accounts
            .add_user(User::local("anna", UserRole::Viewer, Secret::new("hash")))
            .unwrap();
        accounts.enable_totp("anna", enrolled().0).unwrap();
        accounts.write(&file).unwrap();
        assert!(!std::fs::read_to_string(&file).unwrap().contains(KEY));
        assert_eq!(Accounts::read(&file).unwrap().secrets()[0].expose(), KEY);
        std::fs::remove_file(file.with_file_name(KEY_FILE)).unwrap();
        assert!(
            Accounts::read(&file)
                .unwrap_err()
                .to_string()
                .contains(KEY_FILE)
        );
    }
}
