//! Reads the frames of an export as they arrive from a node.

use bytes::Bytes;
use client::{Call, Http};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use http::Method;
use model::backup::Frame;
use model::placement::SlotRange;
use reqwest::Response;

/// How often an export is read at most, if it breaks off each time.
const MAX_READS: usize = 3;
/// The text of the problem of an export that ends too early.
const BROKE_OFF: &str = "a node's answer broke off";

/// Repeats a read whose answer broke off, as it does when the replica moves away or its node stops.
pub(crate) async fn with_retries<T, Read>(read: impl Fn() -> Read) -> Result<T, Problem>
where
    Read: Future<Output = Result<T, Problem>>,
{
    for _ in 1..MAX_READS {
        match read().await {
            Err(problem)
                if problem.exit() == Exit::Unavailable && problem.to_string() == BROKE_OFF =>
            {
                console::note(&format!("{BROKE_OFF}: reading again"));
            }
            ended => return ended,
        }
    }
    read().await
}

/// The frames of an export, as they arrive.
pub(crate) struct Frames {
    response: Response,
    /// Received bytes that are not read yet.
    rest: Bytes,
    /// A frame that was read ahead.
    first: Option<Box<Frame>>,
}

impl Frames {
    pub(crate) async fn open(
        servers: &Http,
        server: &str,
        call: &Call<'_>,
    ) -> Result<Self, Problem> {
        let response = servers.stream(server, call).await?;
        Ok(Self {
            response,
            rest: Bytes::new(),
            first: None,
        })
    }

    /// Requests a path with `GET`.
    pub(crate) async fn get(servers: &Http, server: &str, path: &str) -> Result<Self, Problem> {
        Self::open(servers, server, &Call::new(Method::GET, path)).await
    }

    /// Reads the [`Frame::Slots`] with which the export of a shard begins after a split.
    pub(crate) async fn slots(&mut self) -> Result<Option<SlotRange>, Problem> {
        match self.next().await? {
            Frame::Slots(slots) => Ok(Some(slots)),
            first => {
                self.first = Some(Box::new(first));
                Ok(None)
            }
        }
    }

    /// The next frame. [`Frame::End`] is the last one. An answer that ends without it is incomplete.
    pub(crate) async fn next(&mut self) -> Result<Frame, Problem> {
        if let Some(first) = self.first.take() {
            return Ok(*first);
        }
        loop {
            let frame = Frame::read(&mut self.rest);
            let frame = frame.or_problem(Exit::Failed, || "a node's answer is damaged")?;
            if let Some(frame) = frame {
                return Ok(frame);
            }
            let broke_off = || Problem::new(Exit::Unavailable, BROKE_OFF);
            let piece = self.response.chunk().await;
            let piece = piece.map_err(|error| broke_off().because(error.without_url()))?;
            let piece = piece.ok_or_else(broke_off)?;
            if self.rest.is_empty() {
                self.rest = piece;
            } else {
                self.rest = [&self.rest[..], &piece].concat().into();
            }
        }
    }
}
