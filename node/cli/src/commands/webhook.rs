//! `pspd webhook`: the endpoints of the API key's tenant.

use std::time::Duration;

use api::webhooks::{Deliveries, WebhookInput, WebhookTest, Webhooks};
use client::{Call, Http, get, json_of, typed};
use environment::exit::{Exit, Problem};
use environment::{console, progress};
use http::Method;
use model::shard::webhooks::EndpointId;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::Context;
use super::args::webhook::WebhookCommand;
use super::output::{Output, cells, pretty, table};

const WEBHOOKS: &str = "/api/v2/webhooks";
/// How long `test` waits for the first attempt, and how often it asks.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: &Context, command: WebhookCommand) -> Result<(), Problem> {
    let (servers, output) = (&context.sessions()?, context.output());
    let answer = match command {
        WebhookCommand::Add {
            url,
            events,
            format,
        } => {
            let key = format!("{:032x}", rand::random::<u128>());
            let call = Call::new(Method::POST, WEBHOOKS)
                .json(&WebhookInput {
                    url,
                    events,
                    format,
                })
                .header("idempotency-key", key);
            json_of(&servers.exchange_twice(&call).await?.body)?
        }
        WebhookCommand::Ls => return print_endpoints(&get(servers, WEBHOOKS).await?, output),
        WebhookCommand::Deliveries { id } => {
            return print_deliveries(&deliveries(servers, id).await?, output);
        }
        WebhookCommand::Test { id } => send_test(servers, id).await?,
        WebhookCommand::Resume { id } => call(servers, Method::POST, id, "/resume").await?,
        WebhookCommand::Rm { id } => call(servers, Method::DELETE, id, "").await?,
    };
    pretty(&answer, output)
}

async fn call(
    servers: &Http,
    method: Method,
    id: EndpointId,
    route: &str,
) -> Result<Value, Problem> {
    let path = format!("{WEBHOOKS}/{id}{route}");
    json_of(&servers.call(&Call::new(method, &path)).await?)
}

async fn deliveries(servers: &Http, id: EndpointId) -> Result<Value, Problem> {
    call(servers, Method::GET, id, "/deliveries").await
}

/// Returns the delivery of a test event that the endpoint has accepted.
async fn send_test(servers: &Http, id: EndpointId) -> Result<Value, Problem> {
    let event = typed::<WebhookTest>(&call(servers, Method::POST, id, "/test").await?)?.id;
    let hint = format!("it is tried for a day: `pspd webhook deliveries {id}` shows {event}");
    progress::say("waiting for the endpoint's answer");
    let end = Instant::now() + TEST_TIMEOUT;
    while Instant::now() < end {
        sleep(POLL_INTERVAL).await;
        let listed = typed::<Deliveries>(&deliveries(servers, id).await?)?.deliveries;
        let Some(tried) = listed
            .iter()
            .find(|delivery| delivery.id == event && delivery.attempts > 0)
        else {
            continue;
        };
        let hint = match tried.http_status {
            Some(410) => {
                format!("a 410 disables the endpoint: fix it, then run `pspd webhook resume {id}`")
            }
            _ => hint,
        };
        return match &tried.error {
            None => Ok(api::to_json(tried)),
            Some(error) => Err(Problem::new(
                Exit::Failed,
                format!("the test event was not delivered. {error}"),
            )
            .hint(hint)),
        };
    }
    Err(Problem::new(
        Exit::Unknown,
        "the test event is queued, and its result is not known yet",
    )
    .hint(hint))
}

fn print_endpoints(answer: &Value, output: Option<Output>) -> Result<(), Problem> {
    if output == Some(Output::Json) {
        return pretty(answer, output);
    }
    let rows = typed::<Webhooks>(answer)?
        .webhooks
        .into_iter()
        .map(|endpoint| {
            let (state, counts) = (
                if endpoint.disabled {
                    "disabled"
                } else if endpoint.paused {
                    "paused"
                } else {
                    "active"
                },
                endpoint.counts,
            );
            cells![
                endpoint.id,
                state,
                counts.pending,
                counts.delivered,
                counts.failed,
                counts.dropped,
                endpoint.url,
                endpoint.events
            ]
        });
    table(
        [
            "ID",
            "STATE",
            "PENDING",
            "DELIVERED",
            "FAILED",
            "DROPPED",
            "URL",
            "EVENTS",
        ],
        rows,
    )
}

fn print_deliveries(answer: &Value, output: Option<Output>) -> Result<(), Problem> {
    if output == Some(Output::Json) {
        return pretty(answer, output);
    }
    let Deliveries { deliveries, counts } = typed(answer)?;
    if counts.dropped > 0 {
        console::note(&format!(
            "{} events were dropped, because the endpoint's queue was full",
            counts.dropped
        ));
    }
    let rows = deliveries.into_iter().map(|row| {
        cells![
            row.id,
            row.kind,
            row.timestamp,
            row.status,
            row.attempts,
            row.next_try,
            row.error
        ]
    });
    table(
        [
            "EVENT", "TYPE", "TIME", "STATUS", "ATTEMPTS", "NEXT TRY", "ERROR",
        ],
        rows,
    )
}
