//! Daily versions, through the real gateway and service.

use serde_json::json;

use super::saves::{HOUR, Tenant, login};

#[tokio::test]
async fn yesterdays_login_can_be_loaded_after_more_saves_than_the_plan_keeps() {
    let tenant = Tenant::with_retention(json!({"revisions": 2})).await;
    for revision in 1..=9 {
        if revision == 3 {
            tenant.served.pass(24 * HOUR);
        }
        let saved = tenant
            .ask("PUT /@shop", &login(&revision.to_string()))
            .await;
        assert!(saved.status < 300, "{saved:?}");
    }
    for revision in ["2", "7", "8"] {
        let path = format!("/@shop/revisions/1.{revision}");
        assert_eq!(tenant.cookie(&path).await, revision);
    }
    assert_eq!(tenant.cookie("/@shop").await, "9");
    assert_eq!(tenant.get("/@shop/revisions/1.6").await.status, 404);
    tenant.served.end().await;
}
