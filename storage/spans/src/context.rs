//! The ids by which a span names its parent: in a header, between nodes, and in the task that is being polled.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

/// The ids of a sampled span and of its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContext {
    /// The id of the trace.
    pub trace: [u8; 16],
    /// The id of the span.
    pub span: [u8; 8],
}

impl SpanContext {
    /// Reads the header `traceparent` of W3C Trace Context: the caller's span, and whether it is sampled. `None` if the
    /// header is invalid.
    pub(crate) fn parse(header: &[u8]) -> Option<(Self, bool)> {
        let mut fields = header.trim_ascii().split(|byte| *byte == b'-');
        let [version] = hex_field(fields.next()?)?;
        let trace: [u8; 16] = hex_field(fields.next()?)?;
        let span: [u8; 8] = hex_field(fields.next()?)?;
        let [flags] = hex_field(fields.next()?)?;
        // Later versions may add fields.
        let is_valid = version != 0xff && (version != 0 || fields.next().is_none());
        (is_valid && trace != [0; 16] && span != [0; 8])
            .then_some((Self { trace, span }, flags & 1 == 1))
    }

    /// The form in which nodes send it to each other.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..16].copy_from_slice(&self.trace);
        bytes[16..].copy_from_slice(&self.span);
        bytes
    }

    /// Reads [`Self::to_bytes`] at the start of a message, and returns the rest of it too.
    #[must_use]
    pub fn split_from(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (&trace, rest) = bytes.split_first_chunk()?;
        let (&span, rest) = rest.split_first_chunk()?;
        Some((Self { trace, span }, rest))
    }
}

fn hex_field<const BYTES: usize>(digits: &[u8]) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    hex::decode_to_slice(digits, &mut bytes).ok()?;
    Some(bytes)
}

thread_local! {
    static CURRENT: Cell<Option<SpanContext>> = const { Cell::new(None) };
}

/// The span [`within`] which the caller runs. A spawned task inherits none.
#[must_use]
pub fn current() -> Option<SpanContext> {
    CURRENT.get()
}

/// Runs `work` with `context` as the [`current`] one. It must be pinned, so that a large future is not copied.
pub fn within<F: Future + Unpin>(
    context: Option<SpanContext>,
    mut work: F,
) -> impl Future<Output = F::Output> {
    poll_fn(move |waker| {
        let _outer = context.map(|context| Restore(CURRENT.replace(Some(context))));
        Pin::new(&mut work).poll(waker)
    })
}

/// Puts the outer context back, also after a panic.
struct Restore(Option<SpanContext>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    const CONTEXT: SpanContext = SpanContext {
        trace: [0xab; 16],
        span: [0x12; 8],
    };

    #[test]
    fn a_header_is_read_as_the_standard_says() {
        let (trace, span) = ("ab".repeat(16), "12".repeat(8));
        let parsed = |text: &str| SpanContext::parse(text.as_bytes());
        for (header, is_sampled) in [
            (format!("00-{trace}-{span}-01"), true),
            (format!(" 00-{trace}-{span}-03 "), true),
            (format!("00-{trace}-{span}-02"), false),
            (format!("01-{trace}-{span}-01-more"), true),
        ] {
            assert_eq!(parsed(&header), Some((CONTEXT, is_sampled)), "{header}");
        }
        for header in [
            String::new(),
            format!("00-{trace}-{span}"),
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{trace}0-{span}-01"),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
        ] {
            assert_eq!(parsed(&header), None, "{header}");
        }
    }

    #[test]
    fn a_context_is_split_from_a_message() {
        let message = [&CONTEXT.to_bytes()[..], b"body"].concat();
        assert_eq!(
            SpanContext::split_from(&message),
            Some((CONTEXT, &b"body"[..]))
        );
        assert_eq!(SpanContext::split_from(&message[..23]), None);
    }

    #[tokio::test]
    async fn work_that_is_polled_beside_a_span_is_not_within_it() {
        let seen = async || {
            tokio::task::yield_now().await;
            current()
        };
        let inside = pin!(seen());
        let both = tokio::join!(within(Some(CONTEXT), inside), seen());
        assert_eq!(both, (Some(CONTEXT), None));
    }
}
