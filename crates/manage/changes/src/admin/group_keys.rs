//! The keys of a gateway group: this gateway's private key, the group secret, tokens, and the keys of kept images.

use std::collections::BTreeSet;

use api::{Problem, Secret};
use events::Draft;
use san_config::{Backing, Ceph};

use super::Admin;
use crate::secret_names::free_secret_name;
use crate::shared::{self, ImageKey, State};
use crate::{errors, limits};

impl Admin {
    /// Stores a secret without a settings revision. Call it within [`Admin::alone`].
    async fn store_secret(&self, name: &str, value: &Secret) -> Result<(), Problem> {
        let (admin, name, value) = (self.clone(), name.to_owned(), value.clone());
        let stored = tasks::blocking(move || {
            admin.change_secrets(|stored| {
                stored.stage_none()?;
                stored.set(&name, value.expose().into())
            })
        });
        stored
            .await?
            .map(drop)
            .map_err(|error| errors::secrets(&error))
    }

    /// This gateway's public key. The first call generates the key pair.
    pub(super) async fn public_key(&self, ceph: &Ceph) -> Result<String, Problem> {
        let name = shared::private_key_name(ceph);
        if let Some(stored) = self.secret_of(&name) {
            return shared::public_key(&Secret::new(stored));
        }
        let private = shared::random_secret()?;
        self.store_secret(&name, &private).await?;
        shared::public_key(&private)
    }

    /// Stores a new group secret, and passes it to the data path.
    #[boxed::future]
    pub(super) async fn adopt_secret(&self, ceph: &Ceph, secret: &Secret) -> Result<(), Problem> {
        if self.secret_of(&ceph.secret).as_deref() != Some(secret.expose()) {
            self.store_secret(&ceph.secret, secret).await?;
        }
        if let Some(service) = self.san().running() {
            service.set_group_secret(secret.expose().as_bytes());
        }
        Ok(())
    }

    pub(super) fn announce_rotation(&self, ceph: &Ceph, state: &State) {
        let (code, what) = (
            "gateway-secret-rotated",
            "The gateway group has a new secret",
        );
        let next = "a saved join token cannot rebuild the group; save the output of `sanctum gateway recovery-key`";
        self.events().record(match state.keyring.recovery {
            Some(_) => Draft::info(code, &ceph.group, what),
            None => Draft::warning(code, &ceph.group, what).next_step(next),
        });
    }

    /// Creates the private key of a join token, or replaces the recovery key and with it the group secret.
    /// Call it within [`Admin::alone`].
    ///
    /// Release 30bc503b joins only with the group secret. A token includes it while a member runs that release, and so
    /// issues such tokens anyway. The secret then rotates after the last upgrade.
    #[boxed::future]
    pub async fn new_group_key(&self, is_recovery: bool) -> Result<shared::Credentials, Problem> {
        let mut secret = None;
        let private = shared::random_secret()?;
        let public = shared::public_key(&private)?;
        self.update_shared(&mut |state| {
            if is_recovery {
                state.keyring.recovery = Some(public.clone());
                state.keyring.revoke();
            } else {
                secret = state.outdated().next().map(|_| state.secret.clone());
                state.keyring.rotation_due |= secret.is_some();
                state
                    .keyring
                    .add_token(public.clone(), jiff::Timestamp::now().as_second());
            }
            Ok(())
        })
        .await?;
        // The previous recovery key is gone, so the caller must get the new one. A failed pull is repeated.
        let _ = self.pull_shared().await;
        Ok(shared::Credentials {
            secret,
            private_key: Some(private),
        })
    }

    /// Copies the key of a kept image from the group to the secrets store, and returns its name. Blocks.
    pub(super) fn restore_image_key(
        &self,
        pool: &ceph::Pool,
        id: &str,
    ) -> Result<Option<String>, Problem> {
        let Some(view) = self.group_view() else {
            return Ok(None);
        };
        let mut keys = iscsi_target::Secrets::new();
        for (index, image) in view.state.keyring.images.iter().enumerate() {
            keys.insert(index.to_string(), image.key.expose().as_bytes().to_vec());
        }
        let found =
            iscsi_target::rbd_key_of(pool, id, &keys).map_err(|error| errors::service(&error))?;
        let Some(image) =
            found.and_then(|index| view.state.keyring.images.get(index.parse::<usize>().ok()?))
        else {
            return Ok(None);
        };
        let (base, key) = (format!("disk-key.{id}"), image.key.clone());
        tokio::runtime::Handle::current().block_on(self.alone(|admin| async move {
            let name = free_secret_name(&base, |name| admin.has_secret(name));
            admin.store_secret(&name, &key).await?;
            Ok(Some(name))
        }))
    }

    /// Removes the group's copy of a key for the images that no longer exist. A clone has the same key, and keeps it.
    pub(super) async fn drop_image_key(&self, name: &str) -> Result<(), Problem> {
        let key = self.secret_of(name).map(Secret::new);
        let mut images = self
            .group_view()
            .map(|view| view.state.keyring.images.clone())
            .unwrap_or_default();
        images.retain(|image| Some(&image.key) == key.as_ref());
        if images.is_empty() {
            return Ok(());
        }
        let client = self.ceph_client().await?;
        let deleted = self.call_ceph(limits::SHARED_CALL_TIME_MAX, move || {
            images.retain(|ImageKey { pool, id, .. }| {
                let state = id
                    .as_ref()
                    .map(|id| client.pool(pool)?.read_map(&ceph::lun_object(id)));
                matches!(state, Some(Ok(state)) if state.is_empty())
            });
            Ok(images)
        });
        let deleted = deleted.await?;
        self.update_shared(&mut |state| {
            state
                .keyring
                .images
                .retain(|image| !deleted.contains(image));
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Gives the group the keys of images that this host kept before an upgrade, or before it was a member.
    #[boxed::future]
    pub async fn share_image_keys(&self) -> Result<(), Problem> {
        let (config, unused) = (&self.current()?.document.iscsi, self.unused_secrets()?);
        let is_used = |name| {
            config
                .devices
                .iter()
                .any(|it| it.encryption.as_deref() == Some(name))
        };
        let stored = self.secrets();
        if stored
            .iter()
            .all(|(name, secret)| !super::keys::is_key(secret) || is_used(name))
        {
            return Ok(());
        }
        let mut pools = BTreeSet::from_iter(config.ceph.iter().map(|ceph| ceph.pool.clone()));
        pools.extend(
            config
                .devices
                .iter()
                .filter_map(|device| match &device.backing {
                    Backing::Rbd { pool, .. } => Some(pool.clone()),
                    _ => None,
                }),
        );
        let (admin, client) = (self.clone(), self.ceph_client().await?);
        let found = self.call_ceph(limits::KEY_SEARCH_TIME_MAX, move || {
            let mut found = Vec::new();
            for name in pools {
                let pool = match client.pool(&name) {
                    Err(ceph::Error::NoPool { .. }) => continue,
                    pool => pool.map_err(errors::ceph)?,
                };
                let directory = pool.read_map("rbd_directory").map_err(errors::ceph)?;
                for id in directory.keys().filter_map(|key| key.strip_prefix("id_")) {
                    if let Ok(Some(secret)) = iscsi_target::rbd_key_of(&pool, id, &unused)
                        && let Some(key) = admin.secret_of(&secret)
                    {
                        found.push(ImageKey {
                            pool: name.clone(),
                            id: Some(id.to_owned()),
                            key: Secret::new(key),
                        });
                    }
                }
            }
            Ok(found)
        });
        let found = found.await?;
        self.update_shared(&mut |state| {
            state.keyring.keep(found.clone());
            Ok(())
        })
        .await
        .map(drop)
    }
}
