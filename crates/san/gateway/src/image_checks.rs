//! Refuses to serve an image that was replaced by a restore, was shrunk, or has lost its LUN state.

use san_config::Device;

use crate::error::Error;
use crate::table::{Records, decode};

/// Image metadata: the image's ID and size when a gateway last opened it. A copy of the image has another ID.
const SERVED: &str = "sanctum.served";

/// Key in a LUN's state object: the name of the device that must no longer use the image.
pub const RETIRED: &str = "retired";

/// Checks a locked image against the records of its state object. Blocks.
pub(crate) fn check(image: &ceph::Image, device: &Device, records: &Records) -> Result<(), Error> {
    let (name, id) = (&device.name, image.id()?);
    let restore = format!("`sanctum backup restore {name} --in-place`");
    if records
        .get(RETIRED)
        .is_some_and(|retired| retired == name.as_bytes())
    {
        return Err(Error::Refused(format!(
            "a restore has taken RBD image {image} out of service. If it was interrupted, repeat {restore}. To use this image, delete the device, and create it with `sanctum device create rbd` and --image"
        )));
    }
    let mark = image.metadata(SERVED)?;
    let Some(size) = mark
        .strip_prefix(&format!("{id} "))
        .and_then(|size| size.parse::<u64>().ok())
    else {
        return Ok(());
    };
    let Some(state) = records.get("state") else {
        return Err(Error::Refused(format!(
            "the Ceph object {} with the identity, reservations and snapshot list of RBD image {image} is missing. Put it back, or run {restore}. To serve the data without them, run `rbd image-meta remove {image} {SERVED}`",
            ceph::lun_object(&id)
        )));
    };
    let live = records
        .get("live")
        .map(|live| decode::<serde_json::Value>("live", live))
        .transpose()?;
    let size = size.max(live.and_then(|live| live["bytes"].as_u64()).unwrap_or(0));
    let size = size.min(disk::Kind::of(&device.backing).size.unwrap_or(0));
    // An interrupted rollback can leave the size of its snapshot.
    if image.size()? < size && !lun::snapshot::rbd_rollback_pending(&decode("state", state)?) {
        return Err(Error::Refused(format!(
            "RBD image {image} was shrunk, so data is lost. Run {restore}, or serve the rest after `rbd resize --size {size}B {image}`"
        )));
    }
    Ok(())
}

/// Records that a locked image has a stored state. Blocks.
pub(crate) fn mark_served(image: &ceph::Image) -> Result<(), Error> {
    let mark = format!("{} {}", image.id()?, image.size()?);
    if image.metadata(SERVED)? != mark {
        image.set_metadata(SERVED, mark)?;
    }
    Ok(())
}
