//! Tests that jars, contexts, HARs and tables replace the login with the cookies that their tool has.

use document::forms::{Address, Form, Output, cookie_header, import, import_for, is_plain_psp};
use document::{create, put};
use primitives::time::UnixMillis;

use crate::forms::{error, given, stored};

const EARLIER: &str = r#"{"cookies":[{"name":"sid","value":"earlier","domain":"shop.test"}],
    "origins":[{"origin":"https://shop.test","localStorage":{"token":"earlier"}}]}"#;

/// The cookies of a body, one a line: domain, path, name and value, expiry, `sameSite`, flags and partition.
pub(crate) fn cookies(body: &str) -> String {
    assert!(!is_plain_psp(body.as_bytes()), "{body}");
    let imported = import(&body.to_owned().into(), None).unwrap();
    let earlier = create(&EARLIER.into()).unwrap().sections;
    let sections = put(&earlier, &imported.body).unwrap().sections;
    assert!(!given(&sections, Output::Playwright(None)).contains("earlier"));
    let list = given(&sections, Output::Cdp);
    let lines = list.split(r#"{"name":"#).skip(1).map(|cookie| {
        let cookie = format!(r#""name":{cookie}"#);
        let field = |name: &str| {
            let (_, after) = cookie.split_once(&format!("\"{name}\":"))?;
            Some(after.split([',', '}']).next()?.trim_matches('"').to_owned())
        };
        let pair = format!("{}={}", field("name").unwrap(), field("value").unwrap());
        let flag = |name: &str| (field(name).as_deref() == Some("true")).then(|| name.to_owned());
        let words = [
            field("domain"),
            field("path"),
            Some(pair),
            field("expires"),
            field("sameSite"),
            flag("secure"),
            flag("httpOnly"),
            field("topLevelSite"),
            flag("hasCrossSiteAncestor"),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    });
    lines.collect::<Vec<_>>().join("\n")
}

const SID: &str = r#"{"key":"sid","value":"s3cret","maxAge":600,"expires":"2031-01-01T00:00:00.000Z","domain":"www.shop.test",
    "path":"/","secure":true,"httpOnly":true,"hostOnly":true,"sameSite":"strict","creation":"2030-01-31T11:50:00.000Z",
    "lastAccessed":"2030-01-31T11:55:00.000Z"}"#;
const SID_LINE: &str = "www.shop.test / sid=s3cret 1896091200 Strict secure httpOnly";

fn jar(cookies: &str) -> String {
    format!(r#"{{"version":"tough-cookie@5.1.2","storeType":null,"cookies":[{cookies}]}}"#)
}

#[test]
fn a_jar_of_tough_cookie_or_crawlee_replaces_the_login() {
    let session = |cookies| {
        let jar = jar(cookies);
        format!(r#"{{"id":"session_1","cookieJar":{jar},"userData":{{}},"usageCount":1}}"#)
    };
    let pool = |first, second| {
        let (first, second) = (session(first), session(second));
        format!(r#"{{"usableSessionsCount":2,"sessions":[{first},{second}]}}"#)
    };
    let of_python = r#"{"id":"a1","usage_count":0,"cookies":[{"name":"sid","value":"s3cret","domain":"www.shop.test",
        "path":"/","secure":true,"http_only":true,"expires":1896091200,"same_site":"Strict"}]}"#;
    for body in [
        jar(SID),
        format!("[{SID}]"),
        format!(r#"{{"cookies":[{SID}]}}"#),
        format!(r#"{{"www.shop.test":{{"/":{{"sid":{SID}}}}}}}"#),
        session(SID),
        pool("", SID),
        of_python.to_owned(),
        format!(r#"{{"maxPoolSize":9,"sessions":[{of_python}]}}"#),
    ] {
        assert_eq!(cookies(&body), SID_LINE, "{body}");
        assert_eq!(stored(&body, None).1, "", "{body}");
    }
    for form in [Form::Playwright, Form::Cdp] {
        let saved = stored(jar(SID), Some(form)).0;
        assert!(given(&saved, Output::Cdp).contains("1896091200"));
    }
    assert_eq!(cookies(&jar("")), "");
    assert!(error(&pool(SID, SID), None).contains("2 sessions"));
}

#[test]
fn a_cookie_of_tough_cookie_ends_when_its_jar_ends_it() {
    let created = r#""creation":"2030-01-31T11:00:00.000Z""#;
    for (fields, end) in [
        (r#""expires":"Infinity""#, ""),
        (r#""maxAge":"Infinity""#, ""),
        (r#""maxAge":3600"#, "1896091200 "),
        (r#""maxAge":0"#, "1 "),
        (r#""maxAge":"-Infinity""#, "1 "),
        // The server has renewed it.
        (
            r#""maxAge":60,"lastAccessed":"2030-01-31T11:59:00.000Z""#,
            "1896091200 ",
        ),
    ] {
        let body = jar(&format!(
            r#"{{"key":"a","domain":"shop.test","hostOnly":false,{created},{fields}}}"#
        ));
        assert_eq!(cookies(&body), format!(".shop.test / a= {end}Lax"));
    }
}

#[test]
fn a_context_of_steel_replaces_the_login() {
    let body = r#"{"cookies":[{"name":"sid","value":"s3cret","domain":"shop.test","path":"/","expires":-1,"size":9}],
        "localStorage":{"shop.test":{"token":"new"},"http://shop.test:81":{"token":"old","theme":"dark"},"b.test":{"k":"v"}},
        "sessionStorage":{"http://shop.test:81/":{"tab":"1"}},"indexedDB":{"shop.test":[{"id":0,"name":"db","data":[]}]}}"#;
    assert_eq!(cookies(body), "shop.test / sid=s3cret Lax");
    for form in [None, Some(Form::Playwright)] {
        let imported = import(&body.into(), form).unwrap();
        let origins = concat!(
            r#""origins":[{"origin":"http://shop.test:81","localStorage":[{"key":"token","value":"new"},"#,
            r#"{"key":"theme","value":"dark"}],"sessionStorage":[{"key":"tab","value":"1"}]},"#,
            r#"{"origin":"https://b.test","localStorage":[{"key":"k","value":"v"}],"sessionStorage":[]}]"#
        );
        let document = String::from_utf8_lossy(&imported.body);
        assert!(document.contains(origins), "{document}");
        let warnings = imported.warnings.join("\n");
        assert!(
            warnings.contains("`b.test`") && warnings.contains("IndexedDB"),
            "{warnings}"
        );
    }
    assert_eq!(
        cookies(r#"{"localStorage":{"https://a.test":{"k":"v"}}}"#),
        ""
    );
}

#[test]
fn passkeys_mark_a_storage_state() {
    let body = r#"{"cookies":[],"origins":[],"credentials":[{"id":"a"}]}"#;
    assert_eq!(cookies(body), "");
    assert_eq!(given(&stored(body, None).0, Output::Playwright(None)), body);
}

/// An entry of a HAR that begins at this second and takes `millis`.
fn entry(second: u8, millis: u32, url: &str, sent: &str, set: &str) -> String {
    format!(
        r#"{{"startedDateTime":"2030-01-31T11:59:{second:02}.000Z","time":{millis}.5,
        "request":{{"url":"{url}","headers":[{{"name":"cookie","value":"{sent}"}}],"cookies":[]}},
        "response":{{"headers":[{{"name":"Set-Cookie","value":"{set}"}}],"cookies":[]}}}}"#
    )
}

fn har(entries: &[String]) -> String {
    let entries = entries.join(",");
    format!(r#"{{"log":{{"version":"1.2","entries":[{entries}]}}}}"#)
}

#[test]
fn a_har_gives_the_cookies_that_the_browser_had_at_its_end() {
    let url = "https://www.shop.test/account/login";
    let login =
        r"sid=ada; Domain=shop.test; Path=/; Max-Age=50; Secure; HttpOnly; SameSite=Strict\nstep=2";
    let body = har(&[
        entry(0, 10_000, url, "sid=guest; cart=7; old=1", login),
        // This request leaves before the answer of the login arrives.
        entry(5, 0, url, "sid=guest", ""),
        entry(
            20,
            0,
            "https://api.shop.test/",
            "sid=ada",
            "foreign=1; Domain=bank.test",
        ),
        entry(
            21,
            0,
            url,
            "sid=ada; cart=7; step=3",
            "old=; Path=/; Expires=Thu, 01-Jan-70 00:00:01 GMT",
        ),
        entry(22, 0, "data:text/plain,a", "", ""),
    ]);
    assert_eq!(
        cookies(&body),
        "www.shop.test / cart=7 Lax secure\n.shop.test / sid=ada 1896091200 Strict secure httpOnly\n\
         www.shop.test /account step=3 Lax"
    );
    assert!(stored(body, None).1.ends_with(": `cart`"));
}

#[test]
fn a_har_without_headers_gives_the_cookies_of_its_lists() {
    let body = har(&[r#"{"request":{"url":"http://www.shop.test/","cookies":[
            {"name":"a","value":"1","domain":".shop.test","path":"/","expires":"1969-12-31T23:59:59.000Z","httpOnly":true}]},
        "response":{"cookies":[{"name":"b","value":"2","domain":"shop.test","expires":"2030-01-31T12:00:00.000Z"}]}}"#
        .to_owned()]);
    assert_eq!(
        cookies(&body),
        ".shop.test / a=1 Lax httpOnly\n.shop.test / b=2 1896091200 Lax"
    );
}

#[test]
fn a_har_without_cookies_or_with_too_many_is_refused() {
    let url = "https://shop.test/";
    let logout = entry(0, 0, url, "sid=s3cret", "sid=; Max-Age=0");
    for body in [har(&[]), har(&[logout])] {
        assert!(error(&body, None).contains("sensitive data"));
    }
    let paths: String = (0..5000).map(|at| format!(r"a=1; Path=/{at}\n")).collect();
    let names: String = (0..30_000).map(|at| format!("n{at}=1;")).collect();
    for entry in [entry(0, 0, url, "", &paths), entry(0, 0, url, &names, "")] {
        assert!(error(&har(&[entry]), None).contains("more cookies than"));
    }
}

#[test]
fn the_cookie_table_of_developer_tools_is_understood() {
    let start = "sid\ts3cret\twww.shop.test\t/\t2030-01-31T12:00:00.000Z\t9";
    let titles = "Name\tValue\tDomain\tPath\tExpires\tSize";
    for body in [
        format!("{start}\t✓\t✓\tStrict\t\t\tMedium\t\r\n"),
        format!("{titles}\tHttpOnly\tSecure\tSameSite\n{start}\t✓\t✓\tStrict"),
        format!("{start}\ttrue\ttrue\tStrict\tThu, 31 Jan 2030 11:00:00 GMT"),
    ] {
        assert_eq!(cookies(&body), SID_LINE, "{body}");
        assert_eq!(stored(&body, None).1, "", "{body}");
    }
    for (body, cookie) in [
        (
            "a\t1\t.shop.test\t/\tSitzung\t2\t\t✓\tNone\thttps://top.test\t✓\tHigh".to_owned(),
            ".shop.test / a=1 None secure https://top.test hasCrossSiteAncestor",
        ),
        (
            format!("{titles}\tSecure\tHttpOnly\na\t\tshop.test\t/\tSession\t1 B\t✓"),
            "shop.test / a= Lax secure",
        ),
    ] {
        assert_eq!(cookies(&body), cookie);
    }
    let cut = "a\ts3c\tshop.test\t/\tSession\t7\t✓\t\t\t\t\tMedium";
    assert!(stored(cut, None).1.contains("cut off"));
    let text = error(&format!("{start}\ns3cret"), None);
    assert!(
        text.contains("line 2") && !text.contains("s3cret"),
        "{text}"
    );
}

#[test]
fn a_body_whose_cookies_are_all_unusable_is_refused() {
    let homeless = r#"[{"name":"a","value":"s3cret"}]"#;
    let nameless = r#"{"name":"shop","cookies":[{"k":"a","v":"s3cret","domain":"shop.test"}]}"#;
    let wrapped = format!(r#"{{"cookies":{homeless},"origins":[]}}"#);
    let answer = format!(r#"{{"id":"x","status":"created","session":{nameless}}}"#);
    for (body, form) in [
        (homeless, None),
        (
            r#"[{"name":"a","value":"s3cret;","domain":"a.test"}]"#,
            None,
        ),
        ("a.test\tTRUE\t/\tTRUE\t0\ta=\ts3cret", None),
        (nameless, None),
        (nameless, Some(Form::Psp)),
        (answer.as_str(), None),
        (wrapped.as_str(), None),
        (wrapped.as_str(), Some(Form::Playwright)),
        (wrapped.as_str(), Some(Form::Cdp)),
    ] {
        let text = error(body, form);
        assert!(!is_plain_psp(body.as_bytes()), "{body}");
        assert!(
            text.contains("none of") && !text.contains("s3cret"),
            "{body}: {text}"
        );
    }
    assert!(import(&wrapped.into(), Some(Form::Psp)).is_ok());
}

#[test]
fn a_body_without_cookies_or_with_one_usable_is_accepted() {
    let storage = r#"{"cookies":[],"origins":[{"origin":"https://a.test","localStorage":[]}]}"#;
    for (body, form) in [
        ("[]", Form::Selenium),
        (r#"{"cookies":[]}"#, Form::Cdp),
        (storage, Form::Playwright),
    ] {
        let storage = import(&body.into(), Some(form)).unwrap().storage;
        assert!(!storage.unwrap().has_cookies, "{body}");
    }
    for body in [
        r#"{"cookies":[{"name":"a"},{"name":"b","url":"https://a.test"}]}"#,
        r#"{"cookies":[{"data":"AA"}],"encryption":{"encryptedFields":["cookies"]}}"#,
        r#"{"cookies":[],"localStorage":{"k":"v"}}"#,
        r#"{"localStorage":{}}"#,
        r#"{"sessionStorage":{"my cart":{"n":1}}}"#,
        r#"{"name":"shop","cookies":[],"origins":[],"credentials":[]}"#,
        r#"{"log":{"entries":[]},"name":"shop"}"#,
    ] {
        let imported = import(&body.into(), None).unwrap();
        assert_eq!((imported.body, imported.storage), (body.into(), None));
    }
}

#[test]
fn a_pasted_header_loses_its_quotes_and_other_pasted_text_is_refused() {
    let url = Address::parse("https://shop.test/").unwrap();
    let header = |text: &'static str| {
        let imported = import_for(&text.into(), None, Some(&url)).ok()?;
        let sections = create(&imported.body).unwrap().sections;
        Some(cookie_header(&sections, &url, UnixMillis(0)).unwrap().body)
    };
    for text in [
        "'sid=a; x=1'\n",
        "\"sid=a; x=1\"",
        "`sid=a; x=1`",
        "'cookie: sid=a; x=1'",
        "Cookie: 'sid=a; x=1'",
    ] {
        assert_eq!(header(text), Some("sid=a; x=1".into()), "{text}");
    }
    for text in [
        "'sid=a; x=1",
        r#""sid=\"a\"""#,
        "-b 'sid=a'",
        "https://shop.test/?a=b",
        "shop.test/cart?a=b",
    ] {
        assert_eq!(header(text), None, "{text}");
    }
}

#[test]
fn one_cookie_without_a_list_is_refused() {
    for body in [
        r#"{"name":"sid","value":"s3cret","domain":"shop.test","path":"/"}"#,
        r#"{"domain":"shop.test","name":"sid","value":"s3cret"}"#,
        r#"{"name":"sid","url":"https://shop.test/","value":"s3cret"}"#,
    ] {
        assert!(!is_plain_psp(body.as_bytes()), "{body}");
        assert!(error(body, None).contains("one cookie"), "{body}");
        stored(body, Some(Form::Psp));
    }
    let document = r#"{"name":"Shop","value":"x","domain":"shop.test","tags":[]}"#;
    assert_eq!(import(&document.into(), None).unwrap().body, document);
}

#[test]
fn an_empty_cookie_is_unusable_in_a_document_too() {
    let body = r#"{"cookies":[{"name":"","value":"","domain":"shop.test"}],"origins":[]}"#;
    assert!(!is_plain_psp(body.as_bytes()));
    assert!(error(body, None).contains("none of"));
    stored(body.replace(r#""value":"""#, r#""value":"a""#), None);
}

#[test]
fn a_context_of_steel_may_have_nulls_and_the_names_of_python() {
    let list = r#""cookies":[{"name":"sid","value":"b","domain":"shop.test","http_only":true,"same_site":"Strict",
        "expires":null,"partition_key":null,"source_port":null}]"#;
    let sites = r#"{"https://shop.test":{"token":"b"}}"#;
    for storage in [
        format!(r#""indexedDB":null,"localStorage":{sites}"#),
        format!(r#""indexed_db":{{}},"local_storage":{sites},"session_storage":null"#),
        r#""indexed_db":null,"local_storage":null,"session_storage":null"#.to_owned(),
    ] {
        let body = format!("{{{list},{storage}}}");
        assert_eq!(cookies(&body), "shop.test / sid=b Strict httpOnly");
        let (sections, warnings) = stored(&body, None);
        let state = given(&sections, Output::Playwright(None));
        assert_eq!(state.contains("token"), body.contains("token"), "{body}");
        assert_eq!(warnings, "", "{body}");
    }
    let document = format!(r#"{{{list},"indexedDB":null}}"#);
    assert_eq!(import(&document.into(), None).unwrap().storage, None);
}

#[test]
fn a_cookie_that_later_requests_of_a_har_lack_is_dropped_or_named() {
    let url = "https://shop.test/";
    for (site, target, sent, is_kept) in [
        ("same-origin", "document", "bob=2", false),
        ("cross-site", "document", "bob=2", true),
        ("same-origin", "iframe", "bob=2", true),
        ("same-origin", "document", "", true),
    ] {
        let headers = format!(
            r#""headers":[{{"name":"Sec-Fetch-Site","value":"{site}"}},{{"name":"Sec-Fetch-Dest","value":"{target}"}},"#
        );
        let body = har(&[
            entry(0, 0, url, "", r"ada=1\ncart=3; Path=/cart"),
            entry(1, 0, url, "ada=1", "bob=2"),
            entry(2, 0, url, sent, "bob=2").replacen(r#""headers":["#, &headers, 1),
            entry(3, 0, "https://cdn.shop.test/", "", ""),
        ]);
        let (kept, warnings) = (cookies(&body), stored(&body, None).1);
        assert_eq!(kept.contains("ada=1"), is_kept, "{body}");
        assert!(kept.contains("bob=2") && kept.contains("cart=3"), "{kept}");
        assert!(warnings.ends_with(": `ada`"), "{warnings}");
        assert_eq!(warnings.lines().count(), 1, "{warnings}");
    }
}

#[test]
fn the_attributes_of_set_cookie_are_noticed_in_any_letter_case() {
    let url = Address::parse("https://shop.test/").unwrap();
    for (text, warnings) in [
        ("PHPSESSID=x; path=/; domain=.shop.test; secure", None),
        ("sid=x; HTTPONLY", None),
        ("sid=x; max-age=60; samesite=lax", None),
        (
            "sid=x; expires=Thu, 31 Jan 2030 12:00:00 GMT; path=/a",
            None,
        ),
        ("sid=x; path=/", Some(1)),
        ("sid=x; domain=shop.test", Some(1)),
        ("domain=shop.test", Some(0)),
        ("sid=x; domain=eu; path=home; secure=1", Some(0)),
    ] {
        let imported = import_for(&text.into(), None, Some(&url)).ok();
        assert_eq!(imported.map(|it| it.warnings.len()), warnings, "{text}");
    }
}
