//! Which API keys have used a session.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The last 32 API keys that have used a session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Activity {
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// The last use by any key. Null if none is known.
    #[schema(required, format = DateTime)]
    pub last_used: Option<String>,
    /// The number of keys.
    pub count: usize,
    /// The keys, the most recent first.
    pub keys: Vec<KeyActivity>,
}

/// The uses of a session by one API key.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyActivity {
    /// The key's id. Null for the key of the configuration.
    #[schema(required)]
    pub key: Option<String>,
    /// The key's name. It may be empty.
    pub name: String,
    /// The member to which the key belongs. Null if it belongs to none.
    #[schema(required)]
    pub member: Option<String>,
    /// Its first use of the session.
    #[schema(format = DateTime)]
    pub first_used: String,
    /// Its last use of the session.
    #[schema(format = DateTime)]
    pub last_used: String,
    /// How often it got stored values, or the answer 304.
    pub reads: u64,
    /// How often it saved, changed, deleted or restored the session.
    pub writes: u64,
    /// The region of the gateway that served its last use.
    pub region: String,
}
