//! Tests that each form gives the same login, however it is saved, and that each tool gets what it accepts.

use bytes::Bytes;
use document::forms::{Address, Form, Output, cookie_header, export, import, is_plain_psp};
use document::playwright::{Encoding, create_playwright, to_playwright};
use document::{Sections, create};
use primitives::time::UnixMillis;

use crate::random::Random;

const FILE: &str = "# Netscape HTTP Cookie File\n#HttpOnly_.shop.test\tTRUE\t/\tTRUE\t1896091200\tsid\ts3cret\n\
     www.shop.test\tFALSE\t/cart\tFALSE\t0\tcart\t\n";
const CDP: &str = r#"{"cookies":[{"name":"sid","value":"s3cret","domain":".shop.test","path":"/","expires":1896091200,"httpOnly":true,"secure":true,"sameSite":"Lax"},{"name":"cart","value":"","domain":"www.shop.test","path":"/cart","httpOnly":false,"secure":false,"sameSite":"Lax"}]}"#;

pub(crate) fn stored(body: impl AsRef<[u8]>, form: Option<Form>) -> (Sections, String) {
    let imported = import(&Bytes::copy_from_slice(body.as_ref()), form).unwrap();
    (
        create(&imported.body).unwrap().sections,
        imported.warnings.join("\n"),
    )
}

pub(crate) fn given(sections: &Sections, output: Output) -> String {
    String::from_utf8(export(sections, output).unwrap().body).unwrap()
}

pub(crate) fn error(body: &str, form: Option<Form>) -> String {
    let refused = import(&Bytes::from(body.to_owned()), form).err();
    refused.expect("the body is refused").to_string()
}

#[test]
fn every_form_and_spelling_gives_the_same_cookies() {
    let bodies = [
        FILE.to_owned(),
        FILE.replace('\n', "\r"),
        FILE.replace('\n', "\t\t\r\n\t\t\r\n"),
        FILE.replace('\t', "   "),
        FILE.replace("cart\t\n", "cart"),
        FILE.to_lowercase().replace("1896091200", "2030-01-31 12:00:00"),
        FILE.lines().map(|line| format!("\"{}\"\n", line.replace('\t', "\"\t\""))).collect(),
        r#"[{"name":"sid","value":"s3cret","domain":"shop.test","hostOnly":false,"expirationDate":1896091200000,"httpOnly":true,"secure":true,"sameSite":null,"storeId":"0"},
            {"name":"cart","value":"","domain":"www.shop.test","hostOnly":true,"path":"/cart","session":true,"sameSite":"unspecified"}]"#.to_owned(),
        r#"[{"Name":"sid ","Value":" s3cret","Domain":".shop.test","Expiry":"1,896,091,200","http_only":"TRUE","Secure":1,"SameSite":"LAX"},
            {"name":"cart","value":"","url":"http://www.shop.test:8080/cart/x","expires":0}]"#.to_owned(),
    ];
    for body in bodies {
        let marked = format!("\u{feff}{body}");
        let wide =
            |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [
            body.clone().into(),
            marked.clone().into(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            assert!(!is_plain_psp(&bytes), "{body}");
            assert_eq!(given(&stored(bytes, None).0, Output::Cdp), CDP, "{body}");
        }
    }
}

#[test]
fn every_output_is_an_input() {
    let (sections, warnings) = stored(FILE, None);
    assert_eq!(warnings, "");
    for (output, form) in [
        (Output::Netscape, Form::Netscape),
        (Output::Playwright(None), Form::Playwright),
        (Output::Puppeteer, Form::Puppeteer),
        (Output::Selenium, Form::Selenium),
        (Output::Cdp, Form::Cdp),
    ] {
        let (again, warnings) = stored(given(&sections, output), Some(form));
        assert_eq!(
            (given(&again, Output::Cdp).as_str(), warnings.as_str()),
            (CDP, "")
        );
    }
}

#[test]
fn a_psp_body_is_recognized_without_an_import() {
    for body in [
        "\u{feff} {\"id\":\"x\",\"cookies\":[{\"name\":\"opfs?\",\"domain\":\"a.test\",\"session\":true}]}",
        r#"{"origins":[],"indexedDB":[],"name":"a \"}\" b"}"#,
        r#"{"indexedDB": [ {"origin":"x"} ],"playwright":{"origins":[{"extra":{"opfs":[]}}]}}"#,
    ] {
        assert!(is_plain_psp(body.as_bytes()), "{body}");
    }
    for body in [
        r#"{"id":"x","status":"created","session":{"name":"a"}}"#,
        r#"{"cookies":[],"origins":[{"origin":"x","indexedDB" : []}]}"#,
        r#"{"cookies":[],"origins":[{"origin":"x","opfs":[]}]}"#,
    ] {
        assert!(!is_plain_psp(body.as_bytes()), "{body}");
        assert!(
            import(&body.into(), None).unwrap().storage.is_some(),
            "{body}"
        );
    }
}

#[test]
fn a_psp_body_that_looks_like_another_form_is_stored_as_it_is() {
    for body in [
        "[]",
        r#"{"session":{"name":"a"},"name":"b"}"#,
        r#"{"origins":[{"origin":"x","localStorage":{"opfs":"1","indexedDB":"2"}}]}"#,
        r#"{"origins":[{"origin":"x","localStorage":{"k":"v"},"indexedDB":[]}]}"#,
    ] {
        let imported = import(&body.into(), None).unwrap();
        assert_eq!((imported.body, imported.storage), (body.into(), None));
    }
}

#[test]
fn a_body_that_cannot_be_understood_is_refused_with_the_cause() {
    for (body, form, cause) in [
        ("s3cret", None, "neither JSON nor"),
        ("<s3cret/>", None, "XML"),
        ("[1]", None, "element 0"),
        ("", Some(Form::Selenium), "empty"),
        ("{}", Some(Form::Cdp), "without `cookies`"),
        ("[]", Some(Form::Netscape), "no cookies.txt"),
        (
            r#"{"id":"x","status":"created","session":{"x":"s3cret"}}"#,
            None,
            "no field of a session",
        ),
        (
            r#"[{"name":"a","value":"s3cret","expiry":"01/02/2030"}]"#,
            None,
            "cookies[0].expiry",
        ),
        (
            r#"[{"name":"a","value":"b","secure":"s3cret"}]"#,
            None,
            "cookies[0].secure",
        ),
        (&format!("Title\t\t\t\t\t\t\n{FILE}"), None, "line 1"),
        (&FILE.replace('\t', ";"), None, "line 2"),
        (&FILE.replace("\t0\t", "\ts3cret\t"), None, "line 3"),
    ] {
        let text = error(body, form);
        assert!(text.contains(cause) && !text.contains("s3cret"), "{text}");
    }
}

#[test]
fn what_a_browser_would_refuse_is_changed_or_left_out_with_a_warning() {
    let list = r#"[{"name":"loose","value":"s3cret","domain":"a.test","sameSite":"no_restriction"},
        {"name":"__Host-id","value":"s3cret","domain":".a.test","path":"/x"},
        {"name":"homeless","value":"s3cret"},{"name":"split","value":"s3cret;","domain":"a.test"}]"#;
    for (body, form) in [
        (list.to_owned(), None),
        (format!(r#"{{"cookies":{list}}}"#), Some(Form::Playwright)),
    ] {
        let (sections, warnings) = stored(body, form);
        assert_eq!(sections.summary().cookie_count, 4);
        for name in ["`loose`", "`__Host-id`", "`homeless`", "`split`"] {
            assert!(
                warnings.contains(name) && !warnings.contains("s3cret"),
                "{warnings}"
            );
        }
        let exported = export(&sections, Output::Playwright(None)).unwrap();
        assert_eq!(exported.warnings.join("\n"), warnings);
        let state = String::from_utf8(exported.body).unwrap();
        assert_eq!(state.matches("s3cret").count(), 2, "{state}");
        assert!(
            !state.contains("None") && state.contains(r#""domain":"a.test","path":"/","#),
            "{state}"
        );
        assert!(given(&sections, Output::Selenium).contains(
            r#""domain":"a.test","path":"/","httpOnly":false,"secure":true,"sameSite":"Lax"}"#
        ));
    }
}

#[test]
fn warnings_are_bounded() {
    let cookies: Vec<String> = (0..1000)
        .map(|at| format!(r#"{{"name":"n{at}","value":"v"}}"#))
        .collect();
    let usable = r#"{"name":"a","value":"v","domain":"a.test"}"#;
    let (_, warnings) = stored(format!("[{usable},{}]", cookies.join(",")), None);
    assert!(
        warnings.ends_with("`n4` and 995 more") && warnings.len() < 200,
        "{warnings}"
    );
}

#[test]
fn each_tool_gets_a_partition_in_its_own_words() {
    let (sections, _) = stored(
        r#"[{"name":"p","value":"1","domain":"a.test","secure":true,"partitionKey":{"sourceOrigin":"https://b.test","hasCrossSiteAncestor":false}}]"#,
        None,
    );
    for (output, part) in [
        (
            Output::Playwright(None),
            r#""partitionKey":"https://b.test","_crHasCrossSiteAncestor":false"#,
        ),
        (
            Output::Puppeteer,
            r#"{"sourceOrigin":"https://b.test","hasCrossSiteAncestor":false}"#,
        ),
        (
            Output::Cdp,
            r#"{"topLevelSite":"https://b.test","hasCrossSiteAncestor":false}"#,
        ),
        (Output::Selenium, "[]"),
    ] {
        assert!(given(&sections, output).contains(part), "{output:?}");
    }
}

#[test]
fn the_cookie_header_has_what_a_browser_would_send() {
    let (sections, _) = stored(FILE, None);
    for (url, now, header) in [
        (
            "https://WWW.shop.test:8443/cart/1?x#y",
            0,
            "cart=; sid=s3cret",
        ),
        ("https://www.shop.test/carts", 0, "sid=s3cret"),
        ("https://shop.test/cart", 0, "sid=s3cret"),
        ("http://www.shop.test/cart", 0, "cart="),
        ("https://www.shop.test/cart", 1_896_091_200_000, "cart="),
        ("https://myshop.test/", 0, ""),
        ("https://shop.test@other.test/", 0, ""),
    ] {
        let given = cookie_header(&sections, &Address::parse(url).unwrap(), UnixMillis(now));
        assert_eq!(given.unwrap().body, header.as_bytes(), "{url}");
    }
}

#[test]
fn values_of_indexeddb_come_back_as_they_came_or_in_the_asked_encoding() {
    let state = |value: &str| {
        format!(
            r#"{{"cookies":[],"origins":[{{"origin":"https://a.test","localStorage":[],"indexedDB":[{{"name":"d","version":1,"stores":[{{"name":"s","autoIncrement":false,"records":[{{"keyEncoded":{{"d":"x"}},"valueEncoded":{value}}},{{"key":1,"value":{{"valueEncoded":["a"]}}}}],"indexes":[]}}]}}]}}]}}"#
        )
    };
    let old = state(r#"{"m":[{"k":"b","v":{"ta":{"b":"AQID","k":"ui8"}}}],"id":1}"#);
    let new = state(r#"["m","b",{"ta":{"b":"AQID","k":"ui8"}}]"#);
    for sent in [&old, &new] {
        let (sections, _) = stored(sent, None);
        for (encoding, expected) in [
            (None, sent),
            (Some(Encoding::Objects), &old),
            (Some(Encoding::Arrays), &new),
        ] {
            assert_eq!(&given(&sections, Output::Playwright(encoding)), expected);
        }
    }
}

#[test]
fn random_states_change_only_with_a_warning() {
    let seed = Random::fresh_seed();
    println!("seed {seed}");
    let mut random = Random::new(seed);
    for round in 0..2_000 {
        let state = random.state(round % 2 == 0);
        let direct = create_playwright(&state.clone().into()).unwrap().sections;
        if direct.summary().cookie_count > 0 && given(&direct, Output::Cdp) == r#"{"cookies":[]}"# {
            assert!(error(&state, Some(Form::Playwright)).contains("none of"));
            continue;
        }
        let (sections, _) = stored(&state, Some(Form::Playwright));
        assert_eq!(
            to_playwright(&sections),
            to_playwright(&direct),
            "seed {seed}"
        );
        let exported = export(&sections, Output::Playwright(None)).unwrap();
        if round % 2 == 1 && exported.warnings.is_empty() {
            assert_eq!(
                String::from_utf8(exported.body).unwrap(),
                state,
                "seed {seed}"
            );
        }
        for encoding in [Encoding::Objects, Encoding::Arrays] {
            stored(
                given(&sections, Output::Playwright(Some(encoding))),
                Some(Form::Playwright),
            );
        }
    }
}

#[test]
fn permissions_are_an_object_by_origin_or_a_list() {
    let made = |permissions: &str| {
        create(&format!(r#"{{"browserContext":{{"permissions":{permissions}}}}}"#).into())
    };
    assert!(made(r#"{"https://a.test":{"camera":"granted"}}"#).is_ok());
    assert!(made(r#"["camera"]"#).is_ok());
    assert!(made(r#"{"https://a.test":true}"#).is_err());
}
