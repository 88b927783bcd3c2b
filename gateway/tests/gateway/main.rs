//! Tests of the gateway over real sockets, with a store in memory. They are one binary, so that it is linked once.

#![expect(clippy::panic, reason = "helpers of tests fail as tests do")]

mod auth;
mod cached_loads;
mod client;
mod contract;
mod corpus;
mod credentials;
mod fake;
mod fake_activity;
mod fake_sharing;
mod floods;
mod http1;
mod http2;
mod http3;
mod limits;
mod openapi;
mod routing;
mod schema;
mod setup;
mod sharing;
mod spoofed;
mod tenants;
mod watch;
