//! Saves by site, refreshes and health, as far as the leader adds to the rules of the site table.

use document::sharing::{Answer, Health, SiteChange};
use futures::future::join_all;

use super::*;

impl Shop {
    fn change(&self, change: SiteChange) -> Call<'_> {
        let site = "a.test".to_owned();
        self.share(ShareOp::Change { site, change })
    }

    async fn stored_answers(&self) -> usize {
        let site = "a.test".to_owned();
        sharing(self.share(ShareOp::Answers { site, after: 0 }).send().await)
            .answers
            .len()
    }
}

#[tokio::test(start_paused = true)]
async fn saves_of_different_sites_at_once_all_stay_and_get_no_warning() {
    let (shop, _) = Shop::saved().await;
    let sites: Vec<_> = (0..30)
        .map(|number| format!("site-{number}.test"))
        .collect();
    let saves = sites.iter().map(|site| {
        shop.save(&[(site, "value")])
            .only(site)
            .based_on(version(1))
            .ok()
    });
    for saved in join_all(saves).await {
        assert_eq!(saved.report, interface::WriteReport::default());
    }
    let loaded = shop.load().await.unwrap();
    assert!(sites.iter().all(|site| loaded.contains(site)) && loaded.contains("a-1"));
    assert_eq!(shop.inspect().await.sites.len(), 31);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_save_names_what_was_kept_as_the_first_answer_did() {
    let (shop, _) = Shop::saved().await;
    shop.save(&[("a.test", "a-2")]).ok().await;
    for is_repeat in [false, true] {
        let save = shop.save(&[("a.test", "a-3"), ("b.test", "b-1")]);
        let saved = save.based_on(version(1)).keyed(1).ok().await;
        assert_eq!(saved.replayed, is_repeat);
        assert_eq!(saved.report.kept, ["a.test"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_save_with_a_base_does_not_undo_a_deletion() {
    let (shop, _) = Shop::saved().await;
    shop.call(WriteOp::Delete).ok().await;
    let save = shop.save(&[("a.test", "a-2")]).based_on(version(1));
    assert_eq!(save.refused().await, Refused::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_refresh_counts_once_and_its_save_is_not_skipped() {
    let (shop, session) = Shop::saved().await;
    let begin = || shop.change(SiteChange::BeginRefresh { generation: 1 });
    assert_eq!(begin().refused().await, LOCK_LOST);
    let lock = shop.lock().await;
    let answer = Answer {
        url: "https://a.test/refresh".to_owned(),
        status: 200,
        headers: Vec::new(),
        body: blob("{}"),
    };
    for call in [begin(), shop.change(SiteChange::StoreAnswer(answer))] {
        shop.0.group(session).fault(Fault::UnknownApplied);
        assert_eq!(call.with(lock).keyed(1).ok().await.version, version(1));
    }
    let mut without_login = shop
        .call(WriteOp::Put(blob("{}")))
        .based_on(version(1))
        .with(lock);
    without_login.by_site().generations = vec![("a.test".to_owned(), 2)];
    assert!(without_login.ok().await.stored.unwrap().lacks_answer);
    for is_skipped in [false, true] {
        let mut save = shop
            .save(&[("a.test", "a-1")])
            .based_on(version(1))
            .with(lock);
        save.by_site().generations = vec![("a.test".to_owned(), 2)];
        save.request.options.skip_unchanged = true;
        let saved = save.ok().await;
        assert_eq!(saved.report.is_skipped, is_skipped);
        assert!(!saved.stored.unwrap().lacks_answer);
    }
    assert_eq!(shop.stored_answers().await, 1);
    shop.save(&[("a.test", "a-new")]).with(lock).ok().await;
    assert_eq!(shop.stored_answers().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_health_ends_with_a_report_a_new_login_or_its_time() {
    let (shop, _) = Shop::saved().await;
    let other_than = |health| {
        shop.share(ShareOp::AwaitHealth {
            known: vec![("a.test".to_owned(), health)],
            wait: SECOND * 30,
        })
    };
    let report = shop.change(SiteChange::Report {
        evidence: model::tagged::Added(None),
        is_ok: false,
        version: None,
    });
    let mut health = Health::Unknown;
    for (call, next) in [
        (report, Health::NeedsLogin),
        (shop.save(&[("a.test", "a-2")]), Health::Unknown),
    ] {
        let waiting = other_than(health).waiting().await;
        call.ok().await;
        health = sharing(timeout(MOMENT, waiting).await.unwrap()).sites[0].health;
        assert_eq!(health, next);
    }
    let begun = Instant::now();
    other_than(health).ok().await;
    assert_eq!(begun.elapsed(), SECOND * 30);
}
