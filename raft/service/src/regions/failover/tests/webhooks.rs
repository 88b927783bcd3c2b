//! Webhook endpoints get marks and invoices without a usage sink, outlive changes of keys, and take turns.

use std::collections::HashSet;

use model::meta::subscriptions::Subscription;
use model::shard::webhooks::{
    Attempt, AttemptResult, Endpoint, EndpointId, Target, WebhookKind, WebhookStep,
};

use super::*;

const URL: &str = "https://hooks.test/hush";
/// Longer than two rounds of the search for marks.
const TWO_ROUNDS: Duration = Duration::from_secs(15);

/// Adds an endpoint with a test event, through another region than the ledger's. The meta group is not told.
async fn register(users: &Clients, number: u8) {
    let (tenancy, id) = (users.regions.tenancy(US), EndpointId([number; 8]));
    let target = Target {
        url: URL.to_owned(),
        secret: "whsec_hush".to_owned(),
        format: model::shard::webhooks::EventFormat::Json,
    };
    let endpoint = Endpoint {
        id,
        target: tenancy
            .webhooks()
            .seal(users.tenant, &target)
            .await
            .unwrap(),
        kinds: WebhookKind::OFFERED.into_iter().collect(),
        created: users.regions.clock.now(),
        is_paused: false,
    };
    for step in [WebhookStep::Add(endpoint), WebhookStep::Test(id, random())] {
        tenancy.webhooks().apply(users.tenant, step).await.unwrap();
    }
}

/// Lets time pass, then accepts what is due.
async fn receive(users: &Clients) -> Vec<WebhookKind> {
    until_passed(TWO_ROUNDS).await;
    let (service, mut kinds) = (users.regions.service(EU), Vec::new());
    let queue = service.webhook_queue();
    for due in queue.due(&HashSet::new(), 10).unwrap() {
        assert_eq!(due.target.url, URL);
        for delivery in queue.deliveries(&due).await {
            kinds.push(delivery.event.kind);
            let attempt = Attempt {
                place: delivery.place,
                result: AttemptResult::Status(200),
            };
            queue.record(due.key, vec![attempt]).await.unwrap();
        }
    }
    kinds
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_gets_each_new_mark_and_invoice_once_without_a_usage_sink() {
    let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    users.create(EU).await;
    until_passed(TWO_ROUNDS).await;
    users.next_month();
    until_passed(TWO_ROUNDS).await;
    register(&users, 1).await;
    assert_eq!(receive(&users).await, [WebhookKind::Test]);
    let service = users.regions.service(AP);
    let known = service
        .parts
        .core
        .node
        .read_meta(|view| Subscription::load(view, users.tenant));
    assert!(known.unwrap().kinds.contains(WebhookKind::NeedsLogin));
    users.set(TenantChange::Alerts(vec![10_000])).await;
    users.create(US).await;
    assert_eq!(receive(&users).await, [WebhookKind::UsageMark]);
    users.next_month();
    assert_eq!(receive(&users).await, [WebhookKind::InvoiceClosed]);
    users.regions.restart_first(EU).await;
    assert_eq!(receive(&users).await, []);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_is_sealed_outlives_its_master_key_and_ends_with_its_tenant() {
    let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    register(&users, 1).await;
    for state in users.regions.stored(EU) {
        assert!(
            !state
                .0
                .values()
                .any(|value| value.windows(4).any(|part| part == b"hush"))
        );
    }
    users.change_master_key().await;
    until_passed(TWO_ROUNDS).await;
    users.regions.kill(EU);
    users.regions.write_master_keys(EU, &[2]);
    users.regions.start(EU).await;
    assert_eq!(receive(&users).await, [WebhookKind::Test]);
    register(&users, 2).await;
    users.set(TenantChange::Erase).await;
    assert_eq!(receive(&users).await, []);
    let tenancy = users.regions.tenancy(EU);
    assert_eq!(
        tenancy
            .webhooks()
            .load(users.tenant)
            .await
            .unwrap()
            .endpoints,
        []
    );
}

#[tokio::test(start_paused = true)]
async fn tenants_take_turns_and_one_with_a_busy_endpoint_comes_last() {
    let mut users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    let first = users.tenant;
    register(&users, 1).await;
    register(&users, 2).await;
    users.tenant = make_tenant(&users.regions, "other", NO_COPIES, &[]).await;
    register(&users, 1).await;
    let (service, mut busy) = (users.regions.service(EU), HashSet::new());
    let next = |busy: &HashSet<_>| service.webhook_queue().due(busy, 1).unwrap()[0].key;
    let turns = [next(&busy), next(&busy), next(&busy)];
    assert_eq!(turns.map(|key| key.tenant), [first, users.tenant, first]);
    busy.insert(turns[0]);
    assert_eq!([next(&busy), next(&busy)], [turns[1]; 2]);
    busy.insert(turns[1]);
    assert_eq!(next(&busy).endpoint, EndpointId([2; 8]));
}
