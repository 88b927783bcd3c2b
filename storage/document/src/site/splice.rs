//! Combines two logins site by site.
//!
//! An entry moves whole, with its bytes, and the entries of a site keep their order. A note has the site of its subject,
//! so each cookie and origin finds its own note again.

use std::collections::BTreeSet;

use super::addresses::with_cookie_addresses;
use super::cookies::site_of_cookie;
use super::host::site_of;
use super::is_encrypted;
use super::json::{for_each_item, reprint, string_member, value_hash};
use super::notes::extra;
use super::tally::chain;
use crate::change::{PreparedDocument, replace_from};
use crate::error::DocumentError;
use crate::field::Field;
use crate::members::{begin_member, end_object, push_key, separate};
use crate::object::Object;
use crate::parse::{BodyOrigin, Parsed};
use crate::save::STEEL_STORAGE;
use crate::sections::Sections;
use crate::text::Text;

/// `saved`, with the login of each site for which `takes` is false replaced by that of `stored`. A site that the chosen
/// side lacks is absent.
///
/// A stored entry without a site, such as the origin `file://`, always stays as it is. A saved one is added if it is new.
///
/// # Errors
/// When a login [`is_encrypted`], a stored section is not JSON, or the result is too large.
pub fn splice(
    stored: &Sections,
    saved: PreparedDocument,
    takes: &dyn Fn(&str) -> bool,
) -> Result<PreparedDocument, DocumentError> {
    splice_with(stored, saved, takes, &mut Siteless::default())
}

/// What a splice does with the entries that have no site.
#[derive(Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "one input and two independent findings"
)]
pub(crate) struct Siteless {
    is_taken: bool,
    /// Whether the splice has ignored the change of such an entry.
    pub(crate) ignores_change: bool,
    /// Whether it has kept one that the save lacks.
    pub(crate) ignores_removal: bool,
}

impl Siteless {
    /// With `is_taken`, the saved entries replace the stored ones.
    pub(crate) fn new(is_taken: bool) -> Self {
        Self {
            is_taken,
            ..Self::default()
        }
    }
}

/// [`splice`] with a rule for the entries that have no site.
pub(crate) fn splice_with(
    stored: &Sections,
    mut saved: PreparedDocument,
    takes: &dyn Fn(&str) -> bool,
    rule: &mut Siteless,
) -> Result<PreparedDocument, DocumentError> {
    if is_encrypted(stored) || is_encrypted(&saved.sections) {
        let what = "a login that its client encrypts cannot be saved by site: save it without `sites` and `base`";
        return Err(DocumentError::NotASession {
            what: what.to_owned(),
        });
    }
    let addressed = with_cookie_addresses(stored);
    let stored = addressed
        .as_ref()
        .map_or(stored, |document| &document.sections);
    if let Some(addressed) = with_cookie_addresses(&saved.sections) {
        (saved.sections, saved.summary) = (addressed.sections, addressed.summary);
    }
    let mut splicer = Splicer {
        takes,
        rule,
        siteless: BTreeSet::new(),
    };
    let mut body = Vec::new();
    for (field, subject) in [
        (Field::Cookies, Subject::Cookie),
        (Field::Origins, Subject::Origin),
        (Field::IndexedDb, Subject::Origin),
    ] {
        let list = splicer.list(subject, stored.text(field), saved.sections.text(field))?;
        push_changed(&mut body, field.name(), list);
    }
    let notes = splicer.notes(
        &Object::read(stored.text(Field::Playwright).unwrap_or_default())?,
        &Object::read(saved.sections.text(Field::Playwright).unwrap_or_default())?,
    )?;
    push_changed(&mut body, Field::Playwright.name(), notes);
    splicer.keep_steel_storage(stored, &saved.sections, &mut body)?;
    if body.is_empty() {
        return Ok(saved);
    }
    end_object(&mut body);
    let spliced = replace_from(
        saved.sections,
        Parsed::read(&body.into(), BodyOrigin::Made)?,
    )?;
    Ok(PreparedDocument {
        expires: saved.expires,
        ..spliced
    })
}

/// The JSON that replaces a saved value; `None` if the saved value stays.
type Changed = Option<Vec<u8>>;

/// What the entries of a list are, or belong to.
#[derive(Clone, Copy)]
enum Subject {
    Cookie,
    Origin,
    Passkey,
}

impl Subject {
    fn site(self, entry: &[u8]) -> Result<Option<String>, DocumentError> {
        let address = match self {
            Self::Cookie => return site_of_cookie(entry),
            Self::Origin => "origin",
            Self::Passkey => "rpId",
        };
        Ok(string_member(&Object::read(entry)?, address)
            .as_deref()
            .and_then(site_of))
    }

    /// A hash of the members that tell subjects apart.
    fn identity(self, entry: &[u8]) -> Result<u64, DocumentError> {
        let names: &[&str] = match self {
            Self::Cookie => &["name", "domain", "path", "partitionKey"],
            Self::Origin => &["origin"],
            Self::Passkey => &["id"],
        };
        let entry = Object::read(entry)?;
        names.iter().try_fold(self as u64, |before, name| {
            Ok(chain(before, &reprint(entry.get(name).unwrap_or(b"null"))?))
        })
    }
}

struct Splicer<'a> {
    takes: &'a dyn Fn(&str) -> bool,
    rule: &'a mut Siteless,
    /// The identities of the stored subjects that have no site, and stay.
    siteless: BTreeSet<u64>,
}

impl Splicer<'_> {
    /// The stored entries that stay, and then the saved ones that are taken.
    fn list(
        &mut self,
        subject: Subject,
        stored: Option<&[u8]>,
        saved: Option<&[u8]>,
    ) -> Result<Changed, DocumentError> {
        let mut list = vec![b'['];
        let mut push = |entry: &[u8]| {
            separate(&mut list);
            list.extend_from_slice(entry);
        };
        let (mut staying, mut offered) = (BTreeSet::new(), BTreeSet::new());
        for_each_item(stored, |entry| {
            let site = subject.site(entry.text)?;
            if site.is_none() {
                if self.rule.is_taken {
                    return Ok(());
                }
                staying.insert(value_hash(&reprint(entry.text)?)?);
                self.siteless.insert(subject.identity(entry.text)?);
            }
            if !site.as_deref().is_some_and(self.takes) {
                push(entry.text);
            }
            Ok(())
        })?;
        if stored == saved {
            return Ok(None);
        }
        for_each_item(saved, |entry| {
            let is_taken = match subject.site(entry.text)? {
                Some(site) => (self.takes)(&site),
                None if self.siteless.contains(&subject.identity(entry.text)?) => {
                    offered.insert(value_hash(&reprint(entry.text)?)?);
                    false
                }
                None => true,
            };
            if is_taken {
                push(entry.text);
            }
            Ok(())
        })?;
        self.rule.ignores_change |= !offered.is_subset(&staying);
        self.rule.ignores_removal |= !staying.is_subset(&offered);
        list.push(b']');
        let saved = saved
            .filter(|saved| saved.starts_with(b"["))
            .unwrap_or(b"[]");
        Ok((list != saved).then_some(list))
    }

    fn notes(&mut self, stored: &Object<'_>, saved: &Object<'_>) -> Result<Changed, DocumentError> {
        let (stored_extra, saved_extra) = (extra(stored)?, extra(saved)?);
        let passkeys = self.list(
            Subject::Passkey,
            stored_extra.get("credentials"),
            saved_extra.get("credentials"),
        )?;
        let cookies = self.list(Subject::Cookie, stored.get("cookies"), saved.get("cookies"))?;
        let origins = self.list(Subject::Origin, stored.get("origins"), saved.get("origins"))?;
        // A list that was null, and the order of members, are only the spelling of the stored state.
        let extra = join(
            &stored_extra,
            &saved_extra,
            [
                ("credentials", passkeys),
                ("cookies", None),
                ("origins", None),
            ],
        );
        Ok(join(
            stored,
            saved,
            [
                ("cookies", cookies),
                ("origins", origins),
                ("extra", extra),
                ("order", None),
            ],
        ))
    }

    /// A save of a whole login has removed the [`STEEL_STORAGE`]. This brings back that of the sites that stay.
    fn keep_steel_storage(
        &self,
        stored: &Sections,
        saved: &Sections,
        body: &mut Vec<u8>,
    ) -> Result<(), DocumentError> {
        let (stored, saved) = (Object::read(&stored.rest)?, Object::read(&saved.rest)?);
        for name in STEEL_STORAGE
            .into_iter()
            .filter(|name| saved.get(name).is_none())
        {
            let mut kept = Vec::new();
            for (origin, storage) in Object::read(stored.get(name).unwrap_or_default())?.iter() {
                if !site_of(&origin.lossy())
                    .as_deref()
                    .map_or(self.rule.is_taken, self.takes)
                {
                    push_member(&mut kept, origin, storage);
                }
            }
            end_object(&mut kept);
            push_changed(body, name, (!kept.is_empty()).then_some(kept));
        }
        Ok(())
    }
}

/// The saved object with the changes of its `known` members, and with the other members that only `stored` has.
fn join<const N: usize>(
    stored: &Object<'_>,
    saved: &Object<'_>,
    known: [(&str, Changed); N],
) -> Changed {
    let change_of = |key: Text<'_>| {
        known
            .iter()
            .find(|(name, _)| key.is(name))
            .map(|(_, changed)| changed)
    };
    let (mut object, mut saved_keys) = (Vec::new(), BTreeSet::new());
    for (key, value) in saved.iter() {
        saved_keys.insert(key.content());
        if change_of(key).is_none_or(Option::is_none) {
            push_member(&mut object, key, value);
        }
    }
    let unchanged = object.len();
    for (key, value) in stored.iter() {
        if change_of(key).is_none() && !saved_keys.contains(&key.content()) {
            push_member(&mut object, key, value);
        }
    }
    for (name, changed) in known {
        push_changed(&mut object, name, changed);
    }
    let has_changed = object.len() > unchanged;
    end_object(&mut object);
    has_changed.then_some(object)
}

fn push_changed(object: &mut Vec<u8>, name: &str, changed: Changed) {
    if let Some(value) = changed {
        push_member(object, Text::new(name.as_bytes(), false), &value);
    }
}

fn push_member(object: &mut Vec<u8>, key: Text<'_>, value: &[u8]) {
    begin_member(object);
    push_key(object, key);
    object.extend_from_slice(value);
}
