//! Shows which API keys have used a session. Looking at that is no use, and is not billed.

use api::activity::{Activity, KeyActivity};
use axum::response::Response;
use interface::Failure;
use model::date::format_date;
use model::id::SessionKey;

use crate::call::Call;
use crate::error::ApiError;
use crate::respond::Answer;
use crate::tenancy::RegionNames;

pub(super) async fn show(call: Call) -> Result<Response, ApiError> {
    let key = SessionKey::new(call.caller.tenant, call.session()?);
    let log = call.app.sessions.activity().ok_or(Failure::Upgrading)?;
    let scope = call.caller.access.scope.clone();
    let uses = log.activity_of(key, scope, call.deadline(0).time).await?;
    let regions = RegionNames::known(&*call.app.sessions);
    let keys = uses.iter().map(|used| KeyActivity {
        key: used.by.key.map(|id| id.to_string()),
        name: used.by.name.clone(),
        member: used.by.member.clone(),
        first_used: format_date(used.first),
        last_used: format_date(used.last),
        reads: used.reads,
        writes: used.writes,
        region: regions.name_of(used.region),
    });
    let activity = Activity {
        id: key.session.to_string(),
        last_used: uses.first().map(|used| format_date(used.last)),
        count: uses.len(),
        keys: keys.collect(),
    };
    Answer::ok(&activity).send(&call).await
}
