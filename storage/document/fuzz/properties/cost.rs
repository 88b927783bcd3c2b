//! The bounds of a conversion's output and memory. The fuzzer's timeout bounds its time.
//!
//! Memory is the peak of allocated bytes. A growing buffer counts with its old and its new capacity, which is up to
//! three times the memory that a node uses for it.

use document::{DocumentError, MAX_CONVERTED_BYTES};

/// Memory for each byte of input and output.
const BYTES_PER_BYTE: usize = 20;
/// Memory for the fields of one object, whose number is limited.
const FIXED_BYTES: usize = 2 * 1024 * 1024;
/// A conversion that fails may have written up to the limit: in one growing buffer, and one finished part.
const REFUSED_OUTPUT_BYTES: usize = 4 * MAX_CONVERTED_BYTES;

/// Runs a conversion of `input` bytes, whose result has `size` bytes, and checks its bounds. `None` if it is refused.
#[track_caller]
pub(super) fn bounded<T>(
    input: usize,
    convert: impl FnOnce() -> Result<T, DocumentError>,
    size: impl FnOnce(&T) -> usize,
) -> Option<T> {
    let mut result = None;
    let allocations = allocation_counter::measure(|| result = Some(convert()));
    let result = result.expect("the conversion has run");
    let output = result.as_ref().ok().map(size);
    assert!(
        output.is_none_or(|bytes| bytes <= MAX_CONVERTED_BYTES),
        "{input} bytes became {output:?}"
    );
    let for_output = output.map_or(REFUSED_OUTPUT_BYTES, |bytes| bytes * BYTES_PER_BYTE);
    let allowed = input * BYTES_PER_BYTE + for_output + FIXED_BYTES;
    let peak = allocations.bytes_max;
    assert!(
        peak <= allowed as u64,
        "{input} bytes became {output:?} with {peak} bytes of memory; {allowed} are allowed"
    );
    if let Err(error) = &result {
        assert!(error.is_client_error(), "{error}");
        assert!(error.to_string().len() < 4096, "an error repeats its input");
    }
    result.ok()
}
