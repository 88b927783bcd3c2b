//! Tests that a write names the storage that it keeps beside new cookies, or removes.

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

#[test]
fn a_new_login_removes_the_storage_of_a_context_that_was_stored_as_a_document() {
    for name in ["localStorage", "sessionStorage", "local_storage"] {
        let context = format!(r#"{{"cookies":[],"{name}":{{"a.test":{{"token":"a"}}}},"own":1}}"#);
        let earlier = stored(&context, Some(Form::Psp)).0;
        for (body, rule, is_removed) in [
            (r#"{"cookies":[]}"#, LoginRule::Replace, true),
            (r#"{"cookies":[]}"#, LoginRule::Merge, false),
            (context.as_str(), LoginRule::Replace, false),
        ] {
            let save = Save::read(&body.to_owned().into()).unwrap();
            let saved = save.apply(&earlier, rule).unwrap();
            let fields = saved.document.sections.unknown_fields();
            assert_eq!(fields == ["`own`"], is_removed, "{fields:?}");
            let is_named = saved.warning.map(|text| text.contains(name));
            assert_eq!(is_named, is_removed.then_some(true), "{body}");
        }
    }
}
