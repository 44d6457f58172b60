//! The messages between gateways. Heads are in postcard, so a change of these types, other than a new last variant,
//! needs a new [`gateway::link::GREETING`].

use std::net::SocketAddr;

use gateway::link::Message;
use scsi::{Attention, DataIn, Nexus, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Request {
    /// A SCSI command with all its Data-Out. The response is an [`Outcome`].
    Command(Box<Command>),
    /// The session with this handle has ended.
    Close(u16),
    /// The data is a [`Call`](super::calls::Call) in JSON.
    Call,
    /// Abort this task of the session with this handle.
    Abort(u16, u32),
}

/// A command, with all that the owner must know about its session.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Command {
    pub(crate) tsih: u16,
    pub(crate) nexus: Nexus,
    pub(crate) target: String,
    pub(crate) peer: SocketAddr,
    /// Number, ID and write protection of the command's LUN; for a copy, of all LUNs of the session.
    pub(crate) luns: Vec<(u16, String, bool)>,
    pub(crate) lun: u16,
    pub(crate) task: u32,
    pub(crate) attribute: u8,
    pub(crate) cdb: Vec<u8>,
    pub(crate) read_len: u32,
    /// The last unit attention that the session had read when the command arrived; `None` for a new session.
    pub(crate) seen: Option<u64>,
    /// The session has an attention of its own to report, so the command must not execute.
    pub(crate) has_attention: bool,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Outcome {
    /// The data is the Data-In. The session had no attentions up to number `seen`.
    Done {
        status: u8,
        sense: Vec<u8>,
        transfer: u32,
        seen: Option<u64>,
    },
    /// The command did not execute, because attentions come first.
    Attentions {
        new: Vec<(u64, Attention)>,
        seen: u64,
        descriptor_sense: bool,
    },
    /// It was aborted, and gets no response.
    Aborted,
    /// It may have executed, and must not be repeated.
    InDoubt,
}

pub(crate) fn message(head: &impl Serialize, data: Vec<u8>) -> Message {
    Message {
        head: postcard::to_vec(head).unwrap_or_default(),
        data,
    }
}

pub(crate) fn head<T: DeserializeOwned>(message: &Message) -> Option<T> {
    postcard::from_bytes(&message.head).ok()
}

/// The message for a response. `read` is the buffer of the command's last disk read.
pub(crate) fn done(response: &Response, read: &[u8], seen: Option<u64>) -> Message {
    let data = match &response.data {
        DataIn::None => &[],
        DataIn::Inline(bytes) => bytes.as_slice(),
        DataIn::Buffer { len } => read.get(..*len as usize).unwrap_or(read),
    };
    let sense = response
        .sense
        .as_ref()
        .map(scsi::Sense::to_bytes)
        .unwrap_or_default();
    let outcome = Outcome::Done {
        status: response.status as u8,
        sense,
        transfer: response.transfer,
        seen,
    };
    message(&outcome, data.to_vec())
}
