//! Operations for the history of statistics.

use super::{Operation, operations};

operations! {}
