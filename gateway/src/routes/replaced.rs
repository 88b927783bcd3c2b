//! Tells a client which storage its `PUT` has removed, when it replaces a whole login.
//!
//! The store answers a write only with the new document, so the gateway also reads the old one. A failed read never
//! fails the write.

use std::pin::pin;
use std::time::Duration;

use document::forms::Storage;
use interface::{Consistency, NamedRead, ReadReply, ReadRequest, WriteReply};
use model::id::{SessionId, Version};
use tokio::time::timeout;

use crate::address::{Address, by_name};
use crate::call::Call;

/// Longest wait for the earlier login.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The storage of a session before a write.
pub(super) struct Earlier {
    session: SessionId,
    version: Version,
    storage: Storage,
}

/// When the earlier login is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// Before the write. This is for forms that have only cookies, whose users may not know of the other storage, and
    /// for a login without cookies.
    Before,
    /// From the nearest replica while the write runs, which never waits for it.
    Meanwhile,
}

/// Runs a write, and reads the login that it replaces.
pub(super) async fn with_earlier<T>(
    call: &Call,
    address: Address,
    lookup: Lookup,
    write: impl Future<Output = T>,
) -> (Option<Earlier>, T) {
    if lookup == Lookup::Before {
        let earlier = timeout(READ_TIMEOUT, read(call, address, Consistency::Linearizable)).await;
        return (earlier.ok().flatten(), write.await);
    }
    let mut write = pin!(write);
    tokio::select! {
        biased;
        earlier = read(call, address, Consistency::Local) => (earlier, write.await),
        written = &mut write => (None, written),
    }
}

async fn read(call: &Call, address: Address, consistency: Consistency) -> Option<Earlier> {
    let mut request = ReadRequest {
        consistency,
        tag: call.caller.access.tag.clone(),
        ..ReadRequest::new(call.caller.tenant, SessionId::FIRST, READ_TIMEOUT)
    };
    let reply = match address {
        Address::Id(session) => {
            request.session = session;
            call.app.sessions.read(request, call.permit()).await.ok()?
        }
        Address::Name(name) => {
            let only = call.caller.access.session;
            let read = NamedRead {
                name,
                request,
                seen: Vec::new(),
                known: Vec::new(),
                only,
            };
            let sessions = by_name(&*call.app.sessions).ok()?;
            sessions.read_named(read, call.permit()).await.ok()?.1
        }
    };
    let ReadReply::Found { stored, .. } = reply else {
        return None;
    };
    Some(Earlier {
        session: stored.session,
        version: stored.version,
        storage: Storage::of(&stored.sections),
    })
}

/// The warning for a write that has left a session with the storage `now`.
pub(super) fn warning(
    earlier: Option<Earlier>,
    lookup: Lookup,
    now: Storage,
    written: &WriteReply,
) -> Option<String> {
    if written.version == Version::FIRST {
        return None;
    }
    let earlier =
        earlier.filter(|it| it.session == written.session && it.version < written.version);
    let parts = |storage: Storage| {
        [
            storage.has_cookies,
            storage.has_origins,
            storage.has_databases,
        ]
    };
    let (had, text) = match earlier {
        Some(earlier) => (parts(earlier.storage), "what it does not have"),
        None if lookup == Lookup::Before => {
            ([true; 3], "what it does not have, if the session had it")
        }
        None => return None,
    };
    let removed: Vec<&str> = ["`cookies`", "`origins` (localStorage)", "`indexedDB`"]
        .into_iter()
        .zip(had.into_iter().zip(parts(now)))
        .filter_map(|(name, (had, has))| (had && !has).then_some(name))
        .collect();
    let names = removed.join(", ");
    (!removed.is_empty())
        .then(|| format!("the body replaced the whole login, and removed {text}: {names}"))
}
