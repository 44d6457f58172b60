//! Looks for targets and their LUNs, in short sessions of their own.

use std::net::SocketAddr;
use std::sync::OnceLock;

use initiator::{
    AttachError, DiscoverError, Discovery, Found, Initiator, Isid, Login, LunFound, Options, Portal,
};

use crate::wanted::{Secrets, chap, isid};

/// Why nothing was found.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    /// The initiator could not be started.
    #[error("cannot start the initiator: {0}")]
    Start(String),
    /// The secrets do not fit the accounts.
    #[error("{0}")]
    Secrets(String),
    /// A portal did not answer as it should.
    #[error(transparent)]
    Discover(#[from] DiscoverError),
    /// A target did not answer as it should.
    #[error(transparent)]
    Target(#[from] AttachError),
}

/// What is proven.
#[derive(Clone, Debug, Default)]
pub struct Proven {
    /// CHAP_N of this host.
    pub user: Option<String>,
    /// CHAP_N that the target has to give.
    pub mutual_user: Option<String>,
    /// Their secrets.
    pub secrets: Secrets,
}

impl Proven {
    fn chap(&self) -> Result<Option<initiator::Chap>, FindError> {
        let (user, mutual) = (self.user.as_deref(), self.mutual_user.as_deref());
        chap(user, mutual, &self.secrets).map_err(FindError::Secrets)
    }
}

/// Looks for targets. Its service is started when it is first needed.
///
/// One session at a time: two with the same ISID would throw each other out, and ISIDs are fixed so
/// that a target does not collect nexus after nexus of this host.
#[derive(Debug, Default)]
pub struct Finder {
    initiator: OnceLock<Initiator>,
    turn: tokio::sync::Mutex<()>,
}

impl Finder {
    fn initiator(&self) -> Result<&Initiator, FindError> {
        if let Some(started) = self.initiator.get() {
            return Ok(started);
        }
        let started = Initiator::start(&Options::default());
        let started = started.map_err(|error| FindError::Start(error.to_string()))?;
        // Who was faster has started one, too; the second one ends.
        Ok(self.initiator.get_or_init(|| started))
    }

    /// The targets that a portal tells of.
    ///
    /// # Errors
    /// [`FindError`].
    #[boxed::future]
    pub async fn targets(
        &self,
        name: &str,
        portal: SocketAddr,
        proven: &Proven,
    ) -> Result<Vec<Found>, FindError> {
        let what = Discovery {
            portal,
            initiator_name: name.to_owned(),
            isid: Isid::from_seed(format!("{name}\ndiscovery\n{portal}").as_bytes()),
            chap: proven.chap()?,
        };
        let _turn = self.turn.lock().await;
        Ok(self.initiator()?.discover(&what).await?)
    }

    /// The LUNs that a target has.
    ///
    /// # Errors
    /// [`FindError`].
    #[boxed::future]
    pub async fn luns(
        &self,
        name: &str,
        target: &str,
        portals: &[SocketAddr],
        proven: &Proven,
    ) -> Result<Vec<LunFound>, FindError> {
        let portals = portals.iter().copied().map(Portal::from).collect();
        // Beside the sessions of its attachments, whose ISIDs are those of its LUNs.
        let isid = isid(name, target, u16::MAX);
        let mut login = Login::new(name, target, portals, isid);
        login.chap = proven.chap()?;
        let _turn = self.turn.lock().await;
        Ok(self.initiator()?.report_luns(&login).await?)
    }
}
