//! `/sessions`

use api::request::Page;
use api::view::SessionInfo;
use axum::Json;
use axum::extract::State;
use iscsi_target::Service;

use super::extract::{Names, Params};
use super::parts::{Part, part};
use super::{Answer, Failed};
use crate::admin::{Admin, By, Deed};

pub(super) async fn list(
    State(admin): State<Admin>,
    Params(page): Params<Page>,
) -> Result<Part<SessionInfo>, Failed> {
    let number = |session: &SessionInfo| session.tsih.to_string();
    Ok(part(admin.service().sessions(), &page, number))
}

pub(super) async fn end(State(admin): State<Admin>, Names(tsih): Names<u16>, by: By) -> Answer<()> {
    let deed = Deed {
        code: "session-dropped",
        subject: format!("session {tsih}"),
        what: "ended a session".to_owned(),
    };
    let drop = move |service: Service| async move { service.drop_session(tsih).await };
    Ok(Json(admin.act(by, deed, drop).await?))
}
