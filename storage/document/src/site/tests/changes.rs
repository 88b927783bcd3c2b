//! Tests of the comparison of two logins.

use super::{document, imported};
use crate::PreparedDocument;
use crate::site::changes::MAX_CHANGES;
use crate::site::{Changes, EntryChange, changes};

fn compare(old: Option<&PreparedDocument>, new: &PreparedDocument) -> Changes {
    changes(old.map(|old| &old.sections), &new.sections)
        .unwrap()
        .unwrap()
}

fn lines(changes: &Changes) -> Vec<String> {
    let line = |entry: &EntryChange| {
        format!(
            "{} {:?} {:?} {} {}",
            entry.site, entry.difference, entry.kind, entry.location, entry.name
        )
    };
    changes.entries.iter().map(line).collect()
}

#[test]
fn changes_name_each_kind_of_entry_by_site() {
    let login = r#"{"cookies":[{"name":"sid","value":"VALUE","domain":".www.a.test"},
            {"name":"sid","value":"same","domain":".www.a.test","path":"/cart"}],
        "origins":[{"origin":"https://b.test","localStorage":{"VALUE":"1","same":"1"},"sessionStorage":{"same":"VALUE"}}],
        "indexedDB":[{"origin":"https://b.test","name":"db","objectStores":[{"name":"s","records":[{"key":"VALUE","value":1}]}]}],
        "playwright":{"extra":{"credentials":[{"rpId":"c.test","privateKey":"VALUE"}]},
            "origins":[{"origin":"https://c.test","extra":{"opfs":[{"path":"f","base64":"VALUE"}]}}]}}"#;
    let [old, new] = ["old", "new"].map(|value| document(&login.replace("VALUE", value)));
    assert_eq!(
        lines(&compare(Some(&old), &new)),
        [
            "a.test Changed Cookie www.a.test/ sid",
            "b.test Added LocalStorage https://b.test new",
            "b.test Removed LocalStorage https://b.test old",
            "b.test Changed SessionStorage https://b.test same",
            "b.test Changed Database https://b.test db",
            "c.test Changed File https://c.test f",
            "c.test Changed Passkey c.test ",
        ]
    );
    assert_eq!(compare(None, &new).entries.len(), 8);
}

#[test]
fn the_same_login_in_another_form_has_no_changes() {
    let old = document(
        r#"{"cookies":[{"name":"a","value":"1","domain":".A.test"},{"name":"b","value":"2","domain":"a.test"}],
        "origins":[{"origin":"https://a.test:443/","localStorage":{"k":"\u0076"}}]}"#,
    );
    let new = imported(
        r#"{"cookies":[{"name":"b","value":"2","domain":"a.test","path":"/","expires":4000000000},
            {"name":"a","value":"1","url":"https://a.test/"}],
        "origins":[{"origin":"https://a.test","localStorage":[{"name":"k","value":"v"}]}]}"#,
    );
    assert_eq!(lines(&compare(Some(&old), &new)), [""; 0]);
}

#[test]
fn many_changes_are_truncated_and_hide_no_removed_cookie() {
    let name = "\u{20ac}".repeat(100);
    let old = document(&format!(
        r#"{{"cookies":[{{"name":"{name}","value":"1","domain":"z.test"}}]}}"#
    ));
    let keys: Vec<String> = (0..MAX_CHANGES)
        .map(|key| format!(r#""k{key}":"""#))
        .collect();
    let keys = keys.join(",");
    let new = document(&format!(
        r#"{{"origins":[{{"origin":"https://a.test","localStorage":{{{keys}}}}}]}}"#
    ));
    assert!(!compare(None, &new).is_truncated);
    let found = compare(Some(&old), &new);
    assert_eq!(
        (found.entries.len(), found.is_truncated),
        (MAX_CHANGES, true)
    );
    let cookie = format!("z.test Removed Cookie z.test/ {}...", "\u{20ac}".repeat(85));
    assert_eq!(lines(&found).pop(), Some(cookie));
}
