//! Tests `StoreActivity`.

use super::*;

fn activity(id: SessionId, text: &'static str, expected: Option<[u8; 16]>) -> ActivityUpdate {
    ActivityUpdate {
        key: SessionKey::new(TENANT, id),
        activity: blob(text),
        expected,
    }
}

#[test]
fn activity_replaces_the_expected_one_and_changes_nothing_else() {
    let (mut shard, id) = locked();
    let mut expected = shard.live(id);
    let updates = vec![
        activity(id, "a", None),
        activity(id, "b", None),
        activity(session(2), "c", None),
    ];
    assert_eq!(
        shard.apply(Command::StoreActivity(updates)),
        Outcome::Done { changed: 1 }
    );
    expected.sharing.get_or_insert_default().activity = Some(blob("a"));
    assert_eq!(shard.live(id), expected);
    let next = activity(id, "d", expected.activity_hash());
    shard.apply(Command::StoreActivity(vec![next]));
    assert_eq!(shard.backup_of(id).live.sharing().activity, Some(blob("d")));
}

#[test]
fn the_bytes_of_activity_stay() {
    let key = format!("{:02x}{}", TENANT.0, hex::encode(session(1).as_bytes()));
    let update = activity(session(1), "a", Some([1; 16]));
    assert_bytes(
        &update,
        &format!("06 01{key} 020161 0301{} 00", "01".repeat(16)),
    );
    let state = SharingState {
        activity: Some(blob("a")),
        ..SharingState::default()
    };
    assert_bytes(&state, "06 0100 0c010161 00");
}
