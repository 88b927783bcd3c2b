//! Makes the plans of a new cluster keep older versions of sessions, so that a login can be restored after an empty one
//! was saved over it.
//!
//! The command that creates a cluster gives it plans that keep no older versions. Released programs apply this command
//! too, so it cannot change. So in the cluster's first minutes, the leader of the meta group proposes the same plans
//! again, with older versions, unless an operator has changed them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use model::calendar::Month;
use model::id::TenantId;
use model::meta::{MetaCommand, TenantCommand, tenants};
use model::tenant::{Plan, Plans, Retention};
use tokio::time::Instant;

use super::inner::Inner;
use super::probe;
use crate::group::view_of;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// For how long after its creation a cluster counts as new. Later, its plans stay as they are.
const NEW_CLUSTER_PERIOD: Duration = Duration::from_mins(5);

/// What the plans of a new cluster keep beside a session's current version.
const RETENTION: Retention = Retention {
    revisions: Some(5),
    revision_days: Some(30),
    ..Retention::NONE
};

/// Proposes [`RETENTION`] for each plan that has not been changed since the cluster was created, if this node leads the
/// meta group. Returns whether nothing is left to do.
pub(super) async fn propose_retention(inner: &Inner) -> bool {
    let Some(meta) = inner.meta() else {
        return true;
    };
    let Ok(view) = view_of(&meta.replica) else {
        return false;
    };
    // The default tenant is created together with the cluster, so it shows the cluster's age.
    let (Ok(plans), Ok(own)) = (Plans::load(&view), tenants::load(&view, TenantId::DEFAULT)) else {
        return false;
    };
    let Some(created) = own.map(|own| own.created) else {
        return false;
    };
    // The group's log time does not count: it stands still while the group has no new entries.
    let Some(now) = inner.clocks.trusted_median(&probe::all_nodes(inner)) else {
        return false;
    };
    let unchanged: Vec<TenantCommand> = plans.0.iter().filter_map(unchanged).collect();
    if unchanged.is_empty() || now.since(created) > NEW_CLUSTER_PERIOD {
        return true;
    }
    if meta.replica.role().is_ready_leader {
        let until = Instant::now() + PROPOSE_TIMEOUT;
        let proposals = unchanged
            .into_iter()
            .map(|plan| meta.propose(MetaCommand::Tenants(plan), until));
        // The next call checks the result.
        drop(join_all(proposals).await);
    }
    false
}

/// The command that makes a plan keep older versions, if the plan is as in a new cluster.
fn unchanged((name, versions): (&String, &BTreeMap<Month, Plan>)) -> Option<TenantCommand> {
    let (month, plan) = versions.first_key_value()?;
    let original = Plans::of_a_new_cluster(*month);
    (original.0.get(name) == Some(versions)).then(|| TenantCommand::PutPlan {
        name: name.clone(),
        plan: Plan {
            retention: RETENTION,
            ..plan.clone()
        },
    })
}
