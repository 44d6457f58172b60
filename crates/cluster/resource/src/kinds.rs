//! The four verbs for each kind of resource.

use cluster::model::Kind;

use crate::address::Address;
use crate::agent::Agent;
use crate::dns::Name;
use crate::host::Shared;
use crate::machine::Guest;
use crate::mount::Mount;
use crate::passed::Passed;
use crate::program::Program;
use crate::share::Share;
use crate::unit::Unit;
use crate::{Orders, Trouble, disk, pool_server};

/// A resource as its kind sees it.
enum Thing<'a> {
    Address(Address),
    Agent(Agent<'a>),
    Disk(&'a Orders),
    Machine(Guest<'a>),
    Mount(Mount<'a>),
    Name(Name<'a>),
    Passed(Passed<'a>),
    PoolServer(&'a std::path::Path, std::net::IpAddr),
    Program(Program<'a>),
    Share(Share<'a>),
    Unit(Unit<'a>),
}

impl<'a> Thing<'a> {
    fn of(orders: &'a Orders) -> Self {
        let (place, patience) = (&orders.place, orders.patience);
        match &orders.kind {
            Kind::Address { address, prefix } => Self::Address(Address {
                address: *address,
                prefix: *prefix,
                patience,
            }),
            Kind::Agent {
                provider,
                agent,
                parameters,
            } => Self::Agent(Agent {
                orders,
                provider,
                agent,
                parameters,
            }),
            Kind::Disk { .. } => Passed::of(orders).map_or(Self::Disk(orders), Self::Passed),
            Kind::FileSystem {
                on,
                mount,
                format,
                options,
            } => Self::Mount(Mount {
                place,
                on,
                at: mount,
                format: format.as_deref(),
                make: orders.make.as_deref(),
                options,
                patience,
            }),
            Kind::Machine { machine } => Self::Machine(Guest::new(place, machine, patience)),
            Kind::Name {
                name,
                on,
                server,
                key,
            } => Self::Name(Name {
                place,
                name,
                on,
                server: *server,
                key: key.as_deref().zip(orders.secret.as_ref()),
            }),
            Kind::PoolServer { directory, address } => Self::PoolServer(directory, *address),
            Kind::Program {
                program,
                arguments,
                check,
            } => Self::Program(Program {
                place,
                program,
                arguments,
                check,
                patience,
            }),
            Kind::Share { name, path, users } => Self::Share(Share {
                place,
                name,
                path,
                users,
            }),
            Kind::Unit { unit } => Self::Unit(Unit {
                place,
                unit,
                patience,
            }),
        }
    }
}

impl Shared {
    pub(crate) async fn start(&self, orders: &Orders) -> Result<(), Trouble> {
        match Thing::of(orders) {
            Thing::Address(one) => one.start(self).await,
            Thing::Agent(one) => one.start(self).await,
            Thing::Disk(orders) => {
                let device = disk::take(orders, &self.disks).await?;
                self.records
                    .add(&orders.place, |record| record.device = Some(device))
            }
            Thing::Machine(one) => one.start(self).await,
            Thing::Mount(one) => one.start(self).await,
            Thing::Name(one) => one.start(self).await,
            Thing::Passed(one) => one.start(self).await,
            Thing::PoolServer(path, address) => {
                pool_server::start(self, orders, path, address).await
            }
            Thing::Program(one) => one.start(self).await,
            Thing::Share(one) => one.start(self).await,
            Thing::Unit(one) => one.start(self).await,
        }
    }

    pub(crate) async fn stop(&self, orders: &Orders) -> Result<(), Trouble> {
        match Thing::of(orders) {
            Thing::Address(one) => one.stop(self).await,
            Thing::Agent(one) => one.stop(self).await,
            Thing::Disk(orders) => disk::give_back(&orders.place, &self.disks).await,
            Thing::Machine(one) => one.stop(self).await,
            Thing::Mount(one) => one.stop(self).await,
            // It leads to an address that comes with the role wherever that goes.
            Thing::Name(_) => Ok(()),
            Thing::Passed(one) => one.forget(&self.disks),
            Thing::PoolServer(..) | Thing::Program(_) => self.family(&orders.place).stop().await,
            Thing::Share(one) => one.stop(self, false).await,
            Thing::Unit(one) => one.stop(one.patience).await,
        }
    }

    pub(crate) async fn kill(&self, orders: &Orders) -> Result<(), Trouble> {
        match Thing::of(orders) {
            Thing::Address(one) => one.stop(self).await,
            Thing::Agent(one) => one.kill(self).await,
            Thing::Disk(orders) => disk::drop_now(&orders.place, &self.disks).await,
            Thing::Machine(one) => one.kill(self).await,
            Thing::Mount(one) => one.kill(self).await,
            Thing::Name(_) => Ok(()),
            Thing::Passed(one) => one.forget(&self.disks),
            Thing::PoolServer(..) | Thing::Program(_) => self.family(&orders.place).kill().await,
            Thing::Share(one) => one.stop(self, true).await,
            Thing::Unit(one) => one.kill().await,
        }
    }

    pub(crate) async fn look(&self, orders: &Orders, thorough: bool) -> Result<(), Trouble> {
        match Thing::of(orders) {
            Thing::Address(one) => one.look(self).await,
            Thing::Agent(one) => one.look(self).await,
            Thing::Disk(orders) => disk::look(&orders.place, &self.disks).await,
            Thing::Machine(one) => one.look(self, thorough).await,
            Thing::Mount(one) => one.look(self, thorough).await,
            Thing::Name(one) => one.look(self, thorough).await,
            // Whoever is not to write any more hears so from the SAN.
            Thing::Passed(_) => Ok(()),
            Thing::PoolServer(..) => pool_server::look(self, &orders.place),
            Thing::Program(one) => one.look(self).await,
            Thing::Share(one) => one.look(self, thorough).await,
            Thing::Unit(one) => one.look(self).await,
        }
    }
}
