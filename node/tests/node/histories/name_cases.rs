//! Fixed histories of names, through the real gateways and services of three regions.

use std::time::Duration;

use model::id::RegionId;
use serde_json::json;
use service::testing::{AP, EU, US};

use super::regions::{Regions, Request};

/// More than any month has.
const MONTH: Duration = Duration::from_hours(32 * 24);

impl Regions {
    /// Sends a request that must get this status. Returns the session of the answer.
    async fn expect(&self, from: RegionId, request: &Request, status: u16) -> String {
        let answer = self.send(from, request).await;
        assert_eq!(answer.status, status, "{}: {answer:?}", request.line);
        answer.id()
    }

    /// Sends a request without a body that must succeed. Returns the session of the answer.
    async fn ok(&self, from: RegionId, line: &str) -> String {
        self.expect(from, &Request::new(line), 200).await
    }

    /// Saves a new session under the name `shop`.
    async fn create(&self, from: RegionId, marker: &str) -> String {
        self.expect(from, &Request::save("shop", marker), 201).await
    }

    async fn create_unnamed(&self) -> String {
        let create = Request::new("POST ").body(json!({"name": "unrelated"}));
        self.expect(EU, &create, 201).await
    }

    async fn move_to_us(&self) {
        let request = Request::new("POST /@shop/move").body(json!({"region": "us"}));
        self.expect(EU, &request, 200).await;
    }

    async fn refused_save(&self, from: RegionId) {
        let request = Request::new("PUT /@shop").body(json!({"timestamps": {"expires": "soon"}}));
        self.expect(from, &request, 400).await;
    }
}

fn naming(session: &str) -> Request {
    Request::new(&format!("PUT /{session}/name")).body(json!({"name": "shop"}))
}

#[tokio::test(start_paused = true)]
async fn a_repeated_erasure_by_name_spares_the_next_session() {
    let regions = Regions::start().await;
    let old = regions.create(EU, "old").await;
    let erase = Request::new("POST /@shop/erase").key("once");
    assert_eq!(regions.expect(EU, &erase, 200).await, old);
    assert_eq!(regions.expect(US, &erase, 200).await, old);
    let new = regions.create(US, "new").await;
    assert_eq!(regions.expect(AP, &erase, 200).await, old);
    assert_eq!(regions.ok(EU, "GET /@shop").await, new);
}

#[tokio::test(start_paused = true)]
async fn writes_by_name_that_are_repeated_after_an_erasure_are_done_once() {
    for has_moved in [false, true] {
        let regions = Regions::start().await;
        let first = Request::save("shop", "first").key("first");
        let old = regions.expect(EU, &first, 201).await;
        if has_moved {
            regions.move_to_us().await;
        }
        let writes = [
            Request::save("shop", "second").key("second"),
            Request::new("PATCH /@shop")
                .body(json!({"name": "third"}))
                .key("third"),
            Request::new("DELETE /@shop").key("last"),
        ];
        let repeat = async |from| {
            assert_eq!(regions.expect(from, &first, 201).await, old);
            for write in &writes {
                assert_eq!(regions.expect(from, write, 200).await, old);
            }
        };
        repeat(EU).await;
        regions.ok(EU, &format!("POST /{old}/erase")).await;
        repeat(AP).await;
        assert!(regions.list(EU).await.is_empty());
        let new = regions.create(US, "new").await;
        repeat(US).await;
        let expected = (new, ("new".to_owned(), Some("shop".to_owned())));
        assert_eq!(regions.list(EU).await, [expected].into());
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_deletion_is_recognized_after_the_name_has_passed_on_twice() {
    let regions = Regions::start().await;
    let first = regions.create(EU, "first").await;
    let delete = Request::new("DELETE /@shop").key("once");
    regions.expect(EU, &delete, 200).await;
    regions.create(US, "second").await;
    regions.ok(US, "DELETE /@shop").await;
    let third = regions.create(AP, "third").await;
    assert_eq!(regions.expect(AP, &delete, 200).await, first);
    assert_eq!(regions.ok(EU, "GET /@shop").await, third);
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_name_is_pending_while_the_region_of_its_session_is_lost() {
    let regions = Regions::start().await;
    let copies = json!({"mode": "geo-sync", "whenSilent": "degrade", "failover": "automatic"});
    regions.set(json!({"copies": copies})).await;
    let session = regions.create(AP, "login").await;
    regions.ok(AP, "DELETE /@shop").await;
    regions.lose(AP).await;
    let receipt = regions.ask(US, "POST /@shop/erase").await;
    assert_eq!(
        (receipt.status, receipt.id()),
        (200, session),
        "{receipt:?}"
    );
    assert_eq!(receipt.json()["status"], "pending");
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_name_is_pending_while_the_only_region_of_its_session_is_down() {
    let regions = Regions::start().await;
    let session = regions.create(AP, "login").await;
    regions.ok(US, "GET /@shop").await;
    regions.cluster.kill(AP);
    let receipt = regions.ask(US, "POST /@shop/erase").await;
    assert_eq!(
        (receipt.status, receipt.id()),
        (200, session),
        "{receipt:?}"
    );
    assert_eq!(receipt.json()["status"], "pending");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_session_is_erased_if_it_had_the_version_of_the_condition() {
    let regions = Regions::start().await;
    for by_name in [false, true] {
        let session = regions.create(EU, "login").await;
        regions.move_to_us().await;
        regions.ok(EU, "DELETE /@shop").await;
        let address = if by_name { "@shop" } else { &session };
        let erase = |version: &str| {
            let tag = format!("\"{version}@{session}\"");
            Request::new(&format!("POST /{address}/erase")).header("if-match", &tag)
        };
        let receipt = Request::new(&format!("GET /{session}/erase"));
        regions.expect(AP, &erase("1.1"), 412).await;
        regions.expect(AP, &receipt, 404).await;
        assert_eq!(regions.expect(AP, &erase("2.1"), 200).await, session);
        regions.expect(AP, &receipt, 200).await;
        if !by_name {
            regions.expect(EU, &erase("2.1"), 200).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_undeleted_at_the_cap_gives_up_a_name_that_is_taken() {
    let regions = Regions::start().await;
    let old = regions.create(EU, "old").await;
    // The month ends within the week in which the session can be undeleted.
    regions.cluster.clock.advance(Duration::from_hours(16 * 24));
    regions.ok(EU, "DELETE /@shop").await;
    let new = regions.create(EU, "new").await;
    regions.reach_cap(Duration::from_hours(24)).await;
    regions.ok(US, &format!("POST /{old}/undelete")).await;
    let listed = regions.list(EU).await;
    let names = (listed[&old].1.as_deref(), listed[&new].1.as_deref());
    assert_eq!(names, (None, Some("shop")));
    // The session has not become active in this month.
    regions
        .expect(EU, &Request::new(&format!("GET /{old}")), 402)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_naming_that_the_cap_refuses_leaves_the_name_free() {
    let regions = Regions::start().await;
    let unrelated = regions.create_unnamed().await;
    regions.reach_cap(MONTH).await;
    regions.expect(US, &naming(&unrelated), 402).await;
    regions.remove_cap().await;
    assert_ne!(regions.create(AP, "login").await, unrelated);
    let listed = regions.list(EU).await;
    assert_eq!(listed[&unrelated], ("unrelated".to_owned(), None));
}

#[tokio::test(start_paused = true)]
async fn a_refused_save_keeps_no_other_session_from_its_name() {
    let regions = Regions::start().await;
    let old = regions.create(EU, "old").await;
    regions.ok(EU, "DELETE /@shop").await;
    regions.refused_save(EU).await;
    assert_eq!(regions.ok(US, "POST /@shop/undelete").await, old);
    assert_eq!(regions.ok(AP, "GET /@shop").await, old);

    regions.ok(EU, "DELETE /@shop").await;
    regions.refused_save(EU).await;
    let other = regions.create_unnamed().await;
    regions.expect(US, &naming(&other), 200).await;
    assert_eq!(regions.ok(AP, "GET /@shop").await, other);
}

#[tokio::test(start_paused = true)]
async fn a_watch_by_name_resumes_with_the_session_that_has_taken_the_name() {
    let regions = Regions::start().await;
    regions.create(EU, "first").await;
    let last = regions.watch(EU, "shop", None, ": watching").await.unwrap();
    regions.ok(EU, "DELETE /@shop").await;
    let new = regions.create(EU, "second").await;
    // One gateway has a replica of the session, and the other one polls.
    for from in [EU, US] {
        for last in [last.as_str(), "1.1", "1.2", "1.3"] {
            let id = regions.watch(from, "shop", Some(last), "second").await;
            assert_eq!(id, Ok(format!("1.1@{new}")));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_name_does_not_take_a_refused_save_in_a_silent_region_for_the_session() {
    let regions = Regions::start().await;
    regions.create(EU, "login").await;
    regions.ok(EU, "DELETE /@shop").await;
    regions.refused_save(AP).await;
    regions.cluster.kill(AP);
    regions
        .expect(US, &Request::new("POST /@shop/erase"), 503)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_deletion_with_a_key_needs_only_the_region_in_which_a_former_session_ended() {
    let regions = Regions::start().await;
    regions.create(EU, "old").await;
    for line in ["DELETE /@shop", "POST /@shop/undelete", "DELETE /@shop"] {
        regions.ok(EU, line).await;
    }
    let new = regions.create(EU, "new").await;
    regions.cluster.kill(AP);
    let delete = Request::new("DELETE /@shop").key("once");
    assert_eq!(regions.expect(EU, &delete, 200).await, new);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_deletion_waits_for_the_region_in_which_its_session_ended() {
    let regions = Regions::start().await;
    regions.create(EU, "old").await;
    regions.move_to_us().await;
    let delete = Request::new("DELETE /@shop").key("once");
    regions.expect(EU, &delete, 200).await;
    let new = regions.create(EU, "new").await;
    regions.cluster.kill(US);
    regions.expect(EU, &delete, 503).await;
    assert_eq!(regions.ok(EU, "GET /@shop").await, new);
}

#[tokio::test(start_paused = true)]
async fn a_refused_erasure_by_name_does_not_use_up_its_key() {
    let regions = Regions::start().await;
    let erase = |version: &str| {
        Request::new("POST /@shop/erase")
            .key("once")
            .header("if-match", version)
    };
    regions.create(EU, "old").await;
    regions.expect(EU, &erase("\"1.7\""), 412).await;
    regions.ok(EU, "DELETE /@shop").await;
    regions.expect(EU, &erase("\"1.7\""), 412).await;
    let new = regions.create(EU, "new").await;
    assert_eq!(regions.expect(EU, &erase("\"1.1\""), 200).await, new);
    let next = regions.create(EU, "next").await;
    assert_eq!(regions.expect(EU, &erase("\"1.1\""), 200).await, new);
    assert_eq!(regions.ok(EU, "GET /@shop").await, next);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_save_is_refused_and_a_new_one_warned_while_a_former_region_is_down() {
    for is_declared_lost in [false, true] {
        let regions = Regions::start().await;
        if is_declared_lost {
            let copies =
                json!({"mode": "geo-sync", "whenSilent": "degrade", "failover": "automatic"});
            regions.set(json!({"copies": copies})).await;
        }
        regions.create(AP, "old").await;
        regions.ok(AP, "DELETE /@shop").await;
        regions.create(EU, "new").await;
        if is_declared_lost {
            regions.lose(AP).await;
        } else {
            regions.cluster.kill(AP);
        }
        let save = |prefer: &str| {
            Request::save("shop", "next")
                .key("once")
                .header("prefer", prefer)
        };
        let refused = regions.send(EU, &save("handling=strict")).await;
        assert_eq!(refused.status, 503, "{refused:?}");
        assert!(
            refused.json()["details"]
                .to_string()
                .contains("Idempotency-Key")
        );
        let saved = regions.send(EU, &save("skip-unchanged")).await;
        assert_eq!(saved.status, 200, "{saved:?}");
        assert!(
            saved.json()["warnings"]
                .to_string()
                .contains("Idempotency-Key")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_name_finds_its_session_while_the_first_region_is_lost() {
    let regions = Regions::start().await;
    let copies = json!({"mode": "geo-sync", "whenSilent": "degrade", "failover": "automatic"});
    regions.set(json!({"copies": copies})).await;
    let session = regions.create(US, "login").await;
    regions.lose(EU).await;
    let erase = Request::new("POST /@shop/erase").key("once");
    let receipt = regions.send(US, &erase).await;
    assert_eq!(receipt.id(), session, "{receipt:?}");
    assert_eq!(receipt.json()["status"], "pending", "{receipt:?}");
}

#[tokio::test(start_paused = true)]
async fn an_erasure_by_name_points_to_the_id_while_the_only_region_of_its_names_is_lost() {
    let regions = Regions::start().await;
    let copies = json!({"mode": "geo-sync", "whenSilent": "degrade", "failover": "automatic"});
    regions.pin(&["eu", "us"]).await;
    regions.set(json!({"copies": copies})).await;
    let session = regions.create(US, "login").await;
    regions.lose(EU).await;
    let erase = Request::new("POST /@shop/erase").key("once");
    let refused = regions.send(US, &erase).await;
    assert_eq!(refused.status, 503, "{refused:?}");
    let details = refused.json()["details"].to_string();
    assert!(
        details.contains("names is lost; use the session's id"),
        "{details}"
    );
    let receipt = regions.ask(US, &format!("POST /{session}/erase")).await;
    assert_eq!(receipt.json()["status"], "pending", "{receipt:?}");
}
