//! The power is cut under the running service: what initiators were promised is there afterwards, and who has
//! lost anything else is told before a flush of theirs succeeds.
//!
//! The disk is the real one on a drive of [`disk::power`]. The rest of the machine is what lies beside the
//! device, copied at the moment of the cut, and another boot. `SANCTUM_SEED=N` runs one seed again,
//! `SANCTUM_SEEDS=N` so many; real threads are at work, so a seed shows a fault again most times, not always.

use std::fs::File;
use std::path::Path;

use disk::power::Nature;
use disk::{BesideStore, CacheMode, Drive};
use fastrand::Rng;
use iscsi::initiator::{Cdb, Completion};
use iscsi_target::config::{Backing, Config};
use iscsi_target::{Options, Secrets};
use tempfile::TempDir;

use crate::config::image;
use crate::support::{
    BLOCK, HANG, Initiator, World, cdb, is_doubt, is_failed_flush, read10, sense,
};

const BLOCKS: u16 = 64;
const SIZE: u64 = 512 << 10;
const NAMES: [&str; 3] = ["a", "b", "c"];
const MODES: [CacheMode; 3] = [
    CacheMode::None,
    CacheMode::WriteThrough,
    CacheMode::WriteBack,
];

/// A write of one block.
#[derive(Clone, Copy, Debug)]
struct Write {
    number: u64,
    /// Its initiator's place in [`NAMES`].
    by: usize,
    acknowledged: bool,
    /// Promised to outlive a power cut.
    stable: bool,
}

const BLANK: Write = Write {
    number: 0,
    by: 0,
    acknowledged: true,
    stable: true,
};

/// What a run has seen.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    cuts: u64,
    /// Initiators that had lost writes, and were told.
    told: u64,
}

/// The machine with its drive; what initiators know of each block, oldest first.
struct Machine {
    random: Rng,
    drive: Drive,
    place: TempDir,
    blocks: Vec<Vec<Write>>,
    numbers: u64,
    counts: Counts,
    /// Who had written is forgotten with the power: so it must show.
    forgetful: bool,
}

fn store(config: &Config, place: &Path) -> BesideStore {
    BesideStore::for_device(&config.devices[0].backing, "ram", place).unwrap()
}

/// Runs a command again that only brought a unit attention.
fn run(initiator: &mut Initiator, command: &Cdb, data: Option<&[u8]>) -> Completion {
    loop {
        let task = initiator.submit(command.clone(), data.map(<[u8]>::to_vec), 0);
        let (end, _) = initiator.end_of(task);
        if end.status != 2 || sense(&end).0 != 6 {
            return end;
        }
    }
}

fn write(lba: usize, blocks: usize, fua: bool) -> Cdb {
    let (lba, blocks) = (lba.to_be_bytes(), blocks.to_be_bytes());
    let fua = u8::from(fua) << 3;
    cdb(&[
        0x2a, fua, lba[4], lba[5], lba[6], lba[7], 0, blocks[6], blocks[7],
    ])
}

const FLUSH: [u8; 1] = [0x35];

impl Machine {
    fn new(seed: u64, forgetful: bool) -> Self {
        Self {
            random: Rng::with_seed(seed),
            drive: Drive::new(Nature::new(seed, SIZE)),
            place: tempfile::tempdir().unwrap(),
            blocks: vec![vec![BLANK]; BLOCKS.into()],
            numbers: 0,
            counts: Counts::default(),
            forgetful,
        }
    }

    /// The image as it lies in this boot's directory.
    fn config(&self, mode: CacheMode) -> Config {
        let path = self.place.path().join("disk.img");
        File::create(path).unwrap().set_len(SIZE).unwrap();
        let mut config = image(self.place.path(), mode);
        if let Backing::Image { size, .. } = &mut config.devices[0].backing {
            *size = SIZE;
        }
        config
    }

    /// From one boot to the power cut that ends it.
    fn boot(&mut self) -> Result<(), String> {
        let mode = MODES[self.random.usize(0..MODES.len())];
        let mut config = self.config(mode);
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            shards: 2,
            drain_time: HANG,
            ..Options::new(directory.path())
        };
        let drive = self.drive.clone();
        let open = move |backing: &Backing, mode| drive.open(backing, mode);
        let world = World::start_over(directory, options, config.clone(), open);
        let mut initiators = NAMES.map(|name| world.initiator(name));
        self.recover(&world, &mut initiators)?;
        for _ in 0..self.random.usize(3..30) {
            match self.random.u8(0..20) {
                0 => self.change_mode(&world, &mut config),
                1 | 2 => {
                    let by = self.random.usize(0..NAMES.len());
                    let end = run(&mut initiators[by], &cdb(&FLUSH), None);
                    assert_eq!(end.status, 0, "{end:?}");
                    self.flushed();
                }
                _ => self.write(&mut initiators, config.devices[0].cache, true),
            }
        }
        // Some are under way when it happens.
        for _ in 0..self.random.usize(0..4) {
            self.write(&mut initiators, config.devices[0].cache, false);
        }
        let before = self.cut(&config);
        drop(initiators);
        drop(world);
        // The service may have had something to write there.
        drop(before);
        Ok(())
    }

    /// Writes some blocks; `wait`: to the acknowledgement.
    fn write(&mut self, initiators: &mut [Initiator], mode: CacheMode, wait: bool) {
        let (by, fua) = (self.random.usize(0..initiators.len()), self.random.bool());
        let first = self.random.usize(0..self.blocks.len() - 8);
        let place = first..first + self.random.usize(1..=8);
        self.numbers += 1;
        let number = self.numbers;
        let data = number.to_le_bytes().repeat(place.len() * BLOCK / 8);
        let command = write(place.start, place.len(), fua);
        if wait {
            let end = run(&mut initiators[by], &command, Some(&data));
            assert_eq!(end.status, 0, "{end:?}");
        } else {
            initiators[by].submit(command, Some(data), 0);
        }
        for block in &mut self.blocks[place] {
            block.push(Write {
                number,
                by,
                acknowledged: wait,
                stable: wait && (fua || mode == CacheMode::WriteThrough),
            });
        }
    }

    /// All that was acknowledged is stable.
    fn flushed(&mut self) {
        for write in self.blocks.iter_mut().flatten() {
            write.stable |= write.acknowledged;
        }
    }

    fn change_mode(&mut self, world: &World, config: &mut Config) {
        let mode = MODES[self.random.usize(0..MODES.len())];
        let changes = config.devices[0].cache != mode;
        config.devices[0].cache = mode;
        let applied = world.service.apply(config.clone(), Secrets::new());
        world.runtime.block_on(applied).unwrap();
        if changes && mode == CacheMode::WriteThrough {
            self.flushed();
        }
    }

    /// Cuts the power. The next boot finds what lies beside the device as it was at this moment, in
    /// another place than this one's, which comes back.
    fn cut(&mut self, config: &Config) -> TempDir {
        self.drive.fail();
        let beside = store(config, self.place.path()).load().unwrap();
        self.drive.cut();
        self.counts.cuts += 1;
        let before = std::mem::replace(&mut self.place, tempfile::tempdir().unwrap());
        let mut beside = beside.expect("a document");
        if let Some(writers) = &mut beside.writers {
            writers.boot_id = "an earlier boot".to_owned();
        }
        if self.forgetful {
            beside.writers = None;
        }
        let config = self.config(CacheMode::None);
        store(&config, self.place.path()).save(&beside).unwrap();
        before
    }

    /// What is there after a boot, and who is told of what is not.
    fn recover(&mut self, world: &World, initiators: &mut [Initiator]) -> Result<(), String> {
        let mut reader = world.initiator("reader");
        let task = reader.submit(read10(0, BLOCKS), None, u32::from(BLOCKS) * 512);
        let (end, found) = reader.end_of(task);
        // Who has written nothing is told nothing.
        assert_eq!(end.status, 0, "{end:?}");
        let mut losers = [false; NAMES.len()];
        for (place, found) in found.chunks(BLOCK).enumerate() {
            let number = u64::from_le_bytes(found[..8].try_into().unwrap());
            let whole = found.chunks(8).all(|word| word == number.to_le_bytes());
            let writes = &mut self.blocks[place];
            let at = writes.iter().rposition(|write| write.number == number);
            let Some(at) = at.filter(|_| whole) else {
                return Err(format!("block {place} has what nobody has written"));
            };
            for lost in writes[at + 1..].iter().filter(|write| write.acknowledged) {
                if lost.stable {
                    return Err(format!("block {place} has {number}, and not {lost:?}"));
                }
                losers[lost.by] = true;
            }
            *writes = vec![Write { number, ..BLANK }];
        }
        for (by, initiator) in initiators.iter_mut().enumerate() {
            let mut told = false;
            loop {
                let end = run(initiator, &cdb(&FLUSH), None);
                if end.status == 0 {
                    break;
                }
                assert!(!told, "{end:?}");
                told = is_failed_flush(&end);
                assert!(told || is_doubt(&end), "{end:?}");
            }
            if losers[by] && !told {
                return Err(format!("writes of {} are silently gone", NAMES[by]));
            }
            self.counts.told += u64::from(losers[by]);
        }
        Ok(())
    }
}

fn seed(seed: u64, forgetful: bool) -> Result<Counts, String> {
    let mut machine = Machine::new(seed, forgetful);
    for _ in 0..4 {
        machine.boot()?;
    }
    Ok(machine.counts)
}

fn wanted(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn power_cuts_take_nothing_silently() {
    let seeds = match wanted("SANCTUM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..wanted("SANCTUM_SEEDS").unwrap_or(15),
    };
    let (mut sum, runs) = (Counts::default(), seeds.end - seeds.start);
    for number in seeds {
        let again = format!("SANCTUM_SEED={number} cargo nextest run -p target power_cuts");
        println!("{again}");
        let counts = seed(number, false).unwrap_or_else(|found| panic!("{found}\n{again}"));
        sum.cuts += counts.cuts;
        sum.told += counts.told;
    }
    let Counts { cuts, told } = sum;
    println!(
        "power: {runs} machines, {cuts} cuts, {told} initiators told of writes that were lost"
    );
    // Runs in which nothing is lost prove nothing.
    assert!(runs < 10 || told > 0);
}

/// The test above is worth something only if it fails where something is wrong.
#[test]
fn losses_that_nobody_is_told_of_are_seen() {
    let seen = (0..15).find_map(|number| seed(number, true).err());
    let seen = seen.expect("no seed showed a silent loss");
    assert!(seen.contains("silently gone"), "{seen}");
}
