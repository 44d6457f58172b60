//! Gives an existing device other storage in one settings revision.
//!
//! The data path cannot change the storage of an open device, so it first closes the device. The stored settings
//! always have the device and its LUNs: after a crash, the service starts with either the old or the new storage.

use api::{Code, Problem};
use iscsi_target::provision::ImageFault;
use san_config::Device;
use settings::Document;

use super::{Admin, NewSecrets};
use crate::{By, Changed, errors};

fn replace(document: &mut Document, old: &Device, new: Device) -> Result<(), Problem> {
    let found = document
        .iscsi
        .devices
        .iter_mut()
        .find(|device| *device == old);
    *found.ok_or_else(|| {
        Problem::new(
            Code::InUse,
            format!("device {} was changed or deleted in the meantime", old.name),
        )
        .next("repeat the command")
    })? = new;
    Ok(())
}

impl Admin {
    /// Checks that `new` can replace `old` now.
    #[boxed::future]
    pub async fn check_replacement(
        &self,
        old: &Device,
        new: &Device,
        secrets: &NewSecrets,
    ) -> Result<(), Problem> {
        let (mut document, name) = (self.current()?.document.clone(), &old.name);
        // The new storage would lack the fencing state, and so admit every writer.
        if self
            .san()
            .devices()
            .iter()
            .any(|live| live.name == *name && live.cluster.is_some())
            || is_granted_to_cluster(&document, name)
        {
            return Err(
                Problem::new(Code::InUse, format!("device {name} belongs to a cluster"))
                    .next("restore it as a new device, and add that to the cluster"),
            );
        }
        self.check_logged_out(&document, name)?;
        replace(&mut document, old, new.clone())?;
        let secrets = secrets.clone();
        let old = old.clone();
        let checked = self.look(move |admin| {
            check_image_stays(admin, &old)?;
            admin
                .check_with(&document, &secrets)
                .map_err(|error| errors::settings_refused(&[error.to_string()]))
        });
        checked.await
    }

    /// Replaces `old` with `new`, which has the same name. Call this within [`Self::alone`].
    #[boxed::future]
    pub async fn replace_device_alone(
        &self,
        by: &By,
        what: &str,
        old: Device,
        new: Device,
        secrets: NewSecrets,
    ) -> Result<Changed<()>, Problem> {
        self.check_replacement(&old, &new, &secrets).await?;
        let current = self.current()?;
        // A local device that failed to open has no serial number, and needs no closing.
        if old.backing.is_rbd()
            || self
                .san()
                .devices()
                .iter()
                .any(|live| live.name == old.name && !live.serial.is_empty())
        {
            self.serve_unsaved(&without(&current.document, &old.name))
                .await?;
        }
        let replaced = async {
            // An initiator may have logged in and read the old data before the device closed.
            self.check_logged_out(&current.document, &old.name)?;
            self.edit_all_alone(by, what, move |document| {
                Ok((replace(document, &old, new)?, secrets))
            })
            .await
        };
        match replaced.await {
            Ok(changed) => Ok(changed),
            Err(problem) => Err(match self.serve_unsaved(&self.current()?.document).await {
                Ok(()) => problem,
                Err(left) => problem.detail(format!(
                    "the device stays closed until the service restarts: {}",
                    left.what
                )),
            }),
        }
    }

    async fn serve_unsaved(&self, document: &Document) -> Result<(), Problem> {
        let prepared = self
            .prepare(document, None)
            .await
            .map_err(|error| errors::service(&error))?;
        // The change holds even if a failed disk cannot be flushed.
        if let Err(error) = self.ask(prepared.commit()).await {
            tracing::warn!(%error, "the replaced storage did not close cleanly");
        }
        Ok(())
    }

    fn check_logged_out(&self, document: &Document, device: &str) -> Result<(), Problem> {
        let targets = document
            .iscsi
            .targets
            .iter()
            .filter(|target| target.luns.iter().any(|lun| lun.device == device));
        let mut sessions = self.san().sessions().into_iter();
        match sessions.find(|session| {
            targets
                .clone()
                .any(|target| target.name.eq_ignore_ascii_case(&session.target))
        }) {
            None => Ok(()),
            Some(session) => Err(Problem::new(
                Code::InUse,
                format!(
                    "{} is logged in to target {} of device {device}",
                    session.initiator, session.target
                ),
            )
            .next("log out the target's initiators")),
        }
    }
}

fn without(document: &Document, device: &str) -> Document {
    let mut document = document.clone();
    document.iscsi.devices.retain(|other| other.name != device);
    for target in &mut document.iscsi.targets {
        target.luns.retain(|lun| lun.device != device);
        for map in target
            .access
            .iter_mut()
            .filter_map(|rule| rule.luns.as_mut())
        {
            map.retain(|mapping| target.luns.iter().any(|lun| lun.number == mapping.lun));
        }
    }
    document
}

/// Whether a cluster's access rule names the device. The rule outlasts a lost sidecar file.
fn is_granted_to_cluster(document: &Document, device: &str) -> bool {
    document.iscsi.targets.iter().any(|target| {
        let rules = target.access.iter().filter(|rule| {
            rule.initiator
                .starts_with("iqn.2026-11.local.sanctum:cluster.")
        });
        let mut granted = rules.flat_map(|rule| rule.luns.iter().flatten());
        granted.any(|seen| {
            target
                .luns
                .iter()
                .any(|lun| lun.number == seen.lun && lun.device == device)
        })
    })
}

/// Refuses to close an image that is no longer at its path: the open file may be the only copy of its data. Blocks.
fn check_image_stays(admin: &Admin, device: &Device) -> Result<(), Problem> {
    match admin
        .san()
        .running()
        .and_then(|service| service.find_image_fault(&device.name))
    {
        Some(fault @ (ImageFault::Missing | ImageFault::Replaced)) => {
            let (name, remedy) = (&device.name, fault.remedy(&device.name));
            Err(Problem::new(Code::InUse, format!("cannot replace device {name}: {}", fault.cause()))
                .next(format!("to discard that data, restart the service and repeat the restore. Otherwise: {remedy}")))
        }
        _ => Ok(()),
    }
}
