//! The messages of watches, over a WebSocket or as server-sent events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::document::Session;
use crate::error::Refusal;

/// A message from a client on a WebSocket.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
#[schema(as = WatchAsk)]
pub enum WatchRequest {
    /// Starts to watch a session.
    #[serde(rename_all = "camelCase")]
    Subscribe {
        /// The session's id, or `@NAME`.
        session_id: String,
        /// The version after which to begin, by name as `VERSION@ID`. Without it, only later changes are delivered.
        #[serde(alias = "version", alias = "fromVersion")]
        from: Option<String>,
    },
    /// Stops watching a session.
    #[serde(rename_all = "camelCase")]
    Unsubscribe {
        /// The session's id, or `@NAME`.
        session_id: String,
    },
    /// Checks the connection.
    Ping {
        /// A text that the answer repeats, if it has at most 128 bytes.
        id: Option<String>,
    },
}

/// A message from the server.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
#[schema(as = WatchNews)]
pub enum WatchMessage {
    /// The session has new content.
    #[serde(rename = "session.updated")]
    Updated {
        /// The session and its new version.
        #[serde(flatten)]
        change: Change,
        /// Whether versions before this one may have been skipped.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        resync: bool,
        /// The new content.
        // `None` only in the gateway, which appends the document as bytes.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(required, nullable = false)]
        session: Option<Box<Session>>,
    },
    /// The session was deleted.
    #[serde(rename = "session.deleted")]
    Deleted(Change),
    /// The session has expired.
    #[serde(rename = "session.expired")]
    Expired(Change),
    /// A subscription has begun.
    Subscribed(Subscription),
    /// A subscription has ended.
    Unsubscribed(Subscription),
    /// The answer to a ping.
    Pong {
        /// The ping's `id`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(nullable = false)]
        id: Option<String>,
    },
    /// A message or a delivery was refused. The WebSocket stays open.
    Error(Box<Refusal>),
    /// A stream of server-sent events ends with this error.
    Ended(Box<Refusal>),
    /// Only with `health=true`: the health of the session's sites, at the start and after each change.
    #[serde(rename_all = "camelCase")]
    Health {
        /// The session's id.
        #[schema(format = "uuid")]
        session_id: String,
        /// For each site: `ok`, `ends_soon`, `needs_login` or `unknown`.
        health: BTreeMap<String, String>,
    },
}

/// A change of a watched session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The session's id.
    #[schema(format = "uuid")]
    pub session_id: String,
    /// Its version after the change.
    pub version: String,
}

/// A subscription on a WebSocket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subscription {
    /// The session's id.
    #[schema(format = "uuid")]
    pub session_id: String,
    /// With `subscribed`: the version after which changes are delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub version: Option<String>,
    /// With `subscribed`: the session's name, if the client subscribed by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub psp_name: Option<String>,
    /// With `unsubscribed`: `ended` if the server ended the subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub reason: Option<String>,
}
