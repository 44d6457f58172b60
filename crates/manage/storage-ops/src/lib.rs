//! Operations on the replicated storage of a site.
//!
//! A request only checks and commits a new layout. The leader then takes the steps towards it, so a change survives the
//! failure of any host, and its task merely follows. `storage_rules` has the decisions.

#![forbid(unsafe_code)]

mod arbitration;
mod change;
mod converge;
pub mod gateway;
mod goal;
mod limits;
mod networks;
mod polling;
mod recover;
mod requests;
mod site;
mod state;

pub use change::{change, plan};
pub use goal::resume_tasks;
pub use recover::recover;
pub use requests::{candidates, check_removal, checks, destroy, forget, status};
pub use state::{AGENT, GATEWAY, PATHS, REPORT, StorageOps};

/// Runs the background work until the future is dropped.
#[boxed::future]
pub async fn follow(ops: StorageOps) {
    tokio::join!(
        ops.collect_reports(),
        ops.follow_gateways(),
        ops.follow_paths(),
        arbitration::decide(&ops),
        arbitration::enforce(&ops),
        arbitration::release(&ops),
        converge::follow(&ops)
    );
}
