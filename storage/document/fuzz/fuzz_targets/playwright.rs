//! Fuzzes the import and export of Playwright's storage states. `properties::playwright` has the checks.
//!
//! Run it with `cargo +nightly fuzz run playwright` in the folder of the crate `document`.

#![no_main]

#[expect(dead_code, reason = "each target uses one of the functions")]
#[path = "../properties.rs"]
mod properties;

libfuzzer_sys::fuzz_target!(|data: &[u8]| properties::playwright(data));
