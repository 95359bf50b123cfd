//! Converts between the types of openraft and their wire format in [`super`].

use std::io;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tenure_storage::TypeConfig;
use tenure_storage::encoded::{Entry, LogId};

use super::{Append, Appended, Candidacy, StreamRefusal, Transfer, TransferRefusal, Voted};

impl From<AppendEntriesRequest<TypeConfig>> for Append {
    fn from(request: AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.prev_log_id.map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            leader_commit: request.leader_commit.map(Into::into),
        }
    }
}

impl TryFrom<Append> for AppendEntriesRequest<TypeConfig> {
    type Error = io::Error;

    fn try_from(append: Append) -> io::Result<Self> {
        let entries = append.entries.into_iter().map(Entry::into_log_entry);
        Ok(Self {
            vote: append.vote.try_into()?,
            prev_log_id: append.prev_log_id.map(Into::into),
            entries: entries.collect::<io::Result<_>>()?,
            leader_commit: append.leader_commit.map(Into::into),
        })
    }
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// An ordinary request: only the receiver knows which leader has authorized a transfer.
impl TryFrom<Candidacy> for VoteRequest<TypeConfig> {
    type Error = io::Error;

    fn try_from(candidacy: Candidacy) -> io::Result<Self> {
        let last_log_id = candidacy.last_log_id.map(Into::into);
        Ok(Self::new(candidacy.vote.try_into()?, last_log_id))
    }
}

impl From<TransferLeaderRequest<TypeConfig>> for Transfer {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from_leader: (*request.from_leader()).into(),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(Into::into),
        }
    }
}

impl TryFrom<Transfer> for TransferLeaderRequest<TypeConfig> {
    type Error = io::Error;

    fn try_from(transfer: Transfer) -> io::Result<Self> {
        let last_log_id = transfer.last_log_id.map(Into::into);
        Ok(Self::new(transfer.from_leader.try_into()?, transfer.to_node_id, last_log_id))
    }
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match streamed(result) {
            Ok(_) => Self::Success,
            Err(StreamRefusal::Conflict(_)) => Self::Conflict,
            Err(StreamRefusal::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// To the wire format. A function and not a `From`, because both types are aliases of `Result`.
pub(crate) fn streamed(result: AppendResult<TypeConfig>) -> Result<Option<LogId>, StreamRefusal> {
    result.map(|matched| matched.map(Into::into)).map_err(|refused| match refused {
        AppendError::Conflict { log_id, hint: _ } => StreamRefusal::Conflict(log_id.into()),
        AppendError::HigherVote(vote) => StreamRefusal::HigherVote(vote.into()),
    })
}

/// From the wire format.
pub(crate) fn stream_result(
    streamed: Result<Option<LogId>, StreamRefusal>,
) -> io::Result<AppendResult<TypeConfig>> {
    Ok(match streamed {
        Ok(matched) => Ok(matched.map(Into::into)),
        Err(StreamRefusal::Conflict(at)) => {
            Err(AppendError::Conflict { log_id: at.into(), hint: None })
        }
        Err(StreamRefusal::HigherVote(vote)) => Err(AppendError::HigherVote(vote.try_into()?)),
    })
}

impl From<VoteResponse<TypeConfig>> for Voted {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: response.vote.into(),
            vote_granted: response.vote_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

impl TryFrom<Voted> for VoteResponse<TypeConfig> {
    type Error = io::Error;

    fn try_from(voted: Voted) -> io::Result<Self> {
        let vote: tenure_storage::Vote = voted.vote.try_into()?;
        Ok(Self::new(vote, voted.last_log_id.map(Into::into), voted.vote_granted))
    }
}

pub(crate) fn transferred(
    response: TransferLeaderResponse<TypeConfig>,
) -> Result<(), TransferRefusal> {
    response.map_err(|refused| match refused {
        TransferLeaderError::VoteChanged { expected, actual } => {
            TransferRefusal::VoteChanged { expected: expected.into(), actual: actual.into() }
        }
        TransferLeaderError::LogNotFlushed { expected, actual } => {
            let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
            TransferRefusal::LogNotFlushed { expected, actual }
        }
    })
}

pub(crate) fn transfer_response(
    transferred: Result<(), TransferRefusal>,
) -> io::Result<TransferLeaderResponse<TypeConfig>> {
    let Err(refused) = transferred else { return Ok(Ok(())) };
    Ok(Err(match refused {
        TransferRefusal::VoteChanged { expected, actual } => TransferLeaderError::VoteChanged {
            expected: expected.try_into()?,
            actual: actual.try_into()?,
        },
        TransferRefusal::LogNotFlushed { expected, actual } => {
            let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
            TransferLeaderError::LogNotFlushed { expected, actual }
        }
    }))
}
