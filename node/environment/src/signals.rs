//! The signals that end a node.
//!
//! After SIGTERM or SIGINT, this node alone ends, so it transfers its leaderships first. After SIGQUIT, all nodes end
//! together, and none does that. A second signal ends `stop.notice`; the other steps of the shutdown keep their time
//! limits.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// What ends: this node or the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// This node alone ends. It transfers its leaderships first.
    ThisNode,
    /// All nodes end at once. No leadership is transferred.
    AllNodes,
}

/// Receives the signals that end a node.
#[derive(Debug)]
pub struct Signals {
    term: Signal,
    int: Signal,
    quit: Signal,
}

impl Signals {
    /// Registers the handlers. After that, the signals do not end the process by themselves.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            term: signal(SignalKind::terminate())?,
            int: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    pub async fn next(&mut self) -> Stop {
        tokio::select! {
            _ = self.term.recv() => Stop::ThisNode,
            _ = self.int.recv() => Stop::ThisNode,
            _ = self.quit.recv() => Stop::AllNodes,
        }
    }
}
