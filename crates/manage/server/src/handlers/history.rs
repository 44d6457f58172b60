//! Handlers for the history of statistics.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
