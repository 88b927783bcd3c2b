//! The requests and answers of the HTTP API, as types.

pub mod admin;
pub mod export;
pub mod invoices;
mod json;
pub mod keys;
pub mod limits;
pub mod records;
pub mod scale;
pub mod tenants;
pub mod usage;

pub use json::{Open, to_json};
