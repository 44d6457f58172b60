//! Downloads, verifies and unpacks the files of an import once, for both its plan and the import itself.

use std::path::Path;

use api::vm_images::ImportSource;
use api::{Result, problem};
use tasks::Running;
use vm_image::{Checksum, Spool};

use crate::host::image_problem;
use crate::uploads::Uploads;

/// Stores the result with the uploads. Blocks.
pub(crate) fn run(
    uploads: &Uploads,
    user: &str,
    source: &ImportSource,
    directory: &Path,
    running: &Running,
) -> Result<()> {
    let ids = &source.uploads;
    let mut files = uploads.inputs(user, ids)?;
    let checksum = source
        .checksum
        .as_deref()
        .map(Checksum::parse)
        .transpose()
        .map_err(image_problem)?;
    if files.len() > 1 && (checksum.is_some() || source.url.is_some()) {
        return Err(problem!(
            InvalidRequest,
            "a checksum or URL stands for one file, but the source has {}",
            files.len()
        )
        .next("import an archive, or omit the checksum"));
    }
    uploads.set_prepared(user, ids, None)?;
    // Using the uploads keeps them from expiring, and deleting them ends the work.
    let progress = |step: &str, done| {
        running.step(step) && running.progress(done, 0) && uploads.inputs(user, ids).is_ok()
    };
    let spool = Spool {
        directory,
        limit: source.unpack_limit,
        progress: &progress,
    };
    if let Some(url) = &source.url {
        files = vec![vm_image::download(url.expose(), spool).map_err(image_problem)?];
    }
    if let Some(checksum) = checksum {
        let is_canceled = || !progress("verifying the checksum", files[0].len);
        checksum
            .compare(&files[0], is_canceled)
            .map_err(image_problem)?;
    }
    let files = vm_image::unpack(files, Some(spool)).map_err(image_problem)?;
    uploads.set_prepared(user, ids, Some(files))
}
