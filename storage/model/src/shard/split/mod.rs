//! Divides a shard in two. Since format 15; `docs/design/splits.md` has the design.
//!
//! | file | content |
//! |---|---|
//! | `ownership.rs` | the slot of each row and command; the rows that a child inherits |
//! | `views.rs` | the state without the rows of other shards, for reads and for `apply` |
//! | `counts.rs` | the part of each tenant's counters that goes to the child |
//! | `prune.rs` | drops the rows of the other half |
//!
//! Invariant: from the entry that divides on, each session is in one half, and each counter counts its own half.

mod counts;
mod ownership;
mod prune;
mod views;

pub use ownership::{is_for_other_shard, is_inherited, slot_of_command, slot_of_row};
pub(super) use views::OwnState;
pub use views::OwnView;

use bincode::{Decode, Encode};
use bytes::Bytes;

use super::{Command, Outcome, Rejection, ShardHead};
use crate::id::ShardId;
use crate::placement::{SlotRange, Split};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::time::UnixMillis;
use crate::{codec, tagged_fields};

/// What a shard's head has of its splits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitState {
    /// The shard's slots. `None` until it is split, unless it comes from a split.
    pub slots: Option<SlotRange>,
    /// Its part in a split that is under way.
    pub stage: Option<Box<Stage>>,
    /// The number of the erasure that takes the other half's keys from the disks, once they are dropped.
    pub erasure: u64,
}

tagged_fields!(SplitState { 1: slots, 2: stage, 3: erasure } optional {});

/// A shard's part in a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Stage {
    /// It counts the rows that it will give away, and has counted those before this key.
    Counting(Split, Key),
    /// It has counted all, and keeps the counts up to date.
    Counted(Split),
    /// It is divided, and has dropped the other half's rows before this key.
    Pruning(Key),
}

/// A step of a split. Each may be repeated, or come late. The outcome counts 1 if the same step must follow again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SplitStep {
    /// Counts the next rows that the split gives away.
    Count(Split),
    /// Gives the slots to the child.
    Divide(Split),
    /// Drops the next rows of the other half.
    Prune,
}

/// A new shard. Its state is that of its parent after the entry, with only the [inherited](is_inherited) kinds of rows,
/// and these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// Its number.
    pub shard: ShardId,
    /// Its head and counters.
    pub rows: Vec<(Key, Bytes)>,
}

impl SplitState {
    /// That of a shard.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(ShardHead::load(state)?.split.0)
    }

    /// Whether the shard may still have rows of its other half.
    #[must_use]
    pub fn is_pruning(&self) -> bool {
        matches!(self.stage.as_deref(), Some(Stage::Pruning(_)))
    }

    /// Whether the parent of a split, or one of its children, has given these slots away.
    #[must_use]
    pub fn has_given_away(&self, given: SlotRange) -> bool {
        self.slots.is_some_and(|slots| !slots.overlaps(given))
    }

    /// Whether a command is about a slot of another shard.
    pub(super) fn refuses(&self, command: &Command) -> bool {
        self.slots
            .is_some_and(|own| is_for_other_shard(command, own))
    }
}

impl SplitStep {
    /// Applies the step to the state with all its rows. Sets `child` if it divides the shard.
    pub(super) fn apply(
        self,
        state: &mut impl StateWrite,
        now: UnixMillis,
        child: &mut Option<Child>,
    ) -> Result<Outcome, StateError> {
        let invalid = |why: &str| Ok(Outcome::Rejected(Rejection::Invalid(why.to_owned())));
        if child.is_some() {
            // The child is made from the state after the entry.
            return invalid("the shard was divided by the same entry");
        }
        let mut own = SplitState::load(state)?;
        let stage = match (self, own.stage.as_deref().copied()) {
            (Self::Count(split) | Self::Divide(split), _) if own.has_given_away(split.given) => {
                return Ok(Outcome::Done { changed: 0 });
            }
            (Self::Count(split), None) if own.slots.is_none_or(|slots| slots == split.whole()) => {
                Some(counts::count(state, split, counts::FIRST_ROW)?)
            }
            // After a recovery, the meta group may lack the split that has begun here, and later give the child another
            // number. The counts depend on the slots only.
            (Self::Count(split), Some(Stage::Counting(begun, from)))
                if begun.given == split.given =>
            {
                Some(counts::count(state, split, from)?)
            }
            (Self::Count(split), Some(Stage::Counted(begun))) if begun.given == split.given => {
                Some(Stage::Counted(split))
            }
            (Self::Divide(split), Some(Stage::Counted(begun))) if begun == split => {
                *child = Some(divide(state, split, now)?);
                return Ok(Outcome::Done { changed: 0 });
            }
            (Self::Prune, Some(Stage::Pruning(from))) => {
                let next = own
                    .slots
                    .map_or(Ok(None), |slots| prune::prune(state, slots, from, now))?;
                if next.is_none() {
                    own.erasure = super::encryption_keys::count_erasure(state)?;
                }
                next.map(Stage::Pruning)
            }
            (Self::Prune, _) => return Ok(Outcome::Done { changed: 0 }),
            (Self::Count(_) | Self::Divide(_), _) => {
                return invalid("the shard is at another step of a split");
            }
        };
        own.stage = stage.map(Box::new);
        let mut head = ShardHead::load(state)?;
        head.split.0 = own;
        state.put(Key::Head, codec::encode(&head));
        let continues = matches!(stage, Some(Stage::Counting(..) | Stage::Pruning(_)));
        Ok(Outcome::Done {
            changed: continues.into(),
        })
    }
}

/// Narrows the parent, and returns the child. It changes only rows that the child does not inherit.
fn divide(state: &mut impl StateWrite, split: Split, now: UnixMillis) -> Result<Child, StateError> {
    let mut rows = counts::divide(state, split, now)?;
    let mut head = ShardHead::load(state)?;
    head.split.stage = Some(Box::new(Stage::Pruning(prune::FIRST_ROW)));
    head.split.slots = Some(split.given);
    rows.push((Key::Head, codec::encode(&head)));
    head.split.slots = Some(split.kept);
    state.put(Key::Head, codec::encode(&head));
    Ok(Child {
        shard: split.child,
        rows,
    })
}

/// Up to `limit` rows from `from` on, and the key at which the next ones begin: in the same kind, or in the next of `kinds`.
fn page(
    state: &impl StateRead,
    kinds: &[Key],
    from: Key,
    limit: usize,
) -> Result<Page, StateError> {
    let mut rows = state.scan(&from, limit.saturating_add(1))?;
    let next = rows
        .split_off(rows.len().min(limit))
        .pop()
        .map(|(key, _)| key);
    let next = next.or_else(|| kinds.iter().copied().find(|first| *first > from));
    Ok(Page { rows, next })
}

struct Page {
    rows: Vec<(Key, Bytes)>,
    next: Option<Key>,
}
