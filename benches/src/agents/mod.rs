//! The benchmark of agents: replays the calls of `psp.use`, without browsers.
//!
//! Four agents share each login, and each loads a page every 5 seconds. The sites of every second login replace a cookie
//! on each page, and respond immediately.
//!
//! | file | content |
//! |---|---|
//! | `agent.rs` | one agent: open, watch, pages, save |
//! | `turns.rs` | its turns, and when it keeps one |
//! | `client.rs` | its connections, and the latency of its calls |

mod agent;
mod client;
mod turns;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::agent::{Agent, PAGES_OF_A_RUN};
use self::client::{Call, Client, Tally};
use crate::dev_region::{DevRegion, Node};
use crate::load::{self, RequestStats};
use crate::logins::{Logins, Mix};
use crate::procs::Usage;

/// The 99th percentile of calls, in milliseconds, up to which a cluster carries its agents.
const MAX_P99_MILLIS: f64 = 50.0;
const AGENTS_OF_A_LOGIN: usize = 4;
/// The only site of each login.
const SITE: &str = "example.com";
const CONCURRENT_CREATES: usize = 16;

/// The description of a run.
#[derive(Clone, Copy, Debug)]
pub struct AgentLoad {
    /// Number of agents.
    pub agents: usize,
    /// Time between two pages of an agent.
    pub page_interval: Duration,
    /// Warm-up time, which is not measured. The agents start within its first page interval.
    pub warm_up: Duration,
    /// Measured time.
    pub time: Duration,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct AgentResult {
    /// All calls, except renewals of kept turns, which wait on purpose. Failures count in the warm-up too.
    pub calls: RequestStats,
    /// Number of saved rotations.
    pub rotations: u64,
    /// Number of loads after a watch has reported another agent's save: up to three for each save.
    pub follows: u64,
    /// Processor time of the nodes, and their memory at the end.
    pub usage: Usage,
    /// The first error.
    pub failure: Option<String>,
}

impl AgentResult {
    /// Why the region has not carried its agents, if it has not. Watches that are late or silent would save it work, so
    /// most agents must have followed each rotation.
    #[must_use]
    pub fn shortfall(&self) -> Option<String> {
        if self.calls.failed > 0 {
            Some("calls have failed".to_owned())
        } else if self.calls.millis(0.99) > MAX_P99_MILLIS {
            Some(format!("the 99th percentile is above {MAX_P99_MILLIS} ms"))
        } else if self.follows <= 2 * self.rotations {
            Some(format!(
                "watches have led to {} loads after {} rotations, and more than two each are needed. \
                 Few agents or a short warm-up can cause that, too",
                self.follows, self.rotations
            ))
        } else {
            None
        }
    }
}

/// What the agents of one login share, as they would through its site.
struct Login {
    number: usize,
    is_rotating: bool,
    contents: Rc<Logins>,
    /// The revision of the last acknowledged save. A turn with an older one would send a spent cookie.
    saved: Cell<u64>,
}

impl Login {
    fn path_by_name(&self) -> String {
        format!("/api/v2/sessions/@agents-{}", self.number)
    }

    async fn create(&self, client: Client) -> Result<(), String> {
        let path = format!("{}?format=playwright", self.path_by_name());
        let call = Call::new(Method::PUT, path).header("prefer", "return=minimal");
        let call = call.body(self.contents.body(self.number));
        client.unmeasured(call).await.map(drop)
    }
}

/// Stores the logins in an empty region, and runs the agents, spread over its nodes. It must run in a `LocalSet`.
///
/// # Errors
/// When the logins cannot be stored.
pub async fn run(region: &DevRegion, load: &AgentLoad) -> Result<AgentResult, String> {
    let nodes = region.nodes.iter().map(Node::address);
    let nodes: Vec<SocketAddr> = nodes.collect::<Result<_, _>>()?;
    let tally = Rc::new(RefCell::new(Tally::default()));
    let client = |number: usize| Client::new(nodes[number % nodes.len()], &region.api_key, &tally);
    let logins = logins(load.agents.div_ceil(AGENTS_OF_A_LOGIN));
    stream::iter(&logins)
        .map(|login| login.create(client(login.number)))
        .buffer_unordered(CONCURRENT_CREATES)
        .try_collect::<()>()
        .await?;

    let start = Instant::now();
    let measured = start + load.warm_up..start + load.warm_up + load.time;
    tally.borrow_mut().measured = Some(measured.clone());
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut agents = JoinSet::new();
    for number in 0..load.agents {
        let agent = Agent::new(client(number), &logins[number / AGENTS_OF_A_LOGIN]);
        let first = start + load.page_interval.mul_f64(rng.random());
        // The first runs differ in length, so that runs begin and end at a steady rate.
        let pages = rng.random_range(1..=PAGES_OF_A_RUN);
        let (interval, end) = (load.page_interval, measured.end);
        agents.spawn_local(async move {
            sleep_until(first).await;
            agent.run_until(end, interval, pages).await;
        });
    }
    let pids = region.nodes.iter().map(|node| node.pid).collect();
    let usage = load::used(pids, measured.start, measured.end).await;
    while let Some(ended) = agents.join_next().await {
        ended.map_err(|error| format!("an agent ended: {error}"))?;
    }
    let tally = tally.take();
    Ok(AgentResult {
        calls: tally.calls,
        rotations: tally.rotations,
        follows: tally.follows,
        usage,
        failure: tally.failure,
    })
}

/// Logins with the sizes of users' work, of which every second one rotates.
fn logins(count: usize) -> Vec<Rc<Login>> {
    let contents = Rc::new(Logins::new(Mix::Users, count, 1).at_one_site());
    let login = |number: usize| Login {
        number,
        // Sizes repeat every 20 logins, so each size gets both kinds.
        is_rotating: (number + number / 20).is_multiple_of(2),
        contents: Rc::clone(&contents),
        saved: Cell::new(0),
    };
    (0..count).map(login).map(Rc::new).collect()
}
