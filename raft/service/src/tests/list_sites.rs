//! Sites in lists: their health, the filters, and sessions of earlier formats.

use std::collections::BTreeSet;

use document::sharing::Health;
use interface::{ListRequest, ListedSession};
use model::format::Format;
use model::id::NodeId;
use model::shard::{self, Command, Live, Record};

use super::*;
use crate::testing::requests::first_page;

/// A document with a login cookie for each host, which ends after so many hours.
pub(super) fn logins(region: &FakeRegion, hosts: &[(&str, u64)]) -> String {
    let cookies = hosts.iter().map(|(host, hours)| {
        let ends = region.clock.now().0 / 1000 + hours * 3600;
        format!(
            r#"{{"name":"sid","value":"1","domain":"{host}","path":"/","httpOnly":true,"expires":{ends}}}"#
        )
    });
    let cookies = cookies.collect::<Vec<_>>().join(",");
    format!(r#"{{"cookies":[{cookies}]}}"#)
}

pub(super) async fn log_in(region: &FakeRegion, hosts: &[(&str, u64)]) -> SessionId {
    create_session(region, &logins(region, hosts)).await
}

fn filter(site: Option<&str>, health: Option<Health>) -> ListRequest {
    ListRequest {
        site: site.map(str::to_owned),
        health,
        ..first_page(TENANT, 1000, Duration::from_secs(5))
    }
}

/// The rows of all pages and the number of pages, from node 2, which has no replica.
async fn rows(region: &FakeRegion, mut request: ListRequest) -> (Vec<ListedSession>, usize) {
    let (service, mut rows) = (region.service(2), Vec::new());
    for pages in 1..100 {
        let page = service.list(request.clone(), &NoPermit).await.unwrap();
        rows.extend(page.sessions);
        if page.next.is_none() {
            return (rows, pages);
        }
        request.after = page.next;
    }
    panic!("the pages do not end");
}

async fn assert_finds(region: &FakeRegion, request: ListRequest, wanted: &[SessionId]) {
    let (rows, _) = rows(region, request.clone()).await;
    let found: BTreeSet<SessionId> = rows.iter().map(|row| row.session).collect();
    let wanted: BTreeSet<SessionId> = wanted.iter().copied().collect();
    assert_eq!(found, wanted, "{request:?}");
}

fn record(region: &FakeRegion, session: SessionId) -> Live {
    let state = region.group(session).stored(NodeId(1));
    match Record::load(&state, TENANT, session).unwrap() {
        Some(Record::Live(live)) => live,
        other => panic!("{other:?}"),
    }
}

fn is_indexed(region: &FakeRegion) -> bool {
    let mut states = region.groups().map(|group| group.stored(NodeId(1)));
    states.all(|state| !shard::has_unindexed_sites(&state, TENANT).unwrap())
}

/// Runs the indexer for some rounds of the paused clock.
pub(super) async fn run_indexer(region: &FakeRegion) {
    let service = region.service(1);
    let rounds = service.parts.site_indexer.index_sites();
    let ended = tokio::time::timeout(Duration::from_mins(3), rounds).await;
    assert!(ended.is_err());
}

#[tokio::test]
async fn filters_find_by_site_and_by_the_health_of_that_site_at_this_time() {
    let region = region(2, 1);
    let both = log_in(&region, &[("www.a.example", 100), ("b.example", 2)]).await;
    let only_a = log_in(&region, &[("a.example", 2)]).await;
    create_session(&region, "{}").await;
    assert!(is_indexed(&region));
    let (site, soon) = (Some("a.example"), Some(Health::EndsSoon));
    let ended = Some(Health::NeedsLogin);
    assert_finds(&region, filter(site, None), &[both, only_a]).await;
    assert_finds(&region, filter(None, soon), &[both, only_a]).await;
    assert_finds(&region, filter(site, soon), &[only_a]).await;
    assert_finds(&region, filter(None, ended), &[]).await;

    region.clock.advance(Duration::from_hours(3));
    assert_finds(&region, filter(None, soon), &[]).await;
    assert_finds(&region, filter(None, ended), &[both, only_a]).await;

    let elsewhere = logins(&region, &[("c.example", 100)]);
    put(&region, only_a, &elsewhere).await.unwrap();
    assert_finds(&region, filter(site, None), &[both]).await;
    assert_finds(&region, filter(Some("c.example"), None), &[only_a]).await;
    delete(&region, both).await;
    assert!(is_indexed(&region));
}

#[tokio::test]
async fn a_row_of_very_many_sites_keeps_the_requested_and_the_urgent_ones() {
    let region = region(2, 1);
    let names: Vec<String> = (200..400).map(|at| format!("s{at}.example")).collect();
    let mut hosts: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 100)).collect();
    hosts.push(("z.example", 2));
    log_in(&region, &hosts).await;
    let (rows, _) = rows(&region, filter(Some("s399.example"), None)).await;
    let last = [
        ("s399.example".to_owned(), Health::Ok),
        ("z.example".to_owned(), Health::EndsSoon),
    ];
    assert_eq!(rows[0].health[62..], last);
}

#[tokio::test(start_paused = true)]
async fn before_the_upgrade_filters_are_refused_and_nothing_is_indexed() {
    let region = region(2, 1);
    region.write_format(Format::SESSION_NAMES);
    let session = log_in(&region, &[("a.example", 100)]).await;
    let before = record(&region, session);
    run_indexer(&region).await;
    assert_eq!(record(&region, session), before);
    assert!(!before.has_indexed_sites());
    let (all, _) = rows(&region, filter(None, None)).await;
    assert!(all[0].health.is_empty());
    let service = region.service(2);
    let refused = service.list(filter(None, Some(Health::Ok)), &NoPermit);
    assert_eq!(refused.await.unwrap_err(), Failure::Upgrading);
}

#[tokio::test(start_paused = true)]
async fn older_sessions_are_found_at_once_and_indexed_without_a_version_or_a_bill() {
    let config = ServiceConfig {
        max_list_records: 4,
        ..config()
    };
    let region = FakeRegion::new(2, 1, 3, &config);
    region.write_format(Format::SESSION_NAMES);
    let old = log_in(&region, &[("a.example", 10_000)]).await;
    let deleted = log_in(&region, &[("a.example", 10_000)]).await;
    for _ in 0..20 {
        create_session(&region, "{}").await;
    }
    let expired = r#"{"timestamps":{"expires":"2001-01-01T00:00:00Z"}}"#;
    region.clock.advance(Duration::from_hours(40 * 24));
    create_session(&region, expired).await;
    delete(&region, deleted).await;
    region.write_format(Format::NEWEST);
    let request = filter(Some("a.example"), Some(Health::Ok));
    assert_finds(&region, request.clone(), &[old]).await;
    assert!(rows(&region, request.clone()).await.1 > 1);

    let facts = |live: Live| (live.version, live.updated, live.active_months);
    let before = facts(record(&region, old));
    run_indexer(&region).await;
    assert!(is_indexed(&region));
    assert_eq!(facts(record(&region, old)), before);
    let (found, pages) = rows(&region, request.clone()).await;
    assert_eq!((found.len(), pages), (1, 1));

    region.group(deleted).commit(Command::Undelete {
        by: model::tagged::Added::default(),
        tenant: TENANT,
        session: deleted,
        policy: Policy::default(),
    });
    assert!(!is_indexed(&region));
    assert_finds(&region, request.clone(), &[old, deleted]).await;
    run_indexer(&region).await;
    assert!(is_indexed(&region));
    assert_finds(&region, request, &[old, deleted]).await;
}

#[tokio::test]
async fn filters_find_a_site_that_the_table_has_no_room_for() {
    let region = region(2, 1);
    let names: Vec<String> = (0..256).map(|at| format!("s{at}.example")).collect();
    let mut hosts: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 100)).collect();
    let large = log_in(&region, &hosts).await;
    hosts.push(("z.example", 2));
    put(&region, large, &logins(&region, &hosts)).await.unwrap();
    let small = log_in(&region, &[("z.example", 100)]).await;
    assert_finds(&region, filter(Some("z.example"), None), &[large, small]).await;
    assert_finds(&region, filter(None, Some(Health::EndsSoon)), &[large]).await;
    assert_finds(&region, filter(Some("y.example"), None), &[]).await;
}

#[tokio::test]
async fn a_site_that_comes_and_goes_leaves_the_index_alone_and_is_found_only_while_it_is_there() {
    let region = region(2, 1);
    let hosts = [("a.example", 100), ("b.example", 100)];
    let session = log_in(&region, &hosts).await;
    let tokens = record(&region, session).index_tokens;
    for count in [1, 2, 1] {
        put(&region, session, &logins(&region, &hosts[..count]))
            .await
            .unwrap();
        assert_eq!(record(&region, session).index_tokens, tokens);
        let wanted = vec![session; count - 1];
        assert_finds(&region, filter(Some("b.example"), None), &wanted).await;
    }
    for number in 0..10 {
        let host = format!("s{number}.example");
        put(&region, session, &logins(&region, &[(host.as_str(), 100)]))
            .await
            .unwrap();
        assert!(record(&region, session).index_tokens.len() < tokens.len() + 4);
    }
}
