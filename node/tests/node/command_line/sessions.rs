//! `pspd session` and `pspd cluster status` against a cluster.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use kit::until;
use model::id::SessionId;
use serde_json::{Value, json};

use super::user::User;
use crate::support::{assert_members, start, start_regions};

const COOKIES_TXT: &str =
    "# Netscape HTTP Cookie File\r\nshop.example\tFALSE\t/\tTRUE\t4102444800\tsid\tsecret\r\n";

fn names(user: &User, options: &str) -> Vec<Value> {
    let listed = user.json(&format!("session ls -o json{options}"));
    let sessions = listed["sessions"].as_array().unwrap();
    sessions.iter().map(|it| it["pspName"].clone()).collect()
}

#[tokio::test]
async fn a_login_is_saved_under_a_name_and_loaded_in_every_form() {
    let cluster = start().await;
    let user = User::of(&cluster);
    let utf16 = format!("\u{feff}{COOKIES_TXT}");
    user.write(
        "cookies.txt",
        utf16
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    );
    let id = user.text("session save shop cookies.txt --name Shop --tag a --tag b");
    let again = user.json("session save @shop cookies.txt --tag a --format NETSCAPE -o json");
    assert_members(&again, &json!({"id": id, "status": "updated"}));
    let stored = user.json("session get @shop");
    assert_members(&stored, &json!({"name": "Shop", "tags": ["a", "b"]}));
    for format in [
        "psp",
        "playwright",
        "puppeteer",
        "selenium",
        "cdp",
        "netscape",
    ] {
        user.text(&format!("session load shop out --format {format}"));
        user.text(&format!("session save from-{format} out"));
        let line = format!(
            "session load from-{format} --format cookie-header --url https://shop.example/"
        );
        assert_eq!(user.text(&line), "sid=secret", "{format}");
    }
    user.write("header", "Cookie: sid=secret; cart=3\n");
    user.complains("session save header header", 7, "--url");
    user.text("session save header header --url https://shop.example/cart?a&format=psp");
    let line = "session load header --format cookie-header --url https://shop.example/";
    assert_eq!(user.text(line), "sid=secret; cart=3");
    let mode = user.path("out").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let table = user.text("session get @shop -o table");
    assert!(
        table.contains("2100-01-01") && !table.contains("secret"),
        "{table}"
    );

    user.ends("session save shop cookies.txt --if-absent", 7);
    user.ends("session save shop cookies.txt --if-match 1.1", 7);
    let version = again["version"].as_str().unwrap();
    user.text(&format!(
        "session save shop cookies.txt --if-match {version}"
    ));
    // A failed load leaves the file as it was.
    user.write("out", "before");
    user.ends("session load Shop out", 6);
    assert_eq!(std::fs::read(user.path("out")).unwrap(), b"before");
    user.write("odd.json", r#"{"name": "odd", "cokies": []}"#);
    user.complains("session put odd.json", 0, "warning");

    user.write(
        "homeless.json",
        r#"{"cookies": [{"name": "a", "value": "1"}, {"name": "b", "value": "2", "domain": "b.test"}]}"#,
    );
    user.text("session save homeless homeless.json");
    user.complains("session load homeless out --format cdp", 0, "warning");
    let save = |tag| {
        user.command(&format!("session save team cookies.txt --tag t{tag}"))
            .spawn()
            .unwrap()
    };
    for mut child in [0, 1, 2, 3, 4, 5].map(save) {
        assert!(child.wait().unwrap().success());
    }
    assert_eq!(
        user.json("session get @team")["tags"]
            .as_array()
            .unwrap()
            .len(),
        6
    );

    user.complains("session load shop out.TXT", 0, "--format netscape");
    let said = user.ends("session load shop out.txt --format netscape", 0);
    assert!(!said.contains("JSON"), "{said}");

    user.complains("session rm shop", 6, "@shop");
    assert_eq!(user.text("session rm @shop"), id);
    let said = user.ends(&format!("session undelete {id}"), 0);
    assert!(!said.contains("warning"), "{said}");
    user.complains("session restore @shop", 0, "nothing was restored");
    assert_eq!(
        user.json("session erase @shop --wait")["status"],
        "complete"
    );
}

#[tokio::test]
async fn a_missing_name_is_shown_with_similar_ones() {
    let cluster = start().await;
    let user = User::of(&cluster);
    user.write("cookies.txt", COOKIES_TXT);
    for name in ["shop", "bank", "Ada+ci@example.com"] {
        user.text(&format!("session save {name} cookies.txt"));
    }
    let said = user.ends("session load shpo", 6);
    assert!(said.contains("@shpo") && said.contains("@shop"), "{said}");
    assert!(
        !said.contains("bank") && !said.contains("node's log"),
        "{said}"
    );
    user.complains("session activity ada", 6, "@Ada+ci@example.com");
    user.complains("session rm @SHOP", 6, "@shop");
}

#[tokio::test]
async fn a_deleted_session_gets_its_name_back_by_the_steps_of_the_refusal() {
    let cluster = start().await;
    let user = User::of(&cluster);
    user.write("cookies.txt", COOKIES_TXT);
    let id = user.text("session save shop cookies.txt");
    user.complains("session undelete @shop", 0, "audit log");

    // A save takes the name of the deleted session, and the refusal has the way back.
    user.text("session rm @shop");
    user.complains("session history shop", 6, "pspd session undelete @shop");
    assert_ne!(user.text("session save shop cookies.txt"), id);
    user.ends("session undelete @shop", 7);
    // So it is in a later epoch of the new session.
    user.text("session rm @shop");
    user.text("session undelete @shop");
    let said = user.ends("session undelete @shop", 7);
    assert!(said.contains("earlier undeletion"), "{said}");
    for step in said.split('`').filter_map(|it| it.strip_prefix("pspd ")) {
        user.text(step);
    }
    assert_eq!(user.json("session status shop -o json")["id"], id, "{said}");
}

#[tokio::test]
async fn a_save_replaces_the_login_if_the_file_has_one() {
    let cluster = start().await;
    let user = User::of(&cluster);
    let state = |value: &str, origin: Value| {
        let cookie = json!({"name": "sid", "value": value, "domain": "shop.test", "path": "/"});
        json!({"cookies": [cookie], "origins": [origin]}).to_string()
    };
    let store =
        json!({"name": "s", "records": [{"key": "token", "value": "first-token"}], "indexes": []});
    let database = json!({"name": "auth", "version": 1, "stores": [store]});
    let mut origin = json!({"origin": "https://shop.test", "localStorage": []});
    user.write("second.json", state("second-cookie", origin.clone()));
    origin["indexedDB"] = json!([database]);
    user.write("first.json", state("first-cookie", origin));
    user.write("title.json", r#"{"name": "Shop"}"#);
    user.text("session save shop first.json");
    user.text("session save shop title.json");
    user.prints("session load shop", "first-token");
    user.text("session save shop second.json");
    let loaded = user.text("session load shop");
    assert!(
        loaded.contains("second-cookie") && !loaded.contains("first"),
        "{loaded}"
    );
    assert_eq!(user.json("session get @shop")["name"], "Shop");

    let first = user.json("session get @shop")["id"].clone();
    user.text("session rm @shop");
    let expired = r#"{"timestamps": {"expires": "2020-01-01T00:00:00Z"}}"#;
    user.write("expired.json", expired);
    user.text("session save shop expired.json");
    user.complains("session ls", 0, "@shop has expired");
    let undelete = format!("session undelete {}", first.as_str().unwrap());
    user.complains(&undelete, 0, "without its name");
}

#[tokio::test]
async fn a_logged_out_file_replaces_a_login_only_if_asked_to() {
    let cluster = start().await;
    let user = User::of(&cluster);
    user.write(
        "login",
        r#"[{"name": "sid", "value": "works", "domain": "shop.test"}]"#,
    );
    user.text("session save shop login");
    user.write("title", r#"{"name": "Nobody"}"#);
    user.text("session save empty title");
    for logged_out in [
        &user.text("session get @empty"),
        "[]",
        "# Netscape HTTP Cookie File\r\n",
        r#"{"cookies": [], "localStorage": {"https://shop.test": {}}}"#,
        "\u{feff}{\"cookies\": [], \"origins\": []}",
    ] {
        user.write("out", logged_out);
        user.complains("session save shop out", 7, "--replace");
        user.prints("session load shop", "works");
    }
    user.text("session save empty out");
    user.text("session save shop out --replace");
    assert_eq!(user.json("session load shop")["cookies"], json!([]));
}

#[tokio::test]
async fn a_list_has_the_newest_session_first_and_shows_names() {
    let cluster = start().await;
    let user = User::of(&cluster);
    user.write("state.json", r#"{"cookies": []}"#);
    let id = user.text("session put state.json");
    user.text(&format!("session name {id} first"));
    user.ends(&format!("session name {id} other"), 7);
    for name in ["b", "c", "d"] {
        user.text(&format!("session save {name} state.json"));
    }
    let unchanged = user.json("session save c state.json -o json");
    assert_members(&unchanged, &json!({"status": "updated", "version": "1.1"}));
    user.text("session save b state.json --if-match 1.1");
    assert_eq!(names(&user, ""), ["b", "d", "c", "first"]);
    assert_eq!(names(&user, " --limit 2 --newest"), ["b", "d"]);
    assert_eq!(names(&user, " --name @c"), ["c"]);
    assert!(user.json("session ls --limit 2 -o json")["nextCursor"].is_string());
    let table = user.text("session ls --limit 1");
    assert!(
        table.lines().count() == 2 && table.contains(" @b "),
        "{table}"
    );
}

#[tokio::test]
async fn a_watch_prints_each_change_and_outlives_its_node() {
    let cluster = start().await;
    let user = User::of(&cluster);
    user.write("state.json", r#"{"cookies": []}"#);
    user.text("session save shop state.json");
    user.text("session watch @shop --timeout 2");
    user.ends("session watch @shop --count 1 --timeout 0.5", 4);
    user.ends("session watch @other", 6);
    let mut watch = user.command("session watch @shop --from 1.1 -o json --timeout 90");
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    user.write("state.json", r#"{"name": "second"}"#);
    user.text("session save shop state.json");
    assert_eq!(next()["version"], "1.2");
    cluster.dev_node("kill", 0);
    user.write("state.json", r#"{"name": "third"}"#);
    user.text("session save shop state.json");
    assert_eq!(next()["version"], "1.3");
    user.text("session rm @shop");
    assert_eq!(next()["type"], "session.deleted");
    assert!(watch.wait().unwrap().success());

    user.ends("dev node start 3", 6);
    // The status has the number that starts the node again.
    let status = user.json("cluster status -o json");
    let first = &status["nodes"][0];
    assert_members(first, &json!({"id": 1, "devNode": 0}));
    user.prints("cluster status", "NODE  DEV NODE");
}

#[tokio::test]
async fn sessions_are_born_in_the_region_of_the_node_that_is_asked() {
    let cluster = start_regions("eu-us=20,us-ap=20,eu-ap=20").await;
    let endpoint = cluster.node(1).http;
    let user = User::of(&cluster).with("PSP_ENDPOINT", endpoint);
    user.write("state.json", r#"{"cookies": []}"#);
    until("the node serves", async || {
        user.run("session ls").status.success().then_some(())
    })
    .await;
    for number in 0..6 {
        for line in [
            "put".to_owned(),
            format!("save s{number}"),
            format!("save t{number} --if-absent"),
        ] {
            let id: SessionId = user
                .text(&format!("session {line} state.json"))
                .parse()
                .unwrap();
            assert_eq!(id.birth_region().get(), 1, "{line}");
        }
    }
    let line = "session put state.json --idempotency-key once";
    assert_eq!(user.text(line), user.text(line));
}

#[tokio::test]
async fn a_repeated_save_of_an_export_with_labels_writes_nothing() {
    let cluster = start().await;
    let user = User::of(&cluster);
    let cookie = json!({"name": "sid", "value": "a", "domain": "shop.test", "path": "/"});
    for (name, own, all) in [
        ("shop", json!([]), json!(["ci"])),
        ("mail", json!(["prod"]), json!(["prod", "ci"])),
    ] {
        let export = json!({"name": "Untitled Session", "tags": own, "cookies": [cookie]});
        user.write("export.json", format!("{export:#}"));
        let line = format!("session save {name} export.json --tag ci --name Mine -o json");
        let first = user.json(&line);
        assert_eq!(user.json(&line)["version"], first["version"], "{name}");
        let stored = user.json(&format!("session get @{name}"));
        assert_members(&stored, &json!({"name": "Mine", "tags": all}));
    }
}
