//! Attaches a cluster disk for a task, outside any role.

use cluster::Place;
use cluster::agent::Failed;
use cluster::model::{Disk, Epoch, Kind};
use resource::{Attached, Orders};

use super::{admit, disk_orders, failed, whereabouts};
use crate::limits;
use crate::node::Node;

impl Node {
    /// Fences earlier writers of a disk, and serves it on an NBD socket. `epoch` is that of the task's intent.
    ///
    /// # Errors
    /// The SAN is unreachable, or the disk has a later owner.
    #[boxed::future]
    pub async fn attach(&self, disk: &Disk, epoch: Epoch) -> Result<Attached, Failed> {
        let orders = self.task_orders(disk, epoch)?;
        let sans = self.inner.look(|state| whereabouts(state, disk));
        admit(&self.inner, sans, &orders).await?;
        Ok(self.host.attach(&orders, false).await?)
    }

    /// Serves a disk on a read-only NBD socket. Nothing is fenced, so the caller has to keep writers away.
    ///
    /// # Errors
    /// The SAN is unreachable.
    #[boxed::future]
    pub async fn attach_read_only(&self, disk: &Disk) -> Result<Attached, Failed> {
        let orders = self.task_orders(disk, Epoch(0))?;
        Ok(self.host.attach(&orders, true).await?)
    }

    fn task_orders(&self, disk: &Disk, epoch: Epoch) -> Result<Orders, Failed> {
        let node = self
            .id()
            .ok_or_else(|| failed("this host is not a cluster node"))?;
        let place = Place {
            // No role can have this name.
            role: "_task".to_owned(),
            resource: format!("{:016x}", crate::random()),
            epoch,
        };
        Ok(Orders {
            disk: Some(disk_orders(&self.inner, &place, disk.clone(), node)?),
            kind: Kind::Disk {
                disk: place.resource.clone(),
            },
            place,
            patience: limits::CALL_TIME_MAX,
            node: self.name().to_owned(),
            nodes: Vec::new(),
            make: None,
            since: 0,
            disks: [].into(),
            secret: None,
        })
    }
}
