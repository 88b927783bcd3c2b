//! Warns a client whose undeletion, naming or choice has left a session that is expired. For other writes the session's
//! leader reports that.

use std::time::Duration;

use http::HeaderMap;
use interface::{Failure, ReadRequest, Refused};
use model::date::format_date;
use model::id::SessionId;
use model::scope::KeyScope;
use tokio::time::timeout;

use crate::call::Call;
use crate::respond::append_warning;

/// Longest wait for the session's state. The change is done, so a failure only costs the warning.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds `PSP-Warning` if the session is expired.
pub(super) async fn warn_if_expired(call: &Call, session: SessionId, headers: &mut HeaderMap) {
    // With a scope that no session is in, the read is always refused: it carries no document, and bills nothing.
    let request = ReadRequest {
        scope: Some(KeyScope::expiry_probe()),
        ..ReadRequest::new(call.caller.tenant, session, READ_TIMEOUT)
    };
    let read = timeout(READ_TIMEOUT, call.app.sessions.read(request, call.permit())).await;
    if let Ok(Err(Failure::Refused(Refused::Expired { at }))) = read {
        let at = format_date(at);
        let text = format!(
            "the session expired at {at}, so it cannot be read; renew it with a later `timestamps.expires`"
        );
        append_warning(headers, &text);
    }
}
