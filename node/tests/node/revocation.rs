//! What a key or a member has begun ends with its access.

use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::clients::{Clients, succeeded};
use crate::support::{dev, start};

#[tokio::test]
async fn a_key_that_is_revoked_while_it_waits_gets_no_lock_and_keeps_no_other_key_out() {
    let cluster = start().await;
    let (clients, owner) = (Clients::of(&cluster), cluster.key("enterprise"));
    // The lock becomes free before the waiters notice the revocation, or after that.
    for is_freed_first in [true, false] {
        let id = clients.create(0, &owner).await;
        let lock = format!("sessions/{id}/lock");
        let made = succeeded(
            clients
                .post(0, &owner, "keys", json!({"name": "agent"}))
                .await,
        );
        let key = made["key"].as_str().unwrap();
        join_all((0..3).map(|node| clients.until_read(node, key, &id))).await;
        succeeded(clients.post(0, &owner, &lock, json!({})).await);
        let wait = |node| {
            clients.post(
                node,
                key,
                &lock,
                json!({"waitSeconds": 8, "ttlSeconds": 60}),
            )
        };
        let mut waiters = join_all((0..3).map(wait));
        assert!(
            tokio::time::timeout(Duration::from_millis(500), &mut waiters)
                .await
                .is_err()
        );

        succeeded(
            clients
                .delete(0, &owner, &format!("keys/{}", made["id"].as_str().unwrap()))
                .await,
        );
        join_all((0..3).map(|node| clients.until_refused(node, key))).await;
        let free = async || {
            let request = clients.request(0, &owner, Method::DELETE, &format!("{lock}?force=true"));
            assert_eq!(request.send().await.unwrap().status(), 204);
        };
        if is_freed_first {
            free().await;
        }
        for (status, body) in waiters.await {
            assert_eq!(status, 401, "{body}");
        }
        if !is_freed_first {
            free().await;
        }
        succeeded(
            clients
                .post(0, &owner, &lock, json!({"waitSeconds": 8}))
                .await,
        );
    }
}

#[tokio::test]
async fn an_invitation_ends_when_its_sender_is_no_owner_any_more() {
    let cluster = dev().with_nodes(1).start().await;
    let (clients, owner) = (Clients::of(&cluster), cluster.key("enterprise"));
    let set_role = async |role: &str| {
        succeeded(
            clients
                .ask(
                    0,
                    &owner,
                    Method::PUT,
                    "members",
                    json!({"name": "lead", "role": role}),
                )
                .await,
        )
    };
    set_role("owner").await;
    let made = succeeded(
        clients
            .post(
                0,
                &owner,
                "keys",
                json!({"name": "k", "member": "lead", "role": "owner"}),
            )
            .await,
    );
    let guest = json!({"name": "guest", "role": "owner"});
    let made: Value = succeeded(
        clients
            .post(0, made["key"].as_str().unwrap(), "invitations", guest)
            .await,
    );
    let status_of = async |verb: &str| {
        let url = format!("{}/api/v2/invitations/{verb}", cluster.node(0).http);
        let request = clients.http.post(url).header("psp-console", "0".repeat(32));
        request
            .json(&json!({"invitation": made["invitation"]}))
            .send()
            .await
            .unwrap()
            .status()
    };
    assert_eq!(status_of("preview").await, 200);
    set_role("reader").await;
    assert_eq!(status_of("accept").await, 401);
    set_role("owner").await;
    succeeded(clients.delete(0, &owner, "members?name=lead").await);
    assert_eq!(status_of("accept").await, 401);
}
