//! Saves by site, with and without a base, and groups.

use super::*;

#[test]
fn two_first_logins_to_different_sites_both_stay() {
    let mut session = Session::with("a=1");
    assert!(session.save("b=2", &base(0)).is_empty());
    assert_eq!(session.save("a=3", &base(0)), [A]);
    assert_eq!(session.values(), "1 2");
}

#[test]
fn a_conflict_goes_to_the_holder_unless_it_asks_to_keep() {
    let mut session = Session::with("a=1 b=1");
    session.save("a=2 b=1", &base(1));
    assert_eq!(session.save("a=3 b=3", &base(1)), [A]);
    session.lock = LOCK;
    let keeps = SaveBySite {
        keeps_on_conflict: true,
        ..base(1)
    };
    assert_eq!(session.save("a=4 b=1", &keeps), [A]);
    assert!(session.save("a=5 b=1", &base(1)).is_empty());
    assert_eq!(session.values(), "3 5");
    assert_eq!(session.generations(A), (1, 1));
}

#[test]
fn a_logout_stays_even_against_the_holder() {
    for (logout, values) in [("", ""), ("a~dark", "dark")] {
        let mut session = Session::locked("a=1 a~dark");
        session.save(logout, &base(1));
        assert_eq!(session.save("a=1 a~light", &base(1)), [A]);
        assert_eq!(session.values(), values);
        assert_eq!(session.generations(A), (2, 2));
    }
}

#[test]
fn a_plain_write_raises_the_generation_by_other_credentials_or_with_the_lock() {
    let mut session = Session::with("a=1");
    assert!(!session.put("a=1").changes_table);
    session.put("a=1 a~dark");
    assert_eq!(session.generations(A), (1, 1));
    session.put("a=2");
    session.lock = LOCK;
    session.put("a=2 a~dark");
    assert_eq!(session.generations(A), (3, 3));
    let earlier = session
        .table
        .statuses(session.at(), base(4).base, None)
        .unwrap();
    assert_eq!(earlier.first().unwrap().saved_generation, 2);
}

#[test]
fn an_idle_client_does_not_undo_the_extension_of_a_cookie() {
    let mut session = Session::with("a=1@60");
    session.save("a=1@900000", &base(1));
    assert!(session.save("a=1@60", &base(1)).is_empty());
    assert_eq!(session.status(A).health, Health::Ok);
}

#[test]
fn a_base_survives_a_move_and_a_later_one_is_refused() {
    let mut session = Session::with("a=1 b=1");
    assert_eq!(
        session.try_save("a=2", &base(2)),
        Err(SharingRefusal::BaseTooOld)
    );
    session.version.epoch = 2;
    session.put("a=2 b=1");
    assert!(session.save("a=1 b=3", &base(1)).is_empty());
    assert_eq!(session.values(), "2 3");
}

#[test]
fn a_table_that_is_added_later_knows_no_earlier_base() {
    let mut session = Session::with("a=1 b=1");
    session.put("a=1");
    session.table = SiteTable::of(&session.document, session.version).unwrap();
    assert_eq!(
        session.try_save("a=1 b=1", &base(1)),
        Err(SharingRefusal::BaseTooOld)
    );
    assert!(session.save("a=2", &base(2)).is_empty());
    assert!(Session::with("").table.is_empty());
}

#[test]
fn a_save_of_named_sites_leaves_the_others_and_warns_of_missing_ones() {
    let mut session = Session::with("a=1 b=1");
    for (body, site, warning, values) in [
        (body("a=2 b=2 c=2"), A, "", "1 2"),
        (body("a=3"), "typo.example", "check `sites`", "1 2"),
        (r#"{"name":"x"}"#.to_owned(), A, "no site was saved", "1 2"),
        (body("b=3"), A, "logout", "1"),
    ] {
        let warnings = session
            .write(body, Some(&only(&[site])))
            .unwrap()
            .warnings
            .concat();
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{warnings}"
        );
        assert_eq!(session.values(), values);
    }
}

#[test]
fn a_group_is_saved_and_replaced_as_a_whole() {
    let mut session = Session::with("a=1 b=1");
    session.group(A, &[B]).unwrap();
    session.save("a=2 b=1", &base(1));
    assert_eq!(session.save("a=1 b=3", &base(1)), [B]);
    assert_invalid(session.try_save("a=4", &only(&[A])), "add `b.example`");
    session.put("a=5 b=1");
    assert_eq!(session.generations(B), (2, 2));
}

#[test]
fn groups_join_and_an_empty_list_leaves_one() {
    let (c, d) = ("c.example", "d.example");
    let mut session = Session::with("a=1");
    session.group(A, &[B]).unwrap();
    session.group(c, &[d]).unwrap();
    assert_eq!(session.status(A).group, [A, B]);
    session.group(B, &[c]).unwrap();
    assert_eq!(session.status(A).group, [A, B, c, d]);
    for site in [B, c, d] {
        session.group(site, &[]).unwrap();
    }
    assert!(session.status(A).group.is_empty());
    assert_eq!(session.table.entries.len(), 1);
}

#[test]
fn the_change_of_an_entry_without_a_site_is_taken_or_warned_of() {
    let file = |value: u8| {
        format!(
            r#"{{"origins":[{{"origin":"file://","localStorage":[{{"name":"k","value":"{value}"}}]}}]}}"#
        )
    };
    let mut session = Session::with("");
    session.write(file(1), None).unwrap();
    for (text, save, warns) in [
        (file(2), base(2), false),
        (file(2), base(2), false),
        (file(3), base(2), true),
        (file(3), only(&[A]), true),
        (body(""), base(2), true),
        (body("a=2"), only(&[B]), false),
    ] {
        let saved = session.write(text, Some(&save)).unwrap();
        assert_eq!(saved.warnings.concat().contains("without a site"), warns);
        assert_eq!(session.values(), "2");
    }
}
