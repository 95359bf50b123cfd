//! Backups of the whole state, streamed to an operator.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{BoxStream, unfold};
use openraft::RaftSnapshotBuilder as _;
use parking_lot::Mutex;
use tenure_api::{Cause, Refusal};
use tenure_storage::{LogStore, StateStore};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::raft::identity::Identity;
use crate::request::undecided::internal;
use crate::router::Router;
use crate::router::catch_up::{apply_through, catch_up};
use crate::time::calendar::Calendar;

/// Parts of about 1 MiB that wait for a slow reader.
const PARTS: usize = 2;
/// A backup ends if its reader takes no part for this long. Until then it keeps its snapshot on
/// disk. On Linux, TCP gives up sooner: after 10 s in which the reader takes no byte.
const STALLED: Duration = Duration::from_secs(60);
/// Added to the nice value of a backup's thread. On a busy core it then gets about a tenth of the time.
const NICE: i32 = 10;
/// The pause after a part on a busy node, as a multiple of the time that the part took.
const PAUSE_FACTOR: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Writes backups of this node's state, one at a time.
#[derive(Debug)]
pub(crate) struct Backups {
    router: Arc<Router>,
    state: StateStore,
    log: LogStore,
    identity: Arc<Identity>,
    /// Locked while a backup is written.
    writing: Arc<tokio::sync::Mutex<()>>,
    newest: Arc<Newest>,
}

/// The clock in the newest backup. It is kept in memory, because the log stores it asynchronously.
#[derive(Debug)]
struct Newest {
    clock_ms: Mutex<Option<u64>>,
    calendar: Arc<Calendar>,
}

impl Newest {
    fn raise(&self, log: &LogStore, clock_ms: u64) -> io::Result<()> {
        let mut newest = self.clock_ms.lock();
        if Some(clock_ms) > *newest {
            // It must date this clock after any outage.
            self.calendar.store();
            log.set_backed_up_ms(clock_ms)?;
            *newest = Some(clock_ms);
        }
        Ok(())
    }
}

/// The parts of a backup. If the last one is an error, the backup is incomplete.
type Parts = mpsc::Receiver<io::Result<Bytes>>;

impl Backups {
    pub(crate) fn new(
        router: &Arc<Router>,
        log: &LogStore,
        identity: &Arc<Identity>,
        calendar: &Arc<Calendar>,
    ) -> Self {
        let state = router.state.clone();
        let log = log.clone();
        let (router, identity) = (Arc::clone(router), Arc::clone(identity));
        // A read error stops the node by itself.
        let clock_ms = Mutex::new(log.backed_up_ms().ok().flatten());
        let newest = Arc::new(Newest { clock_ms, calendar: Arc::clone(calendar) });
        Self { router, state, log, identity, writing: Arc::default(), newest }
    }

    /// Starts a backup with everything that was acknowledged before the call. A stale one needs no
    /// majority, and has what this node knows to be committed. Apply goes on meanwhile. It ends when
    /// the stream is dropped, or not read for [`STALLED`]. With `awaits_confirmation`, it counts for the
    /// age only after [`Backups::confirm`]. Also returns the clock for that call.
    pub(crate) async fn write(
        &self,
        is_stale: bool,
        awaits_confirmation: bool,
    ) -> Result<(BoxStream<'static, io::Result<Bytes>>, u64), Refusal> {
        let Ok(writing) = Arc::clone(&self.writing).try_lock_owned() else {
            return Err(Cause::BackupRunning.into());
        };
        if is_stale {
            apply_through(&self.router, self.log.committed_index().unwrap_or(0)).await?;
        } else {
            self.router.check_readable()?;
            catch_up(&self.router).await?;
        }
        if self.state.applied().index == 0 {
            // A restore of it would begin an empty cluster.
            let reason = "this node has no data to back up: ask a node that has kept its disk";
            return Err(Refusal::InvalidArgument { field: None, reason: reason.to_owned() });
        }
        self.newest.calendar.store();
        let begun_ms = self.state.applied().clock_ms;
        let built = self.state.clone().build_snapshot().await;
        let snapshot = built.map_err(|error| internal(&error))?.snapshot;
        let (sender, parts) = mpsc::channel(PARTS);
        let (state, log, identity) =
            (self.state.clone(), self.log.clone(), Arc::clone(&self.identity));
        let newest = Arc::clone(&self.newest);
        tokio::spawn(async move {
            let to = sender.clone();
            let written = state.blocking(move |state| {
                let _writing = writing;
                let runtime = Handle::current();
                let cluster = (identity.cluster_id.as_str(), identity.node_id);
                let mut send = paced_sink(state, &to, &runtime);
                let clock_ms =
                    at_low_priority(|| state.save_backup(&snapshot, cluster, is_stale, &mut send))?;
                // The alert on the age must not end for a backup that may lack anything.
                if is_stale || awaits_confirmation { Ok(()) } else { newest.raise(&log, clock_ms) }
            });
            if let Err(error) = written.await {
                tracing::warn!(%error, "a backup was not finished");
                let _gone = sender.send(Err(error)).await;
            }
        });
        let next = |mut parts: Parts| async move { Some((parts.recv().await?, parts)) };
        Ok((unfold(parts, next).boxed(), begun_ms))
    }

    /// Notes that the backup of this clock is stored. A later one keeps counting.
    pub(crate) fn confirm(&self, clock_ms: u64) -> Result<(), Refusal> {
        if clock_ms > self.state.applied().clock_ms {
            let reason = "is later than any backup of this node".to_owned();
            return Err(Refusal::InvalidArgument { field: Some("clock_ms".to_owned()), reason });
        }
        self.newest.raise(&self.log, clock_ms).map_err(|error| internal(&error))
    }

    /// The age of the data in the last backup that this node has written, in seconds of real time.
    /// Infinite if it has written none.
    pub(crate) fn age_seconds(&self) -> f64 {
        let Some(backed_up_ms) = *self.newest.clock_ms.lock() else { return f64::INFINITY };
        Duration::from_millis(self.newest.calendar.least_age_ms(backed_up_ms)).as_secs_f64()
    }
}

/// Sends each part to the reader, after a [`pause`]. Blocks.
fn paced_sink(
    state: &StateStore,
    to: &mpsc::Sender<io::Result<Bytes>>,
    runtime: &Handle,
) -> impl FnMut(Vec<u8>) -> io::Result<()> {
    let (mut since, mut index) = (Instant::now(), state.applied().index);
    move |part| {
        let entries = state.applied().index.saturating_sub(index);
        thread::sleep(pause(since.elapsed(), entries));
        let sent = runtime.block_on(to.send_timeout(Ok(part.into()), STALLED));
        (since, index) = (Instant::now(), state.applied().index);
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// The pause after a part that `took` this long, while the node applied so many `entries`. A low
/// priority alone does not protect requests: the backup also competes for the disk, and for the CPU
/// quota of a virtual machine or a container. An idle node does not pause.
fn pause(took: Duration, entries: u64) -> Duration {
    if entries == 0 { Duration::ZERO } else { (took * PAUSE_FACTOR).min(PAUSE_MAX) }
}

/// Runs `work` on a thread that gives way to requests, and waits for it. The thread is a new one,
/// because only root could raise the priority again.
fn at_low_priority<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let running =
            thread::Builder::new().name("backup".to_owned()).spawn_scoped(scope, || {
                // Only on Linux each thread has its own value. Elsewhere this would slow the node.
                if cfg!(target_os = "linux")
                    && let Err(error) = rustix::process::nice(NICE)
                {
                    tracing::debug!(%error, "cannot lower the priority of the backup");
                }
                work()
            })?;
        running.join().map_err(|_| io::Error::other("the thread of the backup panicked"))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_node_pauses_and_not_for_long() {
        let ms = Duration::from_millis;
        assert_eq!(pause(ms(20), 0), ms(0));
        assert_eq!(pause(ms(20), 1), ms(40));
        assert_eq!(pause(STALLED, 1), PAUSE_MAX);
    }

    #[test]
    fn only_the_thread_of_the_backup_gets_a_lower_priority() {
        let nice = || Ok(rustix::process::getpriority_process(None)?);
        let before = nice().unwrap();
        assert_eq!(at_low_priority(nice).unwrap(), (before + NICE).min(19));
        assert_eq!(nice().unwrap(), before);
    }
}
