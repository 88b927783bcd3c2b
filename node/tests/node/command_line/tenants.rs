//! A tenant's own commands, with nothing but a gateway's URL and the tenant's key.

use serde_json::json;

use super::user::User;
use crate::support::start;

#[tokio::test]
async fn a_tenant_manages_keys_members_and_bills_with_its_own_key() {
    let cluster = start().await;
    // An empty variable counts as not set.
    let user = User::new().with("PSP_OPERATOR_KEY", "");
    user.write("key", cluster.key("payg"));
    let endpoint = cluster.node(0).http;
    user.text(&format!(
        "profile set mine --endpoint {endpoint} --key-file key"
    ));
    user.text("profile use mine");

    assert_eq!(user.json("tenant show")["name"], "payg");
    user.prints("tenant show payg -o table", "limits.burst");
    user.complains("key ls free", 2, "belongs to the tenant `payg`");
    user.ends("tenant ls", 2);

    // The command is for another cluster than the `pspd dev` that happens to run.
    User::of(&cluster).ends(
        "member add free x@example.com --role reader --endpoint http://127.0.0.1:0",
        4,
    );

    let added = user.json("member add ada+x@example.com --role reader -o json");
    assert_eq!(added["members"][0]["name"], "ada+x@example.com");
    User::of(&cluster).prints("member ls payg", "ada+x@example.com");
    assert_eq!(
        user.json("member rm ada+x@example.com -o json")["members"],
        json!([])
    );

    let made = user.json("key make --name ci --role reader");
    let rotated = user.json(&format!(
        "key rotate payg --grace-seconds 5 {}",
        made["id"].as_str().unwrap()
    ));
    let id = rotated["id"].as_str().unwrap();
    user.prints("key ls", id);
    user.write("reader", rotated["key"].as_str().unwrap());
    user.ends("key ls --key-file reader", 7);
    assert_eq!(user.json(&format!("key revoke {id}"))["status"], "revoked");

    assert!(user.json("usage show -o json")["days"].is_array());
    let invoice = user.json("usage invoice -o json");
    let month = invoice["month"].as_str().unwrap();
    user.prints(&format!("usage invoice {month}"), "total");
    user.prints("audit ls", "key.make");
    for log in ["usage", "audit"] {
        user.write("export", user.text(&format!("{log} export")));
        assert_eq!(
            user.json(&format!("{log} verify export -o json"))["tenant"],
            "payg"
        );
    }

    // The option `--profile` sets the variables aside, and the default profile does not.
    let user = user.with("PSP_API_KEY", cluster.key("free"));
    assert_eq!(user.json("tenant show")["name"], "free");
    assert_eq!(user.json("tenant show --profile mine")["name"], "payg");
}
