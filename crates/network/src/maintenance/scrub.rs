//! Removes the bytes of erased records from this node's files, for an operator.
//!
//! That may take longer than a request. So a request only says how far to scrub, and waits for a
//! while. One task does the work.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tenure_api::Refusal;
use tenure_storage::{LogStore, Raft, StateStore};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::observe::outcomes::Outcomes;
use crate::request::origin::Origin;
use crate::router::Router;
use crate::router::catch_up::apply_through;

/// Pause before the snapshot or the purge is asked for again.
const AGAIN: Duration = Duration::from_millis(50);
/// Time for the snapshot and the purge of the log.
const PURGE: Duration = Duration::from_secs(120);

/// The parts of a node that a scrub works on.
#[derive(Debug)]
pub(crate) struct Scrubs {
    pub(crate) router: Arc<Router>,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) state: StateStore,
    pub(crate) outcomes: Arc<Outcomes>,
    /// How long a request waits for the scrub.
    pub(crate) wait: Duration,
    pub(crate) progress: watch::Sender<Progress>,
}

/// How far the files are to be scrubbed, and how far they are. A restart forgets both.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    wanted: Option<u64>,
    done: Option<u64>,
    /// Why the last scrub has failed, until a request is told.
    failed: Option<Refusal>,
}

/// Asks for a scrub of what was erased through the log index. Returns whether it is done.
pub(crate) async fn request(scrubs: &Scrubs, origin: &Origin, index: u64) -> Result<bool, Refusal> {
    apply_through(&scrubs.router, index).await?;
    let (mut failed, mut is_new) = (None, false);
    scrubs.progress.send_modify(|progress| {
        failed = progress.failed.take();
        is_new = failed.is_none() && Some(index) > progress.wanted;
        if is_new {
            progress.wanted = Some(index);
        }
    });
    if is_new {
        scrubs.router.audit.note(origin, "scrub", None, Ok(Some(index)));
    }
    failed.map_or(Ok(()), Err)?;
    let mut progress = scrubs.progress.subscribe();
    let ended = progress.wait_for(|it| it.done >= Some(index) || it.failed.is_some());
    let ended = timeout(scrubs.wait, ended).await;
    Ok(ended.is_ok_and(|progress| progress.is_ok_and(|progress| progress.done >= Some(index))))
}

/// Scrubs whenever that is asked for.
pub(crate) async fn run(scrubs: Arc<Scrubs>) {
    let mut progress = scrubs.progress.subscribe();
    loop {
        let wanted = progress.wait_for(|it| it.wanted > it.done).await.map(|it| it.wanted);
        let Ok(Some(index)) = wanted else { return };
        let scrubbed = scrub(&scrubs, index).await;
        scrubs.progress.send_modify(|progress| match scrubbed {
            Ok(()) => progress.done = Some(index),
            Err(refusal) => (progress.wanted, progress.failed) = (progress.done, Some(refusal)),
        });
    }
}

async fn scrub(scrubs: &Scrubs, index: u64) -> Result<(), Refusal> {
    // Raft purges only what its own snapshot covers, and a leader nothing that it is sending.
    let deadline = Instant::now() + PURGE;
    loop {
        let (snapshot, purged) = {
            let metrics = scrubs.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot.map(|id| id.index), metrics.purged.map(|id| id.index))
        };
        if purged >= Some(index) && scrubs.log.bounds().0 > index {
            break;
        }
        if Instant::now() > deadline {
            let why = format!("the log is not purged through {index}: a member may still need it");
            return Err(failed(&io::Error::new(io::ErrorKind::TimedOut, why)));
        }
        let asked = match snapshot >= Some(index) {
            true => scrubs.raft.trigger().purge_log(index).await,
            false => scrubs.raft.trigger().snapshot().await,
        };
        asked.map_err(|_| Refusal::ShuttingDown)?;
        sleep(AGAIN).await;
    }
    scrubs.outcomes.scrub(index);
    scrubs.state.scrub().await.map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull => Refusal::StorageFull,
        _ => failed(&error),
    })?;
    tracing::info!(index, "no file has the records that were erased through this log index");
    Ok(())
}

fn failed(error: &io::Error) -> Refusal {
    let request_id = uuid::Uuid::now_v7().to_string();
    tracing::error!(%error, request_id, "the scrub failed: files may still have erased records");
    Refusal::Internal { request_id }
}
