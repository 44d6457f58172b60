//! Finds the VM among the files of an import.

use crate::checksum::{Checksum, read_manifest};
use crate::descriptor::{self, Described, Disk, Hardware};
use crate::error::{Error, Result};
use crate::files::{Files, Match};
use crate::format::{Image, Links, MERGE, check_size, is_disk, is_named_as_snapshot};
use crate::input::Input;

/// Files without guest data or settings, whose loss is not worth a message.
const BOOKKEEPING: &[&str] = &[
    ".mf",
    ".log",
    ".scoreboard",
    ".hlog",
    ".vmxf",
    ".vmsd",
    "-ctk.vmdk",
    ".mrt",
    ".rct",
    ".ds_store",
];

/// Why files with these endings are not imported.
const REASONS: [(&[&str], &str); 8] = [
    (&[".nvram", ".vmgs"], "the VM gets new firmware settings"),
    (
        &[".vmss", ".vmem", ".vmrs", ".vsv", ".sav"],
        "saved memory cannot be used, so the guest boots",
    ),
    (
        &[".vmsn"],
        "only the current state is kept, without snapshots",
    ),
    (
        &[".vswp", ".lck"],
        "it shows that the VM may not have been shut down, and its disks may be inconsistent",
    ),
    (
        &[".vmcx"],
        "the hardware comes only from a hyper-v.json file (see the manual) and from options",
    ),
    (&[".vbox"], "export the VM as an OVA to keep its hardware"),
    (&[".iso"], "insert the disc with `sanctum vm cdrom`"),
    (&[".cert"], "the signature is not verified"),
];

/// A VM to import.
#[derive(Debug, Default)]
pub struct Package {
    /// The name of the descriptor or first file, without its extension.
    pub name: String,
    /// Hardware from the descriptor, if there is one, and everything that is not imported.
    pub hardware: Hardware,
    /// The size and the image of each disk. A blank disk has no image.
    pub disks: Vec<(u64, Option<Image>)>,
    /// The disks were found in a folder or archive without a descriptor.
    pub is_discovered: bool,
    /// The manifest's checksums, which the caller has to verify.
    pub checksums: Vec<(Checksum, Input)>,
}

impl Package {
    /// Checks everything except the checksums. `vm` selects one of several VMs. Blocks.
    ///
    /// # Errors
    /// A file is missing, or cannot be imported.
    pub fn open(files: &Files, vm: Option<&str>) -> Result<Self> {
        let mut package = match descriptor::select(files, vm)? {
            Some(described) => Self::of_descriptor(files, described)?,
            None => Self::of_images(files)?,
        };
        let images = Vec::from_iter(package.disks.iter().flat_map(|(_, image)| image));
        for file in &files.all {
            match Vec::from_iter(images.iter().filter(|image| image.uses(file)))[..] {
                [] if file.ends_with(BOOKKEEPING) || descriptor::is_descriptor(file) => {}
                [] => {
                    images
                        .iter()
                        .try_for_each(|image| check_current(files, &image.files[0].0, file))?;
                    let reason = REASONS.iter().find(|(endings, _)| file.ends_with(endings));
                    let reason = reason.map_or("it is not a disk of the VM", |(_, reason)| reason);
                    package
                        .hardware
                        .dropped
                        .push(format!("{} is not imported: {reason}", file.name));
                }
                [_] => {}
                [first, second, ..] => {
                    return Err(file.refuse(
                        format!("would be part of two disks, {} and {}", first.input.name, second.input.name),
                        "import the .vmx file or name the current disk; give disks from different folders different names",
                    ));
                }
            }
        }
        for manifest in files.all.iter().filter(|file| file.ends_with(&[".mf"])) {
            package.checksums.extend(read_manifest(manifest, files)?);
        }
        Ok(package)
    }

    fn of_descriptor(files: &Files, vm: Described<'_>) -> Result<Self> {
        let (descriptor, (hardware, disks)) = (vm.input, vm.content?);
        if disks.is_empty() {
            return Err(descriptor.refuse(
                "attaches no disk to its VM",
                "import the disk files instead",
            ));
        }
        let disks = disks.into_iter().map(|disk| match disk {
            Disk::Blank(size) => Ok((check_size(descriptor, size)?.next_multiple_of(512), None)),
            Disk::File { href, len } => {
                let file = files.find(descriptor, &href, Match::Name)?;
                let image = Image::open_chain(files, file.clone(), 1)?;
                // A raw disk has no header that would show a truncation.
                if image.size == file.len {
                    files
                        .stored(descriptor, &href)
                        .unwrap_or(file)
                        .require(0, len.unwrap_or(0))?;
                }
                Ok((image.size, Some(image)))
            }
        });
        let is_ovf = descriptor.ends_with(&[".ovf"]);
        let named = files
            .packed
            .first()
            .filter(|file| file.ends_with(&[".ova"]))
            .unwrap_or(descriptor);
        Ok(Self {
            name: if is_ovf { stem(named) } else { vm.name },
            hardware,
            disks: disks.collect::<Result<_>>()?,
            is_discovered: false,
            checksums: Vec::new(),
        })
    }

    /// Each chain of images is a disk.
    fn of_images(files: &Files) -> Result<Self> {
        let is_vm = |file: &&Input| {
            file.ends_with(&[".vmcx", ".vbox"])
                && !file.directory.to_lowercase().ends_with("snapshots")
        };
        if let Some(second) = files.all.iter().filter(is_vm).nth(1) {
            return Err(second.refuse(
                "belongs to a second VM",
                "import the folder of one VM, or name its disks",
            ));
        }
        // Older releases leave no definition at all in an export that is interrupted.
        let has_only_disks = files
            .all
            .iter()
            .all(|file| file.optional && file.ends_with(&[".qcow2"]));
        let is_export = |file: &&Input| {
            (file.optional && file.name.starts_with("vm.toml"))
                || (has_only_disks && file.ends_with(&["-disk0.qcow2"]))
        };
        if let Some(file) = files.all.iter().find(is_export) {
            return Err(file.refuse(
                "appears to be part of a `vm export`",
                "run `sanctum vm import` on the directory with the vm.toml, and repeat an export that lacks it; or name the disk files",
            ));
        }
        let (mut candidates, mut parts) = (Vec::new(), Vec::new());
        for file in &files.all {
            if !file.optional || is_disk(file)? {
                // A guest's data may look like a damaged header. Opening an image reports real damage.
                let links = Links::of(file).unwrap_or_default();
                parts.extend(
                    links
                        .extents
                        .iter()
                        .chain(&links.parent)
                        .flat_map(|name| files.find(file, name, Match::Name)),
                );
                candidates.push(file);
            }
        }
        candidates.sort_by_key(|file| parts.iter().any(|part| part.is(file)));
        let mut images = Vec::<Image>::new();
        for file in candidates {
            if !images.iter().any(|image| image.uses(file)) {
                images.push(Image::open_chain(files, file.clone(), 1)?);
            }
        }
        images.sort_by_cached_key(|image| files.all.iter().position(|file| image.uses(file)));
        let first = images.first().ok_or_else(|| {
            Error::new(
                "the source contains no disk image",
                "import a VM's folder, archive, descriptor or disk files",
            )
        })?;
        let is_ordered = first.files.iter().any(|(file, _)| !file.optional);
        Ok(Self {
            name: stem(&first.input),
            hardware: Hardware {
                is_ordered,
                ..Hardware::default()
            },
            is_discovered: !is_ordered,
            disks: images
                .into_iter()
                .map(|image| (image.size, Some(image)))
                .collect(),
            ..Self::default()
        })
    }
}

fn stem(file: &Input) -> String {
    file.name
        .rsplit_once('.')
        .map_or(file.name.as_str(), |(stem, _)| stem)
        .to_owned()
}

/// Refuses a disk if an unused file is its snapshot: the disk is then a valid image, but its data is old.
fn check_current(files: &Files, disk: &Input, unused: &Input) -> Result<()> {
    let links = Links::of(unused).unwrap_or_default();
    let parent = links
        .parent
        .as_ref()
        .and_then(|name| files.find(unused, name, Match::Name).ok());
    if parent.is_some_and(|parent| parent.is(disk))
        || links.follows(&Links::of(disk)?)
        || is_named_as_snapshot(disk, &unused.path())
    {
        return Err(unused.refuse(
            format!("appears to hold newer data than {}", disk.name),
            format!("{MERGE}. If the VM does not use the file, move it out of the folder"),
        ));
    }
    Ok(())
}
