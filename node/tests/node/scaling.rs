//! The autoscaler on real processes: it reports its decision, and with the provider `exec` it takes a region from three
//! nodes to five and back, as the load asks for it.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use kit::{Cluster, until};
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::support::{PSPD, start_with};

/// How long a request may take, with its attempts on other nodes.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// Clients that each write up to 100 times a second during the peak.
const PEAK_CLIENTS: usize = 8;
/// The time between two writes outside the peak.
const STEADY_PERIOD: Duration = Duration::from_millis(200);

/// The operator's program. Its argument is `pspd`, and the link `dev` beside it leads to the folder of `pspd dev`.
const PROGRAM: &str = r#"
export PSP_DATA="$(dirname "$0")/dev"
exec 9<"$0" && flock 9
echo "$PSP_SCALE_ACTION $PSP_SCALE_WANTED" >> "$0.calls"
case $PSP_SCALE_ACTION in
add)
    while [ "$(grep -c '"pid"' "$PSP_DATA/dev.json")" -lt "$PSP_SCALE_WANTED" ]; do
        "$1" dev node add || exit 1
    done ;;
remove)
    # It fails for a node that has stopped already.
    "$1" dev node stop $((PSP_SCALE_NODE_ID - 1)) || true ;;
esac
"#;

/// Waits until no step is under way, and the region has so many nodes.
async fn until_nodes(cluster: &Cluster, count: u64) {
    let mut ticks = interval(Duration::from_millis(500));
    let (began, mut last) = (Instant::now(), Value::Null);
    until(&format!("the region has {count} nodes"), async || {
        ticks.tick().await;
        let found = cluster.admin(0, "scale").await?;
        if found["nodes"] != last {
            last = found["nodes"].clone();
            eprintln!("{:?}: {last}", began.elapsed());
        }
        let is_steady = last["reason"].as_str()?.contains("(target ");
        (is_steady && last["present"] == count).then_some(())
    })
    .await;
}

/// Creates a session as a client should: after a refused connection or a 503, it tries the next node.
async fn create(cluster: &Cluster, name: &str, first: usize) -> String {
    let dev = cluster.dev_file();
    let deadline = Instant::now() + REQUEST_LIMIT;
    for node in dev.nodes.iter().cycle().skip(first % dev.nodes.len()) {
        let left = deadline.saturating_duration_since(Instant::now());
        assert!(!left.is_zero(), "{name}: no node took it in time");
        let request = (cluster.http)
            .post(format!("{}/api/v2/sessions", node.http))
            .bearer_auth(&dev.api_key)
            .header("idempotency-key", name)
            .timeout(left);
        let answer = match request.json(&json!({ "name": name })).send().await {
            Err(error) if error.is_connect() => continue,
            other => other.expect("the request is answered"),
        };
        let status = answer.status();
        let body: Value = answer.json().await.expect("JSON");
        if status != StatusCode::SERVICE_UNAVAILABLE {
            assert_eq!(status, StatusCode::CREATED, "{name}: {body}");
            return body["id"].as_str().expect("an id").to_owned();
        }
    }
    unreachable!("dev.json lists a node");
}

/// A session whose creation was acknowledged.
struct Written {
    name: String,
    id: String,
    took: Duration,
}

/// Creates a session in each `period`, on one node after the other, until `stop` is set.
async fn write(
    cluster: &Cluster,
    client: usize,
    period: Duration,
    stop: &Cell<bool>,
) -> Vec<Written> {
    let (mut written, mut ticks) = (Vec::new(), interval(period));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !stop.get() {
        ticks.tick().await;
        let (name, began) = (format!("{client}-{}", written.len()), Instant::now());
        let id = create(cluster, &name, client + written.len()).await;
        let took = began.elapsed();
        written.push(Written { name, id, took });
    }
    written
}

/// The processors that one of three nodes uses outside the peak, on this machine and now.
async fn processors_outside_the_peak() -> f64 {
    let mut cluster = start_with(&["scale.cores=1", "scale.window=3s"]).await;
    let is_over = Cell::new(false);
    let measured = async {
        // The window must not have the cluster's start.
        let settled = Instant::now() + Duration::from_secs(7);
        let thousandths = until("all nodes report their load", async || {
            (Instant::now() >= settled).then_some(())?;
            let found = cluster.admin(0, "scale").await?;
            let nodes = ["1", "2", "3"].map(|node| found["load"][node]["cpu"].as_f64());
            nodes.into_iter().sum::<Option<f64>>()
        });
        let processors = thousandths.await / 3000.0;
        is_over.set(true);
        processors
    };
    let (_, processors) = tokio::join!(write(&cluster, 0, STEADY_PERIOD, &is_over), measured);
    cluster.stop().await;
    processors
}

#[tokio::test]
async fn without_a_provider_every_node_explains_the_wish_and_nothing_changes() {
    let settings = [
        "scale.min_nodes=4",
        "scale.cores=64",
        "scale.window=1s",
        "scale.pause=1s",
    ];
    let mut cluster = start_with(&settings).await;
    let wish = json!({"present": 3, "wanted": 4, "reason": "4 is the least (scale.min_nodes)"});
    until("a request of a client is measured", async || {
        cluster.create(0, "{}").await;
        let found = cluster.admin(0, "scale").await?;
        (found["load"]["1"]["requests"].as_u64()? > 0).then_some(())
    })
    .await;
    for position in 0..3 {
        let found = until("the wish is known", async || {
            let found = cluster.admin(position, "scale").await;
            found.filter(|it| it["nodes"] == wish)
        })
        .await;
        assert_eq!(found["provider"], "none");
        assert!(found["load"]["3"]["disk"].as_u64() > Some(0), "{found}");
    }
    until("one node has the wish as a metric", async || {
        let mut values = Vec::new();
        for position in 0..3 {
            values.push(cluster.metric(position, "psp_scale_desired_nodes").await?);
        }
        values.sort_by(f64::total_cmp);
        (values == [0.0, 0.0, 4.0]).then_some(())
    })
    .await;
    until("the command explains it", async || {
        let printed = cluster.pspd("cluster scale").stdout;
        let printed = String::from_utf8(printed).ok()?;
        (printed.contains("4 is the least") && printed.contains("CPU%")).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "takes more than a minute and compares processor time: make test-cluster runs it"]
async fn three_nodes_become_five_under_load_and_three_after_it_and_no_request_fails() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("scale");
    std::fs::write(&program, PROGRAM).expect("the program is written");
    // Outside the peak, a node is at half of its target, however fast the machine is.
    let cores = processors_outside_the_peak().await / 0.3;
    let command = json!(["sh", program, PSPD]);
    let mut cluster = start_with(&[
        "scale.provider=exec",
        &format!("scale.command={command}"),
        "scale.max_nodes=5",
        &format!("scale.cores={cores:.3}"),
        "scale.window=3s",
        "scale.pause=4s",
        "stop.notice=1s",
    ])
    .await;
    std::os::unix::fs::symlink(cluster.folder(), folder.path().join("dev")).expect("a link");

    let (peak_is_over, is_over) = (Cell::new(false), Cell::new(false));
    let steady = write(&cluster, 0, STEADY_PERIOD, &is_over);
    let peak = |client| write(&cluster, client, Duration::from_millis(10), &peak_is_over);
    let day = async {
        until_nodes(&cluster, 5).await;
        peak_is_over.set(true);
        until_nodes(&cluster, 4).await;
        until_nodes(&cluster, 3).await;
        is_over.set(true);
    };
    let (steady, peak, ()) = tokio::join!(steady, join_all((1..=PEAK_CLIENTS).map(peak)), day);

    let written: Vec<Written> = peak.into_iter().flatten().chain(steady).collect();
    let slowest = written.iter().map(|it| it.took).max();
    eprintln!("{} requests, the slowest in {slowest:?}", written.len());
    let calls = std::fs::read_to_string(folder.path().join("scale.calls")).expect("the calls");
    // A new decider repeats a call, and the first step may be for one node.
    let mut calls: Vec<&str> = calls.lines().skip_while(|it| *it == "add 4").collect();
    calls.dedup();
    assert_eq!(calls, ["add 5", "remove 4", "remove 3"]);
    // Reading everything back is another peak, which must start no node.
    std::fs::write(&program, "").expect("the program is emptied");
    for (number, session) in written.iter().enumerate() {
        assert_eq!(
            cluster.read(number % 3, &session.id).await["name"],
            session.name
        );
    }
    cluster.stop().await;
}
