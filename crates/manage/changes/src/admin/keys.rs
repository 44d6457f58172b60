//! Keys of encrypted devices. They are generated here and stored with the secrets. The data path requests a new key
//! when an initiator erases a device cryptographically.
//!
//! A key is kept when the settings no longer refer to it, because its device may be added again, and a settings change
//! never replaces it. It is removed together with the data.

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

use api::Problem;
use events::Draft;
use iscsi_target::provision::{self, ProvisionError};
use iscsi_target::{NotRenewed, Renewal};
use parking_lot::Mutex;
use san_config::{Backing, Device};
use secrecy::{ExposeSecret, SecretString};
use settings::{Document, SecretsError};
use tasks::blocking;

use super::{Admin, Inner, handed_over, overdue};
use crate::errors;

/// Gives the data path new keys, once there is somebody who keeps them.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    keeper: Arc<OnceLock<Weak<dyn Deref<Target = Inner> + Send + Sync>>>,
    /// Secrets whose new key the store may have, and the data path has not. Their old one is nowhere but in its memory.
    ahead: Arc<Mutex<HashSet<String>>>,
}

impl Keys {
    /// What the data path is started with.
    pub fn renewal(&self) -> Renewal {
        let keys = self.clone();
        Renewal::new(move |name| {
            let keys = keys.clone();
            Box::pin(async move { keys.renew(&name).await })
        })
    }

    /// From now on there is somebody.
    pub fn kept_by(&self, admin: &Admin) {
        // The first one stays.
        let _ = self.keeper.set(Arc::downgrade(&admin.0));
    }

    async fn renew(&self, name: &str) -> Result<(), NotRenewed> {
        let admin = self.keeper.get().and_then(Weak::upgrade).map(Admin);
        let admin = admin.ok_or(NotRenewed::Later)?;
        let (of, ahead) = (name.to_owned(), Arc::clone(&self.ahead));
        let renewed = admin.alone_at_last(move |admin| async move {
            Ok(Box::pin(admin.renew_key(&of, &ahead)).await)
        });
        // What broke off may have come about.
        match renewed.await.unwrap_or(Err(NotRenewed::Later)) {
            // That the device keeps its old one would be true up to the next start.
            Err(NotRenewed::Refused(reason)) if self.ahead.lock().contains(name) => {
                Err(later(&reason))
            }
            renewed => renewed,
        }
    }
}

/// A key of chance.
pub fn new_key() -> Result<SecretString, Problem> {
    let key = provision::new_key().map_err(|error| errors::provision(&error))?;
    Ok(SecretString::from(key.as_str()))
}

/// Keys that go with a change: the memory that they were for is gone.
pub(super) fn outlived<'a>(before: &'a Document, after: &Document) -> HashSet<&'a str> {
    let stays = |device: &Device| {
        let mut devices = after.iscsi.devices.iter();
        devices.any(|other| other.name == device.name)
    };
    let devices = before.iscsi.devices.iter();
    devices
        .filter(|device| matches!(device.backing, Backing::Ram { .. }) && !stays(device))
        .filter_map(|device| device.encryption.as_deref())
        .collect()
}

/// It is tried again, and the log says why it has to be.
fn later(error: &dyn std::fmt::Display) -> NotRenewed {
    tracing::warn!(%error, "cannot store the new key of a device that is being erased; retrying later");
    NotRenewed::Later
}

/// Whether a secret is a device's key.
pub(super) fn is_key(secret: &SecretString) -> bool {
    provision::is_key(secret.expose_secret())
}

impl Admin {
    /// The secret that the data of a device to be are encrypted with; none where they are not. Looks at the disk.
    /// `encrypt`: the user asked for encryption.
    pub fn key_of(&self, device: &Device, encrypt: bool) -> Result<Option<String>, Problem> {
        let Some(path) = device.backing.path() else {
            return Ok(None);
        };
        let (of, dir) = (device.clone(), self.data_dir().path().to_owned());
        let secrets = handed_over(self.secrets().iter());
        let unused = self.unused_secrets()?;
        let look = move |_: &std::path::Path| {
            let named = provision::key_of(&of, &unused, &dir)
                .or_else(|_| provision::key_of(&of, &secrets, &dir));
            match named {
                Ok(None) => provision::key_without_sidecar(&of, &[unused, secrets], encrypt, &dir),
                named => named,
            }
        };
        let found = self.paths().look(path, look)?;
        match found {
            Err(error @ ProvisionError::KeyLost { .. }) => Err(errors::provision(&error)),
            // What else is wrong is told when it is opened.
            found => Ok(found.unwrap_or_default()),
        }
    }

    /// Like [`Self::key_of`], for an RBD image. Waits for Ceph.
    pub fn rbd_key_of(&self, pool: &ceph::Pool, image_id: &str) -> Result<Option<String>, Problem> {
        iscsi_target::rbd_key_of(pool, image_id, &self.unused_secrets()?).or_else(|error| {
            self.restore_image_key(pool, image_id)?
                .map(Some)
                .ok_or_else(|| errors::service(&error))
        })
    }

    /// The secrets that no device uses. A clone and its source have equal keys, and each needs a secret of its own.
    pub(super) fn unused_secrets(&self) -> Result<iscsi_target::Secrets, Problem> {
        let current = self.current()?;
        let devices = current.document.iscsi.devices.iter();
        let used: HashSet<&str> = devices
            .filter_map(|other| other.encryption.as_deref())
            .collect();
        let unused = handed_over(
            self.secrets()
                .iter()
                .filter(|(name, _)| !used.contains(*name)),
        );
        Ok(unused)
    }

    /// Puts a new key in the place of an old one, within a turn. No generation of the settings is made of it: whoever may erase a
    /// device could push all others out.
    async fn renew_key(
        &self,
        name: &str,
        ahead: &Mutex<HashSet<String>>,
    ) -> Result<(), NotRenewed> {
        let refused = |problem: Problem| NotRenewed::Refused(problem.what);
        let key = new_key().map_err(refused)?;
        let (admin, of) = (self.clone(), name.to_owned());
        let stored = blocking(move || {
            admin.change_secrets(|stored| {
                // What a change that was given up has left would bring the old one back.
                stored.stage_none()?;
                stored.set(&of, key)
            })
        });
        let stored = stored.await.map_err(|error| later(&error))?;
        if matches!(stored, Ok(_) | Err(SecretsError::NotConfirmed { .. })) {
            ahead.lock().insert(name.to_owned());
        }
        match stored {
            Ok(_) => {}
            // Either key may be there after a loss of power, until one is stable.
            Err(error @ SecretsError::NotConfirmed { .. }) => return Err(later(&error)),
            Err(error) => return Err(refused(errors::secrets(&error))),
        }
        let document = &self.current().map_err(|error| later(&error))?.document;
        let prepared = self.prepare(document, None).await;
        let prepared = prepared.map_err(|error| later(&error))?;
        let committed = self.ask(prepared.commit()).await;
        // The new key is in force also where something that had to end has not.
        if committed.as_ref().err().is_none_or(overdue) {
            ahead.lock().remove(name);
        }
        committed.map_err(|error| later(&error))
    }

    /// Removes a secret that settings changes keep. Call it within [`Admin::alone`].
    #[boxed::future]
    pub async fn drop_secret(&self, name: String) -> Result<(), Problem> {
        let admin = self.clone();
        let dropped = blocking(move || {
            admin.change_secrets(|stored| match stored.remove(&name) {
                Err(SecretsError::Unknown { .. }) => Ok(()),
                removed => removed.map_err(|error| errors::secrets(&error)),
            })
        });
        dropped.await?
    }

    /// Removes the key of data that are deleted, within a turn. Where that fails they are as good as there.
    #[boxed::future]
    pub async fn drop_key(&self, device: &str, name: String) {
        let shared = self.drop_image_key(&name).await;
        if let Err(problem) = self.drop_secret(name).await.and(shared) {
            let what = format!(
                "Cannot delete the encryption key of device {device} from the secrets store"
            );
            let draft = Draft::warning("key-not-removed", device, &what).cause(&problem.what);
            self.events().record(draft.next_step(&problem.next_step));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::StopBounds;
    use crate::admin::testing::serving;

    fn encrypted(backing: &str) -> Device {
        let text = format!(r#"{{"name":"{backing}","encryption":"{backing}","size":1048576,"#);
        let more = match backing {
            "ram" => r#""kind":"ram"}"#,
            _ => r#""kind":"image","path":"/d.img"}"#,
        };
        serde_json::from_str(&(text + more)).unwrap()
    }

    #[tokio::test]
    async fn a_key_stays_as_long_as_its_data_may_come_back() {
        let directory = tempfile::tempdir().unwrap();
        let admin = serving(&directory.path().join("data")).await;
        let stored = [
            ("image", new_key().unwrap()),
            ("ram", new_key().unwrap()),
            ("chap", SecretString::from("a-chap-secret")),
        ];
        let stored = stored.map(|(name, secret)| (name.to_owned(), secret));
        admin.change_secrets(|secrets| secrets.set_all(stored.into()).unwrap());
        let mut before = Document::default();
        before.iscsi.devices = vec![encrypted("image"), encrypted("ram")];
        // An older key of the image, and one of an image that comes from elsewhere.
        let come = ["image", "other"].map(|name| (name.to_owned(), new_key().unwrap()));
        let due = admin.due(&before, &Document::default(), come.to_vec());
        assert_eq!(due.dropped, ["chap", "ram"]);
        assert_eq!(super::super::transaction::names(&due.set), ["other"]);
        let come = vec![("image".to_owned(), new_key().unwrap())];
        let due = admin.due(&before, &before, come);
        assert_eq!(due.dropped, ["chap"]);
        assert!(due.set.is_empty());
        admin.stop(StopBounds::default()).await.unwrap();
    }

    #[tokio::test]
    async fn nobody_renews_a_key_before_there_is_somebody() {
        let directory = tempfile::tempdir().unwrap();
        let keys = Keys::default();
        assert_eq!(keys.renew("k").await, Err(NotRenewed::Later));
        let admin = serving(&directory.path().join("data")).await;
        let old = new_key().unwrap();
        admin.change_secrets(|secrets| secrets.set("k", old.clone()).unwrap());
        keys.kept_by(&admin);
        assert_eq!(keys.renew("k").await, Ok(()));
        let new = admin.secret_of("k").unwrap();
        assert!(provision::is_key(&new) && new != old.expose_secret());
        let again = settings::Secrets::load(&directory.path().join("data")).unwrap();
        assert_eq!(again.get("k").unwrap().expose_secret(), new);
        assert!(keys.ahead.lock().is_empty());
        admin.stop(StopBounds::default()).await.unwrap();
        drop(admin);
        assert_eq!(keys.renew("k").await, Err(NotRenewed::Later));
    }

    #[tokio::test]
    async fn nobody_says_that_a_key_stays_whose_place_another_one_has_taken() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let (keys, admin) = (Keys::default(), serving(&data).await);
        keys.kept_by(&admin);
        let (secrets, away) = (data.join("secrets"), directory.path().join("away"));
        std::fs::rename(&secrets, &away).unwrap();
        let refused = keys.renew("k").await;
        assert!(matches!(refused, Err(NotRenewed::Refused(_))));
        // An earlier one was stored, and did not get to the device.
        keys.ahead.lock().insert("k".to_owned());
        assert_eq!(keys.renew("k").await, Err(NotRenewed::Later));
        std::fs::rename(&away, &secrets).unwrap();
        assert_eq!(keys.renew("k").await, Ok(()));
        assert!(keys.ahead.lock().is_empty());
        admin.stop(StopBounds::default()).await.unwrap();
    }
}
