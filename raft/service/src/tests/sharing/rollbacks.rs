//! The notes of versions, good versions and rollbacks, on their way through the leader and the log.

use std::sync::Arc;

use document::sharing::SiteChange;
use interface::{History, Rollback, RollbackTarget, VersionNote};
use model::format::Format;
use model::id::SessionKey;
use model::scope::KeyScope;
use model::tenant::{Actor, KeyId};

use super::*;

fn ann() -> Arc<Actor> {
    Arc::new(Actor {
        key: Some(KeyId([7; 8])),
        name: "ci".to_owned(),
        member: Some("ann".to_owned()),
    })
}

impl Shop {
    /// A request of Ann, whose tenant keeps two older versions.
    fn of_ann(&self, op: WriteOp) -> Call<'_> {
        let mut call = self.call(op);
        call.request.policy.retention.revisions = Some(2);
        call.request.options.by = Some(ann());
        call
    }

    async fn store(&self, body: &str) -> SessionId {
        self.0.clock.advance(SECOND);
        self.of_ann(WriteOp::Put(blob(body))).ok().await.session
    }

    async fn store_value(&self, value: &str) -> SessionId {
        self.store(&login(&[("a.test", value)])).await
    }

    async fn report_ok(&self, revision: u64) -> SharingReport {
        let change = SiteChange::Report {
            evidence: model::tagged::Added(None),
            is_ok: true,
            version: Some(version(revision)),
        };
        sharing(
            self.share(ShareOp::Change {
                site: "a.test".to_owned(),
                change,
            })
            .send()
            .await,
        )
    }

    fn roll_back(&self, to: RollbackTarget) -> Call<'_> {
        self.of_ann(WriteOp::Rollback(Box::new(Rollback {
            to,
            sites: None,
            force: false,
        })))
    }

    fn back_to(&self, revision: u64) -> Call<'_> {
        self.roll_back(RollbackTarget::Version(version(revision)))
    }

    async fn history(&self, session: SessionId) -> History {
        self.0
            .service(4)
            .history(SessionKey::new(TENANT, session), TTL)
            .await
            .unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_report_keeps_its_version_through_many_saves() {
    let shop = Shop::free();
    let session = shop.store_value("good-login").await;
    shop.store_value("guest").await;
    assert!(shop.report_ok(1).await.is_ignored);
    for guest in 0..20 {
        shop.store_value(&format!("guest-{guest}")).await;
    }
    // This version is gone, so the mark stays.
    shop.report_ok(5).await;
    let first = shop.history(session).await.older.remove(0);
    assert_eq!(first.good_for, ["a.test"]);
    let note = first.note.unwrap();
    assert_eq!((note.version, note.by), (version(1), Some(ann())));
    assert_eq!(note.sites_changed, ["a.test"]);
    shop.roll_back(RollbackTarget::LastGood)
        .through(4)
        .ok()
        .await;
    assert!(shop.load().await.unwrap().contains("good-login"));
    let current = shop.history(session).await.current;
    assert_eq!(current.good_for, ["a.test"]);
    assert_eq!(current.note.unwrap().rollback.unwrap().to, Some(version(1)));
}

#[tokio::test(start_paused = true)]
async fn a_time_means_the_version_that_was_current_or_is_refused() {
    let shop = Shop::free();
    let session = shop.store_value("one").await;
    shop.report_ok(1).await;
    for value in ["one", "three", "four", "five", "six"] {
        shop.store_value(value).await;
    }
    let first = shop.history(session).await.older.remove(0);
    let at = |time| shop.roll_back(RollbackTarget::Time(time));
    let gap = at(first.replaced.unwrap()).refused().await.to_string();
    assert!(
        gap.contains("to 1.2 (") && gap.contains("or 1.4 ("),
        "{gap}"
    );
    assert!(
        at(first.since.minus(MOMENT))
            .refused()
            .await
            .to_string()
            .contains("did not exist")
    );
    assert_eq!(
        at(first.since).ok().await.report.rollback.unwrap().to,
        Some(version(2))
    );
}

#[tokio::test(start_paused = true)]
async fn a_repeated_rollback_is_applied_once_and_an_idle_one_pushes_out_no_version() {
    let shop = Shop::free();
    let session = shop.store_value("first-login").await;
    shop.store_value("second-login").await;
    let first = shop.back_to(1).keyed(1).ok().await;
    for _try in 0..2 {
        let idle = shop.back_to(1).keyed(2).ok().await;
        assert_eq!(idle.version, version(4));
        assert!(idle.report.rollback.unwrap().is_unchanged);
    }
    assert_eq!(shop.history(session).await.older[0].version, version(1));
    shop.store_value("third-login").await;
    let again = shop.back_to(1).keyed(1).ok().await;
    assert_eq!((again.version, again.report), (first.version, first.report));
    assert!(shop.load().await.unwrap().contains("third-login"));
}

#[tokio::test(start_paused = true)]
async fn rollbacks_push_out_no_version_and_the_next_save_drops_the_surplus() {
    let shop = Shop::free();
    let session = shop.store_value("one").await;
    shop.store_value("two").await;
    shop.store_value("three").await;
    for revision in [2, 1] {
        shop.back_to(revision).ok().await;
    }
    assert_eq!(shop.history(session).await.older.len(), 4);
    shop.store_value("six").await;
    assert_eq!(shop.history(session).await.older.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_respects_scope_condition_lock_and_expiry() {
    let shop = Shop::free();
    let session = shop.store_value("private").await;
    shop.store(r#"{"tags":["ci"],"cookies":[]}"#).await;
    let mut scoped = shop.back_to(1);
    scoped.request.scope = Some(KeyScope::Tag("ci".to_owned()));
    assert!(matches!(
        scoped.refused().await,
        Refused::Sharing(SharingRefusal::VersionNotKept(_))
    ));
    let outdated = WriteRequest {
        session,
        if_match: Some(vec![version(1)]),
        ..shop.back_to(1).request
    };
    assert!(matches!(
        shop.0.write(2, outdated).await,
        Err(Failure::Refused(Refused::VersionMismatch { .. }))
    ));
    let token = shop.lock().await;
    assert_eq!(shop.back_to(1).locked_by().await, "first");
    shop.back_to(1).with(token).ok().await;
    shop.release(token).ok().await;
    shop.store(r#"{"timestamps":{"expires":"2001-01-01T00:00:00Z"}}"#)
        .await;
    assert!(matches!(
        shop.back_to(3).refused().await,
        Refused::Expired { .. }
    ));
}

#[tokio::test(start_paused = true)]
async fn a_version_of_an_older_format_has_no_note_and_is_restored_after_the_upgrade() {
    let shop = Shop::free();
    shop.0.write_format(Format::LEDGER_EVENTS);
    let session = shop.store_value("old-login").await;
    shop.store_value("guest").await;
    assert_eq!(
        shop.back_to(1).send().await.unwrap_err(),
        Failure::Upgrading
    );
    shop.0.write_format(Format::VERSION_LISTS);
    assert_eq!(shop.history(session).await.current.note, None);
    shop.report_ok(1).await;
    shop.roll_back(RollbackTarget::LastGood).ok().await;
    assert!(shop.load().await.unwrap().contains("old-login"));
}

#[tokio::test]
async fn a_document_in_chunks_is_restored_from_the_oldest_version() {
    let (shop, mut noise) = (Shop::free(), vec![0; 3 << 19]);
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    let large = hex::encode(noise);
    for value in [large.as_str(), "two", "three"] {
        shop.of_ann(WriteOp::Put(blob(&format!(
            r#"{{"cookies":[],"extra":"{value}"}}"#
        ))))
        .ok()
        .await;
    }
    shop.back_to(1).ok().await;
    assert!(shop.load().await.unwrap().contains(&large));
}

#[test]
fn a_note_is_bounded_and_its_bytes_stay() {
    let report = document::sharing::RollbackReport {
        to: Some(version(1)),
        restored: vec![document::sharing::RestoredSite {
            site: "a".to_owned(),
            from: version(1),
        }],
        without_good: vec!["b".to_owned(), "c".repeat(512)],
        ..Default::default()
    };
    let mut note = VersionNote {
        version: version(3),
        by: Some(ann()),
        sites_changed: vec!["a".to_owned(); 40],
        more_sites: 0,
        rollback: Some(Box::new(report)),
    };
    note.shorten();
    note.sites_changed.dedup();
    assert_eq!(
        hex::encode(model::codec::encode(&note)),
        "0601010302010101070707070707070702026369030103616e6e000301016104080501010101010201016101010301016205010000"
    );
}

#[test]
fn the_note_of_a_rollback_of_many_sites_has_less_than_a_kibibyte() {
    for length in [1, 6, 16, 250] {
        let (site, from) = ("s".repeat(length), version(1_000_000));
        let sites = vec![site.clone(); 256];
        let mut note = VersionNote {
            version: from,
            by: Some(ann()),
            sites_changed: sites.clone(),
            more_sites: 0,
            rollback: Some(Box::new(document::sharing::RollbackReport {
                restored: vec![document::sharing::RestoredSite { site, from }; 256],
                without_good: sites,
                ..Default::default()
            })),
        };
        note.shorten();
        assert!(model::codec::encode(&note).len() < 980, "{length}");
        assert!(note.rollback.unwrap().is_partial);
    }
}
