//! Requests about the branch cache.

use reqwest::Method;

use super::{Client, ClientError, NOTHING};
use crate::branch::{
    BranchChange, BranchSettings, CertificateView, CertificateWithKey, Content, Fetched, KeyChange,
    KeyExported, NewContent, PackageExport, PackageImport, Published, Status, UnderPassphrase,
};
use crate::view::{Applied, Task};

impl Client {
    /// The branch cache at a glance.
    pub async fn branch(&self) -> Result<Status, ClientError> {
        self.read(&["branch"], NOTHING).await
    }

    /// Its settings.
    pub async fn branch_settings(&self) -> Result<BranchSettings, ClientError> {
        self.read(&["branch", "settings"], NOTHING).await
    }

    /// Changes parts of them.
    pub async fn change_branch(&self, to: &BranchChange) -> Result<Applied, ClientError> {
        self.change(Method::PATCH, &["branch", "settings"], Some(to))
            .await
    }

    /// What is published.
    pub async fn branch_contents(&self) -> Result<Vec<Content>, ClientError> {
        self.read(&["branch", "contents"], NOTHING).await
    }

    /// Publishes something.
    pub async fn add_branch_content(&self, new: &NewContent) -> Result<Applied, ClientError> {
        self.change(Method::POST, &["branch", "contents"], Some(new))
            .await
    }

    /// Publishes something in the place of what is published under a path.
    pub async fn replace_branch_content(
        &self,
        path: &str,
        new: &NewContent,
    ) -> Result<Applied, ClientError> {
        self.change(Method::PUT, &["branch", "contents", path], Some(new))
            .await
    }

    /// Publishes something no more.
    pub async fn remove_branch_content(&self, path: &str) -> Result<Applied, ClientError> {
        self.change(Method::DELETE, &["branch", "contents", path], NOTHING)
            .await
    }

    /// What programs of the host have asked for, the latest first.
    pub async fn branch_fetched(&self) -> Result<Vec<Fetched>, ClientError> {
        self.read(&["branch", "fetched"], NOTHING).await
    }

    /// Empties the cache of blocks.
    pub async fn flush_branch(&self) -> Result<(), ClientError> {
        self.change(Method::POST, &["branch", "flush"], NOTHING)
            .await
    }

    /// Gives the content server another key.
    pub async fn set_branch_key(&self, key: &KeyChange) -> Result<(), ClientError> {
        self.change(Method::PUT, &["branch", "key"], Some(key))
            .await
    }

    /// The content server's key, under a passphrase.
    pub async fn export_branch_key(
        &self,
        under: &UnderPassphrase,
    ) -> Result<KeyExported, ClientError> {
        self.change(Method::POST, &["branch", "key", "export"], Some(under))
            .await
    }

    /// The certificate.
    pub async fn branch_certificate(&self) -> Result<CertificateView, ClientError> {
        self.read(&["branch", "certificate"], NOTHING).await
    }

    /// The certificate with its key.
    pub async fn export_branch_certificate(&self) -> Result<CertificateWithKey, ClientError> {
        self.change(Method::POST, &["branch", "certificate", "export"], NOTHING)
            .await
    }

    /// Puts another certificate in place.
    pub async fn import_branch_certificate(
        &self,
        with: &CertificateWithKey,
    ) -> Result<CertificateView, ClientError> {
        self.change(Method::PUT, &["branch", "certificate"], Some(with))
            .await
    }

    /// Makes the hashes of what is published, ahead of its first use.
    pub async fn publish_branch(&self, what: &Published) -> Result<Task, ClientError> {
        self.change(Method::POST, &["branch", "publish"], Some(what))
            .await
    }

    /// Writes blocks of what is published into a file of the host.
    pub async fn export_branch_package(&self, to: &PackageExport) -> Result<Task, ClientError> {
        self.change(Method::POST, &["branch", "package", "export"], Some(to))
            .await
    }

    /// Takes the blocks of such a file into the cache.
    pub async fn import_branch_package(&self, from: &PackageImport) -> Result<Task, ClientError> {
        self.change(Method::POST, &["branch", "package", "import"], Some(from))
            .await
    }
}
