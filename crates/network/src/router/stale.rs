//! Listings and stale reads: they read this node's own state, and say at which log index.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::extension::{Extension, is_unsupported};
use tenure_api::frame::{Ask, List, Phase, Records, Reply};
use tenure_api::{Listed, Refusal, View, ViewState};
use tenure_state_machine::access::{Grants, Need, ScopePattern, Verb};
use tenure_state_machine::{Name, Record, State, Via, visible};
use tenure_storage::{Applied, Page, StateStore};
use tokio::time::{Instant, timeout_at};

use crate::leader::read_at;
use crate::request::admitted::{Admitted, Deadlines};
use crate::request::operation::Operation;
use crate::request::origin::{Authority, Origin, Reach};
use crate::request::undecided::{Undecided, internal};
use crate::router::Router;

/// Most records that one page reads, whether they match or not. After that the page is returned
/// even if it is not full.
const LOOKED_AT: usize = 10_000;
/// Longest time that a listing waits for a current clock.
const REFRESH: Duration = Duration::from_secs(1);

async fn authorize(router: &Router, admitted: &Admitted) -> Result<(), Refusal> {
    let Admitted { ask, deadlines, origin, .. } = admitted;
    router
        .authorize(Operation::Plain(ask).rules().permission, origin.authority, deadlines.answer)
        .await
}

/// A copy of `deadlines`, with half of the time that is left for the answer.
fn halfway(deadlines: Deadlines) -> Deadlines {
    let left = deadlines.answer.saturating_duration_since(Instant::now());
    Deadlines { answer: deadlines.answer - left / 2, ..deadlines }
}

/// What a listing of this node's state says of itself. It is the leader's only if a majority confirms
/// in time that this node has not been deposed.
async fn via_own_state(router: &Router, deadlines: Deadlines) -> Via {
    let confirmed = router.leader.read_index(halfway(deadlines).answer);
    if router.serves() && confirmed.await.is_ok() { Via::Leader } else { Via::Local }
}

/// Lists records of all scopes. While nothing happens in a cluster, its clock stands still, and
/// no record gets older. Only the leader can move the clock. So it answers if there is one.
/// Without it, an open node lists what it has, and says so. Callers see only the scopes that they may
/// list.
pub(super) async fn all_scopes(
    router: &Router,
    admitted: &Admitted,
    records: &Records,
) -> Result<(Reply, Via), Refusal> {
    let Admitted { deadlines, origin, .. } = admitted;
    let soon = halfway(*deadlines);
    if router.serves() {
        router.leader.refresh_clock(soon.answer).await;
    } else if origin.reach == Reach::Cluster
        && let Some(leader) = router.other_leader()
    {
        match router.forward(&leader, admitted, soon).await {
            Ok(reply) => return Ok((reply, Via::Forwarded)),
            // The client asks again without the extension.
            Err(Undecided::Refused(why)) if is_unsupported(&why) => return Err(why),
            Err(_) => {}
        }
    }
    let via = via_own_state(router, *deadlines).await;
    let grants = router.grants(origin.authority, deadlines.answer).await?;
    let may_be_stale = match origin.reach {
        Reach::ThisNode => true,
        Reach::Cluster => !matches!(origin.authority, Authority::Client(_)),
        Reach::Forwarded => false,
    };
    if via != Via::Leader && !may_be_stale {
        return Err(Refusal::NoLeader);
    }
    let filter = Filter::of(admitted, records.state, records.older_than_ms);
    Ok((self::records(router, records, filter, grants).await?, via))
}

/// Reads one record.
pub(super) async fn get(
    router: &Router,
    admitted: &Admitted,
    name: &Name,
) -> Result<Reply, Refusal> {
    authorize(router, admitted).await?;
    let read = router.loader.fetch(name, admitted.deadlines.answer).await;
    let (record, applied) = read.map_err(Undecided::refusal)?;
    let view = visible(record, applied.clock_ms).map(|record| View::from(&*record));
    Ok(Reply::Record { view, at: read_at(applied) })
}

/// Brings this node's clock up to date, if there is a leader. In an idle cluster it stands still, and
/// a lease that is over would look whole.
pub(crate) async fn refresh_clock(router: &Router, origin: Origin, deadline: Instant) {
    let left = deadline.saturating_duration_since(Instant::now());
    let soon = Instant::now() + REFRESH.min(left / 2);
    if router.serves() {
        return router.leader.refresh_clock(soon).await;
    }
    let Some(leader) = router.other_leader().filter(|_| router.gate.clock_is_old()) else {
        return;
    };
    // The leader moves the clock for this, and says at which index.
    let first = Records { state: None, older_than_ms: 0, page_size: 1, after: None };
    let origin = Origin { authority: Authority::Full, ..origin };
    let listed = router.forwarder.forward(&leader, Ask::Records(first), &origin, soon).await;
    if let Ok(Reply::Records { at, .. }) = listed {
        let mut applied = router.state.watch_applied();
        let _ = timeout_at(soon, applied.wait_for(|applied| applied.index >= at.index)).await;
    }
}

/// Reads one page of the records in a scope.
pub(super) async fn list(
    router: &Router,
    admitted: &Admitted,
    list: &List,
) -> Result<(Reply, Via), Refusal> {
    authorize(router, admitted).await?;
    Box::pin(refresh_clock(router, admitted.origin, admitted.deadlines.answer)).await;
    let via = via_own_state(router, admitted.deadlines).await;
    let (list, filter) = (list.clone(), Filter::of(admitted, list.state, 0));
    let read = scan(router, move |state| {
        let stored = |key: &str| {
            let mut stored = Name::scope_prefix(&list.scope);
            stored.extend_from_slice(key.as_bytes());
            stored
        };
        let prefix = stored(&list.prefix);
        let after = list.after.as_deref().map(stored);
        let page = page(&prefix, after.as_deref(), list.page_size);
        let (records, next, applied) = read_page(state, page, filter)?;
        let listed = |(name, view): (Name, View)| Listed { key: name.key().to_owned(), view };
        let records = records.into_iter().map(listed).collect();
        let next = next.map(|name| name.key().to_owned());
        Ok(Reply::List { records, next, at: read_at(applied) })
    });
    Ok((read.await.map_err(|error| internal(&error))?, via))
}

/// Reads one page of the records in all scopes. With `grants`, shows nothing of the scopes that they
/// do not allow to list, and passes over them.
async fn records(
    router: &Router,
    records: &Records,
    filter: Filter,
    grants: Option<Grants>,
) -> Result<Reply, Refusal> {
    let Records { page_size, after, .. } = records.clone();
    let read = scan(router, move |state| {
        let is_hidden = |name: &Name| {
            let need = Need::Scope(name.scope(), Verb::List);
            grants.as_ref().is_some_and(|grants| !grants.allow(&need))
        };
        let mut after = after.map(|name| name.as_stored().to_vec());
        loop {
            let page = page(&[], after.as_deref(), page_size);
            let (mut records, mut next, applied) = read_page(state, page, filter)?;
            records.retain(|(name, _)| !is_hidden(name));
            if let Some(hidden) = next.take_if(|next| is_hidden(next)) {
                after = grants.as_ref().and_then(|grants| next_listed(grants, hidden.scope()));
                if after.is_some() && records.is_empty() {
                    continue;
                }
                next = after.and_then(|_| Some(records.last()?.0.clone()));
            }
            return Ok(Reply::Records { records, next, at: read_at(applied) });
        }
    });
    read.await.map_err(|error| internal(&error))
}

/// Reads a page on another thread, when there is memory for it.
async fn scan(
    router: &Router,
    read: impl FnOnce(&StateStore) -> io::Result<Reply> + Send + 'static,
) -> io::Result<Reply> {
    let permit = Arc::clone(&router.budget.listings).acquire_owned().await;
    // The thread keeps the permit, because it goes on when the caller has left.
    router
        .state
        .blocking(move |state| permit.map_err(io::Error::other).and_then(|_held| read(state)))
        .await
}

/// Where the next scope can begin that the grants allow to list. `scope` is one that they do not.
/// Names are stored in the order of their scopes' lengths, and then of their texts.
pub(super) fn next_listed(grants: &Grants, scope: &str) -> Option<Vec<u8>> {
    let here = Name::scope_prefix(scope);
    // No scope has a character that is smaller than this one.
    let first_of = |prefix: &str, length: usize| {
        let rest = "\0".repeat(length.saturating_sub(prefix.len()));
        Name::scope_prefix(&format!("{prefix}{rest}"))
    };
    let lists = grants.scopes.iter().filter(|grant| grant.verbs.contains(&Verb::List));
    let begins = lists.flat_map(|grant| {
        let (text, lengths) = match &grant.scope {
            ScopePattern::Exact(text) => (text, [text.len(); 2]),
            ScopePattern::Prefix(text) => (text, [scope.len(), scope.len() + 1]),
        };
        lengths.map(|length| first_of(text, length))
    });
    begins.filter(|begin| *begin > here).min()
}

fn page<'a>(prefix: &'a [u8], after: Option<&'a [u8]>, page_size: u32) -> Page<'a> {
    let limit = usize::try_from(page_size).unwrap_or(usize::MAX);
    Page { prefix, after, limit, looked_at: LOOKED_AT }
}

/// The records of a page without their payloads, and the name to continue after.
type Found = (Vec<(Name, View)>, Option<Name>, Applied);

/// Which of the visible records a listing wants.
#[derive(Debug, Clone, Copy)]
struct Filter {
    phase: Option<Phase>,
    /// The minimum time since the acquire.
    older_than_ms: u64,
    only_expired: bool,
}

impl Filter {
    fn of(admitted: &Admitted, phase: Option<Phase>, older_than_ms: u64) -> Self {
        let only_expired = admitted.extension == Some(Extension::IfExpired);
        Self { phase, older_than_ms, only_expired }
    }

    fn wants(self, record: &Record, now_ms: u64) -> bool {
        let has_expired = matches!(record.state, State::InProgress { lease_until_ms, .. } if lease_until_ms <= now_ms);
        visible(Some(record), now_ms).is_some()
            && self.phase.is_none_or(|wanted| Phase::of(record) == wanted)
            && now_ms.saturating_sub(record.acquired_ms) >= self.older_than_ms
            && (has_expired || !self.only_expired)
    }
}

/// Reads the wanted records of a page.
fn read_page(state: &StateStore, page: Page<'_>, filter: Filter) -> io::Result<Found> {
    let is_wanted = |record: &Record, applied: Applied| filter.wants(record, applied.clock_ms);
    let (records, next, applied) = match filter.phase {
        Some(Phase::InProgress) => state.list_in_progress(page, is_wanted)?,
        Some(Phase::Complete) | None => state.list(page, is_wanted)?,
    };
    let records = records.into_iter().map(|(name, record)| {
        let mut view = View::from(&record);
        if let ViewState::Complete { payload, .. } = &mut view.state {
            *payload = None;
        }
        (name, view)
    });
    Ok((records.collect(), next, applied))
}
