//! Adds measurements up to the capacity of devices and file systems.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use api::config::{Backing, Device, Provisioning};
use api::health::{DeviceSpace, FileSystemSpace, HealthStatus, StorageCapacity};
use api::view::DeviceInfo;
use changes::Admin;
use user_text::size::show;

use crate::limits;
use crate::probe::Measurements;

/// The default directory of images. `DataDir::images` would wait for the disk.
pub(crate) fn image_directory(admin: &Admin) -> PathBuf {
    admin.data_dir().path().join("images")
}

/// An image file of a device.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Image<'a> {
    pub(crate) path: &'a Path,
    size: u64,
    /// Whether writes allocate space.
    pub(crate) grows: bool,
}

impl<'a> Image<'a> {
    pub(crate) fn of(device: &'a Device) -> Option<Self> {
        let Backing::Image {
            path,
            size,
            provisioning,
            read_only,
            ..
        } = &device.backing
        else {
            return None;
        };
        Some(Self {
            path,
            size: *size,
            grows: *provisioning == Provisioning::Thin && !read_only,
        })
    }

    /// Counts the image in its file system. Returns the bytes that it may still allocate.
    pub(crate) fn add_to(self, space: &mut FileSystemSpace, allocated: u64) -> u64 {
        let unallocated = if self.grows {
            self.size.saturating_sub(allocated)
        } else {
            0
        };
        space.provisioned = space.provisioned.saturating_add(self.size);
        space.unallocated = space.unallocated.saturating_add(unallocated);
        unallocated
    }
}

/// The facts that one host's capacity follows from.
#[derive(Debug)]
pub(crate) struct Storage<'a> {
    pub(crate) host: &'a str,
    /// Directories that the service or a role writes to.
    pub(crate) directories: &'a [PathBuf],
    pub(crate) devices: &'a [Device],
    pub(crate) live: &'a [DeviceInfo],
    pub(crate) measured: &'a Measurements,
    /// The file systems of the previous evaluation, for hysteresis.
    pub(crate) previous: &'a [FileSystemSpace],
}

impl Storage<'_> {
    pub(crate) fn capacity(&self) -> StorageCapacity {
        let previous: HashMap<_, _> = self
            .previous
            .iter()
            .map(|space| (&space.mount_point, space.status))
            .collect();
        let images = self
            .devices
            .iter()
            .filter_map(|device| Some((&device.name, Image::of(device)?)));
        let directories = self.directories.iter().map(|path| (path.as_path(), None));
        let (mut file_systems, mut positions, mut measured) =
            (Vec::new(), HashMap::new(), HashMap::new());
        for (path, image) in directories.chain(images.map(|named| (named.1.path, Some(named)))) {
            let Some(usage) = self.measured.paths.get(path) else {
                continue;
            };
            let mount_point = &usage.file_system.mount_point;
            let position = *positions.entry(mount_point).or_insert_with(|| {
                file_systems.push(FileSystemSpace {
                    host: self.host.to_owned(),
                    ..FileSystemSpace::clone(&usage.file_system)
                });
                file_systems.len() - 1
            });
            let space = &mut file_systems[position];
            // Thick images may fill their file system without harm.
            if image.is_none_or(|(_, image)| image.grows) {
                space.status = severity(
                    space.percent_used(),
                    previous.get(mount_point).copied().unwrap_or_default(),
                );
            }
            if let Some((name, image)) = image {
                let device = DeviceSpace {
                    name: name.clone(),
                    mount_point: Some(mount_point.clone()),
                    provisioned: image.size,
                    used: usage.allocated.min(image.size),
                    free: image.add_to(space, usage.allocated).min(space.free),
                    ..DeviceSpace::default()
                };
                measured.insert(name, device);
            }
        }
        let device = |live: &DeviceInfo| {
            measured.remove(&live.name).unwrap_or_else(|| DeviceSpace {
                name: live.name.clone(),
                provisioned: live.size,
                used: live.size,
                ..DeviceSpace::default()
            })
        };
        StorageCapacity {
            file_systems,
            devices: self.live.iter().map(device).collect(),
        }
    }
}

pub(crate) fn severity(percent: u8, previous: HealthStatus) -> HealthStatus {
    let thresholds = [
        (HealthStatus::Critical, limits::SPACE_CRITICAL),
        (HealthStatus::Warning, limits::SPACE_WARNING),
    ];
    let reached = thresholds.into_iter().find(|(status, threshold)| {
        let margin = if previous >= *status {
            limits::SPACE_HYSTERESIS
        } else {
            0
        };
        percent + margin >= *threshold
    });
    reached.map_or(HealthStatus::Ok, |(status, _)| status)
}

/// Describes a file system whose thin images can outgrow its free space.
pub(crate) fn overcommitment(space: &FileSystemSpace) -> Option<String> {
    (space.unallocated > space.free).then(|| {
        format!(
            "file system {} is overcommitted: its thin images can grow by {}, but only {} is free",
            space.mount_point,
            show(space.unallocated),
            show(space.free)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use HealthStatus::{Critical, Ok, Warning};

    #[test]
    fn usage_near_a_threshold_does_not_flap() {
        let mut status = Ok;
        let seen = [79, 80, 79, 90, 97, 98, 96, 95, 78, 77].map(|percent| {
            status = severity(percent, status);
            status
        });
        assert_eq!(
            seen,
            [
                Ok, Warning, Warning, Warning, Warning, Critical, Critical, Warning, Warning, Ok
            ]
        );
    }
}
