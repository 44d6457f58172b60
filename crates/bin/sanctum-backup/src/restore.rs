//! Sends a backup's pieces to the service.

use std::thread;

use backup_protocol::Outcome;
use parking_lot::Mutex;

use crate::layout::{self, Part, Reader};
use crate::repository::{Context, Opened};
use crate::{Result, catalogue, limits};

fn with_backup<T>(
    context: &Context,
    repository: Opened,
    id: &str,
    work: impl FnOnce(&Reader<'_>) -> Result<T>,
) -> Result<T> {
    let entries = catalogue::list(context, &repository)?;
    let entry = catalogue::find(&entries, id)?;
    let repository = &context.checked(repository.to_indexed())?;
    work(&Reader {
        context,
        repository,
        entry,
    })
}

pub(crate) fn describe(context: &Context, repository: Opened, id: &str) -> Result<Outcome> {
    with_backup(context, repository, id, |reader| {
        Ok(Outcome::Described(reader.manifest()?.details))
    })
}

pub(crate) fn run(context: &Context, repository: Opened, id: &str, test: bool) -> Result<Outcome> {
    with_backup(context, repository, id, |reader| {
        // Find missing data before the first write.
        layout::check_complete(
            context,
            reader.repository,
            std::slice::from_ref(reader.entry),
        )?;
        let service = &context.service;
        service.phase(
            if test {
                "testing the restore"
            } else {
                "restoring"
            },
            reader.entry.backup.source.size,
        );
        let mut bytes = 0;
        for folder in reader.folders()? {
            let pieces = reader.pieces(&folder)?.into_iter();
            let (empty, filled): (Vec<_>, Vec<_>) =
                pieces.partition(|piece| piece.node.meta.size == 0);
            copy(reader, &filled, test)?;
            bytes += filled.iter().map(|piece| piece.node.meta.size).sum::<u64>();
            for zeros in layout::merge(empty.into_iter().map(|piece| piece.bytes)) {
                service.advance(zeros.end - zeros.start);
                if !test {
                    service.zero(zeros)?;
                }
            }
        }
        Ok(Outcome::Restored { bytes })
    })
}

fn copy(reader: &Reader<'_>, pieces: &[Part], test: bool) -> Result<()> {
    let Context {
        service, backend, ..
    } = reader.context;
    let queue = Mutex::new(pieces.iter());
    let next = || queue.lock().next();
    let work = || -> Result<()> {
        while let Some(piece) = next() {
            let data = reader.content(&piece.node)?;
            if !test {
                service.write(piece.bytes.start, &data)?;
            }
            service.advance(piece.node.meta.size);
        }
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 0..limits::RESTORE_THREADS.min(pieces.len()) {
            scope.spawn(|| work().map_err(|error| backend.fail(error)));
        }
    });
    backend.check()
}
