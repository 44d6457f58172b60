//! What decorators have in common.

/// The methods of [`crate::Disk`] that a decorator leaves to its `inner` disk: all but `execute`, and
/// `at_once`, which would go past it where it has something to do.
#[macro_export]
macro_rules! as_inner {
    () => {
        fn geometry(&self) -> $crate::Geometry {
            self.inner.geometry()
        }

        fn features(&self) -> $crate::Features {
            self.inner.features()
        }

        fn cache_mode(&self) -> $crate::CacheMode {
            self.inner.cache_mode()
        }

        fn notes(&self) -> Vec<String> {
            self.inner.notes()
        }

        fn broken(&self) -> Option<$crate::DiskError> {
            self.inner.broken()
        }

        fn maintenance(&self) -> Option<&dyn $crate::FileMaintenance> {
            self.inner.maintenance()
        }

        fn set_cache_mode(
            &self,
            mode: $crate::CacheMode,
            wanted: &$crate::Wanted,
        ) -> Result<(), $crate::DeviceError> {
            self.inner.set_cache_mode(mode, wanted)
        }

        fn grow(&self, bytes: Option<u64>) -> Result<$crate::Geometry, $crate::DeviceError> {
            self.inner.grow(bytes)
        }

        fn is_blank(&self) -> Result<bool, $crate::DeviceError> {
            self.inner.is_blank()
        }

        fn flush_blocking(&self) -> Result<(), $crate::DeviceError> {
            self.inner.flush_blocking()
        }
    };
}
pub(crate) use as_inner;
