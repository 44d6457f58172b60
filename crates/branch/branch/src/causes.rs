//! Formatting of an error with its causes.

use std::error::Error;

/// An error with all that has led to it, in one line for people.
pub(crate) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let all = std::iter::successors(Some(error), |error| (**error).source());
    all.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
