//! Operations for directory sign-in and one-time codes.

use super::{Operation, operations};

operations! {}
