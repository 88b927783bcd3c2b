//! The request that sets the wanted number of shards of a region: `regions/shards`.

use api::admin::{ShardsChanged, ShardsInput};
use gateway::{AdminReply, AdminRequest};
use model::id::RegionId;
use model::status::RegionStatus;

use super::{AdminApi, AdminError, json_reply};

/// Answers `POST regions/shards`.
pub(super) async fn set(
    store: &impl AdminApi,
    request: &AdminRequest,
) -> Result<AdminReply, AdminError> {
    let ShardsInput { region, shards } =
        serde_json::from_slice(&request.body).map_err(|_json| {
            AdminError::Refused(
                "the body must be {\"region\": NAME, \"shards\": N}, with at most 256 shards"
                    .into(),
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
        store
            .write_audit_record(&request.actor, "region.shards", &on)
            .await;
    }
    changed?;
    let answer = ShardsChanged {
        region: found.name.clone(),
        shards: found.shards,
        wanted_shards: shards,
        canceled_splits: canceled_splits(found, shards),
    };
    json_reply(200, &answer)
}

/// How many splits a new wanted number cancels. One that has begun ends anyway.
fn canceled_splits(before: &RegionStatus, wanted: u16) -> u16 {
    let splitting = before.splitting.as_ref();
    let begun = splitting.map_or(0, |split| split.child.saturating_add(1));
    let kept = wanted.max(before.shards).max(begun);
    before.wanted_shards.saturating_sub(kept)
}

#[test]
fn a_lower_number_cancels_the_splits_that_have_not_begun() {
    let canceled = |wanted, child: Option<u16>| {
        let split = |child| model::status::SplitUnderWay {
            child,
            ..Default::default()
        };
        let before = RegionStatus {
            shards: 6,
            wanted_shards: 12,
            splitting: child.map(split),
            ..RegionStatus::default()
        };
        canceled_splits(&before, wanted)
    };
    assert_eq!([6, 8, 24].map(|wanted| canceled(wanted, None)), [6, 4, 0]);
    assert_eq!([5, 6].map(|child| canceled(6, Some(child))), [6, 5]);
}
