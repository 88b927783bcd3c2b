//! Checks that the cost of a request does not grow: the system calls and the instructions of a write and of a read.
//!
//! [`baseline`] has the accepted costs. The test fails with more than 10 % more system calls, or with more than 3 %
//! more instructions. Instructions are counted to the thousandth, and encoding a document once more is 4 % of a small
//! write. Record a lower cost as well, or a later change can lose it again. Costs are no times, so a busy machine does
//! not change them. `make bench` measures times.
//!
//! | module | what it counts | what it does not count |
//! |---|---|---|
//! | [`system_calls`] | calls of a real node, with `strace` | waiting, waking and memory, which depend on other load |
//! | [`instructions`] | writes and reads in memory, with `valgrind` | HTTP, log, disk, other nodes |

mod instructions;
mod system_calls;

use std::collections::BTreeMap;
use std::path::Path;

use kit::variable;
use serde::{Deserialize, Serialize};

use system_calls::Calls;

/// Highest accepted cost, as a multiple of the recorded one.
const TOLERATED_CALLS: f64 = 1.1;
const TOLERATED_INSTRUCTIONS: f64 = 1.03;
const RECORD: &str =
    "RECORD=1 cargo test --workspace --all-features --test chaos -- cost::a_request";

/// The file with the costs of this kind of build. An incremental build divides a crate into other units than that of the
/// merge check, and so inlines other calls. That changes the instructions of a read by more than the tolerance.
fn baseline() -> &'static str {
    match option_env!("CARGO_INCREMENTAL") {
        Some("0") => "tests/chaos/cost/recorded.json",
        _ => "tests/chaos/cost/recorded-incremental.json",
    }
}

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

    /// A line for each cost that is too high.
    fn above(&self, recorded: &Self) -> Vec<String> {
        let mut above = Vec::new();
        for (request, calls) in &self.system_calls {
            let before = recorded.system_calls.get(request);
            let before = before.cloned().unwrap_or_default();
            if calls.total() > before.total() * TOLERATED_CALLS {
                above.push(format!(
                    "system calls of {request}: {calls}; recorded: {before}"
                ));
            }
        }
        for (request, now) in &self.instructions {
            let before = recorded.instructions.get(request).copied();
            let before = before.unwrap_or_default();
            let grew = f64::from(*now) > f64::from(before) * TOLERATED_INSTRUCTIONS;
            if grew && self.tools == recorded.tools {
                above.push(format!(
                    "instructions of {request}: {now}; recorded: {before}"
                ));
            }
        }
        above
    }
}

#[tokio::test]
async fn a_request_costs_no_more_than_recorded() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(baseline());
    let costs = Costs::measure().await;
    let text = serde_json::to_string_pretty(&costs).unwrap();
    println!("{text}");
    if variable("RECORD") == Some(1) {
        std::fs::write(&file, text + "\n").unwrap();
        return;
    }
    let recorded: Costs = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    if costs.tools != recorded.tools {
        println!(
            "instructions are not compared, because the tools differ: now {}, recorded {}. To record these: {RECORD}",
            costs.tools, recorded.tools
        );
    }
    let above = costs.above(&recorded);
    assert!(
        above.is_empty(),
        "requests cost more than recorded:\n  {}\nIf this is justified, record the new costs and say why in the commit: {RECORD}",
        above.join("\n  ")
    );
}

#[test]
fn a_little_more_is_tolerated_and_another_compiler_is_not_compared() {
    let costs = |calls: f64, instructions: u32, tools: &str| Costs {
        system_calls: [("a read".to_owned(), Calls::of([("writev", calls)]))].into(),
        instructions: [("a write".to_owned(), instructions)].into(),
        tools: tools.to_owned(),
    };
    let recorded = costs(2.0, 1000, "one");
    assert_eq!(costs(2.2, 1030, "one").above(&recorded), [""; 0]);
    let above = [
        "system calls of a read: 2.21 (2.21 writev); recorded: 2.00 (2.00 writev)",
        "instructions of a write: 1031; recorded: 1000",
    ];
    assert_eq!(costs(2.21, 1031, "one").above(&recorded), above);
    assert_eq!(costs(2.21, 1031, "other").above(&recorded), above[..1]);
}
