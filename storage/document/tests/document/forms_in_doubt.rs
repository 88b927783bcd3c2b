//! Tests that a damaged or ambiguous body loses nothing in silence.

use document::create;
use document::forms::{
    Address, Form, Output, Storage, cookie_header, import, import_for, is_plain_psp,
    stored_cookie_warnings,
};
use document::playwright::Encoding;
use primitives::time::UnixMillis;

use crate::forms::{error, given, stored};

const HEADER: &str = "# Netscape HTTP Cookie File\n";
const LINE: &str = ".e.test\tTRUE\t/\tTRUE\t0\ta\ts3cret\n";

fn state(value: &str) -> String {
    format!(
        r#"{{"cookies":[],"origins":[{{"origin":"https://a.test","localStorage":[],"indexedDB":[{{"name":"d","version":1,"stores":[{{"name":"s","autoIncrement":false,"records":[{{"key":1,"valueEncoded":{value}}}],"indexes":[]}}]}}]}}]}}"#
    )
}

fn header(cookies: &str, url: &str) -> (String, String) {
    let url = Address::parse(url).unwrap();
    let given = cookie_header(&stored(cookies, None).0, &url, UnixMillis(5_000)).unwrap();
    (
        String::from_utf8(given.body).unwrap(),
        given.warnings.join("\n"),
    )
}

#[test]
fn a_cookie_file_without_its_line_ends_is_refused() {
    for first in [HEADER, "# mine\n", LINE, &format!("#HttpOnly_{LINE}")] {
        let file = format!("{first}{LINE}");
        for body in [
            file.replace('\n', ""),
            file.replace(['\n', '\t'], " ") + "\n",
        ] {
            let text = error(&body, Some(Form::Netscape));
            let is_named = text.contains("--data-binary");
            assert!(is_named && !text.contains("s3cret"), "{body}: {text}");
            assert_eq!(error(&body, None), text);
        }
    }
    assert!(error(&format!("{}{LINE}{LINE}", HEADER.trim()), None).contains("line 1"));
}

#[test]
fn a_cookie_file_without_a_cookie_has_a_warning() {
    for body in [HEADER.to_owned(), format!("{HEADER}#{LINE}")] {
        assert!(stored(body, None).1.contains("has no cookie"));
    }
}

#[test]
fn an_object_is_a_psp_document_in_case_of_doubt() {
    for body in [
        r#"{"origins":[{"origin":"x","localStorage":[],"indexedDB":null}]}"#,
        r#"{"origins":[{"origin":"x","localStorage":[],"indexedDB":[]}]}"#,
        r#"{"cookies":null,"origins":[{"origin":"x","opfs":[]}]}"#,
        r#"{"cookies":[],"origins":[{"origin":"x","indexedDB":null,"opfs":null}]}"#,
        r#"{"cookies":[],"origins":[{"origin":"x","indexedDB":[]},{"origin":"y","sessionStorage":{}}]}"#,
        r#"{"cookies":[],"origins":[{"origin":"x","localStorage":[{"value":"b","key":"a"}],"indexedDB":[]}]}"#,
        r#"{"name":"shop","cookies":[],"origins":[{"origin":"x","opfs":[]}]}"#,
        r#"{"session":{"name":"renamed"}}"#,
        r#"{"id":"x","session":{"name":"renamed"}}"#,
        r#"{"status":"x","session":{"name":"renamed"}}"#,
    ] {
        let imported = import(&body.into(), None).unwrap();
        assert_eq!((imported.body, imported.storage), (body.into(), None));
    }
    assert!(create(&r#"{"session":{"name":"renamed"}}"#.into()).is_err());
}

#[test]
fn a_login_tells_whether_it_has_cookies() {
    for (body, has_cookies) in [
        (LINE, true),
        (HEADER, false),
        (
            r#"{"id":"x","status":"updated","session":{"name":"a"}}"#,
            false,
        ),
    ] {
        let storage = import(&body.into(), None).unwrap().storage.unwrap();
        assert_eq!(storage.has_cookies, has_cookies, "{body}");
        assert_eq!(Storage::of(&stored(body, None).0), storage, "{body}");
    }
}

#[test]
fn a_value_that_earlier_releases_cannot_decode_gets_no_plain_form() {
    for (value, has_plain_form) in [
        (r#"{"a":[1],"id":1}"#, true),
        (r#"{"s":[1],"id":1}"#, false),
        (r#"{"a":[{"m":[{"k":1,"v":2}],"id":2}],"id":1}"#, false),
        (r#"["o","a",1]"#, false),
    ] {
        let body = import(&state(value).into(), None).unwrap().body;
        let body = String::from_utf8_lossy(&body);
        assert_eq!(body.contains(r#""value":"#), has_plain_form, "{body}");
    }
}

#[test]
fn the_cookie_header_resolves_dot_segments() {
    let cookies = r#"[{"name":"a","value":"1","domain":"e.test","path":"/a/"}]"#;
    for (path, sent) in [
        ("/a/../b", ""),
        ("/a/%2E%2e/b", ""),
        ("/a/..", ""),
        ("/b/../a/x", "a=1"),
        ("/../.././a/.", "a=1"),
        ("/a/x/..", "a=1"),
        ("/a/...", "a=1"),
    ] {
        assert_eq!(
            header(cookies, &format!("https://e.test{path}")).0,
            sent,
            "{path}"
        );
    }
}

#[test]
fn a_domain_without_a_dot_is_for_no_other_host() {
    let cookies =
        r#"[{"name":"a","value":"1","domain":".test"},{"name":"b","value":"2","domain":".test."}]"#;
    for (url, sent) in [
        ("http://e.test", ""),
        ("http://e.test.", ""),
        ("http://test", "a=1"),
    ] {
        assert_eq!(header(cookies, url).0, sent, "{url}");
    }
}

#[test]
fn the_cookie_header_has_the_last_of_equal_cookies() {
    let cookies = r#"[{"name":"a","value":"1","domain":"e.test"},{"name":"a","value":"2","domain":".e.test"},
        {"name":"a","value":"3","domain":"E.test"},{"name":"a","value":"4","domain":"e.test","partitionKey":"https://e.test"},
        {"name":"b","value":"5","domain":"e.test"},{"name":"b","value":"6","domain":"e.test","expires":1}]"#;
    let (sent, warnings) = header(cookies, "https://e.test");
    assert_eq!(sent, "a=3; a=2; a=4");
    assert!(
        warnings.contains("only the last counts: `a`, `b`"),
        "{warnings}"
    );
}

#[test]
fn warnings_name_a_line_with_six_columns_by_its_number() {
    let (_, warnings) = stored(format!("{HEADER}e.test\tFALSE\tx\tFALSE\t5\ts3cret"), None);
    assert_eq!(warnings.matches("`line 2`").count(), 3, "{warnings}");
    assert!(!warnings.contains("s3cret"), "{warnings}");
}

#[test]
fn an_expiry_is_understood_or_has_a_warning() {
    for (end, seconds, warning) in [
        ("1830297600000000", "1830297600", ""),
        ("20289901000000", "20289901000", "after the year 2200"),
        ("999999999999999", "253402300799", "after the year 2200"),
        ("3600", "3600", "before 1990"),
        ("600000000", "600000000", "before 1990"),
    ] {
        let list = format!(
            r#"[{{"name":"a","value":"b","domain":"e.test","httpOnly":true,"expires":{end}}}]"#
        );
        let object = format!(r#"{{"cookies":{list}}}"#);
        for (body, form) in [
            (&LINE.replace("\t0\t", &format!("\t{end}\t")), None),
            (&list, None),
            (&object, Some(Form::Playwright)),
        ] {
            let (sections, warnings) = stored(body, form);
            assert!(
                given(&sections, Output::Netscape).contains(&format!("\t{seconds}\t")),
                "{body}"
            );
            assert!(
                warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
                "{body}"
            );
        }
        assert_eq!(
            stored_cookie_warnings(&stored(&object, None).0).len(),
            usize::from(!warning.is_empty()),
            "{end}"
        );
    }
}

#[test]
fn a_date_that_looks_like_a_number_is_refused() {
    for (end, cause) in [
        ("47484", "count of days"),
        ("47484.5", "count of days"),
        ("20280101", "without separators"),
        ("20281231235959", "without separators"),
    ] {
        let list = format!(r#"[{{"name":"a","value":"b","domain":"e.test","expires":{end}}}]"#);
        for body in [LINE.replace("\t0\t", &format!("\t{end}\t")), list.clone()] {
            let error = import(&body.into(), None).err().expect(end).to_string();
            assert!(error.contains(cause), "{end}: {error}");
        }
        // Released programs take such a storage state.
        let state = format!(r#"{{"cookies":{list}}}"#);
        let (_, warnings) = stored(state, Some(Form::Playwright));
        assert!(warnings.contains("seconds since 1970"), "{warnings}");
    }
}

#[test]
fn an_empty_body_is_noticed() {
    for body in ["", " \n", "\u{feff}", "[]", "[ ]\n"] {
        assert!(!is_plain_psp(body.as_bytes()), "{body}");
        for form in [None, Some(Form::Psp)] {
            assert!(import(&body.into(), form).unwrap().is_empty, "{body}");
        }
    }
    assert!(
        !import(&"[]".into(), Some(Form::Playwright))
            .unwrap()
            .is_empty
    );
}

#[test]
fn host_only_in_a_psp_cookie_decides_on_the_leading_dot() {
    let body = r#"{"cookies":[{"name":"a","value":"1","domain":".a.test","hostOnly":true},{"name":"b","value":"1","domain":"b.test","hostOnly":false}]}"#;
    let cookies = given(&stored(body, None).0, Output::Cdp);
    assert!(
        cookies.contains(r#""a.test""#) && cookies.contains(r#"".b.test""#),
        "{cookies}"
    );
}

#[test]
fn values_before_their_keys_are_converted_at_every_depth() {
    let mut old = r#"{"m":[{"v":{"a":[{"ref":8}],"id":7},"k":{"s":[],"id":8}},{"v":{"ref":7},"k":1}],"id":6}"#.to_owned();
    let mut new = r#"["m",["s"],["a",{"ref":12}],1,{"ref":13}]"#.to_owned();
    for id in 10..20 {
        old = format!(r#"{{"o":[{{"v":{old},"k":"x"}},{{"v":2,"k":"y"}}],"id":{id}}}"#);
        new = format!(r#"["o","x",{new},"y",2]"#);
    }
    let output = Output::Playwright(Some(Encoding::Arrays));
    assert_eq!(given(&stored(state(&old), None).0, output), state(&new));
}

#[test]
fn a_cookie_header_in_an_assignment_is_refused_with_the_cause() {
    let url = Address::parse("https://shop.test/").unwrap();
    for body in [
        r#"COOKIE="sid=s3cret; b=2""#,
        r#"COOKIE="sid=s3cret""#,
        "COOKIE=sid=s3cret; b=2\n",
        "export COOKIE='sid=s3cret; b=2'\n",
        "export C='sid=s3cret'",
        "C=$'sid=s3cret; b=2' # mine",
        "C='empty=; sid=s3cret'",
        r#"C="sid=\"s3cret\"; b=2""#,
        r#"H="Cookie: sid=s3cret; b=2""#,
        r#"$env:COOKIE = "sid=s3cret""#,
        r#"set "COOKIE=sid=s3cret; b=2""#,
        "const jar = `sid=s3cret; b=2`;",
        "document.cookie = 'sid=s3cret'",
        "--cookie=sid=s3cret",
    ] {
        for form in [None, Some(Form::CookieHeader)] {
            let imported = import_for(&body.into(), form, Some(&url));
            let text = imported.err().expect(body).to_string();
            let is_named = text.contains("assignment");
            assert!(is_named && !text.contains("s3cret"), "{body}: {text}");
        }
    }
}

#[test]
fn a_cookie_that_may_be_an_assignment_is_kept_with_a_warning() {
    let url = Address::parse("https://shop.test/").unwrap();
    for (body, warns) in [
        (r#"C="sid=a""#, true),
        ("SHOP_COOKIE=sid=a; b=2", true),
        (r#"sid="YQ=="; b="2""#, false),
        ("PREF=tz=UTC&f=1; b=2", false),
        ("cookie=YQ==; b=2", false),
        ("Cookie: cookie=a=1; b=2", false),
    ] {
        let imported = import_for(&body.into(), None, Some(&url)).unwrap();
        let warnings = imported.warnings.join("\n");
        assert_eq!(warnings.contains("assignment"), warns, "{body}");
    }
}
