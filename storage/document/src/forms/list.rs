//! Collects the cookies of a body as the `cookies` of a document.
//!
//! A cookie that a browser would refuse is kept with a warning. A body that has only such cookies is refused, because
//! it would replace a login with nothing.

use std::collections::BTreeMap;

use super::super::error::DocumentError;
use super::super::field::{COOKIE, Field, check_field};
use super::super::members::members;
use super::super::object::Object;
use super::super::playwright::{Members, field};
use super::super::size_limit::check_import_size;
use super::super::token::Kind;
use super::super::tokenizer::Reader;
use super::address::Address;
use super::browser::accepted;
use super::cookie::{Cookie, is_named};
use super::import::{Form, for_each};
use super::warnings::Warnings;
use super::{expiry, refused, stores};

/// Members that repeat others, or that number a cookie within one browser.
const BOOKKEEPING: [&str; 4] = ["size", "session", "storeId", "id"];

/// The cookies of one body.
pub(super) struct CookieList<'a> {
    /// The list without its closing bracket.
    json: Vec<u8>,
    form: Option<Form>,
    /// Its host is the domain of cookies without one.
    url: Option<&'a Address>,
    is_url_unused: bool,
    count: usize,
    encrypted: usize,
    has_usable: bool,
    /// The container of Firefox whose cookies are kept: the usual one if the body has it, or that of the first cookie.
    container: Option<String>,
    /// The first `storeId` of each cookie, by its name, domain and path.
    store_ids: BTreeMap<[String; 3], String>,
}

impl<'a> CookieList<'a> {
    pub(super) fn new(form: Option<Form>, url: Option<&'a Address>) -> Self {
        Self {
            json: vec![b'['],
            form,
            url,
            is_url_unused: url.is_some(),
            count: 0,
            encrypted: 0,
            has_usable: false,
            container: None,
            store_ids: BTreeMap::new(),
        }
    }

    /// The URL for cookies without a domain. A call counts as its use.
    pub(super) const fn use_url(&mut self) -> Option<&'a Address> {
        self.is_url_unused = false;
        self.url
    }

    /// Warns of a URL that no cookie has needed. The client may take it for a filter.
    pub(super) fn review_url(&self, warnings: &mut Warnings) {
        if self.is_url_unused {
            warnings.add(
                "ignored, because it is only for a `Cookie` header and for a list of cookies without domains",
                "url",
            );
        }
    }

    /// Appends the cookies of a JSON list.
    pub(super) fn push_all(
        &mut self,
        list: &[u8],
        warnings: &mut Warnings,
    ) -> Result<(), DocumentError> {
        // Firefox has containers of its own, such as one for thumbnails.
        if memchr::memmem::find(list, b"userContextId=").is_some() {
            for_each(list, "cookies", |_, text| {
                if stores::container(&members(text)?).is_empty() {
                    self.container = Some(String::new());
                }
                Ok(())
            })?;
        }
        for_each(list, "cookies", |_, text| self.push_json(text, warnings))
    }

    /// Appends a cookie in the JSON of any tool.
    pub(super) fn push_json(
        &mut self,
        text: &[u8],
        warnings: &mut Warnings,
    ) -> Result<(), DocumentError> {
        let (sent, position) = (members(text)?, self.count);
        let mut cookie = stores::read(&sent, warnings).map_err(|bad| bad.at(position))?;
        if cookie.name.is_none() || (cookie.value.is_none() && cookie.domain.is_empty()) {
            return Err(refused(format!(
                "the body is a list, but its element {position} (from 0) is no cookie: a cookie is an object with a \
                 name, a value and a domain"
            )));
        }
        let container = stores::container(&sent);
        let kept = self.container.get_or_insert_with(|| container.clone());
        if kept.is_empty() && !container.is_empty() {
            warnings.add(
                "cookies in Firefox's containers may be another user's, so they are not kept beside the others",
                cookie.name(),
            );
            self.count = self.count.saturating_add(1);
            return Ok(());
        }
        if *kept != container {
            return Err(refused(
                "the cookies are of several containers of Firefox, which may be different users; send the rows \
                 with one `userContextId` in `originAttributes`",
            ));
        }
        if let Some(store) = stores::store_id(&sent) {
            let identity = [cookie.name(), &cookie.domain, &cookie.path].map(str::to_owned);
            if *self
                .store_ids
                .entry(identity)
                .or_insert_with(|| store.clone())
                != store
            {
                warnings.add(
                    "cookies are in several containers (`storeId`), which may be different users, and a browser keeps \
                     only the last one; export each container as a login of its own",
                    cookie.name(),
                );
            }
        }
        if cookie.value().is_empty() && stores::has_encrypted_value(&sent) {
            warnings.add(
                "cookies whose value only Chrome can decrypt are not kept",
                cookie.name(),
            );
            self.count = self.count.saturating_add(1);
            self.encrypted = self.encrypted.saturating_add(1);
            return Ok(());
        }
        if let Some(partition) = &mut cookie.partition
            && self.form == Some(Form::Puppeteer)
        {
            // To Puppeteer, a partition that has only a site has no cross-site ancestor.
            partition.has_cross_site_ancestor &=
                memchr::memmem::find(text, b"CrossSiteAncestor").is_some();
        }
        self.push(cookie, warnings)
    }

    /// Appends a cookie in the protocol's form.
    pub(super) fn push(
        &mut self,
        mut cookie: Cookie<'_>,
        warnings: &mut Warnings,
    ) -> Result<(), DocumentError> {
        if let Some(meant) = cookie.end().and_then(expiry::mistaken_date) {
            return Err(refused(format!(
                "the expiry of a cookie looks like {meant}: write {}",
                expiry::EXPECTED
            )));
        }
        if cookie.domain.is_empty()
            && let Some(url) = self.use_url()
        {
            cookie.domain.clone_from(&url.host);
            cookie.secure |= url.is_secure;
        }
        stores::correct_host(&mut cookie);
        cookie
            .rest
            .retain(|(key, _)| !BOOKKEEPING.iter().any(|name| is_named(*key, name)));
        drop_mistyped(&mut cookie, warnings);
        for (key, _) in &cookie.rest {
            if !COOKIE.iter().any(|(name, _)| key.is(name)) {
                warnings.add("kept, but no field of a cookie", &key.lossy());
            }
        }
        self.has_usable |= review(&cookie, warnings);
        self.count = self.count.saturating_add(1);
        let mut fields = cookie.fields();
        fields.add_partition(cookie.partition.as_ref(), "topLevelSite");
        fields.push(&cookie.rest, &mut self.json);
        check_import_size(self.json.len())
    }

    /// Closes the JSON list and returns it.
    pub(super) fn finish(&mut self) -> Result<&[u8], DocumentError> {
        if self.encrypted > 0 && !self.has_usable {
            return Err(all_encrypted());
        }
        if self.count > 0 && !self.has_usable {
            return Err(none_usable());
        }
        self.json.push(b']');
        Ok(&self.json)
    }
}

/// The error for rows of Chrome that have no readable values.
pub(super) fn all_encrypted() -> DocumentError {
    refused(
        "none of the body's cookies can be used: their values are in `encrypted_value`, which only Chrome can \
         decrypt; export them with the browser or with yt-dlp",
    )
}

/// The error for a body that has cookies, but none that a browser accepts.
pub(super) fn none_usable() -> DocumentError {
    refused(
        "none of the body's cookies can be used, so nothing was saved: a cookie needs a `name`, a valid `domain`, \
         and a `value` of at most 4096 bytes without semicolons or control characters",
    )
}

/// What one cookie of a PSP document must have. PSP clients read their cookies back without a browser.
#[derive(Clone, Copy)]
pub(super) enum Requirement {
    /// A name. It may be empty if the value is not.
    Name,
    /// A name and a domain.
    Domain,
    /// All that a browser demands.
    Browser,
}

/// Refuses a PSP document in which no cookie meets the requirement. Other faults are left to the store and to warnings.
pub(super) fn check_document(
    document: &[u8],
    requirement: Requirement,
) -> Result<(), DocumentError> {
    let document: Members<'_> = Object::read(document)?
        .iter()
        .filter(|(key, _)| key.is("cookies") || key.is("encryption"))
        .collect();
    let Some(list @ [b'[', b'{', ..]) = field(&document, "cookies") else {
        return Ok(());
    };
    let mut is_passed = field(&document, "encryption").is_some_and(|it| it != b"null");
    for_each(list, "cookies", |_, text| {
        if !is_passed {
            // A document is not converted, so its cookies may have any number of fields.
            let Ok(sent) = members(text) else {
                is_passed = true;
                return Ok(());
            };
            is_passed = Cookie::read(&sent).ok().is_none_or(|cookie| {
                let has_name = cookie.name.is_some() && !stores::is_of_tough_cookie(&sent);
                let is_empty = cookie.name().is_empty() && cookie.value().is_empty();
                let is_met = match requirement {
                    Requirement::Name => true,
                    Requirement::Domain => !cookie.domain.is_empty(),
                    Requirement::Browser => accepted(cookie, &mut Warnings::default()).is_some(),
                };
                has_name && !is_empty && is_met
            });
        }
        Ok(())
    })?;
    // The store's error for a wrong type names the field.
    let has_types = || {
        let mut reader = Reader::for_checked_text(list, "");
        Field::Cookies.value_type().check(&mut reader).is_ok()
    };
    if !is_passed && has_types() {
        return Err(none_usable());
    }
    Ok(())
}

/// Removes optional fields, such as `sourcePort`, whose type a document refuses.
pub(super) fn drop_mistyped(cookie: &mut Cookie<'_>, warnings: &mut Warnings) {
    cookie.rest.retain(|(key, value)| {
        let mut reader = Reader::for_checked_text(value, "");
        let fits =
            reader.kind() == Ok(Kind::Null) || check_field(&mut reader, COOKIE, *key).is_ok();
        if !fits {
            warnings.add(
                "optional fields of cookies with a wrong type are not kept",
                &key.lossy(),
            );
        }
        fits
    });
}

/// Warns of what an export will do to a cookie, and of a likely mistake. Returns whether a browser accepts it.
pub(super) fn review(cookie: &Cookie<'_>, warnings: &mut Warnings) -> bool {
    let is_accepted = accepted(cookie.clone(), warnings).is_some();
    if is_accepted && cookie.value.is_none() {
        warnings.add(
            "cookies without a value are given out with an empty one",
            cookie.name(),
        );
    }
    cookie.review_end(warnings);
    is_accepted
}
