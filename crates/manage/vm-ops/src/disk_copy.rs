//! Writes to the new disks of an operation.

use api::{Code, Problem};
use cluster::model::Disk;
use node::jobs::Attached;
use node::node::Node;
use pool_ops::Operation;
use tasks::Running;
use vm_image::{Image, Progress, Source};

pub(crate) fn image_problem(error: vm_image::Error) -> Problem {
    Problem::new(Code::Refused, error.what).next(error.next_step)
}

fn disk_problem(verb: &str, why: &dyn std::fmt::Display) -> Problem {
    Problem::new(Code::Refused, format!("cannot {verb} a disk: {why}"))
        .next("run `sanctum health` on this node and on the SAN, then try again")
}

/// The size of a pool disk. The database does not have the size of other disks.
pub(crate) fn pool_size(disk: &Disk) -> Option<u64> {
    disk.volume.as_ref().map(|volume| volume.size)
}

/// Drops `work` when the task is canceled, which ends its `qemu-img` and detaches its disks.
pub(crate) async fn cancelable<T>(
    running: &Running,
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    tokio::select! {
        result = work => result,
        () = running.cancelled() => Err(Problem::new(Code::Cancelled, "the task was canceled")),
    }
}

/// Reports percentages of `size` bytes, which follow `done` of `total` bytes.
pub(crate) fn report(running: &Running, done: u64, size: u64, total: u64) -> impl Fn(u64) + Sync {
    move |percent| {
        running.progress(done + size.saturating_mul(percent) / 100, total);
    }
}

pub(crate) async fn attach_read_only(node: &Node, disk: &Disk) -> Result<Attached, Problem> {
    Box::pin(node.attach_read_only(disk))
        .await
        .map_err(|failed| disk_problem("attach", &failed.why))
}

/// Fills a blank disk, durably.
async fn write(
    node: &Node,
    operation: &Operation,
    source: Source<'_>,
    to: &Disk,
    progress: Progress<'_>,
) -> Result<(), Problem> {
    let attached = Box::pin(node.attach(to, operation.epoch())).await;
    let attached = attached.map_err(|failed| disk_problem("attach", &failed.why))?;
    source
        .write_to(attached.socket(), progress)
        .await
        .map_err(image_problem)?;
    attached
        .finish()
        .await
        .map_err(|trouble| disk_problem("flush", &trouble))
}

/// Writes each image to its blank disk.
pub(crate) async fn write_images(
    node: &Node,
    operation: &Operation,
    images: Vec<(&Image, &Disk)>,
    running: &Running,
) -> Result<(), Problem> {
    let (mut done, total) = (0, images.iter().map(|(image, _)| image.size).sum());
    for (image, disk) in images {
        running.step(&format!("copying {}", image.input.name));
        let progress = report(running, done, image.size, total);
        cancelable(
            running,
            write(node, operation, Source::Image(image), disk, &progress),
        )
        .await?;
        done += image.size;
    }
    Ok(())
}

/// Copies a disk that nothing writes to onto a blank pool disk.
pub(crate) async fn copy_disk(
    node: &Node,
    operation: &Operation,
    from: &Disk,
    to: &Disk,
    running: &Running,
) -> Result<(), Problem> {
    let (attached, size) = (
        attach_read_only(node, from).await?,
        pool_size(to).unwrap_or_default(),
    );
    let source = Source::Disk {
        name: "the disk",
        socket: attached.socket(),
        size,
    };
    cancelable(
        running,
        write(node, operation, source, to, &report(running, 0, size, size)),
    )
    .await?;
    // The caller may delete the source next, so its sessions have to end first.
    attached
        .finish()
        .await
        .map_err(|trouble| disk_problem("detach", &trouble))
}

/// Writes a cloud-init NoCloud image with these files to a blank disk.
pub(crate) async fn write_seed(
    node: &Node,
    operation: &Operation,
    disk: &Disk,
    files: &[(&str, &[u8])],
) -> Result<(), Problem> {
    let image = vm_image::seed(files).map_err(image_problem)?;
    write(node, operation, Source::Image(&image), disk, &drop).await
}
