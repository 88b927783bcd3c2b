//! Measures how costs grow with the number of sessions, shards and nodes.
//!
//! | file | content |
//! |---|---|
//! | `region.rs` | a region that can be restarted on its data |
//! | `stage.rs` | the measurements at one size |
//! | `report.rs` | tables, exponents and charts |
//! | `scale_out.rs` | users' work on clusters of several sizes |
//! | `counters.rs` | CPU time, instructions, packets and context switches |
//! | `scale_out_report.rs` | their medians and ratios |

pub mod counters;
pub mod region;
pub mod report;
pub mod scale_out;
pub mod scale_out_report;
pub mod stage;
