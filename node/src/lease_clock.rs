//! The clock of region leases. Only a build for tests can change its speed.

/// The speed of the clock with which this region's nodes count region leases: 1, unless a test sets it with
/// `PSP_TEST_CLOCKS=eu=0.9,us=1.1`.
#[cfg(feature = "testing")]
pub(crate) fn rate(region: &str) -> f64 {
    let rates = std::env::var_os("PSP_TEST_CLOCKS").unwrap_or_default();
    let rates = rates.to_string_lossy();
    let mut rates = rates.split(',').filter_map(|it| it.split_once('='));
    let own = rates.find(|(of, _)| *of == region);
    own.and_then(|(_, rate)| rate.parse().ok()).unwrap_or(1.0)
}

/// The speed of the clock with which this region's nodes count region leases.
#[cfg(not(feature = "testing"))]
pub(crate) const fn rate(_region: &str) -> f64 {
    1.0
}
