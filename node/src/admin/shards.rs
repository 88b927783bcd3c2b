//! The request that sets the wanted number of shards of a region: `regions/shards`.

use api::admin::{ShardsChanged, ShardsInput};
use gateway::AdminReply;
use model::id::RegionId;

use super::{AdminApi, AdminError, json_reply};

/// Answers `POST regions/shards`.
pub(super) async fn set(store: &dyn AdminApi, body: &[u8]) -> Result<AdminReply, AdminError> {
    let ShardsInput { region, shards } = serde_json::from_slice(body).map_err(|_json| {
        AdminError::Refused(
            "the body must be {\"region\": NAME, \"shards\": N}, with at most 256 shards".into(),
        )
    })?;
    let status = store.status();
    // A split cannot be undone, so the region is not taken from the node that happens to be asked.
    let found = match (&region, &status.regions[..]) {
        (Some(name), regions) => regions.iter().find(|it| it.name == *name),
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    let Some((found, id)) = found.and_then(|it| Some((it, RegionId::new(it.region)?))) else {
        let names: Vec<&str> = status.regions.iter().map(|it| it.name.as_str()).collect();
        let names = names.join(", ");
        return Err(AdminError::Refused(match region {
            Some(region) => format!("there is no region `{region}`: use {names}"),
            None => format!("name the region (--region): one of {names}"),
        }));
    };
    let changed = store.set_shards(id, shards).await;
    // Without an answer, the change may have been applied.
    if matches!(changed, Ok(()) | Err(AdminError::Unavailable(_))) {
        let on = format!("{}: {shards}", found.name);
        store.write_audit_record("region.shards", &on).await;
    }
    changed?;
    let answer = ShardsChanged {
        region: found.name.clone(),
        shards: found.shards,
        wanted_shards: shards,
    };
    json_reply(200, &answer)
}
