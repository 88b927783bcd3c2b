//! Recognizes cookies as a browser gives them to Playwright. They have the same text in a document, a browser takes them
//! back unchanged, and they need no note and no warning. All others take the general way.

/// The name, domain and path of a cookie.
type Identity<'a> = [&'a [u8]; 3];

/// The content of the string with which a text begins, if it has no escape, and what follows `next` after it.
fn string<'a>(text: &'a [u8], next: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (content, rest) = text.split_at_checked(crate::scan::plain_prefix(text))?;
    Some((content, rest.strip_prefix(next)?))
}

fn flag<'a>(text: &'a [u8], next: &[u8]) -> Option<(bool, &'a [u8])> {
    let if_set = text.strip_prefix(b"true");
    Some((
        if_set.is_some(),
        if_set
            .or_else(|| text.strip_prefix(b"false"))?
            .strip_prefix(next)?,
    ))
}

/// What follows -1, or seconds between the years 2001 and 2191.
fn after_expiry(text: &[u8]) -> Option<&[u8]> {
    let digits = crate::scan::digit_prefix;
    match text.split_at_checked(digits(text))? {
        ([], rest) => rest.strip_prefix(b"-1"),
        ([b'1'..=b'6', more @ ..], rest) if more.len() == 9 => match rest {
            [b'.', fraction @ ..] => fraction.get(digits(fraction)..),
            _ => Some(rest),
        },
        _ => None,
    }
}

/// Whether a domain is a name in lower case, and neither an address nor international.
fn is_plain_domain(domain: &[u8]) -> bool {
    let labels = || {
        domain
            .strip_prefix(b".")
            .unwrap_or(domain)
            .rsplit(|byte| *byte == b'.')
    };
    domain.len() < 200
        && domain
            .iter()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
        && matches!(labels().next(), Some([b'a'..=b'z', ..]))
        && labels().all(|label| !label.is_empty() && !label.starts_with(b"xn--"))
}

/// The usual cookie with which a checked text begins, and what follows it.
fn split(text: &[u8]) -> Option<(Identity<'_>, &[u8])> {
    let (name, rest) = string(text.strip_prefix(br#"{"name":""#)?, br#"","value":""#)?;
    let (value, rest) = string(rest, br#"","domain":""#)?;
    let (domain, rest) = string(rest, br#"","path":""#)?;
    let (path, rest) = string(rest, br#"","expires":"#)?;
    let (_, rest) = flag(
        after_expiry(rest)?.strip_prefix(br#","httpOnly":"#)?,
        br#","secure":"#,
    )?;
    let (is_secure, rest) = flag(rest, br#","sameSite":""#)?;
    let (same_site, rest) = string(rest, br#""}"#)?;
    let has_prefix = |prefix: &[u8]| {
        name.get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    let fits_prefix = if has_prefix(b"__host-") {
        is_secure && !domain.starts_with(b".") && path == b"/" && !has_prefix(b"__host-http-")
    } else {
        !has_prefix(b"__http-") && (is_secure || !has_prefix(b"__secure-"))
    };
    let is_usual = !name.is_empty()
        && name
            .iter()
            .all(|byte| !matches!(byte, b' ' | b';' | b'=' | 0x7f))
        && memchr::memchr3(b' ', b';', 0x7f, value).is_none()
        && name.len().saturating_add(value.len()) <= 4096
        && fits_prefix
        && is_plain_domain(domain)
        && path.starts_with(b"/")
        && path.len() <= 1024
        && path
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'/' | b'-' | b'_'))
        && matches!(
            (same_site, is_secure),
            (b"Lax" | b"Strict", _) | (b"None", true)
        );
    is_usual.then_some(([name, domain, path], rest))
}

/// Whether a checked cookie is usual.
pub(crate) fn is_usual(cookie: &[u8]) -> bool {
    split(cookie).is_some()
}

/// What follows the list with which a checked text begins, if it has only usual cookies. Passes each one to `each`.
pub(super) fn after_list<'a>(
    text: &'a [u8],
    mut each: impl FnMut(Identity<'a>),
) -> Option<&'a [u8]> {
    let mut rest = text.strip_prefix(b"[")?;
    while let Some((identity, after)) = split(rest) {
        each(identity);
        rest = after.strip_prefix(b",").unwrap_or(after);
    }
    rest.strip_prefix(b"]")
}

#[test]
#[expect(clippy::indexing_slicing, reason = "a panic fails the test")]
fn the_general_way_leaves_usual_cookies_as_they_are_without_a_warning() {
    use crate::forms::{Form, Output, export, import};
    let (long, deep) = ("v".repeat(4095), "/a".repeat(513));
    let choices: [&[&str]; 8] = [
        &[
            "a",
            "",
            "a=",
            " a",
            "é",
            "ab",
            "__Host-a",
            "__host-Http-a",
            "__SECURE-a",
            "__Http-a",
            "\u{7f}",
        ],
        &["b", "", "=", "a;", "a ", "\\t", "\u{85}", "\u{a0}", &long],
        &[
            "a.example",
            ".a.example",
            "",
            ".",
            "A.example",
            "a..b",
            "a.1",
            "0x1",
            "xn--a.b",
            "-a-.ab--c",
            "localhost",
            "a.b.",
        ],
        &["/", "", "a", "//a/", "/a;", "/..", &deep],
        &[
            "-1",
            "0",
            "-10",
            "-1.5",
            "1800000000",
            "1800000000.250",
            "1800000000e3",
            "18000000000",
            "9800000000",
            "5",
        ],
        &["true", "false"],
        &["true", "false", "null"],
        &["Lax", "None", "Strict", "lax"],
    ];
    let all = || (0..8).flat_map(|field| choices[field].iter().map(move |value| (field, *value)));
    let mut count = 0;
    for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
        let mut values = choices.map(|values| values[0]);
        (values[one.0], values[other.0]) = (one.1, other.1);
        let [
            name,
            value,
            domain,
            path,
            expires,
            http_only,
            secure,
            same_site,
        ] = values;
        let cookie = format!(
            r#"{{"name":"{name}","value":"{value}","domain":"{domain}","path":"{path}","expires":{expires},"httpOnly":{http_only},"secure":{secure},"sameSite":"{same_site}"}}"#
        );
        if !is_usual(cookie.as_bytes()) {
            continue;
        }
        count += 1;
        // The escape sends the same cookie the general way.
        for cookies in [
            cookie.replace("name", "n\\u0061me"),
            format!("{cookie},{cookie}"),
            cookie,
        ] {
            let state = format!(r#"{{"cookies":[{cookies}],"origins":[]}}"#).into();
            let imported = import(&state, Some(Form::Playwright)).unwrap();
            assert_eq!(imported.body, super::from_playwright(&state).unwrap());
            let exported = export(
                &crate::create(&imported.body).unwrap().sections,
                Output::Playwright(None),
            )
            .unwrap();
            assert_eq!(
                (imported.warnings, exported.warnings, exported.body.into()),
                (vec![], vec![], state)
            );
        }
    }
    assert!(count > 800, "{count}");
}
