//! The ISO library: read-only pool disks that any number of VMs use as CD-ROMs.

use api::Result;
use api::vm_images::{ISO_CHECKSUM_BYTES, Iso};
use cluster::State;
use cluster::model::Disk;
use cluster::pool::Lock;
use tasks::Running;
use vm_image::{Image, Input, Source};

use crate::disk_copy::{pool_size, write_images};
use crate::host::{Node, image_problem, look};
use crate::operation::{NewDisk, Operation};

pub(crate) fn list(state: &State) -> Vec<Iso> {
    let isos = state.disks.iter().filter_map(|(name, disk)| {
        let volume = disk.volume.as_ref().filter(|volume| volume.iso)?;
        Some(Iso {
            name: name.clone(),
            pool: volume.pool.clone(),
            size: volume.size,
            used_by: state.roles_of_disk(name).map(ToString::to_string).collect(),
        })
    });
    isos.collect()
}

pub(crate) fn find(node: &Node, name: &str) -> Result<Disk> {
    let disk = look(node, |state| state.disks.get(name).cloned()).filter(Disk::is_iso);
    changes::named(disk, "vm iso", &format!("ISO image {name}"))
}

pub(crate) async fn add(
    node: &Node,
    name: &str,
    pool: &str,
    file: Input,
    running: &Running,
) -> Result<()> {
    let image = tasks::blocking(|| Image::open_iso(file))
        .await?
        .map_err(image_problem)?;
    let mut operation =
        Operation::begin(node, &format!("add ISO image {name}"), Lock::None).await?;
    let disk = NewDisk::blank(name, image.size.next_multiple_of(1 << 20));
    let disks = Box::pin(operation.create(pool, &tasks::new_uuid()?, vec![disk], running)).await?;
    let images = disks.iter().map(|disk| (&image, disk)).collect();
    write_images(node, &operation, images, running).await?;
    operation.make_iso(name).await?;
    Box::pin(operation.commit(Vec::new(), running)).await
}

pub(crate) async fn checksum(node: &Node, name: &str) -> Result<u32> {
    let disk = find(node, name)?;
    let attached = node.attach_read_only(&disk).await?;
    let source = Source::Disk {
        name,
        socket: attached.socket(),
        size: pool_size(&disk).unwrap_or_default(),
    };
    let head = source
        .head(ISO_CHECKSUM_BYTES)
        .await
        .map_err(image_problem)?;
    let mut crc = flate2::Crc::new();
    crc.update(&head);
    Ok(crc.sum())
}
