//! The webhook endpoints of tenants. They and their queues are in each tenant's ledger. Since format 15.
//!
//! | file | what |
//! |---|---|
//! | `endpoints.rs` | `Endpoints` reads and changes endpoints, and tells the meta group which events they want |
//! | `targets.rs` | seals and opens the URLs and secrets |
//! | `queue.rs` | `WebhookQueue` has the deliveries that this node's sender should make |

pub(crate) mod endpoints;
pub(crate) mod queue;
pub(crate) mod targets;
