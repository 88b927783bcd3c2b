//! Restores over a login while one of its sites is being refreshed.

use document::sharing::{Answer, RefreshState, SiteChange};
use model::backup::{ExportRequest, Frame};

use super::*;

/// The frames that restore the session's present state over a later one.
async fn back_up(shop: &Shop, session: SessionId) -> Vec<Frame> {
    let group = model::placement::ShardTable::new(3).group_of(session, session.birth_region());
    let mut export = shop
        .0
        .service(1)
        .export(group, ExportRequest::default())
        .await
        .unwrap();
    let (mut frames, mut key) = (vec![Frame::Overwrite], None);
    while let Some(piece) = export.next_piece().await.unwrap() {
        let mut piece = Bytes::from(piece);
        while let Some(frame) = Frame::read(&mut piece).unwrap() {
            match frame {
                Frame::Key(.., form) => key = Some(form),
                Frame::Session(tenant, id, mut transfer) => {
                    transfer.key = key.take().unwrap();
                    frames.push(Frame::Session(tenant, id, transfer));
                }
                _ => {}
            }
        }
    }
    frames
}

#[tokio::test(start_paused = true)]
async fn a_restore_interrupts_no_refresh_and_keeps_the_answers_of_unchanged_sites() {
    let (shop, session) = Shop::saved().await;
    let frames = back_up(&shop, session).await;
    shop.save(&[("a.test", "a-1"), ("b.test", "unwanted")])
        .ok()
        .await;
    let token = shop.lock().await;
    let step = |change| {
        let site = "a.test".to_owned();
        shop.share(ShareOp::Change { site, change })
            .with(token)
            .ok()
    };
    step(SiteChange::BeginRefresh { generation: 1 }).await;
    let refusal = shop.0.service(4).restore(frames.clone()).await.unwrap_err();
    assert!(
        refusal.to_string().contains("a refresh may have spent"),
        "{refusal}"
    );
    step(SiteChange::StoreAnswer(Answer {
        url: "https://a.test/token".to_owned(),
        status: 200,
        headers: Vec::new(),
        body: blob("a-2"),
    }))
    .await;
    assert_eq!(shop.0.service(4).restore(frames).await, Ok(1));
    assert!(!shop.load().await.unwrap().contains("unwanted"));
    let site = shop.inspect().await.sites.remove(0);
    assert_eq!(
        (site.generation, site.refresh_state),
        (2, RefreshState::Idle)
    );
    assert_eq!(shop.renew(token).refused().await, LOCK_LOST);
}
