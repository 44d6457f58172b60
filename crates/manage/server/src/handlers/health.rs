//! Handlers for health and capacity.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
