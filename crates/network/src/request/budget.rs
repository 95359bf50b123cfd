//! The memory budget of a node: how much memory all requests on both ports may take together.
//!
//! [`Config::memory`](crate::Config::memory) is divided into three pools: for requests that are
//! *arriving*, for complete *requests*, and for the payloads of *answers*.
//!
//! - Anything that can be large has a reservation in a pool before it is in memory. It keeps
//!   the reservation until it is written or dropped. The reservation of a request also covers a
//!   small answer.
//! - Only data that is not yet in memory waits for a reservation: a body that is still in
//!   the client's socket, or a payload that is still in its record. Other data is refused as
//!   overload if the pool is empty.
//! - Before a request is proposed or forwarded, it reserves memory for the payloads in its
//!   answer, as far as this node can predict them. If the answer is larger, it is dropped, and the
//!   request is repeated when there is enough memory. In a batch, the other commands have already
//!   run. There only the payload is refused.
//! - Heartbeats, completes and releases are the last to be refused. A part of the request
//!   pools is reserved for them.
//! - No reservation is larger than its pool. Data that would need more reserves the whole
//!   pool.
//! - An arriving request reserves memory as it arrives, at most twice what has arrived. So a
//!   client cannot block others by announcing a large request. If the pool is empty, one request
//!   that has begun to arrive goes on without a reservation. Otherwise requests that have half
//!   arrived could wait for each other for ever.
//!
//! Each pool has [`Shares`], so one credential cannot take it from the others.

use std::sync::Arc;

use tenure_api::Refusal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::request::shares::{Owner, Share, Shares};

use super::turns::Turns;

/// Bytes for each permit of a pool's semaphore.
pub(crate) const UNIT: usize = 1024;
/// Most large answers that are encoded at the same time. It leaves the other cores to Raft.
const ENCODERS: usize = 2;
/// One listing may read the store for each this many bytes of the budget. It holds about 8 MiB meanwhile.
const BYTES_PER_LISTING: usize = 32 * 1024 * 1024;
/// One part in this many of a request pool is reserved for holders.
const HOLDERS_SHARE: usize = 8;
/// The `retry_after_ms` of a refusal for overload.
const RETRY_MS: u64 = 500;

/// The memory pools of a node.
#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) arriving: Arriving,
    pub(crate) requests: RequestPool,
    pub(crate) answers: Pool,
    /// Permits to encode large answers.
    pub(crate) encoders: Semaphore,
    pub(crate) decoders: Turns,
    /// Permits to read a page of a listing. The store reads the results, although the page omits them.
    pub(crate) listings: Arc<Semaphore>,
}

impl Budget {
    /// Divides this many bytes into pools.
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            arriving: Arriving::new(bytes / 4),
            requests: RequestPool::new(bytes / 2),
            answers: Pool::new(bytes / 4),
            encoders: Semaphore::new(ENCODERS),
            decoders: Turns::new(),
            listings: Arc::new(Semaphore::new((bytes / BYTES_PER_LISTING).max(2))),
        }
    }
}

/// Which requests are refused last when memory or queues are full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// A request of a holder, which runs an action under a lease: a heartbeat, or an end of the lease.
    Holder,
    /// Any other request.
    Other,
}

impl Priority {
    fn is_holders(self) -> bool {
        self == Self::Holder
    }
}

/// Reserved memory. Dropping it returns the memory to its pool.
#[derive(Debug, Default)]
pub(crate) struct MemoryReservation {
    permit: Option<OwnedSemaphorePermit>,
    share: Option<Share>,
}

/// The reservation of a request, and that of the payloads in its answer.
pub(crate) type Reservations = [MemoryReservation; 2];

/// Memory that can be reserved.
#[derive(Debug)]
pub(crate) struct Pool {
    left: Arc<Semaphore>,
    units: u32,
    shares: Shares,
}

impl Pool {
    fn new(bytes: usize) -> Self {
        let units = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX).max(1);
        let all = units as usize;
        Self { left: Arc::new(Semaphore::new(all)), units, shares: Shares::new(all) }
    }

    /// The permits for this many bytes. Less than one unit needs none: the reservation of the
    /// request covers it.
    fn units(&self, bytes: usize) -> u32 {
        // A request that is larger than the pool takes all of it.
        u32::try_from(bytes / UNIT).unwrap_or(u32::MAX).min(self.units)
    }

    fn charged(&self, permit: OwnedSemaphorePermit, owner: Owner) -> MemoryReservation {
        let share = self.shares.charge(owner, permit.num_permits());
        MemoryReservation { permit: Some(permit), share }
    }

    /// Reserves memory for this many bytes. None if the pool has too little.
    pub(crate) fn try_take(&self, bytes: usize, owner: Owner) -> Option<MemoryReservation> {
        let units = self.units(bytes);
        if units == 0 {
            return Some(MemoryReservation::default());
        }
        if let Ok(permit) = Arc::clone(&self.left).try_acquire_many_owned(units) {
            return Some(self.charged(permit, owner));
        }
        let share = self.shares.borrow(owner, units as usize)?;
        Some(MemoryReservation { permit: None, share: Some(share) })
    }

    /// Waits for memory until `deadline`, in order of arrival.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if there was not enough memory until then.
    pub(crate) async fn take(
        &self,
        bytes: usize,
        owner: Owner,
        deadline: Instant,
    ) -> Result<MemoryReservation, Refusal> {
        if let Some(reservation) = self.try_take(bytes, owner) {
            return Ok(reservation);
        }
        let taken = Arc::clone(&self.left).acquire_many_owned(self.units(bytes));
        match timeout_at(deadline, taken).await {
            Ok(Ok(permit)) => Ok(self.charged(permit, owner)),
            Ok(Err(_)) | Err(_) => Err(full()),
        }
    }

    /// Changes the size of a reservation to this many bytes. Returns false if the pool has too
    /// little for that.
    pub(crate) fn fit(
        &self,
        reservation: &mut MemoryReservation,
        bytes: usize,
        owner: Owner,
    ) -> bool {
        let wanted = self.units(bytes) as usize;
        let MemoryReservation { permit, share } = reservation;
        let borrowed = share.as_ref().map_or(0, Share::borrowed);
        let has = permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) + borrowed;
        if let Some(spare) = has.checked_sub(wanted) {
            drop(permit.as_mut().and_then(|permit| permit.split(spare.saturating_sub(borrowed))));
            share.iter_mut().for_each(|share| share.give_back(spare));
            return true;
        }
        let Some(more) = self.try_take((wanted - has) * UNIT, owner) else { return false };
        merge(permit, more.permit, OwnedSemaphorePermit::merge);
        merge(share, more.share, Share::merge);
        true
    }
}

fn merge<T>(into: &mut Option<T>, more: Option<T>, add: impl FnOnce(&mut T, T)) {
    match (into.as_mut(), more) {
        (Some(into), Some(more)) => add(into, more),
        (None, more) => *into = more,
        (Some(_), None) => {}
    }
}

/// A pool with a part that is reserved for holders.
#[derive(Debug)]
pub(crate) struct RequestPool {
    all: Pool,
    holders: Pool,
}

impl RequestPool {
    fn new(bytes: usize) -> Self {
        let holders = bytes / HOLDERS_SHARE;
        Self { all: Pool::new(bytes - holders), holders: Pool::new(holders) }
    }

    /// Reserves memory for a request of this many bytes and for a small answer.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if there is not enough memory.
    pub(crate) fn try_take(
        &self,
        bytes: usize,
        priority: Priority,
        owner: Owner,
    ) -> Result<MemoryReservation, Refusal> {
        let bytes = bytes + UNIT;
        let kept = || priority.is_holders().then(|| self.holders.try_take(bytes, owner)).flatten();
        self.all.try_take(bytes, owner).or_else(kept).ok_or_else(full)
    }

    /// Waits for memory until `deadline`.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if there was not enough memory until then.
    pub(crate) async fn take(
        &self,
        bytes: usize,
        priority: Priority,
        owner: Owner,
        deadline: Instant,
    ) -> Result<MemoryReservation, Refusal> {
        tokio::select! {
            biased;
            reservation = self.all.take(bytes, owner, deadline) => reservation,
            reservation = self.holders.take(bytes, owner, deadline), if priority.is_holders() => {
                reservation
            }
        }
    }
}

/// The pool for requests that are arriving.
#[derive(Debug)]
pub(crate) struct Arriving {
    pool: RequestPool,
    /// The permit for the one request that may go on without a reservation.
    last: Arc<Semaphore>,
}

/// The memory that an arriving request has reserved so far. Dropping it returns all of it.
#[derive(Debug, Default)]
pub(crate) struct GrowingReservation {
    reservations: Vec<MemoryReservation>,
    bytes: usize,
    last: Option<OwnedSemaphorePermit>,
}

impl Arriving {
    fn new(bytes: usize) -> Self {
        Self { pool: RequestPool::new(bytes), last: Arc::new(Semaphore::new(1)) }
    }

    /// Reserves more memory if it is needed. `received` bytes of the request have arrived, out of
    /// `size`.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if there is not enough memory.
    pub(crate) fn try_grow(
        &self,
        growing: &mut GrowingReservation,
        received: usize,
        size: usize,
        priority: Priority,
        owner: Owner,
    ) -> Result<(), Refusal> {
        let Some(more) = growing.lacks(received, size) else { return Ok(()) };
        match self.pool.try_take(more, priority, owner) {
            Ok(reservation) => growing.add(reservation, more),
            Err(refusal) => {
                let last = || Arc::clone(&self.last).try_acquire_owned().ok();
                growing.last = growing.has_begun().then(last).flatten();
                return growing.last.is_some().then_some(()).ok_or(refusal);
            }
        }
        Ok(())
    }

    /// Like [`Arriving::try_grow`], but waits for memory until `deadline`.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if there was not enough memory until then.
    pub(crate) async fn grow(
        &self,
        growing: &mut GrowingReservation,
        received: usize,
        size: usize,
        priority: Priority,
        owner: Owner,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let Some(more) = growing.lacks(received, size) else { return Ok(()) };
        let last = Arc::clone(&self.last);
        tokio::select! {
            biased;
            reservation = self.pool.take(more, priority, owner, deadline) => {
                growing.add(reservation?, more);
            }
            last = last.acquire_owned(), if growing.has_begun() => growing.last = last.ok(),
        }
        Ok(())
    }
}

impl GrowingReservation {
    /// The bytes to reserve when `received` out of `size` have arrived. None if there are enough.
    fn lacks(&self, received: usize, size: usize) -> Option<usize> {
        let is_enough = self.last.is_some() || received <= self.bytes;
        (!is_enough).then(|| (2 * received).min(size.max(received)) - self.bytes)
    }

    fn has_begun(&self) -> bool {
        !self.reservations.is_empty()
    }

    fn add(&mut self, reservation: MemoryReservation, bytes: usize) {
        self.reservations.push(reservation);
        self.bytes += bytes;
    }
}

fn full() -> Refusal {
    overloaded("all memory for requests is in use")
}

/// A refusal because the node has too much to do. `reason` says of what.
pub(crate) fn overloaded(reason: &str) -> Refusal {
    Refusal::Overloaded { reason: reason.to_owned(), retry_after_ms: RETRY_MS }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tenure_state_machine::access::CredentialId;

    use super::*;

    #[test]
    fn holders_are_the_last_to_be_refused() {
        let pool = RequestPool::new(64 * UNIT);
        let others: Vec<MemoryReservation> =
            std::iter::from_fn(|| pool.try_take(0, Priority::Other, None).ok()).take(100).collect();
        assert_eq!(others.len(), 56);
        let holders: Vec<MemoryReservation> =
            std::iter::from_fn(|| pool.try_take(0, Priority::Holder, None).ok())
                .take(100)
                .collect();
        assert_eq!(holders.len(), 8);
        drop(others);
        assert!(pool.try_take(0, Priority::Other, None).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn half_received_requests_do_not_deadlock_and_announced_bytes_take_no_memory() {
        let arriving = Arriving::new(64 * UNIT);
        let soon = || Instant::now() + Duration::from_secs(1);
        let size = 64 * UNIT;
        let mut all = [(); 5].map(|()| GrowingReservation::default());
        for growing in &mut all {
            arriving.grow(growing, 5 * UNIT, size, Priority::Other, None, soon()).await.unwrap();
        }
        let mut late = GrowingReservation::default();
        assert!(arriving.try_grow(&mut late, 5 * UNIT, size, Priority::Other, None).is_err());
        let [first, second, ..] = &mut all;
        arriving.grow(first, size, size, Priority::Other, None, soon()).await.unwrap();
        let waits = arriving.grow(second, size / 2, size, Priority::Other, None, soon()).await;
        assert!(matches!(waits, Err(Refusal::Overloaded { .. })));
        assert!(arriving.try_grow(second, size / 2, size, Priority::Other, None).is_err());
        *first = GrowingReservation::default();
        arriving.try_grow(second, size / 2, size, Priority::Other, None).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_of_any_size_gets_memory_and_returns_what_it_does_not_need() {
        let pool = Pool::new(8 * UNIT);
        let soon = || Instant::now() + Duration::from_secs(1);
        let mut all = pool.take(100 * UNIT, None, soon()).await.unwrap();
        assert!(pool.try_take(UNIT, None).is_none());
        assert!(
            pool.try_take(UNIT - 1, None).is_some(),
            "the reservation of its request covers it"
        );
        assert!(matches!(pool.take(UNIT, None, soon()).await, Err(Refusal::Overloaded { .. })));
        assert!(pool.fit(&mut all, 3 * UNIT, None));
        let mut other = pool.take(4 * UNIT, None, soon()).now_or_never().unwrap().unwrap();
        assert!(pool.fit(&mut other, 5 * UNIT, None) && !pool.fit(&mut other, 6 * UNIT, None));
        drop(all);
        assert!(pool.fit(&mut other, 100 * UNIT, None));
    }

    #[test]
    fn a_reservation_from_the_reserve_grows_shrinks_and_returns_everything() {
        let pool = Pool::new(32 * UNIT);
        let [greedy, modest] = ["a", "b"].map(|id| CredentialId::new(id).ok());
        let mut small = pool.try_take(2 * UNIT, modest).unwrap();
        let most = pool.try_take(30 * UNIT, greedy).unwrap();
        assert!(pool.try_take(UNIT, greedy).is_none());
        assert!(pool.fit(&mut small, 8 * UNIT, modest) && !pool.fit(&mut small, 9 * UNIT, modest));
        assert!(pool.fit(&mut small, UNIT, modest));
        assert_eq!(pool.left.available_permits(), 1);
        drop((small, most));
        let _all = pool.try_take(32 * UNIT, greedy).unwrap();
        assert!(pool.try_take(8 * UNIT, modest).is_some());
    }
}
