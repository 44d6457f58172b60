//! Gateway failover for a disk that QEMU logs in to itself. `DESIGN.md` has the reasoning.
//!
//! The relay is QEMU's portal for one disk. It runs as the VM's user, and outlives the service. Its standard input is
//! the listening socket. When a gateway fails, the relay closes QEMU's connection. QEMU then logs in again and repeats
//! its unanswered commands, and the relay connects it to the next gateway.

mod limits;
mod pdu;
mod session;

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::time::Duration;

use iscsi::pdu::{LoginRequest, STAGE_FULL_FEATURE, TRANSIT};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use self::pdu::{Connection, Pdu};
use self::session::SessionId;

/// Relays QEMU's sessions with a LUN to one of `portals`, until the process is killed.
///
/// # Errors
/// Standard input does not accept connections.
pub fn run(lun: u16, portals: Vec<SocketAddr>) -> io::Result<()> {
    let listener = std::net::TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let relay = Relay {
        lun,
        portals,
        last_used: None,
    };
    runtime.block_on(Box::pin(relay.listen(listener)))
}

struct Relay {
    lun: u16,
    /// In the order of the next attempt. The current portal is last.
    portals: Vec<SocketAddr>,
    /// The only session whose commands can still execute.
    last_used: Option<SessionId>,
}

impl Relay {
    async fn listen(mut self, listener: std::net::TcpListener) -> io::Result<()> {
        let listener = TcpListener::from_std(listener)?;
        let mut qemu = accept(&listener).await?;
        loop {
            let mut next = Box::pin(accept(&listener));
            let lun = self.lun;
            // A new connection replaces the current one, which QEMU has given up.
            qemu = tokio::select! {
                accepted = &mut next => accepted?,
                Err(error) = Box::pin(self.serve(qemu)) => {
                    tracing::info!(lun, %error, "the iSCSI session has ended");
                    next.await?
                }
            };
        }
    }

    /// Relays one connection of QEMU until it fails.
    async fn serve(&mut self, qemu: TcpStream) -> io::Result<()> {
        let mut qemu = Connection::new(qemu)?;
        let (gateway, id, response) = timeout(limits::LOGIN_TIME, self.log_in(&mut qemu))
            .await
            .map_err(|_| io::Error::other("the login timed out"))??;
        session::relay(qemu, gateway, self.lun, id, &response, &mut self.last_used).await
    }

    /// Relays the login. Returns the gateway's connection, the session and the final login response.
    async fn log_in(&mut self, qemu: &mut Connection) -> io::Result<(Connection, SessionId, Pdu)> {
        const COMPLETE: u8 = TRANSIT | STAGE_FULL_FEATURE;
        let request = Pdu::read(&mut qemu.reader).await?;
        let (mut gateway, mut response) = self.choose_gateway(&request).await?;
        let id = SessionId {
            isid: LoginRequest::decode(&request.header).isid,
            portal_group: response.portal_group()?,
        };
        loop {
            response.write(&mut qemu.writer).await?;
            response.check_login()?;
            if response.header.0[1] & COMPLETE == COMPLETE {
                return Ok((gateway, id, response));
            }
            let request = Pdu::read(&mut qemu.reader).await?;
            request.write(&mut gateway.writer).await?;
            response = Pdu::read(&mut gateway.reader).await?;
        }
    }

    /// Finds a portal that accepts the first login request. A frozen gateway still accepts TCP connections.
    async fn choose_gateway(&mut self, request: &Pdu) -> io::Result<(Connection, Pdu)> {
        let mut attempts = boxed::JoinSet::new();
        let mut delay = Duration::ZERO;
        for (index, &portal) in self.portals.iter().enumerate() {
            let attempt = begin_login(portal, request.clone());
            attempts.spawn(async move {
                sleep(delay).await;
                let result = timeout(limits::SILENCE, attempt).await;
                (index, result.unwrap_or_else(|late| Err(late.into())))
            });
            delay += limits::RETRY_PAUSE;
        }
        while let Some(Ok((index, result))) = attempts.join_next().await {
            let (lun, portal) = (self.lun, self.portals[index]);
            match result {
                Ok(found) => {
                    tracing::info!(lun, %portal, "connected to a gateway");
                    self.portals.rotate_left(index + 1);
                    return Ok(found);
                }
                Err(error) => tracing::warn!(lun, %portal, %error, "cannot log in to a gateway"),
            }
        }
        Err(io::Error::other("no gateway accepts the login"))
    }
}

async fn begin_login(portal: SocketAddr, request: Pdu) -> io::Result<(Connection, Pdu)> {
    let stream = TcpStream::connect(portal).await?;
    // Closing the socket then discards unsent commands.
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
    let mut gateway = Connection::new(stream)?;
    request.write(&mut gateway.writer).await?;
    let response = Pdu::read(&mut gateway.reader).await?;
    response.check_login()?;
    Ok((gateway, response))
}

/// Accepts the next connection of the VM's user. Every local user can reach the port.
async fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    let local = listener.local_addr()?;
    loop {
        let (stream, peer) = listener.accept().await?;
        let owner = boxed::spawn_blocking(move || socket_owner(peer, local)).await;
        if owner.ok().flatten() == Some(rustix::process::geteuid().as_raw()) {
            return Ok(stream);
        }
    }
}

fn socket_owner(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    (0..limits::SOCKET_TABLE_READS).find_map(|_| {
        let mut sockets = procfs::net::tcp().ok()?.into_iter();
        let socket = sockets.find(|it| (it.local_address, it.remote_address) == (from, to))?;
        Some(socket.uid)
    })
}
