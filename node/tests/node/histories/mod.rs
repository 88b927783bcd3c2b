//! Random histories of the public API, compared with a small model of the expected state.
//!
//! The real gateway runs in front of the real services. Their groups are in memory, and their clock jumps. Several
//! tenants use all kinds of keys: keys of members, for a tag, for one session, and short-lived ones. These keys end in
//! all possible ways. No answer or stream may contain anything that its key may not see at that moment.
//!
//! Other histories use names in three regions (`names.rs`). `SEED=N` repeats a history, and `HISTORIES=N` plays more of
//! them.

mod activity;
mod conflicts;
mod console;
mod daily_versions;
mod expected;
mod hooks;
mod limited_keys;
mod name_cases;
mod names;
mod player;
mod regions;
mod retention;
mod saves;
mod served;
mod sharing;
mod short_paths;
mod webhooks;

use std::ops::Range;

use player::Player;

/// How many histories of keys, and of names, are played unless `HISTORIES` is set.
const HISTORIES: u64 = 8;
const NAME_HISTORIES: u64 = 4;
/// Steps of each history.
const STEPS: usize = 120;

fn seeds(histories: u64) -> Range<u64> {
    match kit::variable::<u64>("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..kit::variable("HISTORIES").unwrap_or(histories),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_sees_or_does_more_than_it_may_whatever_happened_before() {
    for seed in seeds(HISTORIES) {
        let mut player = Player::begin(seed).await;
        for step in 0..STEPS {
            if let Err(wrong) = player.step().await {
                panic!("SEED={seed}, step {step}: {wrong}\n{}", player.past());
            }
        }
        player.end().await;
    }
}

#[test]
fn a_name_is_one_session_and_a_request_is_done_once_whatever_happened_before() {
    for seed in seeds(NAME_HISTORIES) {
        // The tasks of a history's gateways end with its runtime.
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(Box::pin(names::play(seed)));
    }
}
