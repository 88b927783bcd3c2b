//! The metadata of a group: its vote, its purged and committed log ids, and which entries it has.
//!
//! The same rules update it in three places: for the caller when an operation is queued, for the writer when it is
//! written, and in recovery when it is read. Each segment begins with the metadata of all groups, so older segments can
//! be deleted. Recovery compares it with what it has replayed. Payloads and locations of entries are not part of it.

use std::collections::VecDeque;

use super::format::{u32_at, u64_at};
use super::types::{LogId, LogState, Vote};

/// The range of entries from `first` to `next` (exclusive), and the leaders that made them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) next: u64,
    /// The log id of the first entry of each leader. The first of these entries may be before `first`. Empty if and
    /// only if the range is.
    leaders: VecDeque<LogId>,
}

/// The metadata of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupMetadata {
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    pub(crate) span: Span,
}

impl Span {
    pub(crate) fn is_empty(&self) -> bool {
        self.first == self.next
    }

    /// Returns the id of the entry at `index`, if the range has it.
    pub(crate) fn id(&self, index: u64) -> Option<LogId> {
        if index < self.first || index >= self.next {
            return None;
        }
        let after = self.leaders.partition_point(|run| run.index <= index);
        let run = self.leaders[after
            .checked_sub(1)
            .expect("the first leader began at or before the first entry")];
        Some(LogId { index, ..run })
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.next.checked_sub(1).and_then(|last| self.id(last))
    }

    /// Returns the log id of the first entry of each leader. For the oldest leader, this is the first entry that is
    /// left.
    pub(crate) fn leader_starts(&self) -> impl Iterator<Item = LogId> + '_ {
        self.leaders.iter().map(|run| LogId {
            index: run.index.max(self.first),
            ..*run
        })
    }

    fn append(&mut self, id: LogId) {
        if self.is_empty() {
            self.first = id.index;
        }
        if self.leaders.back().is_none_or(|run| !run.same_leader(&id)) {
            self.leaders.push_back(id);
        }
        self.next = id.index + 1;
    }

    /// Removes the entries from `next` on.
    fn truncate(&mut self, next: u64) {
        if next < self.next {
            self.next = next.max(self.first);
            while self
                .leaders
                .back()
                .is_some_and(|run| run.index >= self.next)
                || self.is_empty()
            {
                if self.leaders.pop_back().is_none() {
                    break;
                }
            }
        }
    }

    /// Removes the entries before `first`.
    fn purge(&mut self, first: u64) {
        if first >= self.next {
            (self.first, self.next) = (first, first);
            self.leaders.clear();
        } else if first > self.first {
            self.first = first;
            while self.leaders.get(1).is_some_and(|run| run.index <= first) {
                self.leaders.pop_front();
            }
        }
    }
}

impl GroupMetadata {
    /// Whether the next entry may have this index. In a log without entries, any index is valid that is not purged.
    pub(crate) fn accepts(&self, index: u64) -> bool {
        if self.span.is_empty() {
            self.purged.is_none_or(|purged| index > purged.index)
        } else {
            index == self.span.next
        }
    }

    pub(crate) fn append(&mut self, id: LogId) {
        self.span.append(id);
    }

    /// Removes the entries from `next` on.
    pub(crate) fn truncate(&mut self, next: u64) {
        self.span.truncate(next);
    }

    /// Removes the entries up to and including `upto`. Returns `false` if that changes nothing.
    pub(crate) fn purge(&mut self, upto: LogId) -> bool {
        let further = self.purged.is_none_or(|purged| purged.index < upto.index);
        if further {
            self.purged = Some(upto);
            self.span.purge(upto.index + 1);
        }
        further
    }

    pub(crate) fn state(&self) -> LogState {
        LogState {
            last: self.span.last().or(self.purged),
            purged: self.purged,
        }
    }

    /// Encodes the metadata for a checkpoint.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(88 + 24 * self.span.leaders.len());
        let vote = self
            .vote
            .map_or(0, |vote| if vote.committed { 3 } else { 1 });
        let flags =
            vote | u32::from(self.purged.is_some()) << 2 | u32::from(self.committed.is_some()) << 3;
        out.extend_from_slice(&flags.to_le_bytes());
        let runs = u32::try_from(self.span.leaders.len())
            .expect("each leader has an entry, and a log has fewer than 2^32");
        out.extend_from_slice(&runs.to_le_bytes());
        let vote = self.vote.map_or((0, 0), |vote| (vote.term, vote.node));
        let nothing = LogId::new(0, 0, 0);
        let ids = [
            self.purged.unwrap_or(nothing),
            self.committed.unwrap_or(nothing),
        ];
        let numbers = [vote.0, vote.1, self.span.first, self.span.next];
        let ids = ids
            .iter()
            .chain(&self.span.leaders)
            .flat_map(|id| [id.term, id.node, id.index]);
        for number in numbers.into_iter().chain(ids) {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out
    }

    /// Decodes what [`GroupMetadata::encode`] wrote. Returns `None` for any other bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (flags, runs) = (u32_at(bytes.get(..8)?, 0), u32_at(bytes, 4) as usize);
        if bytes.len() != 88 + 24 * runs || flags > 15 {
            return None;
        }
        let id = |at: usize| LogId {
            term: u64_at(bytes, at),
            node: u64_at(bytes, at + 8),
            index: u64_at(bytes, at + 16),
        };
        let vote = Vote {
            term: u64_at(bytes, 8),
            node: u64_at(bytes, 16),
            committed: flags & 2 != 0,
        };
        let leaders = (0..runs).map(|run| id(88 + 24 * run)).collect();
        let span = Span {
            first: u64_at(bytes, 24),
            next: u64_at(bytes, 32),
            leaders,
        };
        let is_consistent = span.first <= span.next
            && span.is_empty() == span.leaders.is_empty()
            && span
                .leaders
                .front()
                .is_none_or(|run| run.index <= span.first);
        is_consistent.then_some(Self {
            vote: (flags & 1 != 0).then_some(vote),
            purged: (flags & 4 != 0).then(|| id(40)),
            committed: (flags & 8 != 0).then(|| id(64)),
            span,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId {
            term,
            node: 1,
            index,
        }
    }

    fn marks(terms: &[u64]) -> GroupMetadata {
        let mut marks = GroupMetadata::default();
        for (index, term) in (5..).zip(terms) {
            assert!(marks.accepts(index));
            marks.append(id(*term, index));
        }
        marks
    }

    #[test]
    fn log_ids_follow_from_the_leaders() {
        let marks = marks(&[1, 1, 2, 3, 3]);
        assert_eq!(marks.span.id(6), Some(id(1, 6)));
        assert_eq!(marks.span.id(7), Some(id(2, 7)));
        assert_eq!(marks.span.last(), Some(id(3, 9)));
        assert_eq!((marks.span.id(4), marks.span.id(10)), (None, None));
        assert!(!marks.accepts(9) && marks.accepts(10) && !marks.accepts(11));
    }

    #[test]
    fn truncate_and_purge_remove_leaders() {
        let mut marks = marks(&[1, 1, 2, 3, 3]);
        marks.truncate(8);
        assert_eq!(marks.span.last(), Some(id(2, 7)));
        assert!(marks.purge(id(1, 5)));
        assert!(!marks.purge(id(1, 5)));
        assert_eq!(
            marks.span.leader_starts().collect::<Vec<_>>(),
            [id(1, 6), id(2, 7)]
        );
        marks.truncate(0);
        assert!(marks.span.is_empty());
        assert_eq!(
            marks.state(),
            LogState {
                last: Some(id(1, 5)),
                purged: Some(id(1, 5))
            }
        );
        assert!(!marks.accepts(5) && marks.accepts(6) && marks.accepts(60));
        marks.append(id(4, 60));
        assert!(marks.purge(id(5, 80)));
        assert!(marks.span.is_empty());
        assert_eq!(marks.state().last, Some(id(5, 80)));
    }

    #[test]
    fn a_purge_before_the_first_entry_keeps_it() {
        let mut marks = marks(&[1]);
        assert!(marks.purge(id(1, 1)));
        assert_eq!(marks.span.last(), Some(id(1, 5)));
    }

    #[test]
    fn a_checkpoint_survives_a_round_trip() {
        let mut full = marks(&[1, 2, 2, 9]);
        full.vote = Some(Vote {
            term: 9,
            node: 3,
            committed: true,
        });
        full.purge(id(1, 5));
        full.committed = Some(id(2, 7));
        for marks in [full, GroupMetadata::default(), marks(&[7])] {
            let bytes = marks.encode();
            assert_eq!(GroupMetadata::decode(&bytes), Some(marks));
            assert_eq!(GroupMetadata::decode(&bytes[1..]), None);
        }
    }
}
