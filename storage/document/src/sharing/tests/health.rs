//! Reports, ends, and sessions that their client encrypts.

use super::*;

#[test]
fn health_follows_the_end_of_the_credentials_and_cleaning_keeps_the_alarm() {
    let mut session = Session::with("a=1@100000 a~dark b=1");
    session.add_patterns(A, &["**/refresh"]).unwrap();
    assert_eq!(
        [A, B].map(|site| session.status(site).health),
        [Health::Ok, Health::Unknown]
    );
    for (elapsed, health) in [(13_600, Health::EndsSoon), (100_000, Health::NeedsLogin)] {
        let next = session.table.next_health_change(session.at().now);
        session.elapsed = elapsed;
        assert_eq!(next, Some(session.at().now));
        assert_eq!(session.status(A).health, health);
    }
    let (mut table, at) = (session.table.clone(), session.at());
    assert_eq!(table.next_health_change(at.now), None);
    let (cleaned, _) = crate::clean::clean(&session.document, at.now).unwrap();
    let saved = table
        .save(&session.document, cleaned, None, true, at)
        .unwrap();
    session.store(&table, &saved);
    assert_eq!(session.status(A).health, Health::NeedsLogin);
    assert_eq!(session.generations(A), (1, 1));
    session.put("a~dark b=2");
    assert_eq!(session.status(A).health, Health::NeedsLogin);
}

#[test]
fn a_short_token_raises_no_alarm_with_a_pattern_or_after_a_later_ok() {
    let mut session = Session::with("a=1@60 b=1@60");
    session.add_patterns(A, &["**/refresh"]).unwrap();
    session.report(B, true, 1).unwrap();
    session.elapsed = 61;
    assert_eq!(
        [A, B].map(|site| session.status(site).health),
        [Health::Unknown, Health::NeedsLogin]
    );
    session.report(B, true, 1).unwrap();
    session.save("a=1@60 b=2@120", &base(1));
    assert_eq!(session.status(B).health, Health::Ok);
}

#[test]
fn new_credentials_end_needs_login_and_outdate_earlier_reports() {
    let mut session = Session::with("a=1");
    session.report(A, false, 1).unwrap();
    for no_login in ["a=1 a~dark", "a~dark"] {
        session.put(no_login);
        assert_eq!(session.status(A).health, Health::NeedsLogin);
    }
    session.put("a=2");
    session.put("a=2 a~dark");
    assert_eq!(session.report(A, false, 3), Ok(false));
    assert_eq!(session.status(A).health, Health::Unknown);
    assert_invalid(session.report(A, false, 6), "never had 1.6");
    assert_eq!(session.report(A, false, 4), Ok(true));
    session.report(A, true, 4).unwrap();
    assert_eq!(session.status(A).health, Health::Ok);
    session.put("");
    assert_eq!(session.table.sites().count(), 0);
}

#[test]
fn an_encrypted_session_has_reports_only() {
    let encrypted = |text: &str| {
        format!(r#"{{"encryption":{{"encryptedFields":["cookies"]}},"cookies":"{text}"}}"#)
    };
    let mut session = Session::locked("");
    assert_invalid(session.write(encrypted("x"), Some(&base(1))), "encrypts");
    session.write(encrypted("x"), None).unwrap();
    assert_invalid(session.begin(A, 0), "encrypts");
    session.report(A, false, 2).unwrap();
    session.write(encrypted("x"), None).unwrap();
    assert_eq!(
        session.table.health(session.at()),
        [(A.to_owned(), Health::NeedsLogin)]
    );
    session.write(encrypted("y"), None).unwrap();
    assert_eq!(session.report(A, false, 3), Ok(false));
    assert_eq!(session.status(A).health, Health::Unknown);
}

#[test]
fn an_ok_for_an_unknown_site_is_refused_unless_it_is_in_a_group() {
    let mut session = Session::with("a=1");
    assert_invalid(session.report(B, true, 1), "one of `a.example`");
    session.group(A, &[B]).unwrap();
    assert_eq!(session.report(B, true, 1), Ok(true));
}

#[test]
fn a_saved_logout_needs_a_login_until_credentials_return_or_the_site_is_removed() {
    for end in ["a=2", ""] {
        let mut session = Session::with("a=1 b=1");
        session.report(A, true, 1).unwrap();
        for logged_out in ["a~dark b~dark", "a~light b~dark"] {
            session.put(logged_out);
            assert_eq!(
                [A, B].map(|site| session.status(site).health),
                [Health::NeedsLogin, Health::Unknown]
            );
            assert!(session.table.alert_due().is_some());
        }
        session.put(end);
        assert_eq!(session.status(A).health, Health::Unknown);
    }
}

#[test]
fn the_loss_of_a_credential_makes_no_end_known_until_a_new_one_comes() {
    let mut session = Session::with("a=1 name.a=ada@900000");
    for logged_out in ["name.a=ada@900000 a~dark", "name.a=ada@900000 a~light"] {
        session.put(logged_out);
        assert_eq!(session.status(A).health, Health::Unknown);
        assert_eq!(session.status(A).ends, None);
    }
    session.put("a=2@900000 name.a=ada@900000");
    assert_eq!(session.status(A).health, Health::Ok);

    let mut session = Session::with("a=1@900000 flash.a=1");
    session.put("a=1@900000");
    session.report(A, true, 2).unwrap();
    session.put("a=1@900000 a~dark");
    assert!(session.status(A).ends.is_some());

    let mut session = Session::with("a=1");
    session.put("a=1@900000");
    assert_eq!(session.status(A).health, Health::Ok);
}

#[test]
fn the_loss_of_a_credential_ends_no_alarm() {
    let mut session = Session::with("a=1@900000 name.a=ada@900000");
    session.report(A, false, 1).unwrap();
    session.put("name.a=ada@900000 a~dark");
    assert_eq!(session.status(A).health, Health::NeedsLogin);
    session.put("a=2@900000 name.a=ada@900000");
    assert_eq!(session.status(A).health, Health::Ok);

    let mut session = Session::with("a=1@60");
    session.elapsed = 61;
    session.put("a~dark");
    assert_eq!(session.status(A).health, Health::NeedsLogin);
}

#[test]
fn a_site_without_credentials_keeps_its_alarm_while_another_gets_a_new_login() {
    let mut session = Session::with("a=1@60 b=1@60");
    session.elapsed = 61;
    session.put("a~dark b=2@900000");
    assert_eq!(session.status(A).health, Health::NeedsLogin);
    assert_eq!(session.status(B).health, Health::Ok);
}

#[test]
fn a_new_token_in_storage_ends_an_alarm_although_a_cookie_has_gone() {
    let with_storage = |name: &str| {
        let origin = format!(
            r#"{{"origin":"https://{A}","localStorage":[{{"name":"{name}","value":"abcdefgh"}}]}}"#
        );
        let cookies = body("name.a=ada");
        format!(
            r#"{},"origins":[{origin}]}}"#,
            cookies.trim_end_matches('}')
        )
    };
    for (name, health) in [("theme", Health::NeedsLogin), ("token", Health::Unknown)] {
        let mut session = Session::with("a=1 name.a=ada");
        session.report(A, false, 1).unwrap();
        session.write(with_storage(name), None).unwrap();
        assert_eq!(session.status(A).health, health);
    }
}

#[test]
fn the_loss_of_a_site_ends_no_alarm_of_its_group() {
    for rest in ["a=1 c=1@900000", "a=1 c=2@990000"] {
        let mut session = Session::with("a=1 b=1 c=1@900000");
        session.group(A, &[B]).unwrap();
        session.report(A, false, 1).unwrap();
        session.put(rest);
        assert_eq!(session.status(A).health, Health::NeedsLogin, "{rest}");
        session.put("a=1 b=2");
        assert_eq!(session.status(A).health, Health::Unknown, "{rest}");
    }
}
