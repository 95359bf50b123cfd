//! Authorization of the answers that a node gives by itself. It asks the leader what the caller may
//! do: a node that is cut off may not know that it was deposed, or that a credential was revoked.

use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::access::{Grants, Need};
use tokio::time::Instant;

use crate::leader::gate;
use crate::observe::stages::Stopwatch;
use crate::request::admitted::{Admitted, Deadlines};
use crate::request::budget::MemoryReservation;
use crate::request::origin::{Authority, Origin, Reach};
use crate::router::Router;
use crate::router::logins::Login;

impl Router {
    /// Lets the leader decide whether the caller may do something on this node.
    pub(crate) async fn authorize(
        &self,
        need: Option<Need<'_>>,
        authority: Authority,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let grants = self.grants(authority, deadline).await?;
        gate::check(grants.as_ref(), need.as_ref())
    }

    /// Finds out whether a caller's credential counts, before the node takes much from it.
    ///
    /// # Errors
    /// The refusal of the request.
    pub(crate) async fn authenticate(&self, login: &Login) -> Result<(), Refusal> {
        self.authenticate_for(login, None).await
    }

    /// As [`Router::authenticate`], and the credential must also allow `need`.
    pub(crate) async fn authenticate_for(
        &self,
        login: &Login,
        need: Option<Need<'_>>,
    ) -> Result<(), Refusal> {
        login.check()?;
        let deadline = Instant::now() + self.request_timeout;
        let origin = login.origin();
        let allowed = self.authorize(need, origin.authority, deadline).await;
        allowed.inspect_err(|refusal| self.audit.denied(&origin, "log_in", refusal))
    }

    /// What the leader allows the caller. None means everything.
    pub(crate) async fn grants(
        &self,
        authority: Authority,
        deadline: Instant,
    ) -> Result<Option<Grants>, Refusal> {
        if let Authority::Full | Authority::Open = authority {
            return Ok(None);
        }
        let asked = Admitted {
            recipient: None,
            ask: Ask::Grants,
            extension: None,
            details: parking_lot::Mutex::default(),
            deadlines: Deadlines { wait: None, answer: deadline },
            origin: Origin { reach: Reach::Cluster, authority, from: None, span: None },
            stopwatch: Stopwatch::since(Instant::now()),
            owner: None,
            is_authorized: false,
            reservation: MemoryReservation::default(),
            has_run: false,
        };
        let reply = Box::pin(self.ask_leader(&asked)).await?;
        // Every other reply would be a defect of the leader.
        let Reply::Grants(grants) = reply else { return Err(Refusal::NoLeader) };
        Ok(grants)
    }
}
