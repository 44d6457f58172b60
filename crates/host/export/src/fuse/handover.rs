//! The device's descriptor from one process to another, over a Unix socket.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};

/// Sends a duplicate of a descriptor with some bytes (at least one), such as the mount's state.
///
/// # Errors
/// The socket's; and when it did not take all bytes at once.
pub fn send_device(socket: impl AsFd, device: impl AsFd, message: &[u8]) -> io::Result<()> {
    let fds = [device.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&fds));
    let parts = [IoSlice::new(message)];
    let sent = rustix::net::sendmsg(socket, &parts, &mut control, SendFlags::NOSIGNAL)?;
    if sent == message.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::WriteZero.into())
    }
}

/// Receives bytes, and a descriptor if one comes with them.
///
/// # Errors
/// The socket's.
pub fn receive_device(
    socket: impl AsFd,
    message: &mut [u8],
) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(message)];
    let flags = RecvFlags::CMSG_CLOEXEC;
    let received = rustix::net::recvmsg(socket, &mut parts, &mut control, flags)?;
    let device = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    Ok((received.bytes, device))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    #[test]
    fn a_descriptor_arrives_with_its_message() {
        let (left, right) = UnixStream::pair().expect("a pair");
        let mut file = tempfile::tempfile().expect("a file");
        std::io::Write::write_all(&mut file, b"x").expect("written");
        send_device(&left, &file, b"state").expect("sent");
        let mut message = [0; 64];
        let (len, device) = receive_device(&right, &mut message).expect("received");
        assert_eq!(&message[..len], b"state");
        let mut same = std::fs::File::from(device.expect("a descriptor"));
        std::io::Seek::rewind(&mut same).expect("seekable");
        let mut text = String::new();
        same.read_to_string(&mut text).expect("readable");
        assert_eq!(text, "x");
    }
}
