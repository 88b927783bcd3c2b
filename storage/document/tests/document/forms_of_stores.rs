//! Tests that times, flags and hosts mean what they mean in the stores of Chrome, Firefox, curl and Python.

use document::clean;
use document::forms::import;
use document::forms::{Form, Output};
use primitives::time::UnixMillis;

use crate::forms::{error, given, stored};
use crate::forms_of_tools::cookies;

#[test]
fn microseconds_since_1601_are_understood_in_every_form() {
    for (end, seconds, removed) in [
        ("13540564800000000", "1896091200", 0),
        ("13540564800250000", "1896091200.25", 0),
        ("1.33e16", "1655526400", 1),
        ("1655526400000000", "1655526400", 1),
    ] {
        let list = format!(r#"[{{"name":"a","value":"b","domain":"e.test","expires":{end}}}]"#);
        let object = format!(r#"{{"cookies":{list}}}"#);
        for (body, form) in [
            (&format!("e.test\tFALSE\t/\tFALSE\t{end}\ta\tb"), None),
            (&list, None),
            (&object, Some(Form::Playwright)),
            (&object, None),
        ] {
            let (sections, warnings) = stored(body, form);
            let given = given(&sections, Output::Playwright(None));
            let ends = [',', '}'].map(|after| format!("\"expires\":{seconds}{after}"));
            assert!(ends.iter().any(|end| given.contains(end)), "{given}");
            let (_, report) = clean(&sections, UnixMillis(1_800_000_000_000)).unwrap();
            assert_eq!((report.removed, warnings.as_str()), (removed, ""), "{body}");
        }
    }
}

#[test]
fn rows_of_chromes_database_are_understood() {
    let rows = r#"[{"creation_utc":13400000000000000,"host_key":".shop.test","top_frame_site_key":"","name":"a","value":"1",
        "encrypted_value":"","path":"/","expires_utc":13540564800000000,"is_secure":1,"is_httponly":1,"has_expires":1,
        "priority":2,"samesite":2,"source_scheme":2,"source_port":443,"has_cross_site_ancestor":1},
        {"host_key":"w.test","top_frame_site_key":"https://top.test","name":"b","value":"2","encrypted_value":"v10x",
        "expires_utc":0,"is_secure":1,"is_httponly":0,"samesite":0,"has_cross_site_ancestor":0},
        {"host_key":"w.test","name":"c","value":"3","expires_utc":"1601-01-01 00:00:00","samesite":-1}]"#;
    assert_eq!(
        cookies(rows),
        ".shop.test / a=1 1896091200 Strict secure httpOnly\nw.test / b=2 None secure https://top.test\n\
         w.test / c=3 Lax"
    );
    let (sections, warnings) = stored(rows, None);
    assert!(given(&sections, Output::Cdp).contains(r#""priority":"High""#));
    assert_eq!(warnings, "");

    let sealed = r#"{"host_key":"w.test","name":"sealed","value":"","encrypted_value":"v10x"}"#;
    assert!(error(&format!("[{sealed}]"), None).contains("encrypted_value"));
    let without_column = r#"[{"host_key":"w.test","name":"sealed","value":""}]"#;
    assert!(error(without_column, None).contains("encrypted_value"));
    let raw = b"[{\"host_key\":\"w.test\",\"value\":\"\",\"encrypted_value\":\"v10\xff\"}]";
    let refused = import(&raw.as_slice().into(), None).err().unwrap();
    assert!(refused.to_string().contains("encrypted_value"), "{refused}");
    let (sections, warnings) = stored(rows.replacen('[', &format!("[{sealed},"), 1), None);
    assert_eq!(sections.summary().cookie_count, 3);
    assert!(warnings.contains("`sealed`"), "{warnings}");
}

#[test]
fn rows_of_firefoxs_database_are_understood() {
    let row = |attributes: &str, same_site: u16| {
        format!(
            r#"{{"id":1,"originAttributes":"{attributes}","name":"a","value":"1","host":".shop.test","path":"/",
            "expiry":1896091200000,"lastAccessed":1,"creationTime":1,"isSecure":1,"isHttpOnly":1,"sameSite":{same_site},
            "schemeMap":2}}"#
        )
    };
    for (attributes, same_site, end) in [
        ("", 256, "Lax secure httpOnly"),
        ("^userContextId=2", 2, "Strict secure httpOnly"),
        (
            "^partitionKey=%28https%2Ctop.test%29",
            0,
            "None secure httpOnly https://top.test hasCrossSiteAncestor",
        ),
        (
            "^partitionKey=%28https%2Cshop.test%2C8443%29",
            1,
            "Lax secure httpOnly https://shop.test",
        ),
    ] {
        let body = format!("[{}]", row(attributes, same_site));
        assert_eq!(cookies(&body), format!(".shop.test / a=1 1896091200 {end}"));
        assert_eq!(stored(body, None).1, "");
    }
    let contained = row("^userContextId=2", 2);
    let profile = format!("[{contained},{}]", row("", 1));
    assert_eq!(
        cookies(&profile),
        ".shop.test / a=1 1896091200 Lax secure httpOnly"
    );
    assert!(stored(profile, None).1.contains("containers"));
    let two_users = format!("[{contained},{}]", row("^userContextId=3", 1));
    assert!(error(&two_users, None).contains("containers"));
}

#[test]
fn hosts_of_curl_wget_and_python_become_those_of_a_browser() {
    for (written, subdomains, host) in [
        ("::1", "FALSE", "[::1]"),
        ("2001:db8::1", "FALSE", "[2001:db8::1]"),
        ("::1:8080", "FALSE", "[::1]"),
        ("2001:db8::1:23456", "FALSE", "[2001:db8::1]"),
        ("shop.test:8080", "FALSE", "shop.test"),
        ("localhost.local", "FALSE", "localhost"),
        ("[::1].local", "FALSE", "[::1]"),
        (".127.0.0.1", "TRUE", "127.0.0.1"),
        ("printer.local", "FALSE", "printer.local"),
    ] {
        let line = format!("{written}\t{subdomains}\t/\tFALSE\t\ta\t1");
        assert_eq!(cookies(&line), format!("{host} / a=1 Lax"));
        assert_eq!(stored(line, None).1, "");
    }
    let of_python = "# Netscape HTTP Cookie File\n# http://curl.haxx.se/rfc/cookie_spec.html\n\
        intranet.local\tFALSE\t/\tFALSE\t\ta\t1";
    assert!(stored(of_python, None).1.contains("`intranet.local`"));
}

#[test]
fn pythons_own_forms_keep_their_flags() {
    let attributes = r#"[{"version":0,"name":"a","value":"x/y","port":null,"domain":"localhost.local",
        "domain_specified":false,"path":"/","secure":true,"expires":1896091200,"discard":false,"rfc2109":false,
        "_rest":{"httponly":null,"SameSite":"Strict"}}]"#;
    let file = "#LWP-Cookies-2.0\nSet-Cookie3: a=\"x/y\"; path=\"/\"; domain=\"localhost.local\"; path_spec; secure; \
        expires=\"2030-01-31 12:00:00Z\"; HttpOnly=None; SameSite=Strict; version=0\n";
    for body in [attributes, file] {
        assert_eq!(
            cookies(body),
            "localhost / a=x/y 1896091200 Strict secure httpOnly"
        );
        assert_eq!(stored(body, None).1, "");
    }
}

#[test]
fn numbers_for_same_site_mean_what_playwright_for_dotnet_means() {
    for (number, word) in [(0, "Strict"), (1, "Lax"), (2, "None")] {
        let body = format!(
            r#"[{{"name":"a","value":"1","domain":"e.test","path":"/","expires":-1,"httpOnly":false,"secure":true,"sameSite":{number}}}]"#
        );
        for body in [body.replace("\"s", "\"S"), body] {
            assert_eq!(cookies(&body), format!("e.test / a=1 {word} secure"));
            assert_eq!(stored(body, None).1, "");
        }
    }
    let of_unknown_tool = r#"[{"name":"a","value":"1","domain":"e.test","secure":1,"sameSite":2}]"#;
    assert_eq!(cookies(of_unknown_tool), "e.test / a=1 Strict secure");
    assert!(stored(of_unknown_tool, None).1.contains("`sameSite`"));
}

#[test]
fn a_cookie_in_two_containers_is_named_in_a_warning() {
    let warnings = |second: &str| {
        let body = format!(
            r#"[{{"name":"sid","value":"1","domain":"e.test","storeId":"firefox-container-1"}},
                {{"name":"{second}","value":"2","domain":"e.test","storeId":"firefox-container-2"}}]"#
        );
        stored(body, None).1
    };
    assert!(warnings("sid").contains("containers") && warnings("sid").ends_with("`sid`"));
    assert_eq!(warnings("other"), "");
}

#[test]
fn a_domain_that_is_typed_as_a_url_keeps_its_dot() {
    for domain in ["https://.shop.test/", "http://.Shop.test:8080"] {
        let body = format!(r#"[{{"name":"a","value":"1","domain":"{domain}"}}]"#);
        assert_eq!(cookies(&body), ".shop.test / a=1 Lax");
    }
}

#[test]
fn a_cookie_table_may_have_quoted_cells_and_any_order_of_titles() {
    for table in [
        "a|1|e.test|/|Session|2||✓|Strict",
        "Domain|SameSite|Name|Secure|Expires / Max-Age|Path|Value|HttpOnly\ne.test|Strict|a|✓|Session|/|1",
        "Name|Value|Domain|Path|SameSite|Priority|Secure|HttpOnly\na|1|e.test|/|Strict|Medium|✓\n||",
    ] {
        let quoted = table
            .lines()
            .map(|line| format!("\"{}\"\r\n", line.replace('|', "\"\t\"")));
        for body in [table.replace('|', "\t"), quoted.collect()] {
            assert_eq!(cookies(&body), "e.test / a=1 Strict secure", "{body}");
            assert_eq!(stored(&body, None).1, "", "{body}");
        }
    }
    let titles = "Name\tValue\tDomain\tPath\n";
    assert!(error(&format!("{titles}a\t1\te.test"), None).contains("line 2"));
    assert!(
        stored(format!("{titles}a\t1\te.test\t/"), None)
            .1
            .ends_with("`Secure`, `HttpOnly`")
    );
    // The value has quotes of its own, which a spreadsheet doubles.
    for cell in [r#""x""#, r#""""x""""#] {
        let sections = stored(format!("a\t{cell}\te.test\t/\tSession\t4"), None).0;
        assert!(
            given(&sections, Output::Cdp).contains(r#""value":"\"x\"""#),
            "{cell}"
        );
    }
}
