//! Benchmarks: a load generator for PSP Edge and for the systems it is compared with.
//!
//! | file | content |
//! |---|---|
//! | `data.rs` | generates documents like those of real browsers |
//! | `logins.rs` | the work that users send |
//! | `load/` | the load generator: closed and open loads, latencies |
//! | `agents/` | replays the calls of agents that share logins |
//! | `store/` | a client for each system, in its own protocol |
//! | `peers/` | starts each system on this machine |
//! | `comparison/` | compares the systems under the same loads; ratios and their targets |
//! | `sweep/` | PSP Edge by number of clients and by session size; a table and charts |
//! | `growth/` | PSP Edge by number of sessions, shards and nodes; tables, exponents and charts |
//! | `dev_region.rs` | reads the addresses of a region of `pspd dev` |
//! | `procs.rs` | processor time and memory of servers |
//! | `bin/pspd-load.rs` | runs a load on a running region |
//! | `bin/bench-agents.rs` | runs `agents/` with more and more agents |
//! | `bin/bench-peers.rs` | runs `comparison/` |
//! | `bin/bench-ours.rs` | runs `sweep/` |
//! | `bin/bench-growth.rs` | runs `growth/` |
//!
//! Compare results only within one run: machines differ, and so does the same machine at different times.

pub mod agents;
pub mod comparison;
pub mod data;
pub mod dev_region;
pub mod growth;
pub mod load;
pub mod logins;
pub mod peers;
pub mod procs;
pub mod store;
pub mod sweep;
