//! Reports whether the cost of a request has grown: the system calls and the instructions of a write and of a read.
//!
//! `recorded.json` has the accepted costs of the build of `make measure`. The aim is at most 10 % more system calls, and
//! at most 3 % more instructions. Instructions are counted to the thousandth, and encoding a document once more is 4 % of
//! a small write. Record a lower cost as well, or a later change can lose it again. Costs are no times, so a busy machine
//! does not change them.
//!
//! | module | what it counts | what it does not count |
//! |---|---|---|
//! | [`system_calls`] | calls of a real node, with `strace` | waiting, waking and memory, which depend on other load |
//! | [`instructions`] | writes and reads in memory, with `valgrind` | HTTP, log, disk, other nodes |

mod instructions;
mod system_calls;

use std::collections::BTreeMap;
use std::path::Path;

use kit::{aim_at_most, variable};
use serde::{Deserialize, Serialize};

use system_calls::Calls;

/// Highest accepted cost, as a multiple of the recorded one.
const TOLERATED_CALLS: f64 = 1.1;
const TOLERATED_INSTRUCTIONS: f64 = 1.03;
const RECORD: &str = "make measure ONLY=cost:: RECORD=1";

/// The costs of all kinds of requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Costs {
    system_calls: BTreeMap<String, Calls>,
    instructions: BTreeMap<String, u32>,
    /// The tools on which the instructions depend.
    tools: String,
}

impl Costs {
    async fn measure() -> Self {
        let instructions = instructions::Counting::begin();
        let system_calls = system_calls::measure().await;
        Self {
            system_calls,
            instructions: instructions.end(),
            tools: instructions::tools(),
        }
    }

    /// Prints each cost beside the recorded one.
    fn report(&self, recorded: &Self) {
        for (request, calls) in &self.system_calls {
            let before = recorded.system_calls.get(request);
            let aim = before.map_or(0.0, Calls::total) * TOLERATED_CALLS;
            aim_at_most(
                format!("system calls of {request} ({calls})"),
                calls.total(),
                aim,
            );
        }
        if self.tools != recorded.tools {
            println!(
                "instructions are not compared, because the tools differ: now {}, recorded {}. To record these: {RECORD}",
                self.tools, recorded.tools
            );
            return;
        }
        for (request, now) in &self.instructions {
            let before = recorded.instructions.get(request).copied();
            let aim = f64::from(before.unwrap_or_default()) * TOLERATED_INSTRUCTIONS;
            aim_at_most(format!("instructions of {request}"), f64::from(*now), aim);
        }
    }
}

#[tokio::test]
#[ignore = "needs strace and valgrind: make measure"]
async fn a_request_costs_no_more_than_recorded() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/chaos/cost/recorded.json");
    let costs = Costs::measure().await;
    let text = serde_json::to_string_pretty(&costs).unwrap();
    println!("{text}");
    if variable("RECORD") == Some(1) {
        std::fs::write(&file, text + "\n").unwrap();
    }
    let recorded: Costs = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    costs.report(&recorded);
}
