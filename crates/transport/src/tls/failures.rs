//! Logs why handshakes with other nodes fail.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::{CertificateError, Error};
use tokio::time::Instant;

/// Nodes dial several times a second. One line for each and its reason is logged in this time.
const QUIET: Duration = Duration::from_secs(60);
/// Most lines in that time. Anybody can make a handshake fail.
const LINES: usize = 32;

/// When a failure was last logged, by the address of the other side and the reason. A node that
/// restarts fails in one way first, which must not hide the lasting one.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<HashMap<(String, String), Instant>>);

impl Failures {
    /// Logs the error if it is one of TLS, and not of the connection below.
    pub(super) fn report(&self, peer: &str, error: &io::Error) {
        if let Some(reason) = reason(error).filter(|reason| self.is_due(peer, reason)) {
            tracing::warn!(peer, "the TLS handshake failed: {reason}");
        }
    }

    fn is_due(&self, peer: &str, reason: &str) -> bool {
        // The reason for an expired certificate has the present time.
        let failure = (peer.to_owned(), reason.replace(char::is_numeric, ""));
        let mut logged = self.0.lock();
        logged.retain(|_, at| at.elapsed() < QUIET);
        let is_due = logged.len() < LINES && !logged.contains_key(&failure);
        if is_due {
            logged.insert(failure, Instant::now());
        }
        is_due
    }
}

/// The other side has answered in plain text, or has hung up on the first message.
#[derive(Debug, thiserror::Error)]
#[error("it does not speak TLS: {0}")]
pub(super) struct NoTls(pub(super) io::Error);

#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors explain themselves")]
fn reason(error: &io::Error) -> Option<String> {
    let inner = error.get_ref()?;
    if let Some(plain) = inner.downcast_ref::<NoTls>() {
        return Some(plain.to_string());
    }
    Some(match inner.downcast_ref::<Error>()? {
        Error::InvalidCertificate(
            why @ (CertificateError::UnknownIssuer | CertificateError::BadSignature),
        ) => format!("no CA that this node trusts has signed its certificate ({why})"),
        Error::InvalidCertificate(CertificateError::Other(why)) => {
            format!("its certificate is refused: {}", why.0.to_string().escape_debug())
        }
        Error::InvalidCertificate(why) => format!("its certificate is refused: {why}"),
        Error::AlertReceived(alert) => format!("it refuses this node, with the alert {alert:?}"),
        other => other.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_logged_once_a_minute_and_a_crowd_only_in_part() {
        let failures = Failures::default();
        assert!(failures.is_due("a", "hung up") && !failures.is_due("a", "hung up"));
        assert!(
            failures.is_due("a", "expired 9 s ago") && !failures.is_due("a", "expired 10 s ago")
        );
        let crowd = (0..1000).filter(|peer| failures.is_due(&peer.to_string(), "hung up"));
        assert_eq!(crowd.count(), LINES - 2);
        tokio::time::advance(QUIET).await;
        assert!(failures.is_due("a", "hung up"));
    }
}
