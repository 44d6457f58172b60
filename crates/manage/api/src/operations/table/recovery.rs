//! Operations for configuration backups and support bundles.

use super::{Operation, operations};

operations! {}
