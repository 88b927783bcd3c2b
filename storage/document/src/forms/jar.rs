//! The cookie jars of tough-cookie, and the sessions and session pools of Crawlee.
//!
//! The sessions of a pool are different users. So a pool is refused if more than one of them has cookies.

use super::super::error::DocumentError;
use super::super::members::members;
use super::super::playwright::{Members, field};
use super::import::for_each;
use super::list::CookieList;
use super::refused;
use super::warnings::Warnings;

/// Reads a jar, or a session of Crawlee.
pub(super) fn read(
    object: &Members<'_>,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    for name in ["userData", "user_data"] {
        if field(object, name).is_some_and(|data| data != b"{}") {
            warnings.add("of a session of Crawlee, only the cookies are kept", name);
        }
    }
    let Some(cookies) = cookies_of(object)? else {
        return Err(refused("the body is a cookie jar without `cookies`"));
    };
    list.push_all(cookies, warnings)
}

/// Crawlee for JavaScript has a jar in a session; Crawlee for Python has the list itself.
fn cookies_of<'a>(object: &Members<'a>) -> Result<Option<&'a [u8]>, DocumentError> {
    Ok(match field(object, "cookieJar") {
        Some(jar) => field(&members(jar)?, "cookies"),
        None => field(object, "cookies"),
    })
}

/// Reads the `sessions` of a pool.
pub(super) fn read_pool(
    sessions: &[u8],
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    let (mut count, mut last) = (0_usize, Vec::new());
    for_each(sessions, "sessions", |_, session| {
        let session = members(session)?;
        if cookies_of(&session)?.is_some_and(|cookies| cookies != b"[]") {
            (count, last) = (count.saturating_add(1), session);
        }
        Ok(())
    })?;
    if count != 1 {
        return Err(refused(format!(
            "the body is a pool of Crawlee in which {count} sessions have cookies; a login is one user's, so send \
             one element of `sessions`"
        )));
    }
    read(&last, list, warnings)
}

/// Reads the file of `tough-cookie-file-store`, which has the cookies by domain, path and name.
pub(super) fn read_index(
    domains: &Members<'_>,
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    for (_, paths) in domains {
        for (_, names) in members(paths)? {
            for (_, cookie) in members(names)? {
                list.push_json(cookie, warnings)?;
            }
        }
    }
    Ok(())
}
