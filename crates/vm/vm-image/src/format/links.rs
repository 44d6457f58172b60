//! What the header of an image says about other files.

use super::{qcow2, vdi, vhdx, vmdk};
use crate::error::Result;
use crate::input::{Input, be, guid};

/// The references of an image, and the identifiers by which others refer to it.
#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) parent: Option<String>,
    pub(crate) extents: Vec<String>,
    pub(crate) is_qcow2: bool,
    pub(super) has_raw_parent: bool,
    /// VMware's content IDs, which change with the data.
    pub(super) cid: Option<u32>,
    pub(super) parent_cid: Option<u32>,
    /// The UUIDs of the image and of its parent, or 0, for VHD and VirtualBox.
    pub(super) uuids: (u128, u128),
}

impl Links {
    pub(crate) fn of(input: &Input) -> Result<Self> {
        let (head, mut links) = (input.head(512)?, Self::default());
        if head.starts_with(qcow2::MAGIC) {
            links.is_qcow2 = true;
            if let Some((name, is_raw)) = qcow2::backing(input)? {
                (links.parent, links.has_raw_parent) = (Some(name), is_raw);
            }
        } else if head.starts_with(b"vhdxfile") {
            links.parent = vhdx::parent(input)?;
        } else if head.starts_with(b"conectix") {
            // A differencing VHD has its parent's UUID in the header after this copy of the footer.
            let is_child = be(&head, 60, 4) == 4;
            let parent = if is_child {
                guid(&input.read(be(&head, 16, 8).saturating_add(40), 16)?)
            } else {
                0
            };
            links.uuids = (guid(&input.read(68, 16)?), parent);
        } else if vdi::is_vdi(&head) {
            links.uuids = vdi::uuids(&head);
        } else if let Some(descriptor) = vmdk::Descriptor::of(input)? {
            links = descriptor.links();
        } else if input.ends_with(&[".vhd"]) && input.len >= 512 {
            links.uuids.0 = guid(&input.read(input.len - 512 + 68, 16)?);
        }
        Ok(links)
    }

    /// Whether this is a snapshot of `base`, by their UUIDs.
    pub(crate) const fn follows(&self, base: &Self) -> bool {
        self.uuids.1 != 0 && self.uuids.1 == base.uuids.0
    }
}

/// Whether `other` is the path that Hyper-V or VMware gives to a snapshot of `base`.
pub(crate) fn is_named_as_snapshot(base: &Input, other: &str) -> bool {
    let (base, other) = (base.path().to_lowercase(), other.to_lowercase());
    let (stem, extension) = base.rsplit_once('.').unwrap_or_default();
    let rest = other
        .strip_prefix(stem.trim_end_matches("-flat"))
        .unwrap_or_default();
    match extension {
        "vhd" | "vhdx" => {
            rest.starts_with('_') && (rest.ends_with(".avhd") || rest.ends_with(".avhdx"))
        }
        "vmdk" => {
            rest.starts_with("-0000") && rest.ends_with(".vmdk") && !rest.ends_with("-ctk.vmdk")
        }
        _ => false,
    }
}
