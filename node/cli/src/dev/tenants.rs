//! Creates a tenant for each plan in a new cluster, with an API key, so that every plan can be tried at once.
//!
//! The texts of the keys are in the folder's secrets. They are created once, and the cluster gets their hashes. A
//! tenant or key that exists stays as it is, even if the key was revoked.

use std::time::Duration;

use api::keys::{KeyInput, Keys};
use api::tenants::NewTenantInput;
use http::Method;
use model::tenant::{KeyHash, Role};
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, sleep};

use super::layout::Layout;
use client::{Http, get, send, typed};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::secrets;

/// The names of the plans. The tenants have the same names.
pub(super) const PLANS: [&str; 4] = ["free", "professional", "enterprise", "payg"];
/// How long a new cluster may refuse changes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The key's name within its tenant.
const KEY_NAME: &str = "dev";

/// The file of a tenant's key.
pub(super) fn key_file(layout: &Layout, plan: &str) -> std::path::PathBuf {
    layout.secret(&format!("key-{plan}"))
}

/// A tenant's key, and its hash.
pub(super) fn key(layout: &Layout, plan: &str) -> Result<(String, KeyHash), Problem> {
    let key = secrets::read_api_key(&key_file(layout, plan))
        .or_problem(Exit::Config, || format!("cannot read the key of {plan}"))?;
    let text = key.expose_secret().to_owned();
    let hash = KeyHash::of(text.as_bytes());
    Ok((text, hash))
}

/// Creates the tenants and keys that are missing.
pub(super) async fn make(http: &Http, keys: Vec<(&'static str, KeyHash)>) -> Result<(), Problem> {
    let end = Instant::now() + RETRY_TIMEOUT;
    for (plan, hash) in keys {
        loop {
            match make_one(http, plan, hash).await {
                Ok(()) => break,
                Err(problem) if Instant::now() >= end => return Err(problem),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }
    Ok(())
}

async fn make_one(http: &Http, plan: &str, hash: KeyHash) -> Result<(), Problem> {
    let path = format!("/admin/v1/tenants/{plan}");
    match get(http, &path).await {
        Ok(_) => {}
        Err(problem) if problem.exit() == Exit::NotFound => {
            let tenant = NewTenantInput {
                name: plan.to_owned(),
                title: Some(format!("The {plan} plan")),
                plan: plan.to_owned(),
                regions: Vec::new(),
            };
            send(http, Method::POST, "/admin/v1/tenants", &tenant).await?;
        }
        Err(problem) => return Err(problem),
    }
    let path = format!("{path}/keys");
    let Keys { keys } = typed(&get(http, &path).await?)?;
    if keys.iter().any(|key| key.name == KEY_NAME) {
        return Ok(());
    }
    let key = KeyInput {
        hash: Some(hex::encode(hash.0)),
        ..KeyInput::new(KEY_NAME.to_owned(), Role::Owner)
    };
    send(http, Method::POST, &path, &key).await.map(drop)
}
