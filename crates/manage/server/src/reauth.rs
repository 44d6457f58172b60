//! Who has asked for something that goes on: what happens, a screen, an answer that waits for news.
//!
//! A request is looked at when it comes. What outlasts that moment is asked about again, and ends soon after whoever it is for
//! has signed out, was removed, or may do less.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap};
use tokio::time::sleep;

use crate::admin::Admin;
use crate::limits;
use crate::peer::{Caller, Peer};
use crate::people::unknown;
use crate::server::Failed;

/// Somebody, with all that lets them in: it is not to be shown.
pub(crate) struct Stay {
    caller: Caller,
    headers: HeaderMap,
    /// Of who came by the management socket.
    peer: Option<Peer>,
}

impl Stay {
    /// Who has sent a request; `None` where that needs nobody who is known.
    pub(crate) fn of(extensions: &Extensions, headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            caller: extensions.get::<Caller>()?.clone(),
            headers: headers.clone(),
            peer: extensions.get::<Peer>().copied(),
        })
    }

    /// Whether they may still do what they might when they came.
    pub(crate) async fn lasts(&self, admin: &Admin) -> bool {
        if let Some(peer) = self.peer.filter(|peer| !peer.is_own()) {
            return admin.door().caller(peer).await.role >= self.caller.role;
        }
        admin.people().goes_on(&self.caller, &self.headers)
    }

    /// Ends when they may not any more.
    pub(crate) async fn over(&self, admin: &Admin) {
        while self.lasts(admin).await {
            sleep(limits::STAY_ASKS).await;
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Stay {
    type Rejection = Failed;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failed> {
        let stay = Self::of(&parts.extensions, &parts.headers);
        stay.ok_or_else(|| unknown("nobody is signed in").into())
    }
}
