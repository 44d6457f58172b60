//! `/sessions`

use api::Result;
use api::request::Page;
use api::view::SessionInfo;
use changes::{Admin, AuditEntry, By};
use services::san::San;

use crate::paging::{Part, part};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::sessions(), list)
        .on(op::drop_session(), end)
}

async fn list(admin: Admin, page: Page) -> Result<Part<SessionInfo>> {
    let number = |session: &SessionInfo| session.tsih.to_string();
    Ok(part(admin.san().sessions(), &page, number))
}

async fn end(admin: Admin, tsih: u16, by: By) -> Result<()> {
    let done = format!("disconnected session {tsih}");
    let deed = AuditEntry::new("session-dropped", &format!("session {tsih}"), done);
    let drop = move |service: San| async move { service.drop_session(tsih).await };
    admin.act(by, deed, drop).await
}
