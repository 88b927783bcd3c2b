//! Writes whose leader is of an earlier release.

use super::*;
use crate::testing::CallFault;

#[tokio::test]
async fn a_save_replaces_the_login_and_is_warned_of_an_expiry_without_options() {
    let region = region(2, 1);
    let first = r#"{"indexedDB":[{"origin":"https://a.test","name":"first-login"}]}"#;
    let session = create_session(&region, first).await;
    let save = async |body: &str| {
        let mut request = write_request(&*region.clock, TENANT, session, WriteOp::Put(blob(body)));
        request.options.wants_report = true;
        request.options.replaces_login = true;
        region.call_fault(CallFault::NotUnderstood);
        region.write(2, request).await.unwrap()
    };
    let loaded = async || text(&read(&region, 1, session).await.unwrap());
    save(r#"{"name":"no login"}"#).await;
    assert!(loaded().await.contains("first-login"));
    let reply = save("{\"cookies\": [], \"indexedDB\": null}\n").await;
    assert!(reply.stored.is_none() && reply.report.warnings.is_empty());
    assert!(!loaded().await.contains("first-login"));
    let reply = save(r#"{"timestamps":{"expires":"2001-01-01T00:00:00Z"}}"#).await;
    assert!(reply.report.warnings.concat().contains("cannot be read"));
}
