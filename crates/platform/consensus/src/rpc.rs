//! The wire forms of the engine's vote request and append result.
//!
//! The engine's own types have changed, and released hosts must still read these bytes during a rolling upgrade.

use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::engine::{LogId, Types, Vote};

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The leader of the previous term asked the candidate to take over.
    pub(crate) transfer: bool,
}

impl From<VoteRequest<Types>> for Ballot {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest {
            vote,
            last_log_id,
            leadership_transfer_from,
        } = request;
        Self {
            vote,
            last_log_id,
            transfer: leadership_transfer_from.is_some(),
        }
    }
}

impl Ballot {
    /// The request for the engine of a receiver whose vote is `own`.
    ///
    /// A term has one leader, so a transfer came from the receiver's leader if it is for the next term.
    pub(crate) fn request(self, own: Vote) -> VoteRequest<Types> {
        let is_next = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.transfer && is_next).then_some(own),
        }
    }
}

/// The answer to an append request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    All,
    UpTo(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl Appended {
    /// Encodes the result of a request whose last log ID is `last`.
    pub(crate) fn new(result: &AppendResult<Types>, last: Option<LogId>) -> Self {
        match *result {
            Ok(accepted) if accepted == last => Self::All,
            Ok(accepted) => Self::UpTo(accepted),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// The result of a request for the entries after `previous` up to `last`, or `None` if the answer is impossible.
    pub(crate) fn result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::All => Ok(last),
            Self::UpTo(accepted) if (previous..=last).contains(&accepted) => Ok(accepted),
            Self::UpTo(_) => return None,
            Self::Conflict => Err(AppendError::Conflict {
                log_id: previous?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::{
        AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, VoteResponse,
    };
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::VoterId;
    use crate::message::{Answer, Request};

    fn vote(term: u64) -> Vote {
        Vote::new_committed(term, VoterId(9))
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(vote(3).leader_id.to_committed(), index)
    }

    fn ballot(transfer: bool) -> Ballot {
        Ballot {
            vote: Vote::new(4, VoterId(7)),
            last_log_id: Some(log_id(5)),
            transfer,
        }
    }

    fn hex(value: &impl Serialize) -> String {
        let bytes = postcard::to_vec(value).unwrap();
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn messages_have_the_bytes_of_the_released_versions() {
        let (leader, last) = (vote(3), Some(log_id(5)));
        let request = AppendEntriesRequest {
            vote: leader,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: None,
        };
        let quorum = true;
        let transfer = TransferLeaderRequest::new(leader, VoterId(7), last);
        for (request, bytes) in [
            (
                Request::Append { request, quorum },
                "0003010901010305000001",
            ),
            (Request::PreVote(ballot(false)), "010401070001030500"),
            (Request::Vote(ballot(true)), "020401070001030501"),
            (Request::Transfer(transfer), "040301090107010305"),
        ] {
            assert_eq!(hex(&request), bytes);
        }
        let late = TransferLeaderError::LogNotFlushed {
            expected: last,
            actual: None,
        };
        let granted = VoteResponse::new(leader, last, true);
        for (answer, bytes) in [
            (Answer::Append(Appended::All), "0000"),
            (Answer::Append(Appended::UpTo(last)), "0001010305"),
            (Answer::Append(Appended::Conflict), "0002"),
            (Answer::Append(Appended::HigherVote(leader)), "000303010901"),
            (Answer::Vote(granted), "010301090101010305"),
            (Answer::Transfer(Ok(())), "0400"),
            (Answer::Transfer(Err(late)), "04010101030500"),
        ] {
            assert_eq!(hex(&answer), bytes);
        }
    }

    #[test]
    fn only_a_transfer_from_the_current_leader_overrides_its_lease() {
        let from = |transfer, term| {
            ballot(transfer)
                .request(vote(term))
                .leadership_transfer_from
        };
        assert_eq!(from(true, 3), Some(vote(3)));
        assert_eq!([from(false, 3), from(true, 2), from(true, 4)], [None; 3]);
    }

    #[test]
    fn an_impossible_answer_to_an_append_is_refused() {
        let last = Some(log_id(5));
        assert_eq!(Appended::Conflict.result(None, last), None);
        assert_eq!(Appended::UpTo(Some(log_id(6))).result(None, last), None);
        assert_eq!(Appended::All.result(None, last), Some(Ok(last)));
    }
}
