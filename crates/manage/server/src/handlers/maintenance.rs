//! Handlers for cluster maintenance.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
