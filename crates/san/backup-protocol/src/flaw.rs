//! Planted faults, which show that the seeded backup tests detect wrong decisions. A release build has none.

/// A safety rule that a debug build leaves out if its environment names the variant.
#[derive(Clone, Copy, Debug)]
pub enum Flaw {
    /// A prune deletes a backup without reading its successor.
    TrustsSuccessor,
    /// A prune deletes data although known backups are missing.
    IgnoresMissing,
    /// The service does not record the damage that a job reports.
    ForgetsDamage,
}

impl Flaw {
    /// The environment variable that plants a flaw in this process, and its value.
    pub fn variable() -> Option<(&'static str, String)> {
        let name = cfg!(debug_assertions).then_some("SANCTUM_TEST_BACKUP_FLAW")?;
        Some((name, std::env::var(name).ok()?))
    }

    /// Whether this rule is left out.
    pub fn is_planted(self) -> bool {
        Self::variable().is_some_and(|(_, value)| value == format!("{self:?}"))
    }
}
