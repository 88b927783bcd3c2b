//! The spans of distributed traces: their context, its way through a task, and the queue of those that have ended.
//!
//! Nothing is recorded before [`start`]. Until then, and for a request that is not sampled, a [`Span`] is empty and
//! allocates nothing. The crate `node` exports the queue.
//!
//! A span cannot hold a key, a name or a stored value: its name and its [`Value`]s are constants of the program, numbers
//! and ids of groups.

mod context;
mod recorder;
mod span;

pub use context::{SpanContext, current, within};
pub use recorder::{MAX_QUEUED_SPANS, Taken, is_on, start, take};
pub use span::{Kind, Span, SpanData, Value};
