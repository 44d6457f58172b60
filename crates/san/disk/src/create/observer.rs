//! Tells the creator of an image which file it is, before a crash can leave that file behind.

use std::cell::RefCell;
use std::fmt;
use std::fs::{File, Metadata};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

type Callback = Arc<dyn Fn(&Path, &Metadata) + Send + Sync>;

thread_local! {
    static CURRENT: RefCell<ImageObserver> = RefCell::default();
}

/// Sees each new image when it is complete, before it gets its name. If the file system has no unnamed files, it also
/// sees the empty file. The default does nothing.
#[derive(Clone, Default)]
pub struct ImageObserver(Option<Callback>);

impl ImageObserver {
    /// The creation waits for `callback`, which may block.
    pub fn new(callback: impl Fn(&Path, &Metadata) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(callback)))
    }

    /// Observes the images that `create` makes on this thread.
    pub fn during<T>(self, create: impl FnOnce() -> T) -> T {
        struct Restore(ImageObserver);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(std::mem::take(&mut self.0));
            }
        }
        let _previous = Restore(CURRENT.replace(self));
        create()
    }
}

impl fmt::Debug for ImageObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ImageObserver")
    }
}

pub(super) fn notify(path: &Path, file: &OwnedFd) {
    if let Some(callback) = CURRENT.with_borrow(|observer| observer.0.clone())
        && let Ok(metadata) = file.try_clone().and_then(|it| File::from(it).metadata())
    {
        callback(path, &metadata);
    }
}
