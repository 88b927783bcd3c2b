//! Ids, names, times, limits and the bounded cache: the small types that all crates share. Like `model`, this crate has
//! no I/O and no clock, and no result is random.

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
pub mod lru;
pub mod name;
pub mod scope;
pub mod sharing;
pub mod tagged;
pub mod time;
pub mod units;
