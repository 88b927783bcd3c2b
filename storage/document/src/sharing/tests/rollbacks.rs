//! Good versions, and rollbacks with and without refreshes in between.

use std::collections::BTreeMap;

use super::*;

/// A session that keeps all its versions.
struct Kept {
    session: Session,
    versions: BTreeMap<Version, Sections>,
    /// Those of the last rollback.
    warnings: String,
    chosen: Version,
}

const fn version(revision: u64) -> Version {
    Version::new(1, revision)
}

/// A body whose credentials are named like refresh tokens.
fn tokens(words: &str) -> String {
    body(words).replace("sid", "refresh")
}

fn spent(sites: &[&str]) -> Result<RollbackReport, SharingRefusal> {
    Err(SharingRefusal::SpentToken {
        sites: names(sites),
    })
}

impl Kept {
    /// Version 2 has this body, and is good for `a.example`.
    fn good(body: String) -> Self {
        let mut kept = Self {
            session: Session::with(""),
            versions: BTreeMap::new(),
            warnings: String::new(),
            chosen: Version::ZERO,
        };
        kept.write(body, None);
        kept.report_ok(A);
        kept
    }

    fn keep(&mut self) {
        self.versions
            .insert(self.session.version, self.session.document.clone());
    }

    fn write(&mut self, body: String, by_site: Option<&SaveBySite>) -> SiteSave {
        let saved = self.session.write(body, by_site).unwrap();
        self.keep();
        saved
    }

    fn put(&mut self, words: &str) -> SiteSave {
        self.write(body(words), None)
    }

    fn report_ok(&mut self, site: &str) {
        let version = self.session.version;
        self.session.report(site, true, version.revision).unwrap();
        self.session.table.mark_good(site, version, true);
    }

    fn roll_back(
        &mut self,
        to: Option<u64>,
        sites: &[&str],
        force: bool,
    ) -> Result<RollbackReport, SharingRefusal> {
        let refusal = |error| match error {
            SaveError::Refused(refusal) => refusal,
            SaveError::Document(error) => panic!("{error}"),
        };
        let (mut table, stored, at) = (
            self.session.table.clone(),
            &self.session.document,
            self.session.at(),
        );
        let sites = (!sites.is_empty()).then(|| names(sites));
        let mut restoration =
            table.begin_rollback(stored, at.version, to.map(version), sites.as_deref(), force);
        restoration.note_choice(self.chosen);
        for version in restoration.versions() {
            restoration
                .add(&table, version, self.versions.get(&version))
                .map_err(refusal)?;
        }
        let (saved, report) = table.roll_back(stored, restoration, at).map_err(refusal)?;
        self.session.store(&table, &saved);
        self.keep();
        self.warnings = saved.warnings.concat();
        Ok(report)
    }

    fn last_good(&mut self) -> Result<RollbackReport, SharingRefusal> {
        self.roll_back(None, &[], false)
    }
}

#[test]
fn each_site_returns_to_its_own_good_version_and_others_stay() {
    let mut kept = Kept::good(body("a=a1 b=b1"));
    assert_eq!(kept.put("a=a1 b=b2").changed, [B]);
    assert!(kept.session.status(A).is_last_good && kept.session.table.good_versions().is_empty());
    kept.put("a=guest b=b3");
    kept.report_ok(B);
    for state in 0..100 {
        kept.put(&format!("a=guest s{state}~x"));
    }
    assert_eq!(kept.session.table.good_versions(), [version(4), version(3)]);
    kept.session.report(A, false, 104).unwrap();
    let report = kept.last_good().unwrap();
    assert_eq!(kept.session.values(), "a1 b3 x");
    assert!(
        report
            .restored
            .iter()
            .map(|restored| restored.from)
            .eq([version(3), version(4)])
    );
    assert_eq!(
        (report.to, report.without_good),
        (None, names(&["s99.example"]))
    );
    assert_eq!(kept.session.status(A).health, Health::Unknown);
    assert!(kept.last_good().unwrap().is_unchanged);
}

#[test]
fn a_running_agent_neither_saves_nor_reports_over_a_rollback() {
    let mut kept = Kept::good(body("a=1"));
    kept.put("a=guest");
    kept.last_good().unwrap();
    kept.session.lock = LOCK;
    assert_eq!(kept.session.save("a=guest a~dark", &base(3)), [A]);
    assert_eq!(kept.session.report(A, false, 3), Ok(false));
}

#[test]
fn the_mark_follows_a_refresh_and_only_force_goes_behind_it() {
    for has_answer in [true, false] {
        let mut kept = Kept::good(tokens("a=1"));
        kept.session.lock = LOCK;
        for generation in 2..=3 {
            let by_site = if has_answer {
                kept.session.refresh(A, 1);
                claim(generation, generation)
            } else {
                kept.session
                    .begin(A, kept.session.status(A).generation)
                    .unwrap();
                only(&[A])
            };
            kept.write(tokens(&format!("a={generation}")), Some(&by_site));
        }
        kept.put("a~guest");
        kept.last_good().unwrap();
        assert_eq!(
            (kept.session.values().as_str(), kept.warnings.as_str()),
            ("3", "")
        );
        assert_eq!(kept.roll_back(Some(2), &[], false), spent(&[A]));
        kept.roll_back(Some(2), &[], true).unwrap();
        assert!(kept.session.values() == "1" && kept.warnings.contains("may have spent"));
        kept.last_good().unwrap();
        assert_eq!(kept.session.values(), "3");
        assert_eq!(
            kept.roll_back(Some(7), &[], false),
            spent(&[A]),
            "the forced version"
        );
    }
}

#[test]
fn exclusive_work_that_ends_logged_out_does_not_become_the_good_version() {
    for is_noted in [true, false] {
        let mut kept = Kept::good(body("a=1"));
        kept.session.lock = LOCK;
        if is_noted {
            kept.session.begin(A, 1).unwrap();
        }
        kept.write(body("a=guest"), Some(&only(&[A])));
        assert_eq!(kept.last_good(), spent(&[A]));
        kept.roll_back(None, &[], true).unwrap();
        assert_eq!(kept.session.values(), "1");
    }
}

#[test]
fn a_refresh_is_remembered_after_its_site_is_removed_and_forgotten() {
    let mut kept = Kept::good(body("a=1"));
    kept.session.lock = LOCK;
    kept.session.begin(A, 1).unwrap();
    for site in 0..70 {
        kept.put(&format!("s{site}=x"));
        kept.report_ok(&format!("s{site}.example"));
        assert_eq!(kept.roll_back(Some(2), &[], false), spent(&[A]));
    }
    assert!(kept.session.table.get(A).is_none());
    assert_eq!(kept.session.table.good_versions().len(), 16);
    kept.session.add_patterns(B, &["p"]).unwrap();
    assert_eq!(
        kept.session.status(B).refresh,
        ["p"],
        "marks leave room for settings"
    );
}

#[test]
fn only_force_ends_an_interruption_and_a_cancelled_refresh_spends_nothing() {
    let mut kept = Kept::good(body("a=1"));
    kept.session.lock = LOCK;
    kept.session.begin(A, 1).unwrap();
    kept.session.change(A, &SiteChange::CancelRefresh).unwrap();
    kept.put("");
    kept.last_good().unwrap();
    kept.session.begin(A, 3).unwrap();
    kept.session.lock = None;
    assert_eq!(kept.last_good(), spent(&[A]));
    assert!(!kept.roll_back(None, &[], true).unwrap().is_unchanged);
    assert_eq!(kept.session.status(A).refresh_state, RefreshState::Idle);
}

#[test]
fn an_unsaved_answer_stays_unless_force_changes_its_site() {
    let mut kept = Kept::good(body("a=1 b=1"));
    kept.put("a=1 b=2");
    kept.put("a=2 b=2");
    kept.session.lock = LOCK;
    kept.session.refresh(B, 1);
    assert_eq!(kept.roll_back(Some(2), &[], false), spent(&[B]));
    kept.roll_back(Some(3), &[], true).unwrap();
    assert!(!kept.session.answers.is_empty());
    kept.roll_back(Some(2), &[B], true).unwrap();
    assert!(kept.session.answers.is_empty());
}

#[test]
fn a_group_returns_as_a_whole() {
    for to in [None, Some(2)] {
        let mut kept = Kept::good(body("a=a1 b=b1 c=c1"));
        kept.session.group(A, &[B]).unwrap();
        kept.put("a=a1 b=b2 c=c2");
        kept.put("c=c2");
        kept.roll_back(to, &[B], false).unwrap();
        assert_eq!(kept.session.values(), "a1 b1 c2");
    }
}

#[test]
fn a_missing_site_or_version_is_refused() {
    let mut kept = Kept::good(body("a=1"));
    kept.put("a=2");
    for (to, sites) in [(Some(2), &[B][..]), (None, &[B]), (None, &[A, B])] {
        assert_invalid(kept.roll_back(to, sites, false), "check `sites`");
    }
    kept.versions.remove(&version(2));
    assert!(matches!(
        kept.last_good(),
        Err(SharingRefusal::NoGoodVersion(_))
    ));
    assert!(matches!(
        kept.roll_back(Some(2), &[], false),
        Err(SharingRefusal::VersionNotKept(_))
    ));
}

#[test]
fn an_encrypted_login_returns_with_its_parameters_and_the_present_labels() {
    let encrypted = |text: &str, year: u32| {
        format!(
            r#"{{"encryption":{{"encryptedFields":["cookies"],"iv":"{text}"}},"cookies":"{text}","name":"{text}",
                "tags":["{text}"],"timestamps":{{"expires":"{year}-01-01T00:00:00Z"}}}}"#
        )
    };
    let mut kept = Kept::good(encrypted("good", 2040));
    let good = kept.session.document.clone();
    kept.write(encrypted("bad", 2041), None);
    let last = kept.write(encrypted("worse", 2042), None).document.sections;
    assert_invalid(kept.roll_back(None, &[A], false), "leave out `sites`");
    assert_eq!(kept.last_good().unwrap().to, Some(version(2)));
    let restored = &kept.session.document;
    for field in [Field::Cookies, Field::Encryption] {
        assert_eq!(restored.text(field), good.text(field));
    }
    assert_eq!(
        (restored.summary(), restored.expires()),
        (last.summary(), last.expires())
    );
    assert!(kept.session.status(A).is_last_good);
}

#[test]
fn a_save_with_too_many_sites_does_not_block_the_way_back() {
    let mut kept = Kept::good(body("a=1"));
    let words: Vec<_> = (0..300).map(|site| format!("s{site}=x")).collect();
    kept.put(&words.join(" "));
    kept.last_good().unwrap();
    assert!(kept.session.values().starts_with("1 x"));
}

#[test]
fn last_good_warns_of_credentials_that_it_leaves_behind() {
    for logged_out in ["a=guest", "a=guest b=guest"] {
        let mut kept = Kept::good(body("a=1 b=1 c~tracker"));
        kept.put(logged_out);
        assert_eq!(kept.last_good().unwrap().without_good, [B]);
        assert!(kept.warnings.starts_with("`b.example`: not restored"));
    }
}

#[test]
fn a_shortened_login_is_not_the_good_one_even_after_a_late_report() {
    for good in ["a=1@900000", "a=1"] {
        let mut kept = Kept::good(body(good));
        kept.put("a=1@1");
        assert!(!kept.session.table.mark_good(A, version(2), true));
        assert_eq!(kept.last_good().unwrap().to, Some(version(2)));
    }
}

#[test]
fn a_save_that_changes_only_flags_an_end_or_a_schema_leaves_the_good_version_behind() {
    let login = |cookie: &str, database: &str| {
        format!(
            r#"{{"cookies":[{{"name":"sid","value":"1","domain":"{A}",{cookie}}},
                {{"name":"long","value":"1","domain":"{A}","httpOnly":true}}],
              "indexedDB":[{{"origin":"https://{A}","name":"auth",{database},
                "objectStores":[{{"name":"s","records":[{{"key":"k","value":"v"}}]}}]}}]}}"#
        )
    };
    let (cookie, database) = (r#""expires":2000000000"#, r#""version":1"#);
    for (saved, is_good) in [
        (
            login(r#""expires":2000000000,"secure":true"#, database),
            false,
        ),
        (
            login(r#""expires":2000000000,"httpOnly":true"#, database),
            false,
        ),
        (
            login(r#""expires":2000000000,"sameSite":"Strict""#, database),
            false,
        ),
        (login(r#""expires":1"#, database), false),
        (login(cookie, r#""version":2"#), false),
        // A browser gives these back.
        (
            login(
                r#""expires":1999999999.9,"secure":false,"sameSite":"Lax""#,
                database,
            ),
            true,
        ),
        (login(r#""expires":2100000000"#, database), true),
    ] {
        let mut kept = Kept::good(login(cookie, database));
        kept.write(saved.clone(), None);
        assert_eq!(kept.session.status(A).is_last_good, is_good, "{saved}");
        kept.last_good().unwrap();
        let expected = kept
            .versions
            .get(&version(if is_good { 3 } else { 2 }))
            .unwrap();
        for field in crate::save::LOGIN {
            assert_eq!(
                kept.session.document.text(field),
                expected.text(field),
                "{saved}"
            );
        }
    }
}

#[test]
fn a_cookie_does_not_hide_the_end_of_its_twin_for_subdomains() {
    let twin = |dot: &str, end: u32| {
        format!(r#"{{"name":"sid","value":"1","domain":"{dot}{A}","expires":{end}}}"#)
    };
    let login = |twins: [String; 2]| format!(r#"{{"cookies":[{}]}}"#, twins.join(","));
    let mut kept = Kept::good(login([twin("", 9000), twin(".", 8000)]));
    kept.write(login([twin(".", 8000), twin("", 9000)]), None);
    assert!(kept.session.status(A).is_last_good);
    kept.write(login([twin(".", 1), twin("", 9000)]), None);
    assert!(!kept.session.status(A).is_last_good);
}

#[test]
fn a_rollback_across_the_choice_of_a_lost_version_needs_force_for_another_token() {
    for (words, refusal) in [
        ("a=2", Some(spent(&[A]))),
        ("b~dark", Some(spent(&[A]))),
        ("a=1 b~dark", None),
    ] {
        let mut kept = Kept::good(tokens("a=1"));
        kept.write(tokens(words), None);
        kept.chosen = version(3);
        let result = kept.roll_back(Some(2), &[], false);
        assert_eq!(result.is_err().then_some(result), refusal);
        kept.roll_back(Some(2), &[], true).unwrap();
    }
}

#[test]
fn a_good_version_is_kept_until_the_credentials_left_behind_are_restored() {
    for sites in [&[][..], &[A][..]] {
        let mut kept = Kept::good(body("a=1 b=1"));
        kept.put("a=2");
        kept.roll_back(None, sites, false).unwrap();
        assert_eq!(kept.warnings.contains("roll back to 1.2"), sites.is_empty());
        kept.put("a=3");
        kept.report_ok(A);
        assert_eq!(kept.session.table.good_versions(), [version(2)]);
        kept.roll_back(Some(2), &[B], false).unwrap();
        assert!(kept.session.table.good_versions().is_empty());
    }
}

#[test]
fn a_good_state_that_has_failed_since_returns_as_needing_a_login() {
    for to in [None, Some(2)] {
        let mut kept = Kept::good(body("a=1"));
        kept.put("a=1 b~dark");
        kept.session.report(A, false, 3).unwrap();
        kept.put("a=guest");
        kept.roll_back(to, &[], false).unwrap();
        assert!(kept.warnings.contains("`needs_login`"));
        assert_eq!(kept.session.status(A).health, Health::NeedsLogin);
        kept.report_ok(A);
        kept.put("a=guest");
        kept.last_good().unwrap();
        assert_eq!(kept.warnings, "");
    }
}

#[test]
fn only_a_rollback_without_sites_advises_to_name_them() {
    for sites in [&[][..], &[B][..]] {
        let mut kept = Kept::good(body("a=1"));
        kept.put("a=1 b=1");
        kept.roll_back(Some(2), sites, false).unwrap();
        assert!(kept.warnings.contains("so removed"));
        assert_eq!(kept.warnings.contains("use `sites`"), sites.is_empty());
    }
}

#[test]
fn the_mark_does_not_follow_the_refresh_of_a_guest_login() {
    let mut kept = Kept::good(tokens("a=1"));
    kept.write(tokens("a=guest"), Some(&base(2)));
    kept.session.lock = LOCK;
    kept.session.refresh(A, 1);
    kept.write(tokens("a=guest2"), Some(&claim(3, 2)));
    assert_eq!(kept.session.table.good_versions(), [version(2)]);
}

#[test]
fn a_rollback_of_a_site_restores_what_its_hashes_leave_out() {
    let good = body("a=1@900000 x.a=2@900000");
    let broken = [
        body("a=1@1 x.a=2@900000"),
        good.replacen(r#""httpOnly""#, r#""sameSite":"Strict","httpOnly""#, 1),
    ];
    for broken in broken {
        let mut kept = Kept::good(good.clone());
        let cookies = |kept: &Kept| {
            kept.session
                .document
                .text(Field::Cookies)
                .map(<[u8]>::to_vec)
        };
        let before = cookies(&kept);
        kept.write(broken, None);
        assert_ne!(cookies(&kept), before);
        assert!(!kept.roll_back(Some(2), &[A], false).unwrap().is_unchanged);
        assert_eq!(cookies(&kept), before);
        assert!(kept.roll_back(Some(2), &[A], false).unwrap().is_unchanged);
    }
}
