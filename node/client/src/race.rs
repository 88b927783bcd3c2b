//! Sends one request to several servers in turn: to the next one when an attempt has failed, or is silent for a while.
//!
//! Earlier attempts go on, because their servers may only be slow. Dropping the race cancels them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use reqwest::{RequestBuilder, Response};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The end of an attempt: the head of a response, or a failure.
pub(crate) struct Reply {
    pub(crate) server: String,
    /// Whether the attempt was marked as a retry.
    pub(crate) is_repeat: bool,
    pub(crate) sent: reqwest::Result<Response>,
}

/// The attempts of one request.
#[derive(Default)]
pub(crate) struct Race {
    /// The silence after which the next attempt begins. Without it, attempts never overlap.
    delay: Option<Duration>,
    known: BTreeSet<String>,
    waiting: VecDeque<String>,
    running: JoinSet<Reply>,
    has_overlapped: bool,
    is_closed: bool,
}

impl Race {
    pub(crate) fn new(servers: Vec<String>, delay: Option<Duration>) -> Self {
        let mut race = Self {
            delay,
            ..Self::default()
        };
        race.offer(servers);
        race
    }

    /// Adds those of the servers that are new.
    pub(crate) fn offer(&mut self, servers: Vec<String>) {
        for server in servers {
            if self.known.insert(server.clone()) {
                self.waiting.push_back(server);
            }
        }
    }

    /// Sends the next attempt to a server that has had one.
    pub(crate) fn again(&mut self, server: String) {
        self.is_closed = false;
        self.waiting.push_front(server);
    }

    /// Begins no further attempt. The race ends at the next silence.
    pub(crate) const fn close(&mut self) {
        self.is_closed = true;
    }

    /// Whether two attempts have run concurrently.
    pub(crate) const fn has_overlapped(&self) -> bool {
        self.has_overlapped
    }

    /// Begins attempts until one ends. `request` gets the server, and whether another attempt may still arrive.
    pub(crate) async fn next_reply(
        &mut self,
        request: impl Fn(&str, bool) -> RequestBuilder,
    ) -> Option<Reply> {
        if self.is_closed {
            return timeout(self.delay?, self.running.join_next())
                .await
                .ok()??
                .ok();
        }
        while let Some(server) = self.waiting.pop_front() {
            self.has_overlapped |= !self.running.is_empty();
            let is_repeat = self.has_overlapped;
            let sending = request(&server, is_repeat).send();
            self.running.spawn(async move {
                let sent = sending.await;
                Reply {
                    server,
                    is_repeat,
                    sent,
                }
            });
            let Some(delay) = self.delay else { break };
            // If many servers are silent, the cluster is probably slow, and more attempts would add to its load.
            let factor = u32::try_from(self.running.len().saturating_sub(2).max(1)).ok()?;
            if let Ok(ended) = timeout(delay * factor, self.running.join_next()).await {
                return ended?.ok();
            }
        }
        self.running.join_next().await?.ok()
    }
}
