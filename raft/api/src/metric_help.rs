//! A table of the help texts of metrics. It registers no series, and does not check that a described metric exists.

/// Describes metrics to the recorder of the process. Each row has the help text as its comment, then the kind, the
/// name, and the unit if there is one. The calling crate must depend on `metrics`.
#[macro_export]
macro_rules! describe_metrics {
    ($($(#[doc = $help:literal])+ $kind:ident $name:literal $(in $unit:ident)?;)*) => {$(
        let help = concat!($($help),+).trim_ascii();
        $crate::describe_metrics!(@$kind $name, $(metrics::Unit::$unit,)? help);
    )*};
    (@counter $($argument:expr),*) => { metrics::describe_counter!($($argument),*) };
    (@gauge $($argument:expr),*) => { metrics::describe_gauge!($($argument),*) };
    (@histogram $($argument:expr),*) => { metrics::describe_histogram!($($argument),*) };
}
