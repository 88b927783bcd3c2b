//! What the agents asked of one session or name, and what they were told. All times are those of a perfect clock.

use std::collections::BTreeSet;
use std::time::Duration;

use model::id::{SessionId, Version};
use model::sharing::LockToken;
use model::time::UnixMillis;

use crate::sim::regions::history::Marks;

/// A takeover or a restore begins a new block of so many epochs. Moves and undeletions stay within their block.
pub(super) const EPOCHS_PER_BRANCH: u32 = 1 << 19;
/// The first epoch of restored sessions.
pub(super) const RESTORED_EPOCH: u32 = 1 << 31;

/// A position in [`History::tokens`]. The tokens themselves differ between two runs of a seed.
pub(super) type TokenNumber = usize;

/// What an agent asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Acquire {
        ttl: Duration,
        wait: Duration,
    },
    /// Always has the `ttl` of the lock, so that it never shortens the lock.
    Renew {
        ttl: Duration,
    },
    Release,
    Break,
    /// Adds this mark to the document.
    Write(u64),
    /// A write of equal content.
    Touch,
    Delete,
}

impl Request {
    /// Whether the lock of another agent must keep the request out.
    pub(super) const fn is_write(self) -> bool {
        matches!(self, Self::Write(_) | Self::Touch | Self::Delete)
    }
}

/// An acknowledgment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) session: SessionId,
    pub(super) version: Version,
    /// The promised end of a lock that was taken or renewed.
    pub(super) until: Option<UnixMillis>,
}

impl Reply {
    /// A number that rises with each takeover and restore of the session.
    pub(super) const fn branch(self) -> u32 {
        self.version.epoch / EPOCHS_PER_BRANCH
    }

    /// The number of the loss after which the session was last taken over. Each loss owns two branches.
    pub(super) const fn loss(self) -> u32 {
        self.branch() / 2
    }

    /// Whether a takeover, and no restore, lies between an earlier reply and this one.
    pub(super) fn is_takeover_of(self, earlier: Self) -> bool {
        self.session == earlier.session
            && self.branch() > earlier.branch()
            && self.version.epoch < RESTORED_EPOCH
    }
}

/// How an operation ended. The refusals say that nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done(Reply),
    Locked,
    LockLost,
    NotFound,
    Unavailable,
    Unknown,
}

/// A request with all its repetitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operation {
    pub(super) request: Request,
    /// The token that was sent, or that a [`Request::Acquire`] got.
    pub(super) token: Option<TokenNumber>,
    pub(super) began: UnixMillis,
    pub(super) ended: UnixMillis,
    /// The latest time at which a try may apply.
    pub(super) not_after: UnixMillis,
    pub(super) outcome: Outcome,
}

impl Operation {
    pub(super) const fn reply(&self) -> Option<Reply> {
        if let Outcome::Done(reply) = self.outcome {
            Some(reply)
        } else {
            None
        }
    }

    pub(super) const fn is_acquire(&self) -> bool {
        matches!(self.request, Request::Acquire { .. })
    }

    /// Whether it surely took effect before `later`: by time, or by the versions of one session.
    pub(super) fn precedes(&self, later: &Self) -> bool {
        let positions = self.position().zip(later.position());
        self.ended < later.began
            || positions.is_some_and(|(first, second)| {
                first.session == second.session && first.version < second.version
            })
    }

    /// The reply, if its version says when the request took effect. A repeated release may name a later one.
    fn position(&self) -> Option<Reply> {
        self.reply()
            .filter(|_| self.is_acquire() || self.request.is_write())
    }
}

/// The history of one session or name.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Whether another region can take its sessions over.
    pub(super) has_copies: bool,
    /// Whether its locks survive a takeover, as with `geo-sync`.
    pub(super) keeps_locks: bool,
    /// The numbers of the losses that were declared while another region was lost. These may end any lock.
    pub(super) double_losses: BTreeSet<u32>,
    /// In the order of their ends.
    pub(super) operations: Vec<Operation>,
    /// Each token that an agent got.
    pub(super) tokens: Vec<LockToken>,
    /// Number of marks that were given to writes so far.
    pub(super) marks: u64,
    /// The marks that any document has shown.
    pub(super) shown: Marks,
    /// The first answer that is wrong whatever else happened.
    pub(super) wrong_answer: Option<String>,
}

impl History {
    /// The number of a token, which may be new.
    pub(super) fn number_of(&mut self, token: LockToken) -> TokenNumber {
        let known = self.tokens.iter().position(|known| *known == token);
        known.unwrap_or_else(|| {
            self.tokens.push(token);
            self.tokens.len() - 1
        })
    }

    /// Whether the operation was acknowledged, or a document has shown its mark.
    pub(super) fn is_taken(&self, op: &Operation) -> bool {
        op.reply().is_some()
            || matches!(op.request, Request::Write(mark) if self.shown.contains(&mark))
    }
}
