//! The readable part of a record: everything except the attempt, because a caller that knows the
//! attempt counts as the holder.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_state_machine::{Fingerprint, Holder, Payload, Record, State, Token};

/// A record without its attempt. Times are milliseconds of cluster time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The token of its last acquisition.
    pub token: Token,
    /// The holder that acquired it.
    pub holder: Holder,
    /// The hash of the request, if the acquire had one.
    pub fingerprint: Option<Fingerprint>,
    /// The state of the record.
    pub state: ViewState,
}

/// The state of a record as a reader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewState {
    /// The action is running under a lease.
    InProgress {
        /// When the record was acquired.
        acquired_ms: u64,
        /// The deadline of the lease.
        lease_until_ms: u64,
        /// The deadline of the ttl.
        ttl_until_ms: u64,
    },
    /// The action has finished.
    Complete {
        /// When the record was completed.
        completed_ms: u64,
        /// The deadline until which the result is kept.
        expires_ms: u64,
        /// The result, if there is one. Listings never include it.
        payload: Option<Arc<Payload>>,
    },
}

/// A record in a listing, without its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The record's key.
    pub key: String,
    /// The record.
    pub view: View,
}

impl From<&Record> for View {
    fn from(record: &Record) -> Self {
        let state = match &record.state {
            State::InProgress { lease_until_ms, ttl_until_ms, .. } => ViewState::InProgress {
                acquired_ms: record.acquired_ms,
                lease_until_ms: *lease_until_ms,
                ttl_until_ms: *ttl_until_ms,
            },
            State::Complete { completed_ms, expires_ms, payload } => ViewState::Complete {
                completed_ms: *completed_ms,
                expires_ms: *expires_ms,
                payload: payload.clone(),
            },
        };
        Self {
            token: record.token,
            holder: record.holder.clone(),
            fingerprint: record.fingerprint.clone(),
            state,
        }
    }
}
