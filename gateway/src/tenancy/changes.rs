//! Checks and makes changes of a tenant, each with its record in the audit log.

use model::format::Format;
use model::id::TenantId;
use model::meta::{TenantChange, TenantCommand};
use model::tenant::Tenant;
use serde_json::json;

use super::audited_admin::AuditedAdmin;
use crate::error::ApiError;

/// Describes a change for the audit log.
fn text_of(change: &TenantChange) -> String {
    match change {
        TenantChange::Title(title) => format!("title {title}"),
        TenantChange::Plan(plan) => format!("plan {plan}"),
        TenantChange::Teams(teams) => format!("teams {teams}"),
        TenantChange::Limits(limits) => format!("limits {}", json!(limits)),
        TenantChange::Retention(retention) => format!("retention {}", json!(retention)),
        TenantChange::Suspended(suspended) => format!("suspended {suspended}"),
        TenantChange::SetMember(name, role) => format!("member {name}, {}", json!(role)),
        TenantChange::RemoveMember(name) => format!("no member {name}"),
        TenantChange::SpendingCap(cap) => format!("spending cap {}", json!(cap)),
        TenantChange::CapRefusesUse(refuses) => format!("spending cap refuses use {refuses}"),
        TenantChange::Alerts(alerts) => format!("alerts {}", json!(alerts)),
        TenantChange::Replication(copies) => format!("copies {}", json!(copies)),
        TenantChange::Erase => "erased".to_owned(),
        TenantChange::Regions(regions) => {
            let regions: Vec<u16> = regions.iter().map(|region| region.get()).collect();
            format!("regions {}", json!(regions))
        }
    }
}

/// Whether a change only removes permissions.
fn is_removal(tenant: &Tenant, change: &TenantChange) -> bool {
    match change {
        TenantChange::RemoveMember(_) | TenantChange::Suspended(true) | TenantChange::Erase => true,
        TenantChange::SetMember(name, role) => {
            let member = tenant.member(name);
            member.is_some_and(|before| *role < before.role)
        }
        _ => false,
    }
}

/// Fails if the change would be refused.
async fn check(
    admin: &AuditedAdmin<'_>,
    tenant: TenantId,
    change: &TenantChange,
) -> Result<(), ApiError> {
    let change = change.clone();
    let command = TenantCommand::Change { tenant, change };
    admin.tenancy.check_change(&command).await?;
    Ok(())
}

/// Fails if any of the changes would be refused.
async fn check_all(
    admin: &AuditedAdmin<'_>,
    tenant: &Tenant,
    changes: &[TenantChange],
) -> Result<(), ApiError> {
    // How many regions are needed depends on the copies that are set in the same request.
    let sets_copies = changes
        .iter()
        .any(|change| matches!(change, TenantChange::Replication(_)));
    for change in changes {
        let depends = sets_copies && matches!(change, TenantChange::Regions(_));
        if !depends && !is_removal(tenant, change) {
            check(admin, tenant.id, change).await?;
        }
    }
    Ok(())
}

/// Names a member as the tenant has it, whatever the letter case and the spaces around the name.
fn with_known_spelling(tenant: &Tenant, change: TenantChange) -> TenantChange {
    let known = |name: &str| tenant.member_like(name).map(|member| member.name.clone());
    match change {
        TenantChange::SetMember(name, role) => {
            TenantChange::SetMember(known(&name).unwrap_or_else(|| name.trim().to_owned()), role)
        }
        TenantChange::RemoveMember(name) => {
            TenantChange::RemoveMember(known(&name).unwrap_or(name))
        }
        change => change,
    }
}

/// Makes all changes or none, and returns the tenant's new state.
pub(crate) async fn change(
    admin: &AuditedAdmin<'_>,
    tenant: Tenant,
    changes: Vec<TenantChange>,
) -> Result<Tenant, ApiError> {
    let changes = changes
        .into_iter()
        .map(|change| with_known_spelling(&tenant, change));
    let mut changes: Vec<TenantChange> = changes.collect();
    changes.sort_by_key(|change| !is_removal(&tenant, change));
    if changes.len() < 2 || admin.tenancy.format() < Format::PLAN_PERIODS {
        return change_in_turn(admin, tenant, changes).await;
    }
    let texts: Vec<String> = changes.iter().map(text_of).collect();
    let command = TenantCommand::ChangeAll {
        tenant: tenant.id,
        changes: changes.clone(),
    };
    admin.tenancy.check_change(&command).await?;
    let changed = admin.tenancy.change_tenant_at_once(tenant.id, changes);
    admin
        .grant_all(tenant.id, "tenant.change", &texts, changed)
        .await
}

/// Checks all changes, then makes them one after another. Removals must come first, because grants may have to wait for
/// a log.
async fn change_in_turn(
    admin: &AuditedAdmin<'_>,
    mut tenant: Tenant,
    changes: Vec<TenantChange>,
) -> Result<Tenant, ApiError> {
    if changes.len() > 1 {
        check_all(admin, &tenant, &changes).await?;
    }
    for change in changes {
        let (id, text, is_removal) = (tenant.id, text_of(&change), is_removal(&tenant, &change));
        let act = ("tenant.change", text.as_str());
        tenant = if is_removal {
            let changed = admin.tenancy.change_tenant(id, change);
            admin.revoke(id, act.0, act.1, changed).await?
        } else {
            // Check again: the change may depend on those that were made before it.
            check(admin, id, &change).await?;
            let changed = admin.tenancy.change_tenant(id, change);
            admin.grant(id, act.0, act.1, changed).await?
        };
    }
    Ok(tenant)
}
