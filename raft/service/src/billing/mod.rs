//! What tenants owe.
//!
//! | module | what |
//! |---|---|
//! | `activations.rs` | `Activations` records a session's first read in a month |
//! | `ledgers/` | `Ledgers` books activations, and makes invoices |
//! | `spending_caps/` | `SpendingCaps` gets shards the rights to activate sessions below a tenant's cap |
//! | `changed.rs` | `ChangedLedgers` remembers which ledgers may have events to send |
//! | `sink/` | `SinkQueue` has the events that a usage sink lacks; `Notices` closes invoices, and finds marks |
//! | `heartbeats.rs` | `Heartbeats` records that the region works, so that its outages show |

pub(crate) mod activations;
pub(crate) mod changed;
pub(crate) mod heartbeats;
pub(crate) mod ledgers;
pub(crate) mod sink;
pub(crate) mod spending_caps;
