//! Seals and opens the parts of a session's sharing state that `apply` does not read: the site table, the answers to
//! refresh requests, and the name of a lock's holder. It also opens the notes of versions.

use document::sharing::{Answers, Circumstances, SiteTable};
use interface::VersionNote;
use model::codec::{self, Blob};
use model::id::SessionKey;
use model::shard::{AnswersUpdate, Live, SharingState, SitesUpdate};
use model::time::UnixMillis;

use crate::encryption::content::ContentError;
use crate::encryption::keys::{SESSION_KEY_ID, SealingKey};
use crate::encryption::seal::{self, Kind, Owner, SealError};

fn seal_part(key: &SealingKey, session: SessionKey, kind: Kind, plain: &[u8]) -> Blob {
    let owner = Owner::session(session.tenant, session.session);
    Blob(seal::seal(&key.0, kind, SESSION_KEY_ID, owner, plain))
}

fn open_part(
    key: &SealingKey,
    session: SessionKey,
    kind: Kind,
    sealed: &Blob,
) -> Result<Vec<u8>, SealError> {
    let owner = Owner::session(session.tenant, session.session);
    seal::open(&key.0, kind, SESSION_KEY_ID, owner, &sealed.0)
}

/// The site table. `None` for a session that has never had a site, or was last written before format 15.
pub(crate) fn open_sites(
    key: &SealingKey,
    session: SessionKey,
    state: &SharingState,
) -> Result<Option<SiteTable>, ContentError> {
    let Some(sealed) = &state.sites else {
        return Ok(None);
    };
    let table = SiteTable::decode(&open_part(key, session, Kind::Sites, sealed)?);
    table.map(Some).ok_or(ContentError::Unreadable)
}

/// The stored answers of all sites.
pub(crate) fn open_answers(
    key: &SealingKey,
    session: SessionKey,
    state: &SharingState,
) -> Result<Answers, ContentError> {
    let Some(sealed) = &state.answers else {
        return Ok(Answers::default());
    };
    Answers::decode(&open_part(key, session, Kind::Answers, sealed)?)
        .ok_or(ContentError::Unreadable)
}

/// The update that stores a table. Without `answers`, the stored ones stay.
pub(crate) fn seal_sites(
    key: &SealingKey,
    session: SessionKey,
    table: &SiteTable,
    answers: Option<&Answers>,
) -> SitesUpdate {
    SitesUpdate {
        sites: Some(seal_part(key, session, Kind::Sites, &table.encode())),
        answers: match answers {
            None => AnswersUpdate::Keep,
            Some(answers) if answers.is_empty() => AnswersUpdate::Drop,
            Some(answers) => {
                AnswersUpdate::Replace(seal_part(key, session, Kind::Answers, &answers.encode()))
            }
        },
        lacks_answer: table.lacks_answer(),
        good_versions: table.good_versions(),
        alert_due: table.alert_due(),
    }
}

/// Seals the name of a lock's holder.
pub(crate) fn seal_holder(key: &SealingKey, session: SessionKey, holder: &str) -> Blob {
    seal_part(key, session, Kind::Holder, holder.as_bytes())
}

/// The name of a lock's holder. `None` if another key has sealed it.
pub(crate) fn open_holder(key: &SealingKey, session: SessionKey, sealed: &Blob) -> Option<String> {
    String::from_utf8(open_part(key, session, Kind::Holder, sealed).ok()?).ok()
}

/// The note of a version, if it has one.
pub(crate) fn open_note(
    key: &SealingKey,
    session: SessionKey,
    sealed: Option<&Blob>,
) -> Result<Option<VersionNote>, ContentError> {
    let Some(sealed) = sealed else {
        return Ok(None);
    };
    let note = codec::decode(&open_part(key, session, Kind::Note, sealed)?);
    note.map(Some).map_err(|_damaged| ContentError::Unreadable)
}

/// What the rules of a site table need to know of a session's record.
pub(crate) fn circumstances(live: &Live, now: UnixMillis) -> Circumstances {
    let state = live.sharing();
    Circumstances {
        now,
        version: live.version,
        lock: state.live_lock(now).map(|lock| lock.token),
        has_answers: state.answers.is_some(),
    }
}
