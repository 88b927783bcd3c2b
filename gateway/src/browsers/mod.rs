//! Admits hosted browsers, and gives them to workers. `docs/design/browsers.md` has the reasons.
//!
//! | file | what |
//! |---|---|
//! | `admission.rs` | which tenants may have a browser, and where |
//! | `start.rs` | finds or starts the browser of a session |
//! | `settings.rs`, `proxy.rs` | the proxy and the allowed hosts of a session's browsers; checks a given proxy |
//! | `remote.rs` | requests to a running browser |
//! | `tokens.rs` | the tokens with which a worker uses a leased session |
//! | `tickets.rs` | addresses that need no key |
//! | `checks.rs` | runs checks, on request and by schedule |

pub(crate) mod admission;
pub(crate) mod checks;
pub(crate) mod proxy;
pub(crate) mod remote;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod tickets;
pub(crate) mod tokens;
