//! `/settings`: the settings document, its history, export and rollback.

use api::Result;
use api::request::{Export, Rollback, SettingsText};
use api::view::{Difference, HistoryEntry, SettingsApplied, SettingsShown};
use changes::{Admin, AuditEntry, By, Changed, errors};
use secrecy::SecretString;
use settings::{Imported, Plan};
use tasks::blocking;

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    // A request with a settings document may be larger than others.
    let documents = Routes::default()
        .on(op::diff_settings(), diff)
        .on(op::apply_settings(), apply)
        .body_limit(api::limits::SETTINGS_BODY_BYTES_MAX);
    documents
        .on(op::settings(), show)
        .on(op::export_settings(), export)
        .on(op::history(), history)
        .on(op::settings_of(), of_generation)
        .on(op::roll_back(), roll_back)
}

async fn show(admin: Admin) -> Result<SettingsShown> {
    let current = admin.current()?;
    shown(current.generation.number, current.text.clone()).await
}

async fn shown(generation: u64, text: String) -> Result<SettingsShown> {
    // A document can be several megabytes long.
    let shown = blocking(move || SettingsShown {
        generation,
        standard_text: settings::standard_text(&text),
        text,
    });
    shown.await
}

async fn of_generation(admin: Admin, number: u64) -> Result<SettingsShown> {
    let looked = admin.look(move |admin| {
        let loaded = admin.store().generation(number);
        loaded.map_err(|error| errors::generation(&error))
    });
    shown(number, looked.await?.text).await
}

async fn history(admin: Admin) -> Result<Vec<HistoryEntry>> {
    let looked = admin.look(|admin| {
        let entries = admin.store().history();
        entries.map_err(|error| errors::generation(&error))
    });
    let views = looked.await?.into_iter().map(|entry| {
        let (time, who, why) = match entry.generation {
            Some(made) => (made.when.to_string(), made.who, made.why),
            None => (
                String::new(),
                String::new(),
                entry.fault.unwrap_or_default(),
            ),
        };
        HistoryEntry {
            generation: entry.number,
            time,
            who,
            why,
            active: entry.current,
        }
    });
    Ok(views.collect())
}

async fn export(admin: Admin, by: By, Export { passphrase }: Export) -> Result<SettingsShown> {
    let current = admin.current()?;
    let generation = current.generation.number;
    let Some(passphrase) = passphrase else {
        return shown(generation, current.text.clone()).await;
    };
    let passphrase = SecretString::from(passphrase.expose());
    // Slow on purpose: the passphrase is made hard to guess.
    let exporting = admin.clone();
    let text = blocking(move || exporting.export(&current.document, &passphrase)).await??;
    // Before it is handed out: nobody takes secrets away without a trace.
    let done = "exported the settings with all secrets, encrypted with a passphrase";
    let subject = format!("generation {generation}");
    let deed = AuditEntry::new("secrets-exported", &subject, done);
    admin.audit(&by, &deed, None);
    admin.sync_audit(&deed).await?;
    shown(generation, text).await
}

async fn diff(admin: Admin, body: SettingsText) -> Result<Difference> {
    let imported = blocking(move || import(&body)).await??;
    let foreseen = admin.look(move |admin| {
        let plan = plan_for(admin, &imported)?;
        admin.foresee(&plan, imported.secrets)
    });
    foreseen.await
}

async fn apply(admin: Admin, by: By, body: SettingsText) -> Result<SettingsApplied> {
    let what = match &body.file {
        Some(file) => format!("apply {}", file.display()),
        None => "apply a settings document".to_owned(),
    };
    let imported = blocking(move || import(&body)).await??;
    let changed = admin.carry_out(by, what, move |admin| {
        let plan = plan_for(admin, &imported)?;
        Ok((plan, imported.secrets))
    });
    changed.await.map(told)
}

/// Plans a document that was read, as if its secrets were there.
fn plan_for(admin: &Admin, imported: &Imported) -> Result<Plan> {
    let plan = admin.store().propose_import(imported, &|document| {
        admin.check_with(document, &imported.secrets)
    });
    plan.map_err(|error| errors::propose(&error))
}

/// Reads a document; one with secrets needs its passphrase.
fn import(body: &SettingsText) -> Result<Imported> {
    let passphrase = body
        .passphrase
        .as_ref()
        .map(|secret| SecretString::from(secret.expose()));
    settings::import(body.text.as_bytes(), passphrase.as_ref())
        .map_err(|error| errors::import(&error))
}

async fn roll_back(admin: Admin, by: By, request: Rollback) -> Result<SettingsApplied> {
    let Rollback { generation } = request;
    let what = format!("roll back to revision {generation}");
    let changed = admin.carry_out(by, what, move |admin| {
        let plan = admin.store().propose_rollback(generation, &|document| {
            admin.check_stored(document, &Vec::new())
        });
        let plan = plan.map_err(|error| errors::propose(&error))?;
        Ok((plan, Vec::new()))
    });
    changed.await.map(told)
}

pub(super) fn told(changed: Changed<()>) -> SettingsApplied {
    SettingsApplied {
        generation: changed.generation,
        changed: changed.made,
        text: changed.diff,
        secrets: changed.secrets,
        secrets_removed: changed.secrets_removed,
        notes: changed.notes,
    }
}

#[cfg(test)]
mod tests {
    use api::Code;
    use changes::StopBounds;
    use changes::testing::{by, serving_with};

    use super::*;

    async fn exported(admin: &Admin) -> Result<String> {
        let passphrase = serde_json::from_str(r#"{"passphrase":"correct horse battery"}"#);
        let asked = passphrase.unwrap();
        let answer = export(admin.clone(), by(), asked).await;
        answer.map(|shown| shown.text)
    }

    #[tokio::test]
    async fn secrets_are_handed_out_once_their_export_is_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let journal = dir.path().join("journal");
        let events = events::Store::open(&journal, events::Options::default()).unwrap();
        let admin = serving_with(&dir.path().join("data"), events).await;
        exported(&admin).await.unwrap();
        let lines = || std::fs::read_to_string(journal.join("events.jsonl")).unwrap_or_default();
        assert!(lines().contains("secrets-exported"), "{}", lines());
        admin.stop(StopBounds::default()).await.unwrap();

        let full = dir.path().join("full");
        let events = events::Store::open(&full, events::Options::default()).unwrap();
        // A directory in its place: no file can be opened there.
        std::fs::create_dir(full.join("events.jsonl")).unwrap();
        let admin = serving_with(&dir.path().join("other"), events).await;
        let problem = exported(&admin).await.unwrap_err();
        assert_eq!(problem.code, Code::Refused);
        assert!(
            problem.what.contains("secrets were not exported"),
            "{problem}"
        );
        let told = admin.events().query(&events::Filter::default());
        assert_eq!(told.last().unwrap().code, "secrets-not-exported");
        admin.stop(StopBounds::default()).await.unwrap();
    }
}
