//! Reads 4 KiB at random through the handle, so many at a time, for some seconds: what a consumer of
//! the service pays for an I/O. `load ADDRESS:PORT TARGET LUN DEPTH SECONDS`; the answer is a line of
//! JSON. Processor time is measured from outside (`tests/perf`).

use std::cell::Cell;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use initiator::{Attach, Initiator, Isid, Login, Options, Portal};
use tokio::task::LocalSet;
use tokio::time::Instant;

/// Bytes of a read.
const BYTES: u64 = 4096;

/// Marsaglia's xorshift: any spread will do.
fn next(state: &Cell<u64>) -> u64 {
    let mut x = state.get();
    x ^= x << 13;
    x ^= x >> 7;
    x ^= x << 17;
    state.set(x);
    x
}

async fn run(words: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let [portal, target, lun, depth, seconds] = words else {
        return Err("say ADDRESS:PORT TARGET LUN DEPTH SECONDS".into());
    };
    let name = "iqn.2026-11.local.sanctum:load";
    let portal = Portal {
        address: portal.parse()?,
        group: None,
    };
    let login = Login::new(name, target, vec![portal], Isid::from_seed(b"load"));
    let depth: usize = depth.parse()?;
    let mut wish = Attach::new(login, lun.parse()?);
    wish.depth = depth;
    let initiator = Initiator::start(&Options::default())?;
    let disk = initiator.attach(wish).await?;
    let facts = disk.facts();
    let blocks = u32::try_from(BYTES / u64::from(facts.block))?;
    let places = facts.size() / BYTES;
    let done = Rc::new(Cell::new(0_u64));
    let state = Rc::new(Cell::new(0x9e37_79b9_7f4a_7c15));
    let start = Instant::now();
    let end = start + Duration::from_secs(seconds.parse()?);
    let readers = LocalSet::new();
    let mut tasks = Vec::new();
    for _ in 0..depth {
        let (disk, done, state) = (disk.clone(), Rc::clone(&done), Rc::clone(&state));
        tasks.push(readers.spawn_local(async move {
            while Instant::now() < end {
                let lba = next(&state) % places * u64::from(blocks);
                match disk.read(lba, blocks).await {
                    Ok(data) if data.len() as u64 == BYTES => done.set(done.get() + 1),
                    Ok(data) => return Err(format!("{} bytes came", data.len())),
                    Err(error) => return Err(error.to_string()),
                }
            }
            Ok(())
        }));
    }
    readers.await;
    for task in tasks {
        task.await??;
    }
    let seconds = start.elapsed().as_secs_f64();
    let commands = done.get();
    println!("{{\"commands\": {commands}, \"seconds\": {seconds:.3}}}");
    disk.detach().await;
    Ok(())
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let done = runtime
        .map_err(Into::into)
        .and_then(|runtime| runtime.block_on(run(&words)));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("load: {error}");
            ExitCode::FAILURE
        }
    }
}
