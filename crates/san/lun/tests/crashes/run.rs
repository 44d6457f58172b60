//! One seeded run: random operations and faults on two devices, checked against a model.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use disk::folder::Folder;
use disk::{Extent, Request};
use fastrand::Rng;
use jiff::Timestamp;
use lun::Stack;
use lun::snapshot::{self, Group, Image, New, Reader, Snapshots, Temporary};
use lun::tracking::{self, CheckpointId};
use parking_lot::Mutex;
use ring::Reactor;
use san_config::snapshot::SnapshotState;

use crate::host::{self, Handle, Host, INTERRUPT, MIB, Skipped};
use crate::storage::{Contents, SECTOR, index};

const STEPS: usize = 50;
const NOW: Timestamp = Timestamp::UNIX_EPOCH;

pub(crate) type Counts = BTreeMap<&'static str, u64>;
type Checked = Result<(), String>;

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+));
        }
    };
}

/// The contents of a device at a cut.
struct Cut {
    device: usize,
    id: CheckpointId,
    contents: Contents,
    /// The snapshot was reported as complete, and no deletion has started.
    promised: bool,
    /// A deletion of the snapshot has started.
    deleted: bool,
    /// Tracking has no reason to forget the checkpoint.
    tracked: bool,
}

pub(crate) struct Run<'a> {
    host: Arc<Mutex<Host>>,
    reactor: Reactor<()>,
    rng: Rng,
    /// Whether this run has I/O errors in addition to crashes.
    errors: bool,
    devices: Vec<Arc<Snapshots>>,
    backups: [Option<Reader>; 2],
    cuts: Vec<Cut>,
    /// The allowed contents of each device after a rollback, until its next change.
    restored: [Vec<Contents>; 2],
    counts: &'a mut Counts,
}

pub(crate) fn run(seed: u64, skipped: Option<Skipped>, counts: &mut Counts) -> Checked {
    let mut rng = Rng::with_seed(seed);
    let host = Host::new(rng.u64(..));
    let kind = rng.u8(..8);
    let mut settings = host.lock();
    (settings.skipped, settings.reflinks, settings.block_devices) = (skipped, kind > 2, kind == 0);
    drop(settings);
    let mut run = Run {
        host,
        reactor: host::reactor(),
        errors: rng.u8(..3) == 0,
        rng,
        devices: Vec::new(),
        backups: [None, None],
        cuts: Vec::new(),
        restored: Default::default(),
        counts,
    };
    run.start();
    (0..STEPS).try_for_each(|step| {
        run.step(step)
            .map_err(|problem| format!("{problem} (step {step})"))
    })
}

impl Run<'_> {
    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn contents(&self, device: usize) -> Contents {
        self.host.lock().image(device).cached.clone()
    }

    /// Passes a success on. An operation may fail only because of an injected fault.
    fn outcome<T, E: ToString>(&self, result: Result<T, E>) -> Result<Option<T>, String> {
        if self.errors || self.host.lock().has_crashed() {
            return Ok(result.ok());
        }
        result.map(Some).map_err(|error| error.to_string())
    }

    /// Plans faults for the next operation.
    fn arm(&mut self) {
        let (mut host, rng) = (self.host.lock(), &mut self.rng);
        let reach = 4 << rng.u8(..6);
        host.crash_at = (rng.u8(..4) == 0).then(|| host.calls + rng.u64(1..reach));
        host.error_at = (self.errors && rng.u8(..4) == 0).then(|| host.calls + rng.u64(1..reach));
        host.full = self.errors && rng.u8(..12) == 0;
    }

    fn step(&mut self, step: usize) -> Checked {
        let device = self.rng.usize(..2);
        self.arm();
        match self.rng.u8(..40) {
            0..14 => self.change(device, None)(),
            14..17 => self.create(&[device], step)?,
            17..21 => self.create(&[device, 1 - device], step)?,
            21..23 => self.delete(device)?,
            23..26 => self.roll_back(device)?,
            26..31 => self.back_up(device)?,
            31..33 => self.merge(device),
            33..35 => self.save(device),
            35 => self.clone_snapshot(device)?,
            36 => self.grow(device),
            37 if self.rng.u8(..4) == 0 => self.stop_tracking(device)?,
            _ => self.restart(device),
        }
        // A planned crash that the operation did not reach happens after it.
        let mut crashed = self.host.lock().crash_at.is_some();
        let recovered = crashed && !self.errors;
        while crashed
            || self
                .devices
                .iter()
                .any(|each| each.pending_rollback().is_some())
        {
            self.crash();
            self.maybe_write_outside(device);
            self.arm();
            self.start();
            crashed = self.host.lock().has_crashed();
        }
        let mut host = self.host.lock();
        (host.crash_at, host.error_at, host.full) = (None, None, false);
        drop(host);
        for device in 0..2 {
            self.check_snapshots(device, recovered)?;
            self.check_tracking(device)?;
        }
        Ok(())
    }

    fn crash(&mut self) {
        if self.rng.u8(..3) == 0 {
            self.count("kills");
        } else {
            self.count("power cuts");
            self.host.lock().cut_power();
        }
    }

    fn start(&mut self) {
        if self.host.lock().block_devices {
            self.untrack(|_| true);
        }
        self.backups = [None, None];
        self.devices.clear();
        for (device, name) in ["a", "b"].into_iter().enumerate() {
            let handle = Handle::image(&self.host, device);
            let catalogue = self.host.lock().catalogues[device].clone();
            let snapshots = Snapshots::new(name, handle.clone(), handle.clone(), catalogue.clone());
            snapshots.open(
                catalogue,
                Image {
                    disk: handle.clone(),
                    file: handle,
                },
            );
            if let Some(name) = snapshots.pending_rollback()
                && snapshots.rollback(&name, &|_, _| true).is_ok()
            {
                self.count("resumed rollbacks");
            }
            self.devices.push(snapshots);
        }
        if !self.host.lock().skips(Skipped::GroupRecovery) {
            snapshot::settle_groups(&self.devices);
        }
    }

    /// A clean stop, during which another program may write to the image.
    fn restart(&mut self, device: usize) {
        self.devices.iter().for_each(|each| each.close());
        self.maybe_write_outside(device);
        self.start();
    }

    fn maybe_write_outside(&mut self, device: usize) {
        let mut host = self.host.lock();
        let outside = !host.has_crashed() && self.rng.u8(..4) == 0;
        if outside {
            host.image(device).write(&[self.rng.u8(1..); 512], 5 * MIB);
            host.image(device).sync();
            host.image(device).version += 1;
        }
        drop(host);
        if outside {
            self.restored[device].clear();
            self.untrack(|cut| cut.device == device);
        }
    }

    fn untrack(&mut self, which: impl Fn(&Cut) -> bool) {
        for cut in &mut self.cuts {
            cut.tracked &= !which(cut);
        }
    }

    /// A short range near the edge of a piece, a region or the device.
    fn extent(&mut self, device: usize) -> Extent {
        let size = self.host.lock().image(device).cached.len;
        let near = self.rng.choice([MIB, 64 * MIB, size]).unwrap();
        let offset = near - self.rng.u64(..6) * tracking::BLOCK_BYTES - self.rng.u64(1..3) * SECTOR;
        let len = (self.rng.u64(1..4) * SECTOR).min(size - offset);
        Extent { offset, len }
    }

    /// Prepares an initiator's command.
    fn change(&mut self, device: usize, at: Option<Extent>) -> Box<dyn FnOnce()> {
        let extent = at.unwrap_or_else(|| self.extent(device));
        let layers = self.devices[device].layers().into_iter();
        let mut stack = layers.fold(Stack::new(Handle::image(&self.host, device)), Stack::with);
        let Extent { offset, len } = extent;
        let request = match self.rng.u8(..6) {
            0 => Request::Zero {
                offset,
                len,
                unmap: false,
                fua: false,
            },
            1 => {
                match self.host.lock().skipped {
                    Some(Skipped::SavingBeforeUnmap) => stack = stack.without(snapshot::LAYER),
                    Some(Skipped::TrackingOfUnmap) => stack = stack.without(tracking::LAYER),
                    _ => {}
                }
                let end = self.extent(device).offset;
                let len = end.min(self.rng.choice([SECTOR, MIB / 4, 70 * MIB]).unwrap());
                Request::Unmap {
                    extents: vec![
                        extent,
                        Extent {
                            offset: end - len,
                            len,
                        },
                    ],
                }
            }
            _ => host::write(
                offset,
                &self.rng.u64(1..).to_le_bytes().repeat(index(len / 8)),
            ),
        };
        self.restored[device].clear();
        let (host, io) = (Arc::clone(&self.host), self.reactor.io());
        Box::new(move || {
            let reply = host::wait(stack.top().execute(&io, request));
            assert!(
                reply.is_ok() || host.lock().has_crashed(),
                "a write failed: {reply:?}"
            );
        })
    }

    fn note_cut(&mut self, device: usize, id: CheckpointId) {
        let contents = self.contents(device);
        self.cuts.push(Cut {
            device,
            id,
            contents,
            promised: false,
            deleted: false,
            tracked: false,
        });
    }

    fn cut(&mut self, device: usize, id: CheckpointId) -> &mut Cut {
        self.cuts
            .iter_mut()
            .find(|cut| (cut.device, cut.id) == (device, id))
            .unwrap()
    }

    /// The complete snapshots of a device.
    fn complete(&self, device: usize) -> Vec<(String, CheckpointId)> {
        let all = self.devices[device].list().into_iter();
        all.filter(|info| info.state == SnapshotState::Complete)
            .map(|info| (info.name, info.checkpoint.unwrap().parse().unwrap()))
            .collect()
    }

    fn choose(&mut self, device: usize) -> Option<(String, CheckpointId)> {
        self.rng.choice(self.complete(device))
    }

    fn create(&mut self, members: &[usize], step: usize) -> Checked {
        let devices: Vec<_> = members
            .iter()
            .map(|each| self.devices[*each].clone())
            .collect();
        let new = New {
            name: format!("s{step}"),
            ..New::default()
        };
        let Some(group) = self.outcome(Group::begin(&devices, &new))? else {
            return Ok(());
        };
        self.change(members[0], None)();
        group.cut();
        let id = devices[0].tracker().unwrap().checkpoints().pop().unwrap();
        members.iter().for_each(|device| self.note_cut(*device, id));
        let cancel = self.rng.u8(..16) == 0;
        let changes =
            (0..self.rng.usize(..5)).map(|n| self.change(members[n % members.len()], None));
        let changes = RefCell::new(changes.collect::<Vec<_>>());
        let finished = group.finish(Duration::ZERO, &|_, _| {
            if let Some(change) = changes.borrow_mut().pop() {
                change();
            }
            !cancel
        });
        ensure!(
            !cancel || finished.is_err(),
            "a canceled snapshot succeeded"
        );
        if !cancel && self.outcome(finished)?.is_some() {
            for device in members {
                let cut = self.cut(*device, id);
                (cut.promised, cut.tracked) = (true, true);
                self.count("snapshots");
            }
        }
        Ok(())
    }

    fn delete(&mut self, device: usize) -> Checked {
        let Some((name, id)) = self.choose(device) else {
            return Ok(());
        };
        let cut = self.cut(device, id);
        (cut.promised, cut.deleted) = (false, true);
        if self
            .outcome(self.devices[device].delete(&name, NOW))?
            .is_some()
        {
            ensure!(
                !self.complete(device).contains(&(name, id)),
                "a deleted snapshot is listed"
            );
            self.count("deletions");
        }
        Ok(())
    }

    fn roll_back(&mut self, device: usize) -> Checked {
        let Some((name, id)) = self.choose(device) else {
            return Ok(());
        };
        // The service's safety snapshot flushes the image.
        self.host.lock().image(device).sync();
        let before = self.contents(device);
        let wanted = Contents {
            len: before.len,
            ..self.cut(device, id).contents.clone()
        };
        self.restored[device] = vec![wanted, before];
        if self
            .outcome(self.devices[device].rollback(&name, &|_, _| true))?
            .is_some()
        {
            self.restored[device].pop();
            self.count("rollbacks");
        }
        Ok(())
    }

    fn clone_snapshot(&mut self, device: usize) -> Checked {
        let Some((name, id)) = self.choose(device) else {
            return Ok(());
        };
        let folder = Handle::image(&self.host, device);
        let cloned = self.devices[device].reader(&name, None).and_then(|reader| {
            let file = folder.create("clone", reader.file())?;
            file.set_len(reader.size())?;
            reader.copy_to(file.as_ref(), &|_, _| true)
        });
        if self.outcome(cloned)?.is_some() {
            ensure!(
                self.file(device, "clone").as_ref() == Some(&self.cut(device, id).contents),
                "wrong clone"
            );
        }
        Ok(())
    }

    /// Starts a temporary snapshot, or reads the running one while the same range changes.
    fn back_up(&mut self, device: usize) -> Checked {
        let Some(reader) = self.backups[device].take() else {
            if let Some(temporary) = self.outcome(Temporary::begin(&self.devices[device]))? {
                temporary.cut();
                let reader = temporary.into_reader(None);
                self.note_cut(device, reader.checkpoint());
                self.backups[device] = Some(reader);
            }
            return Ok(());
        };
        let contents = self.cut(device, reader.checkpoint()).contents.clone();
        for offset in self
            .contents(device)
            .sectors
            .into_keys()
            .chain(contents.sectors.keys().copied())
        {
            if offset >= contents.len {
                continue;
            }
            let (mut found, mut wanted) = ([0; 512], [0; 512]);
            contents.read(&mut wanted, offset);
            let racing = self.rng.u8(..4) == 0;
            INTERRUPT.set(racing.then(|| {
                self.change(
                    device,
                    Some(Extent {
                        offset,
                        len: SECTOR,
                    }),
                )
            }));
            let read = reader.read_at(offset, &mut found);
            INTERRUPT.take();
            let read = read.and_then(|()| reader.has_data(offset..offset + SECTOR));
            let Some(has_data) = self.outcome(read)? else {
                return Ok(());
            };
            ensure!(
                found == wanted && (has_data || wanted == [0; 512]),
                "wrong snapshot: temporary, at {offset}"
            );
        }
        reader.release(0..MIB);
        ensure!(
            reader.read_at(0, &mut [0]).is_err(),
            "a released piece was read"
        );
        self.devices[device]
            .tracker()
            .unwrap()
            .hold("repository", reader.checkpoint());
        self.count("backups");
        Ok(())
    }

    fn merge(&mut self, device: usize) {
        if let Some(tracker) = self.devices[device].tracker()
            && let Some(id) = self.rng.choice(tracker.checkpoints())
        {
            self.cut(device, id).tracked = false;
            tracker.delete(id);
            self.count("merges");
        }
    }

    /// The periodic save, with a write in the middle of it.
    fn save(&mut self, device: usize) {
        if let Some(tracker) = self.devices[device].tracker() {
            INTERRUPT.set(Some(self.change(device, None)));
            tracker.save();
            INTERRUPT.take();
        }
    }

    /// The added space is not all zeros, as on a block device.
    fn grow(&mut self, device: usize) {
        let added = self.rng.choice([SECTOR, MIB, 65 * MIB]).unwrap();
        let mut host = self.host.lock();
        let image = host.image(device);
        image.write(&[1; 512], image.cached.len + added);
        image.sync();
        self.restored[device].clear();
    }

    fn stop_tracking(&mut self, device: usize) -> Checked {
        self.backups[device] = None;
        self.untrack(|cut| cut.device == device);
        self.outcome(self.devices[device].stop_tracking()).map(drop)
    }

    fn file(&self, device: usize, name: &str) -> Option<Contents> {
        let storage = &self.host.lock().storage[device];
        Some(storage.inodes[storage.find(name).ok()?].cached.clone())
    }

    fn check_snapshots(&mut self, device: usize, recovered: bool) -> Checked {
        let (complete, others) = (self.complete(device), self.complete(1 - device));
        for info in self.devices[device].list() {
            let (name, state) = (&info.name, info.state);
            let Some(key) = complete.iter().find(|(each, _)| each == name) else {
                ensure!(
                    self.errors || state == SnapshotState::Failed,
                    "lost snapshot: {name} is {state}"
                );
                continue;
            };
            let file = self.file(device, info.path.to_str().unwrap());
            ensure!(
                file.as_ref() == Some(&self.cut(device, key.1).contents),
                "wrong snapshot {name}"
            );
            let whole = info.group.is_empty()
                || others.contains(key)
                || self.cut(1 - device, key.1).deleted;
            ensure!(whole, "partial group {name}");
        }
        for cut in self
            .cuts
            .iter()
            .filter(|cut| cut.device == device && cut.promised)
        {
            ensure!(
                complete.iter().any(|(_, id)| *id == cut.id),
                "lost snapshot"
            );
        }
        let allowed = &self.restored[device];
        ensure!(
            allowed.is_empty() || allowed.contains(&self.contents(device)),
            "half-restored device"
        );
        let mut files = Handle::image(&self.host, device).list().unwrap();
        files.retain(|name| name.contains(".raw"));
        ensure!(
            !recovered || files.len() == complete.len(),
            "leftover files: {files:?}"
        );
        Ok(())
    }

    /// Compares each cut with the device and with one other cut.
    fn check_tracking(&mut self, device: usize) -> Checked {
        let (tracker, now) = (self.devices[device].tracker(), self.contents(device));
        let cuts: Vec<_> = self
            .cuts
            .iter()
            .filter(|cut| cut.device == device)
            .collect();
        let known = tracker
            .as_ref()
            .map(tracking::Tracker::checkpoints)
            .unwrap_or_default();
        for cut in &cuts {
            ensure!(
                self.errors || !cut.tracked || known.contains(&cut.id),
                "forgotten checkpoint"
            );
            let Some(tracker) = &tracker else { continue };
            let other = self.rng.choice(&cuts).unwrap();
            for (until, contents) in [(None, &now), (Some(other.id), &other.contents)] {
                let changes = tracker.changes(cut.id, until);
                for offset in contents.differences(&cut.contents) {
                    ensure!(
                        changes.intersects(offset, SECTOR),
                        "missed block at {offset}"
                    );
                }
                *self.counts.entry("bitmaps checked").or_default() +=
                    u64::from(!changes.is_everything());
            }
        }
        Ok(())
    }
}
