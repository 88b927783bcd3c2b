//! API keys that cannot destroy, and keys for a prefix of names, through the real gateway and service.

mod agents;
mod no_delete;
mod prefix;
mod routes;

use serde_json::{Value, json};

use super::saves::{Tenant, login};

/// A client with one API key.
struct User<'a> {
    tenant: &'a Tenant,
    key: String,
}

impl<'a> User<'a> {
    /// Makes a key with these settings.
    async fn new(tenant: &'a Tenant, mut settings: Value) -> Self {
        settings["name"] = json!("test");
        let key = tenant.key(settings).await;
        Self { tenant, key }
    }

    /// Sends a request such as `PUT /@shop`, which must get this status. Returns the body of the answer.
    async fn send(&self, line: &str, body: &Value, status: u16) -> Value {
        let answer = self.tenant.send(&self.key, line, &[], body).await;
        assert_eq!(answer.status, status, "{line} {body}: {answer:?}");
        answer.json()
    }

    /// The same without a body.
    async fn ask(&self, line: &str, status: u16) -> Value {
        self.send(line, &Value::Null, status).await
    }

    /// Saves a new session under a name. Returns its id.
    async fn create(&self, name: &str) -> String {
        text(&self.send(&format!("PUT /@{name}"), &login("a"), 201).await["id"])
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn expiring(at: &str) -> Value {
    json!({"timestamps": {"expires": at}})
}
