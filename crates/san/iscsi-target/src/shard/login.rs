//! Logins: who may come in, what is to be proven, and the session that is opened.
//!
//! A login that names a session has to prove the same, and joins it (`members.rs`).

use std::sync::Arc;

use iscsi::chap;
use iscsi::negotiation::Offer;
use iscsi::target::{
    Acceptance, Account, Authentication, ChapPolicy, Config, LoginPolicy, LoginReady, LoginRefused,
    LoginStart, LoginStatus, Negotiated, Secret, SessionIdentity, SessionType,
};
use san_config::access::{self, Origin};

use super::Shard;
use super::memory::Purse;
use super::session::Session;
use crate::config;
use crate::exports::Exports;
use crate::limits;
use crate::message::{ConnectionId, ControlRequest, Refusal};
use crate::notice::Notice;
use crate::proof::Proof;
use crate::proof::wire_algorithm;
use crate::registry::SessionShared;

/// What every connection is offered.
pub(super) fn engine_config() -> Arc<Config> {
    Arc::new(Config {
        command_window: limits::COMMAND_WINDOW,
        login_timeout: limits::LOGIN_TIME_MAX,
        data_timeout: limits::DATA_OUT_TIME_MAX,
        nop_interval: limits::NOP_INTERVAL,
        nop_timeout: limits::NOP_TIME_MAX,
        offer: Offer {
            protocol_level: 2,
            ..Offer::default()
        },
        kept_bytes_max: limits::KEPT_BYTES_MAX,
        ..Config::default()
    })
}

/// What sessions of a target are offered, where its settings allow more than one connection or a recovery level.
fn offers(usual: &Config, target: &config::Target) -> Option<Arc<Config>> {
    let (max_connections, error_recovery_level) =
        (target.max_connections, target.error_recovery_level);
    if (max_connections, error_recovery_level) == (1, 0) {
        return None;
    }
    let offer = Offer {
        max_connections,
        error_recovery_level,
        default_time2retain: limits::RETAIN_SECONDS,
        ..usual.offer.clone()
    };
    Some(Arc::new(Config {
        offer,
        ..usual.clone()
    }))
}

/// What a connection is offered that joins a session: what was agreed on there.
fn same_again(usual: &Config, agreed: &Negotiated) -> Arc<Config> {
    let offer = Offer {
        max_burst_length: agreed.max_burst_length,
        first_burst_length: agreed.first_burst_length,
        max_outstanding_r2t: agreed.max_outstanding_r2t,
        initial_r2t: agreed.initial_r2t,
        immediate_data: agreed.immediate_data,
        max_connections: agreed.max_connections,
        default_time2wait: agreed.default_time2wait,
        default_time2retain: agreed.default_time2retain,
        error_recovery_level: agreed.error_recovery_level,
        ..usual.offer.clone()
    };
    Arc::new(Config {
        offer,
        ..usual.clone()
    })
}

impl Shard {
    pub(super) fn login_start(&mut self, index: usize, start: &LoginStart) {
        let exports = self.links.shared.exports.load_full();
        let connection = &self.connections[index];
        let identity = &start.identity;
        let usual = &self.engine_config;
        let config = match self.named_session(identity) {
            Some(session) => Some(same_again(usual, &session.negotiated)),
            None => {
                let target = exports.target(identity.target_name.as_deref().unwrap_or_default());
                target.and_then(|target| offers(usual, target))
            }
        };
        let former = &self.links.shared.registry.former;
        let asked = match identity.session_type {
            SessionType::Discovery => {
                Ok((exports.config.discovery.clone().unwrap_or_default(), None))
            }
            SessionType::Normal if former.contains(&identity.initiator_name) => {
                Err((LoginStatus::Forbidden, crate::former_nodes::REASON))
            }
            SessionType::Normal if identity.tsih != 0 && self.named_session(identity).is_none() => {
                Err((
                    LoginStatus::SessionDoesNotExist,
                    Refusal::NoSession.reason(),
                ))
            }
            SessionType::Normal => {
                let origin = Origin {
                    initiator: &identity.initiator_name,
                    peer: connection.peer,
                    portal: &connection.portal.name,
                };
                allowed(&exports, identity, origin)
            }
        };
        let policy = asked.and_then(|(authentication, alias)| {
            Ok(Acceptance {
                authentication: prove(&exports, &authentication)?,
                alias,
                portal_group_tag: exports.group_tag(
                    identity.target_name.as_deref().unwrap_or_default(),
                    &connection.portal,
                ),
                config,
            })
        });
        let policy = match policy {
            Ok(acceptance) => {
                let elsewhere = self.elsewhere(&exports, index, identity);
                elsewhere.unwrap_or(LoginPolicy::Accept(acceptance))
            }
            Err((status, reason)) => {
                self.tell_refused(index, identity, reason);
                LoginPolicy::Refuse(status)
            }
        };
        let connection = &mut self.connections[index];
        if let Err(fatal) = connection.engine.login_answer(policy, &mut connection.out) {
            tracing::error!(%fatal, "internal error: the protocol engine rejected a login decision");
            return self.close(index, "the login failed with an internal error");
        }
        // Who is refused or sent elsewhere has no more to say here.
        connection.closing |= connection.engine.closing();
    }

    /// The session that a login wants to join, if it is one of that initiator port.
    fn named_session(&self, identity: &SessionIdentity) -> Option<Arc<SessionShared>> {
        if identity.tsih == 0 {
            return None;
        }
        let session = self.links.shared.registry.find(identity.tsih)?;
        let same = !session.is_proxy()
            && *session.nexus.initiator == *identity.initiator_name
            && session.nexus.isid == identity.isid
            && identity.target_name.as_ref() == Some(&session.target);
        same.then_some(session)
    }

    pub(super) fn login_refused(&self, index: usize, refused: &LoginRefused) {
        self.tell_refused(index, &refused.identity, &refused.reason);
    }

    pub(super) fn tell_refused(&self, index: usize, identity: &SessionIdentity, reason: &str) {
        let Some(connection) = self.connections.get(index) else {
            return;
        };
        self.links.shared.tell(Notice::LoginRefused {
            initiator: identity.initiator_name.clone(),
            target: identity.target_name.clone().unwrap_or_default(),
            peer: connection.peer,
            reason: reason.to_owned(),
        });
    }

    pub(super) fn login_ready(&mut self, index: usize, ready: LoginReady) {
        let identity = ready.identity;
        if identity.session_type == SessionType::Discovery {
            let proof = identity.proof.as_ref().map(Proof::new);
            return self.admit_discovery(index, proof);
        }
        if identity.tsih != 0 {
            return self.join_session(index);
        }
        let Some(id) = self.id_of(index) else { return };
        let login = Box::new(self.login_of(index));
        self.connections[index].waiting = true;
        let request = self
            .links
            .shared
            .admission()
            .map(|place| ControlRequest::Admit {
                place,
                shard: self.index,
                connection: id,
                login,
            });
        let sent = request.is_some_and(|request| self.links.control.try_send(request).is_ok());
        if !sent {
            self.refuse(index, Refusal::Exhausted);
        }
    }

    fn admit_discovery(&mut self, index: usize, proof: Option<Proof>) {
        if !may_discover(&self.links.shared.exports.load(), proof.as_ref()) {
            return self.refuse(index, Refusal::Unproven);
        }
        let connection = &mut self.connections[index];
        if connection.visit.discover().is_err() {
            return self.refuse(index, Refusal::Exhausted);
        }
        let Some(tsih) = self.links.shared.registry.spare_handle() else {
            return self.refuse(index, Refusal::Exhausted);
        };
        self.logged_in(index);
        let connection = &mut self.connections[index];
        connection.proof = proof;
        connection.engine.admit(tsih, &mut connection.out);
        self.mark(index);
    }

    pub(super) fn logged_in(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        connection.waiting = false;
        if std::mem::take(&mut connection.in_login) {
            self.logins -= 1;
        }
    }

    pub(super) fn refuse(&mut self, index: usize, refusal: Refusal) {
        let status = match refusal {
            Refusal::Forbidden => LoginStatus::Forbidden,
            Refusal::Unproven => LoginStatus::AuthenticationFailure,
            Refusal::NotFound => LoginStatus::NotFound,
            Refusal::Taken | Refusal::Enough | Refusal::Exhausted => LoginStatus::OutOfResources,
            Refusal::Stuck | Refusal::Abandoned | Refusal::Moved => LoginStatus::ServiceUnavailable,
            Refusal::NoSession => LoginStatus::SessionDoesNotExist,
            Refusal::Full => LoginStatus::TooManyConnections,
            Refusal::Other => LoginStatus::CannotInclude,
        };
        let identity = self.connections[index].engine.identity().clone();
        self.tell_refused(index, &identity, refusal.reason());
        let connection = &mut self.connections[index];
        connection.waiting = false;
        connection.engine.refuse(status, &mut connection.out);
        connection.closing = true;
        self.mark(index);
    }

    /// The control plane has decided about a login.
    pub(super) fn admitted(
        &mut self,
        id: ConnectionId,
        outcome: Result<Arc<SessionShared>, Refusal>,
    ) {
        let alive = self
            .connection(id)
            .filter(|(_, connection)| !connection.is_dead());
        let index = alive.map(|(index, _)| index);
        match (index, outcome) {
            (Some(index), Ok(session)) => self.open_session(index, id, &session),
            (Some(index), Err(refusal)) => self.refuse(index, refusal),
            (None, Ok(session)) => {
                self.doomed.remove(&session.tsih);
                self.links.shared.registry.remove(session.tsih);
            }
            (None, Err(_)) => {}
        }
        if let Some(index) = index {
            self.pump(index);
        }
    }

    /// The buffer account that the sessions of an initiator share.
    pub(super) fn purse_of(&self, nexus: &scsi::Nexus) -> Purse {
        let sibling = self
            .sessions
            .iter()
            .find(|(_, other)| other.shared.nexus.initiator == nexus.initiator);
        sibling.map_or_else(Purse::default, |(_, other)| Purse::clone(&other.purse))
    }

    fn open_session(&mut self, index: usize, id: ConnectionId, shared: &Arc<SessionShared>) {
        let exports = self.links.shared.exports.load_full();
        let luns = exports.luns_of_session(shared);
        let doomed = self.doomed.remove(&shared.tsih);
        let luns = match luns {
            Ok(_) if doomed => Err(Refusal::Forbidden),
            luns => luns,
        };
        let luns = match luns {
            Ok(luns) => luns,
            Err(refusal) => {
                self.links.shared.registry.remove(shared.tsih);
                return self.refuse(index, refusal);
            }
        };
        let purse = self.purse_of(&shared.nexus);
        let session = Session::new(Some(id), Arc::clone(shared), luns, purse);
        shared.set_luns(session.numbers.clone());
        self.links.shared.tell(Notice::SessionOpened {
            initiator: shared.nexus.initiator.to_string(),
            target: shared.target.clone(),
            peer: shared.peer,
        });
        let place = self.sessions.insert(session);
        self.by_tsih.insert(shared.tsih, place);
        self.logged_in(index);
        let connection = &mut self.connections[index];
        connection.visit.settle();
        connection.session = Some(place);
        connection.is_extended = shared.negotiated.error_recovery_level > 0;
        connection.engine.admit(shared.tsih, &mut connection.out);
        self.mark(index);
    }
}

type Asked = Result<(config::Authentication, Option<String>), (LoginStatus, &'static str)>;

/// What an initiator has to prove for the target it names, if it may have it at all.
fn allowed(exports: &Exports, identity: &SessionIdentity, origin: Origin<'_>) -> Asked {
    let name = identity.target_name.as_deref().unwrap_or_default();
    let target = exports
        .target(name)
        .filter(|target| target.answers_on(origin.portal))
        .ok_or((LoginStatus::NotFound, Refusal::NotFound.reason()))?;
    let permission = access::permission(target, origin)
        .ok_or((LoginStatus::Forbidden, Refusal::Forbidden.reason()))?;
    Ok((permission.authentication.clone(), target.alias.clone()))
}

/// Whether a discovery session with this proof may go on.
pub(super) fn may_discover(exports: &Exports, proof: Option<&Proof>) -> bool {
    let asked = exports.config.discovery.as_ref();
    asked.is_none_or(|asked| exports.proves(asked, proof))
}

/// The engine's words for what has to be proven, with the secrets.
fn prove(
    exports: &Exports,
    asked: &config::Authentication,
) -> Result<Authentication, (LoginStatus, &'static str)> {
    if asked.accounts.is_empty() {
        return Ok(Authentication::None);
    }
    let account = |user: &String| {
        exports.secret_of(user).map(|secret| Account {
            user: user.clone(),
            secret: Secret::new(secret.to_vec()),
        })
    };
    let mut random = [0; limits::CHALLENGE_BYTES - chap::MARK_BYTES + 1];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| {
        (
            LoginStatus::TargetError,
            "cannot get random bytes for the CHAP challenge",
        )
    })?;
    let (identifier, random) = random.split_first().unwrap_or((&0, &[]));
    Ok(Authentication::Chap(Box::new(ChapPolicy {
        accounts: asked.accounts.iter().filter_map(account).collect(),
        algorithms: asked
            .algorithms
            .iter()
            .map(|algorithm| wire_algorithm(*algorithm))
            .collect(),
        challenge: chap::marked(random),
        identifier: *identifier,
        mutual: asked.mutual.as_ref().and_then(account),
        mutual_required: asked.mutual_required,
    })))
}
