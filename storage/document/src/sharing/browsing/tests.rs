//! Allowed hosts and the log of calls: their rules and their bounds.

use super::calls::MAX_LOG_BYTES;
use super::*;
use crate::site::host_rule;

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

fn texts(hosts: &[&str]) -> Vec<String> {
    hosts.iter().map(ToString::to_string).collect()
}

fn list(hosts: &[&str]) -> BrowsingChange {
    BrowsingChange::AllowedHosts(Some(texts(hosts)))
}

fn call(key: u8, number: u64) -> PageCall {
    PageCall {
        id: 7,
        at: UnixMillis(number),
        key: Some([key; 8]),
        key_name: "agent".into(),
        tool: "fetch".into(),
        host: "shop.example".into(),
        path: "/orders".into(),
        status: Some(200),
        outcome: CallOutcome::Ok,
    }
}

fn refused_hosts(browsing: &Browsing) -> Vec<&str> {
    let seen = browsing.refused.newest_first();
    seen.map(|seen| seen.host.as_str()).collect()
}

#[test]
fn each_usual_spelling_of_a_host_gives_what_a_browser_asks_for() {
    for (given, rule) in [
        (" Shop.Example. ", "shop.example"),
        ("https://shop.example:8443/orders?page=2", "shop.example"),
        ("https://*.Shop.example/*", "*.shop.example"),
        ("bücher.example", "xn--bcher-kva.example"),
        ("localhost:3000", "localhost"),
        ("192.0.2.1:80", "192.0.2.1"),
        ("[2001:DB8:0::1]:443", "2001:db8::1"),
        ("2001:db8::1", "2001:db8::1"),
    ] {
        assert_eq!(host_rule(given).as_deref(), Some(rule), "{given}");
    }
    for invalid in [
        "",
        "*",
        "*.",
        "a.*.example",
        "*shop.example",
        "*.192.0.2.1",
        "a.example, b.example",
        "https://a.example/,https://b.example/",
    ] {
        assert_eq!(host_rule(invalid), None, "{invalid}");
    }
}

#[test]
fn a_pattern_allows_only_subdomains() {
    let mut browsing = Browsing::default();
    assert!(browsing.allowed_hosts.allows("any.example"));
    browsing.change(&list(&["*.shop.example", "::1"]), NOW);
    for host in [
        "a.shop.example",
        "a.b.shop.example",
        "*.shop.example",
        "[::1]",
    ] {
        assert!(browsing.allowed_hosts.allows(host), "{host}");
    }
    for host in ["shop.example", "myshop.example", "a.shop.example.org"] {
        assert!(!browsing.allowed_hosts.allows(host), "{host}");
    }
}

#[test]
fn each_change_of_the_list_has_a_higher_version_also_after_one_was_lost() {
    let mut table = SiteTable::default();
    let version = |table: &SiteTable| table.browsing().unwrap().allowed_hosts.version;
    assert!(table.change_browsing(&list(&["a.example"]), NOW));
    assert!(!table.change_browsing(&list(&["a.example"]), NOW));
    let mut older_copy = table.clone();
    assert!(table.change_browsing(&BrowsingChange::AllowedHosts(None), NOW));
    assert!(version(&table) > version(&older_copy));
    older_copy.change_browsing(&list(&["b.example"]), UnixMillis(NOW.0 + 1000));
    assert!(version(&older_copy) > version(&table));
}

#[test]
fn only_valid_hosts_outside_the_list_count_as_refused() {
    let mut browsing = Browsing::default();
    browsing.change(&list(&["shop.example"]), NOW);
    let seen = BrowsingChange::SeenHosts {
        contacted: Vec::new(),
        refused: texts(&[
            "cdn.example",
            "*.example",
            "shop.example",
            "a b",
            "cdn.example",
        ]),
    };
    browsing.change(&seen, NOW);
    for host in ["", "shop.example", "[redacted].example", "other.example"] {
        let refused = PageCall {
            host: host.into(),
            outcome: CallOutcome::Refused,
            ..call(1, 1)
        };
        browsing.change(&BrowsingChange::Call(refused), NOW);
    }
    assert_eq!(refused_hosts(&browsing), ["other.example", "cdn.example"]);
    for number in 0..1000 {
        browsing.note_refusal(&format!("h{number}.example"), NOW);
    }
    assert_eq!(refused_hosts(&browsing).len(), MAX_SEEN_HOSTS);
    assert_eq!(refused_hosts(&browsing).first(), Some(&"h999.example"));
}

#[test]
fn the_log_keeps_the_newest_calls_and_stays_small() {
    let mut table = SiteTable::default();
    let mut add =
        |key, number| table.change_browsing(&BrowsingChange::Call(call(key, number)), NOW);
    assert!(add(1, 0));
    assert!(!add(1, 0), "a repeated request adds nothing");
    for number in 1..=1000 {
        assert!(add(2, number));
    }
    for number in 1001..=1100 {
        assert!(add(3, number));
    }
    let bytes = table.encode();
    assert!(bytes.len() <= MAX_LOG_BYTES);
    let stored = SiteTable::decode(&bytes).unwrap();
    let calls = &stored.browsing().unwrap().calls;
    let times: Vec<_> = calls.newest_first().map(|call| call.at.0).collect();
    assert!(times.len() > 350);
    assert!(times.iter().copied().eq((0..=1100).rev().take(times.len())));
}

#[test]
fn two_equal_calls_in_one_millisecond_are_both_logged() {
    let mut log = CallLog::default();
    log.add(&call(1, 0));
    log.add(&PageCall {
        id: 8,
        ..call(1, 0)
    });
    assert_eq!(log.newest_first().count(), 2);
}

#[test]
fn a_flood_of_one_key_does_not_remove_the_call_of_another() {
    let mut log = CallLog::default();
    log.add(&call(1, 0));
    for number in 1..=1000 {
        log.add(&call(2, number));
    }
    assert!(log.newest_first().last() == Some(&call(1, 0)));
    assert!(log.newest_first().next() == Some(&call(2, 1000)));
}
