//! The peer link: requests and responses over one TCP connection, in one direction between two gateways.
//!
//! Each side sends [`GREETING`], its number and a nonce, and then an HMAC of both greetings under the group secret.
//! A frame is an ID (8 bytes), two lengths (4 bytes each) and the two parts of a [`Message`], in network byte order.
//! ID 0 is a heartbeat, with the responder's status if that has changed.
//!
//! If both nonces start with `CHECKED`, each frame ends with two GMAC tags: one of the header and the first part, and
//! one of the data. The HMAC covers the nonces, so the offer cannot be removed in transit.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::{aead, constant_time, hmac};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use crate::limits::{HEARTBEAT, MESSAGE_BYTES_MAX, REQUESTS_MAX, SILENCE};

/// Names the protocol and its version.
pub const GREETING: [u8; 8] = *b"sanctgw1";

/// Offers checked frames. Release 30bc503b treats it as part of the nonce.
const CHECKED: [u8; 8] = *b"checked1";

const BUFFER_BYTES: usize = 64 << 10;

/// A request or a response.
#[derive(Default)]
pub struct Message {
    /// What it means. Empty in the response to a request that was dropped.
    pub head: Vec<u8>,
    /// Bulk data.
    pub data: Vec<u8>,
}

impl std::fmt::Debug for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Message({} + {} bytes)",
            self.head.len(),
            self.data.len()
        )
    }
}

type Frame = (u64, Message);

/// The requesting side of a link.
#[derive(Debug)]
pub struct Link {
    /// Distinguishes this connection from all others of the process.
    pub id: u64,
    queue: mpsc::Sender<Frame>,
    /// `None` once the link is closed.
    pending: Mutex<Option<HashMap<u64, oneshot::Sender<Message>>>>,
}

fn next_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl Link {
    /// Queues a request; `None` if the link is full or closed. If the receiver fails, the link was lost, and the
    /// request may still execute.
    pub fn request(&self, message: Message) -> Option<oneshot::Receiver<Message>> {
        let mut pending = self.pending.lock();
        let pending = pending
            .as_mut()
            .filter(|pending| pending.len() < REQUESTS_MAX)?;
        let (id, (sender, receiver)) = (next_id(), oneshot::channel());
        self.queue.try_send((id, message)).ok()?;
        pending.insert(id, sender);
        Some(receiver)
    }
}

/// Fails a link's pending requests when its task ends.
struct Closer(Arc<Link>);

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.pending.lock().take();
    }
}

/// Responds to one request. Dropping it sends an empty response.
#[derive(Debug)]
pub struct Responder {
    id: u64,
    queue: mpsc::Sender<Frame>,
    response: Message,
}

impl Responder {
    /// Sends the response.
    pub fn send(mut self, response: Message) {
        self.response = response;
    }

    /// Whether the link is lost.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // The queue has room for the responses to all pending requests.
        let _ = self
            .queue
            .try_send((self.id, std::mem::take(&mut self.response)));
    }
}

/// Computes the tags of the frames in one direction of one connection.
struct Tagger {
    key: aead::LessSafeKey,
    count: u64,
}

impl Tagger {
    fn new(secret: &hmac::Key, transcript: &[u8]) -> io::Result<Self> {
        let key = hmac::sign(secret, &[b"frames", transcript].concat());
        let key = aead::UnboundKey::new(&aead::AES_256_GCM, key.as_ref());
        Ok(Self {
            key: aead::LessSafeKey::new(key.map_err(io::Error::other)?),
            count: 0,
        })
    }

    fn tags(&mut self, header: u128, head: &[u8], data: &[u8]) -> io::Result<[[u8; 16]; 2]> {
        let first = [&header.to_be_bytes(), head].concat();
        let mut tags = [[0; 16]; 2];
        for (tag, part) in tags.iter_mut().zip([&first[..], data]) {
            self.count += 1;
            let mut nonce = [0; aead::NONCE_LEN];
            nonce[4..].copy_from_slice(&self.count.to_be_bytes());
            let nonce = aead::Nonce::assume_unique_for_key(nonce);
            let sealed = self
                .key
                .seal_in_place_separate_tag(nonce, aead::Aad::from(part), &mut []);
            tag.copy_from_slice(sealed.map_err(io::Error::other)?.as_ref());
        }
        Ok(tags)
    }
}

/// An authenticated connection.
pub(crate) struct Connection {
    /// The number of the other gateway.
    pub(crate) peer: u16,
    stream: TcpStream,
    sent: Option<Tagger>,
    received: Option<Tagger>,
}

fn header(id: u64, head: &[u8], data: &[u8]) -> u128 {
    u128::from(id) << 64 | (head.len() as u128) << 32 | data.len() as u128
}

/// Authenticates both sides.
pub(crate) async fn handshake(
    mut stream: TcpStream,
    secret: &[u8],
    number: u16,
    dialed: bool,
) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    // Closing must discard unsent writes, which would otherwise arrive late.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    let mut nonce = [0; 24];
    aws_lc_rs::rand::fill(&mut nonce).map_err(|_| io::Error::other("no random bytes"))?;
    let own = [&GREETING[..], &number.to_be_bytes(), &CHECKED, &nonce].concat();
    stream.write_all(&own).await?;
    let mut other = vec![0; own.len()];
    stream.read_exact(&mut other).await?;
    if !other.starts_with(&GREETING) {
        return Err(io::Error::other(
            "the peer is not a compatible Sanctum gateway",
        ));
    }
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let signed = [&[u8::from(dialed)][..], &own, &other].concat();
    stream.write_all(hmac::sign(&key, &signed).as_ref()).await?;
    let mut tag = [0; 32];
    stream.read_exact(&mut tag).await?;
    let expected = [&[u8::from(!dialed)][..], &other, &own].concat();
    hmac::verify(&key, &expected, &tag)
        .map_err(|_| io::Error::other("the peer has a different group secret"))?;
    let is_checked = other[10..].starts_with(&CHECKED);
    let tagger = |transcript| {
        is_checked
            .then(|| Tagger::new(&key, transcript))
            .transpose()
    };
    Ok(Connection {
        peer: u16::from_be_bytes([other[8], other[9]]),
        stream,
        sent: tagger(&signed)?,
        received: tagger(&expected)?,
    })
}

/// Runs the requesting side until the link fails.
pub(crate) async fn request(
    mut connection: Connection,
    on_status: impl Fn(&Arc<Link>, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (queue, frames) = mpsc::channel(REQUESTS_MAX);
    let link = Arc::new(Link {
        id: next_id(),
        queue,
        pending: Mutex::new(Some(HashMap::new())),
    });
    let _closer = Closer(Arc::clone(&link));
    let (reader, writer) = connection.stream.split();
    let mut reader = Reader::new(reader, connection.received);
    let receive = async {
        loop {
            let (id, message) = reader.next().await?;
            if id == 0 && !message.head.is_empty() {
                on_status(&link, &message.head)?;
            } else if let Some(sender) = link.pending.lock().as_mut().and_then(|it| it.remove(&id))
            {
                let _ = sender.send(message);
            }
        }
    };
    let no_status = watch::Sender::default();
    tokio::select! {
        ended = receive => ended,
        ended = send(writer, connection.sent, frames, no_status.subscribe()) => ended,
    }
}

/// Runs the responding side until the link fails.
pub(crate) async fn respond(
    mut connection: Connection,
    status: watch::Receiver<Vec<u8>>,
    requests: mpsc::Sender<(Message, Responder)>,
) -> io::Result<()> {
    let (queue, frames) = mpsc::channel(REQUESTS_MAX);
    let (reader, writer) = connection.stream.split();
    let mut reader = Reader::new(reader, connection.received);
    let receive = async {
        loop {
            let (id, message) = reader.next().await?;
            if id != 0 {
                let responder = Responder {
                    id,
                    queue: queue.clone(),
                    response: Message::default(),
                };
                requests
                    .send((message, responder))
                    .await
                    .map_err(io::Error::other)?;
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        ended = send(writer, connection.sent, frames, status) => ended,
    }
}

async fn send(
    writer: WriteHalf<'_>,
    mut tagger: Option<Tagger>,
    mut frames: mpsc::Receiver<Frame>,
    mut status: watch::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    let mut heartbeats = tokio::time::interval(HEARTBEAT);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    status.mark_changed();
    loop {
        let (id, Message { head, data }) = tokio::select! {
            biased;
            Ok(()) = status.changed() => (0, Message { head: status.borrow().clone(), data: Vec::new() }),
            Some(frame) = frames.recv() => frame,
            _ = heartbeats.tick() => (0, Message::default()),
        };
        let header = header(id, &head, &data);
        writer.write_u128(header).await?;
        writer.write_all(&head).await?;
        writer.write_all(&data).await?;
        if let Some(tagger) = &mut tagger {
            writer
                .write_all(tagger.tags(header, &head, &data)?.as_flattened())
                .await?;
        }
        if frames.is_empty() {
            writer.flush().await?;
        }
    }
}

struct Reader<'a> {
    stream: BufReader<ReadHalf<'a>>,
    tagger: Option<Tagger>,
    last: Instant,
}

impl<'a> Reader<'a> {
    fn new(stream: ReadHalf<'a>, tagger: Option<Tagger>) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            tagger,
            last: Instant::now(),
        }
    }

    async fn next(&mut self) -> io::Result<Frame> {
        let frame = timeout(SILENCE, self.frame()).await??;
        // After a pause of this process, the socket holds frames that the peer has given up on.
        if std::mem::replace(&mut self.last, Instant::now()).elapsed() > SILENCE {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(frame)
    }

    async fn frame(&mut self) -> io::Result<Frame> {
        let id = self.stream.read_u64().await?;
        let head = self.stream.read_u32().await? as usize;
        let data = self.stream.read_u32().await? as usize;
        if head.max(data) > MESSAGE_BYTES_MAX {
            return Err(io::Error::other("the peer sent an oversized message"));
        }
        let (mut head, mut data) = (vec![0; head], vec![0; data]);
        self.stream.read_exact(&mut head).await?;
        self.stream.read_exact(&mut data).await?;
        if let Some(tagger) = &mut self.tagger {
            let mut tags = [0; 32];
            self.stream.read_exact(&mut tags).await?;
            let expected = tagger.tags(header(id, &head, &data), &head, &data)?;
            if constant_time::verify_slices_are_equal(expected.as_flattened(), &tags).is_err() {
                let what = "a frame from another gateway was changed in transit; check the network";
                tracing::warn!("{what}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
        }
        Ok((id, Message { head, data }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Sends a frame twice with one bit flipped, and returns how many frames the peer accepts.
    async fn accepted(flipped: Option<usize>) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialed = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (one, two) = tokio::join!(
            handshake(dialed, b"secret", 1, true),
            handshake(listener.accept().await.unwrap().0, b"secret", 2, false)
        );
        let (mut one, mut two) = (one.unwrap(), two.unwrap());
        let header = header(7, b"head", b"data");
        let tags = one.sent.unwrap().tags(header, b"head", b"data").unwrap();
        let mut frame = [&header.to_be_bytes()[..], b"headdata", tags.as_flattened()].concat();
        if let Some(index) = flipped {
            frame[index] ^= 1;
        }
        one.stream.write_all(&frame.repeat(2)).await.unwrap();
        one.stream.shutdown().await.unwrap();
        let (mut reader, mut count) = (Reader::new(two.stream.split().0, two.received), 0);
        while reader.frame().await.is_ok() {
            count += 1;
        }
        count
    }

    #[tokio::test]
    async fn changed_and_repeated_frames_are_refused() {
        assert_eq!(accepted(None).await, 1);
        for index in 0..16 + 8 + 32 {
            assert_eq!(accepted(Some(index)).await, 0, "byte {index}");
        }
    }
}
