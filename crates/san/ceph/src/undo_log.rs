//! The undo log of an image: an OMAP object with old data by byte offset.

use std::sync::Arc;

use crate::calls::Calls;
use crate::error::Error;
use crate::sys::IoContext;

pub(crate) fn undo_object(image_id: &str) -> String {
    format!("sanctum.undo.{image_id}")
}

/// Holds the old data of running atomic writes. Only the holder of the image's lock may use it.
#[derive(Debug)]
pub struct UndoLog {
    pub(crate) context: Arc<IoContext>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) object: String,
}

impl UndoLog {
    /// The offset and data of all records. Blocks.
    pub fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let (context, object) = (Arc::clone(&self.context), self.object.clone());
        let records = self.calls.run(move || {
            let map = context.read_map(&object)?.into_iter();
            map.map(|(key, data)| Ok((key.parse().map_err(|_| libc::EBADMSG)?, data)))
                .collect()
        });
        records.map_err(|errno| Error::new(format!("read Ceph object {}", self.object), errno))
    }

    /// Durably adds a record.
    pub async fn save(&self, offset: u64, data: Vec<u8>) -> Result<(), Error> {
        self.update(vec![(offset.to_string(), data)], Vec::new())
            .await
    }

    /// Durably removes a record.
    pub async fn remove(&self, offset: u64) -> Result<(), Error> {
        self.update(Vec::new(), vec![offset.to_string()]).await
    }

    async fn update(&self, set: Vec<(String, Vec<u8>)>, remove: Vec<String>) -> Result<(), Error> {
        let (context, object) = (Arc::clone(&self.context), self.object.clone());
        let updated = self
            .calls
            .spawn(move || context.update_map(&object, &[], &set, &remove))
            .await;
        updated.map_err(|errno| Error::new(format!("update Ceph object {}", self.object), errno))
    }
}
