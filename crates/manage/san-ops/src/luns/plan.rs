//! A LUN that is being planned.

use api::config::Target;

#[derive(Clone)]
pub(super) struct Plan {
    /// The target with the changes so far.
    pub(super) target: Target,
    pub(super) lun: u16,
    /// The CHAP user that the initiators log in as.
    pub(super) user: Option<String>,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    /// What the response to the request depends on.
    pub(super) fn response(&self) -> impl Copy + Eq {
        let is_shared = self.target.allow_multiple;
        (self.lun, &self.user, &self.warnings, is_shared)
    }

    pub(super) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}
