//! Writes that know what a login is: cookies, origins, IndexedDB and Playwright's own data. They warn of the parts that
//! they remove, and of storage that stays beside new cookies.
//!
//! The caller looks at the body before it chooses a [`LoginRule`], so the body is parsed once. Also here: the labels
//! that a new session gets from its API key, or from the expired session that had its name.

use std::sync::Arc;

use bytes::Bytes;
use memchr::memmem;
use primitives::time::UnixMillis;

use super::change::{PreparedDocument, patched, read_patch, remove_and_replace, replace_from};
use super::error::DocumentError;
use super::field::Field;
use super::members::{begin_member, end_object, members_text, push_key};
use super::object::Object;
use super::parse::{BodyOrigin, FieldValue, Parsed, is_encrypted};
use super::sections::Sections;
use super::text::push_json;

/// The fields of a login.
pub(crate) const LOGIN: [Field; 4] = [
    Field::Cookies,
    Field::Origins,
    Field::IndexedDb,
    Field::Playwright,
];
/// The parts of a login that warnings name.
const NAMED_PARTS: [(Field, &str); 4] = [
    (Field::Cookies, "`cookies`"),
    (Field::Origins, "`origins` (localStorage)"),
    (Field::IndexedDb, "`indexedDB`"),
    (
        Field::Playwright,
        "`playwright` (files, passkeys or sessionStorage)",
    ),
];
/// How a user's data begins in `playwright`. Its other notes only keep the spelling of a storage state.
const NOTED_STORAGE: [&str; 3] = [
    r#""opfs":[{"#,
    r#""credentials":[{"#,
    r#""sessionStorage":[{"#,
];
/// Unknown fields in which earlier releases stored the storage of a context of Steel, each as an object.
pub(crate) const STEEL_STORAGE: [&str; 5] = [
    "localStorage",
    "sessionStorage",
    "local_storage",
    "session_storage",
    "indexed_db",
];
/// The fields by which people and API keys find a session.
const LABELS: [Field; 3] = [Field::Name, Field::Description, Field::Tags];
/// A longer label is not inherited, in bytes. All tags that lists show fit.
const MAX_LABEL_BYTES: usize = 32 * 1024;

/// What a `PUT` does with the stored login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRule {
    /// Keeps the parts that the body lacks.
    Merge,
    /// Removes them.
    Replace,
    /// Removes them, and the stored `timestamps.expires`.
    Renew,
}

/// The result of a write.
pub struct Saved {
    /// The document to store.
    pub document: PreparedDocument,
    /// What the client may not have meant.
    pub warning: Option<String>,
}

/// The checked body of a `PUT`.
pub struct Save(Parsed);

impl Save {
    /// Parses a body.
    ///
    /// # Errors
    /// As [`create`](super::create).
    pub fn read(body: &Bytes) -> Result<Self, DocumentError> {
        Parsed::read(body, BodyOrigin::Client).map(Self)
    }

    /// The same, but faster if the body repeats the storage of `current`.
    ///
    /// # Errors
    /// As [`create`](super::create).
    pub fn read_beside(body: &Bytes, current: &Sections) -> Result<Self, DocumentError> {
        Parsed::read_beside(body, BodyOrigin::Client, Some(current)).map(Self)
    }

    /// Whether the body has `cookies`, perhaps an empty list.
    #[must_use]
    pub fn has_cookies(&self) -> bool {
        self.0.has(Field::Cookies)
    }

    /// Whether the body has a cookie that is certainly valid at `now`.
    #[must_use]
    pub fn has_valid_cookie(&self, now: UnixMillis) -> bool {
        self.0.cookies.last_end > now
    }

    /// Whether the body has `cookies`, `origins` or `indexedDB`.
    #[must_use]
    pub fn has_login(&self) -> bool {
        self.has_cookies() || self.0.has(Field::Origins) || self.0.has(Field::IndexedDb)
    }

    /// The body's `timestamps.expires`.
    #[must_use]
    pub const fn expires(&self) -> Option<UnixMillis> {
        match &self.0.times {
            FieldValue::Value(times) => times.expires,
            FieldValue::Absent | FieldValue::Null => None,
        }
    }

    /// The document after the `PUT`.
    ///
    /// # Errors
    /// As [`put`](super::put).
    pub fn apply(self, current: &Sections, rule: LoginRule) -> Result<Saved, DocumentError> {
        let mut base = current.clone();
        if rule == LoginRule::Renew {
            base.expires = None;
        }
        if rule == LoginRule::Merge {
            let given = NAMED_PARTS.map(|(field, _)| self.0.has(field));
            if self.0.has(Field::BrowserContext) && self.has_login() {
                base = without_noted_identity(base)?;
            }
            let document = replace_from(base, self.0)?;
            let warning = mix_warning(current, &document.sections, given);
            return Ok(Saved { document, warning });
        }
        let of_steel = remove_steel_storage(&mut base, &self.0)?;
        let document = remove_and_replace(base, &LOGIN, self.0)?;
        let warning = removal_warning(current, &document.sections, &of_steel);
        Ok(Saved { document, warning })
    }
}

/// The body of a `PUT` with an empty value for each part of a login that it lacks, so that a merge leaves nothing of an
/// earlier login. A body that has no login, or is invalid, stays as it is.
#[must_use]
pub fn with_whole_login(body: &Bytes) -> Bytes {
    let save = Save::read(body).ok().filter(Save::has_login);
    let (Some(save), Some(members)) = (save, body.trim_ascii_end().strip_suffix(b"}")) else {
        return body.clone();
    };
    let mut whole = members.to_vec();
    for field in LOGIN.into_iter().filter(|field| !save.0.has(*field)) {
        whole.push(b',');
        push_json(&mut whole, field.name());
        let is_object = field == Field::Playwright;
        whole.extend_from_slice(if is_object { b":{}" } else { b":[]" });
    }
    whole.push(b'}');
    whole.into()
}

/// Like [`patch`](super::patch), with a warning if storage stays beside new cookies.
///
/// # Errors
/// As [`patch`](super::patch).
pub fn patch_login(current: &Sections, body: &Bytes) -> Result<Saved, DocumentError> {
    let (base, parsed) = read_patch(current, body)?;
    let given = NAMED_PARTS.map(|(field, _)| parsed.has(field));
    let document = patched(base, parsed)?;
    let warning = mix_warning(current, &document.sections, given);
    Ok(Saved { document, warning })
}

/// Removes the `browserContext` that a storage state has left in its notes. It would hide that of a newer login.
fn without_noted_identity(sections: Sections) -> Result<Sections, DocumentError> {
    let notes = Object::read(sections.text(Field::Playwright).unwrap_or_default())?;
    let extra = Object::read(notes.get("extra").unwrap_or_default())?;
    if extra.get(Field::BrowserContext.name()).is_none() {
        return Ok(sections);
    }
    let patch = Bytes::from_static(br#"{"playwright":{"extra":{"browserContext":null}}}"#);
    let (base, parsed) = read_patch(&sections, &patch)?;
    Ok(patched(base, parsed)?.sections)
}

fn has_entries(sections: &Sections, field: Field) -> bool {
    let text = sections.text(field).unwrap_or(b"[]");
    if field == Field::Playwright {
        let has = |list: &&str| memmem::find(text, list.as_bytes()).is_some();
        return NOTED_STORAGE.iter().any(has);
    }
    text != b"[]"
}

/// Removes the [`STEEL_STORAGE`] that has entries and that the body does not replace. Returns its names in backticks.
fn remove_steel_storage(
    sections: &mut Sections,
    body: &Parsed,
) -> Result<Vec<String>, DocumentError> {
    let given = Object::read(&body.rest)?;
    let (mut kept, mut removed) = (Vec::new(), Vec::new());
    for (key, value) in Object::read(&sections.rest)?.iter() {
        if let Some(name) = STEEL_STORAGE.into_iter().find(|name| key.is(name))
            && members_text(value).is_some()
            && matches!(given.get(name), None | Some(b"null"))
        {
            removed.push(format!("`{name}`"));
        } else {
            begin_member(&mut kept);
            push_key(&mut kept, key);
            kept.extend_from_slice(value);
        }
    }
    if !removed.is_empty() {
        end_object(&mut kept);
        sections.rest = kept.into();
    }
    Ok(removed)
}

/// `others`: the names of removed fields beside [`NAMED_PARTS`].
fn removal_warning(before: &Sections, after: &Sections, others: &[String]) -> Option<String> {
    let removed = NAMED_PARTS
        .into_iter()
        .filter(|(field, _)| has_entries(before, *field) && !has_entries(after, *field));
    let mut names: Vec<&str> = removed.map(|(_, name)| name).collect();
    names.extend(others.iter().map(String::as_str));
    let names = names.join(", ");
    (!names.is_empty()).then(|| {
        format!("the body replaced the whole login, and removed what it does not have: {names}")
    })
}

/// `given`: which of [`NAMED_PARTS`] the body has.
fn mix_warning(before: &Sections, after: &Sections, given: [bool; 4]) -> Option<String> {
    let cookies = Field::Cookies;
    if !has_entries(after, cookies) || before.text(cookies) == after.text(cookies) {
        return None;
    }
    let parts = NAMED_PARTS.into_iter().zip(given);
    let kept = parts.filter(|((field, _), is_given)| !is_given && has_entries(after, *field));
    let names: Vec<&str> = kept.map(|((_, name), _)| name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the body has new cookies, and the earlier login's storage stays beside them: {}; to replace the whole \
             login, use `PUT` with `?replace=login`",
            names.join(", ")
        )
    })
}

impl PreparedDocument {
    /// The document with this tag, if it has no tags.
    ///
    /// # Errors
    /// As [`put`](super::put).
    pub fn or_tagged(self, tag: &str) -> Result<Self, DocumentError> {
        if !matches!(self.sections.text(Field::Tags), None | Some(b"[]")) {
            return Ok(self);
        }
        let mut body = b"{\"tags\":[".to_vec();
        push_json(&mut body, tag);
        body.extend_from_slice(b"]}");
        replace_from(self.sections, Parsed::read(&body.into(), BodyOrigin::Made)?)
    }

    /// Sets [`Summary::creator_tag`](super::Summary::creator_tag), unless the session has one.
    pub fn note_creator(&mut self, tag: &str) {
        if self.summary.creator_tag.is_none() {
            self.sections.summary_mut().creator_tag = Some(tag.to_owned());
            self.summary = Arc::clone(&self.sections.summary);
        }
    }

    /// A document with only this one's `name`, `description` and `tags`. Those that the client has encrypted are left out.
    #[must_use]
    pub fn labels(&self) -> Bytes {
        let encryption = self.sections.text(Field::Encryption);
        let mut labels = Vec::new();
        for field in LABELS {
            if let Some(text) = self.sections.text(field)
                && text.len() <= MAX_LABEL_BYTES
                && !is_encrypted(encryption, field)
            {
                begin_member(&mut labels);
                push_json(&mut labels, field.name());
                labels.push(b':');
                labels.extend_from_slice(text);
            }
        }
        end_object(&mut labels);
        labels.into()
    }

    /// An older document with this one's labels, expiry, unique name and creator. A label that a client has encrypted
    /// belongs to its `encryption`, so it comes from `old`.
    pub(crate) fn with_content_of(&self, old: &Sections) -> Result<Self, DocumentError> {
        let (mut body, mut replaced) = (Vec::new(), Vec::new());
        for field in LABELS {
            let text = self.sections.text(field);
            let is_plain =
                |sections: &Sections| !is_encrypted(sections.text(Field::Encryption), field);
            if text != old.text(field) && is_plain(old) && is_plain(&self.sections) {
                replaced.push(field);
                begin_member(&mut body);
                push_json(&mut body, field.name());
                body.push(b':');
                body.extend_from_slice(text.unwrap_or(b"null"));
            }
        }
        let mut restored = old.clone();
        restored.expires = self.sections.expires;
        let summary = restored.summary_mut();
        summary.unique_name.clone_from(&self.summary.unique_name);
        summary.creator_tag.clone_from(&self.summary.creator_tag);
        if replaced.is_empty() {
            return Ok(restored.into());
        }
        end_object(&mut body);
        remove_and_replace(
            restored,
            &replaced,
            Parsed::read(&body.into(), BodyOrigin::Made)?,
        )
    }

    /// The document with those of the [`labels`](Self::labels) of another one that it lacks.
    ///
    /// # Errors
    /// As [`put`](super::put).
    pub fn inherit(self, labels: &Bytes) -> Result<Self, DocumentError> {
        let mut labels = Parsed::read(labels, BodyOrigin::Client)?;
        for field in LABELS {
            if self.sections.text(field).is_some() {
                labels.take(field);
            }
        }
        replace_from(self.sections, labels)
    }
}
