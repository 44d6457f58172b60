//! Addresses that clients know: they live as long as a majority of the cluster lets them.

use std::net::IpAddr;
use std::time::Duration;

use cluster::Place;
use cluster::model::Kind;
use ipnet::IpNet;
use net::{Lease, Mac, NetError};
use tokio::time::{Instant, sleep, timeout};

use crate::host::Shared;
use crate::{Trouble, limits};

/// An address of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) patience: Duration,
}

impl Address {
    /// Takes it, unless somebody else in its network has it.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let address = self.address;
        let wanted = IpNet::new(address, self.prefix);
        let wanted = wanted.map_err(|_| {
            Trouble::Senseless(format!(
                "invalid prefix length {} for address {address}",
                self.prefix
            ))
        })?;
        if let Err(NetError::NotHeld(_)) = host.net.check(address).await
            && let Some(by) = self.probe(host).await?
        {
            return Err(Trouble::Duplicate { address, by });
        }
        // On a busy host a lease can expire before its turn. That is no failure: the next one will do.
        let end = Instant::now() + self.patience / 4;
        loop {
            match host.net.hold(wanted, lease(host).await?).await {
                Err(NetError::Late(_)) if Instant::now() < end => {}
                held => break held?,
            }
        }
        match host.net.announce(address).await {
            Err(NetError::NoEthernet { .. }) => Ok(()),
            announced => Ok(announced?),
        }
    }

    /// Who else has it.
    async fn probe(self, host: &Shared) -> Result<Option<Mac>, Trouble> {
        // What is left is enough for the other steps.
        let end = Instant::now() + self.patience * 3 / 4;
        loop {
            match host.net.probe(self.address, limits::PROBE_TIME).await {
                // After a power cut switches start later than hosts.
                Err(NetError::NoCarrier(_)) if Instant::now() < end => {
                    sleep(limits::CABLE_EVERY).await;
                }
                // Nobody can be asked, and nobody has to be told.
                Err(NetError::NoEthernet { .. }) => return Ok(None),
                answer => return Ok(answer?),
            }
        }
    }

    pub(crate) async fn stop(self, host: &Shared) -> Result<(), Trouble> {
        Ok(host.net.release(self.address).await?)
    }

    /// Whether it is still here. A cable that leads nowhere is no failure of the address: another node would
    /// mostly fare no better, and the role would be given up where the switch only restarts.
    pub(crate) async fn look(self, host: &Shared) -> Result<(), Trouble> {
        match host.net.check(self.address).await {
            Err(NetError::NoCarrier(_)) => Ok(()),
            there => Ok(there?),
        }
    }
}

async fn lease(host: &Shared) -> Result<Lease, Trouble> {
    let mut leases = host.lease.subscribe();
    let good = leases.wait_for(|lease| lease.as_ref().is_some_and(Lease::is_good));
    let good = timeout(limits::LEASE_TIME, good).await;
    good.ok()
        .and_then(|lease| *lease.ok()?)
        .ok_or(Trouble::NoLease)
}

/// Lets addresses live on that this node may still have; those that have ended meanwhile. They have to be
/// started, for somebody else may have them by now.
pub(crate) async fn renew(
    host: &Shared,
    lease: Lease,
    may: impl Fn(&Place) -> bool,
) -> Vec<(Place, Trouble)> {
    host.lease.send_replace(Some(lease));
    let records = host.records.all().into_iter();
    let held = records.filter_map(|record| match record.orders.kind {
        Kind::Address { address, .. } if record.runs && may(&record.orders.place) => {
            Some((address, record.orders.place))
        }
        _ => None,
    });
    let held: Vec<(IpAddr, Place)> = held.collect();
    if held.is_empty() {
        return Vec::new();
    }
    let addresses: Vec<IpAddr> = held.iter().map(|(address, _)| *address).collect();
    let failed = host
        .net
        .renew(&addresses, lease)
        .await
        .unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot renew the leases of IP addresses");
            Vec::new()
        });
    let place = |address| {
        held.iter()
            .find(|(one, _)| *one == address)
            .map(|(_, place)| place.clone())
    };
    let ended = failed
        .into_iter()
        .filter_map(|(address, error)| match error {
            NetError::NotHeld(_) => Some((place(address)?, error.into())),
            // The next try may still be in time. Where none is, the address ends.
            error => {
                tracing::warn!(%address, %error, "cannot renew the lease of an IP address");
                None
            }
        });
    ended.collect()
}
