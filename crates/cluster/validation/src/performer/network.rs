//! Packets that come back, and ways to other hosts.

use std::net::{IpAddr, SocketAddr};

use boxed::JoinHandle;
use doctor::collect;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::{Trouble, blocking};
use crate::limits;
use crate::request::{Way, WayAsked};

/// What packets of ours begin with: no others are sent back.
const MAGIC: &[u8; 8] = b"SANvalid";

/// Sends packets back, until it is dropped.
pub(super) struct Echo {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl Echo {
    /// `None`: the port is taken.
    pub(super) async fn open(at: SocketAddr) -> Option<Self> {
        let socket = UdpSocket::bind(at).await.ok()?;
        let address = socket.local_addr().ok()?;
        let task = boxed::spawn(async move {
            let mut packet = [0; limits::ECHO_BYTES + 1];
            loop {
                // An error is news of a packet that could not be sent.
                let Ok((length, sender)) = socket.recv_from(&mut packet).await else {
                    continue;
                };
                if length <= limits::ECHO_BYTES && packet.starts_with(MAGIC) {
                    let _ = socket.send_to(&packet[..length], sender).await;
                }
            }
        });
        Some(Self { address, task })
    }

    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Tries a way.
pub(super) async fn way(asked: WayAsked) -> Result<Way, Trouble> {
    let echo = match asked.echo {
        Some(echo) => Some(
            round_trips(asked.from, echo)
                .await
                .map_err(Trouble::failed)?,
        ),
        None => None,
    };
    let heard = echo.iter().flatten().any(Option::is_some);
    let count = if heard { 1 } else { limits::PACKETS };
    let door = asked.door.then_some(limits::DOOR);
    let seen = move || collect::way(asked.from, asked.to, door, count, asked.mtu);
    let seen = blocking(seen).await?;
    Ok(Way { echo, seen })
}

/// Round trips of packets, one after the other, in microseconds.
async fn round_trips(from: IpAddr, to: SocketAddr) -> std::io::Result<Vec<Option<u64>>> {
    let socket = UdpSocket::bind((from, 0)).await?;
    socket.connect(to).await?;
    let mut times = Vec::new();
    let mut lost = 0;
    for number in 0..limits::PACKETS {
        let mut packet = [0; limits::ECHO_BYTES];
        packet[..8].copy_from_slice(MAGIC);
        packet[8..12].copy_from_slice(&number.to_be_bytes());
        let begun = Instant::now();
        // What cannot be sent is lost, too.
        let _ = socket.send(&packet).await;
        let answer = answer(&socket, &packet);
        let time = timeout_at(begun + limits::PACKET_TIME, answer).await.ok();
        let time = time.map(|()| u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX));
        times.push(time);
        lost = if time.is_some() { 0 } else { lost + 1 };
        if lost == limits::LOST_IN_A_ROW {
            break;
        }
    }
    Ok(times)
}

/// Waits until a packet has come back.
async fn answer(socket: &UdpSocket, packet: &[u8]) {
    let mut received = [0; limits::ECHO_BYTES];
    loop {
        match socket.recv(&mut received).await {
            Ok(length) if received[..length] == *packet => return,
            // Late ones, and news that nobody listens.
            _ => tokio::task::yield_now().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test]
    async fn packets_come_back_as_long_as_somebody_echoes() {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let echo = Echo::open((loopback, 0).into()).await.unwrap();
        let to = echo.address();
        assert!(Echo::open(to).await.is_none(), "the port is taken");
        let times = round_trips(loopback, to).await.unwrap();
        assert_eq!(times.len(), limits::PACKETS as usize);
        assert!(times.iter().all(Option::is_some));
        drop(echo);
        // The socket goes with its task, which ends at its next turn.
        tokio::task::yield_now().await;
        let times = round_trips(loopback, to).await.unwrap();
        assert_eq!(times, vec![None; limits::LOST_IN_A_ROW as usize]);
    }
}
