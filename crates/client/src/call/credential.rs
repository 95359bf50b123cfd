//! The credential of a client, which follows the changes of its file.
//!
//! A file can change before the cluster knows the new credential, as when a Kubernetes Secret is
//! updated first. So the previous credential stays as a fallback until the cluster refuses it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tenure_api::handshake::Secret;
use tenure_api::input;
use tenure_state_machine::Invalid;
use tenure_state_machine::access::Principal;
use tokio::time::Instant;
use tracing::{info, warn};

/// The file is read again when a request is sent this long after the last read.
const RECHECK: Duration = Duration::from_secs(1);
/// How long a refused credential is not tried again. A node slows failed logins down for up to 30 s.
const FALLBACK: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Credential {
    file: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    newest: Option<Secret>,
    previous: Option<Secret>,
    /// When the cluster last refused `newest`.
    refused_at: Option<Instant>,
    read_at: Instant,
    is_readable: bool,
}

impl State {
    fn in_use(&self) -> Option<&Secret> {
        let falls_back = self.refused_at.is_some_and(|at| at.elapsed() < FALLBACK);
        self.previous.as_ref().filter(|_| falls_back).or(self.newest.as_ref())
    }
}

/// Reads a credential file. Credentials have a fixed length, so a half-written file is an error.
pub(super) fn read(file: &Path) -> Result<Secret, Invalid> {
    let invalid = |why: &dyn std::fmt::Display| {
        Invalid::argument("credential_file", format!("{}: {why}", file.display()))
    };
    let bytes = std::fs::File::open(file).and_then(input::read).map_err(|error| invalid(&error))?;
    let text = input::text(&bytes).map_err(|error| invalid(&error))?;
    let text = input::trim(&text);
    Principal::from_text(text).map_err(|_| invalid(&"must hold one credential, tnr_ID_SECRET"))?;
    Ok(Secret(text.to_owned()))
}

impl Credential {
    /// A `file` that is a pipe is not read again.
    pub(super) fn new(first: Option<Secret>, file: Option<&Path>) -> Self {
        let file =
            file.filter(|file| file.is_file()).and_then(|file| std::path::absolute(file).ok());
        let read_at = Instant::now();
        let state =
            State { newest: first, previous: None, refused_at: None, read_at, is_readable: true };
        Self { file, state: Mutex::new(state) }
    }

    /// The credential for a new connection.
    pub(super) fn current(&self) -> Option<Secret> {
        self.state(RECHECK).in_use().cloned()
    }

    /// Whether a connection with this credential may take new requests.
    pub(super) fn is_current(&self, used: Option<&Secret>) -> bool {
        self.file.is_none() || self.state(RECHECK).in_use() == used
    }

    /// Notes that the cluster has refused a credential. Returns whether there is another to try.
    pub(super) fn refused(&self, used: Option<&Secret>) -> bool {
        let mut state = self.state(Duration::ZERO);
        if state.previous.as_ref() == used {
            state.previous = None;
        } else if state.newest.as_ref() == used {
            state.refused_at = Some(Instant::now());
        }
        state.in_use() != used
    }

    /// The state, after a read of the file if the last read is older than `age`.
    fn state(&self, age: Duration) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let Some(file) = self.file.as_ref().filter(|_| state.read_at.elapsed() >= age) else {
            return state;
        };
        state.read_at = Instant::now();
        let read = MutexGuard::unlocked(&mut state, || read(file));
        let was_readable = std::mem::replace(&mut state.is_readable, read.is_ok());
        match read {
            Ok(read) if state.newest.as_ref() != Some(&read) => {
                info!(file = %file.display(), "reloaded the credential file");
                state.previous = state.in_use().filter(|old| **old != read).cloned();
                (state.newest, state.refused_at) = (Some(read), None);
            }
            Err(error) if was_readable => warn!(%error, "keeping the previous credential"),
            Ok(_) | Err(_) => {}
        }
        state
    }
}
