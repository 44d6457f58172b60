//! Virtual machines that move to another node while their guest runs: both ends of it.
//!
//! | here it leaves | here it arrives |
//! |---|---|
//! | | [`Host::expect`]: its disks can be read, QEMU waits |
//! | [`Host::send`]: copied, and stands still | |
//! | *the cluster gives the role to the other node* | |
//! | [`Host::let_go`]: the rest goes | [`Host::await_arrival`]: it is there |
//! | | [`Host::start`]: its disks are taken, it runs |
//! | [`Host::stop`]: nothing is left | |
//!
//! Until the cluster has decided, [`Host::keep`] lets the guest run on, and what waits elsewhere is killed. Where it does
//! not arrive, and its disks were not taken, [`Host::start`] lets it run on where it was.
//!
//! A guest that somebody has paused moves as any other. The cluster hears of that from [`Sent`], the new node from the cluster
//! ([`Host::comes_paused`]): it runs when it is resumed, wherever it is then.
//!
//! With post-copy the guest runs before all of its memory is there: [`Host::gather`] sees that the rest comes, and
//! [`Host::followed`] until when the old node is needed.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use cluster::Place;
use cluster::guest::Way;
use cluster::machine::Machine;
use cluster::model::Kind;
use futures_util::future::try_join_all;
use qmp::command::{QueryLines, QueryStatus, RunState, Stop};
use qmp::migration::Progress;
use rustix::process::Signal;
use tokio::time::sleep;
use vm::firewall::Migration;
use vm::guest::has_agent;
use vm::moves::{self, MoveError, Stand};
use vm::setup::sockets;
use vm::{Monitor, post_copy};

use crate::host::{Host, Shared};
use crate::machine::{Guest, is_paused};
use crate::records::Record;
use crate::{Orders, Secret, Trouble, disk, limits, log};

/// How a guest was copied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sent {
    /// For how many milliseconds it had stood still when all but its last state had gone: since the beginning, where its QEMU
    /// cannot copy it while it runs.
    pub still: u64,
    /// Somebody has paused it.
    pub paused: bool,
    /// An agent runs in it, which can set its clock.
    pub has_agent: bool,
}

impl Host {
    /// Gets everything ready for a machine that runs on another node: its disks, which stay that node's, and a QEMU that
    /// waits at an address of this host. Gives the port. What was begun is ended by [`kill`](Self::kill). `key`: of this move
    /// alone; none where it is not encrypted.
    ///
    /// # Errors
    /// Why it cannot come here.
    #[boxed::future]
    pub async fn expect(
        &self,
        disks: Vec<Orders>,
        machine: Orders,
        address: IpAddr,
        way: &Way,
        key: Option<&Secret>,
    ) -> Result<u16, Trouble> {
        let host = &self.0;
        for orders in disks.iter().chain([&machine]) {
            host.records.begin(orders)?;
        }
        let see = async |orders: &Orders| {
            let socket = disk::see(orders, &host.disks).await?;
            host.records
                .add(&orders.place, |record| record.device = Some(socket))
        };
        let guest = guest(&machine)?;
        let seen = async {
            try_join_all(disks.iter().map(see)).await?;
            tracing::debug!(place = %machine.place, "attached the disks of the incoming VM");
            Ok(())
        };
        guest.launch(host, true, seen).await?;
        tracing::debug!(place = %machine.place, "started QEMU for the incoming VM");
        let key = lay(host, guest, key)?;
        let mut monitor = guest.monitor(host, sockets::MOVES).await?;
        let _grant = match way.post_copy {
            true => post_copy::grant(guest.user(), monitor.version()).await?,
            false => None,
        };
        let port = moves::receive(&mut monitor, way, key, &host_of(address)).await?;
        if way.post_copy
            && let Some(qemu) = host.family(&machine.place).first()
        {
            post_copy::enable_keepalive(qemu.pid, port)?;
        }
        Ok(port)
    }

    /// Copies a machine to a node that expects it, while its guest runs; tells how that goes. The guest stands still when
    /// this returns, and nothing of it changes any more.
    ///
    /// # Errors
    /// Why it does not move; [`keep`](Self::keep) has been called then.
    pub async fn send(
        &self,
        place: &Place,
        to: SocketAddr,
        way: &Way,
        key: Option<&Secret>,
        tell: impl FnMut(&Progress),
    ) -> Result<Sent, Trouble> {
        let record = self.machine(place)?;
        let (host, guest) = (&self.0, guest(&record.orders)?);
        vm::freeze::thawed(&guest.directory(host)).await?;
        // Whoever sees that its own memory comes has the socket for moves until then.
        let stand = Stand::of(&mut guest.monitor(host, sockets::MONITOR).await?).await?;
        if stand == Stand::Comes {
            return Err(MoveError::Comes.into());
        }
        let key = lay(host, guest, key)?;
        let opens = guest.enclose(host, Migration::Outgoing(to));
        let mut monitor = guest.monitor(host, sockets::MOVES).await?;
        let copied = async {
            let prepares = async {
                stir(host, place, &mut monitor).await?;
                Ok::<_, Trouble>(has_agent(&monitor.ask(&QueryLines {}).await?))
            };
            let (has_agent, ()) = tokio::join!(prepares, opens);
            let has_agent = has_agent?;
            let there = host_of(to.ip());
            let is_still = moves::send(&mut monitor, way, key, (&there, to.port())).await?;
            let progress = moves::copied(&mut monitor, way, tell).await?;
            Ok::<_, Trouble>(Sent {
                still: if is_still { progress.total_time } else { 0 },
                paused: is_paused(host, place),
                has_agent,
            })
        };
        let copied = copied.await;
        if copied.is_err() {
            moves::call_off(&mut monitor, is_paused(host, place)).await?;
            guest.enclose(host, Migration::None).await;
        }
        copied
    }

    /// Lets a guest run on here that was to move, unless it is paused.
    ///
    /// # Errors
    /// Its QEMU does not do that.
    #[boxed::future]
    pub async fn keep(&self, place: &Place) -> Result<(), Trouble> {
        let record = self.machine(place)?;
        if !record.runs {
            // One that has just come here runs when its disks are this node's.
            return Ok(());
        }
        let guest = guest(&record.orders)?;
        let mut monitor = guest.monitor(&self.0, sockets::MOVES).await?;
        moves::call_off(&mut monitor, record.paused).await?;
        if !record.paused && is_paused(&self.0, place) {
            // Somebody has paused it meanwhile.
            monitor.ask(&Stop {}).await?;
        }
        guest.enclose(&self.0, Migration::None).await;
        Ok(())
    }

    /// Notes of a machine that comes here from another node that it is paused: it is not let run before somebody resumes it.
    /// To be said before each [`start`](Self::start) and each [`look`](Self::look); once it is here that changes nothing.
    ///
    /// # Errors
    /// That cannot be noted.
    pub fn comes_paused(&self, place: &Place) -> Result<(), Trouble> {
        let records = &self.0.records;
        let comes =
            |record: &Record| !record.runs && matches!(record.orders.kind, Kind::Machine { .. });
        match records.get(place).is_some_and(|record| comes(&record)) {
            true => records.add(place, |record| {
                (record.paused, record.idle) = (true, true);
            }),
            false => Ok(()),
        }
    }

    /// Waits until a guest that comes to this node is all there, where a resource of its role is started: until then the
    /// other node may still need its disks. `comes`: there has to be one, with all that was got ready for it.
    ///
    /// # Errors
    /// It does not come.
    #[boxed::future]
    pub async fn await_arrival(&self, place: &Place, comes: bool) -> Result<(), Trouble> {
        let mut arrived = false;
        for record in self.0.records.of_role(place) {
            if let Ok(guest) = guest(&record.orders)
                && self.0.family(&record.orders.place).is_alive()
            {
                arrived = true;
                if record.runs || record.orders.place == *place {
                    // Its own start waits for that, or has.
                    continue;
                }
                let mut monitor = guest.monitor(&self.0, sockets::MOVES).await?;
                moves::arrived(&mut monitor).await?;
            }
        }
        if comes && !(arrived && disk::is_ready(&self.0, place).await) {
            let said =
                "the QEMU process or a disk prepared for the incoming VM has stopped".to_owned();
            return Err(Trouble::Gone { said });
        }
        Ok(())
    }

    /// Lets the last state of a machine go that belongs to another node now. Its guest stands still here until it is
    /// ended, or started again. With post-copy the rest of its memory follows then. `over`: ends when it need not go any more.
    ///
    /// # Errors
    /// It does not go.
    pub async fn let_go(
        &self,
        place: &Place,
        over: impl Future<Output = ()>,
    ) -> Result<Progress, Trouble> {
        let record = self.machine(place)?;
        let mut monitor = guest(&record.orders)?
            .monitor(&self.0, sockets::MOVES)
            .await?;
        Ok(moves::release(&mut monitor, over).await?)
    }

    /// Waits until all memory of a guest has followed it that runs on another node now; at once where it had gone before, and of
    /// all that is no machine. Only then may be ended what is left of it here.
    ///
    /// # Errors
    /// It does not follow any more.
    #[boxed::future]
    pub async fn followed(&self, place: &Place) -> Result<(), Trouble> {
        let host = &self.0;
        let Some(record) = host.records.get(place).filter(|record| record.runs) else {
            return Ok(());
        };
        match guest(&record.orders) {
            Ok(guest) if host.family(place).is_alive() => {
                let mut monitor = guest.monitor(host, sockets::MOVES).await?;
                Ok(moves::followed(&mut monitor).await?)
            }
            _ => Ok(()),
        }
    }

    /// Sees that the rest of its memory comes to a guest that runs here already, until all is there. One whose memory does not
    /// come any more can never go on: it is ended, and told as any other that [has](Self::next_ended).
    #[boxed::future]
    pub async fn gather(&self, place: &Place) {
        let host = &self.0;
        let Some(qemu) = host.family(place).first() else {
            return;
        };
        // QEMU listens to one at a time. Who moves the machine on as soon as all is here would keep its answer from us.
        let mut monitor = None;
        let stand = loop {
            match self.stand(place, monitor.take()).await {
                Ok((Stand::Comes, same)) => {
                    monitor = Some(same);
                    sleep(limits::FOLLOWS_LOOK).await;
                }
                stand => break stand.map(|(stand, _)| stand),
            }
        };
        // One that does not answer is left to those who look at the machine: a disk may keep it from that. Where it has ended
        // meanwhile, another one may have been started.
        if matches!(stand, Ok(Stand::Torn)) && qemu.is_alive() {
            log::add(&host.log(place), &MoveError::Torn.to_string());
            qemu.signal(Signal::KILL);
        }
        if matches!(stand, Ok(Stand::Whole)) {
            self.use_vhost_user(place).await;
        }
    }

    /// Switches the disks of a running guest to vhost-user. If that is not possible now, a later health check does it.
    pub(crate) async fn use_vhost_user(&self, place: &Place) {
        if let Some(record) = self.0.records.get(place).filter(|record| record.runs)
            && let Ok(guest) = guest(&record.orders)
            && self.0.family(place).is_alive()
            && let Ok(mut monitor) = guest.monitor(&self.0, sockets::MONITOR).await
            && matches!(Stand::of(&mut monitor).await, Ok(Stand::Whole))
            && monitor
                .ask(&QueryStatus {})
                .await
                .is_ok_and(|status| status.running)
        {
            guest.use_vhost_user(&self.0, &mut monitor).await;
        }
    }

    /// How a machine stands, and the connection by which that was asked: one that is there already, or a new one.
    async fn stand(
        &self,
        place: &Place,
        monitor: Option<Monitor>,
    ) -> Result<(Stand, Monitor), Trouble> {
        let record = self.machine(place)?;
        let guest = guest(&record.orders)?;
        let mut monitor = match monitor {
            Some(monitor) => monitor,
            None => guest.monitor(&self.0, sockets::MOVES).await?,
        };
        Ok((Stand::of(&mut monitor).await?, monitor))
    }

    pub(crate) fn machine(&self, place: &Place) -> Result<Record, Trouble> {
        let record = self.0.records.get(place);
        record.ok_or_else(|| Trouble::NotHere(place.resource.clone()))
    }
}

/// Lets a paused guest run for a moment, where its QEMU could not copy it otherwise.
pub(crate) async fn stir(
    host: &Shared,
    place: &Place,
    monitor: &mut Monitor,
) -> Result<(), Trouble> {
    let record = host.records.get(place).filter(|record| record.paused);
    let Some(record) = record else { return Ok(()) };
    let has_come_back = monitor.ask(&QueryStatus {}).await?.status == RunState::Postmigrate;
    if (record.idle || has_come_back) && Stand::of(monitor).await? == Stand::Whole {
        moves::stir(monitor).await?;
        host.records.add(place, |record| record.idle = false)?;
    }
    Ok(())
}

/// An address as it stands before a port.
fn host_of(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

pub(crate) fn guest(orders: &Orders) -> Result<Guest<'_>, Trouble> {
    let machine: &Machine = match &orders.kind {
        Kind::Machine { machine } => machine,
        _ => {
            let what = format!("{} is not a VM", orders.place);
            return Err(Trouble::Senseless(what));
        }
    };
    Ok(Guest::new(&orders.place, machine, orders.patience))
}

/// Has the key of a move lie where its QEMU finds it; that place.
fn lay(
    host: &Shared,
    guest: Guest<'_>,
    key: Option<&Secret>,
) -> Result<Option<&'static Path>, Trouble> {
    use secrecy::ExposeSecret as _;
    let Some(key) = key else { return Ok(None) };
    let directory = guest.directory(host);
    moves::write_key(&directory, key.expose_secret()).map_err(Trouble::Record)?;
    // QEMU is there, and does not get to it by its path.
    Ok(Some(Path::new(".")))
}
