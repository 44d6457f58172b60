//! The iSCSI service of a host, started only when the host needs it.
//!
//! A SAN starts the service at once. A host with another role starts it when its settings first contain an iSCSI
//! object. Until then it has no shard threads and no rings, and reports empty lists.

pub mod config;
pub mod notices;

use std::sync::Arc;
use std::time::Instant;

use iscsi_target::provision::FileId;
use iscsi_target::{
    Enrolment, Notice, Options, Secrets, Service, ServiceError, Signed, Unfinished,
};
use parking_lot::Mutex;
use san_config::Config;
use san_config::info::{DeviceInfo, IsnsInfo, PortalInfo, SessionInfo, Status};
use settings::{Document, Role};
use tokio::sync::{OnceCell, mpsc};

use self::config::served;

/// The I/O driver that the status reports while the service is not running.
const NO_DRIVER: &str = "none";

/// Handle to the iSCSI service, which may not be running. Cheap to clone.
///
/// The asynchronous methods must be called on the runtime that runs the service's control plane.
#[derive(Clone, Debug)]
pub struct San(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    service: OnceCell<Service>,
    options: Options,
    /// `None` after shutdown, when the service must not start any more.
    notices: Mutex<Option<mpsc::Sender<Notice>>>,
    opened: Instant,
}

/// A change that the service has prepared. Empty if the service is not running.
#[derive(Debug)]
pub struct Prepared(Option<iscsi_target::Prepared>);

impl Prepared {
    /// Makes the change visible to initiators.
    #[boxed::future]
    pub async fn commit(self) -> Result<(), ServiceError> {
        match self.0 {
            Some(prepared) => prepared.commit().await,
            None => Ok(()),
        }
    }

    /// Discards the change.
    #[boxed::future]
    pub async fn undo(self) -> Result<(), ServiceError> {
        match self.0 {
            Some(prepared) => prepared.undo().await,
            None => Ok(()),
        }
    }
}

fn has_iscsi_settings(document: &Document) -> bool {
    document.iscsi != Config::default()
}

impl San {
    /// Starts the service if the host's role or settings need it.
    #[boxed::future]
    pub async fn open(
        options: Options,
        document: &Document,
        secrets: Secrets,
        notices: mpsc::Sender<Notice>,
    ) -> Result<Self, ServiceError> {
        let san = Self(Arc::new(Inner {
            service: OnceCell::new(),
            options,
            notices: Mutex::new(Some(notices)),
            opened: tasks::now(),
        }));
        if document.service.role == Role::San || has_iscsi_settings(document) {
            san.start(served(document), secrets).await?;
        }
        Ok(san)
    }

    /// Starts the service with `config`, unless it is running.
    async fn start(&self, config: Config, secrets: Secrets) -> Result<&Service, ServiceError> {
        let start = || async {
            let notices = self.0.notices.lock().clone();
            let notices = notices.ok_or_else(|| ServiceError::Start {
                reason: "the service is stopping".to_owned(),
            })?;
            let options = self.0.options.clone();
            Box::pin(Service::start(options, config, secrets, notices)).await
        };
        self.0.service.get_or_try_init(start).await
    }

    /// The service, if it is running.
    pub fn running(&self) -> Option<&Service> {
        self.0.service.get()
    }

    /// The service, for an operation on a named object. A service that is not running has no objects.
    pub fn owner_of(&self, what: &'static str, name: &str) -> Result<&Service, ServiceError> {
        self.running().ok_or_else(|| ServiceError::NotFound {
            what,
            name: name.to_owned(),
        })
    }

    /// Does every step of a settings change that can fail. Starts the service if the new settings need it.
    #[boxed::future]
    pub async fn prepare(
        &self,
        document: &Document,
        secrets: Secrets,
    ) -> Result<Prepared, ServiceError> {
        if self.running().is_none() && !has_iscsi_settings(document) {
            return Ok(Prepared(None));
        }
        // It starts empty: nothing of the change may be served before the commit.
        let service = self.start(Config::default(), Secrets::new()).await?;
        let prepared = service.prepare(served(document), secrets).await?;
        Ok(Prepared(Some(prepared)))
    }

    /// Status of the service. The uptime is that of the host's service as a whole.
    pub fn status(&self) -> Status {
        let uptime = tasks::now().saturating_duration_since(self.0.opened);
        let not_running = || Status {
            shards: 0,
            ring: NO_DRIVER.to_owned(),
            ring_reason: None,
            uptime_seconds: 0,
            sessions: 0,
            notices_dropped: 0,
        };
        Status {
            uptime_seconds: uptime.as_secs(),
            ..self.running().map_or_else(not_running, Service::status)
        }
    }

    /// Why this host cannot use io_uring, or `None` if it can. May block.
    pub fn io_uring_unavailable(&self) -> Option<String> {
        match self.running() {
            Some(service) => service.status().ring_reason,
            None => ring::probe().uring.err(),
        }
    }

    /// The active configuration.
    pub fn config(&self) -> Arc<Config> {
        self.running().map(Service::config).unwrap_or_default()
    }

    /// Current sessions.
    pub fn sessions(&self) -> Vec<SessionInfo> {
        self.running().map(Service::sessions).unwrap_or_default()
    }

    /// Devices, in the order of the configuration.
    pub fn devices(&self) -> Vec<DeviceInfo> {
        self.running().map(Service::devices).unwrap_or_default()
    }

    /// The device with this name.
    pub fn device(&self, name: &str) -> Option<DeviceInfo> {
        self.devices()
            .into_iter()
            .find(|device| device.name == name)
    }

    /// Portals, in the order of the configuration.
    pub fn portals(&self) -> Vec<PortalInfo> {
        self.running().map(Service::portals).unwrap_or_default()
    }

    /// Status of the gateway group, if this host uses Ceph.
    pub fn gateways(&self) -> Option<san_config::GroupInfo> {
        self.running()?.gateways()
    }

    /// State of the iSNS registration, if one is configured.
    pub fn isns(&self) -> Option<IsnsInfo> {
        self.running()?.isns()
    }

    /// See [`Service::file_of`].
    pub fn file_of(&self, device: &str) -> Option<FileId> {
        self.running()?.file_of(device)
    }

    /// See [`Service::load_device`].
    #[boxed::future]
    pub async fn load_device(&self, name: &str) -> Result<(), ServiceError> {
        self.owner_of("device", name)?.load_device(name).await
    }

    /// See [`Service::retry_device`].
    #[boxed::future]
    pub async fn retry_device(&self, name: &str) -> Result<(), ServiceError> {
        self.owner_of("device", name)?.retry_device(name).await
    }

    /// See [`Service::eject_device`].
    #[boxed::future]
    pub async fn eject_device(&self, name: &str) -> Result<(), ServiceError> {
        self.owner_of("device", name)?.eject_device(name).await
    }

    /// See [`Service::clear_reservations`].
    #[boxed::future]
    pub async fn clear_reservations(&self, name: &str) -> Result<(), ServiceError> {
        self.owner_of("device", name)?
            .clear_reservations(name)
            .await
    }

    /// See [`Service::drop_session`].
    #[boxed::future]
    pub async fn drop_session(&self, tsih: u16) -> Result<(), ServiceError> {
        let service = self.owner_of("session", &tsih.to_string())?;
        service.drop_session(tsih).await
    }

    /// See [`Service::enrol`].
    #[boxed::future]
    pub async fn enrol(&self, lun: &str, enrolment: &Enrolment) -> Result<(), ServiceError> {
        self.owner_of("lun", lun)?.enrol(lun, enrolment).await
    }

    /// See [`Service::release`].
    #[boxed::future]
    pub async fn release(&self, lun: &str) -> Result<(), ServiceError> {
        self.owner_of("lun", lun)?.release(lun).await
    }

    /// See [`Service::advance`].
    #[boxed::future]
    pub async fn advance(&self, signed: &Signed) -> Result<(), ServiceError> {
        self.owner_of("lun", &signed.call.lun)?
            .advance(signed)
            .await
    }

    /// Returns when every shard has responded. Used by the watchdog.
    #[boxed::future]
    pub async fn turn(&self) {
        if let Some(service) = self.running() {
            service.turn().await;
        }
    }

    /// Stops the service and prevents a later start. See [`Service::shutdown`].
    #[boxed::future]
    pub async fn shutdown(&self) -> Result<(), Unfinished> {
        self.0.notices.lock().take();
        match self.running() {
            Some(service) => service.shutdown().await,
            None => Ok(()),
        }
    }
}
