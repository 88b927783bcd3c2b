//! Large logins that change little.

use futures::future::join_all;
use model::id::NodeId;
use model::state::Key;

use super::*;

/// A login of 64 KiB.
fn login(storage: u8, token: u8) -> String {
    let mut raw = vec![0; 32 << 10];
    blake3::Hasher::new()
        .update(&[storage])
        .finalize_xof()
        .fill(&mut raw);
    format!(
        r#"{{"cookies":[{{"name":"a","value":"{token}","domain":"a.example"}}],"origins":[{{"origin":"https://a.example","localStorage":[{{"key":"a","value":"{}"}}]}}]}}"#,
        hex::encode(raw)
    )
}

/// Returns the checksum of the saved login.
async fn save(region: &FakeRegion, session: SessionId, login: String) -> [u8; 32] {
    let mut request = write(region, session, WriteOp::Put(blob(&login)));
    request.policy.retention.revisions = Some(3);
    request.policy.retention.revision_days = Some(30);
    region.write(1, request).await.unwrap();
    *document::create(&login.into()).unwrap().sections.checksum()
}

/// The checksum of the text that a node serves.
async fn load(region: &FakeRegion, node: u64, session: SessionId) -> [u8; 32] {
    *document::create(&text(&read(region, node, session).await.unwrap()).into())
        .unwrap()
        .sections
        .checksum()
}

/// The numbers of stored whole bodies and deltas.
fn bodies(region: &FakeRegion, session: SessionId) -> [usize; 2] {
    let mut counts = [0; 2];
    for (key, value) in region.group(session).stored(NodeId(2)).0 {
        counts[usize::from(value.len() < 300)] +=
            usize::from(matches!(key, Key::Body(..) | Key::BodySlot(..)));
    }
    counts
}

#[tokio::test(start_paused = true)]
async fn a_base_stays_as_long_as_a_version_needs_it() {
    let region = region(3, 3);
    let session = create_session(&region, &login(0, 0)).await;
    let steps = [
        (0, [1, 1]),
        (0, [1, 2]),
        (0, [1, 3]),
        (0, [1, 4]),
        (1, [2, 3]),
        (1, [2, 3]),
        (1, [2, 3]),
        (1, [1, 3]),
    ];
    for (token, (storage, stored)) in (1..).zip(steps) {
        let saved = save(&region, session, login(storage, token)).await;
        assert_eq!(
            (load(&region, 2, session).await, bodies(&region, session)),
            (saved, stored)
        );
    }
    save(&region, session, r#"{"cookies":[]}"#.to_owned()).await;
    assert_eq!(bodies(&region, session), [2, 3], "a logout is stored whole");
    // This tenant keeps no older versions.
    put(&region, session, &login(1, 99)).await.unwrap();
    assert_eq!(bodies(&region, session), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn saves_that_build_on_unapplied_ones_take_their_base() {
    let region = region(3, 3);
    let session = create_session(&region, &login(0, 0)).await;
    region
        .group(session)
        .set_round_trip(NodeId(1), Duration::from_millis(5));
    let saved = join_all((1..8).map(|token| save(&region, session, login(token / 4, token)))).await;
    assert_eq!(
        (load(&region, 2, session).await, bodies(&region, session)),
        (saved[6], [1, 3])
    );
}

#[tokio::test(start_paused = true)]
async fn a_damaged_base_is_not_served_and_is_not_built_on() {
    let region = region(3, 3);
    let session = create_session(&region, &login(0, 0)).await;
    let saved = save(&region, session, login(0, 1)).await;
    for node in [1, 2].map(NodeId) {
        region.group(session).damage(node, |state| {
            let base = state
                .0
                .values_mut()
                .max_by_key(|value| value.len())
                .unwrap();
            let mut bytes = base.to_vec();
            bytes[1000] ^= 1;
            *base = bytes.into();
        });
    }
    assert_eq!(load(&region, 2, session).await, saved);
    let saved = save(&region, session, login(0, 2)).await;
    assert_eq!(
        (load(&region, 2, session).await, bodies(&region, session)),
        (saved, [2, 1])
    );
}

#[tokio::test(start_paused = true)]
async fn no_base_outlives_the_days_of_its_version() {
    let region = region(3, 3);
    let session = create_session(&region, &login(0, 0)).await;
    let stored = || region.group(session).stored(NodeId(2)).0.into_values();
    let base = stored().max_by_key(Bytes::len).unwrap();
    let mut saved = [0; 32];
    for token in 1..=5 {
        saved = save(&region, session, login(0, token)).await;
        region.clock.advance(Duration::from_hours(6 * 24 - 1));
    }
    assert_eq!(bodies(&region, session), [1, 4]);
    tokio::time::timeout(Duration::from_mins(11), region.run_background())
        .await
        .unwrap_err();
    assert!(stored().all(|value| value != base));
    assert_eq!(
        (load(&region, 2, session).await, bodies(&region, session)),
        (saved, [4, 0])
    );

    let saved = save(&region, session, login(0, 6)).await;
    assert_eq!(
        (load(&region, 2, session).await, bodies(&region, session)),
        (saved, [3, 1])
    );
    region.clock.advance(Duration::from_hours(30 * 24 - 1));
    save(&region, session, login(0, 7)).await;
    assert_eq!(
        bodies(&region, session),
        [3, 1],
        "no delta builds on a base that may be replaced first"
    );
}
