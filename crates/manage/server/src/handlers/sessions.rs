//! `/sessions`

use api::operations::table as op;
use api::request::Page;
use api::view::SessionInfo;
use axum::Json;
use axum::extract::State;
use changes::{Admin, AuditEntry, By};
use services::san::San;

use crate::extract::{Names, Params};
use crate::paging::{Part, part};
use crate::response::{Answer, Failed};
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::sessions(), list)
        .on(op::drop_session(), end)
}

async fn list(
    State(admin): State<Admin>,
    Params(page): Params<Page>,
) -> Result<Part<SessionInfo>, Failed> {
    let number = |session: &SessionInfo| session.tsih.to_string();
    Ok(part(admin.san().sessions(), &page, number))
}

async fn end(State(admin): State<Admin>, Names(tsih): Names<u16>, by: By) -> Answer<()> {
    let deed = AuditEntry {
        code: "session-dropped",
        subject: format!("session {tsih}"),
        what: format!("disconnected session {tsih}"),
    };
    let drop = move |service: San| async move { service.drop_session(tsih).await };
    Ok(Json(admin.act(by, deed, drop).await?))
}
