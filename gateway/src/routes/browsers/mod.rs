//! The routes of hosted browsers. A cluster without workers responds like the reference implementation's lite server.
//!
//! | file | routes |
//! |---|---|
//! | `connect.rs` | CDP: `connect`, and the stable address of a session |
//! | `running.rs` | lists and closes browsers |
//! | `files.rs` | uploads and downloads |
//! | `proxy.rs` | the proxy of a session's browsers |
//! | `allowed_hosts.rs` | the hosts that they may reach |
//! | `mcp.rs`, `fetch.rs`, `call_log.rs` | page tools; single HTTP requests; the log of both |
//! | `capture.rs` | saves or copies a browser's login |
//! | `people.rs` | live view, and logging in again |
//! | `checks.rs` | checks and their schedules |
//! | `workers.rs` | a worker's tunnel and leases |
//! | `target.rs`, `creation.rs`, `socket.rs` | no route: finds a request's browser; creates its session; relays a WebSocket |
//! | `page_calls.rs` | no route: relays and logs a call of a page tool or of `fetch` |

pub(super) mod allowed_hosts;
pub(super) mod call_log;
pub(super) mod capture;
pub(super) mod checks;
pub(super) mod connect;
mod creation;
pub(super) mod fetch;
pub(super) mod files;
pub(super) mod mcp;
mod page_calls;
pub(super) mod people;
pub(super) mod proxy;
pub(super) mod running;
mod socket;
pub(super) mod target;
pub(super) mod workers;
