//! Searches, and the journal of changed sessions. Node 2 has no replica.

use document::sharing::{Health, Unusable};
use interface::{JournalPositions, ListRequest, SearchRequest};
use model::format::Format;

use super::list_sites::{log_in, logins, run_indexer};
use super::*;
use crate::testing::requests::named_write;

async fn save(region: &FakeRegion, name: &str) -> SessionId {
    let request = write(region, new_session(region), WriteOp::Put(blob("{}")));
    region
        .write_named(1, named_write(name, request))
        .await
        .unwrap()
        .session
}

fn page(limit: usize) -> ListRequest {
    ListRequest::new(TENANT, limit, Duration::from_secs(5))
}

/// The sorted ids of all pages, and the number of pages.
async fn search(
    region: &FakeRegion,
    prefix: Option<&str>,
    health: Option<Health>,
) -> (Vec<SessionId>, usize) {
    let mut request = SearchRequest {
        filter: ListRequest { health, ..page(3) },
        prefix: prefix.map(str::to_owned),
        unusable: false,
        without: Vec::new(),
        after: None,
    };
    let mut found = Vec::new();
    for pages in 1..100 {
        let page = region.service(2).search(request.clone()).await.unwrap();
        assert!(page.sessions.len() <= 3);
        found.extend(page.sessions.iter().map(|listed| listed.session));
        request.after = page.next;
        if page.next.is_none() {
            found.sort_unstable();
            return (found, pages);
        }
    }
    panic!("the pages do not end");
}

#[tokio::test(start_paused = true)]
async fn each_beginning_finds_its_names_once_also_those_of_an_older_format() {
    let region = region(2, 1);
    region.write_format(Format::SESSION_NAMES);
    let long = "x".repeat(70);
    let names = (0..25).map(|number| format!("Shop-{number}"));
    let mut sessions = Vec::new();
    for name in names.chain([
        "s".to_owned(),
        "a+b@example.com".to_owned(),
        format!("{long}1"),
        format!("{long}2"),
    ]) {
        sessions.push((save(&region, &name).await, name.to_lowercase()));
    }
    sessions.sort();
    region.write_format(Format::SHARING);
    for _ in 0..2 {
        for prefix in [
            "S",
            "shop-",
            "shop-1",
            "shop-17",
            "shop-177",
            "hop",
            "\u{fc}",
            "A+B@",
            &long,
            &format!("{long}2"),
        ] {
            let wanted = sessions
                .iter()
                .filter(|(_, name)| name.starts_with(&prefix.to_lowercase()));
            let wanted: Vec<_> = wanted.map(|(session, _)| *session).collect();
            assert_eq!(
                search(&region, Some(prefix), None).await.0,
                wanted,
                "{prefix}"
            );
        }
        run_indexer(&region).await;
    }
}

#[tokio::test]
async fn a_search_does_not_read_the_logins_that_it_does_not_seek() {
    let region = FakeRegion::new(
        2,
        1,
        1,
        &ServiceConfig {
            max_list_records: 8,
            ..config()
        },
    );
    for _ in 0..40 {
        log_in(&region, &[("a.example", 100)]).await;
    }
    let named = save(&region, "shop").await;
    let ending = log_in(
        &region,
        &[("a.example", 2), ("b.example", 5), ("c.example", 9)],
    )
    .await;
    let (soon, ended) = (Some(Health::EndsSoon), Some(Health::NeedsLogin));
    assert_eq!(search(&region, Some("s"), None).await, (vec![named], 1));
    assert_eq!(search(&region, None, soon).await, (vec![ending], 1));
    assert_eq!(search(&region, None, ended).await, (vec![], 1));
    region.clock.advance(Duration::from_hours(6));
    for health in [soon, ended] {
        assert_eq!(search(&region, None, health).await, (vec![ending], 1));
    }
    put(
        &region,
        ending,
        &logins(
            &region,
            &[("a.example", 50), ("b.example", 50), ("c.example", 50)],
        ),
    )
    .await
    .unwrap();
    assert_eq!(search(&region, None, ended).await, (vec![], 1));
    region.clock.advance(Duration::from_hours(30));
    assert_eq!(search(&region, None, soon).await, (vec![ending], 1));
}

#[tokio::test]
async fn the_journal_has_each_changed_session_once_or_says_that_it_has_a_gap() {
    let region = region(2, 1);
    let mut positions = JournalPositions::new();
    let mut changed = async || {
        let changed = region
            .service(2)
            .changed(&page(100), &mut positions)
            .await
            .unwrap();
        (
            changed
                .sessions
                .iter()
                .map(|listed| listed.version)
                .collect::<Vec<_>>(),
            changed.resync,
        )
    };
    assert_eq!(changed().await, (vec![], true));
    let session = create_session(&region, "{}").await;
    put(&region, session, r#"{"name":"a"}"#).await.unwrap();
    assert_eq!(changed().await, (vec![version(2)], false));
    assert_eq!(changed().await, (vec![], false));
    for number in 0..257 {
        put(&region, session, &format!(r#"{{"name":"{number}"}}"#))
            .await
            .unwrap();
    }
    assert_eq!(changed().await, (vec![], true));
}

#[tokio::test(start_paused = true)]
async fn an_expired_login_is_found_as_unusable() {
    let region = region(2, 1);
    let body = blob(
        r#"{"cookies": [{"name": "sid", "value": "1", "domain": "shop.test"}], "timestamps": {"expires": "2020-01-01T00:00:00Z"}}"#,
    );
    let request = write(&region, new_session(&region), WriteOp::Put(body));
    let session = region
        .write_named(1, named_write("shop", request))
        .await
        .unwrap()
        .session;
    region.group(session).commit(model::shard::Command::Sweep);
    assert_eq!(
        unusable(&region).await,
        [(session, Some(Unusable::Expired))]
    );
}

#[tokio::test(start_paused = true)]
async fn an_empty_login_of_an_older_format_is_found_before_and_after_it_is_indexed() {
    let region = region(2, 1);
    region.write_format(Format::SESSION_NAMES);
    let empty = save(&region, "empty").await;
    let body = blob(&logins(&region, &[("a.example", 100)]));
    let request = write(&region, new_session(&region), WriteOp::Put(body));
    region
        .write_named(1, named_write("shop", request))
        .await
        .unwrap();
    region.write_format(Format::SHARING);
    assert_eq!(unusable(&region).await, [(empty, Some(Unusable::Empty))]);
    run_indexer(&region).await;
    assert_eq!(unusable(&region).await, [(empty, Some(Unusable::Empty))]);
}

async fn unusable(region: &FakeRegion) -> Vec<(SessionId, Option<Unusable>)> {
    let request = SearchRequest {
        filter: page(3),
        prefix: None,
        unusable: true,
        without: Vec::new(),
        after: None,
    };
    let found = region.service(2).search(request).await.unwrap().sessions;
    found.iter().map(|it| (it.session, it.unusable)).collect()
}
