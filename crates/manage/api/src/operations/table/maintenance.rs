//! Operations for cluster maintenance.

use super::{Operation, operations};

operations! {}
