//! The HTTP client with which commands and backups call a cluster.

mod authorities;
mod cluster;
mod endpoints;
mod failures;
mod http;
mod proxy;
mod race;
mod report;

pub use crate::authorities::{builder, public_authorities};
pub use crate::cluster::*;
pub use crate::http::*;
pub use crate::report::unreported;
