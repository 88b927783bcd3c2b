//! Converts a cookie.
//!
//! A cookie in a document has the protocol's fields as sent. Its other fields are in a note. On export, missing fields
//! that Playwright requires are added, unless Playwright had sent the cookie without them. An expiry that Playwright
//! would not write (`expiry`, milliseconds, 0) becomes Playwright's `expires` on import, so that browsers, `stats` and
//! `clean` understand it.

use std::borrow::Cow;

use super::super::clean::{EXPIRY_FIELDS, expiry_text, raw_expiry};
use super::super::field::COOKIE;
use super::super::object::Object;
use super::super::text::Text;
use super::super::tokenizer::Reader;
use super::identity::COOKIE_IDENTITY;
use super::notes::{Members, Note, field, text_field};
use super::storage::push_members;

/// The `expires` of a cookie that is valid until the browser closes.
const NO_END: &[u8] = b"-1";

/// A cookie in the protocol's form, and its note.
pub(super) struct Imported<'a> {
    pub(super) cookie: Members<'a>,
    /// The fields that identify the note's cookie.
    pub(super) identity: Members<'a>,
    pub(super) note: Note<'a>,
}

/// The expiry of a cookie as Playwright writes it; `None` if the cookie has no field for it.
pub(super) fn playwright_expiry<'a>(cookie: &[(Text<'_>, &'a [u8])]) -> Option<Cow<'a, [u8]>> {
    raw_expiry(cookie).map(|_| expires_of(cookie))
}

/// Splits a cookie of Playwright into the protocol's fields and a note. `end` is its [`playwright_expiry`].
pub(super) fn import_cookie<'a>(original: Members<'a>, end: Option<&'a [u8]>) -> Imported<'a> {
    let all = with_end(original, end);
    let known = |key: &Text<'_>| COOKIE.iter().any(|(name, _)| key.is(name));
    let (cookie, extra): (Members<'_>, Members<'_>) = all.iter().partition(|(key, _)| known(key));
    let identity = cookie.iter().copied();
    let identity = identity
        .filter(|(key, _)| COOKIE_IDENTITY.iter().any(|name| key.is(name)))
        .collect();
    let mut note = Note {
        extra,
        ..Note::default()
    };
    // Each step adds to the note, until the export gives the original.
    if !comes_back(&cookie, &note, &all) {
        note.as_is = true;
        if !comes_back(&cookie, &note, &all) {
            note.order = Some(all.iter().map(|(key, _)| *key).collect());
            note.as_is = false;
            note.as_is = !comes_back(&cookie, &note, &all);
        }
    }
    Imported {
        cookie,
        identity,
        note,
    }
}

/// Appends a cookie of the protocol in Playwright's form. If Playwright would refuse it, it appends nothing and returns
/// `false`.
pub(super) fn export_cookie(cookie: Members<'_>, note: &Note<'_>, out: &mut Vec<u8>) -> bool {
    let expires = expires_of(&cookie);
    match exported(cookie, &expires, note) {
        Some(exported) => {
            // A note from an older version of this program can have another expiry.
            let end = playwright_expiry(&exported);
            push_members(&with_end(exported, end.as_deref()), out);
            true
        }
        None => false,
    }
}

/// Whether the export of a cookie with its note gives the original.
fn comes_back(cookie: &Members<'_>, note: &Note<'_>, original: &Members<'_>) -> bool {
    let expires = expires_of(cookie);
    exported(cookie.clone(), &expires, note).is_some_and(|back| back == *original)
}

/// The cookie in Playwright's form; `None` if Playwright would refuse it.
fn exported<'a>(
    mut cookie: Members<'a>,
    expires: &'a [u8],
    note: &Note<'a>,
) -> Option<Members<'a>> {
    if !note.as_is {
        cookie = completed(cookie, expires)?;
    }
    note.complete(&mut cookie);
    Some(cookie)
}

/// The cookie with all fields that Playwright requires; `None` if one is missing that has no default.
fn completed<'a>(mut cookie: Members<'a>, expires: &'a [u8]) -> Option<Members<'a>> {
    text_field(&cookie, "name")?;
    let has_domain = text_field(&cookie, "domain").is_some();
    // Playwright requires either a URL or a domain with a path.
    let by_url = !has_domain && text_field(&cookie, "url").is_some();
    if !has_domain && !by_url {
        return None;
    }
    unpack_partition(&mut cookie);
    cookie.retain(|(key, value)| {
        let useless = (key.is("partitionKey") && *value == b"null") || is_other_end(key);
        let either = if by_url {
            key.is("domain") || key.is("path")
        } else {
            key.is("url")
        };
        !useless && !either
    });
    set_default(&mut cookie, "value", b"\"\"");
    if !by_url {
        set_default(&mut cookie, "path", b"\"/\"");
    }
    set(&mut cookie, "expires", expires);
    set_default(&mut cookie, "httpOnly", b"false");
    set_default(&mut cookie, "secure", b"false");
    let same_site = same_site(field(&cookie, "sameSite"));
    set(&mut cookie, "sameSite", same_site);
    Some(cookie)
}

/// The partition key of the DevTools protocol is an object. Playwright has its members in two fields.
fn unpack_partition(cookie: &mut Members<'_>) {
    let Some(partition) = field(cookie, "partitionKey").filter(|key| key.starts_with(b"{")) else {
        return;
    };
    let partition = Object::read(partition).unwrap_or_default();
    match partition
        .get("topLevelSite")
        .filter(|site| site.starts_with(b"\""))
    {
        Some(site) => set(cookie, "partitionKey", site),
        None => cookie.retain(|(key, _)| !key.is("partitionKey")),
    }
    if let Some(ancestor @ (b"true" | b"false")) = partition.get("hasCrossSiteAncestor") {
        set_default(cookie, "_crHasCrossSiteAncestor", ancestor);
    }
}

/// Converts `sameSite` to one of Playwright's three values. Other clients spell them differently or use other words.
fn same_site(sent: Option<&[u8]>) -> &'static [u8] {
    let text = sent
        .filter(|sent| sent.starts_with(b"\""))
        .and_then(|sent| Reader::for_checked_text(sent, "").text().ok());
    let text = text.map_or(Cow::Borrowed(""), Text::lossy);
    if text.eq_ignore_ascii_case("strict") {
        b"\"Strict\""
    } else if text.eq_ignore_ascii_case("none") || text.eq_ignore_ascii_case("no_restriction") {
        b"\"None\""
    } else {
        b"\"Lax\""
    }
}

/// The expiry of a cookie as Playwright writes it.
fn expires_of<'a>(cookie: &[(Text<'_>, &'a [u8])]) -> Cow<'a, [u8]> {
    expiry_text(cookie).unwrap_or(Cow::Borrowed(NO_END))
}

/// Replaces the cookie's fields for its expiry by its [`playwright_expiry`].
fn with_end<'a>(mut cookie: Members<'a>, end: Option<&'a [u8]>) -> Members<'a> {
    if let Some(end) = end {
        cookie.retain(|(key, _)| !is_other_end(key));
        set(&mut cookie, "expires", end);
    }
    cookie
}

/// Whether this is a name of a cookie's expiry that Playwright does not use.
fn is_other_end(key: &Text<'_>) -> bool {
    !key.is("expires") && EXPIRY_FIELDS.iter().any(|name| key.is(name))
}

fn set_default<'a>(members: &mut Members<'a>, name: &'static str, value: &'a [u8]) {
    if field(members, name).is_none_or(|value| value == b"null") {
        set(members, name, value);
    }
}

/// Sets the value of a member. A new member is added at the end.
fn set<'a>(members: &mut Members<'a>, name: &'static str, value: &'a [u8]) {
    match members.iter_mut().find(|(key, _)| key.is(name)) {
        Some(member) => member.1 = value,
        None => members.push((Text::new(name.as_bytes(), false), value)),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::create_playwright;
    use super::super::notes::Note;
    use super::{export_cookie, import_cookie, playwright_expiry};
    use crate::clean;
    use crate::members::members;
    use primitives::time::UnixMillis;

    fn exported(cookie: &str) -> Option<String> {
        let mut out = Vec::new();
        export_cookie(
            members(cookie.as_bytes()).unwrap(),
            &Note::default(),
            &mut out,
        )
        .then(|| String::from_utf8(out).unwrap())
    }

    #[test]
    fn a_cookie_of_another_client_is_completed() {
        assert_eq!(
            exported(r#"{"name":"a","value":"b","domain":"example.com"}"#).unwrap(),
            r#"{"name":"a","value":"b","domain":"example.com","path":"/","expires":-1,"httpOnly":false,"secure":false,"sameSite":"Lax"}"#
        );
        assert_eq!(
            exported(
                r#"{"domain":"x","name":"a","path":null,"expires":99999999999999,"sameSite":"no_restriction","secure":true,"httpOnly":true,"priority":"High","url":"https://x/","partitionKey":{"topLevelSite":"https://y","hasCrossSiteAncestor":true}}"#
            )
            .unwrap(),
            r#"{"domain":"x","name":"a","path":"/","expires":99999999999.999,"sameSite":"None","secure":true,"httpOnly":true,"priority":"High","partitionKey":"https://y","_crHasCrossSiteAncestor":true,"value":""}"#
        );
    }

    #[test]
    fn a_cookie_expires_when_its_sender_said() {
        for (sent, given) in [
            (r#""expires":0"#, "-1"),
            (r#""expires":0.0"#, "-1"),
            (r#""expires":null"#, "-1"),
            (r#""expires":-5"#, "-1"),
            (r#""expires":1893456000.50"#, "1893456000.50"),
            (r#""expires":1893456000123"#, "1893456000.123"),
            (r#""expires":1e300"#, "253402300799"),
            (r#""expiry":1893456000"#, "1893456000"),
            (r#""expirationDate":1893456000.5"#, "1893456000.5"),
            (r#""expiry":1,"expires":1893456000"#, "1893456000"),
        ] {
            let back = exported(&format!(r#"{{"name":"a","domain":"x",{sent}}}"#)).unwrap();
            assert!(back.contains(&format!(r#""expires":{given},"#)), "{back}");
            assert!(
                !back.contains("expiry") && !back.contains("expirationDate"),
                "{back}"
            );
        }
    }

    #[test]
    fn an_expiry_is_exported_as_playwright_writes_it() {
        for (sent, given) in [
            (r#""expires":-1"#, r#""expires":-1"#),
            (r#""expires":1893456000.50"#, r#""expires":1893456000.50"#),
            (r#""expires":null"#, r#""expires":null"#),
            (r#""more":1"#, r#""more":1"#),
            (r#""expires":0"#, r#""expires":-1"#),
            (r#""expires":-5"#, r#""expires":-1"#),
            (r#""expires":1893456000123"#, r#""expires":1893456000.123"#),
            (r#""expiry":1893456000"#, r#""expires":1893456000"#),
            (
                r#""expirationDate":1893456000.5"#,
                r#""expires":1893456000.5"#,
            ),
        ] {
            let cookie = |end: &str| {
                format!(
                    r#"{{"name":"a","value":"b","domain":"x","path":"/","httpOnly":false,"secure":false,"sameSite":"Lax",{end}}}"#
                )
            };
            let text = cookie(sent);
            let original = members(text.as_bytes()).unwrap();
            let end = playwright_expiry(&original);
            let imported = import_cookie(original, end.as_deref());
            let mut back = Vec::new();
            assert!(export_cookie(imported.cookie, &imported.note, &mut back));
            assert_eq!(String::from_utf8(back).unwrap(), cookie(given), "{sent}");
        }
    }

    #[test]
    fn an_expiry_in_an_older_note_is_exported() {
        let extra = members(br#"{"expiry":1893456000}"#).unwrap();
        let note = Note {
            extra,
            as_is: true,
            ..Note::default()
        };
        let mut back = Vec::new();
        let cookie = members(br#"{"name":"a","domain":"x"}"#).unwrap();
        assert!(export_cookie(cookie, &note, &mut back));
        assert_eq!(
            String::from_utf8(back).unwrap(),
            r#"{"name":"a","domain":"x","expires":1893456000}"#
        );
    }

    #[test]
    fn expired_cookies_of_other_tools_are_removed() {
        let state = r#"{"cookies":[{"name":"a","domain":"x","expiry":1},{"name":"b","domain":"x","expirationDate":1600000000.5},
            {"name":"c","domain":"x","expires":1600000000000},{"name":"d","domain":"x","expires":0}]}"#;
        let made = create_playwright(&Bytes::from_static(state.as_bytes())).unwrap();
        let (_cleaned, report) = clean(&made.sections, UnixMillis(1_700_000_000_000)).unwrap();
        assert_eq!((report.removed, report.remaining), (3, 1));
    }

    #[test]
    fn a_cookie_that_playwright_would_refuse_is_left_out() {
        assert_eq!(exported(r#"{"name":"a","value":"b"}"#), None);
        assert_eq!(exported(r#"{"value":"b","domain":"x"}"#), None);
        assert!(
            exported(r#"{"name":"a","value":"b","url":"https://x/","path":"/p"}"#)
                .unwrap()
                .contains("url")
        );
    }

    #[test]
    fn a_note_has_no_unneeded_members() {
        let note = |cookie: &str| {
            let mut out = Vec::new();
            let cookie = members(cookie.as_bytes()).unwrap();
            import_cookie(cookie, None).note.write_members(&mut out);
            String::from_utf8(out).unwrap()
        };
        let usual = r#""name":"a","value":"b","domain":"x","path":"/","expires":-1,"httpOnly":false,"secure":false,"sameSite":"Lax""#;
        assert_eq!(note(&format!("{{{usual}}}")), "");
        assert_eq!(
            note(&format!("{{{usual},\"more\":1}}")),
            r#"{"extra":{"more":1}"#
        );
        assert_eq!(note(r#"{"name":"a"}"#), r#"{"asIs":true"#);
        assert!(note(&format!("{{\"more\":1,{usual}}}")).contains("order"));
        assert!(!note(&format!("{{\"more\":1,{usual}}}")).contains("asIs"));
        assert!(note(r#"{"more":1,"name":"a"}"#).contains("asIs"));
    }
}
