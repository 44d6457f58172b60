//! Handlers for the history of statistics.

use api::Result;
use api::history::{UsageHistory, UsageQuery};
use api::operations::table::history as op;

use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::host_history(), of_host)
        .on(op::machine_history(), of_vm)
}

async fn of_host(app: App, UsageQuery { range }: UsageQuery) -> Result<UsageHistory> {
    Ok(app.usage.of_host(range))
}

async fn of_vm(app: App, name: String, UsageQuery { range }: UsageQuery) -> Result<UsageHistory> {
    let node = app.node()?;
    let history = monitoring::history::of_vm(&app.usage, &node, &name, range);
    history.await
}
