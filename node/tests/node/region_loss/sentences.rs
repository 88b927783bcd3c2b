//! A tenant and its operator are told what the loss of each region would mean.

use kit::until;
use serde_json::{Value, json};

use crate::support::clients::{Clients, ok};
use crate::support::{AP, assert_contains, start_regions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_region_of_a_tenant_has_a_sentence_about_its_loss() {
    let cluster = start_regions("eu-us=5,us-ap=5,eu-ap=5").await;
    let clients = Clients::of(&cluster);
    let is_told = async |tenant: &str, sentences: &[(&str, &str)]| {
        let wanted: Value = sentences
            .iter()
            .map(|(region, effect)| json!({"region": region, "effect": effect}))
            .collect();
        let show = format!("tenant show {tenant} -o json");
        let is_shown = async || (cluster.json(&show)["regionLoss"] == wanted).then_some(());
        until(&format!("{tenant} is told {wanted}"), is_shown).await;
        wanted
    };
    let waits = |what| {
        format!(
            "No region takes over: the sessions there{what} and reports of usage wait for the region."
        )
    };
    let plain = waits("");
    let limited = waits(", new sessions");
    let told = is_told("free", &[("eu", &limited), ("us", &plain), ("ap", &plain)]).await;
    assert_eq!(
        ok(clients.get(AP, clients.key("free"), "tenant").await)["regionLoss"],
        told
    );
    assert_contains(&cluster.run("tenant show free"), &[&limited]);

    for (options, how) in [
        (
            "geo --failover manual",
            "at an operator's command, perhaps without the last writes",
        ),
        (
            "geo-sync --failover automatic",
            "by itself, with every acknowledged write",
        ),
    ] {
        cluster.run(&format!("tenant set payg --copies {options}"));
        let [us, ap, eu] = ["us", "ap", "eu"].map(|next| {
            format!("Region {next} takes over the sessions {how}; only reports of usage wait for the region.")
        });
        is_told("payg", &[("eu", &us), ("us", &ap), ("ap", &eu)]).await;
    }

    cluster.run("tenant make bank --plan payg --regions us");
    is_told("bank", &[("us", "Nothing works until the region is back.")]).await;
    cluster.run("tenant set bank --regions us,ap");
    let records = waits(", names, new API keys, invoices, the audit log");
    is_told("bank", &[("us", &records), ("ap", &plain)]).await;
    cluster.run("tenant set bank --copies geo-sync");
    let stops = "No session can be used until the region is back: these copies and this failover need a third region.";
    is_told("bank", &[("us", stops), ("ap", stops)]).await;

    let changed = cluster.pspd("tenant set bank --regions us,eu");
    assert_contains(
        &String::from_utf8_lossy(&changed.stderr),
        &["not finished: us, ap keep their copies"],
    );
    let former = || cluster.json("tenant show bank -o json")["formerRegions"].take();
    assert_eq!(former(), json!(["us", "ap"]));
    until("the change is finished", async || {
        former().is_null().then_some(())
    })
    .await;
}
