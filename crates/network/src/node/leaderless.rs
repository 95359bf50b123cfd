//! Logs when the cluster has no leader any more, and when it has one again. Meanwhile this node asks
//! the others whether it was removed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::listeners::app::App;

/// Time between two checks.
const EVERY: Duration = Duration::from_millis(250);

/// Logs one line when this node has heard no leader for a few election timeouts, and one when it
/// hears one again. An ordinary change of leaders is faster, and logs nothing here.
pub(crate) async fn run(app: Arc<App>) {
    let mut heard = Instant::now();
    let mut asked = Instant::now();
    let mut leaderless_since = None;
    let identity = &app.members.dialler.identity;
    loop {
        sleep(EVERY).await;
        identity.look_for_removal();
        let last = app.leader_silence().and_then(|silence| Instant::now().checked_sub(silence));
        heard = last.map_or(heard, |last| last.max(heard));
        let is_leaderless = heard.elapsed() >= app.config.silent();
        if is_leaderless && asked.elapsed() >= app.config.silent() {
            asked = Instant::now();
            identity.request_recheck();
        }
        match leaderless_since {
            // A node with a slow disk accepts no appends in time, but still gets its leader's verdicts.
            None if is_leaderless && !app.board.hears_other_leader() => {
                leaderless_since = Some(heard);
                tracing::warn!("no leader: requests wait until a majority of the voters responds");
                if let Some(entry) = identity.lacking() {
                    tracing::warn!(
                        entry.index,
                        "this node lacks a committed entry: do not restart it before it has caught up. \
                         If no member with the entry runs, start one"
                    );
                }
            }
            Some(since) if !is_leaderless => {
                leaderless_since = None;
                let seconds = since.elapsed().as_secs();
                tracing::info!(seconds, "there is a leader again");
            }
            None | Some(_) => {}
        }
    }
}
