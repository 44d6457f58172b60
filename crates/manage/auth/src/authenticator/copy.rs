//! Changes that take effect before they are saved: a cluster's accounts and used one-time codes.
//!
//! A full or hung disk must neither keep a deleted user signed in nor keep an administrator out.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::{Problem, Secret};

use super::Authenticator;
use crate::accounts::{Accounts, Version};

/// Holds a node's accounts from before an import that could not keep all of them.
pub const SET_ASIDE_FILE: &str = "before-cluster.json";

impl Authenticator {
    /// Replaces the accounts with those of the cluster.
    pub fn adopt(&self, mut shared: Accounts, version: Version) {
        shared.mark_as_copy(version);
        let mut book = self.book.write();
        if shared.keep_spent(&book) {
            shared.mark_as_diverged();
        }
        *book = Arc::new(shared);
        self.unsaved.store(true, Ordering::SeqCst);
    }

    /// Moves files that could not be read aside, so that the cluster's accounts can replace them. Waits for the disk.
    pub fn discard_unreadable(&self) -> Result<(), Problem> {
        let _turn = self.writing.lock();
        Accounts::move_aside(&self.file()).map_err(|error| tasks::internal(&error))?;
        *self.book.write() = Arc::default();
        *self.unread.lock() = None;
        Ok(())
    }

    /// Accepts a one-time code on this host alone.
    pub fn spend_code(&self, user: &str, code: &Secret) -> Result<(), Problem> {
        let mut book = self.book.write();
        let accounts = Arc::make_mut(&mut book);
        accounts.spend_code(user, code)?;
        accounts.mark_as_diverged();
        self.unsaved.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Whether [`save`](Self::save) has work to do and no other write is in progress.
    pub fn needs_saving(&self) -> bool {
        self.unsaved.load(Ordering::SeqCst) && !self.writing.is_locked()
    }

    /// Writes the current accounts. Waits for the disk.
    pub fn save(&self) -> Result<(), Problem> {
        let _turn = self.writing.lock();
        self.unsaved.store(false, Ordering::SeqCst);
        self.write(&self.book())
            .inspect_err(|_| self.unsaved.store(true, Ordering::SeqCst))
    }

    /// Writes the current accounts to [`SET_ASIDE_FILE`]. Waits for the disk.
    pub fn set_aside(&self) -> Result<(), Problem> {
        let _turn = self.writing.lock();
        let written = self.book().write(&self.directory.join(SET_ASIDE_FILE));
        written.map_err(|error| tasks::internal(&*error))
    }
}
