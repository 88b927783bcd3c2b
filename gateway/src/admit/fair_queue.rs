//! Fair scheduling: shares this node between the tenants that use it at the same time.
//!
//! A tenant that is alone on the node has no limit here. With several tenants, about one request for each worker thread
//! runs at a time. Each tenant always has its share of these, however much the others ask for. Further requests wait in
//! a queue of their tenant, and the queues are served in turn. So a tenant with a hundred clients delays its own
//! requests, not those of others.
//!
//! A request that waits for another region does not use the node. It releases its run permit
//! ([`RunPermit`]), and continues at once when it has its answer.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use interface::RunPermit;
use model::id::TenantId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::error::{ApiError, Code};
use crate::limits::WaitPlaces;

/// The least number of requests that run at a time while several tenants use the node. With more worker threads, their
/// number applies. Measured on two threads: 3 instead of 2 serve a busy tenant an eighth faster, but a quiet one waits
/// longer (99th percentile 27 ms instead of 22 ms, see `node/tests/node/neighbors.rs`).
const MIN_RUNNING: usize = 2;
/// For how long after its last request a tenant counts as active.
const ACTIVE_TIME: Duration = Duration::from_secs(10);
/// How often inactive tenants are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The queues of all tenants.
pub(crate) struct FairQueue(Arc<Mutex<Queues>>);

struct Queues {
    tenants: HashMap<TenantId, TenantQueue>,
    /// Tenants with waiting requests, the next one first.
    waiting_tenants: VecDeque<TenantId>,
    /// Requests that have a run permit.
    running: usize,
    /// Most requests that run at a time while several tenants are active.
    max_running: usize,
    last_sweep: Instant,
    /// Most requests of one tenant that may wait, for a permit or for another region.
    most_waiting: usize,
    wait_places: WaitPlaces,
}

/// The requests of one tenant.
struct TenantQueue {
    /// Requests that have a run permit.
    running: usize,
    /// Requests that wait for another region.
    remote_waits: usize,
    /// Requests that wait for a permit, which is sent to them.
    waiting: VecDeque<oneshot::Sender<()>>,
    /// When the last request began.
    last: Instant,
}

impl TenantQueue {
    const fn new(last: Instant) -> Self {
        Self {
            running: 0,
            remote_waits: 0,
            waiting: VecDeque::new(),
            last,
        }
    }
}

/// A request's run permit. Dropping it lets the next request run.
pub(crate) struct TenantPermit {
    queues: Arc<Mutex<Queues>>,
    tenant: TenantId,
    /// The number of answers from other regions that the request waits for. The permit is released while there are any.
    remote_waits: Mutex<usize>,
}

impl Drop for TenantPermit {
    fn drop(&mut self) {
        if *self.remote_waits.get_mut() == 0 {
            self.queues.lock().leave(self.tenant);
        }
    }
}

impl RunPermit for TenantPermit {
    fn release(&self) {
        let mut remote_waits = self.remote_waits.lock();
        *remote_waits += 1;
        if *remote_waits == 1 {
            self.queues.lock().release(self.tenant);
        }
    }

    fn resume(&self) {
        let mut remote_waits = self.remote_waits.lock();
        *remote_waits -= 1;
        if *remote_waits == 0 {
            self.queues.lock().come_back(self.tenant);
        }
    }
}

impl Queues {
    /// The number of requests that each tenant may always run.
    fn share(&self) -> usize {
        (self.max_running / self.tenants.len().max(1)).max(1)
    }

    fn is_shared(&self) -> bool {
        self.tenants.len() > 1
    }

    fn remove_inactive(&mut self, now: Instant) {
        if now.duration_since(self.last_sweep) < SWEEP_INTERVAL {
            return;
        }
        self.last_sweep = now;
        let wants = |queue: &TenantQueue| {
            let has_any = queue.running + queue.remote_waits + queue.waiting.len() > 0;
            has_any || now.duration_since(queue.last) < ACTIVE_TIME
        };
        self.tenants.retain(|_, queue| wants(queue));
        if !self.is_shared() {
            // The remaining tenant has the node alone, so its waiting requests can start.
            self.run_next();
        }
    }

    /// Starts a request, or returns the receiver on which it waits for its permit.
    fn enter(&mut self, tenant: TenantId) -> Result<Option<oneshot::Receiver<()>>, ApiError> {
        let now = Instant::now();
        self.remove_inactive(now);
        // A tenant that is new here has nothing running, so its first request starts in any case.
        let (share, shared) = (self.share(), self.is_shared());
        let queue = self
            .tenants
            .entry(tenant)
            .or_insert_with(|| TenantQueue::new(now));
        queue.last = now;
        let first_in_line = queue.waiting.is_empty();
        if shared && queue.remote_waits + queue.waiting.len() >= self.most_waiting {
            // Requests that no longer wait do not count.
            queue.waiting.retain(|permit| !permit.is_closed());
            // Nor do those that have released their permit for a place of their own.
            let placed = self.wait_places.taken_by(tenant);
            let remote_waits = queue.remote_waits.saturating_sub(placed);
            if remote_waits + queue.waiting.len() >= self.most_waiting {
                return Err(ApiError::retry(Code::TenantBusy, Duration::from_secs(1)));
            }
        }
        let free = self.waiting_tenants.is_empty() && self.running < self.max_running;
        if !shared || first_in_line && (queue.running < share || free) {
            queue.running += 1;
            self.running += 1;
            return Ok(None);
        }
        let (permit, wait) = oneshot::channel();
        queue.waiting.push_back(permit);
        if first_in_line {
            self.waiting_tenants.push_back(tenant);
        }
        Ok(Some(wait))
    }

    /// Starts a request regardless of all limits.
    fn enter_at_once(&mut self, tenant: TenantId) {
        let now = Instant::now();
        let queue = self
            .tenants
            .entry(tenant)
            .or_insert_with(|| TenantQueue::new(now));
        queue.last = now;
        queue.running += 1;
        self.running += 1;
    }

    /// Continues a request that had released its permit, even if all permits are in use.
    fn come_back(&mut self, tenant: TenantId) {
        self.running += 1;
        if let Some(queue) = self.tenants.get_mut(&tenant) {
            (queue.remote_waits, queue.running) =
                (queue.remote_waits.saturating_sub(1), queue.running + 1);
        }
    }

    /// Releases the permit of a request that waits for another region.
    fn release(&mut self, tenant: TenantId) {
        if let Some(queue) = self.tenants.get_mut(&tenant) {
            queue.remote_waits += 1;
        }
        self.leave(tenant);
    }

    /// Takes back a permit, and starts waiting requests.
    fn leave(&mut self, tenant: TenantId) {
        self.running = self.running.saturating_sub(1);
        if let Some(queue) = self.tenants.get_mut(&tenant) {
            queue.running = queue.running.saturating_sub(1);
        }
        self.fill_share(tenant);
        self.run_next();
    }

    /// Starts waiting requests of a tenant while it runs fewer than its share, however many the others run.
    fn fill_share(&mut self, tenant: TenantId) {
        let share = self.share();
        let wants = |queue: &TenantQueue| queue.running < share && !queue.waiting.is_empty();
        while self.tenants.get(&tenant).is_some_and(wants) {
            if !self.start_next(tenant) {
                self.waiting_tenants.retain(|it| *it != tenant);
            }
        }
    }

    /// Starts waiting requests while there is room, one of each tenant in turn.
    fn run_next(&mut self) {
        while self.running < self.max_running || !self.is_shared() {
            let Some(tenant) = self.waiting_tenants.pop_front() else {
                return;
            };
            if self.start_next(tenant) {
                self.waiting_tenants.push_back(tenant);
            }
        }
    }

    /// Starts the first request of a tenant that still waits. Returns whether more are in its queue.
    fn start_next(&mut self, tenant: TenantId) -> bool {
        let Some(queue) = self.tenants.get_mut(&tenant) else {
            return false;
        };
        // Requests that no longer wait are skipped.
        while let Some(permit) = queue.waiting.pop_front() {
            if permit.send(()).is_ok() {
                queue.running += 1;
                self.running += 1;
                break;
            }
        }
        !queue.waiting.is_empty()
    }
}

impl FairQueue {
    /// `most_waiting` is the most requests of one tenant that may wait without one of `wait_places`.
    pub(crate) fn new(most_waiting: usize, wait_places: WaitPlaces) -> Self {
        let threads = Handle::try_current().map_or(MIN_RUNNING, |it| it.metrics().num_workers());
        Self(Arc::new(Mutex::new(Queues {
            tenants: HashMap::new(),
            waiting_tenants: VecDeque::new(),
            running: 0,
            max_running: threads.max(MIN_RUNNING),
            last_sweep: Instant::now(),
            most_waiting,
            wait_places,
        })))
    }

    /// The permit of a request that has just started.
    fn turn(&self, tenant: TenantId) -> TenantPermit {
        TenantPermit {
            queues: Arc::clone(&self.0),
            tenant,
            remote_waits: Mutex::new(0),
        }
    }

    /// A permit at once, without waiting. For calls with an allowance of their own, which limits their number.
    pub(crate) fn acquire_now(&self, tenant: TenantId) -> TenantPermit {
        self.0.lock().enter_at_once(tenant);
        self.turn(tenant)
    }

    /// Waits for a permit, for at most `patience`.
    ///
    /// # Errors
    /// 429 if too many requests of the tenant wait already, 503 if no permit is free in time.
    pub(crate) async fn acquire(
        &self,
        tenant: TenantId,
        patience: Duration,
    ) -> Result<TenantPermit, ApiError> {
        let wait = self.0.lock().enter(tenant)?;
        let Some(wait) = wait else {
            return Ok(self.turn(tenant));
        };
        let mut wait = Waiting {
            wait,
            queues: &self.0,
            tenant,
        };
        match timeout(patience, &mut wait.wait).await {
            Ok(Ok(())) => Ok(self.turn(tenant)),
            Ok(Err(_)) | Err(_) => Err(ApiError::retry(Code::Overloaded, Duration::from_secs(1))),
        }
    }
}

/// A place in a tenant's queue. If it is dropped just after its permit was granted, the permit goes to the next
/// request.
struct Waiting<'a> {
    wait: oneshot::Receiver<()>,
    queues: &'a Mutex<Queues>,
    tenant: TenantId,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.wait.close();
        // The grant is still in the channel only if the request did not receive it.
        if self.wait.try_recv().is_ok() {
            self.queues.lock().leave(self.tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const LOUD: TenantId = TenantId(1);
    const QUIET: TenantId = TenantId(2);
    const PATIENCE: Duration = Duration::from_secs(5);

    fn enter(shares: &FairQueue, tenant: TenantId) -> Option<Result<TenantPermit, ApiError>> {
        shares.acquire(tenant, PATIENCE).now_or_never()
    }

    fn at_once(shares: &FairQueue, tenant: TenantId) -> TenantPermit {
        let permit = enter(shares, tenant).expect("it does not wait");
        permit.unwrap_or_else(|error| panic!("refused: {}", error.text()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_tenant_never_waits_and_a_second_one_has_its_share_at_once() {
        let shares = FairQueue::new(1000, WaitPlaces::new(0));
        let all: Vec<_> = (0..100).map(|_| at_once(&shares, LOUD)).collect();
        let mine: Vec<_> = (0..MIN_RUNNING / 2)
            .map(|_| at_once(&shares, QUIET))
            .collect();
        assert!(enter(&shares, QUIET).is_none(), "its share is used up");
        assert!(enter(&shares, LOUD).is_none());
        drop(all);
        drop(mine);
        at_once(&shares, QUIET);
        at_once(&shares, LOUD);
        tokio::time::advance(ACTIVE_TIME + SWEEP_INTERVAL).await;
        let again: Vec<_> = (0..100).map(|_| at_once(&shares, LOUD)).collect();
        assert_eq!(again.len(), 100, "the other tenant is no longer active");
    }

    #[tokio::test(start_paused = true)]
    async fn a_share_is_its_tenants_own_however_much_another_has() {
        let shares = FairQueue::new(1000, WaitPlaces::new(0));
        let all: Vec<_> = (0..100).map(|_| at_once(&shares, LOUD)).collect();
        let mut mine: Vec<_> = (0..MIN_RUNNING / 2)
            .map(|_| at_once(&shares, QUIET))
            .collect();
        let mut waiting = Box::pin(shares.acquire(QUIET, PATIENCE));
        assert!(waiting.as_mut().now_or_never().is_none());
        let mut loud = Box::pin(shares.acquire(LOUD, PATIENCE));
        assert!(loud.as_mut().now_or_never().is_none());
        drop(mine.pop());
        let begun = waiting.as_mut().now_or_never();
        assert!(matches!(begun, Some(Ok(_))), "its share is free again");
        assert!(
            loud.as_mut().now_or_never().is_none(),
            "the other has more than its share"
        );
        drop(all);
        assert!(matches!(loud.as_mut().now_or_never(), Some(Ok(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_place_in_the_queue_goes_to_the_next_request() {
        let shares = FairQueue::new(1000, WaitPlaces::new(0));
        at_once(&shares, QUIET);
        let running: Vec<_> = (0..MIN_RUNNING).map(|_| at_once(&shares, LOUD)).collect();
        let mut loud: Vec<_> = (0..3)
            .map(|_| Box::pin(shares.acquire(LOUD, PATIENCE)))
            .collect();
        for waiting in &mut loud {
            assert!(waiting.as_mut().now_or_never().is_none());
        }
        // The first gives up.
        drop(loud.remove(0));
        drop(running);
        for waiting in loud {
            assert!(waiting.await.is_ok());
        }
        let free: Vec<_> = (0..MIN_RUNNING).map(|_| at_once(&shares, LOUD)).collect();
        assert_eq!(free.len(), MIN_RUNNING, "no permit was lost");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_releases_its_permit_while_it_waits_for_another_region() {
        let shares = FairQueue::new(1000, WaitPlaces::new(0));
        let _quiet = at_once(&shares, QUIET);
        let mine: Vec<_> = (1..MIN_RUNNING).map(|_| at_once(&shares, LOUD)).collect();
        assert!(enter(&shares, LOUD).is_none());
        // The request waits for two answers.
        RunPermit::release(&mine[0]);
        RunPermit::release(&mine[0]);
        let other = at_once(&shares, LOUD);
        assert!(enter(&shares, LOUD).is_none());
        RunPermit::resume(&mine[0]);
        drop(other);
        let other = at_once(&shares, LOUD);
        RunPermit::resume(&mine[0]);
        drop(other);
        assert!(enter(&shares, LOUD).is_none());
        drop(mine);
        assert_eq!(shares.0.lock().running, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_wait_for_another_region_count_as_waiting() {
        let shares = FairQueue::new(2, WaitPlaces::new(0));
        let _quiet = at_once(&shares, QUIET);
        let remote: Vec<_> = (0..2)
            .map(|_| {
                let permit = at_once(&shares, LOUD);
                RunPermit::release(&permit);
                permit
            })
            .collect();
        let refused = enter(&shares, LOUD).expect("at once");
        assert_eq!(
            refused.err().map(|error| error.code()),
            Some(Code::TenantBusy)
        );
        remote.iter().for_each(RunPermit::resume);
        drop(remote);
        at_once(&shares, LOUD);
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_and_the_wait_are_limited() {
        let shares = FairQueue::new(1, WaitPlaces::new(0));
        at_once(&shares, QUIET);
        let _running: Vec<_> = (0..MIN_RUNNING).map(|_| at_once(&shares, LOUD)).collect();
        let mut waiting = Box::pin(shares.acquire(LOUD, PATIENCE));
        assert!(waiting.as_mut().now_or_never().is_none());
        let refused = enter(&shares, LOUD).expect("at once");
        assert_eq!(
            refused.err().map(|error| error.code()),
            Some(Code::TenantBusy)
        );
        let late = waiting.await;
        assert_eq!(late.err().map(|error| error.code()), Some(Code::Overloaded));
        assert!(
            enter(&shares, LOUD).is_none(),
            "a request that gave up does not count"
        );
    }
}
