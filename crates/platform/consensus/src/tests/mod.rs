//! Clusters in one process, on a simulated network, simulated disks and the runtime's paused clock.
//!
//! Faults, delays and election times follow from a seed, but not yet the order of everything that
//! is ready at once: a seed shows a fault again most times, not always. `SANCTUM_SEED=N cargo
//! nextest run -p consensus seeds` runs one seed of the random runs again, `SANCTUM_SEEDS=N` so
//! many of them.

mod cluster;
mod history;
mod network;
mod random;
mod scenes;

use std::future::Future;

use crate::StateMachine;

/// Replicates a list of numbers: the order of all commands, for everyone to see.
#[derive(Clone, Debug, Default)]
pub(crate) struct Register {
    list: Vec<u64>,
}

impl StateMachine for Register {
    /// The command's place in the list.
    fn apply(&mut self, _: u64, command: &[u8]) -> Vec<u8> {
        let number = command.try_into().map_or(0, u64::from_be_bytes);
        self.list.push(number);
        (self.list.len() as u64 - 1).to_be_bytes().to_vec()
    }

    fn version(&self) -> u32 {
        3
    }

    fn snapshot(&self) -> Vec<u8> {
        self.list
            .iter()
            .flat_map(|number| number.to_be_bytes())
            .collect()
    }

    fn restore(&mut self, version: u32, image: &[u8]) -> Result<(), String> {
        if version != 3 {
            return Err(format!("version {version}"));
        }
        let numbers = image.as_chunks().0.iter();
        self.list = numbers.map(|number| u64::from_be_bytes(*number)).collect();
        Ok(())
    }
}

/// Runs on virtual time, with random numbers that follow from the seed.
pub(crate) fn simulate<T>(seed: u64, run: impl Future<Output = T>) -> T {
    fastrand::seed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(run)
}
