//! Invitations work once, and end.

use serde_json::{Value, json};

use super::{Page, owner, text};
use crate::histories::saves::HOUR;

const ACCEPT: &str = "POST /invitations/accept";

/// Returns the body that accepts the invitation, and its id.
async fn invite(owner: &mut Page, name: &str) -> (Value, String) {
    let made = owner
        .send(
            "POST /invitations",
            json!({"name": name, "role": "member"}),
            201,
        )
        .await;
    (
        json!({"invitation": made["invitation"]}),
        text(&made["id"]).to_owned(),
    )
}

#[tokio::test]
async fn an_invitation_makes_one_key_which_only_a_repetition_gets_again() {
    let (tenant, mut page) = owner().await;
    let (invitation, _) = invite(&mut page, "Support@example.com ").await;
    let browser = || Page::new(&tenant).with("idempotency-key", "0123456789abcdef");
    let mut colleague = browser();
    colleague
        .send(
            "POST /sign-in",
            json!({"key": invitation["invitation"]}),
            401,
        )
        .await;
    let preview = colleague
        .send("POST /invitations/preview", invitation.clone(), 200)
        .await;
    assert_eq!(
        (text(&preview["tenant"]), text(&preview["member"])),
        ("acme", "Support@example.com")
    );
    let key = colleague.send(ACCEPT, invitation.clone(), 201).await;
    assert_eq!(
        colleague.ask("GET /sign-in", 200).await["caller"]["member"],
        preview["member"]
    );
    assert_eq!(colleague.send(ACCEPT, invitation.clone(), 201).await, key);
    browser().send(ACCEPT, invitation, 401).await;
    page.send(
        "POST /invitations",
        json!({"name": "support@example.com", "role": "owner"}),
        400,
    )
    .await;

    let (raced, _) = invite(&mut page, "support@example.com").await;
    let answers = futures::future::join_all((0..6).map(|_| page.open(ACCEPT, raced.clone()))).await;
    assert_eq!(
        answers
            .iter()
            .filter(|answer| answer.status() == 201)
            .count(),
        1
    );
    tenant.served.pass(100 * HOUR);
    Page::signed_in(&tenant, text(&key["key"])).await;
}

#[tokio::test]
async fn an_invitation_ends_by_revocation_with_its_member_and_after_three_days() {
    let (tenant, mut page) = owner().await;
    let mut colleague = Page::new(&tenant);
    let (revoked, id) = invite(&mut page, "revoked").await;
    page.ask(&format!("DELETE /keys/{id}"), 200).await;
    colleague.send(ACCEPT, revoked, 401).await;
    let (removed, _) = invite(&mut page, "removed").await;
    page.ask("DELETE /members?name=removed", 200).await;
    colleague.send(ACCEPT, removed, 401).await;
    let (late, _) = invite(&mut page, "late").await;
    tenant.served.pass(72 * HOUR);
    colleague.send(ACCEPT, late, 401).await;
}
