//! Finds the encryption key of an existing RBD image.

use disk::Key;
use disk::beside::Beside;

use crate::secrets::Secrets;
use crate::service::ServiceError;

/// The name of the secret that an image is encrypted with; `None` if it is not encrypted. Blocks.
///
/// # Errors
/// [`ServiceError::Gateway`]: the LUN state cannot be read, or `secrets` lacks the key.
pub fn rbd_key_of(
    pool: &ceph::Pool,
    image_id: &str,
    secrets: &Secrets,
) -> Result<Option<String>, ServiceError> {
    let failed = |reason| ServiceError::Gateway { reason };
    let object = ceph::lun_object(image_id);
    let records = pool
        .read_map(&object)
        .map_err(|error| failed(error.to_string()))?;
    let state = records
        .get("state")
        .map(|json| serde_json::from_slice::<Beside>(json))
        .transpose();
    let state = state.map_err(|error| {
        failed(format!(
            "cannot read the LUN state in Ceph object {object}: {error}"
        ))
    })?;
    let Some(check) = state.and_then(|state| state.key_check) else {
        return Ok(None);
    };
    let opens = |secret: &[u8]| Key::from_text(secret).is_ok_and(|key| key.check() == check);
    match secrets.iter().find(|(_, secret)| opens(secret)) {
        Some((name, _)) => Ok(Some(name.to_owned())),
        None => Err(failed("the image is encrypted, and this host does not have its key; add the device on a gateway that has served it, or restore the key".to_owned())),
    }
}
