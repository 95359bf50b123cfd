//! Frees the waiters and connections of a credential that was revoked.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::listeners::connection_limits::Port;
use crate::request::origin::Authority;
use crate::router::Router;

/// Pause between two checks. Many changes in a row then wake the waiters only a few times.
const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(router: Arc<Router>, ports: [Arc<Port>; 2]) {
    let mut known = router.state.access();
    loop {
        sleep(EVERY).await;
        let access = router.state.access();
        if Arc::ptr_eq(&access, &known) {
            continue;
        }
        known = access;
        for port in &ports {
            port.demote(|caller| router.gate.check(None, Authority::Client(Some(caller))).is_ok());
        }
        // Each waiter checks its credential when it wakes.
        router.waiters.wake_all();
    }
}
