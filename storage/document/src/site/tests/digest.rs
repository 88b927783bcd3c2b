//! Tests what counts as a site's content, as its credentials, and as their end.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use primitives::time::UnixMillis;

use super::{checked_digests, document, imported};
use crate::field::Field;
use crate::forms::{Output, export};
use crate::playwright::Encoding;
use crate::site::{SiteDigest, is_encrypted};
use crate::tokenizer::Reader;
use crate::{clean, create, patch, put};

/// Each `#` marks something that counts.
const STATE: &str = r#"{"cookies":[{"name":"sid#","value":"v#","domain":"w#.a.test","path":"/p#","httpOnly":true}],
    "origins":[{"origin":"https://w#.a.test","localStorage":[{"name":"token#","value":"v#"}],
    "sessionStorage":[{"name":"k#","value":"v#"}],"opfs":[{"path":"f#"}],
    "indexedDB":[{"name":"d#","version":1,"stores":[{"name":"s#","records":[{"key":"k#","value":{"a#":["b#",1]}},
    {"keyEncoded":{"a":["k#"],"id":1},"valueEncoded":{"o":[{"k":"token","v":"t#"},{"k":"at","v":{"bi":"1#"}}],"id":1}},
    {"key":3,"valueEncoded":{"m":[{"k":"a","v":"b#"}],"id":1}}]}]}]}],"credentials":[{"id":"i#","rpId":"a.test"}]}"#;

fn state(text: &str) -> crate::PreparedDocument {
    crate::playwright::create_playwright(&text.replace('#', "").into()).unwrap()
}

#[track_caller]
fn only(document: &crate::PreparedDocument) -> SiteDigest {
    let [digest] = checked_digests(document).try_into().unwrap();
    digest
}

/// A login of `a.test`. `JWT` stands for one that ends at second 2000.
fn login(cookies: &[&str], storage: &str, records: &str) -> SiteDigest {
    let cookie = |members| format!(r#"{{"domain":"a.test","name":"n","value":"v",{members}}}"#);
    let cookies = cookies.iter().map(cookie).collect::<Vec<_>>().join(",");
    let body = format!(
        r#"{{"cookies":[{cookies}],"origins":[{{"origin":"https://a.test","localStorage":{{{storage}}}}}],
        "indexedDB":[{{"origin":"https://a.test","objectStores":[{{"records":[{records}]}}]}}]}}"#
    );
    let claims = URL_SAFE_NO_PAD.encode(r#"{"sub":"me", "exp": 2000}"#);
    only(&document(&body.replace(
        "JWT",
        &format!("eyJhbGciOiJIUzI1NiJ9.{claims}.c2ln"),
    )))
}

/// The second at which the credentials end, "open" or "none".
fn end(digest: &SiteDigest) -> String {
    match (digest.credentials, digest.ends) {
        (_, Some(time)) => (time.0 / 1000).to_string(),
        (Some(_), None) => "open".to_owned(),
        (None, None) => "none".to_owned(),
    }
}

#[test]
fn the_hashes_that_sessions_store_stay_the_same() {
    let digest = only(&state(STATE));
    assert_eq!(
        (digest.content, digest.credentials),
        (14_442_787_172_701_865_036, Some(6_655_896_380_335_041_741))
    );
}

#[test]
fn each_name_and_value_counts() {
    let mut seen = BTreeSet::from([only(&state(STATE)).content]);
    for (at, _) in STATE.match_indices('#') {
        let mut changed = STATE.to_owned();
        changed.insert(at, '2');
        assert!(seen.insert(only(&state(&changed)).content), "{changed}");
    }
    assert_ne!(
        login(&[], r#""a":"1","b":"2""#, ""),
        login(&[], r#""a":"2","b":"1""#, "")
    );
    assert_ne!(
        login(&[], "", r#"{"value":[1,2]}"#),
        login(&[], "", r#"{"value":[2,1]}"#)
    );
}

#[test]
fn order_escapes_defaults_and_empty_origins_do_not_count() {
    let by_hand = document(
        r#"{"cookies":[{"n\u0061me":"a","value":"\u00e9\/","domain":"A.test"},{"name":"b","domain":"a.test","path":"x y"}],
        "origins":[{"localStorage":{"k":"\u00e9\/\n"},"origin":"https://A.test:443/"},{"origin":"https://b.test"},
        {"origin":"https://a.test","localStorage":[{"key":"e"}],"sessionStorage":{"s":"1"}}],
        "indexedDB":[{"objectStores":[{"records":[{"key":1,"value":{"x":"\u0041","id":1.0}}],"keyPath":"id","name":"s"}],
        "name":"d","origin":"https://a.test"},{"origin":"https://c.test","name":"empty","objectStores":[]}]}"#,
    );
    let of_browser = state(
        r#"{"cookies":[{"name":"b","value":"","domain":"a.test","path":"/x%20y","expires":-1,"sameSite":"Lax"},
        {"name":"a","value":"é/","domain":".a.test","path":"/","expires":1900000000.5,"httpOnly":false}],
        "origins":[{"origin":"https://a.test","localStorage":[{"name":"e","value":""},{"name":"k","value":"é/\n"}],
        "sessionStorage":[{"name":"s","value":"1"}],"opfs":[],"indexedDB":[{"name":"d","version":1,
        "stores":[{"name":"s","keyPath":"id","indexes":[],"records":[{"value":{"id":1,"x":"A"}}]}]}]}]}"#,
    );
    assert_eq!(only(&by_hand), only(&of_browser));
}

#[test]
fn cookies_have_the_same_digests_after_each_form() {
    let body = r#"{"cookies":[{"name":"sid ","value":" s","domain":".a.test","httpOnly":true,"expires":1900000000.5},
        {"name":"u","value":"1","url":"https://b.test/x/y"},{"Name":"n","Value":"1","Domain":"bücher.test"},
        {"name":"__Host-Http-x","value":"1","domain":".c.test:81","path":"/x"},
        {"name":"p","value":"1","domain":"w.a.test","partitionKey":{"topLevelSite":"https://a.test","hasCrossSiteAncestor":false}}],
        "origins":[]}"#;
    let first = document(body);
    assert_eq!(checked_digests(&first).len(), 4);
    assert_eq!(checked_digests(&imported(body)), checked_digests(&first));
    for output in [
        Output::Playwright(None),
        Output::Puppeteer,
        Output::Selenium,
        Output::Cdp,
        Output::Netscape,
    ] {
        let back = imported(export(&first.sections, output).unwrap().body);
        assert_eq!(
            checked_digests(&back),
            checked_digests(&first),
            "{output:?}"
        );
    }
}

#[test]
fn a_cookie_with_a_url_in_a_storage_state_has_its_site() {
    let body = r#"{"cookies":[{"name":"u","value":"1","url":"https://b.test/"}],"origins":[]}"#;
    let body = crate::forms::import(&body.into(), Some(crate::forms::Form::Playwright))
        .unwrap()
        .body;
    assert_eq!(only(&create(&body).unwrap()).site, "b.test");
}

#[test]
fn records_have_the_same_digest_in_both_encodings() {
    let mut current = state(STATE);
    for encoding in [Encoding::Arrays, Encoding::Objects] {
        let exported = export(&current.sections, Output::Playwright(Some(encoding))).unwrap();
        current = state(&String::from_utf8(exported.body).unwrap());
        assert_eq!(only(&current), only(&state(STATE)), "{encoding:?}");
    }
}

#[test]
fn a_partitioned_cookie_belongs_to_the_site_of_its_partition() {
    for (key, site) in [
        (r#""https://top.test""#, "top.test"),
        (r#"{"topLevelSite":"https://top.test"}"#, "top.test"),
        ("null", "a.test"),
    ] {
        assert_eq!(
            login(&[&format!(r#""partitionKey":{key}"#)], "", "").site,
            site
        );
    }
}

#[test]
fn a_site_ends_with_the_latest_of_its_cookies_that_are_credentials() {
    let early = r#""httpOnly":true,"expires":1000"#;
    for (cookies, expected) in [
        (&[r#""expires":9000"#][..], "none"),
        (&[r#""httpOnly":true,"value":"""#], "none"),
        (&[early, r#""expires":9000"#], "1000"),
        (&[early, r#""httpOnly":true,"expiry":3000"#], "3000"),
        (&[early, r#""httpOnly":true,"expires":-1"#], "open"),
        (&[early, r#""value":"Bearer%20JWT","expires":9000"#], "2000"),
        (&[r#""httpOnly":true,"value":"JWT""#], "2000"),
        (&[r#""httpOnly":true,"value":"JWT","expires":9000"#], "9000"),
        (&[early, r#""name":"refresh_token","expires":9000"#], "9000"),
        (&[r#""value":"access=JWT&refresh=r1""#], "open"),
    ] {
        assert_eq!(end(&login(cookies, "", "")), expected, "{cookies:?}");
    }
}

#[test]
fn tokens_are_found_in_storage_in_nested_json_and_in_records() {
    for (storage, records, expected) in [
        (
            r#""theme":"dark","csrfToken":"x","token":"null""#,
            "",
            "none",
        ),
        (
            r#""tokens":"{\"refresh\":null}","a":"eyJ.eyJx.y""#,
            "",
            "none",
        ),
        (
            r#""token":"JWT","token_type":"Bearer","tokenExpires":"5""#,
            "",
            "2000",
        ),
        (r#""a":"{\"b\":\"{\\\"c\\\":[\\\"JWT\\\"]}\"}""#, "", "2000"),
        (r#""a":"{no JSON JWT""#, "", "2000"),
        (r#""a":"JWT","refresh":"r1""#, "", "open"),
        (
            r#""a":"{\"b\":\"JWT\",\"refreshToken\":\"r1\"}""#,
            "",
            "open",
        ),
        (
            r#""a":"JWT","me-refreshtoken-1":"{\"secret\":\"r1\"}""#,
            "",
            "open",
        ),
        ("", r#"{"value":{"user":{"accessToken":"JWT"}}}"#, "2000"),
        (
            "",
            r#"{"valueEncoded":["o","a","JWT","refreshToken","r1"]}"#,
            "open",
        ),
        (
            r#""a":"JWT""#,
            r#"{"key":"refresh_token","value":"r1"}"#,
            "open",
        ),
    ] {
        assert_eq!(
            end(&login(&[], storage, records)),
            expected,
            "{storage}{records}"
        );
    }
}

#[test]
fn state_beside_a_token_does_not_change_the_credentials() {
    let with = |token: &str, cart: u8| {
        login(
            &[],
            &format!(r#""app":"{{\"token\":\"{token}\",\"cart\":{cart}}}""#),
            "",
        )
        .credentials
    };
    assert_eq!(with("a", 1), with("a", 2));
    assert_ne!(with("a", 1), with("b", 1));
    assert_ne!(with("JWT", 1), with("JWTx", 1));
}

#[test]
fn long_and_deep_values_are_read_in_bounded_time_and_stack() {
    let mut deep = "JWT".to_owned();
    for _ in 0..6 {
        deep = format!("{}{deep:?}{}", "[".repeat(127), "]".repeat(127));
    }
    let storage = format!(r#""deep":{deep:?},"long":"{}""#, ".eyJ".repeat(50_000));
    assert_eq!(end(&login(&[], &storage, "")), "2000");
}

#[test]
fn digests_follow_each_kind_of_change() {
    let first = document(
        r#"{"cookies":[{"domain":"a.test","expires":1}],"origins":[{"origin":"https://b.test","localStorage":{"k":""}}]}"#,
    )
    .sections;
    let twice = r#"{"cookies":[{"domain":"c.test"}],"cookies":null}"#;
    for (changed, expected) in [
        (put(&first, &twice.into()), "a.test b.test"),
        (patch(&first, &twice.into()), "b.test"),
        (put(&first, &r#"{"origins":[]}"#.into()), "a.test"),
        (
            put(&first, &r#"{"cookies":[{"domain":"c.test"}]}"#.into()),
            "b.test c.test",
        ),
        (
            clean(&first, UnixMillis(5000)).map(|(cleaned, _)| cleaned),
            "b.test",
        ),
    ] {
        let sites = checked_digests(&changed.unwrap())
            .into_iter()
            .map(|digest| digest.site);
        assert_eq!(sites.collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn only_an_encrypted_part_of_the_login_hides_the_sites() {
    for (field, hides) in [
        ("origins", true),
        ("cookies[0].value", true),
        ("name", false),
    ] {
        let made = document(&format!(
            r#"{{"cookies":[{{"domain":"a.test"}}],"encryption":{{"encryptedFields":["{field}"]}}}}"#
        ));
        assert_eq!(is_encrypted(&made.sections), hides);
        assert_eq!(checked_digests(&made).is_empty(), hides);
    }
}

#[test]
fn cookies_and_origins_are_checked_as_the_tables_of_types_say() {
    use crate::field::{COOKIE, ORIGIN, STORAGE_ENTRY};
    for (field, list, table) in [
        (Field::Cookies, "[{#}]", COOKIE),
        (Field::Origins, "[{#}]", ORIGIN),
        (Field::Origins, r#"[{"localStorage":[{#}]}]"#, STORAGE_ENTRY),
    ] {
        for (name, _) in table {
            for value in [
                "null",
                "1",
                "true",
                "\"\"",
                "[]",
                "[null]",
                "{}",
                r#"{"a":null}"#,
            ] {
                let list = list.replace('#', &format!("\"{name}\":{value}"));
                let expected = field
                    .value_type()
                    .check(&mut Reader::for_checked_text(list.as_bytes(), field.name()));
                let body = format!("{{\"{}\":{list}}}", field.name());
                assert_eq!(create(&body.into()).err(), expected.err(), "{list}");
            }
        }
    }
}
