//! Background work of the management plane: the task runner with its stored records, blocking calls and timers.

#![forbid(unsafe_code)]

mod ids;
mod limits;
mod registry;
mod running;
mod runtime;
mod store;
mod ticks;

pub use ids::new_uuid;
pub use registry::{NewTask, Tasks, interrupted};
pub use running::Running;
pub use runtime::{blocking, internal, now};
pub use ticks::ticks;
