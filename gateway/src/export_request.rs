//! Reads what a backup asks of a group: all its sessions, some of them, or its ledgers.

use api::admin::{BackupInput, BackupSession, KnownLedger};
use model::backup::{ExportRequest, MAX_SELECTED_SESSIONS};
use model::calendar::Month;
use model::id::{SessionId, SessionKey, TenantId};
use model::shard::{LedgerHead, LedgerPosition};
use model::tagged::Added;
use model::time::UnixMillis;

use crate::error::{ApiError, Code};
use crate::query::Query;
use crate::tenancy;

fn invalid(text: String) -> ApiError {
    ApiError::new(Code::InvalidRequest, text)
}

fn session_key(wanted: &BackupSession) -> Result<SessionKey, ApiError> {
    let bad = |_bad| invalid(format!("`{}` is not a session id", wanted.session));
    let session: SessionId = wanted.session.parse().map_err(bad)?;
    Ok(SessionKey::new(TenantId(wanted.tenant), session))
}

fn head(records: u64, hash: &str) -> Result<LedgerHead, ApiError> {
    let mut head = LedgerHead {
        records,
        hash: [0; 32],
    };
    hex::decode_to_slice(hash, &mut head.hash)
        .map_err(|_bad| invalid("`hash` must have 64 hexadecimal digits".to_owned()))?;
    Ok(head)
}

fn position(known: &KnownLedger) -> Result<(TenantId, LedgerPosition), ApiError> {
    let audit = known
        .audit
        .as_ref()
        .map(|audit| head(audit.records, &audit.hash));
    let (head, audit) = (
        head(known.records, &known.hash)?,
        Added(audit.transpose()?.unwrap_or_default()),
    );
    let invoice: Option<Month> = known.invoice.as_deref().map(tenancy::month).transpose()?;
    Ok((
        TenantId(known.tenant),
        LedgerPosition {
            head,
            audit,
            invoice,
        },
    ))
}

/// Reads the request for some sessions, or for ledgers.
pub(crate) fn from_body(body: &[u8]) -> Result<ExportRequest, ApiError> {
    let BackupInput { sessions, ledgers } = tenancy::parse_json(body)?;
    let mut request = ExportRequest::default();
    match (sessions, ledgers) {
        (Some(sessions), None) if sessions.len() > MAX_SELECTED_SESSIONS => {
            return Err(invalid(format!(
                "`sessions` must have at most {MAX_SELECTED_SESSIONS} entries"
            )));
        }
        (Some(sessions), None) => {
            request.only = Some(sessions.iter().map(session_key).collect::<Result<_, _>>()?);
        }
        (None, Some(ledgers)) => {
            request.ledgers = Some(ledgers.iter().map(position).collect::<Result<_, _>>()?);
        }
        _ => {
            return Err(invalid(
                "The body must have either `sessions` or `ledgers`".to_owned(),
            ));
        }
    }
    Ok(request)
}

/// Reads the request for a whole group.
pub(crate) fn from_query(query: &str) -> Result<ExportRequest, ApiError> {
    let query = Query::parse(query).map_err(|_bad| ApiError::from(Code::InvalidQuery))?;
    let time = |name| {
        let time = query.get(name).map(str::parse).transpose();
        let time = time.map_err(|_not_a_number| ApiError::from(Code::InvalidQuery));
        Ok::<_, ApiError>(time?.map(UnixMillis))
    };
    Ok(ExportRequest {
        since: time("since")?,
        moved_since: time("moved")?,
        ..ExportRequest::default()
    })
}
