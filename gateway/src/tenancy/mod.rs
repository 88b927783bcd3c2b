//! Tenants, keys, usage and invoices as JSON, for clients and for the operator.
//!
//! | file | what |
//! |---|---|
//! | `audit.rs` | audit logs, for the operator |
//! | `audited_admin.rs` | changes of tenants, with audit records |
//! | `keys.rs` | creates, replaces and revokes keys |
//! | `regions.rs` | names of regions |
//! | `changes.rs` | checks and makes changes of a tenant |
//! | `usage.rs`, `invoices.rs` | usage and invoices |
//! | `reports.rs` | SLA report and analytics |
//! | `regional_calls.rs` | calls by region, for usage and analytics |
//!
//! A key's text is shown once, in the answer to its creation. All amounts of money are whole micro-dollars.

mod audit;
mod audited_admin;
mod changes;
mod invoices;
mod keys;
mod regional_calls;
mod regions;
mod reports;
mod usage;

pub(crate) use audit::{log, log_of_default};
pub(crate) use audited_admin::{AuditedAdmin, Denials};
pub(crate) use changes::change;
pub(crate) use invoices::{invoice_json, invoice_of, spent};
pub(crate) use keys::{
    KeyRequest, RotateRequest, SessionKeyRequest, key_id, key_json, make_key, make_session_key,
    revoke_key, rotate_key,
};
pub(crate) use regions::RegionNames;
pub(crate) use reports::{analytics, sla_of};
pub(crate) use usage::{days, month, usage};

use interface::{Receipt, Sessions};
use model::date::format_date;
use model::meta::TenantChange;
use model::tenant::{Limits, Plans, ReplicationSettings, Retention, Role, Tenant};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{ApiError, Code};

/// Parses a small JSON body. An empty one counts as `{}`.
pub(crate) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| {
        ApiError::new(
            Code::InvalidRequest,
            format!("The body is not valid: {error}"),
        )
    })
}

/// The body of a request to add or change a member.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MemberRequest {
    pub(crate) name: String,
    pub(crate) role: Role,
}

/// The settings that a tenant can change itself.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct OwnerUpdate {
    title: Option<String>,
    #[serde(default, deserialize_with = "given")]
    spending_cap_micro_dollars: Option<Option<i64>>,
    spending_cap_refuses_use: Option<bool>,
    alerts_micro_dollars: Option<Vec<i64>>,
}

/// The settings that the operator can change.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct OperatorUpdate {
    title: Option<String>,
    plan: Option<String>,
    teams: Option<u32>,
    #[serde(default, deserialize_with = "given")]
    limits: Option<Option<Limits>>,
    #[serde(default, deserialize_with = "given")]
    retention: Option<Option<Retention>>,
    suspended: Option<bool>,
    #[serde(default, deserialize_with = "given")]
    spending_cap_micro_dollars: Option<Option<i64>>,
    spending_cap_refuses_use: Option<bool>,
    alerts_micro_dollars: Option<Vec<i64>>,
    /// The names of regions. `null` or an empty list means all.
    #[serde(default, deserialize_with = "given")]
    regions: Option<Option<Vec<String>>>,
    /// `null` means no copies.
    #[serde(default, deserialize_with = "given")]
    copies: Option<Option<ReplicationSettings>>,
}

/// Distinguishes a JSON member that is `null` from one that is absent.
#[expect(clippy::option_option, reason = "absent, null and a value differ")]
fn given<'de, T: Deserialize<'de>, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl OwnerUpdate {
    pub(crate) fn changes(self) -> Vec<TenantChange> {
        let title = self.title.map(TenantChange::Title);
        let cap = self.spending_cap_micro_dollars;
        let alerts = self.alerts_micro_dollars.map(TenantChange::Alerts);
        let cap = cap.map(TenantChange::SpendingCap);
        let refuses = self
            .spending_cap_refuses_use
            .map(TenantChange::CapRefusesUse);
        title
            .into_iter()
            .chain(cap)
            .chain(refuses)
            .chain(alerts)
            .collect()
    }
}

impl OperatorUpdate {
    pub(crate) fn changes(self, names: &RegionNames) -> Result<Vec<TenantChange>, ApiError> {
        let own = OwnerUpdate {
            title: self.title,
            spending_cap_micro_dollars: self.spending_cap_micro_dollars,
            spending_cap_refuses_use: self.spending_cap_refuses_use,
            alerts_micro_dollars: self.alerts_micro_dollars,
        };
        let mut changes = own.changes();
        changes.extend(self.plan.map(TenantChange::Plan));
        changes.extend(self.teams.map(TenantChange::Teams));
        changes.extend(self.limits.map(TenantChange::Limits));
        changes.extend(self.retention.map(TenantChange::Retention));
        changes.extend(self.suspended.map(TenantChange::Suspended));
        let copies = self.copies.map(Option::unwrap_or_default);
        changes.extend(copies.map(TenantChange::Replication));
        if let Some(regions) = self.regions {
            let regions = names.ids(&regions.unwrap_or_default())?;
            changes.push(TenantChange::Regions(regions));
        }
        Ok(changes)
    }
}

/// The receipt of an erasure as JSON.
pub(crate) fn receipt_json(sessions: &dyn Sessions, receipt: &Receipt) -> Value {
    let names = RegionNames::known(sessions);
    let regions: Vec<String> = receipt
        .regions
        .iter()
        .map(|it| names.name_of(*it))
        .collect();
    let nodes: Vec<u64> = receipt.nodes.iter().map(|node| node.0).collect();
    let status = match receipt.is_complete() {
        true => "complete",
        false => "pending",
    };
    json!({"status": status, "missing": {"regions": regions, "nodes": nodes}})
}

/// A tenant as JSON.
pub(crate) fn tenant_json(tenant: &Tenant, plans: &Plans, names: &RegionNames) -> Value {
    let residency = &tenant.residency;
    let pinned = residency.is_pinned().then(|| {
        let regions = residency.allowed.iter();
        regions.map(|it| names.name_of(*it)).collect::<Vec<_>>()
    });
    let member = |member: &model::tenant::Member| {
        json!({
            "name": member.name,
            "role": member.role,
            "added": format_date(member.added),
        })
    };
    let term = tenant.current();
    json!({
        "name": tenant.name,
        "title": tenant.title,
        "created": format_date(tenant.created),
        "plan": term.map(|term| &term.plan),
        "developers": term.map(|term| term.developers),
        "teams": term.map(|term| term.teams),
        "suspended": tenant.suspended,
        "erased": tenant.erased.map(format_date),
        "limits": tenant.limits(plans),
        "retention": tenant.retention(plans),
        "terms": tenant.terms,
        "members": tenant.members.iter().map(member).collect::<Vec<_>>(),
        "spendingCapMicroDollars": tenant.spending_cap,
        "spendingCapRefusesUse": tenant.cap_refuses_use,
        "alertsMicroDollars": tenant.alerts,
        "regions": pinned,
        "ledgerRegion": names.name_of(residency.ledger_region),
        "copies": tenant.replication,
        "version": tenant.version,
    })
}
