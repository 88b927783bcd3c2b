//! Limits over all requests of the gateway. Above a limit, the answer is 503 with `Retry-After`, at once.
//!
//! Requests, watches, connections, and the bytes of bodies (received, decoded and sent) each have a limit. Dropping a
//! reservation returns it. One tenant cannot take all bytes or watches: see [`Pool`].

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::id::TenantId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::config::LimitsConfig;
use crate::error::{ApiError, Code};

/// Bytes are counted in units of this size.
const PIECE: usize = 1024;
/// The value for `Retry-After`. Requests are short, so there is soon room again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a watch waits before it tries again to reserve memory.
const WATCH_PAUSE: Duration = Duration::from_millis(20);
/// Large conversions at a time. Each takes a blocking thread, and memory that is known only at its end.
const MAX_CONVERSIONS: usize = 2;

/// A limited resource that all tenants share.
///
/// All tenants together can take the configured limit. Another quarter of it is a reserve for tenants that use at most
/// an eighth of the limit. So they are served even if another tenant uses everything that it can.
#[derive(Debug)]
struct Pool {
    /// The configured limit.
    most: usize,
    taken: Mutex<Amounts>,
}

/// The amounts that are taken: by all tenants together, and by each.
#[derive(Debug, Default)]
struct Amounts {
    all: usize,
    tenants: HashMap<TenantId, usize>,
}

impl Pool {
    fn new(most: usize) -> Arc<Self> {
        let taken = Mutex::default();
        Arc::new(Self { most, taken })
    }

    fn take(self: &Arc<Self>, tenant: TenantId, amount: usize) -> Result<PoolPermit, ApiError> {
        let mut taken = self.taken.lock();
        let own = taken.tenants.get(&tenant).copied().unwrap_or(0);
        let own = own.saturating_add(amount);
        let reserve = if own <= self.most / 8 {
            self.most / 4
        } else {
            0
        };
        let all = taken.all.saturating_add(amount);
        if all > self.most.saturating_add(reserve) {
            return Err(overloaded());
        }
        taken.all = all;
        taken.tenants.insert(tenant, own);
        drop(taken);
        Ok(PoolPermit {
            pool: Arc::clone(self),
            tenant,
            amount,
        })
    }
}

/// An amount that a tenant has reserved in a pool. Dropping it returns the amount.
#[derive(Debug)]
pub(crate) struct PoolPermit {
    pool: Arc<Pool>,
    tenant: TenantId,
    amount: usize,
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        let mut taken = self.pool.taken.lock();
        taken.all = taken.all.saturating_sub(self.amount);
        if let Some(own) = taken.tenants.get_mut(&self.tenant) {
            *own = own.saturating_sub(self.amount);
            if *own == 0 {
                taken.tenants.remove(&self.tenant);
            }
        }
    }
}

/// The places of requests that wait for another client, which can take a minute. Such a request counts neither against
/// the limit of requests nor in its tenant's queue, so waiters cannot keep out the release for which they wait.
#[derive(Clone)]
pub(crate) struct WaitPlaces {
    locks: Arc<Pool>,
    /// Renewals that wait for the recall of a kept turn.
    recalls: Arc<Pool>,
}

impl WaitPlaces {
    /// Creates `most` places of each kind.
    pub(crate) fn new(most: usize) -> Self {
        Self {
            locks: Pool::new(most),
            recalls: Pool::new(most),
        }
    }

    fn taken(&self) -> usize {
        self.locks.taken.lock().all + self.recalls.taken.lock().all
    }

    /// The number of the tenant's requests that have a place.
    pub(crate) fn taken_by(&self, tenant: TenantId) -> usize {
        let own = |pool: &Pool| pool.taken.lock().tenants.get(&tenant).copied();
        own(&self.locks).unwrap_or(0) + own(&self.recalls).unwrap_or(0)
    }
}

/// The place of a request. Dropping it returns the place.
pub struct RequestPermit<'a>(&'a AtomicUsize);

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Admits requests, body bytes and watches.
pub struct Admission {
    /// Open requests, including those with one of `waits`.
    requests: AtomicUsize,
    max_requests: usize,
    conversions: Arc<Semaphore>,
    /// Each tenant's places in the queue of `conversions`. Its other conversions wait here, behind only its own.
    conversion_places: Mutex<HashMap<TenantId, Weak<Semaphore>>>,
    /// Memory for bodies, in units of [`PIECE`].
    pieces: Arc<Pool>,
    watches: Arc<Pool>,
    pub(crate) waits: WaitPlaces,
}

/// The turn of a large conversion. Dropping it starts the next one.
pub(crate) struct ConversionPermit {
    _turn: OwnedSemaphorePermit,
    _place: OwnedSemaphorePermit,
}

/// A reservation of memory for bodies. Dropping it returns the bytes.
#[derive(Debug, Default)]
pub struct Reservation(Option<PoolPermit>);

impl Reservation {
    /// The number of reserved bytes, rounded up.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let held = self.0.as_ref();
        held.map_or(0, |taken| taken.amount.saturating_mul(PIECE))
    }
}

impl Admission {
    /// Creates it with the configured limits.
    #[must_use]
    pub fn new(limits: &LimitsConfig) -> Self {
        Self {
            requests: AtomicUsize::new(0),
            max_requests: limits.requests,
            conversions: Arc::new(Semaphore::new(MAX_CONVERSIONS)),
            conversion_places: Mutex::default(),
            pieces: Pool::new(limits.body_bytes / PIECE),
            watches: Pool::new(limits.watches),
            waits: WaitPlaces::new(limits.requests),
        }
    }

    /// Reserves a place for one request.
    ///
    /// # Errors
    /// [`Code::Overloaded`].
    pub fn acquire_request(&self) -> Result<RequestPermit<'_>, ApiError> {
        let others = self.requests.fetch_add(1, Ordering::Relaxed);
        let place = RequestPermit(&self.requests);
        // Below the limit, the pools need not be locked.
        if others >= self.max_requests
            && others.saturating_sub(self.waits.taken()) >= self.max_requests
        {
            return Err(overloaded());
        }
        Ok(place)
    }

    /// Waits at most `wait` for the turn of a conversion that may be large. Tenants take turns: each has at most
    /// [`MAX_CONVERSIONS`] that run or are in the shared queue.
    ///
    /// # Errors
    /// [`Code::Overloaded`].
    pub(crate) async fn acquire_conversion(
        &self,
        tenant: TenantId,
        wait: Duration,
    ) -> Result<ConversionPermit, ApiError> {
        let places = self.conversion_places_of(tenant);
        let acquire = async {
            let place = places.acquire_owned().await.ok()?;
            let turn = Arc::clone(&self.conversions).acquire_owned().await.ok()?;
            Some(ConversionPermit {
                _turn: turn,
                _place: place,
            })
        };
        let permit = timeout(wait, acquire).await;
        permit.ok().flatten().ok_or_else(overloaded)
    }

    fn conversion_places_of(&self, tenant: TenantId) -> Arc<Semaphore> {
        let mut tenants = self.conversion_places.lock();
        if let Some(places) = tenants.get(&tenant).and_then(Weak::upgrade) {
            return places;
        }
        tenants.retain(|_, places| places.strong_count() > 0);
        let places = Arc::new(Semaphore::new(MAX_CONVERSIONS));
        tenants.insert(tenant, Arc::downgrade(&places));
        places
    }

    /// Reserves a place for one watch.
    ///
    /// # Errors
    /// [`Code::Overloaded`].
    pub(crate) fn acquire_watch(&self, tenant: TenantId) -> Result<PoolPermit, ApiError> {
        self.watches.take(tenant, 1)
    }

    /// Reserves a place for a request that waits for a lock, if there is one.
    pub(crate) fn acquire_lock_wait(&self, tenant: TenantId) -> Option<PoolPermit> {
        self.waits.locks.take(tenant, 1).ok()
    }

    /// Reserves a place for a renewal that waits for the recall of a kept turn, if there is one.
    pub(crate) fn acquire_recall_wait(&self, tenant: TenantId) -> Option<PoolPermit> {
        self.waits.recalls.take(tenant, 1).ok()
    }

    /// The admission of one tenant.
    #[must_use]
    pub const fn for_tenant(&self, tenant: TenantId) -> TenantAdmission<'_> {
        let admission = self;
        TenantAdmission { admission, tenant }
    }

    /// The number of reserved bytes, over all tenants.
    #[must_use]
    pub fn bytes_held(&self) -> usize {
        self.pieces.taken.lock().all.saturating_mul(PIECE)
    }
}

/// Admission for one tenant.
#[derive(Clone, Copy)]
pub struct TenantAdmission<'a> {
    admission: &'a Admission,
    tenant: TenantId,
}

impl TenantAdmission<'_> {
    /// Extends a reservation to `bytes`.
    ///
    /// # Errors
    /// [`Code::Overloaded`]. The reservation then stays as it was.
    pub fn grow(&self, hold: &mut Reservation, bytes: usize) -> Result<(), ApiError> {
        let pieces = bytes.saturating_sub(hold.bytes()).div_ceil(PIECE);
        if pieces == 0 {
            return Ok(());
        }
        let mut more = self.admission.pieces.take(self.tenant, pieces)?;
        match &mut hold.0 {
            Some(held) => held.amount += std::mem::take(&mut more.amount),
            None => hold.0 = Some(more),
        }
        Ok(())
    }

    /// Extends a reservation to `bytes`, or to the whole pool if that is less, as soon as there is room. For watches,
    /// which wait instead of failing. They do not queue, so that a large message does not block small requests.
    pub async fn grow_when_available(&self, hold: &mut Reservation, bytes: usize) {
        let most = self.admission.pieces.most.saturating_mul(PIECE);
        while self.grow(hold, bytes.min(most)).is_err() {
            sleep(WATCH_PAUSE).await;
        }
    }
}

/// Limits the number of connections over all protocols, in total and for each address.
pub struct ConnectionLimit {
    places: Arc<Semaphore>,
    /// The open connections of each address, or IPv6 /64 network.
    from: Mutex<HashMap<IpAddr, usize>>,
    /// Most connections of one address.
    most: usize,
}

/// The place of a connection. Dropping it returns the place.
pub struct ConnectionPermit {
    connections: Arc<ConnectionLimit>,
    from: IpAddr,
    peer: IpAddr,
    _place: OwnedSemaphorePermit,
}

impl ConnectionPermit {
    /// The other end of the connection.
    #[must_use]
    pub const fn peer(&self) -> IpAddr {
        self.peer
    }
}

/// The address that a client counts as. For IPv6 it is the /64 network, because one client usually has all of it.
pub(crate) fn holder(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = u128::from(address) >> 64 << 64;
            IpAddr::V6(Ipv6Addr::from(network))
        }
        address @ IpAddr::V4(_) => address,
    }
}

impl ConnectionLimit {
    /// Creates it with the configured limits.
    #[must_use]
    pub fn new(limits: &LimitsConfig) -> Arc<Self> {
        let places = limits.connections.min(Semaphore::MAX_PERMITS);
        let shown = u32::try_from(places).unwrap_or(u32::MAX);
        metrics::gauge!("psp_http_connections_limit").set(shown);
        Arc::new(Self {
            places: Arc::new(Semaphore::new(places)),
            from: Mutex::default(),
            most: limits.connections_per_address,
        })
    }

    /// Reserves a place for a connection from this address, if there is one.
    #[must_use]
    pub fn acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        let holder = holder(address);
        let mut from = self.from.lock();
        let count = from.entry(holder).or_default();
        if *count >= self.most {
            return None;
        }
        *count += 1;
        drop(from);
        Some(ConnectionPermit {
            connections: Arc::clone(self),
            from: holder,
            peer: address,
            _place: place,
        })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut from = self.connections.from.lock();
        if let Some(count) = from.get_mut(&self.from) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                from.remove(&self.from);
            }
        }
    }
}

fn overloaded() -> ApiError {
    ApiError::retry(Code::Overloaded, RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_does_not_take_all_places() {
        let limits = LimitsConfig {
            connections: 5,
            connections_per_address: 3,
            ..LimitsConfig::default()
        };
        let connections = ConnectionLimit::new(&limits);
        let enter = |address: &str| connections.acquire(address.parse().expect("an address"));
        let mut held: Vec<_> = (0..4)
            .filter_map(|host| enter(&format!("2001:db8::{host}")))
            .collect();
        assert_eq!(held.len(), 3, "they are of one network");
        held.push(enter("192.0.2.1").expect("another address"));
        held.push(enter("::ffff:192.0.2.1").expect("the same address in another notation"));
        assert!(enter("192.0.2.2").is_none(), "all places are taken");
        held.clear();
        assert!(connections.from.lock().is_empty());
        assert!(enter("2001:db8::1").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_conversion_waits_for_one_of_two_turns() {
        let admission = Admission::new(&LimitsConfig::default());
        let acquire = || admission.acquire_conversion(LOUD, Duration::from_secs(10));
        let (first, second) = (acquire().await, acquire().await);
        assert!(first.is_ok() && second.is_ok());
        assert!(acquire().await.is_err());
        drop(first);
        assert!(acquire().await.is_ok());
    }

    const LOUD: TenantId = TenantId(1);

    #[test]
    fn reservations_are_limited_and_returned() {
        let limits = LimitsConfig {
            body_bytes: 10 * PIECE,
            requests: 1,
            ..LimitsConfig::default()
        };
        let admission = Admission::new(&limits);
        let share = admission.for_tenant(LOUD);
        let mut hold = Reservation::default();
        share.grow(&mut hold, 1).expect("free");
        share.grow(&mut hold, PIECE).expect("covered already");
        assert_eq!(admission.bytes_held(), PIECE);
        share.grow(&mut hold, 10 * PIECE).expect("just fits");
        let mut other = Reservation::default();
        let full = share.grow(&mut other, 1).expect_err("full");
        assert_eq!(full.code(), Code::Overloaded);
        drop(hold);
        assert_eq!(admission.bytes_held(), 0);
        assert!(admission.pieces.taken.lock().tenants.is_empty());
        let first = admission.acquire_request().expect("free");
        assert!(admission.acquire_request().is_err());
        drop(first);
        assert!(admission.acquire_request().is_ok());
    }

    #[test]
    fn a_tenant_at_its_limit_leaves_room_for_small_ones() {
        let limits = LimitsConfig {
            body_bytes: 80 * PIECE,
            watches: 8,
            ..LimitsConfig::default()
        };
        let admission = Admission::new(&limits);
        let mut all = Reservation::default();
        let loud = admission.for_tenant(LOUD);
        loud.grow(&mut all, 80 * PIECE).expect("as configured");
        let quiet = |tenant: u32, pieces: usize| {
            let mut hold = Reservation::default();
            let share = admission.for_tenant(TenantId(tenant));
            share.grow(&mut hold, pieces * PIECE).map(|()| hold)
        };
        assert!(quiet(1, 1).is_err() && quiet(2, 11).is_err());
        let two = [quiet(2, 10), quiet(3, 10)];
        assert!(two.iter().all(Result::is_ok) && quiet(4, 1).is_err());
        drop(all);
        assert!(
            quiet(4, 60).is_ok(),
            "a tenant may use more while there is room"
        );
        let watches: Vec<_> = (0..9)
            .map_while(|_| admission.acquire_watch(LOUD).ok())
            .collect();
        assert_eq!(watches.len(), 8);
        assert!(admission.acquire_watch(TenantId(2)).is_ok());
        let waits: Vec<_> = std::iter::from_fn(|| admission.acquire_lock_wait(LOUD)).collect();
        assert_eq!(waits.len(), limits.requests);
        assert!(admission.acquire_lock_wait(TenantId(2)).is_some());
    }
}
