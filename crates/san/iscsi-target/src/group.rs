//! The service's part in a gateway group: starting and configuring it, and the operations of administrators.
//!
//! `wire` has the messages between gateways, `proxy` serves a peer's link, and `calls` runs control operations on a
//! LUN's owner. The data path is in `shard/route.rs` and `shard/forward.rs`.

pub(crate) mod barrier;
pub(crate) mod calls;
pub(crate) mod proxy;
pub(crate) mod wire;

use std::pin::Pin;
use std::sync::{Arc, Weak};

use gateway::link::{Message, Responder};
use gateway::{Group, Identity};
use lun::{DeviceKey, LogicalUnit};
use san_config::{Backing, Config, Device, GroupInfo};
use tokio::sync::{OwnedRwLockReadGuard, mpsc};
use zeroize::Zeroizing;

use crate::control::Control;
use crate::devices;
use crate::exports::Exports;
use crate::message::ShardMessage;
use crate::notice::Notice;
use crate::service::{Inner, Service, ServiceError};

impl From<gateway::Error> for ServiceError {
    fn from(error: gateway::Error) -> Self {
        match error {
            gateway::Error::NoGateway(name) => Self::NotFound {
                what: "gateway",
                name,
            },
            error => Self::Gateway {
                reason: lun::chain(&error),
            },
        }
    }
}

/// The name and number of each gateway of a group, and whether it has a heartbeat record. Blocks.
///
/// # Errors
/// [`ServiceError::Gateway`].
pub fn gateway_numbers(
    pool: &ceph::Pool,
    group: &str,
) -> Result<Vec<(String, u16, bool)>, ServiceError> {
    let table = gateway::read_table(pool, group)?;
    let is_member = |name: &String| table.members.values().any(|member| member.name == *name);
    Ok(table
        .gateways
        .iter()
        .map(|(name, it)| (name.clone(), it.number, is_member(name)))
        .collect())
}

/// Refuses a new peer address that this host cannot listen on.
pub(crate) fn check_addresses(before: &Config, config: &Config) -> Result<(), ServiceError> {
    let addresses = |config: &Config| {
        config
            .ceph
            .clone()
            .map(|ceph| ceph.addresses)
            .unwrap_or_default()
    };
    let old = addresses(before);
    for address in addresses(config)
        .into_iter()
        .filter(|address| !old.contains(address))
    {
        std::net::TcpListener::bind(address).map_err(|error| ServiceError::Gateway {
            reason: format!("cannot listen for other gateways on {address}: {error}"),
        })?;
    }
    Ok(())
}

impl Service {
    /// The unit of a device that the group opens; `None` for other devices.
    pub(crate) fn shared_unit(&self, device: &Device) -> Option<Result<LogicalUnit, String>> {
        let Backing::Rbd {
            pool, image, id, ..
        } = &device.backing
        else {
            return None;
        };
        Some(lun::shared::placeholder(
            device,
            match id {
                Some(id) => format!("{pool}/{image}@{id}"),
                None => format!("{pool}/{image}"),
            },
            (self.shared().clock)(),
        ))
    }

    /// Starts, restarts, stops or updates the gateway.
    pub(crate) async fn configure_group(&self, exports: &Exports) {
        let secret = |name: &String| {
            exports
                .secrets
                .get(name)
                .map(|value| Zeroizing::new(value.to_vec()))
        };
        let found = exports.config.ceph.as_ref().and_then(|ceph| {
            let identity = Identity {
                settings: ceph.clone(),
                key: ceph.key.as_ref().and_then(secret),
            };
            Some((identity, secret(&ceph.secret)?))
        });
        let (identity, group_secret) = found.unzip();
        let current = &self.shared().group;
        let old = current.load_full();
        if old.as_ref().map(|group| &group.identity) != identity.as_ref() {
            if let Some(old) = old {
                old.hand_over().await;
                old.stop(identity.is_none()).await;
            }
            let control = &self.inner.control;
            let host = Box::new(Host {
                service: Arc::downgrade(&self.inner),
                control: control.clone(),
            });
            current
                .store(identity.map(|identity| Group::new(identity, control.luns.clone(), host)));
            self.set_group_secret(&group_secret.unwrap_or_default());
        }
        if let Some(group) = current.load_full() {
            let luns = exports.config.devices.iter().filter_map(|device| {
                let unit = exports
                    .units
                    .get(&device.name)
                    .filter(|unit| unit.shared.is_some())?;
                Some(gateway::Lun {
                    unit: Arc::clone(unit),
                    device: device.clone(),
                })
            });
            let luns = luns.collect();
            group.configure(Arc::clone(&exports.config), luns).await;
        }
    }

    /// Sets the secret that authenticates this gateway in its group.
    pub fn set_group_secret(&self, secret: &[u8]) {
        if let Ok(group) = self.group() {
            group.set_secret(secret);
        }
    }

    /// This host's part in its gateway group.
    #[must_use]
    pub fn gateway_group(&self) -> Option<Arc<Group>> {
        self.group().ok()
    }

    fn group(&self) -> Result<Arc<Group>, ServiceError> {
        self.shared()
            .group
            .load_full()
            .ok_or_else(|| ServiceError::Gateway {
                reason: "this host is not a Ceph gateway".to_owned(),
            })
    }

    /// The status of the gateway group, from memory.
    #[must_use]
    pub fn gateways(&self) -> Option<GroupInfo> {
        Some(self.group().ok()?.info())
    }

    /// Drains a gateway and waits until its LUNs have moved, or resumes it.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Gateway`].
    #[boxed::future]
    pub async fn drain_gateway(&self, name: &str, drained: bool) -> Result<(), ServiceError> {
        Ok(self.group()?.drain(name, drained).await?)
    }

    /// Pins a device to a gateway and waits until it has moved, or returns it to automatic placement.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Gateway`].
    #[boxed::future]
    pub async fn move_lun(&self, device: &str, to: Option<&str>) -> Result<(), ServiceError> {
        self.unit(device)?;
        Ok(self.group()?.pin(device, to).await?)
    }

    /// Removes a gateway that is down from the group.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Gateway`].
    #[boxed::future]
    pub async fn remove_gateway(&self, name: &str) -> Result<(), ServiceError> {
        Ok(self.group()?.remove(name).await?)
    }

    /// The current connection to Ceph.
    ///
    /// # Errors
    /// [`ServiceError::Gateway`] while Ceph does not respond.
    pub fn ceph(&self) -> Result<ceph::Client, ServiceError> {
        Ok(self.group()?.client()?)
    }

    /// The locked image of a device that this gateway owns.
    pub(crate) fn owned_image(&self, device: &str) -> Option<ceph::Image> {
        self.group().ok()?.image(device)
    }

    /// Delays planned moves of a device that this gateway owns, while the guard lives.
    pub(crate) async fn keep_owner(
        &self,
        device: &str,
    ) -> Result<OwnedRwLockReadGuard<()>, ServiceError> {
        self.group()?
            .keep(device)
            .await
            .ok_or_else(|| ServiceError::Gateway {
                reason: format!("device {device} is moving to another gateway; try again"),
            })
    }
}

struct Host {
    service: Weak<Inner>,
    control: Control,
}

impl gateway::Host for Host {
    fn sessions(&self) -> usize {
        let exports = self.control.shared.exports.load();
        let is_shared = |name: &str| exports.target(name).is_some_and(|target| target.shared);
        self.control
            .shared
            .registry
            .all()
            .iter()
            .filter(|session| is_shared(&session.target))
            .count()
    }

    fn key(&self, device: &Device) -> DeviceKey {
        devices::key_of(device, &self.control.shared.exports.load().secrets)
    }

    fn rerouted(&self) {
        for shard in self.control.shards.iter() {
            // If the inbox is full, the shard's next tick does the same.
            let _ = shard.try_send(ShardMessage::Rerouted);
        }
    }

    fn opened(&self, unit: &Arc<LogicalUnit>, result: Result<(), String>) {
        let device = unit.name.clone();
        if let Err(reason) = result {
            return self
                .control
                .shared
                .tell(Notice::DeviceFailed { device, reason });
        }
        self.control.shared.tell(Notice::DeviceOwned { device });
        if let Some(inner) = self.service.upgrade() {
            Service { inner }.rbd_opened(unit);
        }
    }

    fn evicted(&self, gateway: &str) {
        self.control.shared.tell(Notice::GatewayFenced {
            gateway: gateway.to_owned(),
        });
    }

    fn serve(
        &self,
        requests: mpsc::Receiver<(Message, Responder)>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let service = self.service.upgrade();
        Box::pin(async move {
            if let Some(inner) = service {
                proxy::serve(Service { inner }, requests).await;
            }
        })
    }
}
