//! Handlers for alerts.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
