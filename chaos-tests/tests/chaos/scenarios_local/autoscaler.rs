//! A region grows past its first size without an operator: three nodes with three shards become seven, because clients
//! send all that they can carry. Each node has a quota of the processor, so one machine stands for several small ones.
//!
//! The grown region is compared with a second cluster, which cannot grow. Both are measured in the same seconds, so a busy
//! or slow machine costs both the same. No request may fail. `PERCENT` is the quota; ten times that must leave the
//! machine room for the clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chaos_tests::checker::count_outcomes;
use chaos_tests::faults::pressure::ProcessorQuota;
use chaos_tests::history::Action;
use chaos_tests::run::start;
use chaos_tests::target::Target;
use chaos_tests::workload::{Client, ClientRequest, Document};
use kit::resources::processor_time;
use kit::{Cluster, variable};
use model::status::ClusterStatus;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use crate::{PSPD, dev, start_balanced};

const NODES: usize = 7;
/// Seven nodes have 7/3 of the CPU time, and a request may cost 1.3 times as much in the larger region. The busiest
/// nodes set the pace: they lead 2 of 12 shards, which is 7/6 of an even share. That leaves 1.54.
const MIN_GAIN: f64 = 1.5;
/// The part of their quotas that three nodes must use. With less, the machine or the clients were the limit.
const MIN_QUOTA_USE: f64 = 0.8;
/// Each client has one request under way. With a fixed total, the test would measure latency instead of capacity.
const CLIENTS_OF_A_NODE: usize = 16;
/// In users' work, as the benchmarks model it, one in so many requests changes a login.
const REQUESTS_FOR_A_WRITE: u64 = 25;
const SESSIONS_OF_A_CLIENT: u64 = 4;
const WARM_UP: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(30);
/// Time limit for the region to grow.
const GROWTH_LIMIT: Duration = Duration::from_mins(8);

/// The provider. Its arguments are `pspd` and the folder of `pspd dev`.
const PROGRAM: &str = r#"
export PSP_DATA="$2"
exec 9<"$0" && flock 9
[ "$PSP_SCALE_ACTION" = add ] || exit 1
while [ "$(grep -c '"pid"' "$PSP_DATA/dev.json")" -lt "$PSP_SCALE_WANTED" ]; do
    "$1" dev node add || exit 1
done
"#;

#[derive(Debug)]
struct Measured {
    per_second: f64,
    /// The part of their quotas that the nodes used.
    quota_use: f64,
}

/// Clients that write and read through all nodes, and the quotas of these nodes.
struct Load<'a> {
    cluster: &'a Cluster,
    percent: u32,
    quotas: BTreeMap<i32, ProcessorQuota>,
    client: Arc<Mutex<Client>>,
    clients: JoinSet<()>,
    stop: CancellationToken,
}

impl<'a> Load<'a> {
    fn start(cluster: &'a Cluster, percent: u32) -> Self {
        let client = Client {
            http: cluster.http.clone(),
            api_key: cluster.api_key(),
            gateways: Vec::new(),
            budget: Duration::from_secs(30),
            attempt: Duration::from_secs(12),
            document: Arc::new(Document::new(0)),
            history: Arc::default(),
            errors: Arc::default(),
            names: None,
        };
        let mut load = Self {
            cluster,
            percent,
            quotas: BTreeMap::new(),
            client: Arc::new(Mutex::new(client)),
            clients: JoinSet::new(),
            stop: CancellationToken::new(),
        };
        load.follow_nodes();
        load
    }

    /// Gives new nodes their quota, and adds clients for them.
    fn follow_nodes(&mut self) {
        let target = Target::of(self.cluster);
        for node in &target.nodes {
            let limit =
                || ProcessorQuota::new(node.pid, self.percent).expect("the test runs as root");
            self.quotas.entry(node.pid).or_insert_with(limit);
        }
        self.client.lock().gateways = target.gateways();
        for number in self.clients.len()..CLIENTS_OF_A_NODE * target.nodes.len() {
            self.clients
                .spawn(work(Arc::clone(&self.client), number, self.stop.clone()));
        }
    }

    fn processor_time(&self) -> Duration {
        self.quotas.keys().copied().map(processor_time).sum()
    }

    /// Waits until each of [`NODES`] nodes leads a shard, and nothing splits or moves. Returns the number of shards.
    async fn until_grown(&mut self) -> u16 {
        let (began, mut ticks, mut last) =
            (Instant::now(), interval(Duration::from_millis(500)), (0, 0));
        loop {
            ticks.tick().await;
            self.follow_nodes();
            if let Some(status) = Target::of(self.cluster).status(0).await {
                if last != (status.nodes.len(), status.shards) {
                    last = (status.nodes.len(), status.shards);
                    println!(
                        "{:.0?}: {} nodes, {} shards",
                        began.elapsed(),
                        last.0,
                        last.1
                    );
                }
                if is_grown(&status) {
                    return status.shards;
                }
            }
            if began.elapsed() > GROWTH_LIMIT {
                let scale = self.cluster.admin(0, "scale").await;
                panic!("nodes and shards stay at {last:?}: {scale:?}");
            }
        }
    }

    /// Waits while the requests of a second are measured, and ends the load. None of all its requests may have failed.
    async fn until_measured(self) -> Measured {
        let history = Arc::clone(&self.client.lock().history);
        tokio::time::sleep(WARM_UP).await;
        let (before, used_before) = (history.len(), self.processor_time());
        tokio::time::sleep(MEASURED).await;
        let cores = self.quotas.len() as f64 * f64::from(self.percent) / 100.0;
        let measured = Measured {
            per_second: (history.len() - before) as f64 / MEASURED.as_secs_f64(),
            quota_use: (self.processor_time() - used_before).div_duration_f64(MEASURED) / cores,
        };
        self.stop.cancel();
        self.clients.join_all().await;
        let outcomes = count_outcomes(&history.operations());
        assert_eq!((outcomes.fail, outcomes.unknown), (0, 0), "{outcomes:?}");
        measured
    }
}

fn is_grown(status: &ClusterStatus) -> bool {
    let leads = |node| {
        status
            .placement
            .iter()
            .any(|group| group.is_shard() && group.leader == Some(node))
    };
    let has_split = status
        .own_region()
        .is_some_and(|region| region.splitting.is_none() && region.wanted_shards <= region.shards);
    status.nodes.len() == NODES
        && has_split
        && status.nodes.iter().all(|node| leads(node.id))
        && status.placement.iter().all(|group| !group.is_moving())
}

/// Creates a few sessions, and then writes and reads them in turn.
async fn work(shared: Arc<Mutex<Client>>, client: usize, stop: CancellationToken) {
    let mut sessions: Vec<String> = Vec::new();
    for number in (0..).take_while(|_| !stop.is_cancelled()) {
        let (action, session) = if number < SESSIONS_OF_A_CLIENT {
            (Action::Create, String::new())
        } else if (number + client as u64).is_multiple_of(REQUESTS_FOR_A_WRITE) {
            sessions.rotate_left(1);
            (Action::Put, sessions[0].clone())
        } else {
            (Action::Read, sessions[0].clone())
        };
        let request = ClientRequest {
            client,
            number,
            action,
            session,
            bytes: 2_000,
            expires: None,
            seen: None,
            due: Instant::now(),
        };
        let present = shared.lock().clone();
        let (operation, _) = present.perform(request).await;
        let is_done = matches!(operation.status, Some(200..300));
        assert!(is_done && operation.broken.is_none(), "{operation:?}");
        if action == Action::Create {
            sessions.push(operation.session);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root for control groups, and the machine alone for minutes: make measure runs it"]
async fn three_nodes_with_three_shards_become_seven_by_the_autoscaler_and_carry_half_as_much_again()
{
    let percent: u32 = variable("PERCENT").unwrap_or(13);
    // A short window has nodes measure their load more often, which must cost both clusters the same.
    let region = || {
        dev()
            .with_setting("cluster.shards=3")
            .with_setting("scale.window=3s")
    };
    let mut fixed = start_balanced(region().with_setting("cluster.auto_split=false")).await;

    let (folder, cluster) = (tempfile::tempdir().expect("a folder"), region());
    let program = folder.path().join("scale");
    std::fs::write(&program, PROGRAM).expect("the program is written");
    let settings = [
        "scale.provider=exec".to_owned(),
        format!(
            "scale.command={}",
            json!(["sh", program, PSPD, cluster.folder()])
        ),
        format!("scale.max_nodes={NODES}"),
        // A node reads its quota when it starts, and gets it only after that.
        format!("scale.cores={}", f64::from(percent) / 100.0),
        "scale.cpu=0.4".to_owned(),
        "scale.pause=5s".to_owned(),
    ];
    let settings = settings.iter().map(String::as_str);
    let mut cluster = start(settings.fold(cluster, Cluster::with_setting)).await;
    let mut load = Load::start(&cluster, percent);
    let shards = load.until_grown().await;
    let (before, after) = tokio::join!(
        Load::start(&fixed, percent).until_measured(),
        load.until_measured()
    );
    let gain = after.per_second / before.per_second;
    println!(
        "each node with {percent} % of a processor: {before:.2?} on 3 nodes and 3 shards, {after:.2?} on {NODES} nodes and {shards} shards, {gain:.2} times as much"
    );
    // With less, the quotas were not the limit: stop other programs, or lower PERCENT.
    kit::aim_at_least(
        "share of their quotas that three nodes used",
        before.quota_use,
        MIN_QUOTA_USE,
    );
    kit::aim_at_least(
        format!("requests of {NODES} nodes, relative to three"),
        gain,
        MIN_GAIN,
    );
    fixed.stop().await;
    cluster.stop().await;
}
