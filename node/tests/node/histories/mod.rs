//! Random histories of the public API, compared with a small model of the expected state.
//!
//! The real gateway runs in front of the real services. Their groups are in memory, and their clock jumps. Several
//! tenants use all kinds of keys: keys of members, for a tag, for one session, and short-lived ones. These keys end in
//! all possible ways. No answer or stream may contain anything that its key may not see at that moment. `SEED=N`
//! repeats a history, and `HISTORIES=N` plays more of them.

mod expected;
mod hooks;
mod player;
mod served;

use player::Player;

/// How many histories are played unless `HISTORIES` is set.
const HISTORIES: u64 = 8;
/// Steps of each history.
const STEPS: usize = 120;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_sees_or_does_more_than_it_may_whatever_happened_before() {
    let seeds = match kit::variable::<u64>("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..kit::variable("HISTORIES").unwrap_or(HISTORIES),
    };
    for seed in seeds {
        let mut player = Player::begin(seed).await;
        for step in 0..STEPS {
            if let Err(wrong) = player.step().await {
                panic!("SEED={seed}, step {step}: {wrong}\n{}", player.past());
            }
        }
        player.end().await;
    }
}
