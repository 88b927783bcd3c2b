//! Scenarios on real disks and a real network: what a cluster must survive. Each run has a seed.
//!
//! They need root and use both processors, so `make chaos` runs them one after another. `SEED=n` repeats a run. Each
//! file is one scenario: the file name says what fails, and the test names say what must hold.

#![expect(clippy::print_stdout, reason = "the figures of a run are its result")]

mod move_steps;
mod play;
mod rig_itself;
mod s01_power_cut_of_all_nodes_under_load;
mod s02_leader_killed_every_two_seconds;
mod s03_leader_paused_beyond_its_lease;
mod s04_minority_and_majority;
mod s05_deaf_mute_partial_ring;
mod s06_log_flipped_deleted_torn;
mod s07_state_flipped;
mod s08_sync_fails_or_lies;
mod s09_disk_full;
mod s10_slow_disk_or_processor;
mod s11_killed_in_each_step_of_a_move;
mod s12_wiped_or_old_disk;
mod s13_wall_clocks_jump;
mod s14_all_links_lossy;
mod s15_snapshot_interrupted;
mod s20_three_nodes_become_five_and_three;
mod scenario_client;

/// The program of the nodes: the one at the absolute path in `PSPD`, or the one that this package builds.
fn pspd() -> String {
    let given = std::env::vars().find(|(name, _)| name == "PSPD");
    given.map_or_else(|| env!("CARGO_BIN_EXE_victim").to_owned(), |(_, path)| path)
}

/// The seed of a run: from `SEED`, or random. It is printed, so that the run can be repeated.
fn seed(scenario: &str) -> u64 {
    let given = std::env::vars().find(|(name, _)| name == "SEED");
    let seed = given.and_then(|(_, value)| value.parse().ok());
    let seed = seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    println!("SEED={seed} scenario {scenario}");
    seed
}
