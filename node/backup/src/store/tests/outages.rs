//! Tests with stores that are unavailable for a while, lose answers, or ignore conditions.

use super::*;

/// The path of the object `keys` in the bucket.
const KEYS: &str = "/backups/psp/keys";
const PUT_KEYS: &str = "PUT /backups/psp/keys";
const UNAVAILABLE: &str = "503 Service Unavailable";

#[test]
fn half_a_minute_without_the_store_is_survived() {
    let retry = TransferLimits::default().retry;
    let shortest = retry.backoff.init_backoff.min(retry.backoff.max_backoff);
    let retries = u32::try_from(retry.max_retries).expect("not so many");
    assert!(shortest * retries >= Duration::from_secs(30));
}

/// With retries, the client library repeats the write, and the repetition is refused.
#[tokio::test]
async fn a_conditional_write_whose_answer_is_lost_counts_as_stored() {
    for retries in [0, 5] {
        let served = Served::with(retries, |bucket| bucket.lost = vec![PUT_KEYS]).await;
        let replaced = served.create("keys");
        assert!(replaced.await.expect("stored"), "{retries} retries");
        assert_eq!(served.bucket.lock().objects[KEYS], content(1));
    }
}

#[tokio::test]
async fn a_conditional_write_that_fails_is_repeated_unless_another_one_was_faster() {
    for is_taken in [false, true] {
        let mut bucket = Bucket {
            failures: vec![(PUT_KEYS, UNAVAILABLE)],
            ..Bucket::default()
        };
        bucket.objects.insert(KEYS.to_owned(), content(1));
        let served = Served::start(bucket, &limits(0)).await;
        let (_, seen) = served.place.read("keys").await.expect("read");
        if is_taken {
            let mut bucket = served.bucket.lock();
            bucket.objects.insert(KEYS.to_owned(), content(2));
        }
        let replaced = served.place.replace("keys", content(3), &seen).await;
        assert_eq!(replaced.expect("an answer"), !is_taken);
        let stored = content(if is_taken { 2 } else { 3 });
        assert_eq!(served.bucket.lock().objects[KEYS], stored);
    }
}

#[tokio::test]
async fn a_conditional_write_that_always_fails_ends() {
    let failures = vec![(PUT_KEYS, UNAVAILABLE); 2 * MAX_WRITE_ATTEMPTS];
    let served = Served::with(0, |bucket| bucket.failures = failures).await;
    let replaced = served.create("keys");
    assert!(replaced.await.is_err());
    assert_eq!(served.count(PUT_KEYS), MAX_WRITE_ATTEMPTS);
}

#[tokio::test]
async fn an_upload_that_was_completed_without_an_answer_is_not_repeated() {
    let lost = vec!["POST /backups/psp/large?uploadId"];
    let served = Served::with(5, |bucket| bucket.lost = lost).await;
    let object = served.place.put("large", content(100)).await;
    object.expect("stored");
    assert_eq!(served.bucket.lock().objects[LARGE], content(100));
    assert_eq!(served.count("?uploads"), 1);
}

/// An older object with the same name does not count as the new one.
#[tokio::test]
async fn an_upload_that_the_store_has_dropped_is_repeated() {
    let mut bucket = Bucket {
        failures: vec![("POST /backups/psp/large?uploadId", "404 Not Found")],
        ..Bucket::default()
    };
    let old = Bytes::from(vec![1; 100 * KIB]);
    bucket.objects.insert(LARGE.to_owned(), old);
    let served = Served::start(bucket, &limits(5)).await;
    let object = served.place.put("large", content(100)).await;
    object.expect("stored");
    assert_eq!(served.bucket.lock().objects[LARGE], content(100));
    assert_eq!(served.count("?uploads"), 2);
}

/// The first conditional write of `create` reserves a name, that of `forget` replaces a file with keys.
#[tokio::test]
async fn a_store_that_ignores_conditions_is_warned_of() {
    for ignored in ["", "if-match", "if-none-match"] {
        for creates in [true, false] {
            let served = Served::with(0, |bucket| bucket.ignored = ignored).await;
            let place = &served.place;
            let stored = if creates {
                place.reserve("tenants/now").await
            } else {
                served.create("keys").await
            };
            assert!(stored.expect("stored"));
            let has_warned = place.has_warned.load(Ordering::Relaxed);
            assert_eq!(has_warned, !ignored.is_empty(), "{ignored}");
            assert_eq!(served.bucket.lock().objects.len(), 1, "nothing is left");
            // The store is tested only once.
            let before = served.count("PUT");
            let next = served.create("next").await;
            assert!(next.expect("stored"));
            assert_eq!(served.count("PUT"), before + 1);
        }
    }
}

#[tokio::test]
async fn an_object_is_removed_without_a_bulk_delete() {
    let served = Served::with(0, |_| ()).await;
    served.place.remove("keys").await.expect("removed");
    assert_eq!(served.count("DELETE /backups/psp/keys"), 1);
}

#[tokio::test]
async fn older_key_files_are_removed_although_the_store_asks_to_slow_down() {
    let failures = vec![("versions", UNAVAILABLE), ("versionId=old", UNAVAILABLE)];
    let served = Served::with(2, |bucket| bucket.failures = failures).await;
    served.place.remove_old_keys().await.expect("removed");
    assert_eq!(served.count("versionId=old"), 2);
    served.bucket.lock().failures = vec![("versionId=old", UNAVAILABLE); 3];
    assert!(served.place.remove_old_keys().await.is_err());
}
