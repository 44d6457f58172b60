//! What is served now, as one immutable value that shards read.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lun::LogicalUnit;
use san_config::access::{Origin, permission};
use san_config::redirect::{Route, route};

use crate::config::{Config, Drain, Target};
use crate::limits;
use crate::message::{Login, PortalState, Refusal, SeenUnit};
use crate::proof::Proof;
use crate::registry::SessionShared;
use crate::secrets::Secrets;

/// Configuration with what it names opened.
#[derive(Debug, Default)]
pub(crate) struct Exports {
    pub(crate) config: Arc<Config>,
    pub(crate) secrets: Secrets,
    /// Units by device name. A device whose identity cannot be read has none and is not shown.
    pub(crate) units: BTreeMap<String, Arc<LogicalUnit>>,
    pub(crate) portals: BTreeMap<String, Arc<PortalState>>,
    /// Devices without a unit, and why.
    pub(crate) failed: BTreeMap<String, String>,
}

impl Exports {
    pub(crate) fn target(&self, name: &str) -> Option<&Target> {
        self.config
            .targets
            .iter()
            .find(|target| target.name == name)
    }

    /// The tag that a portal has on a target.
    pub(crate) fn group_tag(&self, target: &str, portal: &PortalState) -> u16 {
        self.target(target).map_or(portal.group, |target| {
            self.config.group_tag(target, portal.group)
        })
    }

    /// The CHAP secret of an account.
    pub(crate) fn secret_of(&self, user: &str) -> Option<&[u8]> {
        let account = self
            .config
            .accounts
            .iter()
            .find(|account| account.user == user)?;
        self.secrets.get(&account.secret)
    }

    /// Target and number that expose a device.
    pub(crate) fn exposure(&self, device: &str) -> Option<(&Target, u16)> {
        self.config.targets.iter().find_map(|target| {
            let lun = target.luns.iter().find(|lun| lun.device == device)?;
            Some((target, lun.number))
        })
    }

    /// The LUNs that the rules give to a login, whether it would stay here or not.
    ///
    /// # Errors
    /// Why it has no right to any.
    pub(crate) fn rights_of(&self, login: &Login) -> Result<Vec<SeenUnit>, Refusal> {
        let origin = Origin {
            initiator: &login.initiator,
            peer: login.peer,
            portal: &login.portal.name,
        };
        self.luns_of(&login.target, &login.portal, origin, login.proof.as_ref())
    }

    /// The LUNs that a login may use.
    ///
    /// # Errors
    /// Why it may not come in.
    pub(crate) fn luns_for(&self, login: &Login) -> Result<Vec<SeenUnit>, Refusal> {
        let luns = self.rights_of(login)?;
        if self.sends_away(&login.target, &login.portal.name, login.local) {
            return Err(Refusal::Moved);
        }
        Ok(luns)
    }

    /// How long a session has to log out, where who comes by its way would be sent elsewhere now.
    pub(crate) fn time_to_leave(&self, session: &SessionShared) -> Option<Duration> {
        let portal = &session.portal.name;
        if !self.sends_away(&session.target, portal, session.local) {
            return None;
        }
        let mut portals = self.config.portals.iter();
        let drain = portals.find(|own| own.name == *portal)?.drain;
        let seconds = |drain: Drain| Duration::from_secs(drain.seconds.into());
        Some(drain.map_or(limits::LOGOUT_TIME, seconds))
    }

    /// Whether who logs in now to a target, by this address of a portal, would not stay.
    pub(crate) fn sends_away(&self, target: &str, portal: &str, local: SocketAddr) -> bool {
        let target = self.target(target);
        target.is_some_and(|target| {
            route(target, &self.config.portals, portal, local) != Ok(Route::Local)
        })
    }

    /// The LUNs that a session may use now.
    ///
    /// # Errors
    /// Why it has no right to be there any more: what would keep its login out now.
    pub(crate) fn luns_of_session(
        &self,
        session: &SessionShared,
    ) -> Result<Vec<SeenUnit>, Refusal> {
        // The tag changes when a target becomes shared.
        if self.target(&session.target).is_some()
            && self.group_tag(&session.target, &session.portal) != session.nexus.port
        {
            return Err(Refusal::Forbidden);
        }
        let proof = session.proof.as_ref();
        self.luns_of(&session.target, &session.portal, session.origin(), proof)
    }

    fn luns_of(
        &self,
        target: &str,
        portal: &Arc<PortalState>,
        origin: Origin<'_>,
        proof: Option<&Proof>,
    ) -> Result<Vec<SeenUnit>, Refusal> {
        let now = self.portals.get(&portal.name);
        if !now.is_some_and(|now| Arc::ptr_eq(now, portal)) {
            return Err(Refusal::Forbidden);
        }
        let target = self.target(target).ok_or(Refusal::NotFound)?;
        let allowed = permission(target, origin).ok_or(Refusal::Forbidden)?;
        if !self.proves(allowed.authentication, proof) {
            return Err(Refusal::Unproven);
        }
        let own = target.luns_by_number();
        let seen = allowed.luns(target).into_iter().filter_map(|lun| {
            let device = own.get(&lun.lun)?;
            let unit = self.units.get(&device.device)?;
            Some(SeenUnit {
                number: lun.seen,
                read_only: lun.read_only,
                unit: Arc::clone(unit),
            })
        });
        Ok(seen.collect())
    }
}
