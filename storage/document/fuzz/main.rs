//! Fuzzes the target of `properties::TARGETS` that the variable `TARGET` names. `make fuzz` builds and starts it.

#![no_main]

mod properties;

use std::sync::LazyLock;

static TARGET: LazyLock<properties::Target> =
    LazyLock::new(|| properties::Target::named(&std::env::var("TARGET").unwrap_or_default()));

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET.fuzz(data));
