//! A state with a spent token is no new login, even if another credential has changed beside it.

use super::*;

/// Makes a body from a refresh token and the value of another credential.
type Login = fn(u8, u8) -> String;

fn cookies(names: [&str; 2], values: [u8; 2]) -> String {
    let cookie = |(name, value)| {
        format!(
            r#"{{"name":"{name}","value":"v{value}","domain":"{A}","path":"/","httpOnly":true}}"#
        )
    };
    let cookies: Vec<_> = names.into_iter().zip(values).map(cookie).collect();
    format!(r#"{{"cookies":[{}]}}"#, cookies.join(","))
}

fn storage(entries: &[(&str, String)]) -> String {
    let entry =
        |(name, value): &(&str, String)| format!(r#"{{"name":"{name}","value":{value:?}}}"#);
    let entries: Vec<_> = entries.iter().map(entry).collect();
    format!(
        r#"{{"origins":[{{"origin":"https://{A}","localStorage":[{}]}}]}}"#,
        entries.join(",")
    )
}

const LOGINS: [Login; 4] = [
    |token, other| cookies(["refresh", "visit"], [token, other]),
    |token, other| cookies(["sid", "__cf_bm"], [token, other]),
    |token, other| {
        storage(&[
            ("refreshToken", format!("r{token}")),
            ("token", format!("a{other}")),
        ])
    },
    |token, other| {
        storage(&[(
            "auth",
            format!(r#"{{"refresh_token":"r{token}","token":"a{other}"}}"#),
        )])
    },
];

/// A session whose holder has begun to refresh the token 1.
fn refreshing(login: Login) -> Session {
    let mut session = Session::locked("");
    session.write(login(1, 1), None).unwrap();
    session.begin(A, 1).unwrap();
    session
}

#[test]
fn another_credential_beside_the_stored_token_ends_no_interruption() {
    for login in LOGINS {
        for lock in [None, NEXT_LOCK] {
            let mut session = Session {
                lock,
                ..refreshing(login)
            };
            session.write(login(1, 2), Some(&base(2))).unwrap();
            let saved = session.write(login(1, 3), None).unwrap();
            assert_eq!(session.status(A).reason, HealthReason::Interrupted);
            assert!(saved.warnings.concat().contains("stays interrupted"));
            assert!(
                session
                    .write(login(2, 3), None)
                    .unwrap()
                    .warnings
                    .is_empty()
            );
            assert_eq!(session.status(A).refresh_state, RefreshState::Idle);
        }
    }
}

#[test]
fn another_credential_beside_the_stored_token_drops_no_unsaved_answer() {
    for login in LOGINS {
        let mut session = refreshing(login);
        session.change(A, &answer(1)).unwrap();
        session.lock = None;
        assert!(!session.write(login(1, 2), None).unwrap().drops_answers);
        assert_eq!(session.generations(A), (2, 1));
    }
}

#[test]
fn another_credential_beside_a_spent_token_does_not_bring_it_back() {
    for login in LOGINS {
        let mut session = refreshing(login);
        session.write(login(2, 1), None).unwrap();
        session.lock = None;
        assert_eq!(session.write(login(1, 2), None).unwrap().kept, [A]);
    }
}

#[test]
fn a_refresh_token_that_the_site_does_not_rotate_is_not_spent() {
    for login in LOGINS {
        let mut session = refreshing(login);
        session.write(login(1, 2), None).unwrap();
        session.lock = None;
        assert!(session.write(login(1, 3), None).unwrap().kept.is_empty());
        assert_eq!(session.status(A).refresh_state, RefreshState::Idle);
    }
}
