//! Random pairs of changes from one base. The checks read the documents' text, not the table's hashes.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::*;

/// Each is merged as a whole: two single sites and a group.
const UNITS: [&[&str]; 3] = [&[A], &["b.co.uk"], &["c.example", "d.github.io"]];
/// What a site can have: a credential and another value, each as a cookie and in storage.
const SLOTS: [&str; 4] = ["sid", "theme", "refresh_token", "cart"];

struct Random(DefaultHasher);

impl Random {
    fn next(&mut self) -> u64 {
        1_u8.hash(&mut self.0);
        self.0.finish()
    }

    fn once_in(&mut self, times: u64) -> bool {
        self.next().is_multiple_of(times)
    }
}

/// The values of a login, each as `site/slot/number`. No number is used twice.
#[derive(Clone, Debug, PartialEq)]
struct Values(Vec<String>);

impl Values {
    fn of(session: &Session) -> Self {
        Self(
            session
                .values()
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
        )
    }

    fn part(&self, prefixes: &[&str]) -> Vec<&String> {
        let is_wanted = |value: &&String| prefixes.iter().any(|prefix| value.starts_with(prefix));
        let mut values: Vec<_> = self.0.iter().filter(is_wanted).collect();
        values.sort();
        values
    }

    fn changed(&self, random: &mut Random) -> Self {
        let mut values = self.0.clone();
        for site in UNITS.concat() {
            if random.once_in(2) {
                continue;
            }
            let logs_out = random.once_in(5);
            for slot in SLOTS {
                if logs_out || random.once_in(2) {
                    let prefix = format!("{site}/{slot}/");
                    values.retain(|value| !value.starts_with(&prefix));
                    if !logs_out && !random.once_in(4) {
                        values.push(format!("{prefix}{}", random.next()));
                    }
                }
            }
        }
        values.sort_by_cached_key(|_| random.next());
        Self(values)
    }

    fn body(&self) -> String {
        let (mut cookies, mut origins) = (Vec::new(), Vec::new());
        for value in &self.0 {
            let mut parts = value.split('/');
            let (site, slot) = (parts.next().unwrap(), parts.next().unwrap());
            let pair = format!(r#""name":"{slot}","value":"{value}""#);
            match slot {
                "sid" => cookies.push(format!(r#"{{{pair},"domain":".{site}","httpOnly":true}}"#)),
                "theme" => cookies.push(format!(r#"{{{pair},"domain":"www.{site}"}}"#)),
                "cart" => origins.push(format!(
                    r#"{{"origin":"https://{site}","localStorage":[{{{pair}}}]}}"#
                )),
                _ => origins.push(format!(
                    r#"{{"origin":"https://app.{site}","localStorage":[{{{pair}}}]}}"#
                )),
            }
        }
        format!(
            r#"{{"cookies":[{}],"origins":[{}]}}"#,
            cookies.join(","),
            origins.join(",")
        )
    }
}

/// The warning that names the sites whose credentials are spent, or an empty text.
fn spent_warning(saved: &SiteSave) -> &str {
    let found = saved.warnings.iter().find(|text| text.contains("spent"));
    found.map_or("", String::as_str)
}

/// The first side writes plainly, merges, or refreshes a site and then merges.
fn write_first(session: &mut Session, random: &mut Random) {
    let values = Values::of(session).changed(random);
    let mut save = SaveBySite {
        base: Some(session.version),
        ..SaveBySite::default()
    };
    session.lock = LOCK;
    for site in UNITS.concat() {
        if random.once_in(8) {
            session.refresh(site, 1);
            save.generations
                .push((site.to_owned(), session.status(site).generation));
        }
    }
    session.lock = LOCK.filter(|_| random.once_in(2));
    let has_base = !save.generations.is_empty() || random.once_in(2);
    let saved = session
        .write(values.body(), has_base.then_some(&save))
        .unwrap();
    if spent_warning(&saved).is_empty() {
        assert_eq!(Values::of(session).part(&[""]), values.part(&[""]));
    }
}

/// Returns the cases that the pair has met.
fn check_pair(session: &mut Session, random: &mut Random) -> Vec<&'static str> {
    let loaded = session.clone();
    write_first(session, random);
    if random.once_in(4) {
        session.version.epoch = session.version.epoch.saturating_add(1);
    }
    let before = session.clone();
    let second = Values::of(&loaded).changed(random);
    let save = SaveBySite {
        base: Some(loaded.version),
        keeps_on_conflict: random.once_in(4),
        ..SaveBySite::default()
    };
    session.lock = NEXT_LOCK.filter(|_| random.once_in(2));
    let saved = session.write(second.body(), Some(&save)).unwrap();
    let all = [
        Values::of(&loaded),
        Values::of(&before),
        second,
        Values::of(session),
    ];
    let check_unit = |unit: &&[&str]| {
        let [base, first, second, result] = all.each_ref().map(|values| values.part(unit));
        assert!(
            result == first || result == second,
            "{unit:?} is mixed: {all:?}"
        );
        let is_older = unit
            .iter()
            .any(|site| loaded.generations(site).1 < before.generations(site).1);
        let is_spent = unit.iter().any(|site| spent_warning(&saved).contains(site));
        let (case, expected) = if first.is_empty() && !base.is_empty() {
            ("deleted", &first)
        } else if is_older {
            ("older", &first)
        } else if second == base {
            ("only the first", &first)
        } else if is_spent {
            ("spent", &first)
        } else if unit
            .iter()
            .any(|site| before.generations(site).0 > before.generations(site).1)
        {
            ("lacks an answer", &result)
        } else if first == base {
            ("only the second", &second)
        } else if session.lock.is_some() && !save.keeps_on_conflict {
            ("holder", &second)
        } else {
            ("conflict", &first)
        };
        assert_eq!(&result, expected, "{case}: {all:?}");
        for site in *unit {
            let [base, _, second, result] = all.each_ref().map(|values| values.part(&[site]));
            let is_kept = saved.kept.iter().any(|kept| kept == site);
            assert_eq!(
                is_kept,
                second != result && (second != base || is_spent),
                "{site}, {case}: {all:?}"
            );
            assert!(session.generations(site) >= before.generations(site));
        }
        case
    };
    UNITS.iter().map(check_unit).collect()
}

#[test]
fn random_pairs_mix_no_site_undo_no_deletion_and_never_prefer_an_older_generation() {
    let mut cases = Vec::new();
    for seed in 0..60_u64 {
        println!("seed {seed}");
        let mut random = Random(DefaultHasher::new());
        seed.hash(&mut random.0);
        let mut session = Session::with("");
        session.group("c.example", &["d.github.io"]).unwrap();
        for _ in 0..8 {
            cases.extend(check_pair(&mut session, &mut random));
        }
    }
    for case in [
        "deleted",
        "older",
        "only the first",
        "only the second",
        "holder",
        "conflict",
    ] {
        assert!(cases.contains(&case), "no pair has met the case: {case}");
    }
}
