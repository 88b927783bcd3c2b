//! Scenarios on real disks and a real network: what a cluster must survive. Each run has a seed.
//!
//! They need root and use both processors, so `make chaos` runs them one after another. `SEED=n` repeats a run. Each
//! file is one scenario: the file name says what fails, and the test names say what must hold.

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

use chaos_tests::rig::RigConfig;

/// A rig with the program at the absolute path in `PSPD`, or the one that this package builds.
fn rig_config(seed: u64) -> RigConfig {
    let program = kit::variable("PSPD").unwrap_or_else(|| crate::PSPD.to_owned());
    RigConfig::new(&program, seed)
}

/// The same, with a setting for every node.
fn rig_config_with(seed: u64, setting: &str) -> RigConfig {
    RigConfig {
        settings: vec![setting.to_owned()],
        ..rig_config(seed)
    }
}
