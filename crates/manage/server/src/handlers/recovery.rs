//! Handlers for configuration backups and support bundles.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
