//! Writes to the new disks of an operation.

use api::{Result, problem};
use cluster::model::Disk;
use tasks::Running;
use vm_image::{Image, Source};

use crate::Operation;
use crate::host::{Node, image_problem};

/// The size of a pool disk. The database does not have the size of other disks.
pub(crate) fn pool_size(disk: &Disk) -> Option<u64> {
    disk.volume.as_ref().map(|volume| volume.size)
}

/// Drops `work` when the task is canceled, which ends its `qemu-img` and detaches its disks.
pub(crate) async fn cancelable<T>(
    running: &Running,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = work => result,
        () = running.cancelled() => Err(problem!(Cancelled, "the task was canceled")),
    }
}

/// Reports percentages of `size` bytes, which follow `done` of `total` bytes.
pub(crate) fn report(running: &Running, done: u64, size: u64, total: u64) -> impl Fn(u64) + Sync {
    move |percent| {
        running.progress(done + size.saturating_mul(percent) / 100, total);
    }
}

/// Writes each image to its blank disk.
pub(crate) async fn write_images(
    node: &Node,
    operation: &Operation,
    images: Vec<(&Image, &Disk)>,
    running: &Running,
) -> Result<()> {
    let (mut done, total) = (0, images.iter().map(|(image, _)| image.size).sum());
    for (image, disk) in images {
        running.step(&format!("copying {}", image.input.name));
        let progress = report(running, done, image.size, total);
        let write = node.write(Source::Image(image), disk, operation.epoch(), &progress);
        cancelable(running, write).await?;
        done += image.size;
    }
    Ok(())
}

/// Writes a cloud-init NoCloud image with these files to a blank disk, or over an earlier such image.
pub(crate) async fn write_seed(
    node: &Node,
    operation: &Operation,
    disk: &Disk,
    files: &[(&str, String)],
) -> Result<()> {
    let files = Vec::from_iter(files.iter().map(|(name, text)| (*name, text.as_bytes())));
    let image = vm_image::seed(&files).map_err(image_problem)?;
    node.write(Source::Image(&image), disk, operation.epoch(), &drop)
        .await
}
