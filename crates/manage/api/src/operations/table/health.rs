//! Operations for health and capacity.

use super::{Operation, get, operations};
use crate::health::{Health, StorageCapacity};

operations! {
    /// Show the failing health checks of this host and its cluster
    health() -> Health = get("/health");
    /// Show provisioned, used and free space
    capacity() -> StorageCapacity = get("/capacity");
}
