//! What decorators have in common.

/// The methods of [`crate::Disk`] that a decorator leaves to its `inner` disk: all but `execute`, and
/// `at_once`, which would go past it where it has something to do.
macro_rules! as_inner {
    () => {
        fn geometry(&self) -> $crate::request::Geometry {
            self.inner.geometry()
        }

        fn features(&self) -> $crate::request::Features {
            self.inner.features()
        }

        fn cache_mode(&self) -> $crate::request::CacheMode {
            self.inner.cache_mode()
        }

        fn notes(&self) -> Vec<String> {
            self.inner.notes()
        }

        fn broken(&self) -> Option<$crate::request::DiskError> {
            self.inner.broken()
        }

        fn file(&self) -> Option<$crate::FileId> {
            self.inner.file()
        }

        fn cached(&self) -> $crate::request::CacheFigures {
            self.inner.cached()
        }

        fn space(&self) -> Option<$crate::request::Space> {
            self.inner.space()
        }

        fn set_cache_limit(&self, bytes: u64) {
            self.inner.set_cache_limit(bytes);
        }

        fn use_journal(&self, path: &std::path::Path) -> Result<(), $crate::error::DeviceError> {
            self.inner.use_journal(path)
        }

        fn wipe_journal(&self) -> Result<(), $crate::error::DeviceError> {
            self.inner.wipe_journal()
        }

        fn sync_ahead(
            &self,
            mode: $crate::request::CacheMode,
        ) -> Result<(), $crate::error::DeviceError> {
            self.inner.sync_ahead(mode)
        }

        fn set_cache_mode(
            &self,
            mode: $crate::request::CacheMode,
            wanted: &$crate::Wanted,
        ) -> Result<(), $crate::error::DeviceError> {
            self.inner.set_cache_mode(mode, wanted)
        }

        fn grow(
            &self,
            bytes: Option<u64>,
        ) -> Result<$crate::request::Geometry, $crate::error::DeviceError> {
            self.inner.grow(bytes)
        }

        fn is_blank(&self) -> Result<bool, $crate::error::DeviceError> {
            self.inner.is_blank()
        }

        fn flush_blocking(&self) -> Result<(), $crate::error::DeviceError> {
            self.inner.flush_blocking()
        }
    };
}
pub(crate) use as_inner;
