//! VMDK: a descriptor, either inside its only extent or in a text file that names its extents.

mod sparse;

use std::collections::BTreeMap;

use super::{Links, check_size, differencing, encrypted, vdi};
use crate::error::Result;
use crate::files::{Files, Match};
use crate::input::{Input, decode, le, settings};
use crate::limits;

const CONSOLIDATE: &str = "import the VM's whole folder; or delete its snapshots in VMware, or export it as an OVF or OVA";
const NO_PARENT: u32 = u32::MAX;

/// A line such as `RW 2048 FLAT "disk-flat.vmdk" 0`.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    sectors: u64,
    kind: String,
    name: String,
    first_sector: u64,
}

/// A checked descriptor whose data is in other files.
#[derive(Clone, Debug)]
pub(crate) struct Split {
    cids: [u32; 2],
    pub(crate) extents: Vec<(Extent, Input)>,
}

impl Split {
    /// A descriptor with other paths for the extents. `qemu-img` never sees the original text.
    pub(crate) fn descriptor(&self, paths: &[String]) -> String {
        let [cid, parent] = self.cids;
        let lines = self.extents.iter().zip(paths).map(|((extent, _), path)| {
            let Extent {
                sectors,
                kind,
                first_sector,
                ..
            } = extent;
            match kind.as_str() {
                "FLAT" | "VMFS" => format!("RW {sectors} FLAT \"{path}\" {first_sector}\n"),
                _ => format!("RW {sectors} {kind} \"{path}\"\n"),
            }
        });
        format!(
            "version=1\nCID={cid:08x}\nparentCID={parent:08x}\ncreateType=\"vmfs\"\n{}",
            String::from_iter(lines)
        )
    }
}

pub(super) struct Descriptor {
    settings: BTreeMap<String, String>,
    extents: Vec<Extent>,
    is_embedded: bool,
}

fn extent(line: &str) -> Option<Extent> {
    let mut parts = line.split(['"', '“', '”']);
    let mut words = parts.next()?.split_whitespace().skip(1);
    Some(Extent {
        sectors: words.next()?.parse().ok()?,
        kind: words.next()?.to_uppercase(),
        name: parts.next().unwrap_or_default().to_owned(),
        first_sector: parts
            .next()
            .and_then(|rest| rest.split_whitespace().next())
            .map_or(Ok(0), str::parse)
            .ok()?,
    })
}

impl Descriptor {
    /// The descriptor of a VMDK, or `None` for another file.
    pub(super) fn of(input: &Input) -> Result<Option<Self>> {
        let header = input.head(512)?;
        let is_embedded = header.starts_with(b"KDMV");
        let text = if is_embedded {
            let len = sparse::bytes(&header, 36).min(limits::TEXT_BYTES_MAX);
            decode(&input.read(sparse::bytes(&header, 28), len)?)
        } else if input.len <= 256 << 10 {
            input.text()?
        } else {
            return Ok(None);
        };
        let settings = settings(&text);
        if !is_embedded && !settings.contains_key("createtype") {
            return Ok(None);
        }
        // A line that is skipped could be an extent, whose loss would shift the data after it.
        let lines = text.lines().map(user_text::trim).filter(|line| {
            !line.is_empty()
                && !line.starts_with('#')
                && !line
                    .split('"')
                    .next()
                    .is_some_and(|start| start.contains('='))
        });
        let extents = match is_embedded {
            true => lines.filter_map(extent).collect(),
            false => lines
                .map(|line| {
                    extent(line).ok_or_else(|| input.damaged(format!("invalid line {line:?}")))
                })
                .collect::<Result<_>>()?,
        };
        Ok(Some(Self {
            settings,
            extents,
            is_embedded,
        }))
    }

    pub(super) fn links(&self) -> Links {
        let number =
            |key: &str| u128::from_str_radix(&self.settings.get(key)?.replace('-', ""), 16).ok();
        let cid = |key: &str| u32::try_from(number(key)?).ok();
        let extents = self.extents.iter().filter(|_| !self.is_embedded);
        Links {
            parent: self
                .settings
                .get("parentfilenamehint")
                .filter(|name| !name.is_empty())
                .cloned(),
            extents: extents.map(|extent| extent.name.clone()).collect(),
            cid: cid("cid"),
            parent_cid: cid("parentcid"),
            uuids: (
                number("ddb.uuid.image").unwrap_or(0),
                number("ddb.uuid.parent").unwrap_or(0),
            ),
            ..Links::default()
        }
    }

    /// An image with a parent becomes the extent of a descriptor with these CIDs, which names no parent to `qemu-img`.
    fn check_embedded(
        &self,
        input: &Input,
        cids: Option<[u32; 2]>,
    ) -> Result<(u64, Option<Split>)> {
        if self.extents.len() != 1 {
            return Err(input.refuse(
                "is only one part of a split VMDK",
                "import its descriptor, with all parts in the same folder",
            ));
        }
        let size = sparse::check(input)?;
        let extent = Extent {
            sectors: size / 512,
            kind: "SPARSE".to_owned(),
            name: String::new(),
            first_sector: 0,
        };
        let extents = vec![(extent, input.clone())];
        Ok((size, cids.map(|cids| Split { cids, extents })))
    }

    /// Checks all extents, and returns the virtual size.
    pub(super) fn check(self, files: &Files, input: &Input) -> Result<(u64, Option<Split>)> {
        let links = self.links();
        let parent_cid = links.parent_cid.unwrap_or(NO_PARENT);
        if self
            .settings
            .keys()
            .any(|key| key.starts_with("encryption"))
        {
            return Err(encrypted(input));
        }
        if links.parent.is_none() && (parent_cid != NO_PARENT || links.uuids.1 != 0) {
            return Err(differencing(
                input,
                if links.uuids.1 == 0 {
                    CONSOLIDATE
                } else {
                    vdi::MERGE
                },
            ));
        }
        let cids = [links.cid.unwrap_or(0), parent_cid];
        if self.is_embedded {
            return self.check_embedded(input, links.parent.map(|_| cids));
        }
        if self.extents.len() > limits::FILES_MAX {
            return Err(input.refuse(
                format!("has more than {} extents", limits::FILES_MAX),
                super::CONVERT,
            ));
        }
        let (mut size, mut extents) = (0, Vec::new());
        for extent in self.extents {
            let len = check_size(input, extent.sectors.saturating_mul(512))?;
            let file = files.find(input, &extent.name, Match::Path);
            let found = match extent.kind.as_str() {
                "FLAT" | "VMFS" => file
                    .clone()?
                    .require(extent.first_sector.saturating_mul(512), len)
                    .map(|()| len)?,
                "VMFSSPARSE" if links.parent.is_none() => {
                    return Err(differencing(input, CONSOLIDATE));
                }
                "SPARSE" | "VMFSSPARSE" => sparse::check(file.clone()?)?,
                "SESPARSE" => sparse::check_space_efficient(file.clone()?)?,
                other => {
                    return Err(input.refuse(
                        format!("has an extent of the unsupported type {other}"),
                        "copy the disk on the source host with `vmkfstools -i DISK.vmdk COPY.vmdk -d thin`",
                    ));
                }
            };
            if found != len {
                return Err(input.damaged(format!(
                    "its extent {} holds {found} bytes instead of {len}",
                    extent.name
                )));
            }
            super::check_raw_part(input, file.clone()?)?;
            size += len;
            extents.push((extent, file?.clone()));
        }

        Ok((size, Some(Split { cids, extents })))
    }
}

/// Refuses ESXi's delta and SEsparse files without their descriptor.
pub(super) fn refuse_delta(input: &Input, head: &[u8]) -> Result<()> {
    match head.starts_with(b"COWD") || le(head, 0, 8) == sparse::SPACE_EFFICIENT {
        true => Err(differencing(input, CONSOLIDATE)),
        false => Ok(()),
    }
}
