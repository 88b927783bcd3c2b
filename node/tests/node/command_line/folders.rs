//! `pspd session import` and `export`. The client packages' tests add interruptions, costs and 10,000 files.

use serde_json::json;

use super::user::User;
use crate::support::{assert_contains, start};

fn cookies(value: &str) -> String {
    json!([{"name": "sid", "value": value, "domain": "shop.test"}]).to_string()
}

#[tokio::test]
async fn a_folder_is_imported_and_exported_without_replacing_what_others_have_written() {
    let cluster = start().await;
    let user = User::of(&cluster);
    std::fs::create_dir(user.path("in")).unwrap();
    for file in [
        "Shop.json",
        "shop.JSON",
        "a+b@c.test",
        "twice.json",
        "twice.txt",
        "a b.json",
        "taken.json",
    ] {
        user.write(&format!("in/{file}"), cookies(file));
    }
    user.write(
        "in/package.json",
        r#"{"name": "app", "dependencies": {"cookies": "1"}}"#,
    );
    user.write("newer.json", cookies("newer"));
    user.text("session save taken newer.json");
    user.write(
        "expired.json",
        r#"{"timestamps": {"expires": "2020-01-01T00:00:00Z"}}"#,
    );
    user.text("session save Shop expired.json");
    let said = user.ends("session import in --tag ci", 1);
    assert_contains(
        &said,
        &[
            "5 of 8",
            "twice.txt",
            "a b.json",
            "package.json",
            "--replace",
        ],
    );
    user.prints("session load taken", "newer");

    // A second run leaves a login that an agent has renewed, and brings a deleted one back.
    user.text("session save shop newer.json");
    user.text("session rm @Shop");
    user.complains("session import in --tag ci", 1, "5 of 8");
    user.prints("session load shop", "newer");
    user.prints("session load Shop", "Shop.json");

    user.complains("session export shop", 2, "export ./shop");
    user.complains("session load shop in/package.json", 2, "--replace");
    user.complains("session save shop in/package.json", 0, "no login was saved");
    user.text("session load shop in/package.json --replace");
    user.text("session load shop in/package.json");

    user.prints("session export out --tag ci --dry-run", "3 logins");
    user.complains("session export out --tag typo", 6, "no login");
    assert!(!user.path("out").exists());
    user.prints("session export out --tag ci", "3 exported");
    user.prints("session export out", "1 exported, 3 done already");
    user.write("out/shop.json", cookies("edited"));
    user.complains("session export out", 1, "shop.json");
    user.text("session rm @Shop @a+b@c.test");
    user.prints("session import out --replace", "4 imported");
    for (name, value) in [
        ("Shop", "Shop.json"),
        ("shop", "edited"),
        ("a+b@c.test", "a+b@c.test"),
    ] {
        let session = user.json(&format!("session get @{name}"));
        assert_eq!(
            (&session["cookies"][0]["value"], &session["tags"]),
            (&json!(value), &json!(["ci"]))
        );
    }
}
