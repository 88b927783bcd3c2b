//! How a request names a session: by its id, or by `@NAME`.

use std::time::Duration;

use interface::{Failure, NamedSessions, Sessions};
use model::id::SessionId;
use model::name::{InvalidName, SessionName};

use crate::auth::Identity;
use crate::error::{ApiError, Code};
use crate::query::{PlusSign, decode};

/// A session, as a client names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Address {
    /// Its id.
    Id(SessionId),
    /// Its name.
    Name(SessionName),
}

/// A text that is no [`Address`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    /// It is not an id of this product. That counts as a session that does not exist.
    #[error("Session not found")]
    Id,
    /// It begins with `@`, but no name follows.
    #[error(transparent)]
    Name(#[from] InvalidName),
}

impl From<BadAddress> for ApiError {
    fn from(bad: BadAddress) -> Self {
        match bad {
            BadAddress::Id => Code::SessionNotFound.into(),
            BadAddress::Name(_) => Code::InvalidName.into(),
        }
    }
}

/// The text after the `@` of an address. Many HTTP libraries escape the `@` in a path.
pub(crate) fn name_part(text: &str) -> Option<&str> {
    text.strip_prefix('@').or_else(|| text.strip_prefix("%40"))
}

impl Address {
    /// Parses a part of a path, or a member of a message.
    ///
    /// # Errors
    /// See [`BadAddress`].
    pub fn parse(text: &str) -> Result<Self, BadAddress> {
        if let Some(name) = name_part(text) {
            let name = decode(name, PlusSign::IsPlus).map_err(|_not_text| InvalidName)?;
            return Ok(Self::Name(name.parse()?));
        }
        let id = text.parse().ok().filter(SessionId::is_well_formed);
        id.map(Self::Id).ok_or(BadAddress::Id)
    }

    /// The session's id. A name stands for the session that has it, or else for the deleted one that had it last.
    pub(crate) async fn resolve(
        &self,
        sessions: &dyn Sessions,
        caller: &Identity,
        timeout: Duration,
    ) -> Result<SessionId, ApiError> {
        let session = match self {
            Self::Id(session) => *session,
            Self::Name(name) => {
                check_name(caller, name)?;
                by_name(sessions)?
                    .resolve(caller.tenant, name, timeout)
                    .await?
            }
        };
        visible(caller, session)
    }
}

/// Refuses a name outside the prefix of the caller's key. Nothing is looked up, so the key does not learn whether the name
/// is taken.
pub(crate) fn check_name(caller: &Identity, name: &SessionName) -> Result<(), ApiError> {
    if caller.access.scope.iter().any(|scope| scope.excludes(name)) {
        let text = "The name does not begin with the API key's prefix";
        return Err(ApiError::new(Code::OutOfScope, text));
    }
    Ok(())
}

/// The session, unless the caller's key is for another one.
pub(crate) fn visible(caller: &Identity, session: SessionId) -> Result<SessionId, ApiError> {
    if caller.access.session.is_some_and(|only| only != session) {
        return Err(Code::SessionNotFound.into());
    }
    Ok(session)
}

/// The store's interface for sessions by name.
pub(crate) fn by_name(sessions: &dyn Sessions) -> Result<&dyn NamedSessions, ApiError> {
    sessions.by_name().ok_or_else(|| Failure::Upgrading.into())
}
