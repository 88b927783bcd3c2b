//! Alerts and deletions on their way into a webhook queue.

use document::sharing::SiteChange;
use futures::future::{join, join_all};
use model::id::{GroupId, SessionKey};
use model::meta::{MetaCommand, TenantCommand};
use model::shard::webhooks::{
    Endpoint, EndpointId, Subject, TenantWebhooks, WebhookKind, WebhookStep,
};
use model::shard::{BillingStep, Command, audit_head};

use super::*;
use crate::events::details::open_details;

const REPORTED: &str = "NeedsLogin shop a.test reported";

impl Shop {
    fn ledger(&self) -> GroupId {
        model::placement::ledger_group(TENANT, self.0.region(), 3)
    }

    fn webhooks(&self) -> TenantWebhooks {
        TenantWebhooks::load(&self.0.group_by_id(self.ledger()).stored(NodeId(3)), TENANT).unwrap()
    }

    async fn subscribe(&self, kind: WebhookKind) {
        let add = WebhookStep::Add(Endpoint {
            id: EndpointId(secret::random()),
            target: Blob::default(),
            kinds: [kind].into_iter().collect(),
            created: self.0.clock.now(),
            is_paused: false,
        });
        self.0
            .group_by_id(self.ledger())
            .commit(Command::Billing(BillingStep::Webhooks(
                TENANT,
                Box::new(add),
            )));
        let subscribe = TenantCommand::Subscribe(TENANT, self.webhooks().subscription());
        let meta = self.0.service(1).parts.core.node.meta().unwrap();
        meta.change(MetaCommand::Tenants(subscribe)).await.unwrap();
    }

    fn change_site(&self, change: SiteChange) -> Call<'_> {
        let site = "a.test".to_owned();
        self.share(ShareOp::Change { site, change })
    }

    async fn report_logout(&self) {
        self.change_site(SiteChange::Report {
            evidence: model::tagged::Added(None),
            is_ok: false,
            version: None,
        })
        .ok()
        .await;
    }

    /// Runs the jobs for an even number of seconds, and starts them anew every two. Returns the queued events.
    async fn events_after(&self, seconds: u32) -> Vec<String> {
        let services = [1, 2, 3].map(|node| self.0.service(node));
        for _ in 0..seconds / 2 {
            self.0.clock.advance(SECOND * 2);
            let jobs = services.iter().map(|it| {
                join(
                    it.parts.alerter.fire_alerts(),
                    it.parts.event_relay.relay_events(),
                )
            });
            timeout(SECOND * 2, join_all(jobs)).await.unwrap_err();
        }
        let (state, sender) = (
            self.0.group_by_id(self.ledger()).stored(NodeId(3)),
            self.0.service(4),
        );
        let (core, mut lines) = (&sender.parts.core, Vec::new());
        for (_, queue) in self.webhooks().endpoints {
            for (_, delivery) in queue.first(&state, 100).unwrap() {
                let mut words = vec![format!("{:?}", delivery.event.kind)];
                if let Subject::Session(session, Some(sealed)) = &delivery.event.subject {
                    assert!(!sealed.0.windows(4).any(|bytes| bytes == b"shop"));
                    let (key, deadline) = (SessionKey::new(TENANT, *session), Instant::now() + TTL);
                    let details = open_details(
                        &core.node,
                        &core.router,
                        &core.regions,
                        key,
                        sealed,
                        deadline,
                    );
                    let details = details.await.unwrap().unwrap_or_default();
                    words.extend(
                        [details.name, details.site, details.reason]
                            .into_iter()
                            .flatten(),
                    );
                }
                lines.push(words.join(" "));
            }
        }
        lines
    }
}

#[tokio::test(start_paused = true)]
async fn each_episode_is_queued_once_unless_an_agent_logs_in_by_itself() {
    let (shop, _) = Shop::saved().await;
    shop.subscribe(WebhookKind::NeedsLogin).await;
    shop.report_logout().await;
    let token = shop.lock().await;
    assert!(shop.events_after(30).await.is_empty());
    shop.save(&[("a.test", "a-2")]).with(token).ok().await;
    shop.release(token).ok().await;
    assert!(shop.events_after(10).await.is_empty());
    for _ in 0..2 {
        shop.report_logout().await;
        assert_eq!(shop.events_after(8).await, [REPORTED]);
    }
    shop.save(&[("a.test", "a-3")]).ok().await;
    shop.report_logout().await;
    assert_eq!(shop.events_after(8).await, [REPORTED; 2]);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_refresh_alerts_when_its_lock_is_released_or_runs_out() {
    for is_released in [true, false] {
        let (shop, _) = Shop::saved().await;
        shop.subscribe(WebhookKind::NeedsLogin).await;
        let token = shop.lock().await;
        shop.change_site(SiteChange::BeginRefresh { generation: 1 })
            .with(token)
            .ok()
            .await;
        assert!(shop.events_after(10).await.is_empty());
        if is_released {
            shop.release(token).ok().await;
        } else {
            shop.0.clock.advance(TTL);
        }
        assert_eq!(
            shop.events_after(8).await,
            ["NeedsLogin shop a.test interrupted"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn time_alone_alerts_also_for_an_endpoint_that_comes_later_and_idle_sessions_cost_nothing() {
    let (shop, day) = (Shop::free(), Duration::from_hours(24));
    let end = shop.0.clock.now().plus(day * 2).0 / 1000;
    let body = login(&[("a.test", "a-1")]).replace("true", &format!(r#"true,"expires":{end}"#));
    let session = shop.call(WriteOp::Put(blob(&body))).ok().await.session;
    shop.subscribe(WebhookKind::EndsSoon).await;
    assert!(shop.events_after(2).await.is_empty());
    let soon = "EndsSoon shop a.test end";
    for _ in 0..2 {
        shop.0.clock.advance(day);
        assert_eq!(shop.events_after(8).await, [soon]);
        let before = shop.0.group(session).stored(NodeId(1));
        shop.events_after(8).await;
        assert_eq!(shop.0.group(session).stored(NodeId(1)), before);
    }
    shop.subscribe(WebhookKind::NeedsLogin).await;
    assert_eq!(
        shop.events_after(2).await,
        [soon, "NeedsLogin shop a.test end"]
    );
}

#[tokio::test(start_paused = true)]
async fn killed_leaders_lose_and_repeat_no_event_and_an_erasure_destroys_its_details() {
    let (shop, session) = Shop::saved().await;
    let add_faults = || {
        for group in [shop.0.group(session), shop.0.group_by_id(shop.ledger())] {
            for node in [2, 3, 1] {
                group.fault(Fault::UnknownLost);
                group.fault(Fault::LeaderKilled(NodeId(node)));
            }
        }
    };
    shop.subscribe(WebhookKind::NeedsLogin).await;
    shop.subscribe(WebhookKind::SessionDeleted).await;
    shop.report_logout().await;
    add_faults();
    assert_eq!(shop.events_after(40).await, [REPORTED]);
    let mut delete = shop.call(WriteOp::Delete);
    delete.request.options.by = Some(std::sync::Arc::default());
    delete.ok().await;
    add_faults();
    assert_eq!(
        shop.events_after(40).await,
        [REPORTED, "SessionDeleted shop"]
    );
    let ledger = shop.0.group_by_id(shop.ledger()).stored(NodeId(3));
    assert_eq!(audit_head(&ledger, TENANT).unwrap().records, 1);
    shop.0.service(1).erase(TENANT, session, TTL).await.unwrap();
    assert_eq!(shop.events_after(2).await, ["NeedsLogin", "SessionDeleted"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_stays_with_the_parent_gets_its_details_from_the_child() {
    let shop = Shop::saved_for_child().await;
    shop.subscribe(WebhookKind::SessionDeleted).await;
    let mut delete = shop.call(WriteOp::Delete);
    delete.request.options.by = Some(std::sync::Arc::default());
    delete.ok().await;
    shop.0.splitter().split(ShardId(0)).await;
    assert_eq!(shop.events_after(4).await, ["SessionDeleted shop"]);
}
