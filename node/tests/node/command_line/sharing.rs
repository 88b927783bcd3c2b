//! `pspd session` with shared logins: sites and health in lists, locks, and the warning of a load.

use kit::Cluster;
use serde_json::{Value, json};

use super::user::User;
use crate::support::{assert_contains, start};

/// Sends a request such as `POST /@shop/lock`, which must succeed.
async fn send(cluster: &Cluster, line: &str, lock: Option<&str>, body: Value) -> Value {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = cluster.request(method.parse().unwrap(), 0, path);
    if let Some(token) = lock {
        request = request.header("psp-lock", token);
    }
    let answer = request.json(&body).send().await.unwrap();
    assert!(answer.status().is_success(), "{line}: {answer:?}");
    answer.json().await.unwrap()
}

/// Saves a login for `NAME.example` under `NAME`, from the file `login`.
fn save(user: &User, name: &str, value: &str) {
    let cookie = json!({
        "name": "sid", "value": value, "domain": format!("www.{name}.example"), "path": "/",
        "httpOnly": true, "expires": 4_102_444_800_u64,
    });
    user.write("login", json!([cookie]).to_string());
    user.text(&format!("session save {name} login"));
}

#[tokio::test]
async fn a_list_shows_and_filters_sites_and_their_health() {
    let cluster = start().await;
    let user = User::of(&cluster);
    save(&user, "shop", "1");
    save(&user, "mail", "1");
    let report = json!({"site": "mail.example", "status": "needs_login"});
    send(&cluster, "POST /@mail/health", None, report).await;
    let sites = ["shop.example:ok", "mail.example:needs_login"];
    assert_contains(&user.text("session ls"), &sites);
    let why = ["mail.example", "needs_login", "an agent reported"];
    assert_contains(&user.text("session status mail"), &why);
    let status = user.json("session status @shop -o json");
    let by_id = format!("session status {}", status["id"].as_str().unwrap());
    assert_contains(&user.text(&by_id), &["shop.example", "2100-01-01"]);
    user.ends("session status other", 6);
    assert_contains(&user.text("session activity shop"), &["READS", "REGION"]);
    let activity = user.json("session activity @shop -o json");
    assert_eq!(activity["keys"][0]["writes"], 1);
    assert!(user.json("session ls -o json")["sessions"][0]["lastUsed"].is_string());
    let health = |options: &str| -> Vec<Value> {
        let listed = user.json(&format!("session ls -o json {options}"));
        let sessions = listed["sessions"].as_array().unwrap().iter();
        sessions.map(|session| session["health"].clone()).collect()
    };
    let by_site = health("--site https://Cart.shop.example/a?b");
    assert_eq!(by_site, [json!({"shop.example": "ok"})]);
    let by_health = health("--health needs_login");
    assert_eq!(by_health, [json!({"mail.example": "needs_login"})]);
    assert!(health("--site shop.example --health needs_login").is_empty());
    user.complains("session ls --health good", 2, "ends_soon");
    for query in ["?health=good", "?site=%2F"] {
        let request = cluster.request(reqwest::Method::GET, 0, query);
        assert_eq!(request.send().await.unwrap().status(), 400, "{query}");
    }
}

#[tokio::test]
async fn a_report_marks_the_version_that_a_rollback_restores() {
    let cluster = start().await;
    let user = User::of(&cluster);
    let save_both = |value: &str| {
        let cookies = ["a.example", "b.example"]
            .map(|site| json!({"name": "sid", "value": value, "domain": site, "path": "/"}));
        user.write("login", json!(cookies).to_string());
        user.text("session save shop login");
    };
    save_both("1");
    user.text("session report shop a.example ok --for-version 1.1");
    user.complains("session report shop typo.example ok", 7, "has nothing of");
    save_both("2");
    let lost = user.json("session report shop a.example needs-login -o json");
    assert_eq!(lost["sites"]["a.example"]["health"], "needs_login");
    let lines = ["a.example is now as in 1.1", "good version: b.example"];
    assert_contains(
        &user.ends("session rollback shop --to last-good", 0),
        &lines,
    );
    let both = "session rollback shop --to 1.1 --site a.example,b.example";
    user.complains(both, 0, "b.example is now as in 1.1");

    // This is what `curl -d` sends.
    let request = cluster.request(reqwest::Method::POST, 0, "/@shop/rollback");
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    let answer = request.body("{}").send().await.unwrap();
    assert_eq!(answer.status(), 415);
    assert_contains(&answer.text().await.unwrap(), &["application/json"]);
}

#[tokio::test]
async fn a_load_warns_of_an_unsaved_refresh_and_an_owner_breaks_its_lock() {
    let cluster = start().await;
    let user = User::of(&cluster);
    save(&user, "shop", "1");
    let site = "shop.example";
    let report = json!({"site": site, "status": "ok"});
    let sites = send(&cluster, "POST /@shop/health", None, report).await;
    let holder = json!({"holder": "agent-3", "ttlSeconds": 600});
    let lock = send(&cluster, "POST /@shop/lock", None, holder).await;
    let token = lock["token"].as_str();
    let note = json!({"site": site, "generation": sites["sites"][site]["generation"]});
    send(&cluster, "POST /@shop/refresh", token, note).await;
    let warns = || user.ends("session load shop", 0).contains("newest answer");
    assert!(!warns());
    let url = "https://shop.example/api/refresh";
    let answer = json!({"url": url, "status": 200, "headers": [], "body": "e30="});
    let stored = json!({"site": site, "answer": answer});
    send(&cluster, "PUT /@shop/refresh", token, stored).await;
    assert!(warns());

    let ends = lock["expires"].as_str().unwrap();
    let refusal = user.ends("session rm @shop", 7);
    assert_contains(&refusal, &["423", "agent-3", ends, "pspd session unlock"]);
    assert!(!refusal.contains("takes no token"), "{refusal}");
    assert_contains(&user.text("session status shop"), &["agent-3", ends]);
    assert_eq!(user.text("session unlock shop"), "");
    assert!(!user.text("session status shop").contains("locked"));
    save(&user, "shop", "2");
    assert!(!warns());
}
