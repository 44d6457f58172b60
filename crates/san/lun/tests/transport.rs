//! A minimal transport that drives logical units without iSCSI: one barrier participant that runs
//! SCSI tasks on the test's thread.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use disk::fault::{Action, Rule};
use disk::{Backing, CacheMode, Disk, DiskError, Fault, Key, OpKind, Provisioning, Reply, Request};
use lun::gate::{Claim, Entry, Grant, Pass, Waiter};
use lun::store::{LocalState, StoreError};
use lun::{
    BarrierRequest, Coordinator, Encryption, Exposure, Failure, Layer, LogicalUnit, Participant,
    QuiesceError,
};
use parking_lot::Mutex;
use ring::Buffer;
use san_config::Device;
use scsi::{Command, DiskOp, DiskResult, Nexus, NexusState, Resume, Status, Step, Task};
use tokio::sync::oneshot;

/// A timeout that is reached only if a test fails.
const HANG: Duration = Duration::from_secs(20);
const BLOCK: usize = 512;

/// What the coordinator has sent to the participant.
#[derive(Clone, Debug, Default)]
struct Inbox {
    /// For each barrier, whether the published state had a reservation.
    barriers: Arc<Mutex<Vec<bool>>>,
    grants: Arc<Mutex<Vec<Grant>>>,
}

impl Participant for Inbox {
    fn submit(
        &self,
        request: Arc<BarrierRequest>,
        done: oneshot::Sender<()>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let reserved = request
            .unit
            .published()
            .reservations
            .reservation()
            .is_some();
        self.barriers.lock().push(reserved);
        done.send(()).unwrap();
        Box::pin(std::future::ready(()))
    }

    fn grant(&self, grant: Grant) -> Result<(), Grant> {
        self.grants.lock().push(grant);
        Ok(())
    }
}

struct Transport {
    luns: Coordinator,
    inbox: Inbox,
    directory: tempfile::TempDir,
}

impl Transport {
    fn new() -> Self {
        let inbox = Inbox::default();
        let unexpected = |unit: &LogicalUnit, event| panic!("{}: {event:?}", unit.name);
        Self {
            luns: Coordinator::new(vec![Box::new(inbox.clone())], HANG, unexpected),
            inbox,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Opens the image of this name, and creates it if it does not exist.
    fn open(&self, name: &str) -> Arc<LogicalUnit> {
        let (path, size) = (self.directory.path().join(name), 1 << 20);
        if !path.exists() {
            disk::create_image(&path, size, Provisioning::Thin, &mut |_, _| true).unwrap();
        }
        let backing = Backing::Image {
            path,
            size,
            provisioning: Provisioning::Thin,
            block_size: 512,
            read_only: false,
        };
        let disk = disk::open(&backing, CacheMode::WriteThrough).unwrap();
        let device = Device::new(name, backing);
        let exposure = Exposure::default();
        let unit = lun::assemble(
            &device,
            Ok(disk),
            Ok(None),
            &exposure,
            self.directory.path(),
        );
        Arc::new(unit.unwrap())
    }

    /// Runs a command to its end; returns its status and the data that it read.
    async fn run(
        &self,
        unit: &Arc<LogicalUnit>,
        host: u8,
        cdb: &[u8],
        data: &[u8],
    ) -> (Status, Vec<u8>) {
        let nexus = nexus(host);
        let command = Command {
            cdb,
            nexus: &nexus,
            read_only: false,
            data_out_len: data.len().try_into().unwrap(),
            data_in_len: 512,
            luns: &[0],
        };
        let (mut task, mut step) =
            Task::begin(&command, &unit.published(), &mut NexusState::default());
        let mut read = Vec::new();
        loop {
            let with = match step {
                Step::Done(response) => return (response.status, read),
                Step::Receive { .. } => Resume::DataOut(data),
                Step::Disk(op) => {
                    let pass = admit(unit);
                    let reply = execute(unit.disk().unwrap().as_ref(), request(&op, data));
                    self.luns.deliver(unit, unit.gate.release(pass));
                    Resume::Disk(match reply {
                        Ok(Reply::Read(buffer)) => {
                            read = buffer[..BLOCK].to_vec();
                            DiskResult::Read(&read)
                        }
                        Ok(_) => DiskResult::Done,
                        Err(_) => DiskResult::Failed(scsi::Fault::Hardware),
                    })
                }
                Step::Change(change) => {
                    let lock = unit.lock().await;
                    let applied = scsi::change::apply(&unit.published(), &nexus, &change).unwrap();
                    let committed = self.luns.commit(unit, lock, applied, None).await;
                    Resume::Changed(committed.map_err(Failure::into))
                }
                other => panic!("not supported by this transport: {other:?}"),
            };
            step = task.resume(with, &unit.published(), &nexus);
        }
    }

    async fn write(&self, unit: &Arc<LogicalUnit>, host: u8, byte: u8) -> Status {
        let cdb = [0x2a, 0, 0, 0, 0, 3, 0, 0, 1, 0];
        self.run(unit, host, &cdb, &[byte; BLOCK]).await.0
    }

    async fn read(&self, unit: &Arc<LogicalUnit>) -> Vec<u8> {
        let (status, data) = self
            .run(unit, 1, &[0x28, 0, 0, 0, 0, 3, 0, 0, 1, 0], &[])
            .await;
        assert_eq!(status, Status::Good);
        data
    }

    /// PERSISTENT RESERVE OUT from host 1, with APTPL and the type Write Exclusive.
    async fn reserve_out(&self, unit: &Arc<LogicalUnit>, action: u8, keys: [u8; 2]) -> Status {
        let mut list = [0; 24];
        (list[7], list[15], list[20]) = (keys[0], keys[1], 1);
        let cdb = [0x5f, action, 1, 0, 0, 0, 0, 0, 24, 0];
        self.run(unit, 1, &cdb, &list).await.0
    }

    async fn set_layer(&self, unit: &Arc<LogicalUnit>, layer: impl Layer + 'static) {
        let units = [Arc::clone(unit)];
        let set = self
            .luns
            .quiesce(&units, HANG, |units| units[0].set_layer(Arc::new(layer)));
        set.await.unwrap();
    }
}

fn nexus(host: u8) -> Nexus {
    Nexus::new(format!("host-{host}"), [host; 6], 1)
}

fn enter(unit: &LogicalUnit) -> Entry {
    let waiter = Waiter { shard: 0, key: 0 };
    unit.gate
        .enter(Claim::None, waiter, &"host-1".into(), false)
}

fn admit(unit: &LogicalUnit) -> Pass {
    match enter(unit) {
        Entry::Granted(pass) => pass,
        other => panic!("the gate is not open: {other:?}"),
    }
}

/// The request for a read or write of one block.
fn request(op: &DiskOp, data: &[u8]) -> Request {
    let (mut buffer, len) = (Buffer::zeroed(BLOCK), BLOCK);
    match *op {
        DiskOp::Read { lba, .. } => Request::Read {
            offset: lba * 512,
            len,
            buffer,
        },
        DiskOp::Write {
            lba, fua, atomic, ..
        } => {
            buffer[..len].copy_from_slice(data);
            Request::Write {
                offset: lba * 512,
                len,
                buffer,
                fua,
                atomic,
            }
        }
        _ => panic!("not supported by this transport: {op:?}"),
    }
}

fn execute(disk: &dyn Disk, request: Request) -> Result<Reply, DiskError> {
    let mut reactor = ring::Reactor::new(&ring::Options::default()).unwrap();
    reactor.spawn(1, disk.execute(&reactor.io(), request));
    let mut events = Vec::new();
    loop {
        reactor.turn(Some(HANG), &mut events).unwrap();
        if let Some(ring::Event::Task { output, .. }) = events.pop() {
            return output;
        }
    }
}

/// A layer that fails every write.
#[derive(Debug)]
struct FailWrites;

impl Layer for FailWrites {
    fn name(&self) -> &'static str {
        "fail-writes"
    }

    fn wrap(&self, below: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let fault = Fault::new(below);
        let rule = Rule::next(OpKind::Write, Action::Fail(DiskError::Io { errno: 5 }));
        fault
            .add(Rule {
                count: 1000,
                ..rule
            })
            .unwrap();
        Arc::new(fault)
    }
}

#[tokio::test]
async fn a_reservation_passes_the_barrier_and_survives_a_restart() {
    let transport = Transport::new();
    let unit = transport.open("a");
    assert_eq!(transport.write(&unit, 2, 7).await, Status::Good);
    assert_eq!(transport.reserve_out(&unit, 0, [0, 9]).await, Status::Good);
    assert_eq!(transport.reserve_out(&unit, 1, [9, 0]).await, Status::Good);
    assert_eq!(*transport.inbox.barriers.lock(), [false, true]);
    assert_eq!(
        transport.write(&unit, 2, 8).await,
        Status::ReservationConflict
    );
    lun::persist::close(unit).await;

    let unit = transport.open("a");
    assert_eq!(
        transport.write(&unit, 2, 8).await,
        Status::ReservationConflict
    );
    assert_eq!(transport.read(&unit).await, [7; BLOCK]);
    assert_eq!(transport.write(&unit, 1, 9).await, Status::Good);
    assert_eq!(transport.read(&unit).await, [9; BLOCK]);
}

#[tokio::test]
async fn a_commit_on_a_stale_generation_changes_nothing() {
    let transport = Transport::new();
    let unit = transport.open("a");
    let store = unit.lock().await.store.clone().unwrap();
    let (generation, state) = store.load().unwrap();
    let (shared, _) = state.unwrap();
    // Host-local state does not change the generation.
    lun::persist::record_writer(&unit, &nexus(1)).await.unwrap();
    let (same, state) = store.load().unwrap();
    assert_eq!(same, generation);
    assert!(state.unwrap().1.writers.is_some());
    // Another writer saves first.
    let save = || store.compare_and_save(generation, shared.clone(), LocalState::default());
    assert_ne!(save().unwrap(), generation);
    assert!(matches!(save(), Err(StoreError::Conflict)));
    assert_eq!(
        transport.reserve_out(&unit, 0, [0, 9]).await,
        Status::CheckCondition
    );
    assert!(unit.published().reservations.is_empty());
    assert!(transport.inbox.barriers.lock().is_empty());
    assert_eq!(store.load().unwrap().1.unwrap().0, shared);
}

#[tokio::test]
async fn layers_are_added_replaced_and_removed() {
    let transport = Transport::new();
    let unit = transport.open("a");
    let key = Key::generate().unwrap().to_text();
    let encryption = || Encryption(Key::from_text(key.as_bytes()).unwrap());
    transport.set_layer(&unit, encryption()).await;
    assert_eq!(transport.write(&unit, 1, 7).await, Status::Good);
    let image = std::fs::read(transport.directory.path().join("a")).unwrap();
    let stored = &image[3 * BLOCK..4 * BLOCK];
    assert!(stored != [7; BLOCK] && stored != [0; BLOCK]);

    transport.set_layer(&unit, FailWrites).await;
    transport
        .set_layer(&unit, Encryption(Key::generate().unwrap()))
        .await;
    assert_ne!(transport.read(&unit).await, [7; BLOCK]);
    // The key was replaced, not added, and the layer above it stayed.
    transport.set_layer(&unit, encryption()).await;
    assert_eq!(transport.write(&unit, 1, 8).await, Status::CheckCondition);
    assert_eq!(transport.read(&unit).await, [7; BLOCK]);

    let units = [Arc::clone(&unit)];
    let removed = transport
        .luns
        .quiesce(&units, HANG, |units| units[0].remove_layer("fail-writes"));
    removed.await.unwrap();
    assert_eq!(transport.write(&unit, 1, 8).await, Status::Good);
    assert_eq!(transport.read(&unit).await, [8; BLOCK]);
}

#[tokio::test]
async fn a_quiesce_holds_all_units_until_the_last_has_drained() {
    let transport = Transport::new();
    let (a, b) = (transport.open("a"), transport.open("b"));
    let running = admit(&b);
    let units = [&b, &a, &b].map(Arc::clone);
    let quiesce = transport.luns.quiesce(&units, HANG, |units| {
        assert_eq!((b.gate.running(), a.gate.waiting()), (0, 1));
        assert!(transport.inbox.grants.lock().is_empty());
        Vec::from_iter(units.iter().map(|it| it.unit().name.clone()))
    });
    let meanwhile = async {
        assert!(matches!(enter(&a), Entry::Queued));
        transport.luns.deliver(&b, b.gate.release(running));
    };
    let (names, ()) = tokio::join!(biased; quiesce, meanwhile);
    assert_eq!(names.unwrap(), ["a", "b"]);
    assert_eq!(transport.inbox.grants.lock().len(), 1);
    assert_eq!(transport.write(&b, 1, 7).await, Status::Good);
}

#[tokio::test]
async fn a_quiesce_that_fails_or_is_cancelled_releases_every_unit() {
    let transport = Transport::new();
    let units = [transport.open("a"), transport.open("b")];
    let [a, b] = &units;
    let quiesce = |timeout| {
        transport
            .luns
            .quiesce(&units, timeout, |_| panic!("the action ran"))
    };
    let (short, late) = (Duration::from_millis(10), QuiesceError::Timeout("b".into()));
    let running = admit(b);
    assert_eq!(quiesce(short).await, Err::<(), _>(late.clone()));
    assert!(tokio::time::timeout(short, quiesce(HANG)).await.is_err());
    transport.luns.deliver(b, b.gate.release(running));
    // Neither a state change nor I/O that bypasses the gate runs beside the action.
    let change = b.lock().await;
    assert_eq!(quiesce(short).await, Err(late.clone()));
    drop(change);
    let erase = b.errand.lock().await;
    assert_eq!(quiesce(short).await, Err(late));
    drop(erase);
    assert_eq!(transport.write(b, 1, 7).await, Status::Good);
    lun::persist::close(Arc::clone(b)).await;
    assert_eq!(quiesce(HANG).await, Err(QuiesceError::Closed("b".into())));
    assert_eq!(transport.write(a, 1, 7).await, Status::Good);
}
