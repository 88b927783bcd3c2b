//! The request that sets the number of replicas of a region: `regions/replicas`.

use api::admin::{ReplicasChanged, ReplicasInput};
use gateway::{AdminReply, AdminRequest};
use model::id::RegionId;
use model::meta::REPLICA_CHOICES;

use super::{AdminApi, AdminError, json_reply};

/// Answers `POST regions/replicas`.
pub(super) async fn set(
    store: &impl AdminApi,
    request: &AdminRequest,
) -> Result<AdminReply, AdminError> {
    let ReplicasInput { region, replicas } =
        serde_json::from_slice(&request.body).map_err(|_json| {
            AdminError::Refused("the body must be {\"region\": NAME, \"replicas\": N}".into())
        })?;
    if !REPLICA_CHOICES.contains(&replicas) {
        let reason = format!("replicas must be 3, 5, 7 or 9, not {replicas}");
        return Err(AdminError::Refused(reason));
    }
    let status = store.status();
    let named = status.regions.iter().find(|it| it.name == region);
    let Some(id) = named.and_then(|it| RegionId::new(it.region)) else {
        let names: Vec<&str> = status.regions.iter().map(|it| it.name.as_str()).collect();
        let reason = format!("there is no region `{region}`: use {}", names.join(", "));
        return Err(AdminError::Refused(reason));
    };
    let changed = store.set_replicas(id, replicas).await;
    // Without an answer, the change may have been applied.
    if matches!(changed, Ok(()) | Err(AdminError::Unavailable(_))) {
        let on = format!("{region}: {replicas}");
        store
            .write_audit_record(&request.actor, "region.replicas", &on)
            .await;
    }
    changed?;
    let of_region = status.nodes.iter().filter(|node| node.region == id.get());
    let stores = of_region.filter(|node| node.role == "store" && node.phase != "leaving");
    let answer = ReplicasChanged {
        region,
        replicas,
        nodes: stores.count(),
    };
    json_reply(200, &answer)
}
