//! The copies of plans, as an operator sees and changes them.

use serde_json::json;

use crate::support::{assert_contains, assert_members, dev};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_names_an_sla_that_is_not_backed_and_its_command_fixes_that() {
    let cluster = dev().with_nodes(1).with_argument("--regions=eu,us,ap");
    let cluster = cluster.with_setting("cluster.shards=1").start().await;
    let copies =
        json!({"mode": "geo-sync", "whenSilent": "stop", "count": 2, "failover": "automatic"});
    let backed = json!({"copies": copies, "copiesFollowPlan": true});
    assert_members(&cluster.json("tenant show payg"), &backed);
    let plan = cluster.json("plan ls -o json")["plans"]["payg"].take();
    assert_eq!(
        (&plan["copies"], &plan["retention"]["revisions"]),
        (&copies, &json!(5))
    );
    let unbacked = || cluster.json("cluster status -o json")["unbacked_slas"].take();
    assert_eq!(unbacked(), json!([]));

    for (option, count) in [
        ("--copy-count 3", json!(3)),
        ("--copies geo", json!(3)),
        ("--copy-count all", json!(null)),
    ] {
        assert_eq!(
            cluster.json(&format!("tenant set payg {option}"))["copies"]["count"],
            count
        );
    }
    assert_contains(
        &cluster.fails("tenant set payg --copy-count 1"),
        &["at least 2"],
    );
    cluster.run("tenant set payg --copies none");
    assert_contains(
        &cluster.fails("tenant set payg --copy-count 3"),
        &["has no copies"],
    );
    cluster.run("tenant make bank --plan payg --regions us");
    let fixes = [
        "tenant set payg --copies plan",
        "tenant set bank --regions us,eu,ap",
    ];
    assert_contains(&cluster.run("cluster status"), &fixes);
    let preview = cluster.json("region add sa --dry-run -o json");
    assert_eq!(
        preview["sessionsOf"],
        json!(["default", "professional", "enterprise"])
    );
    assert_eq!(
        cluster.json("region status -o json")["regions"][3],
        json!(null)
    );
    assert_contains(
        &cluster.fails("tenant set payg --copies plan --failover manual"),
        &["omit --failover"],
    );
    for fix in fixes {
        assert_members(&cluster.json(fix), &backed);
    }
    assert_eq!(unbacked(), json!([]));

    let added = cluster.pspd("region add sa");
    assert_eq!(added.stdout, b"3\n", "{added:?}");
    let said = "sessions of: default, professional, enterprise, payg\n";
    assert_contains(&String::from_utf8_lossy(&added.stderr), &[said]);
}

mod outage_new_tenants {
    use kit::until;
    use serde_json::json;

    use crate::support::clients::{Clients, succeeded};
    use crate::support::{AP, EU, US, dev, region_status};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tenants_are_created_and_work_while_the_first_region_is_lost() {
        let cluster = dev().with_nodes(1).with_argument("--regions=eu,us,ap");
        let cluster = cluster.with_setting("cluster.shards=1").start().await;
        let (clients, admin) = (Clients::of(&cluster), cluster.node(AP).admin);
        // For a moment after its founding, the cluster has its own records in the first region.
        until("the first records span regions", async || {
            let said = cluster.json("tenant show default")["regionLoss"].to_string();
            (!said.contains("new API keys")).then_some(())
        })
        .await;
        cluster.dev_node("kill", EU);
        until("eu is lost", async || {
            (region_status(&cluster, EU)["standing"] == "lost").then_some(())
        })
        .await;
        for (name, options, mode, ledger_region) in [
            ("shop", "--plan payg", "geo-sync", "us"),
            ("trial", "--plan free", "none", "ap"),
            (
                "bank",
                "--plan payg --title Bank --regions eu,us,ap",
                "geo-sync",
                "eu",
            ),
        ] {
            let made = cluster.json(&format!("tenant make {name} {options} --admin {admin}"));
            assert_eq!(made["copies"]["mode"], mode, "{made}");
            assert_eq!(made["ledgerRegion"], ledger_region, "{made}");
            let key = cluster.json(&format!("key make {name} --name first --admin {admin}"));
            let key = key["key"].as_str().unwrap();
            succeeded(
                clients
                    .ask(US, key, reqwest::Method::PUT, "sessions/@first", json!({}))
                    .await,
            );
            succeeded(clients.read(AP, key, "@first").await);
        }
    }
}
