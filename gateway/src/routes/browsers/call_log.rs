//! Shows what API keys have done with a session's page tools and `fetch`.

use std::collections::BTreeMap;

use api::agents::{PageCall, PageCallOutcome, PageCalls};
use axum::response::Response;
use document::sharing::{CallLog, CallOutcome};
use interface::ShareOp;
use model::date::format_date;
use model::tenant::{KeyId, is_sealed};

use crate::call::Call;
use crate::error::ApiError;
use crate::respond::Answer;
use crate::routes::sharing::{carry_out, report_of};

/// The names of the tenant's keys, if the log has sealed ones. The log is shown even if they cannot be opened.
async fn open_names(call: &Call, log: &CallLog) -> BTreeMap<KeyId, String> {
    if !log.newest_first().any(|entry| is_sealed(&entry.key_name)) {
        return BTreeMap::new();
    }
    let keys = call.app.tenancy.keys(call.caller.tenant);
    let keys = call.wait_for_regions(keys).await.into_iter().flatten();
    let open = keys.filter(|key| !is_sealed(&key.name));
    open.map(|key| (key.id, key.name)).collect()
}

pub(crate) async fn list(call: Call) -> Result<Response, ApiError> {
    let report = report_of(carry_out(&call, ShareOp::Browsing).await?)?;
    let log = &report.browsing.calls;
    let names = open_names(&call, log).await;
    let calls = log.newest_first().map(|entry| {
        let key = entry.key.map(KeyId);
        let name = if is_sealed(&entry.key_name) {
            key.and_then(|key| names.get(&key))
        } else {
            Some(&entry.key_name)
        };
        PageCall {
            at: format_date(entry.at),
            key: key.map(|key| key.to_string()),
            name: name.cloned().unwrap_or_default(),
            tool: entry.tool.clone(),
            host: entry.host.clone(),
            path: entry.path.clone(),
            status: entry.status,
            outcome: match entry.outcome {
                CallOutcome::Ok => PageCallOutcome::Ok,
                CallOutcome::Refused => PageCallOutcome::Refused,
                CallOutcome::Failed => PageCallOutcome::Failed,
            },
        }
    });
    let calls = PageCalls {
        calls: calls.collect(),
    };
    Answer::ok(&calls).send(&call).await
}
