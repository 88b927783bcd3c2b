//! What agents that follow a credential need: lists of cookies, one more try after an interruption, and lost hosts.

use super::*;

impl Session {
    fn set_cookies(
        &mut self,
        site: &str,
        rotating: Option<&[&str]>,
        steady: Option<&[&str]>,
    ) -> SiteStatus {
        let (rotating, steady) = (rotating.map(names), steady.map(names));
        let change = SiteChange::Configure {
            added: Added(AddedSettings {
                rotating,
                steady,
                check: None,
            }),
            refresh: None,
            group: None,
        };
        self.change(site, &change).unwrap();
        self.status(site)
    }
}

#[test]
fn a_rotating_cookie_is_never_steady_and_both_lists_outlive_the_login() {
    let mut session = Session::with("a=1@60");
    let before = session.status(A);
    session.set_cookies(A, None, Some(&["sid", "theme"]));
    let after = session.set_cookies(A, Some(&["sid"]), Some(&["sid", "lang"]));
    let expected = SiteStatus {
        rotating: names(&["sid"]),
        steady: names(&["theme", "lang"]),
        ..before
    };
    assert_eq!(after, expected);
    assert!(
        hex::encode(session.table.encode()).ends_with("1001037369641102057468656d65046c616e6700")
    );
    session.put("a=2");
    assert_eq!(session.status(A).rotating, ["sid"]);
    let cleared = session.set_cookies(A, Some(&[]), Some(&["sid"]));
    assert!(cleared.rotating.is_empty());
    assert_eq!(cleared.steady, ["theme", "lang", "sid"]);
}

#[test]
fn full_lists_of_cookies_drop_their_oldest_names() {
    let mut session = Session::with("a=1");
    let many: Vec<String> = (0..40).map(|number| format!("{number:0128}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(
        session.set_cookies(A, Some(&many), None).rotating,
        many.split_at(8).1
    );
    assert!(
        session
            .set_cookies(A, None, Some(&[&"x".repeat(129)]))
            .steady
            .is_empty()
    );
    for number in 0..20 {
        session.set_cookies(&format!("s{number}.example"), Some(&many), None);
    }
    assert!(session.table.encode().len() < 34 * 1024);
}

#[test]
fn the_next_holder_ends_the_interruption_of_a_whole_group() {
    let mut session = Session::locked("a=1 b=1 c=1");
    session.group(A, &[B]).unwrap();
    session.begin(B, 1).unwrap();
    session.begin("c.example", 1).unwrap();
    session.lock = NEXT_LOCK;
    session.change(A, &SiteChange::EndInterruption).unwrap();
    assert_eq!(session.status(B).health, Health::Unknown);
    assert_eq!(
        session.status("c.example").reason,
        HealthReason::Interrupted
    );
    session.begin(B, 1).unwrap();
    session.change(B, &SiteChange::EndInterruption).unwrap();
    assert_eq!(session.status(B).refresh_state, RefreshState::Refreshing);
}

#[test]
fn the_stored_document_is_current_again_only_if_the_answers_are_lost() {
    let mut session = Session::locked("a=1");
    session.refresh(A, 1);
    session.change(A, &SiteChange::EndInterruption).unwrap();
    assert_eq!(session.generations(A), (2, 1));
    session.answers = Answers::default();
    assert_eq!(session.status(A).reason, HealthReason::Interrupted);
    session.change(A, &SiteChange::EndInterruption).unwrap();
    assert_eq!(session.generations(A), (2, 2));
    assert!(!session.table.lacks_answer());
    session.refresh(A, 1);
    assert!(session.save("a=2", &claim(1, 3)).is_empty());
}

#[test]
fn a_save_by_site_names_the_hosts_that_it_removes() {
    let rotation = SaveBySite {
        is_rotation: true,
        ..only(&[A])
    };
    for (stored, saved, by_site, is_named) in [
        ("app.a=1", "staging.a=2", only(&[A]), true),
        ("app.a=1 a~x", "a~x", base(1), true),
        ("app.a=1", "app.a=2 staging.a=2", only(&[A]), false),
        ("app.a=1@0", "staging.a=2", only(&[A]), false),
        ("app.a=1", "staging.a=2", rotation, false),
        ("app.a=1 b=1", "b=1", base(1), false),
        ("app.a=1 b=1", "b=2", only(&[B]), false),
    ] {
        let warnings = Session::with(stored)
            .try_save(saved, &by_site)
            .unwrap()
            .warnings;
        assert_eq!(
            warnings.concat().contains("`app.a.example`"),
            is_named,
            "{stored}, {saved}"
        );
    }
}
