//! How much space there still is beneath a file that has not all of its own.

use super::Core;
use crate::maintenance::Space;

impl Core {
    /// Asks the file system. Of a file that has all its space, nothing is to be told.
    pub(super) fn space(&self) -> Option<Space> {
        self.reserve.as_ref()?;
        let system = rustix::fs::fstatvfs(&self.file).ok()?;
        let stat = rustix::fs::fstat(&self.file).ok()?;
        let blocks = u64::try_from(stat.st_blocks).unwrap_or(0);
        Some(Space {
            available: system.f_bavail.saturating_mul(system.f_frsize),
            used: blocks.saturating_mul(512),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Backing, CacheMode, Provisioning};

    #[test]
    fn a_thin_image_tells_what_it_takes_and_a_full_one_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let size = 1 << 20;
        let open = |name: &str, provisioning| {
            let path = directory.path().join(name);
            crate::create_image(&path, size, provisioning, &mut |_, _| true).unwrap();
            let backing = Backing::Image {
                path,
                size,
                provisioning,
                block_size: 512,
                read_only: false,
            };
            crate::open(&backing, CacheMode::None).unwrap()
        };
        let thin = open("thin.img", Provisioning::Thin)
            .maintenance()
            .unwrap()
            .space()
            .unwrap();
        assert!(thin.used < size && thin.available > 0, "{thin:?}");
        assert_eq!(
            open("full.img", Provisioning::Preallocated)
                .maintenance()
                .unwrap()
                .space(),
            None
        );
    }
}
