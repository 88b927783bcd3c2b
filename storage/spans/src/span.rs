//! One step of a traced request. It ends when it is dropped.

use primitives::id::GroupId;
use tokio::time::Instant;

use crate::{SpanContext, current, recorder};

/// A span's side of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It is no call.
    Internal,
    /// It answers one.
    Server,
    /// It waits for the answer.
    Client,
}

/// The value of an attribute. There is no variant for a text of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// A text of the program.
    Constant(&'static str),
    /// A count, a status or the id of a node.
    Number(u64),
    /// A group.
    Group(GroupId),
}

/// What is exported of a span.
#[derive(Debug)]
pub struct SpanData {
    /// Its ids.
    pub context: SpanContext,
    /// The id of its parent. `None` for the first span of a trace.
    pub parent: Option<[u8; 8]>,
    /// The step.
    pub name: &'static str,
    /// Its side of a call.
    pub kind: Kind,
    /// When it began.
    pub began: Instant,
    /// When it ended.
    pub ended: Instant,
    /// Its attributes.
    pub attributes: Vec<(&'static str, Value)>,
    /// Whether the step has failed.
    pub has_failed: bool,
}

/// A span in progress, or nothing if its request is not traced.
#[derive(Debug)]
#[must_use = "a span ends when it is dropped"]
pub struct Span(Option<Box<SpanData>>);

impl Span {
    /// The first span of a client's request on this node. A valid `traceparent` decides whether it is traced.
    pub fn of_request<'a>(
        name: &'static str,
        traceparent: impl FnOnce() -> Option<&'a [u8]>,
    ) -> Self {
        if !recorder::is_on() {
            return Self(None);
        }
        match traceparent().and_then(SpanContext::parse) {
            Some((parent, is_sampled)) => {
                Self::below(is_sampled.then_some(parent), name, Kind::Server)
            }
            None if recorder::samples() => Self::begin(rand::random(), None, name, Kind::Server),
            None => Self(None),
        }
    }

    /// A child of the [`current`] span.
    pub fn child(name: &'static str, kind: Kind) -> Self {
        Self::below(current(), name, kind)
    }

    /// A child of a span of another task or node.
    pub fn below(parent: Option<SpanContext>, name: &'static str, kind: Kind) -> Self {
        match parent {
            Some(parent) if recorder::is_on() => {
                Self::begin(parent.trace, Some(parent.span), name, kind)
            }
            _ => Self(None),
        }
    }

    fn begin(trace: [u8; 16], parent: Option<[u8; 8]>, name: &'static str, kind: Kind) -> Self {
        let (span, now) = (rand::random(), Instant::now());
        Self(Some(Box::new(SpanData {
            context: SpanContext { trace, span },
            parent,
            name,
            kind,
            began: now,
            ended: now,
            attributes: Vec::new(),
            has_failed: false,
        })))
    }

    /// Its ids, for its children.
    #[must_use]
    pub fn context(&self) -> Option<SpanContext> {
        self.0.as_ref().map(|data| data.context)
    }

    /// Adds an attribute.
    pub fn set(&mut self, key: &'static str, value: Value) {
        if let Some(data) = &mut self.0 {
            data.attributes.push((key, value));
        }
    }

    /// The same span with the group that it works on.
    pub fn in_group(mut self, group: GroupId) -> Self {
        self.set("psp.group", Value::Group(group));
        self
    }

    /// Marks the step as failed, with a word for the cause.
    pub fn fail(&mut self, cause: &'static str) {
        self.set("error.type", Value::Constant(cause));
        if let Some(data) = &mut self.0 {
            data.has_failed = true;
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(mut data) = self.0.take() {
            data.ended = Instant::now();
            recorder::record(*data);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MAX_QUEUED_SPANS, start, take};

    /// One test, because the recorder belongs to the process.
    #[test]
    fn only_sampled_requests_are_recorded_and_a_full_queue_counts_the_rest() {
        let request = |flags: &str| {
            let header = format!("00-{}-{}-{flags}", "ab".repeat(16), "12".repeat(8));
            Span::of_request("request", || Some(header.as_bytes()))
        };
        assert_eq!(request("01").context(), None, "recording has not started");
        start(0);
        assert_eq!(request("00").context(), None);
        assert_eq!(Span::of_request("request", || None).context(), None);
        let first = request("01");
        for _ in 0..MAX_QUEUED_SPANS + 2 {
            drop(Span::below(first.context(), "step", Kind::Internal));
        }
        let taken = take();
        assert_eq!((taken.spans.len(), taken.dropped), (MAX_QUEUED_SPANS, 2));
        assert_eq!(taken.spans[0].parent, first.context().map(|it| it.span));
        drop(first);
        let [last] = &take().spans[..] else {
            panic!("one span has ended")
        };
        assert_eq!(
            (last.context.trace, last.parent),
            ([0xab; 16], Some([0x12; 8]))
        );
    }
}
