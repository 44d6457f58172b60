//! Configuration backups in a repository. Each file is stored like a small device, so stock restic restores it too.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use api::backup::BackupInfo;
use api::{Result, problem};
use backup_protocol::{BackupJob, Handler, Operation, Outcome, Plan, Source, pieces_of};
use jiff::Timestamp;

use crate::catalog::{self, SCHEDULE_LABEL};
use crate::queue::Job;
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

    /// The file of the configuration backup with this ID, or of the newest with this name.
    #[boxed::future]
    pub async fn read_configuration(&self, wanted: &str) -> Result<String> {
        let mut backups = self.list().await?;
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
        let read = self.worker.start(move |session| {
            let mut file = Memory(vec![0; size]);
            session.serve(operation, &mut file).map(|_| file.0)
        });
        String::from_utf8(read.await?).map_err(|error| tasks::internal(&error))
    }
}
