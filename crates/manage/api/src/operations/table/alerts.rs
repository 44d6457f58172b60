//! Operations for alerts.

use super::{Operation, operations};

operations! {}
