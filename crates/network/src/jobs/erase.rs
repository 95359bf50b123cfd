//! Erases records for an operator, a few at a time.
//!
//! The leader reads names from its state, and proposes entries that delete them. Apply decides what
//! becomes of each record, so the names may be out of date.
//!
//! - When an erase is complete, every record is gone that was COMPLETE when it began. No
//!   record is deleted that was acquired later. Nor is one that was IN_PROGRESS then, even if it is
//!   completed meanwhile, unless the request says so.
//! - One entry is on its way at a time, with a pause before the next. The pause grows with the
//!   time that the entry took, so the erase gives way when the cluster is busy.
//! - A request that has come some way never ends with an error. It says how far it has come,
//!   and the next one goes on from there, under any leader. If the outcome of an entry is unknown, its
//!   records may be missing in the counts.

use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::Member;
use tenure_api::erase::{EraseFrom, EraseRequest, EraseWhat, Erased};
use tenure_api::frame::{Ask, Consistency, Decided, Phase, Reply};
use tenure_api::handshake::{Hello, Role};
use tenure_state_machine::limits::ENTRY_NAMES;
use tenure_state_machine::{Answer, Command, Erase, EraseMany, Name, Record, State, time, visible};
use tenure_storage::Page;
use tokio::time::{Instant, sleep, timeout_at};

use crate::leader::gate::Gate;
use crate::leader::propose::Proposer;
use crate::leader::{LeaderService, read_at};
use crate::membership::changes::Members;
use crate::request::undecided::{Outcome, Undecided};

/// Records of one entry. Other commands wait while it is applied.
const PART: usize = ENTRY_NAMES / 2;
/// Records that one look at the state returns, and reads. Each look flushes the state, so they are
/// for several entries.
const FOUND: usize = 8 * PART;
const LOOKED_AT: usize = 10_000;
/// The pause after an entry, as a multiple of the time that the entry took.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// An entry that takes longer than a quarter of this waits mostly for the network or the disk.
const PAUSE_MAX: Duration = Duration::from_millis(25);
/// Longest wait for the members to apply the last entry. Those that run need a heartbeat.
const APPLIED: Duration = Duration::from_secs(1);
/// Pause before a member is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// When an erase began: the last token, and the cluster time. A later request is told only one of the
/// two, and takes its own beginning for the other.
#[derive(Clone, Copy)]
struct Beginning {
    token: u64,
    clock_ms: u64,
}

impl Beginning {
    /// The state of a record at this moment. None if it was acquired later.
    fn phase_of(self, record: &Record) -> Option<Phase> {
        let phase = match record.state {
            State::Complete { completed_ms, .. } if completed_ms <= self.clock_ms => {
                Phase::Complete
            }
            State::Complete { .. } | State::InProgress { .. } => Phase::InProgress,
        };
        (record.token.get() <= self.token && record.acquired_ms <= self.clock_ms).then_some(phase)
    }
}

/// How far a request has come.
struct Progress {
    began: Beginning,
    after: Option<String>,
    erased: Erased,
}

/// Erases until the request is complete, or two thirds of its time are over. Then asks the members
/// whether they have applied it.
pub(crate) async fn run(
    leader: &LeaderService,
    gate: &Gate,
    members: &Members,
    request: &EraseRequest,
    deadline: Instant,
) -> Outcome<Reply> {
    gate.check_deadline(request.not_after_ms)?;
    let eraser = Eraser { leader, gate, proposer: &members.proposer };
    // The entry for one record cannot say when the erase began.
    let began_earlier = request.from.is_some() && gate.state.version() >= EraseMany::SINCE;
    let done = match &request.what {
        EraseWhat::Record(name) if !began_earlier => {
            eraser.erase_one(request, name, deadline).await?
        }
        EraseWhat::Record(_) | EraseWhat::Keys { .. } => {
            eraser.erase_many(request, deadline).await?
        }
    };
    let mut erased = match done {
        Ok(erased) => erased,
        Err(too_late) => return Ok(Reply::Answer(too_late)),
    };
    if erased.next.is_none() {
        let scope = request.what.scope();
        erased.pending = pending(members, scope, erased.at.index, deadline).await;
    }
    Ok(Reply::Erased(erased))
}

/// What was erased. The error is the answer to a request that came too late.
type Done = Result<Erased, Decided>;

struct Eraser<'a> {
    leader: &'a LeaderService,
    gate: &'a Gate,
    proposer: &'a Proposer,
}

impl Eraser<'_> {
    async fn erase_one(
        &self,
        request: &EraseRequest,
        name: &Name,
        deadline: Instant,
    ) -> Outcome<Done> {
        let name = name.clone();
        let (in_progress, not_after_ms) = (request.in_progress, request.not_after_ms);
        let command = Command::Erase(Erase { name, in_progress, not_after_ms });
        self.gate.check_version(std::slice::from_ref(&command))?;
        let decided = self.proposer.propose(vec![command], deadline).await?;
        let decided = decided.into_iter().next().ok_or(Undecided::Unknown)?;
        let Answer::Erased { deleted, kept } = decided.answer else { return Ok(Err(decided)) };
        let (deleted, kept, at) = (deleted.into(), kept.into(), decided.at);
        Ok(Ok(Erased { deleted, kept, next: None, pending: Vec::new(), at }))
    }

    async fn erase_many(&self, request: &EraseRequest, deadline: Instant) -> Outcome<Done> {
        self.gate.check_needs(EraseMany::SINCE)?;
        // Whatever was acknowledged before the request is in the state that is read now.
        self.leader.read_index(deadline).await?;
        let at = read_at(self.gate.state.applied());
        if time::is_too_late(request.not_after_ms, at.now_ms) {
            return Ok(Err(Decided { answer: Answer::TooLate, at }));
        }
        let mut began = Beginning { token: self.gate.state.last_token(), clock_ms: at.now_ms };
        if let Some(from) = &request.from {
            match from.began_ms() {
                Some(began_ms) => began.clock_ms = began_ms.min(at.now_ms),
                None => began.token = from.through,
            }
        }
        let after = request.from.clone().map(|from| from.after).filter(|after| !after.is_empty());
        let erased = Erased { deleted: 0, kept: 0, next: None, pending: Vec::new(), at };
        let mut progress = Progress { began, after, erased };
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 3;
        let before = progress.after.clone();
        let ended = self.erase_until(request, &mut progress, until, deadline).await;
        let Progress { after, mut erased, .. } = progress;
        match ended {
            Ok(true) => Ok(Ok(erased)),
            // The caller goes on from what was erased so far.
            Ok(false) | Err(_) if after != before => {
                erased.next = after.map(|after| EraseFrom::timed(began.clock_ms, after));
                Ok(Ok(erased))
            }
            Ok(false) => Err(Undecided::timed_out()),
            Err(End::TooLate(decided)) => Ok(Err(decided)),
            Err(End::Undecided(why)) => Err(why),
        }
    }

    /// Returns whether the erase is complete.
    async fn erase_until(
        &self,
        request: &EraseRequest,
        progress: &mut Progress,
        until: Instant,
        deadline: Instant,
    ) -> Result<bool, End> {
        loop {
            let (found, next) = self.find_to_erase(&request.what, progress).await?;
            for part in found.chunks(PART) {
                if Instant::now() >= until {
                    return Ok(false);
                }
                self.erase_part(request, progress, part, deadline).await?;
            }
            let Some(next) = next else { return Ok(true) };
            progress.after = Some(next.key().to_owned());
        }
    }

    /// The next records that were there when the erase began, their states then, and where to look
    /// for more.
    async fn find_to_erase(
        &self,
        what: &EraseWhat,
        progress: &Progress,
    ) -> Outcome<(Vec<(Name, Phase)>, Option<Name>)> {
        // A key comes before all others that begin with it.
        let (prefix, only) = match what {
            EraseWhat::Record(name) => (name.key(), Some(name.clone())),
            EraseWhat::Keys { prefix, .. } => (prefix.as_str(), None),
        };
        let stored = |key: &str| {
            let mut stored = Name::scope_prefix(what.scope());
            stored.extend_from_slice(key.as_bytes());
            stored
        };
        let (prefix, after) = (stored(prefix), progress.after.as_deref().map(stored));
        let began = progress.began;
        let found = self.gate.state.blocking(move |state| {
            let page = Page {
                prefix: &prefix,
                after: after.as_deref(),
                limit: FOUND,
                looked_at: LOOKED_AT,
            };
            let (records, next, _) = state.list(page, |record, applied| {
                visible(Some(record), applied.clock_ms).is_some()
                    && began.phase_of(record).is_some()
            })?;
            let records = records
                .into_iter()
                .filter(|(name, _)| only.as_ref().is_none_or(|only| only == name))
                .filter_map(|(name, record)| Some((name, began.phase_of(&record)?)));
            Ok((records.collect(), next.filter(|_| only.is_none())))
        });
        Ok(found.await?)
    }

    /// Deletes some records with one entry.
    async fn erase_part(
        &self,
        request: &EraseRequest,
        progress: &mut Progress,
        part: &[(Name, Phase)],
        deadline: Instant,
    ) -> Result<(), End> {
        let is_kept = |phase: &Phase| *phase == Phase::InProgress && !request.in_progress;
        let names = part.iter().filter(|(_, phase)| !is_kept(phase)).map(|(name, _)| name.clone());
        let names: Vec<Name> = names.collect();
        let erased = &mut progress.erased;
        let left = part.len() - names.len();
        if !names.is_empty() {
            let (through, in_progress) = (progress.began.token, request.in_progress);
            let not_after_ms = request.not_after_ms;
            let command =
                Command::EraseMany(EraseMany { names, through, in_progress, not_after_ms });
            let proposed = Instant::now();
            let decided = self.proposer.propose(vec![command], deadline).await?;
            let decided = decided.into_iter().next().ok_or(Undecided::Unknown)?;
            let Answer::Erased { deleted, kept } = decided.answer else {
                return Err(End::TooLate(decided));
            };
            erased.deleted += u64::from(deleted);
            erased.kept += u64::from(kept);
            erased.at = decided.at;
            sleep((proposed.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
        erased.kept += u64::try_from(left).unwrap_or(u64::MAX);
        progress.after = part.last().map(|(name, _)| name.key().to_owned());
        Ok(())
    }
}

/// Why an erase is not complete.
enum End {
    TooLate(Decided),
    Undecided(Undecided),
}

impl From<Undecided> for End {
    fn from(why: Undecided) -> Self {
        Self::Undecided(why)
    }
}

/// The other members that have not applied the log up to `index`, as far as they say.
async fn pending(members: &Members, scope: &str, index: u64, deadline: Instant) -> Vec<u64> {
    let until = deadline.min(Instant::now() + APPLIED);
    let status = members.status();
    let others = status.members.iter().filter(|member| member.id != status.id);
    let asked = others.map(async |member| {
        let applied = wait_until_applied(members, member, scope, index);
        let has_applied = timeout_at(until, applied).await.unwrap_or(false);
        (!has_applied).then_some(member.id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Returns whether a member has applied the log up to `index`. False if it does not answer.
async fn wait_until_applied(members: &Members, member: &Member, scope: &str, index: u64) -> bool {
    let dialler = &members.dialler;
    let hello = Hello::new(Some(dialler.identity.cluster_id.clone()), Role::Client);
    let dialled = dialler.net.connect(&member.rpc, Some(member.id), &hello, dialler.timeout).await;
    let Ok(connection) = dialled else { return false };
    // No record has this name. Any answer of the member's own state says how far it has come.
    let Ok(name) = Name::new(scope, &uuid::Uuid::now_v7().to_string()) else { return false };
    loop {
        let ask = Ask::Get { name: name.clone(), consistency: Consistency::Stale };
        let answered = connection.call(ask, APPLIED, true).await.map(|frame| frame.reply);
        match answered {
            Ok(Ok(Reply::Record { at, .. })) if at.index >= index => return true,
            Ok(Ok(_)) => sleep(ASK_AGAIN).await,
            Ok(Err(_)) | Err(_) => return false,
        }
    }
}
