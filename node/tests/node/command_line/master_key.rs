//! `pspd key new-master` and `rotate-master`, run as the manual's steps are, but without a pause.

use super::user::User;
use crate::support::{assert_contains, start};

#[test]
fn a_master_key_is_added_to_a_file_in_the_current_folder() {
    let user = User::new();
    user.write("master-key", "ab".repeat(32));
    user.prints("key new-master master-key", "master key 2");
    assert_eq!(user.json("key new-master master-key -o json")["key"], 3);
    let keys = std::fs::read_to_string(user.path("master-key")).unwrap();
    assert_eq!(keys.lines().count(), 3);
}

#[tokio::test]
async fn a_rotation_waits_for_the_new_key_and_never_offers_the_key_in_use_for_removal() {
    let cluster = start().await;
    let user = User::of(&cluster);
    let unchanged = user.run("key rotate-master");
    let said = String::from_utf8(unchanged.stdout).unwrap();
    assert!(
        said.contains("key 1 is in use") && !said.contains("remove"),
        "{said}"
    );
    assert!(
        String::from_utf8(unchanged.stderr)
            .unwrap()
            .contains("no node has a newer")
    );
    let file = cluster.folder().join("secrets/master-key");
    user.text(&format!("key new-master {}", file.display()));
    let said = user.text("key rotate-master");
    assert_contains(&said, &["key 2 is in use", "from them: 1."]);
    assert_eq!(user.json("key rotate-master --key 2 -o json")["key"], 2);
    user.complains("key rotate-master --key 3 --timeout 5", 4, "is 2, not 3");
}
