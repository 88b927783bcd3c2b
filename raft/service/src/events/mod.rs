//! The events of sessions, for audit logs and webhooks. `docs/design/events.md` has the guarantees.
//!
//! | file | what |
//! |---|---|
//! | `alerter.rs` | checks the health of the sessions that are due, and fires their alerts |
//! | `relay.rs` | brings the events of a shard to their tenants' ledgers |
//! | `details.rs` | seals and opens the name and the site in an event |

pub(crate) mod alerter;
pub(crate) mod details;
pub(crate) mod relay;
