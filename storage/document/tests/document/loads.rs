//! Tests that a tool gets cookies as it needs them, and a warning for what its form cannot carry.
//!
//! `gateway/clients/tests/support/forms.mjs` gives such answers to the real tools.

use document::Sections;
use document::forms::{Address, Form, Output, cookie_header, export};
use primitives::time::UnixMillis;

use crate::forms::stored;

/// A PSP document with cookies of these names and further members.
fn login(cookies: &[(&str, &str)]) -> Sections {
    let object = |(name, more): &(&str, &str)| format!(r#"{{"name":"{name}","value":"1",{more}}}"#);
    let cookies: Vec<String> = cookies.iter().map(object).collect();
    let body = format!(r#"{{"cookies":[{}]}}"#, cookies.join(","));
    stored(body, Some(Form::Psp)).0
}

/// The body and the warnings of a form.
fn loaded(sections: &Sections, output: Output) -> (String, String) {
    let exported = export(sections, output).unwrap();
    let body = String::from_utf8(exported.body).unwrap();
    (body, exported.warnings.join("\n"))
}

/// The `Cookie` header for a URL five seconds after 1970, and its warnings.
fn header(sections: &Sections, url: &str) -> (String, String) {
    let url = Address::parse(url).unwrap();
    let exported = cookie_header(sections, &url, UnixMillis(5_000)).unwrap();
    let body = String::from_utf8(exported.body).unwrap();
    (body, exported.warnings.join("\n"))
}

#[test]
fn the_cookie_header_compares_paths_as_chromium_spells_them() {
    for (path, asked, sent) in [
        ("/caf%C3%A9", "/caf\u{e9}/x", "a=1"),
        ("/caf\u{e9}", "/caf%C3%A9/x", "a=1"),
        ("/caf\u{e9}", "/caf\u{e9}/x", "a=1"),
        ("/caf%C3%A9", "/caf%c3%a9/x", ""),
        ("/a%20b", "/a b/x", "a=1"),
        ("/%5E%7C%7B", "/^|{", "a=1"),
        ("/a?b", "/a%3Fb", "a=1"),
        ("/a/../b", "/b", "a=1"),
        ("/a%41", "/aA", ""),
    ] {
        let sections = login(&[(
            "a",
            format!(r#""domain":"e.test","path":"{path}""#).as_str(),
        )]);
        let url = format!("https://e.test{asked}");
        assert_eq!(header(&sections, &url).0, sent, "{path} at {asked}");
    }
}

#[test]
fn the_cookie_header_compares_hosts_as_chromium_spells_them() {
    for (domain, url) in [
        ("b\u{fc}cher.test", "https://xn--bcher-kva.test"),
        (".xn--bcher-kva.test", "https://www.B\u{dc}CHER.test"),
        ("127.0.0.1", "http://127.1"),
        ("127.0.0.2", "http://127.0.0.2"),
        ("::1", "http://[0:0::1]:8080"),
    ] {
        let sections = login(&[(
            "a",
            format!(r#""domain":"{domain}","secure":true"#).as_str(),
        )]);
        assert_eq!(header(&sections, url).0, "a=1", "{domain} at {url}");
    }
}

#[test]
fn a_cookie_that_chromium_refuses_is_left_out_with_a_warning() {
    let hosts = [
        "999.1.1.1",
        ".1.2.3.4.5",
        "https://999.1.1.1",
        "shop.1",
        "shop.0x",
        "shop.test..",
        "a\u{5d0}.test",
    ];
    let sites = ["https://999.1.1.1", "https://", "moz-extension://a"];
    let mut refused = Vec::from(hosts.map(|host| format!(r#""domain":"{host}""#)));
    refused.extend(
        sites.map(|site| format!(r#""domain":"e.test","secure":true,"partitionKey":"{site}""#)),
    );
    refused.push(r#""url":"https://999.1.1.1/""#.to_owned());
    refused.push(format!(
        r#""domain":"e.test","path":"/{}""#,
        "\u{e9}".repeat(300)
    ));
    for members in &refused {
        let sections = login(&[("bad", members.as_str()), ("good", r#""domain":"e.test""#)]);
        for output in [Output::Playwright(None), Output::Puppeteer, Output::Cdp] {
            let (body, warnings) = loaded(&sections, output);
            assert!(body.contains("good") && !body.contains("bad"), "{body}");
            assert!(
                warnings.contains("not given out to browsers: `bad`"),
                "{members}: {warnings}"
            );
        }
    }
    let nameless = r#"{"cookies":[{"name":"","value":"__Host-a","domain":"e.test"}]}"#;
    assert_eq!(loaded(&stored(nameless, None).0, Output::Puppeteer).0, "[]");
}

#[test]
fn a_cookie_file_has_lines_for_curl_wget_and_python() {
    let sections = login(&[
        (
            "sid",
            r#""domain":".Shop.test","httpOnly":true,"secure":true,"expires":1896091200.5"#,
        ),
        ("cart", r#""domain":"www.shop.test","path":"/caf\u00e9""#),
        ("v6", r#""domain":".[::1]","expires":1896091200"#),
    ]);
    let (file, warnings) = loaded(&sections, Output::Netscape);
    let lines = [
        "# Netscape HTTP Cookie File\n",
        ".shop.test\tTRUE\t/\tTRUE\t1896091200\tsid\t1\n",
        "#HttpOnly_.shop.test\tTRUE\t/\tTRUE\t1896091200\tsid\t1\n",
        "www.shop.test\tFALSE\t/caf%C3%A9\tFALSE\t4000000001\tcart\t1\n",
        "::1\tFALSE\t/\tFALSE\t1896091200\tv6\t1\n",
    ];
    assert_eq!(file, lines.concat());
    assert!(
        warnings.starts_with("Python") && warnings.ends_with("`::1`"),
        "{warnings}"
    );
    let again = stored(&file, None).0;
    assert_eq!(again.summary().cookie_count, 3);
    assert_eq!(loaded(&again, Output::Netscape).0, file);
    assert!(!loaded(&again, Output::Cdp).0.contains("4000000001"));
}

#[test]
fn selenium_gets_each_cookie_with_its_domain_unless_the_page_is_named() {
    let sections = login(&[("own", r#""domain":"www.shop.test""#)]);
    let (body, warnings) = loaded(&sections, Output::Selenium);
    assert!(body.contains(r#""domain":"www.shop.test""#), "{body}");
    assert!(warnings.contains("`url`: `own`"), "{warnings}");
    let page = Address::parse("https://www.shop.test/").unwrap();
    let named = document::forms::selenium_cookies(&sections, &page).unwrap();
    let body = String::from_utf8(named.body).unwrap();
    assert!(body.contains("own") && !body.contains("domain"), "{body}");
}

#[test]
fn a_whole_state_has_session_storage_and_identity_from_any_client() {
    let body = |storage: &str| {
        let origin = format!(r#"{{"origin":"https://e.test","localStorage":[],{storage}}}"#);
        format!(r#"{{"cookies":[],"origins":[{origin}],"browserContext":{{"locale":"de"}}}}"#)
    };
    let whole = body(r#""sessionStorage":[{"name":"k","value":"v"}]"#);
    let with_files = body(r#""sessionStorage":[{"name":"k","value":"v"}],"opfs":[]"#);
    for (saved, form, expected) in [
        (&whole, Some(Form::Playwright), &whole),
        (&whole, None, &whole),
        (&body(r#""sessionStorage":{"k":"v"}"#), None, &whole),
        (
            &body(r#""sessionStorage":{"k":"v"}"#),
            Some(Form::Playwright),
            &whole,
        ),
        (
            &body(r#""sessionStorage":[{"key":"k","value":"v"}]"#),
            None,
            &whole,
        ),
        (&with_files, None, &with_files),
    ] {
        let (sections, warnings) = stored(saved.clone(), form);
        assert!(warnings.is_empty(), "{warnings:?}");
        let given = loaded(&sections, Output::WholeState(None));
        assert_eq!(given, (expected.clone(), String::new()), "{saved}");
    }
}

#[test]
fn a_whole_state_has_the_identity_that_came_with_its_login() {
    let state = r#"{"cookies":[],"origins":[],"browserContext":{"userAgent":"old"}}"#;
    let sections = stored(state, Some(Form::Playwright)).0;
    for (cookies, expected) in [(r#""cookies":[],"#, "new"), ("", "old")] {
        let body = format!(r#"{{{cookies}"browserContext":{{"userAgent":"new"}}}}"#);
        let saved = document::Save::read(&body.into())
            .unwrap()
            .apply(&sections, document::LoginRule::Merge);
        let given = loaded(&saved.unwrap().document.sections, Output::WholeState(None)).0;
        assert_eq!(given, state.replace("old", expected));
    }
}

#[test]
fn every_form_warns_of_session_storage() {
    let state = |entries: &str| {
        let origin = format!(
            r#"{{"origin":"https://e.test","localStorage":[],"sessionStorage":{entries}}}"#
        );
        format!(r#"{{"cookies":[],"origins":[{origin}]}}"#)
    };
    for (entries, has_warning) in [(r#"[{"name":"k","value":"s3cret"}]"#, true), ("[ ]", false)] {
        for form in [Form::Psp, Form::Playwright] {
            let sections = stored(state(entries), Some(form)).0;
            let outputs = [
                Output::Playwright(None),
                Output::Cdp,
                Output::Selenium,
                Output::Netscape,
            ];
            let of_forms = outputs.map(|output| loaded(&sections, output).1);
            for warnings in of_forms
                .into_iter()
                .chain([header(&sections, "https://e.test").1])
            {
                let is_named =
                    warnings.contains("sessionStorage") && warnings.contains("`https://e.test`");
                assert_eq!(is_named, has_warning, "{form:?}: {warnings}");
                assert!(!warnings.contains("s3cret"), "{warnings}");
            }
        }
    }
}

#[test]
fn a_cookie_header_that_is_empty_by_expiry_has_a_warning() {
    let sections = login(&[
        ("old", r#""domain":"a.test","expires":1"#),
        ("new", r#""domain":"b.test""#),
    ]);
    let (sent, warnings) = header(&sections, "https://a.test");
    assert!(
        sent.is_empty() && warnings.contains("expired"),
        "{warnings}"
    );
    assert_eq!(header(&sections, "https://b.test").1, "");
}

#[test]
fn an_empty_cookie_header_says_why_it_is_empty() {
    let sections = login(&[
        ("a", r#""domain":"www.e.test","path":"/app","secure":true"#),
        ("b", r#""domain":"other.test","path":"/""#),
    ]);
    for (url, why) in [
        (
            "https://e.test/app",
            "other hosts: `www.e.test`, `other.test`",
        ),
        ("http://www.e.test/app", "are secure: `a`"),
        ("https://www.e.test/", "other paths or partitions: `a`"),
    ] {
        let (body, warnings) = header(&sections, url);
        assert_eq!((body.as_str(), warnings.lines().count()), ("", 1), "{url}");
        assert!(warnings.ends_with(why), "{url}: {warnings}");
    }
    let sent = header(&sections, "https://www.e.test/app");
    assert_eq!(sent, ("a=1".to_owned(), String::new()));
}

#[test]
fn a_clients_own_notes_still_give_a_storage_state() {
    let body = r#"{"playwright":{"order":["x"],"extra":{"x":null}}}"#;
    let (state, _) = loaded(&stored(body, Some(Form::Psp)).0, Output::Playwright(None));
    assert_eq!(state, r#"{"cookies":[],"x":null}"#);
}

#[test]
fn a_cookie_header_names_the_expired_login_that_another_cookie_outlasts() {
    let sections = login(&[
        ("sid", r#""domain":"a.test","expires":1,"httpOnly":true"#),
        ("banner", r#""domain":"a.test","expires":1"#),
        ("lang", r#""domain":"a.test""#),
    ]);
    let (sent, warnings) = header(&sections, "https://a.test");
    assert_eq!(sent, "lang=1");
    assert!(warnings.ends_with("have expired: `sid`"), "{warnings}");
}
