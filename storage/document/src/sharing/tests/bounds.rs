//! The bounds of the table, and its stored bytes.

use super::*;

fn many(sites: usize, value: usize) -> String {
    let words: Vec<_> = (0..sites).map(|site| format!("s{site}={value}")).collect();
    words.join(" ")
}

#[test]
fn a_site_remembers_16_changes_and_128_once_the_session_is_shared() {
    for (mut session, changes) in [
        (Session::with("a=0 b=0"), 16),
        (Session::locked("a=0 b=0"), 128),
    ] {
        for change in 1..=changes {
            session.put(&format!("a={change} b=0"));
        }
        assert_eq!(session.clone().save("a=x b=0", &base(1)), [A]);
        session.put("a=last b=0");
        assert_eq!(
            session.try_save("a=x b=y", &base(1)),
            Err(SharingRefusal::BaseTooOld)
        );
        assert_eq!(session.save("a=x b=y", &claim(1, 1)), [A]);
        assert_eq!(session.values(), "last y");
    }
}

#[test]
fn a_proxy_outlasts_saves_and_only_adds_to_the_stored_bytes() {
    let mut session = Session::with("");
    let before = session.table.encode();
    let proxy = Proxy {
        server: "http://proxy.example:8080".into(),
        username: "ada".into(),
        password: "secret".into(),
    };
    let change = BrowsingChange::Proxy(Some(proxy.clone()));
    session.table.change_browsing(&change, UnixMillis(1));
    assert!(!session.table.is_empty());
    assert!(session.table.encode().starts_with(&before));
    session.put("a=1");
    session.put("");
    let stored = SiteTable::decode(&session.table.encode()).unwrap();
    assert_eq!(stored.browsing().unwrap().proxy.as_ref(), Some(&proxy));
    assert!(!format!("{proxy:?}").contains("secret"));
}

#[test]
fn the_table_stays_small() {
    for (sites, bytes) in [(4, 1024), (100, 17_000)] {
        let mut session = Session::with("");
        for value in 0..24 {
            session.put(&many(sites, value));
            assert!(session.table.encode().len() <= bytes);
        }
    }
}

#[test]
fn with_too_many_sites_plain_writes_succeed_and_merges_are_refused() {
    let mut session = Session::locked("z=1");
    session.refresh("z.example", 1);
    let profile = format!("{} z=1", many(300, 1));
    assert_invalid(session.try_save(&many(MAX_SITES, 1), &base(0)), "256 sites");
    session.save(&profile, &only(&["s1.example"]));
    assert!(
        session
            .put(&profile)
            .warnings
            .concat()
            .contains("256 sites")
    );
    assert_eq!(session.table.sites().count(), MAX_SITES);
    assert_eq!(session.generations("z.example"), (2, 1));
    assert_invalid(session.try_save("a=1", &only(&[A])), "256 sites");
    session.put("z=1");
    assert_eq!(
        session.try_save("s99=1 z=1", &base(3)),
        Err(SharingRefusal::BaseTooOld)
    );
    assert!(session.save("a=1 z=1", &base(4)).is_empty());
}

#[test]
fn a_forgotten_site_neither_comes_back_nor_repeats_a_generation() {
    let mut session = Session::locked("a=1");
    session.put(&many(MAX_ABSENT_SITES, 1));
    session.put("");
    assert!(session.table.get(A).is_none());
    assert_eq!(
        session.try_save("a=1", &base(1)),
        Err(SharingRefusal::BaseTooOld)
    );
    assert_eq!(session.save("a=1", &claim(1, 1)), [A]);
    assert!(session.save("a=2", &claim(3, 0)).is_empty());
    assert_eq!(session.generations(A), (3, 3));
}

#[test]
fn settings_above_their_limits_are_refused() {
    let mut session = Session::with(&many(65, 1));
    let everywhere = SaveBySite {
        refresh: Some("x".repeat(512)),
        ..base(1)
    };
    assert_invalid(session.try_save(&many(65, 1), &everywhere), "32768 bytes");
    assert_invalid(session.add_patterns(A, &[&"x".repeat(513)]), "513 bytes");
    let sites: Vec<_> = (0..MAX_ABSENT_SITES)
        .map(|site| format!("t{site}.example"))
        .collect();
    let sixteen: Vec<_> = sites.iter().take(16).map(String::as_str).collect();
    assert_invalid(session.add_patterns(A, &sixteen), "8 refresh patterns");
    assert_invalid(session.group(A, &sixteen), "17 sites");
    for site in &sites {
        session.add_patterns(site, &["x"]).unwrap();
    }
    assert_invalid(session.report(A, false, 1), "64 sites");
    session.add_patterns("t0.example", &[]).unwrap();
    session.report(A, false, 1).unwrap();
}

#[test]
fn the_stored_bytes_stay_and_damaged_ones_are_refused() {
    let mut session = Session::locked("a=1@60");
    session.group(A, &[B]).unwrap();
    session.add_patterns(A, &["p"]).unwrap();
    session.refresh(A, 1);
    session.save("a=2@60", &claim(1, 2));
    session.report(A, true, 2).unwrap();
    session.table.mark_good(A, session.version, true);
    session.begin(A, 2).unwrap();
    // Fixed hashes keep these bytes apart from the way in which sites are hashed.
    let entry = session.table.entry(A);
    (entry.login.content, entry.login.credentials) = (Some(0xC0), Some(0xC1));
    entry.details_mut().spent = vec![0xC2];
    entry.history.keep_last(0);
    entry.history.push(entry.state());
    entry.generation = 300;
    let (table, answers) = (session.table.encode(), session.answers.encode());
    assert_eq!(
        hex::encode(&answers),
        "060109612e6578616d706c650201017502c80301016e017604017800"
    );
    assert_eq!(
        hex::encode(&table),
        "01000100000000000209612e6578616d706c6501c00000000000000001c10000000000000001603a5d18a301000001ac0202\
         01020102010c010201c00000000000000002380601010170020100030101fd00505c18a3010000040101010101010101\
         01010101010101010105010601c207010801060901010a0101010009622e6578616d706c6500000000000000000102000009060201000a01010100"
    );
    for length in 0..table.len() {
        assert_eq!(SiteTable::decode(table.split_at(length).0), None);
    }
    assert_eq!(SiteTable::decode(&[&*table, &[0]].concat()), None);
    assert_eq!(SiteTable::decode(&table), Some(session.table));
    assert_eq!(Answers::decode(&answers), Some(session.answers));
}
