//! The messages of watches.
//!
//! Messages from clients are limited in size. A message to a client contains the document as the model serialized it,
//! on one line.

use std::fmt;

use api::watch::{Change, WatchMessage, WatchRequest};
use bytes::Bytes;
use model::id::{SessionId, Version};

use crate::address::{Address, BadAddress};

/// Largest message from a client, in bytes.
pub const MAX_MESSAGE: usize = 4096;
/// Longest id in a `ping` that is repeated in the answer, in bytes.
const MAX_ECHO: usize = 128;

/// A message from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientMessage {
    /// Subscribe to a session: to the changes after a version, or from now on.
    Subscribe {
        /// The session.
        session: Address,
        /// The version after which to begin.
        from: Option<EventId>,
    },
    /// Unsubscribe from a session.
    Unsubscribe {
        /// The session.
        session: Address,
    },
    /// Check the connection. The answer repeats the id.
    Ping(Option<String>),
}

/// Why a client's message is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadMessage {
    /// It is none of the messages that exist.
    #[error(
        "a message must be a JSON object with the type subscribe, unsubscribe or ping, and its members"
    )]
    Shape,
    /// It names no session.
    #[error(transparent)]
    Session(#[from] BadAddress),
    /// It has no valid version.
    #[error("from must be a version, as in 1.7, or a version and its session's id, as in 1.7@ID")]
    Version,
}

/// Parses a client's message.
///
/// # Errors
/// See [`BadMessage`].
pub fn parse(text: &str) -> Result<ClientMessage, BadMessage> {
    if text.len() > MAX_MESSAGE {
        return Err(BadMessage::Shape);
    }
    match serde_json::from_str(text).map_err(|_shape| BadMessage::Shape)? {
        WatchRequest::Subscribe { session_id, from } => Ok(ClientMessage::Subscribe {
            session: Address::parse(&session_id)?,
            from: from.as_deref().map(EventId::parse).transpose()?,
        }),
        WatchRequest::Unsubscribe { session_id } => Ok(ClientMessage::Unsubscribe {
            session: Address::parse(&session_id)?,
        }),
        WatchRequest::Ping { id } => Ok(ClientMessage::Ping(id.filter(|id| id.len() <= MAX_ECHO))),
    }
}

/// The place in a watch after which it continues: `1.7`, or `1.7@ID` in a watch by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventId {
    /// The version.
    pub version: Version,
    /// The session that has this version. A name may have passed to another one since.
    pub session: Option<SessionId>,
}

impl EventId {
    /// Parses an id, also in the form of an entity tag, `"1.7"`.
    ///
    /// # Errors
    /// [`BadMessage::Version`].
    pub fn parse(text: &str) -> Result<Self, BadMessage> {
        let tag = text.trim().trim_matches('"');
        let (version, session) = match tag.split_once('@') {
            Some((version, session)) => (version, Some(session)),
            None => (tag, None),
        };
        let session = session.map(str::parse::<SessionId>).transpose();
        Ok(Self {
            version: version.parse().map_err(|_bad| BadMessage::Version)?,
            session: session.map_err(|_bad| BadMessage::Version)?,
        })
    }

    /// The last version of `session` that the watcher has. With the id of another session, it has none.
    pub(crate) fn version_in(self, session: SessionId) -> Version {
        if self.session.is_none_or(|own| own == session) {
            self.version
        } else {
            Version::ZERO
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.session {
            Some(session) => write!(f, "{}@{session}", self.version),
            None => write!(f, "{}", self.version),
        }
    }
}

/// A change of a session, as a message to a client.
#[derive(Clone, Debug)]
pub enum ChangeMessage {
    /// The session has new content.
    Updated {
        /// The content's version.
        version: Version,
        /// The document, unless the watch has none.
        document: Option<Bytes>,
        /// Whether versions before this one may have been skipped.
        resync: bool,
    },
    /// The session was deleted.
    Deleted(Version),
    /// The session has expired.
    Expired(Version),
}

impl ChangeMessage {
    /// The `type` of the message.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Updated { .. } => "session.updated",
            Self::Deleted(_) => "session.deleted",
            Self::Expired(_) => "session.expired",
        }
    }

    /// The version of the session after the change.
    #[must_use]
    pub const fn version(&self) -> Version {
        match self {
            Self::Updated { version, .. } | Self::Deleted(version) | Self::Expired(version) => {
                *version
            }
        }
    }

    /// The message.
    #[must_use]
    pub fn message(&self, session: SessionId) -> Vec<u8> {
        let change = Change {
            session_id: session.to_string(),
            version: self.version().to_string(),
        };
        let (document, resync) = match self {
            Self::Updated {
                document, resync, ..
            } => (document, *resync),
            Self::Deleted(_) => return api::to_text(&WatchMessage::Deleted(change)).into(),
            Self::Expired(_) => return api::to_text(&WatchMessage::Expired(change)).into(),
        };
        let head = WatchMessage::Updated {
            change,
            resync,
            session: None,
        };
        let mut out = api::to_text(&head).into_bytes();
        let Some(document) = document else {
            return out;
        };
        out.pop();
        out.extend_from_slice(b",\"session\":");
        // JSON allows line breaks only between tokens, so replacing them by spaces is safe.
        out.extend(document.iter().map(|byte| {
            if matches!(byte, b'\n' | b'\r') {
                b' '
            } else {
                *byte
            }
        }));
        out.push(b'}');
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::id::{RegionId, Slot};
    use serde_json::Value;

    fn session() -> SessionId {
        SessionId::new(
            RegionId::new(0).expect("in range"),
            Slot::wrapping(1),
            [7; 16],
        )
    }

    #[test]
    fn only_valid_messages_are_accepted() {
        let id = session();
        let from = Some(EventId {
            version: Version::new(1, 7),
            session: None,
        });
        let read = |text: &str| parse(&text.replace("ID", &id.to_string()));
        assert_eq!(
            read(r#"{"type":"subscribe","sessionId":"ID"}"#),
            Ok(ClientMessage::Subscribe {
                session: Address::Id(id),
                from: None
            })
        );
        for name in ["from", "version", "fromVersion"] {
            let text = format!(r#"{{"type":"subscribe","sessionId":"ID","{name}":"1.7","x":1}}"#);
            assert_eq!(
                read(&text),
                Ok(ClientMessage::Subscribe {
                    session: Address::Id(id),
                    from
                })
            );
        }
        assert_eq!(
            read(r#"{"type":"unsubscribe","sessionId":"ID"}"#),
            Ok(ClientMessage::Unsubscribe {
                session: Address::Id(id)
            })
        );
        assert_eq!(
            read(r#"{"type":"ping","id":"a"}"#),
            Ok(ClientMessage::Ping(Some("a".to_owned())))
        );
        assert_eq!(read(r#"{"type":"ping"}"#), Ok(ClientMessage::Ping(None)));
        assert_eq!(
            read(r#"{"type":"subscribe","sessionId":"x"}"#),
            Err(BadMessage::Session(BadAddress::Id))
        );
        assert_eq!(
            read(r#"{"type":"subscribe","sessionId":"ID","from":"7"}"#),
            Err(BadMessage::Version)
        );
        for wrong in [
            "",
            "[]",
            "{}",
            r#"{"type":"stop"}"#,
            r#"{"type":"subscribe"}"#,
            "\u{0}",
        ] {
            assert_eq!(read(wrong), Err(BadMessage::Shape), "{wrong}");
        }
        assert_eq!(parse(&" ".repeat(MAX_MESSAGE + 1)), Err(BadMessage::Shape));
    }

    #[test]
    fn a_change_is_one_line_of_json_with_the_document() {
        let version = Version::FIRST;
        let document = Some(Bytes::from_static(b"{\"a\":\n1.0}"));
        let news = ChangeMessage::Updated {
            version,
            document,
            resync: true,
        };
        let text = String::from_utf8(news.message(session())).expect("utf-8");
        assert!(!text.contains('\n'));
        assert!(text.ends_with(",\"session\":{\"a\": 1.0}}"), "{text}");
        let value: Value = serde_json::from_str(&text).expect("json");
        assert_eq!(value["type"], "session.updated");
        assert_eq!(value["version"], "1.1");
        assert_eq!(value["resync"], true);
        let gone: Value =
            serde_json::from_slice(&ChangeMessage::Deleted(version).message(session()))
                .expect("json");
        assert_eq!(gone["type"], "session.deleted");
    }
}
