//! Tests that a write names the files and passkeys that it keeps beside new cookies, or removes.

use document::forms::Form;
use document::{LoginRule, Save};

use crate::forms::stored;

#[test]
fn a_write_warns_of_the_earlier_logins_files_and_passkeys() {
    let origin = r#""origin":"https://a.test","localStorage":[]"#;
    let body = format!(
        r#"{{"cookies":[{{"name":"sid","value":"b","domain":"a.test"}}],"origins":[{{{origin}}}]}}"#
    );
    for (of_origin, of_state, has_warning) in [
        (r#","opfs":[{"path":"token"}]"#, "", true),
        ("", r#","credentials":[{"id":"a"}]"#, true),
        (r#","opfs":[]"#, r#","credentials":[]"#, false),
    ] {
        let state = format!(r#"{{"cookies":[],"origins":[{{{origin}{of_origin}}}]{of_state}}}"#);
        let earlier = stored(&state, Some(Form::Playwright)).0;
        for rule in [LoginRule::Merge, LoginRule::Replace] {
            let save = Save::read(&body.clone().into()).unwrap();
            let warning = save.apply(&earlier, rule).unwrap().warning;
            let is_named = warning.map(|text| text.contains("passkeys"));
            assert_eq!(is_named, has_warning.then_some(true), "{state}");
        }
    }
}
