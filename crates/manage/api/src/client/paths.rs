//! Requests about where initiators go: drained portals, and the name server that tells them.

use reqwest::Method;

use super::{Client, ClientError, NOTHING};
use crate::config::{Drain, Isns};
use crate::view::{Applied, IsnsShown};

impl Client {
    /// Has a portal take no new sessions, and asks the initiators that are there to log out.
    pub async fn drain_portal(&self, name: &str, to: Drain) -> Result<Applied, ClientError> {
        self.change(Method::PUT, &["portals", name, "drain"], Some(&to))
            .await
    }

    /// Has a portal take sessions again.
    pub async fn resume_portal(&self, name: &str) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["portals", name, "drain"], NOTHING)
            .await
    }

    /// The iSNS server that is told of portals and targets.
    pub async fn isns(&self) -> Result<IsnsShown, ClientError> {
        self.read(&["isns"], NOTHING).await
    }

    /// Names an iSNS server to tell.
    pub async fn set_isns(&self, isns: &Isns) -> Result<Applied, ClientError> {
        self.change(Method::PUT, &["isns"], Some(isns)).await
    }

    /// Tells none any more.
    pub async fn remove_isns(&self) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["isns"], NOTHING).await
    }
}
