//! The requests and answers of the HTTP API, as types.

pub mod export;
pub mod limits;
pub mod scale;
