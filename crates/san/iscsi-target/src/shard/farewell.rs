//! Initiators that have to go: sent elsewhere when they log in, asked to log out when they are there, told before they
//! are dropped (RFC 7143, 11.9).

use std::collections::HashMap;
use std::time::Instant;

use iscsi::target::{Asynchronous, LoginPolicy, LoginStatus, SessionIdentity, SessionType};
use san_config::redirect::{RedirectLoop, Route, route};

use super::Shard;
use crate::exports::Exports;
use crate::message::{ConnectionId, Farewell};

/// Sessions by their handles whose initiators were asked to log out, and until when they have time for that.
pub(super) type Leaving = HashMap<u16, (Farewell, Instant)>;

impl Shard {
    /// What is said to an initiator that may log in, and shall not do so here.
    pub(super) fn elsewhere(
        &self,
        exports: &Exports,
        index: usize,
        identity: &SessionIdentity,
    ) -> Option<LoginPolicy> {
        let connection = self.connections.get(index)?;
        let name = identity.target_name.as_deref()?;
        let target = exports.target(name)?;
        if identity.session_type != SessionType::Normal {
            return None;
        }
        let portals = &exports.config.portals;
        match route(target, portals, &connection.portal.name, connection.local) {
            Ok(Route::Local) => None,
            Ok(Route::Redirect { address, permanent }) => Some(LoginPolicy::Redirect {
                address: address.to_string(),
                permanent,
            }),
            Ok(Route::Closed) => {
                self.tell_refused(
                    index,
                    identity,
                    "the portal is drained and accepts no new sessions",
                );
                Some(LoginPolicy::Refuse(LoginStatus::ServiceUnavailable))
            }
            Err(RedirectLoop) => {
                self.tell_refused(index, identity, "the redirects of the target form a loop");
                Some(LoginPolicy::Refuse(LoginStatus::TargetError))
            }
        }
    }

    /// Has an initiator log out, or drops it where it gets no time for that.
    pub(super) fn see_off(&mut self, tsih: u16, farewell: Farewell) {
        let Some(place) = self.by_tsih.get(&tsih).copied() else {
            // It is about to open, and never does.
            return self.end_by_handle(tsih, farewell.reason);
        };
        if farewell.within.is_zero() {
            return self.dismiss(place, farewell);
        }
        let asked = self.leaving.get(&tsih);
        if asked.is_some_and(|(before, _)| *before == farewell) {
            // Another change of the settings gives it no more time.
            return;
        }
        let until = self.now + farewell.within;
        self.leaving.insert(tsih, (farewell, until));
        self.next_tick = self.next_tick.min(until);
        let seconds = farewell.within.as_secs().max(1);
        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        self.tell_session(place, Asynchronous::LogoutRequest { seconds });
    }

    /// Drops those that have had their time.
    pub(super) fn dismiss_late(&mut self) {
        let (by_tsih, now) = (&self.by_tsih, self.now);
        let mut late = Vec::new();
        self.leaving.retain(|tsih, (farewell, until)| {
            let place = by_tsih.get(tsih);
            late.extend(
                place
                    .filter(|_| now >= *until)
                    .map(|place| (*place, *farewell)),
            );
            place.is_some() && now < *until
        });
        for (place, farewell) in late {
            self.dismiss(place, farewell);
        }
        if let Some(next) = self.leaving.values().map(|(_, until)| *until).min() {
            self.next_tick = self.next_tick.min(next);
        }
    }

    /// Tells an initiator that it is dropped, and does so. The session ends with that, at recovery level 2 as well: nothing of
    /// it waits for another connection.
    fn dismiss(&mut self, place: usize, farewell: Farewell) {
        for id in self.members_of(place) {
            let Some((index, connection)) = self.connection(id) else {
                continue;
            };
            let time2wait = connection.engine.negotiated().default_time2wait;
            // Nothing is kept for its return.
            let time2retain = 0;
            let drop = match farewell.whole {
                true => Asynchronous::SessionDrop {
                    time2wait,
                    time2retain,
                },
                false => Asynchronous::ConnectionDrop {
                    time2wait,
                    time2retain,
                },
            };
            connection.engine.async_message(drop, &mut connection.out);
            connection.engine.leave();
            // It goes when that is sent.
            connection.closing = !connection.is_ghost;
            self.mark(index);
        }
        self.end_session(place, farewell.reason);
    }

    /// Says something to the whole session: over one of its connections.
    fn tell_session(&mut self, place: usize, message: Asynchronous<'_>) {
        for id in self.members_of(place) {
            let Some((index, connection)) = self.connection(id) else {
                continue;
            };
            if connection.engine.full_feature() {
                connection
                    .engine
                    .async_message(message, &mut connection.out);
                return self.mark(index);
            }
        }
    }

    fn members_of(&self, place: usize) -> Vec<ConnectionId> {
        let session = self.sessions.get(place);
        session.map_or_else(Vec::new, |session| session.members.clone())
    }
}
