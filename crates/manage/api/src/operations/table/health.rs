//! Operations for health and capacity.

use super::{Operation, Operator, get, operations};
use crate::health::{FileSystemSpace, Health, ImageQuery, StorageCapacity};

operations! {
    /// Show the failing health checks of this host and its cluster
    health() -> Health = get("/health");
    /// Show provisioned, used and free space
    capacity() -> StorageCapacity = get("/capacity");
    /// Show the space of the file system that would hold an image
    image_capacity() query(ImageQuery) -> FileSystemSpace = get("/capacity/image").by(Operator);
}
