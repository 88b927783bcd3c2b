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
fn a_new_login_ends_only_the_failures_of_the_hosts_that_it_is_for() {
    let new_login = SaveBySite {
        is_new_login: true,
        ..only(&[A])
    };
    for (before, after, is_renewed) in [
        ("www.a=1 staging.a=1", "www.a=1 staging.a=2", false),
        ("www.a=1 staging.a=1", "www.a=2 staging.a=1", true),
        ("www.a=1 staging.a=1", "www.a=1", false),
        ("www.a=1 .a~one", "www.a=1 .a~two new.a=1", false),
        ("www.a~one staging.a~one", "www.a~one staging.a~two", false),
        ("www.a~one staging.a~one", "www.a~two staging.a~one", true),
        ("staging.a=1 b=1", "staging.a=2 b=2", false),
        (".a=1", ".a=1 staging.a=1", false),
        (".a=1 www.a=1", ".a=2 www.a=2", true),
        ("a=1", "a=2", true),
        ("api.a=1 staging.a=1", "api.a=2 staging.a=1", true),
        ("www.a=1 b=1", "b=1", true),
    ] {
        for by_site in [None, Some(&new_login)] {
            let mut session = Session::with(before);
            session.see(true, checked(STAGING));
            session.see(false, checked(LIVE));
            session.write(body(after), by_site).unwrap();
            let is_broken = session.status(A).health == Health::NeedsLogin;
            assert_eq!(is_broken, !is_renewed, "{before} to {after}");
            assert_eq!(session.failing().is_empty(), is_renewed, "{after}");
        }
    }
}

#[test]
fn only_a_cookie_for_the_whole_domain_renews_its_subdomains() {
    let mut session = Session::with("a=1 staging.a=1");
    session.see(false, checked(STAGING));
    session.see(false, checked(LIVE));
    session.put("a=2 staging.a=1");
    assert_eq!(session.failing(), [STAGING]);
    assert_eq!(session.see(true, checked(LIVE)), Health::NeedsLogin);

    session.see(false, checked(LIVE));
    session.put(".a=3");
    assert_eq!(session.failing(), [STAGING, LIVE]);
    assert_eq!(session.status(A).health, Health::Unknown);
    assert_eq!(session.see(true, checked(STAGING)), Health::Unknown);
    assert_eq!(session.see(true, checked(LIVE)), Health::Ok);
    assert!(session.failing().is_empty());
}

#[test]
fn a_new_login_that_may_be_for_either_host_leaves_a_doubt_until_each_has_worked() {
    for (before, after) in [(".a=1", ".a=2"), ("api.a=1 test.a=1", "api.a=1 test.a=2")] {
        let mut session = Session::with(before);
        session.see(true, checked(LIVE));
        session.see(false, checked(LIVE));
        session.see(false, checked(STAGING));
        session.put(after);
        assert_eq!(session.see(true, checked(STAGING)), Health::Unknown);
        assert_eq!(session.failing(), [LIVE]);
        session.see(false, checked(STAGING));
        session.see(true, inferred(LIVE));
        assert_eq!(session.failing(), [STAGING]);

        let mut alone = Session::with(before);
        alone.see(true, checked(LIVE));
        alone.see(false, checked(LIVE));
        alone.put(after);
        assert!(alone.failing().is_empty());
    }
}

#[test]
fn shared_credentials_leave_a_doubt_whenever_the_other_host_becomes_known() {
    let new_login = SaveBySite {
        is_new_login: true,
        ..only(&[A])
    };
    for (before, after) in [
        (".a=1", ".a=2"),
        (".a=1 www.a=1", ".a=2 www.a=1"),
        ("api.a=1", "api.a=1 test.a=1"),
        ("api.a=1 www.a~dark", "api.a=2 www.a~dark"),
    ] {
        for (known, by_site) in [
            (LIVE, None),
            (STAGING, None),
            (LIVE, Some(&new_login)),
            (STAGING, Some(&new_login)),
        ] {
            let mut session = Session::with(before);
            session.see(true, checked(known));
            session.see(false, checked(LIVE));
            session.write(body(after), by_site).unwrap();
            assert_ne!(session.status(A).health, Health::NeedsLogin, "{after}");
            assert_eq!(session.failing().is_empty(), known == LIVE, "{after}");
            assert_eq!(session.see(true, checked(STAGING)), Health::Unknown);
            assert_eq!(session.failing(), [LIVE], "{after}");
            assert_eq!(session.see(true, inferred(LIVE)), Health::Ok);
        }
    }
}

#[test]
fn a_new_host_of_another_site_casts_a_doubt_only_within_its_group() {
    for is_grouped in [false, true] {
        let mut session = Session::with("api.a=1 b=1");
        if is_grouped {
            session.group(A, &[B]).unwrap();
        }
        session.see(false, checked(LIVE));
        session.put("api.a=2 b=1");
        assert!(session.failing().is_empty());
        let report = SiteChange::Report {
            is_ok: true,
            evidence: Added(Some(Box::new(checked("staging.b.example")))),
            version: None,
        };
        session.change(B, &report).unwrap();
        assert_eq!(session.failing() == [LIVE], is_grouped);
    }
}

#[test]
fn a_further_host_casts_no_doubt_on_a_confirmed_renewal() {
    let confirmations: [fn(&mut Session); 4] = [
        |session| assert_eq!(session.see(true, checked(LIVE)), Health::Ok),
        |session| assert_eq!(session.see(true, checked("a.example")), Health::Ok),
        |session| assert_eq!(session.see(true, checked("")), Health::Ok),
        |session| {
            session.see(false, checked(LIVE));
            session.put(".a=2 www.a=1");
        },
    ];
    for confirm in confirmations {
        let mut session = Session::with(".a=1");
        session.see(false, checked(LIVE));
        session.put(".a=2");
        confirm(&mut session);
        assert_eq!(session.see(true, checked(STAGING)), Health::Ok);
    }
}

#[test]
fn a_token_in_storage_renews_its_own_host() {
    let state = |live: &str, staging: &str| {
        let origins = [(LIVE, live), (STAGING, staging)].map(|(host, token)| {
            let token = token.repeat(16);
            format!(r#"{{"origin":"https://{host}:8443","localStorage":{{"token":"{token}"}}}}"#)
        });
        format!(r#"{{"cookies":[],"origins":[{}]}}"#, origins.join(","))
    };
    let mut session = Session::with("");
    session.write(state("a1", "b1"), None).unwrap();
    session.see(false, checked(LIVE));
    session.write(state("a1", "b2"), None).unwrap();
    assert_eq!(session.failing(), [LIVE]);
    session.write(state("a2", "b2"), None).unwrap();
    assert!(session.failing().is_empty());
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
        ..Check::default()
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
