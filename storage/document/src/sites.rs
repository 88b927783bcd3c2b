//! Finds the sites that a login had, and that the next one lacks.
//!
//! A site is the host of a cookie, or of an origin with storage. It is still there if the new login has that host, a
//! parent of it, or a subdomain. Expired cookies are no loss. A save by site compares the hosts exactly.

use std::collections::BTreeSet;
use std::time::Duration;

use primitives::time::UnixMillis;

use super::clean::expiry_seconds;
use super::error::DocumentError;
use super::field::Field;
use super::object::Object;
use super::sections::Sections;
use super::token::Kind;
use super::tokenizer::Reader;

/// Most sites that the warning names.
const MAX_NAMED: usize = 5;
/// Most hosts of one login that are compared. No browser has more.
const MAX_HOSTS: usize = 10_000;
/// The longest name in the DNS, in bytes.
const MAX_HOST_BYTES: usize = 253;

/// The warning for a write that has left `after` in the place of `before`, if a site is missing.
///
/// # Errors
/// When a stored section is not JSON.
pub fn lost_sites_warning(
    before: &Sections,
    after: &Sections,
    now: UnixMillis,
) -> Result<Option<String>, DocumentError> {
    Ok(missing(before, after, now, Hosts::covers)?.warning())
}

/// The hosts of which `before` has cookies or storage, and `after` has none.
pub(crate) fn lost_hosts(
    before: &Sections,
    after: &Sections,
    now: UnixMillis,
) -> Result<Vec<String>, DocumentError> {
    let lost = missing(before, after, now, |kept, host| kept.0.contains(host))?;
    Ok(lost.names().collect())
}

fn missing(
    before: &Sections,
    after: &Sections,
    now: UnixMillis,
    is_kept: fn(&Hosts, &str) -> bool,
) -> Result<Hosts, DocumentError> {
    let (old, new) = (before.summary(), after.summary());
    let has_same_domains = old.domains == new.domains
        && u64::try_from(old.domains.len()).is_ok_and(|listed| listed == old.domain_count);
    let mut lost = Hosts::default();
    for field in [Field::Cookies, Field::Origins, Field::IndexedDb] {
        let is_same = field == Field::Cookies && has_same_domains;
        if !is_same && before.text(field) != after.text(field) {
            lost.read(before, field, now)?;
        }
    }
    // The summary usually has all that is needed, so the new login is seldom read.
    let mut kept = Hosts::default();
    for domain in &new.domains {
        kept.add(domain);
    }
    lost.0.retain(|host| !is_kept(&kept, host));
    if lost.0.is_empty() {
        return Ok(lost);
    }
    for field in [Field::Cookies, Field::Origins, Field::IndexedDb] {
        kept.read(after, field, UnixMillis(0))?;
    }
    lost.0.retain(|host| !is_kept(&kept, host));
    Ok(lost)
}

/// Hosts, each backwards and with a dot at its end, as in `moc.elpmaxe.`. So a parent is a prefix of its subdomains.
#[derive(Default)]
struct Hosts(BTreeSet<String>);

impl Hosts {
    /// Adds the host of a cookie's domain or of an origin. Other texts are left out, because they may have a value.
    fn add(&mut self, address: &str) {
        let host = address.split_once("://").map_or(address, |(_, rest)| rest);
        let host = host.split('/').next().unwrap_or_default();
        let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
        let host = host
            .rsplit_once(':')
            .filter(has_port)
            .map_or(host, |(host, _)| host);
        let host = host.trim_matches('.');
        let is_of_host = |char: char| char.is_alphanumeric() || ".-_:[]".contains(char);
        if (1..=MAX_HOST_BYTES).contains(&host.len())
            && host.chars().all(is_of_host)
            && self.0.len() < MAX_HOSTS
        {
            let backwards = host.chars().rev().map(|char| char.to_ascii_lowercase());
            self.0.insert(backwards.chain(['.']).collect());
        }
    }

    /// Adds the hosts in one of the lists of a login, without cookies that have expired at `now`.
    fn read(
        &mut self,
        sections: &Sections,
        field: Field,
        now: UnixMillis,
    ) -> Result<(), DocumentError> {
        let now = Duration::from_millis(now.0).as_secs_f64();
        let list = sections.text(field).unwrap_or(b"[]");
        let mut reader = Reader::for_checked_text(list, field.name());
        // A field that the client has encrypted is no list.
        if reader.kind()? != Kind::Array {
            return Ok(());
        }
        reader.enter_array()?;
        while reader.next_item()? {
            let text = reader.capture()?.text;
            let entry = Object::read(text)?;
            let has = |name| {
                entry
                    .get(name)
                    .is_some_and(|it| !matches!(it, b"[]" | b"{}" | b"null"))
            };
            let address = if field == Field::Cookies {
                let is_expired =
                    expiry_seconds(text).is_ok_and(|end| end.is_some_and(|end| end <= now));
                entry.get("domain").filter(|_| !is_expired)
            } else if field == Field::IndexedDb || has("localStorage") || has("sessionStorage") {
                entry.get("origin")
            } else {
                None
            };
            if let Some(address) = address.filter(|it| it.starts_with(b"\"")) {
                self.add(&Reader::for_checked_text(address, "").text()?.lossy());
            }
        }
        Ok(())
    }

    /// Whether these hosts have this one, a subdomain of it, or a parent.
    fn covers(&self, host: &str) -> bool {
        let next = self.0.range(host.to_owned()..).next();
        let mut parents = host
            .match_indices('.')
            .filter_map(|(at, _)| host.get(..=at));
        next.is_some_and(|next| next.starts_with(host))
            || parents.any(|parent| self.0.contains(parent))
    }

    fn names(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .map(|host| host.chars().rev().skip(1).collect())
    }

    fn warning(&self) -> Option<String> {
        let shown = |host: String| format!("`{host}`");
        let names: Vec<String> = self.names().take(MAX_NAMED).map(shown).collect();
        let more = match self.0.len().saturating_sub(MAX_NAMED) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        (!names.is_empty()).then(|| {
            let names = names.join(", ");
            format!("the name had sites that this save lacks, and they are removed: {names}{more}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The warning's list of sites.
    fn lost(before: &str, after: &str) -> Option<String> {
        let stored = |body: &str| crate::create(&body.to_owned().into()).unwrap().sections;
        let now = UnixMillis(2_000_000);
        let warning = lost_sites_warning(&stored(before), &stored(after), now).unwrap();
        warning.map(|text| text.split_once(": ").unwrap().1.to_owned())
    }

    fn cookies(domains: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
        let list = domains
            .into_iter()
            .map(|it| format!(r#"{{"domain":"{it}"}}"#));
        format!(r#"{{"cookies":[{}]}}"#, list.collect::<Vec<_>>().join(","))
    }

    #[test]
    fn a_site_stays_if_its_host_a_parent_or_a_subdomain_does() {
        for (before, after, named) in [
            (".a.test", "www.A.test", None),
            ("www.a.test", "a.test", None),
            ("https://a.test:8443/", "a.test", None),
            ("a.test", "aa.test", Some("`a.test`")),
            ("one.a.test", "two.a.test", Some("`one.a.test`")),
            ("[::1]", "a.test", Some("`[::1]`")),
            ("sid=s3cret", "a.test", None),
        ] {
            let found = lost(&cookies([before]), &cookies([after]));
            assert_eq!(found.as_deref(), named, "{before}");
        }
    }

    #[test]
    fn storage_counts_and_expired_or_encrypted_cookies_do_not() {
        let before = r#"{"cookies":[{"domain":"old.test","expires":1000},{"domain":"a.test"}],
            "origins":[{"origin":"https://b.test","sessionStorage":{"k":"v"}},{"origin":"https://c.test","localStorage":[]}],
            "indexedDB":[{"origin":"http://d.test:81"}]}"#;
        let after = r#"{"origins":[{"origin":"https://a.test","localStorage":{"k":"v"}}]}"#;
        assert_eq!(lost(before, after).as_deref(), Some("`b.test`, `d.test`"));
        let encrypted = r#"{"cookies":"AAAA","encryption":{"encryptedFields":["cookies"]}}"#;
        assert_eq!(lost(encrypted, after), None);
    }

    #[test]
    fn sites_beyond_those_of_a_summary_count() {
        let sites = |count: u32| cookies((0..count).map(|it| format!("s{it}.test")));
        assert_eq!(lost(&sites(100), &sites(99)).as_deref(), Some("`s99.test`"));
        assert!(
            lost(&sites(100), &sites(90))
                .unwrap()
                .ends_with("and 5 more")
        );
    }
}
