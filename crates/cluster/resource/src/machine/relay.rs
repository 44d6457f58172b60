//! The portals that QEMU logs in to: a single SAN directly, and a gateway group through a [`vm::iscsi_relay`].

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

use cluster::model::Disk;
use vm::login;
use vm::passed::secret_file;

use super::Guest;
use crate::Trouble;
use crate::host::Shared;

impl Guest<'_> {
    /// The logins of the disks with guest reservations, by disk number. Starts their relays, and copies their secrets
    /// to the VM's directory.
    pub(super) async fn logins(self, host: &Shared) -> Result<BTreeMap<u8, vm::Passed>, Trouble> {
        let mut all = BTreeMap::new();
        for drive in self.machine.drives.iter().filter(|it| it.reservations) {
            let stored = host.records.device(self.place, &drive.on)?;
            let relay = host
                .records
                .beside(self.place, &drive.on)
                .and_then(|record| record.orders.disk)
                .filter(|orders| orders.disk.gateways.len() > 1)
                .map(|orders| self.start_relay(host, &orders.disk))
                .transpose()?;
            let secret = self.directory(host).join(secret_file(drive.number));
            let prepared = login::prepare(&stored, &secret, relay).await;
            all.insert(drive.number, prepared.map_err(Trouble::Record)?);
        }
        Ok(all)
    }

    /// The service creates the listening socket, so the firewall rules of the VM's user do not apply to that socket.
    fn start_relay(self, host: &Shared, disk: &Disk) -> Result<SocketAddr, Trouble> {
        let failed = |source| Trouble::Run {
            program: "the iSCSI relay".to_owned(),
            source,
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let mut command = self.confined(host, &host.disks.program, &[])?;
        command
            .args(["iscsi-relay", &disk.lun.to_string()])
            .args(disk.portals.iter().map(ToString::to_string))
            .stdin(OwnedFd::from(listener));
        let process = crate::family::start_helper(command, &host.log(self.place))?;
        host.records
            .add(self.place, |record| record.relays.push((address, process)))?;
        Ok(address)
    }

    /// A new relay would not know which session to retire, so a VM whose relay has stopped must restart.
    pub(super) fn check_relays(self, host: &Shared) -> Result<(), Trouble> {
        let record = host.records.get(self.place);
        if record.is_none_or(|it| it.relays.iter().all(|(_, process)| process.is_alive())) {
            return Ok(());
        }
        let said = "the iSCSI relay of a disk has stopped; check the role's log".to_owned();
        Err(Trouble::Gone { said })
    }
}
