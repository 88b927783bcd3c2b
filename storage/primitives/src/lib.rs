//! Ids, names, times and limits: the small types that documents and the replicated state share. Like `model`, this
//! crate has no I/O, no clock and no randomness.

#![warn(
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm
)]

pub mod calendar;
pub mod codec;
pub mod date;
pub mod id;
pub mod limits;
pub mod name;
pub mod tagged;
pub mod time;
pub mod units;
