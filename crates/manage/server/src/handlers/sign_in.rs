//! Handlers for directory sign-in and one-time codes.

use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
}
