//! Records the events of a change, and lists the settings that need a restart.

use api::Problem;
use events::Draft;
use secrecy::{ExposeSecret, SecretString};
use settings::Document;

use super::{Admin, AuditEntry, By, Changed};

impl AuditEntry {
    /// The event `code` about `subject`. `what` follows the user's name.
    pub fn new(code: &'static str, subject: &str, what: impl Into<String>) -> Self {
        Self {
            code,
            subject: subject.to_owned(),
            what: what.into(),
        }
    }
}

impl Admin {
    /// Records what a user did, other than a change of the settings.
    pub fn record(&self, by: &By, code: &'static str, subject: &str, what: String) {
        self.audit(by, &AuditEntry::new(code, subject, what), None);
    }

    /// Records a change, and in events of their own what of it did not go well.
    pub(super) fn tell(&self, by: &By, what: &str, changed: &Changed<()>, later: &[String]) {
        // Programs filter events by subject, so it keeps the released word.
        let subject = format!("generation {}", changed.generation);
        let mut message = format!("{} changed the settings: {what}", by.caller.name);
        if !changed.secrets_removed.is_empty() {
            let removed = changed.secrets_removed.join(", ");
            message.push_str(&format!("; deleted unused secrets: {removed}"));
        }
        let draft = Draft::info("settings-changed", &subject, &message);
        let mut draft = draft.by(&by.caller.name).difference(&changed.diff);
        if let Some(why) = &by.why {
            draft = draft.cause(why);
        }
        if !later.is_empty() {
            draft = draft.next_step(&later.join("; "));
        }
        self.events().record(draft);
        for note in &changed.notes {
            let draft = Draft::warning("change-incomplete", &subject, note);
            self.events().record(draft);
        }
        if let Some(overdue) = &changed.overdue {
            self.events().record(not_ended(&subject, overdue));
        }
    }

    /// Records something done that is no change of the settings; `late` is what has not ended.
    pub fn audit(&self, by: &By, deed: &AuditEntry, late: Option<&Problem>) {
        let message = format!("{} {}", by.caller.name, deed.what);
        let mut draft = Draft::info(deed.code, &deed.subject, &message).by(&by.caller.name);
        if let Some(why) = &by.why {
            draft = draft.cause(why);
        }
        self.events().record(draft);
        if let Some(late) = late {
            self.events().record(not_ended(&deed.subject, late));
        }
    }
}

/// Something holds, but what had to end before has not ended, or not well.
fn not_ended(subject: &str, left: &Problem) -> Draft {
    Draft::error("change-not-ended", subject, &left.what).next_step(&left.next_step)
}

/// What cannot be followed while running.
pub(super) fn later(before: &Document, after: &Document) -> Vec<String> {
    let moved = before.branch.cache.directory != after.branch.cache.directory;
    let (before, after) = (&before.service, &after.service);
    let later = [
        ("branch.cache.directory", moved),
        ("service.role", before.role != after.role),
        ("service.shards", before.shards != after.shards),
        ("service.ring", before.ring != after.ring),
        ("service.spin_us", before.spin_us != after.spin_us),
    ];
    let changed = later.into_iter().filter(|(_, changed)| *changed);
    let told = changed.map(|(name, _)| format!("{name} takes effect when the service restarts"));
    told.collect()
}

/// The secrets in the form that the data path takes.
pub fn handed_over<'a>(
    secrets: impl Iterator<Item = (&'a str, &'a SecretString)>,
) -> iscsi_target::Secrets {
    let mut handed = iscsi_target::Secrets::new();
    for (name, secret) in secrets {
        handed.insert(name, secret.expose_secret().as_bytes().to_vec());
    }
    handed
}

impl Admin {
    /// Waits until the audit event `deed` is on disk. Secrets are handed out only after that.
    #[boxed::future]
    pub async fn sync_audit(&self, deed: &AuditEntry) -> Result<(), Problem> {
        let events = self.events().clone();
        // It has a bound of its own.
        let synced = tasks::blocking(move || events.sync(crate::limits::EVENTS_SYNC_MAX)).await?;
        let Err(error) = synced else { return Ok(()) };
        let what = "the secrets were not exported: the audit event could not be written to disk";
        let next = "check the disk of the data directory and its free space, then export again";
        let draft = Draft::warning("secrets-not-exported", &deed.subject, what);
        let draft = draft.cause(&error.to_string()).next_step(next);
        self.events().record(draft);
        let problem = Problem::new(api::Code::Refused, what).detail(error.to_string());
        Err(problem.next(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_counts_from_the_next_start_on_is_told() {
        let before = Document::default();
        let mut after = before.clone();
        after.branch.cache.percent += 1;
        assert_eq!(later(&before, &after), Vec::<String>::new());
        after.branch.cache.directory = Some("/srv/cache".into());
        after.service.spin_us += 1;
        let told = later(&before, &after);
        assert_eq!(told.len(), 2);
        assert!(told[0].starts_with("branch.cache.directory takes effect"));
    }
}
