//! I-10, no expired read: no session is served after its expiry, none expires early, and "expired" stays so until a
//! renewal.
//!
//! Source: S-4 (`model`), `service::reads` (a 410 is final unless the session is renewed). Times are those of a correct
//! clock. While most clocks are right, the time of a group differs from them by at most `slack`.

use std::time::Duration;

use model::time::UnixMillis;

/// What an answer says about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionReply {
    /// The session exists, and has this expiry.
    Served(UnixMillis),
    /// The session expired at this time.
    Expired(UnixMillis),
}

/// The answer to a linearizable operation on one session.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// When the request was sent.
    pub began: UnixMillis,
    /// When the answer arrived.
    pub ended: UnixMillis,
    /// What the answer says.
    pub reply: SessionReply,
}

/// Checks the answers about one session, in the order of their arrival.
///
/// # Errors
/// The violated rule, and the positions of the answers that violate it.
pub fn check(answers: &[Answer], slack: Duration) -> Result<(), (&'static str, Vec<usize>)> {
    let mut expired: Option<(UnixMillis, usize)> = None;
    for (place, answer) in answers.iter().enumerate() {
        match answer.reply {
            SessionReply::Served(expires) => {
                if answer.began > expires.plus(slack) {
                    return Err(("I-10: a session was served after its expiry", vec![place]));
                }
                if let Some((since, by)) = expired
                    && expires <= since
                    && answers[by].ended < answer.began
                {
                    return Err((
                        "I-10: a session was served although an earlier answer said that it had expired",
                        vec![by, place],
                    ));
                }
            }
            SessionReply::Expired(at) => {
                if answer.ended.plus(slack) < at {
                    return Err(("I-10: a session expired too early", vec![place]));
                }
                if expired.is_none_or(|(since, _)| since < at) {
                    expired = Some((at, place));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::SessionReply::{Expired, Served};
    use super::*;

    fn checked(answers: &[(u64, SessionReply)]) -> Result<(), (&'static str, Vec<usize>)> {
        let answers: Vec<Answer> = answers
            .iter()
            .map(|(at, told)| Answer {
                began: UnixMillis(*at),
                ended: UnixMillis(*at + 10),
                reply: *told,
            })
            .collect();
        check(&answers, Duration::from_millis(100))
    }

    #[test]
    fn a_late_read_and_an_early_expiry_are_found() {
        let at = UnixMillis(1000);
        assert_eq!(checked(&[(1090, Served(at)), (1095, Expired(at))]), Ok(()));
        assert!(checked(&[(1101, Served(at))]).is_err());
        assert!(checked(&[(880, Expired(at))]).is_err());
        assert_eq!(checked(&[(950, Expired(at))]), Ok(()));
    }

    #[test]
    fn an_expired_session_is_served_only_after_a_renewal() {
        let (at, later) = (UnixMillis(1000), UnixMillis(2000));
        let died = (1000, Expired(at));
        assert_eq!(checked(&[died, (1050, Served(later))]), Ok(()));
        let found = checked(&[died, (1050, Served(at))]);
        assert_eq!(found.map_err(|(_, places)| places), Err(vec![0, 1]));
        // The second request was sent before the first answer arrived.
        assert_eq!(checked(&[died, (1005, Served(at))]), Ok(()));
    }
}
