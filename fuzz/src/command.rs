//! Harness of the SCSI device server: commands with parameter lists against a small disk in memory.
//!
//! Input: one byte that chooses the device ([`shape`]), then records of one byte of choices ([`choice`]), sixteen of CDB,
//! two of data-out length (big endian), the data-out. A CDB of variable length takes sixteen more bytes before the length.

use std::borrow::Cow;
use std::sync::Arc;

use scsi::alua::{Group, Paths, State};
use scsi::copy::{Answer, Ask, Errand};
use scsi::{
    Change, Command, Counted, DiskOp, DiskResult, Fault, Figures, Identity, Kind, Moved, Nexus,
    NexusState, Response, Resume, Space, Step, Task, Unit, change, no_such_lun,
};

/// Blocks of the device.
const BLOCKS: u64 = 64;
/// Those of a DVD, which is told from a CD by its size; all behind the first ones are zeros.
const DVD_BLOCKS: u64 = 2_000_000;
/// Steps that one command may take: a device of 64 blocks gives none more than that.
const STEPS_MAX: usize = 10_000;
/// The longest block, with nothing in it.
const ZEROS: [u8; 4096] = [0; 4096];
/// Operation code of CDBs of variable length.
const VARIABLE: u8 = 0x7f;

/// Bits that choose a device.
pub(crate) mod shape {
    pub(crate) const OPTICAL: u8 = 1;
    pub(crate) const THIN: u8 = 2;
    /// Blocks of 4096 bytes; in an optical drive a DVD.
    pub(crate) const LARGE: u8 = 4;
    pub(crate) const REMOVABLE: u8 = 8;
    /// Encrypted, with a cache, physical blocks, figures, a threshold and an address of management.
    pub(crate) const EQUIPPED: u8 = 0x10;
    /// Each nexus comes through a portal group of its own, whose state initiators may set.
    pub(crate) const GROUPS: u8 = 0x20;
    /// Two nexuses share a name, by which reservations know them.
    pub(crate) const BY_NAME: u8 = 0x40;
    pub(crate) const SPC3: u8 = 0x80;
}

/// Bits that say how a command is run.
pub(crate) mod choice {
    /// Which of four nexuses sends it.
    pub(crate) const NEXUS: u8 = 3;
    /// Data-in is wanted.
    pub(crate) const READS: u8 = 4;
    /// A step of the disk fails, each time in another way.
    pub(crate) const FAILS: u8 = 8;
    pub(crate) const READ_ONLY: u8 = 0x10;
    /// In place of the length and the data-out: a byte, and how many sectors are full of it. Mutations hardly ever come to
    /// data of just the length that a CDB names.
    pub(crate) const SECTORS: u8 = 0x20;
    /// So many steps go well before the one that fails; where none fails: a copy is late.
    pub(crate) const LATER: u8 = 0xc0;
}

const FAULTS: [Fault; 8] = [
    Fault::Medium { lba: 0 },
    Fault::Busy,
    Fault::NoSpace,
    Fault::NotReady,
    Fault::OutOfRange,
    Fault::ReadOnly,
    Fault::Unsupported,
    Fault::Hardware,
];

/// Commands with parameter lists.
pub fn cdb(data: &[u8]) {
    let _ = commanded(data);
}

/// How many of the commands ended well.
pub(crate) fn commanded(data: &[u8]) -> usize {
    let first = data.split_first();
    first.map_or(0, |(&shape, records)| Device::new(shape).play(records))
}

/// Choices, CDB and data-out.
type Record<'a> = (u8, &'a [u8], Cow<'a, [u8]>);

/// Takes the first record off.
fn record<'a>(rest: &mut &'a [u8]) -> Option<Record<'a>> {
    let choices = *rest.split_off_first()?;
    let len = if *rest.first()? == VARIABLE { 32 } else { 16 };
    let cdb = rest.split_off(..len)?;
    let (high, low) = (*rest.split_off_first()?, *rest.split_off_first()?);
    if choices & choice::SECTORS != 0 {
        return Some((choices, cdb, vec![high; usize::from(low) * 512].into()));
    }
    let len = usize::from(u16::from_be_bytes([high, low])).min(rest.len());
    Some((choices, cdb, rest.split_off(..len)?.into()))
}

/// Figures at the end of what can be counted.
#[derive(Debug)]
struct Worn;

impl Figures for Worn {
    fn counted(&self) -> Counted {
        let all = Moved {
            commands: u64::MAX,
            bytes: u64::MAX,
            errors: u64::MAX,
            micros: u64::MAX,
        };
        Counted {
            reading: all,
            writing: all,
        }
    }

    fn space(&self) -> Option<Space> {
        Some(Space {
            available: 1 << 20,
            used: u64::MAX,
        })
    }
}

/// The unit of a shape; its world-wide name is one byte over and over.
fn unit(shape: u8, name: u8) -> Unit {
    let has = |bit: u8| shape & bit != 0;
    let (kind, block_size) = match (has(shape::OPTICAL), has(shape::LARGE)) {
        (true, _) => (Kind::Optical, 2048),
        (false, true) => (Kind::Disk, 4096),
        (false, false) => (Kind::Disk, 512),
    };
    let mut identity = Identity::new(kind, "FUZZ0001", [name; 16], "iqn.2026-11.test:fuzz");
    identity.spc3 = has(shape::SPC3);
    if has(shape::GROUPS) {
        identity.ports = vec![1, 2, 3, 4];
    }
    if has(shape::EQUIPPED) {
        identity.management = vec!["https://192.0.2.1/".to_owned()];
    }
    let mut unit = Unit::new(kind, Arc::new(identity), block_size, BLOCKS);
    if has(shape::OPTICAL) && has(shape::LARGE) {
        unit.blocks = DVD_BLOCKS;
    }
    unit.thin = has(shape::THIN);
    unit.unmap_granularity = if unit.thin { 4096 } else { 0 };
    unit.removable |= has(shape::REMOVABLE);
    unit.know_by_initiator(has(shape::BY_NAME));
    if has(shape::EQUIPPED) {
        (unit.encrypted, unit.volatile_cache) = (true, true);
        unit.physical_block_size = 4096;
        unit.figures = Some(Arc::new(Worn));
        unit.space_threshold = 1 << 30;
    }
    if has(shape::GROUPS) {
        let told = [(3, State::Standby), (4, State::Offline)].map(|(tag, state)| Group {
            tag,
            state,
            preferred: tag == 3,
        });
        unit.paths = Paths::new(true, &told, &[]);
    }
    unit
}

/// What stands in the way of one command.
struct Trouble {
    /// Its initiator may only read.
    read_only: bool,
    /// Steps of the disk before the one that fails.
    after: Option<u8>,
    fault: Fault,
    is_late: bool,
}

impl Trouble {
    /// What the next step of the disk fails with, if it does.
    fn strikes(&mut self) -> Option<Fault> {
        let after = self.after?;
        self.after = after.checked_sub(1);
        (after == 0).then_some(self.fault)
    }
}

/// The disk with its unit; other harnesses run commands of their own on it.
pub(crate) struct Device {
    pub(crate) unit: Unit,
    pub(crate) bytes: Vec<u8>,
    nexuses: Vec<(Nexus, NexusState)>,
    /// Commands until now that were to fail.
    troubled: usize,
    /// Another LUN, which copies alone reach.
    neighbour: Option<Box<Self>>,
}

impl Device {
    pub(crate) fn new(shape: u8) -> Self {
        Self::named(shape, 0x60)
    }

    /// The same beside a LUN with blocks of the other length; both have data, a short hole and a long one.
    pub(crate) fn with_neighbour(shape: u8) -> Self {
        let mut both = [Self::new(shape), Self::named(shape ^ shape::LARGE, 0x61)];
        for device in &mut both {
            for (lba, blocks) in [(0, 12), (14, 26), (62, 2)] {
                let range = device.range(lba, blocks);
                device.bytes[range].fill(1);
            }
        }
        let [mut own, neighbour] = both;
        own.neighbour = Some(Box::new(neighbour));
        own
    }

    fn named(shape: u8, name: u8) -> Self {
        let unit = unit(shape, name);
        let nexus = |n: u8| {
            let host = if unit.by_initiator { n / 2 } else { n };
            let port = unit.identity.ports.get(usize::from(n)).unwrap_or(&1);
            let name = format!("iqn.2026-11.test:{host}");
            let nexus = Nexus::new(name, [0x80, 0, 0, 0, 0, n], *port);
            (nexus, NexusState::new())
        };
        Self {
            bytes: vec![0; (BLOCKS * u64::from(unit.block_size)) as usize],
            nexuses: (0..=choice::NEXUS).map(nexus).collect(),
            unit,
            troubled: 0,
            neighbour: None,
        }
    }

    /// Runs records; gives how many ended well.
    pub(crate) fn play(&mut self, mut records: &[u8]) -> usize {
        std::iter::from_fn(|| record(&mut records))
            .map(|(choices, cdb, out)| usize::from(self.run(choices, cdb, &out)))
            .sum()
    }

    fn trouble(&mut self, choices: u8) -> Trouble {
        let (fails, later) = (choices & choice::FAILS != 0, (choices & choice::LATER) >> 6);
        let fault = FAULTS[self.troubled % FAULTS.len()];
        self.troubled += usize::from(fails);
        Trouble {
            read_only: choices & choice::READ_ONLY != 0,
            after: fails.then_some(later),
            fault,
            is_late: !fails && later > 0,
        }
    }

    /// Runs a command to its end, and says whether that was a good one; the choices are those of a record.
    pub(crate) fn run(&mut self, choices: u8, cdb: &[u8], out: &[u8]) -> bool {
        let mut trouble = self.trouble(choices);
        let (nexus, state) = &mut self.nexuses[usize::from(choices & choice::NEXUS)];
        let nexus = nexus.clone();
        let command = Command {
            cdb,
            nexus: &nexus,
            read_only: trouble.read_only,
            data_out_len: u32::try_from(out.len()).unwrap_or(0),
            data_in_len: u32::MAX * u32::from(choices & choice::READS != 0),
            luns: &[0],
        };
        let _ = no_such_lun(&command);
        let (mut task, mut step) = Task::begin(&command, &self.unit, state);
        let mut carried = Vec::new();
        for _ in 0..STEPS_MAX {
            let _ = task.footprint();
            step = match step {
                Step::Receive { len } => {
                    let take = out.len().min(len as usize);
                    task.resume(Resume::DataOut(&out[..take]), &self.unit, &nexus)
                }
                Step::Disk(op) => {
                    let mut buffer = Vec::new();
                    let result = self.attempt(&op, out, &mut buffer, &mut trouble);
                    task.resume(Resume::Disk(result), &self.unit, &nexus)
                }
                Step::Change(change) => {
                    let erases = matches!(change, Change::Erase(_));
                    assert!(!(trouble.read_only && erases), "a reader erases");
                    let changed = self.change(&nexus, &change);
                    task.resume(Resume::Changed(changed), &self.unit, &nexus)
                }
                Step::Wait => {
                    self.unit = scsi::erasing::ended(&self.unit, trouble.strikes().is_some()).unit;
                    task.resume(Resume::Published, &self.unit, &nexus)
                }
                Step::Copy(Ask::Find(devices)) => {
                    let units = devices
                        .iter()
                        .map(|it| self.lun(it).map(|lun| lun.unit.clone()));
                    let found = Answer::Found(units.map(|unit| unit.map(Arc::new)).collect());
                    task.resume(Resume::Copy(found), &self.unit, &nexus)
                }
                Step::Copy(Ask::Run(errand)) => {
                    let lun = self.lun(&errand.device).expect("it was found");
                    let response = &lun.errand(&errand, &nexus, &mut carried, &mut trouble);
                    let late = trouble.is_late;
                    let ran = Answer::Ran { response, late };
                    task.resume(Resume::Copy(ran), &self.unit, &nexus)
                }
                Step::Done(response) => {
                    assert_eq!(
                        response.sense.is_some(),
                        response.status == scsi::Status::CheckCondition,
                        "sense with CHECK CONDITION only"
                    );
                    let _ = response.sense.as_ref().map(scsi::Sense::to_bytes);
                    return response.is_good();
                }
            };
        }
        panic!("a command that does not end: {cdb:02x?}");
    }

    /// Publishes what a command has changed, and tells the others.
    fn change(&mut self, nexus: &Nexus, change: &Change) -> Result<(), Response> {
        let applied = change::apply(&self.unit, nexus, change)?;
        if let Change::Token(rod) = change {
            rod.seal(&self.unit, &[7; 32]);
        }
        for (selector, attention) in &applied.attentions {
            for (other, state) in &mut self.nexuses {
                if selector.matches(other) && other != nexus {
                    state.establish(*attention);
                }
            }
        }
        self.unit = applied.unit;
        Ok(())
    }

    /// The LUN that a copy means.
    fn lun(&mut self, meant: &scsi::copy::Device) -> Option<&mut Self> {
        if meant.is(&self.unit.identity) {
            return Some(self);
        }
        self.neighbour.as_mut()?.lun(meant)
    }

    /// Does a step of a copy. `carried`: what that has read last.
    fn errand(
        &mut self,
        errand: &Errand,
        nexus: &Nexus,
        carried: &mut Vec<u8>,
        trouble: &mut Trouble,
    ) -> Response {
        let mut data = std::mem::take(carried);
        data.resize(errand.data_out_len() as usize, 0);
        let (by, told) = ((nexus, trouble.read_only), NexusState::new());
        let (mut sent, mut step) = errand.begin(&self.unit, by, &told, &data);
        loop {
            step = match step {
                Step::Disk(op) => {
                    let result = self.attempt(&op, &data, carried, trouble);
                    sent.resume(Resume::Disk(result), &self.unit, nexus)
                }
                Step::Done(response) => return response,
                other => panic!("an errand wants {other:?}"),
            };
        }
    }

    /// A step of the disk, unless it is the one to fail.
    fn attempt<'a>(
        &mut self,
        op: &DiskOp,
        out: &[u8],
        buffer: &'a mut Vec<u8>,
        trouble: &mut Trouble,
    ) -> DiskResult<'a> {
        assert!(!(trouble.read_only && changes(op)), "{op:?} of a reader");
        if let Some(fault) = trouble.strikes() {
            return DiskResult::Failed(fault);
        }
        self.unit.note_write(op);
        self.disk(op, out, buffer)
    }

    /// The byte range of blocks; a step outside the device is a bug of the device server.
    fn range(&self, lba: u64, blocks: u64) -> std::ops::Range<usize> {
        assert!(
            lba.checked_add(blocks)
                .is_some_and(|end| end <= self.unit.blocks),
            "a step at {lba}+{blocks} of {}",
            self.unit.blocks
        );
        let size = u64::from(self.unit.block_size);
        (lba * size) as usize..((lba + blocks) * size) as usize
    }

    /// Does what a step asks for; `buffer` has what was read.
    pub(crate) fn disk<'a>(
        &mut self,
        op: &DiskOp,
        out: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> DiskResult<'a> {
        match op {
            DiskOp::Read { lba, blocks } => {
                let range = self.range(*lba, u64::from(*blocks));
                let held = self.bytes.get(range.clone());
                *buffer = held.map_or_else(|| vec![0; range.len()], <[u8]>::to_vec);
                DiskResult::Read(buffer)
            }
            DiskOp::Write {
                lba,
                blocks,
                data_offset,
                ..
            } => {
                let range = self.range(*lba, u64::from(*blocks));
                let from = *data_offset as usize;
                // The data-out must be there: `solicit` gave all that the initiator sends.
                let data = &out[from..from + range.len()];
                self.bytes[range].copy_from_slice(data);
                DiskResult::Done
            }
            DiskOp::WritePattern {
                lba,
                blocks,
                pattern,
                ..
            } => {
                let range = self.range(*lba, u64::from(*blocks));
                let whole = pattern.len().is_multiple_of(self.unit.block_size as usize);
                assert!(
                    whole && !pattern.is_empty() && range.len().is_multiple_of(pattern.len()),
                    "a pattern of {} bytes",
                    pattern.len()
                );
                for block in self.bytes[range].chunks_mut(pattern.len()) {
                    block.copy_from_slice(pattern);
                }
                DiskResult::Done
            }
            DiskOp::Zero { lba, blocks, .. } => {
                let range = self.range(*lba, *blocks);
                self.bytes[range].fill(0);
                DiskResult::Done
            }
            DiskOp::Flush => DiskResult::Done,
            DiskOp::Unmap(extents) => {
                for (lba, blocks) in extents {
                    let range = self.range(*lba, u64::from(*blocks));
                    self.bytes[range].fill(0);
                }
                DiskResult::Done
            }
            DiskOp::Status { lba } => {
                let _ = self.range(*lba, 1);
                // A thin disk has space for what is not zeros.
                let size = self.unit.block_size as usize;
                let blocks = self.bytes[self.range(*lba, self.unit.blocks - lba)].chunks(size);
                let mut has_space = blocks.map(|block| !self.unit.thin || *block != ZEROS[..size]);
                let mapped = has_space.next().unwrap_or(true);
                let blocks = 1 + has_space.take_while(|it| *it == mapped).count() as u64;
                DiskResult::Status { mapped, blocks }
            }
        }
    }
}

/// Whether a step changes what the disk holds.
const fn changes(op: &DiskOp) -> bool {
    !matches!(
        op,
        DiskOp::Read { .. } | DiskOp::Flush | DiskOp::Status { .. }
    )
}
