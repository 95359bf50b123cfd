//! A new admin credential for an operator who has lost all others.
//!
//! - This needs no credential, so it must not be reachable over the network: the process
//!   offers it to users of its own machine who could read the node's key anyway. Only the leader
//!   does it. A node cannot ask another one to do something that no client has asked for.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::access::{AccessChange, CredentialId, CredentialText, Grants, Principal};
use tenure_state_machine::{Answer, Command};

use crate::request::origin::{Authority, Origin, Reach};
use crate::router::Router;

/// What the credentials are for, as a listing shows it.
const NAME: &str = "made on the machine of a node";
/// Time for the answer.
const LIMIT: Duration = Duration::from_secs(10);

/// Creates admin credentials without being asked for one.
#[derive(Debug, Clone)]
pub struct LostAdmin(pub(crate) Arc<Router>);

impl LostAdmin {
    /// Creates an admin credential that never expires. When this returns, it is durable.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] names the node that can do it.
    pub fn create(&self) -> BoxFuture<'_, Result<CredentialText, Refusal>> {
        async {
            let id = CredentialId::draw(rand::random());
            // The generator of `rand::random` is cryptographically secure.
            let (principal, text) = Principal::draw(id, &rand::random());
            let admin = AccessChange::create(principal, NAME, Grants::of_role("admin")?, None)?;
            let ask = Ask::Command { command: Command::Access(admin), wait_ms: 0 };
            let origin = Origin {
                reach: Reach::ThisNode,
                authority: Authority::Full,
                from: None,
                span: None,
            };
            let reply = self.0.ask(ask, LIMIT, origin).await?.reply;
            if let Reply::Answer(decided) = reply
                && matches!(decided.answer, Answer::Access(Ok(_)))
            {
                return Ok(text);
            }
            // The id is new, so this means that there are too many credentials.
            let reason = "the cluster has too many credentials: revoke one".to_owned();
            Err(Refusal::Overloaded { reason, retry_after_ms: 0 })
        }
        .boxed()
    }
}
