//! `/validation`: cluster validation.

use host_ops::validator::{begin, follow, give_up, html, list};

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::start_validation(), begin)
        .on(op::validation(), follow)
        .on(op::give_up_validation(), give_up)
        .on(op::validations(), list)
        .on(op::validation_html(), html)
}
