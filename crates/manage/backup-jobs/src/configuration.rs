//! Configuration backups in a repository. Each file is stored like a small device, so stock restic restores it too.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use api::backup::BackupInfo;
use api::{Result, problem};
use backup_protocol::{BackupJob, Handler, Operation, Outcome, Plan, Source, pieces_of};
use changes::Admin;
use jiff::Timestamp;
use san_config::schedule::Retention;

use crate::catalog::{self, SCHEDULE_LABEL};
use crate::limits;
use crate::queue::{Job, Jobs};
use crate::worker::unexpected;

/// No schedule of a SAN can have this name.
const SCHEDULE: &str = "site:configuration";

/// Whether a backup holds a configuration file, and not a device.
#[must_use]
pub fn is_configuration(backup: &BackupInfo) -> bool {
    backup.schedule.as_deref() == Some(SCHEDULE)
}

struct Memory(Vec<u8>);

impl Memory {
    fn at(&mut self, offset: u64, length: usize) -> io::Result<&mut [u8]> {
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|offset| self.0.get_mut(offset..));
        rest.and_then(|rest| rest.get_mut(..length))
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl Handler for Memory {
    fn plan(&mut self, _: Option<&str>) -> io::Result<Plan> {
        Ok(Plan {
            allocated: pieces_of(std::iter::once(0..self.0.len() as u64)),
            changed: None,
        })
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.at(offset, buffer.len())
            .map(|data| buffer.copy_from_slice(data))
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.at(offset, data.len())
            .map(|place| place.copy_from_slice(data))
    }

    fn zero(&mut self, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }
}

impl Job {
    /// Stores the configuration backup of the host or cluster with the ID `identity`.
    #[boxed::future]
    pub async fn store_configuration(
        &self,
        name: String,
        identity: String,
        text: String,
    ) -> Result<()> {
        let source = Source {
            host: self.admin.current()?.document.service.name.clone(),
            device: name,
            identity,
            size: text.len() as u64,
            time_ms: Timestamp::now().as_millisecond(),
            checkpoint: None,
            labels: BTreeMap::from([(SCHEDULE_LABEL.to_owned(), SCHEDULE.to_owned())]),
        };
        let operation = Operation::Backup(BackupJob {
            source,
            details: serde_json::Value::Null,
            full: false,
        });
        let stored = self
            .worker
            .start(move |session| session.serve(operation, &mut Memory(text.into_bytes())));
        let Outcome::BackedUp(report) = stored.await? else {
            return Err(unexpected());
        };
        self.results.edit(&self.worker.repository, |record| {
            record.integrity.add(&report.backup.id)
        });
        self.results.save(&self.admin).await;
        Ok(())
    }

    /// Deletes the old configuration backups of the hosts and clusters with these IDs.
    #[boxed::future]
    pub async fn expire_configuration(&self, identities: &[String]) -> Result<()> {
        let (keep, ids) = expiry(self.list().await?, identities, Timestamp::now());
        match ids.is_empty() {
            true => Ok(()),
            false => self.expire(&keep, &|it| ids.contains(&it.id)).await,
        }
    }
}

/// The policy, and the IDs of the backups that it applies to now. A deletion prunes the whole repository and delays
/// its other jobs, so it waits until many backups have expired.
fn expiry(
    mut all: Vec<BackupInfo>,
    identities: &[String],
    now: Timestamp,
) -> (Retention, Vec<String>) {
    let keep = Retention {
        daily: 14,
        monthly: 12,
        ..Retention::default()
    };
    all.retain(|it| is_configuration(it) && identities.contains(&it.naa));
    all.retain(|it| it.created < now - limits::CONFIGURATION_AGE_MIN);
    if catalog::expired(&all, &keep).len() < limits::CONFIGURATION_BACKLOG * identities.len() {
        all.clear();
    }
    (keep, all.into_iter().map(|it| it.id).collect())
}

impl Jobs {
    /// The file of the configuration backup with this ID, or of the newest with this name. It waits for no job.
    #[boxed::future]
    pub async fn read_configuration(
        &self,
        admin: &Admin,
        repository: &str,
        wanted: &str,
    ) -> Result<String> {
        let mut backups = self.list(admin, repository).await?;
        backups.retain(is_configuration);
        // The name may lack its prefix, as in `office` for `cluster:office`.
        let full = backups.iter().find(|backup| {
            backup
                .device
                .split_once(':')
                .is_some_and(|(_, name)| name == wanted)
        });
        let backup = catalog::find(
            &backups,
            full.map_or(wanted, |backup| &backup.device),
            "",
            None,
        )?;
        let size = usize::try_from(backup.size)
            .ok()
            .filter(|size| *size <= api::limits::SETTINGS_BODY_BYTES_MAX);
        let size = size.ok_or_else(|| {
            problem!(
                TooLarge,
                "backup {} is too large for a configuration backup",
                backup.short_id()
            )
        })?;
        let operation = Operation::Restore {
            id: backup.id.clone(),
            test: false,
            salvage: false,
        };
        let worker = self.reader(admin, repository)?;
        let read = worker.start(move |session| {
            let mut file = Memory(vec![0; size]);
            session.serve(operation, &mut file).map(|_| file.0)
        });
        String::from_utf8(read.await?).map_err(|error| tasks::internal(&error))
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_year_of_runs_prunes_rarely_and_keeps_recent_and_foreign_backups() {
        let start = Timestamp::from_second(1_600_000_000).unwrap();
        let hour = |hours| start + SignedDuration::from_hours(hours);
        let backup = |naa: &str, created: Timestamp| -> BackupInfo {
            let value = serde_json::json!({
                "id": format!("{naa} {created}"), "repository": "nas", "host": "san1", "device": "host:node1",
                "naa": naa, "created": created, "size": 1, "stored_bytes": 1, "schedule": SCHEDULE,
            });
            serde_json::from_value(value).unwrap()
        };
        let (mut all, mut prunes) = (
            vec![backup("other", hour(-2)), backup("other", hour(-1))],
            0,
        );
        for now in (0..365 * 24).step_by(12).map(hour) {
            all.push(backup("own", now));
            let (keep, ids) = expiry(all.clone(), &["own".to_owned()], now);
            let subject = Vec::from_iter(all.iter().filter(|it| ids.contains(&it.id)).cloned());
            prunes += usize::from(!ids.is_empty());
            for old in catalog::expired(&subject, &keep) {
                assert!(old.naa == "own" && now.duration_since(old.created).as_hours() > 7 * 24);
                all.retain(|it| it.id != old.id);
            }
        }
        assert!((12..=24).contains(&prunes), "{prunes}");
        assert!((40..75).contains(&all.len()), "{}", all.len());
    }
}
