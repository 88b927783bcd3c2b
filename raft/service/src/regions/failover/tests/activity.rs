//! The activity of sessions that move, are deleted elsewhere, or are taken over.

use std::sync::Arc;

use interface::{ActivityLog as _, UseKind};
use model::id::SessionKey;

use super::*;

impl Clients {
    fn count_read(&self, at: RegionId, session: SessionId) {
        let (service, key) = (
            self.regions.service(at),
            SessionKey::new(self.tenant, session),
        );
        service
            .parts
            .activity
            .note_use(key, &Arc::default(), UseKind::Read);
    }

    /// The number of reads, and the region of the last.
    async fn counted_reads(&self, at: RegionId, session: SessionId) -> (u64, RegionId) {
        let (service, key) = (
            self.regions.service(at),
            SessionKey::new(self.tenant, session),
        );
        let uses = service
            .parts
            .activity
            .activity_of(key, None, REQUEST)
            .await
            .unwrap();
        (uses[0].reads, uses[0].region)
    }
}

#[tokio::test(start_paused = true)]
async fn uses_follow_a_session_that_moves_and_is_deleted_there() {
    let users = Clients::without_sessions(FakeRegions::new([1.0; 3])).await;
    let session = users.create(EU).await;
    users.count_read(EU, session);
    users.regions.service(EU).store_activity(REQUEST).await;
    until_passed(Duration::from_secs(1)).await;
    users.count_read(AP, session);
    until_passed(Duration::from_secs(11)).await;
    users.relocate(EU, session, US).await;
    users.delete(US, session).await;
    until_passed(Duration::from_secs(80)).await;
    assert_eq!(users.counted_reads(EU, session).await, (2, AP));
}

#[tokio::test(start_paused = true)]
async fn a_successor_has_the_activity_of_the_last_write_and_what_other_regions_have_counted() {
    let (users, ids) = Clients::new(SYNC_AUTOMATIC, &[]).await;
    users.count_read(EU, ids[0]);
    users.regions.service(EU).store_activity(REQUEST).await;
    users.write(EU, ids[0], 2).await.unwrap();
    users.count_read(AP, ids[0]);
    users.regions.kill(EU);
    users.until_written(US, ids[0], 3).await;
    until_passed(Duration::from_secs(5)).await;
    assert_eq!(users.counted_reads(US, ids[0]).await, (2, AP));
}
