//! The parameters of a save by site, and the header that names the sites which it has not replaced.
//!
//! Ignoring one of these parameters, or a lock's token, could overwrite a login. So a change that cannot honor one is
//! refused, while other unknown parameters only get a warning.

use std::collections::BTreeMap;

use document::sharing::SaveBySite;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use model::id::SessionId;

use super::input;
use crate::call::Call;
use crate::error::{ApiError, Code};
use crate::headers::{self, ROTATION};
use crate::query::Query;
use crate::routes::Operation;
use crate::routes::named_writes::prefers;
use crate::routes::openapi::parts::{LOCK, SITES};

const PARAMETERS: [&str; 6] = [
    "sites",
    "base",
    "generations",
    "conflict",
    "refresh",
    "group",
];
const KEPT: HeaderName = HeaderName::from_static("psp-kept");
/// Longest value of `PSP-Kept`, in bytes. Proxies limit the size of headers.
const MAX_KEPT_BYTES: usize = 1024;

/// What the query of a `PUT` says about sites.
pub(in crate::routes) struct SiteOptions {
    pub(in crate::routes) by_site: Box<SaveBySite>,
    /// The session of the base, if that is the entity tag of a read by name.
    pub(in crate::routes) base_session: Option<SessionId>,
}

/// Refuses a change with a token or a parameter of sharing that its route does not take.
pub(crate) fn check_honored(operation: &Operation, parts: &Parts) -> Result<(), ApiError> {
    if parts.headers.contains_key(headers::LOCK) && !operation.takes(&LOCK) {
        let text = "This request does not take PSP-Lock, so a lock would not protect it: leave the header out";
        return Err(ApiError::new(Code::InvalidHeader, text));
    }
    let Some(query) = parts.uri.query().filter(|_| !operation.takes(&SITES)) else {
        return Ok(());
    };
    // Each name is decoded alone, so that a broken escape in another part hides none.
    let names = query.split('&').filter_map(|part| part.split('=').next());
    let mut names = names.filter_map(|name| Query::parse(name).ok());
    names.find_map(|name| first_parameter(&name)).map_or(Ok(()), |name| {
        Err(invalid(format!("Only PUT /api/v2/sessions/{{id}} takes `{name}` in its query: use that, or leave it out")))
    })
}

fn first_parameter(query: &Query<'_>) -> Option<&'static str> {
    PARAMETERS
        .into_iter()
        .find(|name| query.get(name).is_some())
}

/// Reads the query of a `PUT`. `None` for a plain save.
pub(in crate::routes) fn options(call: &Call) -> Result<Option<Box<SiteOptions>>, ApiError> {
    let query = call.query()?;
    if first_parameter(&query).is_none() {
        return Ok(None);
    }
    super::check_format(&call.app)?;
    if let Some(name) = PARAMETERS.iter().find(|name| query.is_repeated(name)) {
        return Err(invalid(format!(
            "`{name}` is repeated: give it once, with commas between sites"
        )));
    }
    let sites = |name: &str| {
        let parse = |list: &str| input::sites(list.split(','), name, Code::InvalidQuery);
        query.get(name).map(parse).transpose()
    };
    let parse_base = |text: &str| input::version(text, "base", Code::InvalidQuery);
    let base = query.get("base").map(parse_base).transpose()?;
    let keeps_on_conflict = match query.get("conflict") {
        None => false,
        Some("keep") => true,
        Some(_) => return Err(invalid("`conflict` must be `keep`, or left out".into())),
    };
    let generations = generations(query.get("generations").unwrap_or(""))?;
    if base.is_none() && keeps_on_conflict {
        let text = "`conflict` decides a merge: also give `base`, the version that was loaded";
        return Err(invalid(text.into()));
    }
    let base_session = base.and_then(|tag| tag.session);
    if call.name().is_none() && base.is_some_and(|tag| !call.is_own(&tag)) {
        return Err(Code::BaseTooOld.into());
    }
    let by_site = Box::new(SaveBySite {
        sites: sites("sites")?,
        base: base.map(|tag| tag.version),
        generations,
        keeps_on_conflict,
        refresh: query.get("refresh").map(str::to_owned),
        group: sites("group")?.unwrap_or_default(),
        is_new_login: prefers(call, "new-login")?,
        is_rotation: prefers(call, ROTATION)? && super::has_turns(&call.app),
    });
    Ok(Some(Box::new(SiteOptions {
        by_site,
        base_session,
    })))
}

/// Parses `a.example:5,b.example:2`.
fn generations(list: &str) -> Result<Vec<(String, u64)>, ApiError> {
    let malformed = || {
        invalid(
            "`generations` must give each site one number, as in a.example:5,b.example:2".into(),
        )
    };
    let mut generations = BTreeMap::new();
    for pair in list.split_terminator(',') {
        let (address, number) = pair.rsplit_once(':').ok_or_else(malformed)?;
        let generation: u64 = number.trim().parse().map_err(|_invalid| malformed())?;
        let site = input::site(address, "generations", Code::InvalidQuery)?;
        if *generations.entry(site).or_insert(generation) != generation {
            return Err(malformed());
        }
    }
    Ok(generations.into_iter().collect())
}

fn invalid(text: String) -> ApiError {
    ApiError::new(Code::InvalidQuery, text)
}

/// Adds `PSP-Kept`, if a site was kept. It is `*` if the sites do not fit in a header.
pub(in crate::routes) fn insert_kept(headers: &mut HeaderMap, kept: &[String]) {
    if kept.is_empty() {
        return;
    }
    let list = kept.join(",");
    let fits = list.len() <= MAX_KEPT_BYTES && list.is_ascii();
    let value = HeaderValue::try_from(list).ok().filter(|_| fits);
    headers.insert(KEPT, value.unwrap_or(HeaderValue::from_static("*")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_sites_that_do_not_fit_in_a_header_become_a_star() {
        for (site, count, value) in [
            ("a.test", 2, "a.test,a.test"),
            ("a.test", 200, "*"),
            ("a\n", 1, "*"),
        ] {
            let mut headers = HeaderMap::new();
            insert_kept(&mut headers, &vec![site.to_owned(); count]);
            assert_eq!(headers[KEPT], value);
        }
    }
}
