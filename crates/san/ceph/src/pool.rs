//! A pool: its OMAP objects and its images.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::calls::{Calls, block_on};
use crate::error::Error;
use crate::image::Image;
use crate::limits::{REMOVE_ATTEMPTS, REMOVE_INTERVAL};
use crate::sys::{IoContext, OpenImage, ignore_missing};
use crate::undo_log::undo_object;

/// The name of the object that holds the LUN state of the image with this ID.
pub fn lun_object(image_id: &str) -> String {
    format!("sanctum.lun.{image_id}")
}

/// Whether a value of the object `rbd_trash` describes a removed image whose name starts with `prefix`.
/// An image that an administrator has moved to the trash does not count.
fn is_removed(entry: &[u8], prefix: &str) -> bool {
    const SOURCE_REMOVING: u8 = 3;
    const SOURCE_PARENT: u8 = 4;
    const STATE_MOVING: u8 = 1;
    // The fields are a header (6 bytes), the source, the name's length (4 bytes), the name, two times and the state.
    let name = entry.get(11..).unwrap_or_default();
    matches!(entry.get(6), Some(&(SOURCE_REMOVING | SOURCE_PARENT)))
        && name.starts_with(prefix.as_bytes())
        && entry.last() != Some(&STATE_MOVING)
}

/// An open pool. All methods block.
#[derive(Clone, Debug)]
pub struct Pool {
    context: Arc<IoContext>,
    calls: Arc<Calls>,
    name: Arc<str>,
}

impl Pool {
    pub(crate) fn new(context: IoContext, calls: Arc<Calls>, name: &str) -> Self {
        Self {
            context: Arc::new(context),
            calls,
            name: name.into(),
        }
    }

    /// Reads an object's OMAP, atomically up to [`crate::limits::MAP_PAGE_KEYS`] keys. A missing object has no keys.
    pub fn read_map(&self, object: &str) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let (context, name) = (Arc::clone(&self.context), object.to_owned());
        let reading = self.calls.spawn(move || context.read_map(&name));
        block_on(reading).map_err(|errno| self.object_error("read", object, errno))
    }

    /// Atomically sets and then removes keys, creating the object if necessary. Returns `false` and changes
    /// nothing if a key of `expect` has another value. An absent key has the empty value.
    pub fn update_map(
        &self,
        object: &str,
        expect: &[(String, Vec<u8>)],
        set: &[(String, Vec<u8>)],
        remove: &[String],
    ) -> Result<bool, Error> {
        let (context, name) = (Arc::clone(&self.context), object.to_owned());
        let (expect, set, remove) = (expect.to_vec(), set.to_vec(), remove.to_vec());
        match block_on(
            self.calls
                .spawn(move || context.update_map(&name, &expect, &set, &remove)),
        ) {
            Ok(()) => Ok(true),
            Err(libc::ECANCELED) => Ok(false),
            Err(errno) => Err(self.object_error("update", object, errno)),
        }
    }

    /// Removes an object, if it exists.
    pub fn remove_object(&self, object: &str) -> Result<(), Error> {
        let (context, name) = (Arc::clone(&self.context), object.to_owned());
        let outcome = self.calls.run(move || context.remove_object(&name));
        ignore_missing(outcome).map_err(|errno| self.object_error("delete", object, errno))
    }

    /// Creates the object that lists deleted images. Without it, no image can be deleted from a full pool.
    pub fn create_trash(&self) -> Result<(), Error> {
        self.update_map("rbd_trash", &[], &[], &[]).map(drop)
    }

    /// Creates a thin image with layering, exclusive-lock, object-map, fast-diff and deep-flatten.
    pub fn create_image(&self, name: &str, size: u64) -> Result<(), Error> {
        self.create_trash()?;
        let (context, image) = (Arc::clone(&self.context), name.to_owned());
        let outcome = self.calls.run(move || context.create_image(&image, size));
        outcome.map_err(|errno| Error::of_image("create", self.spec(name), errno))
    }

    /// Creates a copy-on-write clone. The snapshot can be removed afterwards.
    pub fn clone_image(&self, parent: &str, snapshot: &str, name: &str) -> Result<(), Error> {
        let context = Arc::clone(&self.context);
        let [parent, snapshot, image] = [parent, snapshot, name].map(str::to_owned);
        let outcome = self
            .calls
            .run(move || context.clone_image(&parent, &snapshot, &image));
        outcome.map_err(|errno| Error::of_image("clone the snapshot to", self.spec(name), errno))
    }

    /// Renames an image.
    pub fn rename_image(&self, from: &str, to: &str) -> Result<(), Error> {
        let context = Arc::clone(&self.context);
        let [old, new] = [from, to].map(str::to_owned);
        let outcome = self.calls.run(move || context.rename_image(&old, &new));
        outcome.map_err(|errno| Error::of_image("name", self.spec(to), errno))
    }

    /// Removes an image, its undo log and its [`lun_object`]. The image must be closed and have no snapshots.
    /// An image with clones stays in the trash until its last clone is removed.
    #[expect(
        clippy::disallowed_methods,
        reason = "Ceph does not report when the last handle closes"
    )]
    pub fn remove_image(&self, name: &str) -> Result<(), Error> {
        let id = match self.open_image(name, true) {
            // An interrupted creation can leave an image that does not open. A running creation gets time to end.
            Err(Error::NoImage { .. }) => {
                std::thread::sleep(REMOVE_INTERVAL * REMOVE_ATTEMPTS);
                None
            }
            opened => Some(opened?.id()?),
        };
        self.create_trash()?;
        let (context, image) = (Arc::clone(&self.context), name.to_owned());
        let outcome = block_on(self.calls.spawn(move || {
            for _ in 1..REMOVE_ATTEMPTS {
                match context.remove_image(&image) {
                    Err(libc::EBUSY) => std::thread::sleep(REMOVE_INTERVAL),
                    outcome => return outcome,
                }
            }
            context.remove_image(&image)
        }));
        // librbd can also report ENOENT for an image that it has failed to delete.
        if outcome == Err(libc::ENOENT) && Some(self.open_image(name, true)?.id()?) == id {
            return Err(Error::new(
                format!("delete RBD image {}", self.spec(name)),
                libc::EIO,
            ));
        }
        outcome.map_err(|errno| Error::of_image("delete", self.spec(name), errno))?;
        id.map_or(Ok(()), |id| self.remove_state(&id))
    }

    /// Frees the removed images whose names start with `prefix`, unless they have clones. librbd leaves such images
    /// in the trash after a crash, or if their last clones are removed concurrently.
    pub fn purge_trash(&self, prefix: &str) -> Result<(), Error> {
        let mut result = Ok(());
        for (key, entry) in &self.read_map("rbd_trash")? {
            if let Some(id) = key.strip_prefix("id_")
                && is_removed(entry, prefix)
            {
                let (context, image) = (Arc::clone(&self.context), id.to_owned());
                match block_on(self.calls.spawn(move || context.remove_from_trash(&image))) {
                    Ok(()) | Err(libc::ENOTEMPTY) => self.remove_state(id)?,
                    Err(libc::ENOENT) => {}
                    Err(errno) => result = Err(Error::of_image("purge", self.spec(id), errno)),
                }
            }
        }
        result
    }

    fn remove_state(&self, id: &str) -> Result<(), Error> {
        self.remove_object(&undo_object(id))?;
        self.remove_object(&lun_object(id))
    }

    /// Opens an image. A read-only handle cannot take or inspect the lock, and sees no later resize or snapshot.
    pub fn open_image(&self, name: &str, read_only: bool) -> Result<Image, Error> {
        let (context, image) = (Arc::clone(&self.context), name.to_owned());
        Image::open(&self.calls, self.spec(name), move || {
            OpenImage::new(context, &image, None, read_only)
        })
    }

    /// Opens a snapshot for reading. With `watch`, reads fail if the snapshot is removed.
    pub fn open_snapshot(&self, name: &str, snapshot: &str, watch: bool) -> Result<Image, Error> {
        let spec = format!("{}@{snapshot}", self.spec(name));
        let context = Arc::clone(&self.context);
        let [image, snapshot] = [name, snapshot].map(str::to_owned);
        Image::open(&self.calls, spec, move || {
            OpenImage::new(context, &image, Some(&snapshot), !watch)
        })
    }

    fn spec(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    fn object_error(&self, verb: &str, object: &str, errno: i32) -> Error {
        Error::new(format!("{verb} Ceph object {}", self.spec(object)), errno)
    }
}
