//! `pspd session activity`: the API keys that have used a session, the most recent first.

use api::activity::Activity;

use super::address::Address;
use crate::commands::output::{Output, cells, print, table};
use client::{Http, get, typed};
use environment::exit::Problem;

pub(super) async fn activity(
    cluster: &Http,
    session: &str,
    output: Option<Output>,
) -> Result<(), Problem> {
    let path = Address::id_or_name(session)?.path() + "/activity";
    let answer = get(cluster, &path).await?;
    if output == Some(Output::Json) {
        return print(&answer.to_string());
    }
    let heads = [
        "KEY", "NAME", "MEMBER", "READS", "WRITES", "FIRST", "LAST", "REGION",
    ];
    let rows = typed::<Activity>(&answer)?.keys.into_iter().map(|used| {
        let key = used.key.unwrap_or_else(|| "configured".to_owned());
        let name = Some(used.name).filter(|name| !name.is_empty());
        cells![
            key,
            name,
            used.member,
            used.reads,
            used.writes,
            used.first_used,
            used.last_used,
            used.region
        ]
    });
    table(heads, rows)
}
