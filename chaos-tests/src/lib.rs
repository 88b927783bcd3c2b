//! Tests that inject faults into clusters, and checkers of what the clients observed.
//!
//! A run starts a cluster, puts a seeded load on it and records each operation in a history. Then it injects faults,
//! heals them and checks the history. It passes only if the faults really happened and enough operations met them. Each
//! run prints its seed and the path of its history. `docs/contributing/testing.md` describes all tests.
//!
//! | module | content |
//! |---|---|
//! | [`upgrade`] | a cluster of the [`kit`] whose nodes change their program one after the other |
//! | [`rig`] | real nodes on real disks and a real network that faults can break |
//! | [`faults`] | faults for a rig, which can be combined |
//! | [`target`] | what the checks need to know of any cluster |
//! | [`workload`] | open-loop clients |
//! | [`run`] | a load of writers on a cluster, and the checks at its end |
//! | [`scenario`] | one run from its start to its two verdicts |
//! | [`history`] | the recorded operations, as JSON Lines |
//! | [`checker`] | what a history must satisfy |
//! | [`soak`] | random faults for hours: the plan, and what may not grow |
//! | [`report`] | the report of a run as a page, and its result as a line of a table |
//! | [`sim`] | the simulation: a whole cluster in one thread, on virtual time, driven by a seed |
//! | [`invariants`] | what must hold for the simulated replicas at every moment |

pub mod checker;
pub mod faults;
pub mod history;
pub mod invariants;
pub mod report;
pub mod rig;
pub mod run;
pub mod scenario;
pub mod sim;
pub mod soak;
pub mod target;
pub mod upgrade;
pub mod workload;
