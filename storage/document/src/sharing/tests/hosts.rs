//! Reports with evidence: hosts of one site, inferences and doubts.

use super::*;

const LIVE: &str = "www.a.example";
const STAGING: &str = "staging.a.example";

fn checked(host: &str) -> Evidence {
    Evidence {
        host: host.to_owned(),
        cause: "check".to_owned(),
        ..Evidence::default()
    }
}

fn inferred(host: &str) -> Evidence {
    Evidence {
        cause: "password_form".to_owned(),
        is_inferred: true,
        ..checked(host)
    }
}

impl Session {
    fn see(&mut self, is_ok: bool, evidence: Evidence) -> Health {
        self.elapsed = self.elapsed.saturating_add(1);
        let evidence = Added(Some(Box::new(evidence)));
        self.change(
            A,
            &SiteChange::Report {
                is_ok,
                evidence,
                version: None,
            },
        )
        .unwrap();
        self.status(A).health
    }

    fn failing(&self) -> Vec<String> {
        let hosts = self.status(A).hosts.into_iter();
        hosts
            .filter(|host| host.is_failing)
            .map(|host| host.name)
            .collect()
    }
}

#[test]
fn a_working_host_does_not_end_the_failure_of_another() {
    let mut session = Session::with("a=1");
    assert_eq!(session.see(false, checked(STAGING)), Health::NeedsLogin);
    assert_eq!(session.see(true, checked(LIVE)), Health::NeedsLogin);
    assert_eq!(session.failing(), [STAGING]);
    assert_eq!(session.see(true, checked(STAGING)), Health::Ok);

    session.see(false, checked(STAGING));
    session.report(A, true, 1).unwrap();
    assert_eq!(session.status(A).health, Health::Ok);
}

#[test]
fn an_inference_corrects_an_inference_but_neither_a_check_nor_a_logout() {
    let mut session = Session::with("a=1 a~dark");
    assert_eq!(session.see(false, inferred(LIVE)), Health::NeedsLogin);
    assert_eq!(session.see(true, inferred(LIVE)), Health::Ok);

    session.see(false, inferred(LIVE));
    session.see(false, checked(LIVE));
    assert_eq!(session.see(true, inferred(LIVE)), Health::NeedsLogin);
    let first = session.status(A).hosts.remove(0).failed.unwrap();
    assert_eq!(first.evidence.cause, "password_form");

    session.see(true, checked(LIVE));
    session.put("a~dark");
    session.see(false, inferred(LIVE));
    assert_eq!(session.see(true, inferred(LIVE)), Health::NeedsLogin);
}

#[test]
fn a_doubt_ends_ok_until_a_new_login_and_keeps_when_it_last_worked() {
    let mut session = Session::with("a=1@900000");
    session.see(true, inferred(LIVE));
    let worked = session.at().now;
    let doubt = || Evidence {
        is_doubt: true,
        ..inferred(LIVE)
    };
    assert_eq!(session.see(false, doubt()), Health::Unknown);
    session.see(false, inferred(LIVE));
    assert_eq!(session.see(false, doubt()), Health::NeedsLogin);

    session.put("a=2@900000");
    let mut status = session.status(A);
    assert_eq!(
        (status.health, status.reason),
        (Health::Ok, HealthReason::End)
    );
    assert!(session.failing().is_empty());
    assert_eq!(status.hosts.remove(0).worked.unwrap().time, worked);
}

#[test]
fn a_withdrawn_report_takes_an_emptied_site_off_the_list() {
    let mut session = Session::with("a=1 b=1");
    session.put("b=1");
    session.see(false, checked(LIVE));
    assert!(session.table.sites().eq([A, B]));
    session.see(
        false,
        Evidence {
            is_doubt: true,
            ..Evidence::default()
        },
    );
    assert!(session.table.sites().eq([B]));
}

#[test]
fn many_hosts_push_out_neither_a_failure_nor_a_selector() {
    let mut session = Session::with("a=1");
    let check = Check {
        url: format!("https://{LIVE}/"),
        until: "#out".to_owned(),
    };
    let added = Added(AddedSettings {
        check: Some((LIVE.to_owned(), check.clone())),
        ..AddedSettings::default()
    });
    session
        .change(
            A,
            &SiteChange::Configure {
                added,
                refresh: None,
                group: None,
            },
        )
        .unwrap();
    session.see(false, checked(STAGING));
    for number in 0..100 {
        session.see(true, inferred(&format!("{number}.a.example")));
    }
    let mut hosts = session.status(A).hosts;
    assert_eq!(hosts.len(), 32);
    assert_eq!(hosts.pop().unwrap().name, "99.a.example");
    assert_eq!(hosts.remove(0).check, Some(check));
    assert_eq!(session.failing(), [STAGING]);
}
