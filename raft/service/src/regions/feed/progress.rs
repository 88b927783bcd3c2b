//! Tells another region up to where it has all changes of a shard's feed.
//!
//! Parts of the feed may arrive in any order. A region stores the sessions of a part that comes early, but does not
//! advance its own position, because it cannot know that nothing is missing before. The sender knows, and sends that
//! position separately ([`ProgressUpdates::next_update`]). One such update is under way at a time.

use model::time::UnixMillis;

/// What a region has recorded about its position in the feed.
pub(super) struct ProgressUpdates {
    /// The region has recorded that it has all changes up to here.
    recorded: u64,
    /// The end of the newest part that brought all changes there were, and the log time at which that was so.
    last_complete: Option<(u64, UnixMillis)>,
    /// An update of the position is under way.
    is_in_flight: bool,
}

impl ProgressUpdates {
    /// For a region that has recorded that it has all changes up to here.
    pub(super) const fn new(recorded: u64) -> Self {
        Self {
            recorded,
            last_complete: None,
            is_in_flight: false,
        }
    }

    /// The update to send if the region has all changes up to `there`: its position, and the log time at which these
    /// were all changes.
    pub(super) fn next_update(&mut self, there: u64) -> Option<(u64, Option<UnixMillis>)> {
        if self.is_in_flight || self.recorded >= there {
            return None;
        }
        self.is_in_flight = true;
        let whole = self
            .last_complete
            .filter(|it| self.recorded < it.0 && it.0 <= there);
        Some(whole.map_or((there, None), |(upto, at)| (upto, Some(at))))
    }

    /// The region has recorded that it has all changes up to here.
    pub(super) fn record(&mut self, upto: u64) {
        self.recorded = self.recorded.max(upto);
    }

    /// The update that was under way has arrived.
    pub(super) const fn finish_update(&mut self) {
        self.is_in_flight = false;
    }

    /// The region has a part that brought all changes there were at this log time.
    pub(super) fn note_complete_part(&mut self, upto: u64, at: UnixMillis) {
        self.last_complete = self.last_complete.max(Some((upto, at)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_for_parts_out_of_order_are_sent_one_at_a_time() {
        let mut marks = ProgressUpdates::new(10);
        assert_eq!(marks.next_update(10), None);
        // The second part came first and did not advance the position.
        marks.note_complete_part(30, UnixMillis(3));
        assert_eq!(marks.next_update(10), None);
        marks.record(20);
        assert_eq!(marks.next_update(30), Some((30, Some(UnixMillis(3)))));
        assert_eq!(marks.next_update(40), None, "an update is under way");
        marks.record(30);
        marks.finish_update();
        assert_eq!(marks.next_update(40), Some((40, None)));
    }
}
