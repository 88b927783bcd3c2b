//! Sessions in every form that a client may send.

use serde_json::{Value, json};

/// A name that lists and the index must find.
pub(super) const GREETING: &str = "Grüße 👋";

/// What Playwright's `storageState` gives, with databases, files and a partitioned cookie.
const PLAYWRIGHT: &str = r#"{"cookies":[{"name":"persist","value":"1","domain":"localhost","path":"/","expires":1995448396.686296,"httpOnly":false,"secure":false,"sameSite":"Lax"},{"name":"chips","value":"1","domain":"localhost","path":"/","expires":-1,"httpOnly":false,"secure":true,"sameSite":"None","partitionKey":"http://localhost","_crHasCrossSiteAncestor":false}],"origins":[{"origin":"http://localhost:4100","localStorage":[{"name":"k","value":"v"}],"indexedDB":[{"name":"db","version":3,"stores":[{"name":"inline","autoIncrement":false,"keyPath":"id","records":[{"valueEncoded":{"o":[{"k":"id","v":1},{"k":"when","v":{"d":"1970-01-01T00:00:00.000Z"}},{"k":"bytes","v":{"ta":{"b":"AQID","k":"ui8"}}},{"k":"big","v":{"bi":"10"}},{"k":"nan","v":{"v":"NaN"}}],"id":1}}],"indexes":[{"name":"by","keyPathArray":["x","y"],"multiEntry":false,"unique":false}]},{"name":"out","autoIncrement":true,"records":[{"key":1,"value":"plain"},{"keyEncoded":{"d":"1970-01-01T00:00:00.007Z"},"valueEncoded":{"d":"1970-01-01T00:00:00.005Z"}}],"indexes":[]}]}],"opfs":[{"path":"f.txt","type":"file","base64":"aGVsbG8="}]}],"credentials":[{"id":"x"}]}"#;

/// All fields that the protocol has, and unknown ones.
fn full() -> Value {
    json!({
        "name": GREETING,
        "description": "控制台 \u{0} \" \\ \u{1f600}",
        "tags": ["shop", "日本", "a b"],
        "cookies": [
            {"name": "sid", "value": "s3cret", "domain": ".example.com", "path": "/", "expires": 1_995_448_396.5,
                "httpOnly": true, "secure": true, "sameSite": "Strict", "priority": "High", "sourcePort": 443},
            {"name": "chips", "value": "é", "domain": "pay.example", "secure": true, "sameSite": "None",
                "partitionKey": {"topLevelSite": "https://example.com", "hasCrossSiteAncestor": true}},
            {"name": "over", "value": "1", "domain": "example.com", "path": "/", "expires": 1},
        ],
        "origins": [{
            "origin": "https://example.com",
            "localStorage": [{"key": "cart", "value": "{\"n\":1}"}, {"key": "", "value": ""}],
            "sessionStorage": {"step": "3", "ключ": "значение"},
        }],
        "indexedDB": [{"origin": "https://example.com", "name": "db", "version": 2, "objectStores": [
            {"name": "out", "keyPath": ["a", "b"], "autoIncrement": false,
                "indexes": [{"name": "by", "keyPath": "a", "unique": true, "multiEntry": false}],
                "records": [{"key": [1, "x"], "value": {"deep": [1.0, null, true]}}]},
        ]}],
        "serviceWorkers": [{"origin": "https://example.com", "scriptURL": "https://example.com/sw.js",
            "scope": "/", "state": "activated"}],
        "browserContext": {"userAgent": "UA/1", "viewport": {"width": 800, "height": 600, "isMobile": true},
            "geolocation": {"latitude": 52.5, "longitude": 13.4}, "locale": "de-DE", "timezoneId": "Europe/Berlin"},
        "source": {"type": "agent", "mergedFrom": ["a", "b"]},
        "timestamps": {"captured": "2026-10-31T23:00:00.000Z"},
        "unknown": {"kept": 1.0, "big": 9_007_199_254_740_993_u64, "list": [{}]},
    })
}

/// Some hundred KiB that compress well, as most sessions do.
fn long() -> Value {
    let entry = |number: u32| {
        let value = format!("{{\"id\":{number},\"seen\":true,\"title\":\"Article {number}\"}}");
        json!({"key": format!("article:{number}"), "value": value.repeat(40)})
    };
    let storage: Vec<Value> = (0..100).map(entry).collect();
    json!({"name": "long", "origins": [{"origin": "https://news.example", "localStorage": storage}]})
}

/// A login of two sites. Its versions differ only in a token, so older ones are stored as deltas.
pub(super) fn login(token: u32) -> Value {
    let entry = |number: u8| json!({"key": format!("item:{number}"), "value": blake3::hash(&[number]).to_string()});
    let storage: Vec<Value> = (0..100).map(entry).collect();
    json!({
        "cookies": [
            {"name": "sid", "value": format!("token {token}"), "domain": "shop.example", "path": "/", "httpOnly": true},
            {"name": "sid", "value": "mail", "domain": "mail.example", "path": "/", "httpOnly": true},
        ],
        "origins": [{"origin": "https://shop.example", "localStorage": storage}],
    })
}

/// More than fits into one value, even when compressed: its body is stored in chunks.
pub(super) fn in_pieces() -> Value {
    let noise: Vec<u8> = (0..265_000).map(|_| rand::random()).collect();
    json!({"name": "in pieces", "noise": hex::encode(noise)})
}

/// For each session, the path that it is sent to and its body.
pub(super) fn forms() -> [(&'static str, &'static str, Value); 6] {
    let playwright = serde_json::from_str(PLAYWRIGHT).expect("JSON");
    let first = json!({
        "name": "version 1",
        "localStorage": [{"domain": "example.com", "data": {"k": "v"}}],
        "userAgent": "UA/1",
        "viewport": {"width": 800, "height": 600},
    });
    let encrypted = json!({
        "name": "encrypted by its client",
        "tags": ["shop"],
        "cookies": "c2VhbGVk",
        "encryption": {"algorithm": "aes-256-gcm", "iv": "AAAA", "encryptedFields": ["cookies"]},
    });
    [
        ("full", "/api/v2/sessions", full()),
        (
            "playwright",
            "/api/v2/sessions?format=playwright",
            playwright,
        ),
        ("version 1", "/api/v1/sessions", first),
        ("encrypted", "/api/v2/sessions", encrypted),
        ("empty", "/api/v2/sessions", json!({})),
        ("long", "/api/v2/sessions", long()),
    ]
}
