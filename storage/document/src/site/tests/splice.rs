//! Tests that a splice takes each site whole from one side, and loses nothing else.

use super::{checked_digests, document};
use crate::field::Field;
use crate::playwright::{create_playwright, to_playwright};
use crate::site::splice;
use crate::{LoginRule, PreparedDocument, Save};

/// A storage state with all kinds of entries and notes for each site. All values of a site are its mark.
fn state(sites: &[(&str, &str)]) -> PreparedDocument {
    let list = |entries: &str| {
        let of_site = |(site, mark): &(&str, &str)| entries.replace('@', site).replace('#', mark);
        sites.iter().map(of_site).collect::<Vec<_>>().join(",")
    };
    let cookies = list(
        r#"{"name":"n","value":"v#","domain":".@","own":"first #"},{"name":"n","value":"w#","domain":".@","own":"second #"},
        {"name":"p","value":"v#","domain":"a.test","partitionKey":"https://@","own":"v#"}"#,
    );
    let origins = list(
        r#"{"origin":"https://w.@","localStorage":[{"name":"k","value":"v#"}],"opfs":[{"path":"v#"}]},
        {"origin":"https://w.@","indexedDB":[{"name":"d","stores":[{"name":"s","records":[{"value":"v#"}]}]}]}"#,
    );
    let passkeys = list(r#"{"rpId":"@","id":"v#"}"#);
    let body =
        format!(r#"{{"cookies":[{cookies}],"origins":[{origins}],"credentials":[{passkeys}]}}"#);
    create_playwright(&body.into()).unwrap()
}

fn text(document: &PreparedDocument, field: Field) -> &str {
    std::str::from_utf8(document.sections.text(field).unwrap()).unwrap()
}

#[test]
fn each_site_comes_whole_from_one_side_for_every_choice_of_sites() {
    let subsets: [&[&str]; 4] = [&[], &["a.test"], &["b.test"], &["a.test", "b.test"]];
    let exported =
        |document: &PreparedDocument| String::from_utf8(to_playwright(&document.sections).unwrap());
    for stored in subsets {
        for saved in subsets {
            for taken in subsets {
                let mut old: Vec<_> = stored.iter().map(|site| (*site, "old")).collect();
                let new: Vec<_> = saved.iter().map(|site| (*site, "new")).collect();
                let takes = |site: &str| taken.contains(&site);
                let spliced = splice(&state(&old).sections, state(&new), &takes).unwrap();
                old.retain(|(site, _)| !takes(site));
                old.extend(new.into_iter().filter(|(site, _)| takes(site)));
                let expected = state(&old);
                assert_eq!(exported(&spliced), exported(&expected));
                assert_eq!(checked_digests(&spliced), checked_digests(&expected));
                assert_eq!(spliced.summary, expected.summary);
                let mut recomputed = spliced.sections.clone();
                recomputed.recompute().unwrap();
                assert_eq!(spliced.sections, recomputed);
            }
        }
    }
}

#[test]
fn a_cookie_whose_url_is_in_its_note_moves_with_its_site() {
    let by_url = |of_a: u8, of_b: u8| {
        let body = format!(
            r#"{{"cookies":[{{"name":"n","value":"{of_a}","url":"https://a.test/"}},
            {{"name":"n","value":"{of_b}","url":"https://b.test/"}}],"origins":[]}}"#
        );
        create_playwright(&body.into()).unwrap()
    };
    let spliced = splice(&by_url(1, 1).sections, by_url(2, 2), &|site| {
        site == "a.test"
    })
    .unwrap();
    let loaded = create_playwright(&to_playwright(&spliced.sections).unwrap().into()).unwrap();
    assert_eq!(checked_digests(&loaded).len(), 2);
    assert_eq!(checked_digests(&loaded), checked_digests(&by_url(2, 1)));
}

#[test]
fn stored_entries_without_a_site_stay_and_never_multiply() {
    let mut current =
        document(r#"{"cookies":[{"name":"a","value":"1"}],"origins":[{"origin":"file://"}]}"#);
    let saved = document(r#"{"cookies":[{"name":"a","value":"2"},{"name":"b"}],"origins":[]}"#);
    for _ in 0..2 {
        current = splice(&current.sections, saved.clone(), &|_site| true).unwrap();
        assert_eq!(
            text(&current, Field::Cookies),
            r#"[{"name":"a","value":"1"},{"name":"b"}]"#
        );
        assert_eq!(text(&current, Field::Origins), r#"[{"origin":"file://"}]"#);
    }
}

#[test]
fn unknown_fields_and_the_other_fields_of_the_save_stay() {
    let stored = document(
        r#"{"cookies":[{"domain":"a.test","x":1.0}],"playwright":{"old":1,"both":1,"cookies":[7],"extra":{"old":1}},
        "own":1,"sessionStorage":{"https://a.test":{"k":"v"},"https://b.test":{"k":"v"}}}"#,
    );
    let body =
        r#"{"name":"new","cookies":[],"playwright":{"both":2,"origins":5,"extra":{"new":null}}}"#;
    let saved = Save::read(&body.into())
        .unwrap()
        .apply(&stored.sections, LoginRule::Replace);
    let spliced = splice(&stored.sections, saved.unwrap().document, &|site| {
        site == "b.test"
    })
    .unwrap();
    assert_eq!(spliced.summary.name, "new");
    assert_eq!(
        text(&spliced, Field::Cookies),
        text(&stored, Field::Cookies)
    );
    assert_eq!(
        text(&spliced, Field::Playwright),
        r#"{"both":2,"origins":5,"old":1,"cookies":[7],"extra":{"new":null,"old":1}}"#
    );
    assert_eq!(
        spliced.sections.rest,
        r#"{"own":1,"sessionStorage":{"https://a.test":{"k":"v"}}}"#
    );
}

#[test]
fn a_splice_of_a_document_with_itself_changes_no_byte() {
    let both = state(&[("a.test", "1"), ("b.test", "2")]);
    assert_eq!(
        splice(&both.sections, both.clone(), &|site| site == "a.test"),
        Ok(both)
    );
}

#[test]
fn an_encrypted_login_is_refused_on_either_side() {
    let encrypted = document(r#"{"cookies":"AAAA","encryption":{"encryptedFields":["cookies"]}}"#);
    assert!(splice(&encrypted.sections, state(&[]), &|_site| true).is_err());
    assert!(splice(&state(&[]).sections, encrypted, &|_site| true).is_err());
}
