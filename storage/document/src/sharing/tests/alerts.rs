//! Tests that each episode of bad health fires one alert, and when checks are due.

use super::*;

const DAY: u64 = 86_400;

fn time(elapsed: u64) -> UnixMillis {
    UnixMillis(START.saturating_add(elapsed).saturating_mul(1000))
}

impl Session {
    /// Checks at this time, and returns the fired alerts and the next check. A lock lasts ten minutes from the start.
    fn check_at(&mut self, elapsed: u64) -> (Vec<Health>, Option<UnixMillis>) {
        self.elapsed = elapsed;
        let mut table = self.table.clone();
        let checked = table.check_alerts(self.at(), self.lock.map(|_| time(600)), None);
        self.store_table(&table);
        (
            checked.fired.iter().map(|alert| alert.health).collect(),
            checked.due,
        )
    }
}

#[test]
fn an_ending_login_fires_twice_and_later_saves_need_no_check() {
    let mut session = Session::with("a=1@172800 b=1");
    assert_eq!(session.table.alert_due(), Some(time(DAY)));
    assert_eq!(
        session.check_at(DAY),
        (vec![Health::EndsSoon], Some(time(2 * DAY)))
    );
    session.put("a=2@172800 b=1");
    assert_eq!(session.table.alert_due(), Some(time(2 * DAY)));
    assert_eq!(session.check_at(3 * DAY), (vec![Health::NeedsLogin], None));
    session.put("a=2@172800 b=2");
    assert_eq!(session.table.alert_due(), None);
    assert_eq!(session.check_at(4 * DAY), (vec![], None));
}

#[test]
fn repeated_reports_neither_delay_nor_repeat_an_alert_but_a_recovery_between_two_checks_does() {
    let mut session = Session::with("a=1");
    for (elapsed, fired) in [(0, 0), (4, 0), (5, 1), (20, 0)] {
        session.report(A, false, 1).unwrap();
        assert_eq!(session.check_at(elapsed).0.len(), fired);
    }
    session.report(A, true, 1).unwrap();
    session.report(A, false, 1).unwrap();
    assert_eq!(session.check_at(21), (vec![], Some(time(26))));
    assert_eq!(session.check_at(26), (vec![Health::NeedsLogin], None));
}

#[test]
fn a_lock_holds_an_alert_back_for_two_minutes_at_most() {
    let mut session = Session::locked("a=1");
    session.begin(A, 1).unwrap();
    assert_eq!(session.check_at(0), (vec![], Some(time(600))));
    session.lock = NEXT_LOCK;
    assert_eq!(session.check_at(10), (vec![], Some(time(130))));
    assert_eq!(session.check_at(130).0, [Health::NeedsLogin]);
    let alert = session.table.get(A).unwrap().details().alert;
    assert_eq!(primitives::codec::encode(&alert).as_ref(), [6, 1, 2, 2]);
}
