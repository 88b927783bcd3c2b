//! Tests the rules on real documents. A session here stores its table as the leader does: encoded, and only if it changed.

mod alerts;
mod bounds;
mod health;
mod hosts;
mod merges;
mod random;
mod refresh_tokens;
mod refreshes;
mod rollbacks;
mod rotations;

use primitives::codec::Blob;
use primitives::id::Version;
use primitives::sharing::{LockToken, SharingRefusal};
use primitives::tagged::Added;
use primitives::time::UnixMillis;

use super::*;
use crate::field::Field;
use crate::save::{LoginRule, Save};
use crate::sections::Sections;

const A: &str = "a.example";
const B: &str = "b.example";
/// In seconds.
const START: u64 = 1_800_000_000;
const LOCK: Option<LockToken> = Some(LockToken([1; 16]));
const NEXT_LOCK: Option<LockToken> = Some(LockToken([2; 16]));

/// A body from words such as `a=1` (a credential of `a.example`), `a=1@60` (it ends 60 s after the start) and `a~dark`
/// (another cookie).
fn body(words: &str) -> String {
    let cookie = |word: &str| {
        let (word, expires) = match word.split_once('@') {
            Some((word, after)) => (
                word,
                START.saturating_add(after.parse().unwrap()).to_string(),
            ),
            None => (word, "-1".to_owned()),
        };
        let (site, value) = word.split_once(['=', '~']).unwrap();
        let is_secret = word.contains('=');
        let name = if is_secret { "sid" } else { "theme" };
        format!(
            r#"{{"name":"{name}","value":"{value}","domain":"{site}.example","path":"/","httpOnly":{is_secret},"expires":{expires}}}"#
        )
    };
    let cookies: Vec<_> = words.split_whitespace().map(cookie).collect();
    format!(r#"{{"cookies":[{}]}}"#, cookies.join(","))
}

fn names(sites: &[&str]) -> Vec<String> {
    sites.iter().map(|site| (*site).to_owned()).collect()
}

fn base(revision: u64) -> SaveBySite {
    SaveBySite {
        base: Some(Version::new(revision.min(1).try_into().unwrap(), revision)),
        ..SaveBySite::default()
    }
}

/// A save that names its generation of `a.example`.
fn claim(revision: u64, generation: u64) -> SaveBySite {
    SaveBySite {
        generations: vec![(A.to_owned(), generation)],
        ..base(revision)
    }
}

fn only(sites: &[&str]) -> SaveBySite {
    SaveBySite {
        sites: Some(names(sites)),
        ..SaveBySite::default()
    }
}

fn answer(bytes: usize) -> SiteChange {
    SiteChange::StoreAnswer(Answer {
        url: "u".to_owned(),
        status: 200,
        headers: vec![("n".to_owned(), "v".to_owned())],
        body: Blob(vec![b'x'; bytes].into()),
    })
}

#[track_caller]
fn assert_invalid<T: std::fmt::Debug>(result: Result<T, SharingRefusal>, words: &str) {
    let refusal = result.unwrap_err();
    assert!(
        matches!(&refusal, SharingRefusal::Invalid(text) if text.contains(words)),
        "{refusal}"
    );
}

#[derive(Clone)]
struct Session {
    document: Sections,
    table: SiteTable,
    answers: Answers,
    version: Version,
    lock: Option<LockToken>,
    /// Seconds after the start.
    elapsed: u64,
}

impl Session {
    fn with(words: &str) -> Self {
        let mut session = Self {
            document: Sections::default(),
            table: SiteTable::default(),
            answers: Answers::default(),
            version: Version::ZERO,
            lock: None,
            elapsed: 0,
        };
        session.put(words);
        session
    }

    fn locked(words: &str) -> Self {
        Self {
            lock: LOCK,
            ..Self::with(words)
        }
    }

    fn at(&self) -> Circumstances {
        Circumstances {
            now: UnixMillis(START.saturating_add(self.elapsed).saturating_mul(1000)),
            version: self.version,
            lock: self.lock,
            has_answers: !self.answers.is_empty(),
        }
    }

    fn store_table(&mut self, table: &SiteTable) {
        self.table = SiteTable::decode(&table.encode()).unwrap();
        assert_eq!(&self.table, table);
    }

    fn store(&mut self, table: &SiteTable, saved: &SiteSave) {
        if saved.changes_table {
            self.store_table(table);
        }
        if saved.drops_answers {
            self.answers.retain_current(table);
        }
        self.document = saved.document.sections.clone();
        self.version = self.version.next().max(Version::FIRST);
        let digests = crate::site::digests(&self.document).unwrap();
        let stored = self
            .table
            .entries
            .iter()
            .filter_map(|entry| entry.login.content);
        assert!(
            digests.len() > MAX_SITES || stored.eq(digests.iter().map(|digest| digest.content)),
            "the table describes the document"
        );
    }

    fn write(
        &mut self,
        body: String,
        by_site: Option<&SaveBySite>,
    ) -> Result<SiteSave, SharingRefusal> {
        let saved = Save::read(&body.into())
            .unwrap()
            .apply(&self.document, LoginRule::Replace)
            .unwrap();
        let mut table = self.table.clone();
        let saved = table
            .save(&self.document, saved.document, by_site, false, self.at())
            .map_err(|error| match error {
                SaveError::Refused(refusal) => refusal,
                SaveError::Document(error) => panic!("{error}"),
            })?;
        self.store(&table, &saved);
        Ok(saved)
    }

    fn put(&mut self, words: &str) -> SiteSave {
        self.write(body(words), None).unwrap()
    }

    fn try_save(&mut self, words: &str, by_site: &SaveBySite) -> Result<SiteSave, SharingRefusal> {
        self.write(body(words), Some(by_site))
    }

    /// Returns the sites that were kept.
    fn save(&mut self, words: &str, by_site: &SaveBySite) -> Vec<String> {
        self.try_save(words, by_site).unwrap().kept
    }

    fn change(&mut self, site: &str, change: &SiteChange) -> Result<bool, SharingRefusal> {
        let (mut table, at) = (self.table.clone(), self.at());
        let result = table.change(site, change, &mut self.answers, at);
        assert!(result == Ok(true) || table == self.table);
        self.store_table(&table);
        result
    }

    fn begin(&mut self, site: &str, generation: u64) -> Result<bool, SharingRefusal> {
        self.change(site, &SiteChange::BeginRefresh { generation })
    }

    fn refresh(&mut self, site: &str, bytes: usize) {
        self.begin(site, self.status(site).generation).unwrap();
        self.change(site, &answer(bytes)).unwrap();
    }

    fn group(&mut self, site: &str, others: &[&str]) -> Result<bool, SharingRefusal> {
        self.change(
            site,
            &SiteChange::Configure {
                added: Added::default(),
                refresh: None,
                group: Some(names(others)),
            },
        )
    }

    fn add_patterns(&mut self, site: &str, patterns: &[&str]) -> Result<bool, SharingRefusal> {
        self.change(
            site,
            &SiteChange::Configure {
                added: Added::default(),
                refresh: Some(names(patterns)),
                group: None,
            },
        )
    }

    fn report(&mut self, site: &str, is_ok: bool, revision: u64) -> Result<bool, SharingRefusal> {
        self.change(
            site,
            &SiteChange::Report {
                is_ok,
                evidence: Added::default(),
                version: base(revision).base,
            },
        )
    }

    fn status(&self, site: &str) -> SiteStatus {
        for (_, health) in self.table.health(self.at()) {
            assert!(
                self.table
                    .possible_health()
                    .any(|possible| possible == health),
                "the index finds {health:?}"
            );
        }
        let statuses = self.table.statuses(self.at(), None, Some(site)).unwrap();
        statuses
            .into_iter()
            .find(|status| status.site == site)
            .unwrap()
    }

    /// The generation, and the saved one.
    fn generations(&self, site: &str) -> (u64, u64) {
        let status = self.status(site);
        (status.generation, status.saved_generation)
    }

    /// The sorted values of all cookies and storage.
    fn values(&self) -> String {
        let texts = [Field::Cookies, Field::Origins]
            .map(|field| self.document.text(field).unwrap_or_default());
        let text = String::from_utf8(texts.concat()).unwrap();
        let mut values: Vec<_> = text
            .split(r#""value":""#)
            .skip(1)
            .filter_map(|rest| rest.split('"').next())
            .collect();
        values.sort_unstable();
        values.join(" ")
    }
}
