//! What a service and the attach process of a cluster disk say to each other until the disk is there:
//! over the socket that is the process's standard input, one JSON object a message.
//!
//! Its end is a message, too: a process whose service is gone before it has said go gives its claim
//! back, and a service hears at once of a process that dies.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

use crate::limits;
use crate::owner::Refusal;

/// One message.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Word {
    /// The process has the disk, and nothing is written yet.
    Claimed,
    /// The cluster still wants it here.
    Go,
    /// The block device is there.
    Raised(PathBuf),
    /// Flush and detach a temporary disk.
    Finish,
    /// All writes to the temporary disk are durable.
    Finished,
    /// It came to nothing.
    Refused(Refusal),
}

/// One end of the socket.
#[derive(Debug)]
pub(crate) struct Talk(UnixStream);

impl Talk {
    /// Must be called within a runtime.
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = std::os::unix::net::UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        UnixStream::from_std(socket).map(Self)
    }

    /// Messages are few and short: there is always room for them.
    pub(crate) async fn say(&self, word: &Word) -> io::Result<()> {
        let text = serde_json::to_vec(word)?;
        loop {
            self.0.writable().await?;
            match self.0.try_write(&text) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return written.map(drop),
            }
        }
    }

    /// The next message; an error where the other end is gone. It may be given up and called again.
    pub(crate) async fn hear(&self) -> io::Result<Word> {
        let mut text = vec![0; limits::HAND_IN_BYTES_MAX];
        let count = loop {
            self.0.readable().await?;
            match self.0.try_read(&mut text) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => break read?,
            }
        };
        match text.get(..count) {
            None | Some([]) => Err(io::ErrorKind::UnexpectedEof.into()),
            Some(text) => Ok(serde_json::from_slice(text)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

    use super::*;

    #[tokio::test]
    async fn words_arrive_whole_and_an_end_is_heard() {
        let flags = SocketFlags::CLOEXEC;
        let pair = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None);
        let (one, other) = pair.unwrap();
        let (one, other) = (Talk::new(one).unwrap(), Talk::new(other).unwrap());
        one.say(&Word::Claimed).await.unwrap();
        one.say(&Word::Raised("/dev/loop7".into())).await.unwrap();
        drop(one);
        assert!(matches!(other.hear().await, Ok(Word::Claimed)));
        assert!(matches!(other.hear().await, Ok(Word::Raised(path)) if path.ends_with("loop7")));
        assert!(other.hear().await.is_err());
        assert!(other.say(&Word::Go).await.is_err());
    }
}
