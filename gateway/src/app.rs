//! The state that the requests of all listeners share.
//!
//! No part of [`App`] knows `App`. Each part gets what it needs as an argument or a field, so it can be read and tested
//! alone.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{HeaderMap, HeaderValue};
use interface::{AccessLogStore, BrowserStore, RegionOutages, Sessions, UseKind};
use model::id::{SessionId, SessionKey, TenantId};
use model::meta::TenantChange;
use model::shard::access_log::AccessStep;
use model::tenant::Tenant;
use model::tenant::service::Tenancy;
use model::time::{Clock, UnixMillis};
use parking_lot::RwLock;
use secrecy::SecretString;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::abuse_limits::AbuseLimits;
use crate::access_log::AccessLogs;
use crate::accounts::{Accounts, is_off};
use crate::address::Address;
use crate::admit::CallLimits;
use crate::admit::call_counts::UnreportedCalls;
use crate::admit::daily_limit::LedgerClient;
use crate::admit::rate_limit::RateLimiter;
use crate::admit::spending_cap::SpendingCaps;
use crate::auth::{Authenticator, Identity, explain_ended_key};
use crate::config::{LimitsConfig, Secrets};
use crate::discovery::Discovery;
use crate::error::{ApiError, Code};
use crate::export::Signer;
use crate::identity_provider::IdentityProvider;
use crate::limits::{Admission, ConnectionLimit};
use crate::log_limit::LogLimit;
use crate::metrics::Metrics;
use crate::operator_keys::OperatorKeys;
use crate::operators::{self, Operator};
use crate::response_cache::ResponseCache;
use crate::sealed::Sealer;
use crate::secret_ring::SecretRing;
use crate::streams::Streams;
use crate::tenancy::{AuditedAdmin, Denials};
use crate::token::{SeenVersions, Tokens};
use crate::webhooks::AddressCheck;
use crate::workers::Workers;

/// Most requests that sign in on the client listener at a time.
const PUBLIC_PLACES: usize = 256;

/// The state that all requests share.
pub(crate) struct App {
    pub(crate) sessions: Arc<dyn Sessions>,
    pub(crate) tenancy: Arc<dyn Tenancy>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) limits: LimitsConfig,
    pub(crate) auth: Authenticator,
    pub(crate) operator_keys: OperatorKeys,
    pub(crate) tokens: SecretRing<Tokens>,
    pub(crate) sealer: SecretRing<Sealer>,
    pub(crate) signer: RwLock<Arc<Signer>>,
    pub(crate) admission: Admission,
    pub(crate) metrics: Metrics,
    pub(crate) call_counts: UnreportedCalls,
    /// The limits of keys and tenants.
    pub(crate) call_limits: CallLimits,
    pub(crate) address_rates: RateLimiter<IpAddr>,
    pub(crate) streams: Streams,
    pub(crate) responses: ResponseCache,
    pub(crate) spending: SpendingCaps,
    pub(crate) denials: Denials,
    /// Limits how many refused requests are logged.
    pub(crate) refusals: LogLimit,
    pub(crate) started: Instant,
    /// Whether `/readyz` says `draining`, and HTTP/1 connections close after their next answer. Everything else
    /// continues.
    pub(crate) drain_announced: AtomicBool,
    /// Cancelled when draining begins: no connections are accepted, watches end, and connections close after their last
    /// answer.
    pub(crate) draining: CancellationToken,
    /// Cancelled when the time for draining is over: open connections are cut off.
    pub(crate) cut_off: CancellationToken,
    /// The tasks of connections, watches and changes.
    pub(crate) tasks: TaskTracker,
    /// The limit of connections, over all protocols.
    pub(crate) connections: Arc<ConnectionLimit>,
    /// The value of `Alt-Svc` (RFC 7838), which tells clients on TCP that HTTP/3 is available.
    pub(crate) alt_svc: OnceLock<HeaderValue>,
    /// The value of `Keep-Alive`, which lets a client close an idle connection before the gateway does.
    pub(crate) keep_alive: HeaderValue,
    pub(crate) discovery: Discovery,
    pub(crate) address_check: OnceLock<Arc<dyn AddressCheck>>,
    pub(crate) identity_provider: OnceLock<Arc<dyn IdentityProvider>>,
    pub(crate) accounts: OnceLock<Arc<Accounts>>,
    pub(crate) abuse_limits: AbuseLimits,
    pub(crate) browser_store: OnceLock<Arc<dyn BrowserStore>>,
    pub(crate) access_logs: OnceLock<AccessLogs>,
    pub(crate) workers: Workers,
    /// The places of requests that sign in.
    pub(crate) public_places: Arc<Semaphore>,
}

fn keep_alive(idle_timeout: Duration) -> HeaderValue {
    let seconds = (idle_timeout / 3 * 2).as_secs();
    HeaderValue::from_str(&format!("timeout={seconds}")).expect("it is ASCII")
}

impl App {
    pub(crate) fn new(
        limits: LimitsConfig,
        secrets: &Secrets,
        sessions: Arc<dyn Sessions>,
        tenancy: Arc<dyn Tenancy>,
        clock: Arc<dyn Clock>,
        metrics: Metrics,
    ) -> Self {
        let tasks = TaskTracker::new();
        let ledger = LedgerClient {
            tenancy: Arc::clone(&tenancy),
            clock: Arc::clone(&clock),
            tasks: tasks.clone(),
            timeout: limits.request_timeout,
        };
        let admission = Admission::new(&limits);
        Self {
            auth: Authenticator::new(&secrets.api_key),
            operator_keys: OperatorKeys::new(secrets.operator_key.as_slice()),
            call_limits: CallLimits::new(&limits, ledger, admission.waits.clone()),
            address_rates: RateLimiter::default(),
            streams: Streams::default(),
            spending: SpendingCaps::default(),
            responses: ResponseCache::new(),
            denials: Denials::default(),
            refusals: LogLimit::default(),
            tenancy,
            tokens: SecretRing::new(Tokens::new(&secrets.cluster)),
            sealer: SecretRing::new(Sealer::new(&secrets.cluster)),
            signer: RwLock::new(Arc::new(Signer::new(&secrets.cluster))),
            admission,
            metrics,
            call_counts: UnreportedCalls::default(),
            started: Instant::now(),
            drain_announced: AtomicBool::new(false),
            draining: CancellationToken::new(),
            cut_off: CancellationToken::new(),
            tasks,
            connections: ConnectionLimit::new(&limits),
            alt_svc: OnceLock::new(),
            keep_alive: keep_alive(limits.idle_timeout),
            discovery: Discovery::default(),
            address_check: OnceLock::new(),
            identity_provider: OnceLock::new(),
            accounts: OnceLock::new(),
            browser_store: OnceLock::new(),
            access_logs: OnceLock::new(),
            workers: Workers::default(),
            abuse_limits: AbuseLimits::default(),
            public_places: Arc::new(Semaphore::new(PUBLIC_PLACES)),
            sessions,
            clock,
            limits,
        }
    }

    /// Self-service, if it is configured.
    pub(crate) fn accounts(&self) -> Result<&Accounts, ApiError> {
        Ok(self
            .accounts
            .get()
            .ok_or_else(|| is_off("self-service", "accounts.url"))?)
    }

    /// The console's page on which the caller's tenant can change its plan, if it can.
    fn plans_page(&self, caller: &Identity) -> Option<String> {
        let accounts = self
            .accounts
            .get()
            .filter(|accounts| accounts.payments.is_some())?;
        let tenant = self.tenancy.stored_tenant(caller.tenant).ok()??;
        accounts
            .can_change_plan(&tenant)
            .then(|| format!("{}/console/account", accounts.url))
    }

    /// Adds facts to an error that its source does not have: the end of the month, the scope of the caller's key, and
    /// those of the tenant's regions that are away.
    pub(crate) fn explain(&self, caller: &Identity, error: ApiError) -> ApiError {
        let access = &caller.access;
        match (error.code(), &access.scope) {
            // A key for a single session is given to others, and must not show what the tenant owes.
            (Code::SpendingCap, _) if error.is_ceiling() && access.session.is_some() => {
                ApiError::ceiling_without_amount()
            }
            // Overdue invoices still count in the next month.
            (Code::SpendingCap, _) if error.is_ceiling() => error,
            (Code::SpendingCap, _) if access.session.is_some() => {
                ApiError::from(Code::SpendingCap).until_end_of_month(self.clock.now())
            }
            (Code::SpendingCap, _) => error.until_end_of_month(self.clock.now()),
            (Code::SessionLimit | Code::StorageLimit | Code::DailyLimit, _) => {
                error.with_plans_page(self.plans_page(caller))
            }
            (Code::OutOfScope, Some(scope)) => error.with_key_scope(scope),
            (Code::Unavailable | Code::RegionLease, _) => error.with_outages(self.outages(caller)),
            _ => error,
        }
    }

    /// Those regions of the caller's tenant that are away.
    pub(crate) fn outages(&self, caller: &Identity) -> RegionOutages {
        let residency = caller.access.residency.as_ref();
        let has_data = |region| residency.is_none_or(|it| it.may_have_data(region));
        self.sessions.outages(&has_data)
    }

    /// The caller that has `key`, or one of the keys in `headers`.
    pub(crate) async fn identify(
        &self,
        key: Option<&SecretString>,
        headers: &HeaderMap,
    ) -> Result<Identity, ApiError> {
        let tenancy = &*self.tenancy;
        let caller = match self.auth.authenticate(tenancy, key, headers) {
            Err(error) if error.code() == Code::Unauthorized => {
                let remote = self.auth.authenticate_remote(tenancy, key, headers, None);
                let explain = |error| explain_ended_key(tenancy, key, headers, error);
                remote.await.map_err(explain)?
            }
            Err(error) if error.code() == Code::AuthStale => {
                let own = Some(self.sessions.own_region());
                Box::pin(self.auth.authenticate_remote(tenancy, key, headers, own)).await?
            }
            known => known?,
        };
        caller.check_creator(tenancy).await?;
        Ok(caller)
    }

    /// The id of the session at an address. See [`Address::resolve`].
    pub(crate) async fn resolve(
        &self,
        address: &Address,
        caller: &Identity,
    ) -> Result<SessionId, ApiError> {
        let timeout = self.limits.request_timeout;
        address.resolve(&*self.sessions, caller, timeout).await
    }

    /// Refuses a caller outside the address ranges of its key, or in a region that is reserved for other tenants.
    pub(crate) fn check_origin(&self, caller: &Identity) -> Result<(), ApiError> {
        let (ranges, address) = (&caller.access.addresses, caller.origin.address);
        let is_within = |address| ranges.iter().any(|range| range.contains(address));
        if !ranges.is_empty() && !address.is_some_and(is_within) {
            return Err(ApiError::wrong_address(address));
        }
        let residency = caller.access.residency.as_ref();
        let is_reserved = residency.is_some_and(|residency| {
            !residency.reserved.is_empty() && residency.is_barred(self.sessions.own_region())
        });
        if is_reserved {
            let text =
                "This region is reserved for other tenants: use the address of another region";
            return Err(ApiError::new(Code::Residency, text));
        }
        Ok(())
    }

    /// The value of `PSP-Consistency` for a client that has seen these versions.
    pub(crate) fn consistency_token(&self, tenant: TenantId, seen: &SeenVersions) -> HeaderValue {
        let text = self.tokens.current().seal(tenant, seen);
        HeaderValue::try_from(text).expect("base64 is a header value")
    }

    /// Counts a call that has got or changed a session's stored values, for the session's activity and for the access log.
    /// The response to a write can have the whole document, so that log has writes too.
    pub(crate) fn note_use(&self, caller: &Identity, session: SessionId, kind: UseKind) {
        self.log_access(caller, Some(session), None);
        self.note_activity(caller, session, kind);
    }

    /// Counts a use for the session's activity.
    pub(crate) fn note_activity(&self, caller: &Identity, session: SessionId, kind: UseKind) {
        if let Some(log) = self.sessions.activity() {
            let key = SessionKey::new(caller.tenant, session);
            log.note_use(key, &caller.access.actor, kind);
        }
    }

    /// Writes a record to the access log of the caller's tenant, if that is on.
    pub(crate) fn log_access(
        &self,
        caller: &Identity,
        session: Option<SessionId>,
        refusal: Option<Code>,
    ) {
        if caller.access.access_log {
            self.write_access_record(caller, session, refusal);
        }
    }

    /// The same for a message of a stream. The log may have been turned on or off since the stream was opened.
    pub(crate) fn log_stream_access(
        &self,
        caller: &Identity,
        session: Option<SessionId>,
        refusal: Option<Code>,
    ) {
        let tenant = self.tenancy.stored_tenant(caller.tenant).ok().flatten();
        if tenant.map_or(caller.access.access_log, |tenant| tenant.access_log) {
            self.write_access_record(caller, session, refusal);
        }
    }

    fn write_access_record(
        &self,
        caller: &Identity,
        session: Option<SessionId>,
        refusal: Option<Code>,
    ) {
        if let Some(logs) = self.access_logs.get() {
            let (key, now) = (caller.access.key, self.clock.now());
            let record = caller.origin.record(key, session, refusal, now);
            logs.spool.write(caller.tenant, &record);
        }
    }

    /// The store of access logs.
    pub(crate) fn access_log_store(&self) -> Result<&dyn AccessLogStore, ApiError> {
        Ok(&*self.access_logs.get().ok_or(Code::Unavailable)?.store)
    }

    /// Writes a gap if these changes turn the tenant's access log off. Call it first, so that no log ends unmarked.
    pub(crate) async fn mark_end_of_access_log(
        &self,
        tenant: &Tenant,
        changes: &[TenantChange],
    ) -> Result<(), ApiError> {
        if tenant.access_log && changes.contains(&TenantChange::AccessLog(false)) {
            let store = self.access_log_store()?;
            store.change_access_log(tenant.id, AccessStep::Off).await?;
        }
        Ok(())
    }

    /// Notes a successful call, for `lastUsed` of the caller's key.
    pub(crate) fn note_key_use(&self, caller: &Identity, now: UnixMillis) {
        if let Some(key) = caller.access.actor.key
            && let Some(log) = self.sessions.activity()
        {
            log.note_key_use(caller.tenant, key, now);
        }
    }

    /// The operator with this key. See [`operators::identify`].
    pub(crate) fn operator(&self, key: &str) -> Result<Option<Operator>, ApiError> {
        operators::identify(&self.operator_keys, &*self.tenancy, key.as_bytes())
    }

    /// Carries out and audits changes by an operator, whom the audit log calls `actor`.
    pub(crate) fn operator_admin(&self, actor: &str) -> AuditedAdmin<'_> {
        AuditedAdmin::new(&self.tenancy, &self.tasks, actor.to_owned())
    }
}
