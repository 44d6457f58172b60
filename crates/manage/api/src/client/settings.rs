//! The settings document as a whole.

use reqwest::Method;

use super::{Client, ClientError, NOTHING};
use crate::path::url;
use crate::request::{Export, PolicyText, Rollback, SettingsText};
use crate::view::{Difference, HistoryEntry, PolicyShown, SettingsApplied, SettingsShown};

impl Client {
    /// The settings in force.
    pub async fn settings(&self) -> Result<SettingsShown, ClientError> {
        self.read(&["settings"], NOTHING).await
    }

    /// A kept generation.
    pub async fn settings_of(&self, generation: u64) -> Result<SettingsShown, ClientError> {
        self.read(&["settings", "history", &generation.to_string()], NOTHING)
            .await
    }

    /// The settings in force for taking away, with secrets only under a passphrase.
    pub async fn export_settings(&self, how: &Export) -> Result<SettingsShown, ClientError> {
        // Changes nothing, but who takes secrets away may say why.
        self.change(Method::POST, &["settings", "export"], Some(how))
            .await
    }

    /// What applying a document would change.
    pub async fn diff_settings(&self, text: &SettingsText) -> Result<Difference, ClientError> {
        self.send(Method::POST, url(&["settings", "diff"]), Some(text))
            .await
    }

    /// Applies a document, all of it or nothing.
    pub async fn apply_settings(
        &self,
        text: &SettingsText,
    ) -> Result<SettingsApplied, ClientError> {
        self.change(Method::POST, &["settings", "apply"], Some(text))
            .await
    }

    /// Returns to a kept generation, as a new one.
    pub async fn roll_back(&self, to: Rollback) -> Result<SettingsApplied, ClientError> {
        self.change(Method::POST, &["settings", "rollback"], Some(&to))
            .await
    }

    /// The policy in force.
    pub async fn policy(&self) -> Result<PolicyShown, ClientError> {
        self.read(&["settings", "policy"], NOTHING).await
    }

    /// What putting a policy in force would change.
    pub async fn diff_policy(&self, policy: &PolicyText) -> Result<Difference, ClientError> {
        let at = url(&["settings", "policy", "diff"]);
        self.send(Method::POST, at, Some(policy)).await
    }

    /// Changes the settings to a policy, and locks what it fixes.
    pub async fn set_policy(&self, policy: &PolicyText) -> Result<SettingsApplied, ClientError> {
        self.change(Method::PUT, &["settings", "policy"], Some(policy))
            .await
    }

    /// Takes the policy away; the settings stay as they are.
    pub async fn remove_policy(&self) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["settings", "policy"], NOTHING)
            .await
    }

    /// Kept generations, newest first.
    pub async fn history(&self) -> Result<Vec<HistoryEntry>, ClientError> {
        self.read(&["settings", "history"], NOTHING).await
    }
}
