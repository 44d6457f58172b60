//! Addresses that end by themselves.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressProtocol,
};
use tokio::time::Instant;

use crate::{Interface, InterfaceKind, Net, NetError, interfaces, limits};

/// Who set an address, as the kernel keeps it (`ip address` shows `proto 0x53`). The numbers above 3
/// are for programs.
const MARK: AddressProtocol = AddressProtocol::Other(0x53);

/// Permission to hold addresses: whoever sets one before `by` may let it live for `life`.
///
/// The kernel counts a lifetime from the moment it hears of it. A program that was stopped between
/// asking a quorum and telling the kernel would give a lifetime that nobody allows any more, so the
/// permission itself ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lease {
    /// What the kernel is told: full seconds, from [`limits::LIFE_MIN`] to [`limits::LIFE_MAX`].
    /// Fractions are not counted.
    pub life: Duration,
    /// The last moment for telling it.
    pub by: Instant,
}

impl Lease {
    /// Whether it may still be used.
    #[must_use]
    pub fn is_good(&self) -> bool {
        Instant::now() <= self.by
    }

    fn seconds(&self) -> Result<u32, NetError> {
        let fits = (limits::LIFE_MIN..=limits::LIFE_MAX).contains(&self.life);
        let seconds = u32::try_from(self.life.as_secs()).ok();
        seconds.filter(|_| fits).ok_or(NetError::Life(self.life))
    }
}

impl Net {
    /// Sets an address for the time of a lease; one that is held already lives on for that.
    ///
    /// It goes to the interface whose network has it. One that is there already and was not set by
    /// this method, by whatever process, is left alone.
    ///
    /// # Errors
    /// [`NetError::NoNetwork`], [`NetError::NoCarrier`], [`NetError::Prefix`], [`NetError::Foreign`],
    /// [`NetError::Late`], [`NetError::Life`], or the kernel's.
    #[boxed::future]
    pub async fn hold(&self, wanted: IpNet, lease: Lease) -> Result<(), NetError> {
        let _turn = self.turns.change.lock().await;
        let interfaces = self.interfaces().await?;
        for interface in &interfaces {
            let same = |net: &&IpNet| net.addr() == wanted.addr();
            if let Some(address) = interface.addresses.iter().find(same) {
                let (address, interface) = (*address, interface.name.clone());
                return Err(NetError::Foreign { address, interface });
            }
        }
        match home(wanted.addr(), &interfaces) {
            Some((interface, held)) => self.set(interface.index, held, lease, false).await,
            None => {
                self.set(place(wanted, &interfaces)?, wanted, lease, true)
                    .await
            }
        }
    }

    /// Lets addresses that are held live on for the time of a lease; which of them do not, and why.
    ///
    /// One that has ended is not set again: whoever stops using it may have released it meanwhile.
    ///
    /// # Errors
    /// The kernel tells no addresses: nothing was done.
    #[boxed::future]
    pub async fn renew(
        &self,
        held: &[IpAddr],
        lease: Lease,
    ) -> Result<Vec<(IpAddr, NetError)>, NetError> {
        let _turn = self.turns.change.lock().await;
        let interfaces = self.interfaces().await?;
        let mut failed = Vec::new();
        for address in held {
            let renewed = match home(*address, &interfaces) {
                Some((interface, net)) => self.set(interface.index, net, lease, false).await,
                None => Err(NetError::NotHeld(*address)),
            };
            failed.extend(renewed.err().map(|error| (*address, error)));
        }
        Ok(failed)
    }

    /// Takes an address away that [`hold`](Self::hold) has set; others are left alone.
    ///
    /// # Errors
    /// The kernel's.
    #[boxed::future]
    pub async fn release(&self, address: IpAddr) -> Result<(), NetError> {
        let _turn = self.turns.change.lock().await;
        self.remove(|message| is(message, address)).await
    }

    /// Looks whether an address is held here, and whether its interface is connected.
    ///
    /// # Errors
    /// [`NetError::NotHeld`], [`NetError::NoCarrier`], or the kernel's.
    #[boxed::future]
    pub async fn check(&self, address: IpAddr) -> Result<(), NetError> {
        let interfaces = self.interfaces().await?;
        let (interface, _) = home(address, &interfaces).ok_or(NetError::NotHeld(address))?;
        interface.connected()
    }

    /// Takes addresses away that have outlived their lifetime.
    pub(crate) async fn sweep(&self) -> Result<(), NetError> {
        let _turn = self.turns.change.lock().await;
        self.remove(is_over).await
    }

    async fn set(
        &self,
        index: u32,
        net: IpNet,
        mut lease: Lease,
        is_new: bool,
    ) -> Result<(), NetError> {
        self.set_once(index, net, lease, is_new).await?;
        while !lease.is_good() {
            // This process stood still meanwhile, and nobody knows on which side of the kernel's answer.
            // What may have been set too late lives shorter, or not at all.
            lease.life = lease.life.saturating_sub(limits::LIFE_MIN);
            lease.by += limits::LIFE_MIN;
            if lease.life < limits::LIFE_MIN {
                self.remove(|message| is(message, net.addr())).await?;
                return Err(NetError::Late(net.addr()));
            }
            if lease.is_good() {
                self.set_once(index, net, lease, false).await?;
            }
        }
        Ok(())
    }

    async fn set_once(
        &self,
        index: u32,
        net: IpNet,
        lease: Lease,
        is_new: bool,
    ) -> Result<(), NetError> {
        let addresses = self.handle.address();
        // An address that something else has added since the listing is not replaced.
        let mut request = if is_new {
            addresses.add_ip(index, net.addr(), net.prefix_len())
        } else {
            addresses.replace_ip(index, net.addr(), net.prefix_len())
        };
        describe(request.message_mut(), net, lease.seconds()?);
        if !lease.is_good() {
            return Err(NetError::Late(net.addr()));
        }
        self.asked(format!("add address {net}"), request.execute())
            .await
    }

    /// Takes held addresses away.
    async fn remove(&self, which: impl Fn(&AddressMessage) -> bool) -> Result<(), NetError> {
        let mut all = self.listed().await?;
        all.retain(|message| is_held(message) && which(message));
        for message in all {
            let removed = self.handle.address().del(message).execute();
            match self.asked("remove an address", removed).await {
                // It has ended by itself meanwhile.
                Err(NetError::Kernel { source, .. })
                    if source.kind() == io::ErrorKind::AddrNotAvailable => {}
                ended => ended?,
            }
        }
        Ok(())
    }
}

/// Whether [`Net::hold`] has set it.
pub(crate) fn is_held(message: &AddressMessage) -> bool {
    message
        .attributes
        .contains(&AddressAttribute::Protocol(MARK))
}

fn is(message: &AddressMessage, address: IpAddr) -> bool {
    interfaces::address(message).is_some_and(|net| net.addr() == address)
}

fn is_over(message: &AddressMessage) -> bool {
    let mut attributes = message.attributes.iter();
    attributes.any(|one| matches!(one, AddressAttribute::CacheInfo(times) if times.ifa_valid == 0))
}

/// Where an address is held.
pub(crate) fn home(address: IpAddr, interfaces: &[Interface]) -> Option<(&Interface, IpNet)> {
    let mut all = interfaces
        .iter()
        .flat_map(|one| one.held.iter().map(move |net| (one, *net)));
    all.find(|(_, net)| net.addr() == address)
}

fn describe(message: &mut AddressMessage, wanted: IpNet, seconds: u32) {
    let mut times = AddressCacheInfo::default();
    times.ifa_valid = seconds;
    // The host's own connections must not come from an address that leaves it. For IPv4 the first
    // address of a network is taken, for IPv6 the newest one that is not "deprecated".
    times.ifa_preferred = if wanted.addr().is_ipv4() { seconds } else { 0 };
    // The network's route is there, and has no end. Whether somebody else has the address was asked
    // by `probe`; the kernel's own question for IPv6 would keep it unusable for more than a second.
    let flags = AddressFlags::NoPrefixRoute | AddressFlags::NoDad;
    message.attributes.extend([
        AddressAttribute::CacheInfo(times),
        AddressAttribute::Flags(flags),
        AddressAttribute::Protocol(MARK),
    ]);
}

/// The interface for a new address.
fn place(wanted: IpNet, interfaces: &[Interface]) -> Result<u32, NetError> {
    let (interface, network) = around(wanted.addr(), interfaces)?;
    let alone = wanted.max_prefix_len();
    if ![network.prefix_len(), alone].contains(&wanted.prefix_len()) {
        return Err(NetError::Prefix {
            address: wanted,
            network: network.trunc(),
            interface: interface.name.clone(),
        });
    }
    Ok(interface.index)
}

/// The interface whose network has an address: a connected one, with the smallest network.
pub(crate) fn around(
    address: IpAddr,
    interfaces: &[Interface],
) -> Result<(&Interface, IpNet), NetError> {
    let usable = interfaces
        .iter()
        .filter(|one| one.up && one.kind != InterfaceKind::Loopback);
    let nets = usable.flat_map(|one| one.addresses.iter().map(move |net| (one, *net)));
    let nets = nets.filter(|(_, net)| net.prefix_len() < net.max_prefix_len());
    let fitting = nets.clone().filter(|(_, net)| net.contains(&address));
    let Some(found) = fitting.max_by_key(|(one, net)| (one.carrier, net.prefix_len())) else {
        let there: Vec<String> = nets.map(|(_, net)| net.trunc().to_string()).collect();
        let there = if there.is_empty() {
            "none".to_owned()
        } else {
            there.join(", ")
        };
        return Err(NetError::NoNetwork { address, there });
    };
    found.0.connected()?;
    Ok(found)
}
