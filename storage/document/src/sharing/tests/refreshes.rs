//! The steps of a refresh, its interruption, and the limits of answers.

use super::*;

#[test]
fn the_token_of_a_generation_is_granted_once() {
    let mut session = Session::locked("a=1");
    assert_invalid(session.change(A, &answer(1)), "has begun");
    session.begin(A, 1).unwrap();
    assert_eq!(session.status(A).refresh_state, RefreshState::Refreshing);
    assert_eq!(session.begin(A, 1), Err(SharingRefusal::RefreshInProgress));
    session.change(A, &SiteChange::CancelRefresh).unwrap();
    session.refresh(A, 1);
    session.change(A, &answer(1)).unwrap();
    assert_eq!(
        session.begin(A, 1),
        Err(SharingRefusal::OutdatedGeneration { current: 2 })
    );
    assert!(session.table.lacks_answer());
    assert_eq!(session.save("a=3", &claim(1, 3)), [A]);
    session.save("a=2", &claim(1, 2));
    assert!(!session.table.lacks_answer());
    assert_eq!(session.answers.after(A, 1).len(), 1);
    session.lock = None;
    assert_eq!(session.begin(A, 2), Err(SharingRefusal::LockLost));
}

#[test]
fn only_a_new_login_ends_an_interruption() {
    let mut session = Session::locked("a=1");
    session.refresh(A, 1);
    session.begin(A, 2).unwrap();
    session.lock = NEXT_LOCK;
    // The state after the answer has the very token that may be spent.
    session.save("a=2", &claim(1, 2));
    session.save("a=2 a~dark", &base(2));
    let unchanged = session.try_save("a=2 a~dark", &only(&[A])).unwrap();
    assert!(unchanged.warnings.concat().contains("stays interrupted"));
    for step in [
        SiteChange::BeginRefresh { generation: 2 },
        SiteChange::CancelRefresh,
        answer(1),
    ] {
        assert_eq!(
            session.change(A, &step),
            Err(SharingRefusal::RefreshInterrupted)
        );
    }
    let ordinary = SaveBySite {
        keeps_on_conflict: true,
        ..base(4)
    };
    session.save("a=other", &ordinary);
    assert_eq!(session.status(A).reason, HealthReason::Interrupted);
    session.save("a=3", &base(5));
    assert!(session.answers.is_empty());
    session.begin(A, 3).unwrap();
}

#[test]
fn a_client_that_lacks_an_answer_cannot_drop_it() {
    let mut session = Session::locked("a=1 b=1");
    session.refresh(A, 1);
    session.refresh(B, 1);
    assert_eq!(session.save("b=1", &base(1)), [A]);
    session.save("b=2", &only(&[B]));
    assert_eq!(
        [A, B].map(|site| session.answers.after(site, 0).len()),
        [1, 0]
    );
}

#[test]
fn the_answer_of_another_site_does_not_hide_lost_answers() {
    let mut session = Session::locked("a=1 b=1");
    session.refresh(A, 1);
    session.answers = Answers::default();
    session.refresh(B, 1);
    assert_eq!(session.begin(A, 1), Err(SharingRefusal::RefreshInterrupted));
    session.save("a=2 b=1", &claim(1, 2));
    session.begin(A, 2).unwrap();
}

#[test]
fn spent_credentials_come_back_only_after_the_removal_of_the_site() {
    let mut session = Session::locked("a=1");
    session.refresh(A, 1);
    session.save("a=2", &claim(1, 2));
    session.begin(A, 2).unwrap();
    session.put("a=3");
    for stale in ["a=1 b=4", "a=2 a~dark b=4"] {
        let saved = session.put(stale);
        assert_eq!(saved.kept, [A]);
        assert!(saved.warnings.concat().contains("spent"));
        assert_eq!(session.values(), "3 4");
    }
    session.put("");
    assert!(session.put("a=1").kept.is_empty());
}

#[test]
fn a_refresh_that_leaves_the_credentials_does_not_spend_them() {
    let mut session = Session::locked("a=1");
    session.refresh(A, 1);
    session.save("a=1", &claim(1, 2));
    assert_eq!(session.generations(A), (2, 2));
    session.put("a=2");
    assert!(session.put("a=1").kept.is_empty());
}

#[test]
fn a_site_that_stores_nothing_refreshes_for_its_group() {
    let mut session = Session::locked("");
    let login = SaveBySite {
        group: names(&[A, B]),
        refresh: Some("**/token".to_owned()),
        ..only(&[A, B])
    };
    assert!(session.try_save("b=1", &login).unwrap().warnings.is_empty());
    assert_eq!(session.status(A).refresh, ["**/token"]);
    session.refresh(A, 1);
    session.save("b=2", &claim(2, 2));
    assert_eq!(session.save("b=1 b~dark", &base(2)), [B]);
    assert_eq!(session.put("b=1").kept, [B]);
    session.begin(A, 2).unwrap();
    session.lock = NEXT_LOCK;
    assert_eq!(
        session.table.health(session.at()),
        [(B.to_owned(), Health::NeedsLogin)]
    );
    session.save("b=2 a~dark", &base(5));
    assert_eq!(session.begin(B, 1), Err(SharingRefusal::RefreshInterrupted));
    session.save("b=3", &login);
    session.begin(A, 3).unwrap();
}

#[test]
fn the_holder_can_end_the_interruption_of_a_lone_site_that_stores_nothing() {
    let mut session = Session::locked("b=1");
    session.begin(A, 0).unwrap();
    session.lock = NEXT_LOCK;
    assert!(!session.put("b=1").changes_table);
    session.put("b=2");
    session.begin(A, 1).unwrap();
}

#[test]
fn a_refresh_whose_answer_has_no_room_is_refused_before_the_token_is_spent() {
    for (bytes, fitting) in [(1, 8), (60_000, 4)] {
        let mut session = Session::locked("a=1");
        for _ in 0..fitting {
            session.refresh(A, bytes);
        }
        let generation = session.status(A).generation;
        assert_invalid(session.begin(A, generation), "first save");
        assert_eq!(session.status(A).health, Health::NeedsLogin);
        session.save("a=2", &claim(1, generation));
        session.refresh(A, bytes);
        assert_eq!(
            [0, 2].map(|after| session.answers.after(A, after).len()),
            [fitting; 2]
        );
        assert_eq!(session.status(A).refresh_state, RefreshState::Idle);
    }
}

#[test]
fn the_holder_saves_the_state_instead_of_an_answer_that_is_too_large() {
    let mut session = Session::locked("a=1");
    session.begin(A, 1).unwrap();
    let failure = Answer {
        status: 401,
        ..Answer::default()
    };
    assert_invalid(session.change(A, &SiteChange::StoreAnswer(failure)), "401");
    assert_invalid(session.change(A, &answer(70_000)), "without `base`");
    session.save("a=2", &only(&[A]));
    session.lock = NEXT_LOCK;
    session.begin(A, 2).unwrap();
}

#[test]
fn a_group_needs_a_login_while_the_answers_of_a_member_leave_no_room() {
    let mut session = Session::locked("b=1");
    session.group(A, &[B]).unwrap();
    for _ in 0..4 {
        session.refresh(A, 60_000);
    }
    assert_eq!(session.status(B).health, Health::NeedsLogin);
    session.save("b=2", &claim(1, 1));
    assert_eq!(session.status(B).refresh_state, RefreshState::Idle);
    session.begin(A, 4).unwrap();
}

#[test]
fn the_holder_ends_an_interruption_with_an_identical_login_by_saying_that_it_is_new() {
    let login = SaveBySite {
        is_new_login: true,
        ..only(&[A])
    };
    let mut session = Session::locked("a=1");
    session.begin(A, 1).unwrap();
    session.lock = None;
    session.save("a=1", &login);
    session.lock = NEXT_LOCK;
    session.put("a=1 b=1");
    assert_eq!(session.begin(A, 1), Err(SharingRefusal::RefreshInterrupted));
    for _ in 0..2 {
        session.save("a=1", &login);
    }
    session.begin(A, 2).unwrap();
}

#[test]
fn a_holder_that_leaves_the_credentials_drops_no_unsaved_answer() {
    let mut session = Session::locked("a=1");
    session.refresh(A, 10);
    assert!(!session.put("a=1 a~dark").drops_answers);
    assert_eq!(session.generations(A), (2, 1));
}

#[test]
fn a_holder_that_saves_the_restored_credentials_ends_no_interruption() {
    let mut session = Session::locked("a=1");
    session.begin(A, 1).unwrap();
    session.lock = NEXT_LOCK;
    for state in ["a=1", "a=1 a~dark"] {
        let saved = session.try_save(state, &only(&[A])).unwrap();
        assert!(saved.warnings.concat().contains("stays interrupted"));
    }
    session.put("a=1 a~light");
    assert_eq!(session.begin(A, 1), Err(SharingRefusal::RefreshInterrupted));
}
