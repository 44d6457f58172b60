//! A target, a relay before it, and waits with a bound.

use std::net::SocketAddr;
use std::time::Duration;

use initiator::{Attach, Initiator, Isid, Login, Lun, LunEvent, Options, Portal};
use iscsi_target::config::{AccessRule, Action, Backing, Config, Device, Target};
use iscsi_target::{Secrets, Service};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

pub(crate) const TARGET: &str = "iqn.2026-11.test:disk";
pub(crate) const BLOCK: usize = 512;
pub(crate) const BLOCKS: u64 = (16 << 20) / BLOCK as u64;
/// Nothing takes so long, unless it hangs.
pub(crate) const HANG: Duration = Duration::from_secs(30);

/// Our target with one RAM disk.
pub(crate) struct San {
    pub(crate) service: Service,
    pub(crate) address: SocketAddr,
    directory: TempDir,
    _notices: mpsc::Receiver<iscsi_target::Notice>,
}

impl San {
    pub(crate) async fn start() -> Self {
        let address = free_address().await;
        Self::start_at(address, tempfile::tempdir().unwrap()).await
    }

    async fn start_at(address: SocketAddr, directory: TempDir) -> Self {
        let options = iscsi_target::Options {
            shards: 2,
            ..iscsi_target::Options::new(directory.path())
        };
        let (sender, notices) = mpsc::channel(1024);
        let service = Service::start(
            options,
            config(address, directory.path()),
            Secrets::new(),
            sender,
        );
        Self {
            service: service.await.unwrap(),
            address,
            directory,
            _notices: notices,
        }
    }

    /// Stops, and starts again where it was.
    pub(crate) async fn restart(self, away: Duration) -> Self {
        self.service.shutdown().await.unwrap();
        tokio::time::sleep(away).await;
        Self::start_at(self.address, self.directory).await
    }
}

/// Each test process has its own loopback address, so no other test takes the port while it is closed.
pub(crate) async fn free_address() -> SocketAddr {
    let own = std::net::Ipv4Addr::from_bits(0x7f40_0000 | std::process::id());
    let probe = TcpListener::bind((own, 0)).await.unwrap();
    probe.local_addr().unwrap()
}

fn config(address: SocketAddr, directory: &std::path::Path) -> Config {
    let path = directory.join("disk.img");
    let size = BLOCKS * BLOCK as u64;
    if !path.exists() {
        std::fs::File::create(&path).unwrap().set_len(size).unwrap();
    }
    let backing = Backing::Image {
        path,
        size,
        block_size: 512,
        provisioning: disk::Provisioning::Thin,
        read_only: false,
    };
    Config {
        portals: vec![iscsi_target::config::Portal::new("lo", address)],
        devices: vec![Device::new("disk", backing)],
        targets: vec![Target {
            luns: vec![iscsi_target::config::Lun {
                number: 0,
                device: "disk".to_owned(),
                read_only: false,
            }],
            access: vec![AccessRule {
                initiator: "*".to_owned(),
                network: None,
                portal: None,
                action: Action::Allow,
                luns: None,
                authentication: None,
            }],
            ..Target::new(TARGET)
        }],
        ..Config::default()
    }
}

/// What a relay does with what comes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    Pass,
    /// Nothing passes, and nobody is told.
    Silent,
}

/// Stands before a portal.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    pub(crate) mode: watch::Sender<Mode>,
    task: JoinHandle<()>,
}

impl Relay {
    pub(crate) async fn before(portal: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mode = watch::Sender::new(Mode::Pass);
        let watched = mode.subscribe();
        let task = tokio::spawn(async move {
            loop {
                let (near, _) = listener.accept().await.unwrap();
                let Ok(far) = TcpStream::connect(portal).await else {
                    continue;
                };
                let (near_read, near_write) = near.into_split();
                let (far_read, far_write) = far.into_split();
                tokio::spawn(pump(near_read, far_write, watched.clone()));
                tokio::spawn(pump(far_read, near_write, watched.clone()));
            }
        });
        Self {
            address,
            mode,
            task,
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pump(
    from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut mode: watch::Receiver<Mode>,
) {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        if mode.wait_for(|mode| *mode == Mode::Pass).await.is_err()
            || from.readable().await.is_err()
        {
            return;
        }
        // It may have gone silent while there was nothing to pass.
        if *mode.borrow() == Mode::Silent {
            continue;
        }
        match from.try_read(&mut buffer) {
            Ok(0) => return,
            Ok(count) => {
                if to.write_all(&buffer[..count]).await.is_err() {
                    return;
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

pub(crate) fn wish(host: &str, portals: &[SocketAddr]) -> Attach {
    let name = format!("iqn.2026-11.test:{host}");
    let portals = portals.iter().copied().map(Portal::from).collect();
    let login = Login::new(&name, TARGET, portals, Isid::from_seed(host.as_bytes()));
    Attach::new(login, 0)
}

pub(crate) fn initiator() -> Initiator {
    Initiator::start(&Options::default()).unwrap()
}

/// Waits until every path is in the state.
pub(crate) async fn until(lun: &Lun, what: impl Fn(&Lun) -> bool) {
    let mut events = lun.events();
    let waited = tokio::time::timeout(HANG, async {
        while !what(lun) {
            let _: Result<Result<LunEvent, _>, _> =
                tokio::time::timeout(Duration::from_millis(100), events.recv()).await;
        }
    });
    waited.await.expect("it did not come to that in time");
}

pub(crate) fn filled(byte: u8, blocks: usize) -> ring::SharedBuffer {
    let mut buffer = ring::Buffer::zeroed(blocks * BLOCK);
    buffer.fill(byte);
    buffer.share()
}
