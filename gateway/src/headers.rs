//! The headers that both the admission of a request and its handler use.

use http::{HeaderMap, HeaderName};

/// `Prefer`.
pub(crate) const PREFER: HeaderName = HeaderName::from_static("prefer");
/// `PSP-Lock`.
pub(crate) const LOCK: HeaderName = HeaderName::from_static("psp-lock");
/// `Idempotency-Replayed`.
pub(crate) const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
/// The preference that marks a load, a save or a watch as part of a rotation.
pub(crate) const ROTATION: &str = "rotation";

/// Whether `Prefer` has this preference.
pub(crate) fn has_preference(headers: &HeaderMap, preference: &str) -> bool {
    let values = headers.get_all(PREFER).into_iter();
    let mut parts = values.flat_map(|value| value.to_str().unwrap_or_default().split([',', ';']));
    parts.any(|part| part.trim().eq_ignore_ascii_case(preference))
}
