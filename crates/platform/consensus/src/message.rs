//! Messages between voters: two bytes of version, then header and content in postcard.
//!
//! Whatever comes in is bounded and checked before the engine sees it; it can fail, never panic.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};

use crate::engine::{Entry, SnapshotMeta, Types, Vote, bytes};
use crate::limits;
use crate::peers::Opening;
use crate::rpc::{Appended, Ballot};
use crate::{ClusterId, VoterId};

/// The version of the messages that this release speaks.
pub const VERSION: u16 = 1;

/// Who speaks, to whom, and how old its memory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) cluster: ClusterId,
    pub(crate) from: VoterId,
    pub(crate) to: VoterId,
    pub(crate) opening: Opening,
    pub(crate) changes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Append {
        request: AppendEntriesRequest<Types>,
        /// The leader has heard a quorum lately.
        quorum: bool,
    },
    PreVote(Ballot),
    Vote(Ballot),
    Snapshot(Part),
    Transfer(TransferLeaderRequest<Types>),
    /// A caller's command, on its way to the leader.
    Propose(#[serde(with = "bytes")] Vec<u8>),
    /// A caller's read on another voter asks up to where it must wait.
    Read,
    /// The receiver's store went back in time, or runs twice. Names the life that is meant: what an
    /// earlier one had sent may arrive late.
    Restored(Opening),
}

/// A piece of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) version: u32,
    pub(crate) length: u64,
    pub(crate) offset: u64,
    #[serde(with = "bytes")]
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(Appended),
    Vote(VoteResponse<Types>),
    /// More of the snapshot is wanted.
    More,
    Snapshot(Vote),
    Transfer(TransferLeaderResponse<Types>),
    Proposed(#[serde(with = "bytes")] Vec<u8>),
    /// Up to this index the reader's machine must have come.
    Read(u64),
    Refused(Refusal),
}

/// Why a voter did not serve a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    /// It serves too many already.
    #[error("the member is busy")]
    Busy,
    /// It belongs to another cluster.
    #[error("the member belongs to another cluster")]
    OtherCluster,
    /// The store that the message is for is gone; another one answers.
    #[error("the member's database was replaced (new voter ID {here}): remove the old member")]
    Replaced {
        /// Who answers.
        here: VoterId,
    },
    /// The sender's store has lost changes that it had acknowledged, or runs twice.
    #[error(
        "this host's cluster database was restored from a backup or is in use twice: run `sanctum cluster forget` \
     here, then add the host again"
    )]
    Restored,
    /// The message could not be read or made no sense.
    #[error("the member could not parse the message")]
    Unreadable,
    /// It has stopped.
    #[error("the member has stopped")]
    Stopped,
    /// It does not lead. What was asked has not been done and will not be.
    #[error("the member is not the leader")]
    NotLeader,
    /// It began and cannot say how it ended.
    #[error("the member does not know whether the request was applied")]
    Unknown,
}

/// Why bytes are no message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// Another release speaks.
    #[error(
        "the peer uses protocol version {found}, but this release uses version {VERSION}: upgrade the older host"
    )]
    Version {
        /// What it speaks.
        found: u16,
    },
    /// Not a message, or one past its bounds.
    #[error("malformed consensus message (invalid {what})")]
    Unreadable {
        /// What was wrong.
        what: &'static str,
    },
}

const fn unreadable(what: &'static str) -> MessageError {
    MessageError::Unreadable { what }
}

pub(crate) fn encode<T: Serialize>(header: &Header, content: &T) -> Result<Vec<u8>, MessageError> {
    let mut message = VERSION.to_be_bytes().to_vec();
    postcard::to_extend(&(header, content), &mut message).map_err(|_| unreadable("encoding"))?;
    if message.len() > limits::MESSAGE_BYTES_MAX {
        return Err(unreadable("length"));
    }
    Ok(message)
}

fn content(message: &[u8]) -> Result<&[u8], MessageError> {
    if message.len() > limits::MESSAGE_BYTES_MAX {
        return Err(unreadable("length"));
    }
    let (version, rest) = message.split_first_chunk().ok_or(unreadable("length"))?;
    match u16::from_be_bytes(*version) {
        VERSION => Ok(rest),
        found => Err(MessageError::Version { found }),
    }
}

pub(crate) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<(Header, T), MessageError> {
    postcard::from_bytes(content(message)?).map_err(|_| unreadable("encoding"))
}

/// Of which consensus a message is, and who says that it sent it, for a transport that knows better from a
/// certificate.
///
/// # Errors
/// When it is no message.
pub fn sender(message: &[u8]) -> Result<(ClusterId, VoterId), MessageError> {
    let taken = postcard::take_from_bytes::<Header>(content(message)?);
    let (header, _) = taken.map_err(|_| unreadable("encoding"))?;
    Ok((header.cluster, header.from))
}

/// The voter that a message is for, on a host that runs more than one.
#[must_use]
pub fn recipient(message: &[u8]) -> Option<VoterId> {
    let (header, _) = postcard::take_from_bytes::<Header>(content(message).ok()?).ok()?;
    Some(header.to)
}

/// Whether bytes are a message that a voter would look into, or an answer: for tests with senseless ones.
#[must_use]
pub fn is_sound(message: &[u8]) -> bool {
    let request = decode::<Request>(message);
    let sound = request.is_ok_and(|(header, request)| request.check(header.from).is_ok());
    sound || decode::<Answer>(message).is_ok()
}

/// Terms and places in the log past this are no honest voter's: the engine would run out of
/// numbers.
const NUMBER_MAX: u64 = 1 << 60;

impl Request {
    /// What the engine takes for granted, and that nobody speaks in another voter's name.
    pub(crate) fn check(&self, from: VoterId) -> Result<(), MessageError> {
        let (vote, last) = match self {
            Self::Append { request, .. } => (&request.vote, request.prev_log_id),
            Self::PreVote(request) | Self::Vote(request) => (&request.vote, request.last_log_id),
            Self::Snapshot(part) => (&part.vote, part.meta.last_log_id),
            Self::Transfer(request) => (request.from_leader(), request.last_log_id().copied()),
            Self::Propose(command) if command.len() > limits::COMMAND_BYTES_MAX => {
                return Err(unreadable("command length"));
            }
            Self::Propose(_) | Self::Read | Self::Restored(_) => return Ok(()),
        };
        let last = last.map_or(0, |last| last.index.max(last.committed_leader_id().term));
        if vote.leader_id.term.max(last) > NUMBER_MAX {
            return Err(unreadable("term or index"));
        }
        let candidate = matches!(self, Self::PreVote(_) | Self::Vote(_));
        if vote.leader_id.voted_for != from || vote.committed == candidate {
            return Err(unreadable("vote"));
        }
        match self {
            Self::Append { request, .. } => check_append(request),
            Self::Snapshot(part) => check_part(part),
            _ => Ok(()),
        }
    }
}

fn check_append(request: &AppendEntriesRequest<Types>) -> Result<(), MessageError> {
    let mut before = request.prev_log_id;
    for entry in &request.entries {
        let index = before.map_or(Some(0), |before| before.index.checked_add(1));
        if Some(entry.log_id.index) != index || Some(entry.log_id) <= before {
            return Err(unreadable("entry order"));
        }
        if entry.log_id.committed_leader_id().term > request.vote.leader_id.term {
            return Err(unreadable("entry term"));
        }
        check_entry(entry)?;
        before = Some(entry.log_id);
    }
    Ok(())
}

fn check_entry(entry: &Entry) -> Result<(), MessageError> {
    let EntryPayload::Membership(membership) = &entry.payload else {
        return Ok(());
    };
    let configs = membership.get_joint_config();
    let known = |id| membership.get_node(id).is_some();
    let sound = !configs.is_empty()
        && configs.len() <= 2
        && configs
            .iter()
            .all(|voters| !voters.is_empty() && voters.iter().all(known))
        && membership.nodes().count() <= limits::MEMBERS_MAX;
    sound.then_some(()).ok_or(unreadable("membership"))
}

fn check_part(part: &Part) -> Result<(), MessageError> {
    let length = u64::try_from(part.bytes.len()).unwrap_or(u64::MAX);
    let end = part.offset.checked_add(length);
    let most = u64::try_from(limits::SNAPSHOT_BYTES_MAX).unwrap_or(u64::MAX);
    let sound = part.length <= most
        && end.is_some_and(|end| end <= part.length)
        && (length > 0 || part.length == 0);
    sound.then_some(()).ok_or(unreadable("snapshot chunk"))
}
