//! The requests and answers of the HTTP API, as types. The gateway and the command line share them.
//!
//! The OpenAPI document is generated from these types: their doc comments are its descriptions, and their names are the
//! names of its schemas, which must not change.

pub mod access_log;
pub mod accounts;
pub mod activity;
pub mod admin;
pub mod agents;
pub mod backups;
pub mod browsers;
pub mod business;
pub mod credentials;
pub mod device;
pub mod document;
pub mod entries;
pub mod error;
pub mod export;
pub mod history;
pub mod invoices;
mod json;
pub mod keys;
pub mod limits;
mod members;
pub mod operators;
pub mod records;
pub mod scale;
pub mod server;
pub mod sessions;
pub mod sharing;
pub mod sign_in;
pub mod stripe;
pub mod tenants;
pub mod usage;
pub mod watch;
pub mod webhooks;

pub use json::{Open, to_json, to_text};
