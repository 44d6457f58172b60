//! Rechecks the authorization of long-lived requests: event streams, VM consoles and long polls.
//!
//! They end soon after the caller signs out, is removed or loses a role.

use auth::peer::Peer;
use auth::{Caller, unknown};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap};
use changes::Admin;
use tokio::time::sleep;

use crate::{App, Failed, limits};

/// Somebody, with all that lets them in: it is not to be shown.
#[derive(Clone)]
pub(crate) struct Authorization {
    caller: Caller,
    headers: HeaderMap,
    /// Of who came by the management socket.
    peer: Option<Peer>,
    forwarder: Option<Forwarder>,
}

/// The node that has forwarded a request. That node checks the user again.
#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) app: App,
    pub(crate) sender: node::trust::Caller,
}

impl Authorization {
    /// Who has sent a request; `None` where that needs nobody who is known.
    pub(crate) fn of(extensions: &Extensions, headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            caller: extensions.get::<Caller>()?.clone(),
            headers: headers.clone(),
            peer: extensions.get::<Peer>().cloned(),
            forwarder: extensions.get().cloned(),
        })
    }

    /// Whether they may still do what they might when they came.
    pub(crate) async fn lasts(&self, admin: &Admin) -> bool {
        if let Some(Forwarder { app, sender }) = &self.forwarder {
            return host_ops::site::lists(app, sender);
        }
        if let Some(peer) = self.peer.as_ref().filter(|peer| !peer.is_own()) {
            return admin.socket_access().caller(peer).await.role >= self.caller.role;
        }
        admin.auth().goes_on(&self.caller, &self.headers)
    }

    /// Ends when they may not any more.
    pub(crate) async fn over(&self, admin: &Admin) {
        while self.lasts(admin).await {
            sleep(limits::STAY_ASKS).await;
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Authorization {
    type Rejection = Failed;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failed> {
        let stay = Self::of(&parts.extensions, &parts.headers);
        stay.ok_or_else(|| unknown("not signed in, or the session has expired").into())
    }
}
