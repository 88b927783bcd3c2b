//! The tokens of leases. A worker key opens no session: together with a token, it opens that lease's session.
//!
//! A token is checked without the ledger, so a browser can save while that is away. Only a lease that the ledger has gets
//! a new token.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use model::id::{SessionId, SessionKey, TenantId};
use model::shard::browsers::{LEASE_LIFETIME, Lease};
use model::tenant::service::Access;
use model::tenant::{Actor, KeyId, Limits, Role};
use model::time::UnixMillis;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::admission::active_tenant;
use crate::app::App;
use crate::auth::{Credential, Identity, unauthorized_because};
use crate::error::{ApiError, Code};

/// `PSP-Lease`.
pub(crate) static LEASE: HeaderName = HeaderName::from_static("psp-lease");
const CONTEXT: &str = "lease of a browser";
/// Stands for hosted browsers where a key is named.
const BROWSERS_KEY: KeyId = KeyId([0xff; 8]);
/// The operations that the sharing engine needs.
const OPERATIONS: &[&str] = &[
    "readSession",
    "updateSession",
    "sessionStats",
    "sessionEvents",
    "listRevisions",
    "readRevision",
    "listChanges",
    "listEntries",
    "lockSession",
    "renewLock",
    "releaseLock",
    "listSites",
    "configureSite",
    "reportHealth",
    "reportHosts",
    "listAnswers",
    "beginRefresh",
    "storeAnswer",
    "cancelRefresh",
];

/// What a token says.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Token {
    tenant: u32,
    session: [u8; 16],
    pub(crate) lease: u64,
    pub(crate) region: u16,
    expires: u64,
}

impl Token {
    pub(super) const fn of(tenant: TenantId, lease: &Lease) -> Self {
        Self {
            tenant: tenant.0,
            session: *lease.session.as_bytes(),
            lease: lease.id,
            region: lease.region.get(),
            expires: 0,
        }
    }

    pub(crate) const fn key(self) -> SessionKey {
        SessionKey::new(TenantId(self.tenant), SessionId::from_bytes(self.session))
    }

    /// The text of a token that lasts as long as a renewed lease.
    pub(crate) fn seal(self, app: &App) -> String {
        app.sealer.seal(
            CONTEXT,
            &Self {
                expires: app.clock.now().plus(LEASE_LIFETIME).0,
                ..self
            },
        )
    }

    pub(crate) fn open(app: &App, text: &str) -> Result<Self, ApiError> {
        let token = app
            .sealer
            .open::<Self>(CONTEXT, text)
            .filter(|token| app.clock.now().0 < token.expires);
        token.ok_or_else(|| unauthorized_because("The lease's token is not valid, or has expired"))
    }
}

/// Checks that a request is a worker's.
pub(crate) fn check_worker(app: &App, headers: &HeaderMap) -> Result<(), ApiError> {
    let keys = &app.workers.tunnels.keys;
    if keys.is_empty() {
        return Err(ApiError::new(
            Code::BrowserUnavailable,
            "This node takes no workers: set its `secrets.worker_key`, or start `pspd dev` with --browsers",
        ));
    }
    if !keys.is_in(headers) {
        return Err(unauthorized_because(
            "The worker key is not in this node's `secrets.worker_key`",
        ));
    }
    Ok(())
}

/// The caller of a request with `PSP-Lease`.
pub(crate) fn identify(
    app: &App,
    headers: &HeaderMap,
    operation: &str,
) -> Result<Identity, ApiError> {
    check_worker(app, headers)?;
    let token = Token::open(
        app,
        headers
            .get(&LEASE)
            .and_then(|text| text.to_str().ok())
            .unwrap_or_default(),
    )?;
    if !OPERATIONS.contains(&operation) {
        return Err(ApiError::new(
            Code::Forbidden,
            "A lease permits only loading, saving and sharing its session",
        ));
    }
    let (tenant, plans) = (
        active_tenant(app, token.key().tenant)?,
        app.tenancy.plans()?,
    );
    let access = Access {
        actor: Arc::new(Actor {
            name: "hosted browser".into(),
            key: Some(BROWSERS_KEY),
            member: None,
        }),
        no_delete: true,
        session: Some(token.key().session),
        limits: Limits {
            calls_per_day: None,
            ..tenant.limits(&plans)
        },
        retention: tenant.retention(&plans),
        spending_cap: tenant.spending_cap,
        access_log: tenant.access_log,
        standing: tenant.account.standing(),
        residency: Some(tenant.residency),
        version: tenant.version,
        ..Access::unlimited(tenant.id, BROWSERS_KEY, Role::Member)
    };
    let ends = Instant::now() + UnixMillis(token.expires).since(app.clock.now());
    Ok(Identity::new(Credential::Lease(ends), Arc::new(access)))
}
