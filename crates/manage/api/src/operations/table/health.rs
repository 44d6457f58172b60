//! Operations for health and capacity.

use super::{Delete, Operation, Operator, Post, action, get, operations};
use crate::health::{
    FileSystemSpace, Health, HealthMute, ImageQuery, MuteFilter, NewMute, StorageCapacity,
};

operations! {
    /// Show the failing health checks of this host and its cluster
    health() -> Health = get("/health");
    /// Mute a health check; on a cluster node, the mute is cluster-wide
    mute_check() body(NewMute) -> HealthMute = action(Post, "/health/mutes");
    /// End the mutes of a health check
    unmute_check(check: &str) query(MuteFilter) -> Vec<HealthMute> = action(Delete, "/health/mutes/{check}");
    /// Show provisioned, used and free space
    capacity() -> StorageCapacity = get("/capacity");
    /// Show the space of the file system that would hold an image
    image_capacity() query(ImageQuery) -> FileSystemSpace = get("/capacity/image").by(Operator);
}
