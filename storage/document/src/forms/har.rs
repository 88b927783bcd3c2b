//! The cookies in a HAR, the archive of requests that browsers and proxies write.
//!
//! Its requests and responses are replayed into a jar in the order of their times. So the result is what the browser
//! had at the end, without the cookies that a logout has removed. A request may show a cookie that was set before the
//! recording. Only Chromium writes the attributes of such a cookie. A deletion by a script shows only in later
//! requests that lack the cookie.

use std::borrow::Cow;
use std::collections::BTreeMap;

use primitives::date::parse_date;
use primitives::time::UnixMillis;

use super::super::clean::seconds;
use super::super::error::DocumentError;
use super::super::members::members;
use super::super::playwright::{Members, field};
use super::address::{Address, MAX_HOST};
use super::cookie::{Content, Cookie, scalar};
use super::expiry::NO_END;
use super::import::for_each;
use super::list::CookieList;
use super::warnings::Warnings;
use super::{header, refused};

/// Most cookies in the jar. Chromium keeps 3,300.
const MAX_COOKIES: usize = 20_000;
/// Most comparisons of cookies; a small HAR gets one for each byte. The largest has about a million cookies, and needs
/// two or three for each.
const MAX_STEPS: usize = 5_000_000;
/// Browsers refuse a cookie with a longer path.
const MAX_PATH: usize = 1024;

/// A request or a response.
struct Message<'a> {
    time: Option<UnixMillis>,
    is_request: bool,
    /// A JSON string.
    url: &'a [u8],
    json: &'a [u8],
}

/// Reads the `entries` of a HAR.
pub(super) fn read(
    entries: &[u8],
    list: &mut CookieList<'_>,
    warnings: &mut Warnings,
) -> Result<(), DocumentError> {
    let mut jar = Jar {
        steps_left: entries.len().min(MAX_STEPS),
        ..Jar::default()
    };
    for (position, message) in messages(entries)?.into_iter().enumerate() {
        jar.current = Place {
            position,
            is_request: message.is_request,
        };
        let Some(url) = scalar(message.url).and_then(|url| Address::parse(&url)) else {
            continue;
        };
        let json = members(message.json)?;
        if message.is_request {
            jar.replay_request(&json, &url, message.time)?;
        } else {
            jar.replay_response(&json, &url, message.time)?;
        }
    }
    jar.remove_deleted(entries.len().min(MAX_STEPS), warnings);
    if jar.entries.values().all(Vec::is_empty) {
        return Err(refused(
            "the body is a HAR without cookies at its end; in Chrome, allow and choose the export \"with sensitive \
             data\"",
        ));
    }
    for entry in jar.entries.into_values().flatten() {
        if entry.is_guessed {
            warnings.add(
                "the HAR lacks the attributes of some cookies, so they are session cookies of their request's host",
                entry.cookie.name(),
            );
        }
        list.push(entry.cookie, warnings)?;
    }
    Ok(())
}

/// The messages by time. A request that overlaps a login still has the old cookie, and must not bring it back.
fn messages(entries: &[u8]) -> Result<Vec<Message<'_>>, DocumentError> {
    let mut messages = Vec::new();
    for_each(entries, "entries", |_, entry| {
        let entry = members(entry)?;
        let request = field(&entry, "request").unwrap_or_default();
        let Some(url) = field(&members(request)?, "url") else {
            return Ok(());
        };
        let sent = text(&entry, "startedDateTime").and_then(|date| parse_date(&date));
        let timings = members(field(&entry, "timings").unwrap_or_default())?;
        // The headers arrive before the body.
        let wait = millis(&entry, "time").saturating_sub(millis(&timings, "receive"));
        messages.push(Message {
            time: sent,
            is_request: true,
            url,
            json: request,
        });
        messages.extend(field(&entry, "response").map(|json| Message {
            time: sent.map(|sent| UnixMillis(sent.0.saturating_add(wait))),
            is_request: false,
            url,
            json,
        }));
        Ok(())
    })?;
    messages.sort_by_key(|message| message.time);
    Ok(messages)
}

fn text<'a>(object: &Members<'a>, name: &str) -> Option<Cow<'a, str>> {
    field(object, name).and_then(scalar)
}

/// The whole milliseconds of a duration; 0 if it is unknown.
fn millis(object: &Members<'_>, name: &str) -> u64 {
    let whole = |number: Cow<'_, str>| number.split('.').next()?.parse::<u64>().ok();
    text(object, name).and_then(whole).unwrap_or(0)
}

/// The values of a message's headers with this name, one a line. Firefox joins them so itself.
fn header_lines(message: &Members<'_>, name: &str) -> Result<String, DocumentError> {
    let mut lines = String::new();
    if let Some(headers @ [b'[', ..]) = field(message, "headers") {
        for_each(headers, "headers", |_, header| {
            let header = members(header)?;
            if text(&header, "name").is_some_and(|it| it.eq_ignore_ascii_case(name)) {
                lines.push_str(&text(&header, "value").unwrap_or_default());
                lines.push('\n');
            }
            Ok(())
        })?;
    }
    Ok(lines)
}

/// Passes each of a message's `cookies` to `each`. Its path is empty if it names none.
fn for_each_listed<'a>(
    message: &Members<'a>,
    mut each: impl FnMut(Cookie<'a>) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    let Some(list @ [b'[', ..]) = field(message, "cookies") else {
        return Ok(());
    };
    for_each(list, "cookies", |position, json| {
        let sent = members(json)?;
        let mut cookie = Cookie::read(&sent).map_err(|bad| bad.at(position))?;
        if !text(&sent, "path").is_some_and(|path| path.starts_with('/')) {
            cookie.path.clear();
        }
        cookie.rest = Vec::new();
        if cookie.name.is_some() {
            each(cookie)?;
        }
        Ok(())
    })
}

/// Whether a cookie has ended at `now`. Every date up to 1970 is read as its first second.
fn has_ended(cookie: &Cookie<'_>, now: Option<UnixMillis>) -> bool {
    let now = now.map_or(1.0_f64, seconds).max(1.0);
    cookie.end().is_some_and(|end| end <= now)
}

#[derive(Default)]
struct Jar<'a> {
    /// By the last two labels of the host, and by name.
    entries: BTreeMap<(String, String), Vec<Entry<'a>>>,
    count: usize,
    steps_left: usize,
    /// The message that is being replayed.
    current: Place,
    /// By the last two labels of the host, in the order of their times.
    requests: BTreeMap<String, Vec<Request>>,
}

/// The place of a message in the replay.
#[derive(Clone, Copy, Default)]
struct Place {
    position: usize,
    is_request: bool,
}

/// A replayed request.
struct Request {
    position: usize,
    url: Address,
    /// Whether it has cookies, and `SameSite` has held none back.
    is_complete: bool,
}

/// Whether a request loads a top-level page, and no other site has caused it.
fn is_own_navigation(request: &Members<'_>) -> Result<bool, DocumentError> {
    if header_lines(request, "sec-fetch-dest")?.trim() != "document" {
        return Ok(false);
    }
    let site = header_lines(request, "sec-fetch-site")?;
    Ok(matches!(site.trim(), "same-origin" | "same-site" | "none"))
}

struct Entry<'a> {
    cookie: Cookie<'a>,
    /// Whether only the name, the value and one host are known.
    is_guessed: bool,
    /// The last message that had the cookie.
    seen: Place,
}

impl Entry<'_> {
    fn is_for(&self, url: &Address) -> bool {
        url.has_domain(&self.cookie.domain) && url.has_path(&self.cookie.path)
    }

    /// Whether each complete request to its URLs must have the cookie. One that was never sent may have arrived after
    /// the request left, and one with `SameSite=None` may be in another partition.
    fn is_always_sent(&self) -> bool {
        self.seen.is_request && !self.is_guessed && self.cookie.same_site != Some("None")
    }
}

fn key(host: &str, name: &str) -> (String, String) {
    let labels: Vec<&str> = host.rsplit('.').take(2).collect();
    (labels.join("."), name.to_owned())
}

impl<'a> Jar<'a> {
    fn replay_request(
        &mut self,
        request: &Members<'a>,
        url: &Address,
        now: Option<UnixMillis>,
    ) -> Result<(), DocumentError> {
        // Firefox decodes the values in its list, so the header is better than a list without attributes.
        let lines = header_lines(request, "cookie")?;
        let (mut has_attributes, mut listed) = (false, String::new());
        for_each_listed(request, |mut cookie| {
            if cookie.domain.is_empty() {
                listed.extend([cookie.name(), "=", cookie.value(), ";"]);
                return Ok(());
            }
            has_attributes = true;
            // Chromium writes the expiry -1 of a session cookie as a date in 1969.
            if has_ended(&cookie, now) {
                NO_END.clone_into(&mut cookie.expires);
            }
            if cookie.path.is_empty() {
                cookie.path.push('/');
            }
            self.set(cookie, now)
        })?;
        let lines = if has_attributes || lines.is_empty() {
            listed
        } else {
            lines
        };
        let pairs = || lines.lines().flat_map(header::pairs);
        let mut is_repeated = BTreeMap::new();
        for (name, _) in pairs() {
            let repeats = is_repeated.contains_key(name);
            is_repeated.insert(name, repeats);
            if is_repeated.len() > MAX_COOKIES {
                return Err(too_many());
            }
        }
        for (name, value) in pairs() {
            self.observe(url, name, value, is_repeated.get(name) == Some(&true))?;
        }
        let has_cookies = has_attributes || !is_repeated.is_empty();
        let (site, _) = key(&url.host, "");
        let requests = self
            .requests
            .entry(site)
            .or_insert_with(|| Vec::with_capacity(1));
        requests.push(Request {
            position: self.current.position,
            url: url.clone(),
            is_complete: has_cookies && is_own_navigation(request)?,
        });
        Ok(())
    }

    /// Removes the cookies that later requests prove deleted, and warns of others that they lack. After `steps`
    /// comparisons, each cookie with a later request to its site gets the warning.
    fn remove_deleted(&mut self, mut steps: usize, warnings: &mut Warnings) {
        for ((site, name), entries) in &mut self.entries {
            let Some(requests) = self.requests.get(site) else {
                continue;
            };
            entries.retain(|entry| {
                let mut is_doubtful = false;
                let is_later = |request: &&Request| request.position > entry.seen.position;
                for request in requests.iter().rev().take_while(is_later) {
                    if steps == 0 {
                        is_doubtful = true;
                        break;
                    }
                    steps = steps.saturating_sub(1);
                    let is_allowed = !entry.cookie.secure || request.url.is_trusted();
                    let is_missing = is_allowed && entry.is_for(&request.url);
                    if is_missing && request.is_complete && entry.is_always_sent() {
                        warnings.add("cookies that the browser no longer had at the end of the HAR are not kept", name);
                        return false;
                    }
                    is_doubtful |= is_missing;
                }
                if is_doubtful {
                    warnings.add("kept, but later requests of the HAR lack them, so a script may have deleted them", name);
                }
                true
            });
        }
    }

    fn replay_response(
        &mut self,
        response: &Members<'a>,
        url: &Address,
        now: Option<UnixMillis>,
    ) -> Result<(), DocumentError> {
        let (folder, _file) = url.path.rsplit_once('/').unwrap_or_default();
        let folder = if folder.is_empty() { "/" } else { folder };
        let mut receive = |mut cookie: Cookie<'a>| {
            if cookie.domain.is_empty() {
                cookie.domain.clone_from(&url.host);
            } else {
                cookie.set_host_only(false);
            }
            if cookie.path.is_empty() && folder.len() <= MAX_PATH {
                folder.clone_into(&mut cookie.path);
            }
            // A browser ignores a cookie for another site.
            if cookie.path.is_empty() || !url.has_domain(&cookie.domain) {
                return Ok(());
            }
            self.set(cookie, now)
        };
        let lines = header_lines(response, "set-cookie")?;
        if lines.is_empty() {
            return for_each_listed(response, receive);
        }
        let mut filled = lines.lines().filter(|line| !line.trim().is_empty());
        filled.try_for_each(|line| receive(header::of_set_cookie(line, now)))
    }

    /// Stores a cookie whose attributes are known, or removes it if it has ended.
    fn set(
        &mut self,
        mut cookie: Cookie<'a>,
        now: Option<UnixMillis>,
    ) -> Result<(), DocumentError> {
        // The jar compares these for each later cookie of the name, so they must be short.
        if cookie.host().len() > MAX_HOST || cookie.path.len() > MAX_PATH {
            return Ok(());
        }
        cookie.domain.make_ascii_lowercase();
        let key = key(cookie.host(), cookie.name());
        let mut entries = self.take(&key)?;
        entries.retain(
            |Entry {
                 cookie: old,
                 is_guessed,
                 ..
             }| {
                if *is_guessed {
                    let is_below =
                        cookie.domain.starts_with('.') && old.domain.ends_with(&cookie.domain);
                    !is_below && old.domain != cookie.host()
                } else {
                    old.domain != cookie.domain || old.path != cookie.path
                }
            },
        );
        if !has_ended(&cookie, now) {
            entries.push(Entry {
                cookie,
                is_guessed: false,
                seen: self.current,
            });
        }
        self.put(key, entries)
    }

    /// Notes that a request to `url` had this cookie. A script may have set or changed it. If the request repeats the
    /// name, a new value may belong to another cookie, so it changes none.
    fn observe(
        &mut self,
        url: &Address,
        name: &str,
        value: &str,
        is_repeated: bool,
    ) -> Result<(), DocumentError> {
        let key = key(&url.host, name);
        let mut entries = self.take(&key)?;
        let mut sent: Vec<&mut Entry<'a>> = entries
            .iter_mut()
            .filter(|entry| entry.is_for(url))
            .collect();
        let is_known = sent.iter().any(|entry| entry.cookie.value() == value);
        for entry in &mut sent {
            if !is_known || is_repeated || entry.cookie.value() == value {
                entry.seen = self.current;
            }
        }
        match sent.pop() {
            Some(_) if is_known || is_repeated => {}
            Some(entry) => entry.cookie.value = Some(Content::plain(value.to_owned().into())),
            None => entries.push(Entry {
                cookie: header::sent_to(url, name, value),
                is_guessed: true,
                seen: self.current,
            }),
        }
        self.put(key, entries)
    }

    /// Removes the cookies with this key, and counts the work of comparing them.
    fn take(&mut self, key: &(String, String)) -> Result<Vec<Entry<'a>>, DocumentError> {
        let entries = self.entries.remove(key).unwrap_or_default();
        self.count = self.count.saturating_sub(entries.len());
        let left = self.steps_left.checked_sub(entries.len().saturating_add(1));
        self.steps_left = left.ok_or_else(too_many)?;
        Ok(entries)
    }

    fn put(
        &mut self,
        key: (String, String),
        mut entries: Vec<Entry<'a>>,
    ) -> Result<(), DocumentError> {
        self.count = self.count.saturating_add(entries.len());
        if self.count > MAX_COOKIES {
            return Err(too_many());
        }
        if !entries.is_empty() {
            entries.shrink_to_fit();
            self.entries.insert(key, entries);
        }
        Ok(())
    }
}

fn too_many() -> DocumentError {
    refused("the HAR has more cookies than a browser keeps; record only the login")
}
