//! Creates, replaces and revokes API keys, and lists them.

use std::time::Duration;

use api::keys::{
    AddedKey, Key, KeyInput, Keys, MadeKey, RevokedKey, RevokedStatus, RotateInput, SessionKeyInput,
};
use api::to_json;
use interface::Failure;
use model::date::format_date;
use model::format::Format;
use model::id::{NodeId, SessionId, TenantId};
use model::scope::{KeyScope, NamePrefix};
use model::tenant::key::MAX_SESSION_KEYS;
use model::tenant::service::{Access, NewKey, Propagation, Tenancy};
use model::tenant::{
    AddressRange, ApiKey, InvalidRange, KeyHash, KeyId, Member, Role, Tenant, is_sealed,
};
use model::time::UnixMillis;
use secrecy::{ExposeSecret, SecretString};

use super::AuditedAdmin;
use crate::auth::CONFIGURED_KEY;
use crate::error::{ApiError, Code};
use crate::key_text::new_text;

/// The default time for which a replaced key stays valid.
const GRACE: Duration = Duration::from_hours(1);
/// Longest lifetime and longest grace period of a key, in seconds: ten years.
const MAX_LIFETIME: u64 = 10 * 366 * 86_400;
/// Longest lifetime of a key for a single session, in seconds: a day.
const MAX_SESSION_KEY_LIFETIME: u64 = 86_400;

fn hash_of(text: &SecretString) -> KeyHash {
    KeyHash::of(text.expose_secret().as_bytes())
}

fn span(seconds: u64, most: u64, name: &str) -> Result<Duration, ApiError> {
    if (1..=most).contains(&seconds) {
        return Ok(Duration::from_secs(seconds));
    }
    let text = format!("`{name}` must be from 1 to {most}");
    Err(ApiError::new(Code::InvalidRequest, text))
}

/// Creates a key. With `may_bring`, the request can contain the hash of an existing text.
pub(crate) async fn make_key(
    admin: &AuditedAdmin<'_>,
    of: &Tenant,
    request: KeyInput,
    may_bring: bool,
) -> Result<AddedKey, ApiError> {
    let (tenant, scope) = (of.id, scope_of(&request)?);
    let addresses = ranges_of(&request.addresses)?;
    let bad = |text: &'static str| ApiError::new(Code::InvalidRequest, text);
    let brought = match request.hash {
        None => None,
        Some(_) if !may_bring => return Err(bad("only the operator can give a `hash`")),
        Some(text) => {
            let mut hash = [0; 32];
            hex::decode_to_slice(text, &mut hash)
                .map_err(|_malformed| bad("`hash` must have 64 hexadecimal digits"))?;
            Some(KeyHash(hash))
        }
    };
    if let Some(member) = &request.member
        && of.member_like(member).is_none()
        // Sealed names mean that the ledger region does not answer. Then the store refuses the key.
        && !of.has_sealed_members()
    {
        let text = format!("The tenant has no member {member:?}: add it first");
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let member = request
        .member
        .as_ref()
        .and_then(|name| of.member_like(name));
    if request.role == Role::Agent && member.is_some_and(|member| member.role < Role::Member) {
        return Err(bad(
            "A key with the role `agent` can belong only to a `member` or an `owner`",
        ));
    }
    let session = request.session.map(|text| text.parse::<SessionId>());
    let session = session
        .transpose()
        .map_err(|_bad| bad("`session` is not a session id"))?;
    let lifetime = request.expires_in_seconds;
    let lifetime = lifetime.map(|seconds| span(seconds, MAX_LIFETIME, "expiresInSeconds"));
    let text = brought.is_none();
    let text = text.then(|| new_text(Some(&of.residency), None));
    let hash = match (&text, brought) {
        (Some(text), _) => hash_of(text),
        (None, brought) => brought.ok_or(Code::Internal)?,
    };
    let new = NewKey {
        tenant,
        id: KeyId(rand::random()),
        hash,
        name: request.name,
        role: request.role,
        member: request.member.map(|name| {
            of.member_like(&name)
                .map_or(name, |known| known.name.clone())
        }),
        scope,
        no_delete: request.no_delete,
        session,
        addresses,
        calls_per_second: request.calls_per_second,
        lifetime: lifetime.transpose()?,
    };
    let (made, spread) = store_key(admin, new).await?;
    Ok(AddedKey {
        details: shown(&made),
        key: text.map(|text| text.expose_secret().to_owned()),
        propagation: propagation(&spread),
    })
}

/// Creates a key with a member's role. Returns its id and its text.
pub(crate) async fn make_member_key(
    admin: &AuditedAdmin<'_>,
    of: &Tenant,
    member: &Member,
    name: &str,
    lifetime: Duration,
) -> Result<(KeyId, String), ApiError> {
    let (id, text) = (KeyId(rand::random()), new_text(Some(&of.residency), None));
    let new = NewKey {
        member: Some(member.name.clone()),
        lifetime: Some(lifetime),
        ..NewKey::new(of.id, id, hash_of(&text), name.to_owned(), member.role)
    };
    store_key(admin, new).await?;
    Ok((id, text.expose_secret().to_owned()))
}

/// Checks, audits and stores a new key.
pub(crate) async fn store_key(
    admin: &AuditedAdmin<'_>,
    new: NewKey,
) -> Result<(ApiKey, Propagation), ApiError> {
    // The check does not use the time.
    let key = new.clone().record(UnixMillis(0));
    let checked = key.check(Format::OLDEST);
    checked.map_err(|why| ApiError::new(Code::InvalidRequest, why))?;
    if admin.tenancy.format() < key.format()
        || key.role == Role::Billing && admin.tenancy.format() < Format::ACCOUNTS
    {
        return Err(Failure::Upgrading.into());
    }
    let (on, made) = (audit_target(&key), admin.tenancy.make_key(new));
    admin.grant(key.tenant, "key.make", &on, made).await
}

/// The scope that a request asks for.
fn scope_of(request: &KeyInput) -> Result<Option<KeyScope>, ApiError> {
    let Some(prefix) = &request.prefix else {
        return Ok(request.tag.clone().map(KeyScope::Tag));
    };
    if request.tag.is_some() || request.session.is_some() {
        let text = "`prefix` excludes `tag` and `session`: give one of them";
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let prefix = prefix.parse::<NamePrefix>().map_err(|why| {
        let text = format!("`prefix` must be the beginning of a name, as in `ci.*`: {why}");
        ApiError::new(Code::InvalidRequest, text)
    })?;
    Ok(Some(KeyScope::Prefix(Box::new(prefix))))
}

fn ranges_of(texts: &[String]) -> Result<Vec<AddressRange>, ApiError> {
    let ranges: Result<_, InvalidRange> = texts.iter().map(|text| text.parse()).collect();
    ranges.map_err(|why| ApiError::new(Code::InvalidRequest, format!("In `addresses`, {why}")))
}

fn prefix_of(key: &ApiKey) -> Option<String> {
    Some(key.scope.as_ref()?.prefix()?.to_string())
}

/// A new key in the audit log. The limits stand with the role, so that a name can neither imitate them nor cut them off.
fn audit_target(key: &ApiKey) -> String {
    let role = to_json(&key.role);
    let names = prefix_of(key).map_or_else(String::new, |prefix| format!(" for {prefix}"));
    let no_delete = if key.no_delete.0 { " noDelete" } else { "" };
    let addresses = match key.addresses.len() {
        0 => String::new(),
        count => format!(" from {count} address ranges"),
    };
    format!(
        "{}, {role}{names}{no_delete}{addresses}, {}",
        key.id, key.name
    )
}

/// Creates a key for a single session. It permits no more than the key that creates it, belongs to the same member, and
/// ends with that key.
pub(crate) async fn make_session_key(
    admin: &AuditedAdmin<'_>,
    maker: &Access,
    now: UnixMillis,
    session: SessionId,
    request: SessionKeyInput,
) -> Result<MadeKey, ApiError> {
    let seconds = request.expires_in_seconds;
    let lifetime = span(seconds, MAX_SESSION_KEY_LIFETIME, "expiresInSeconds")?;
    let checked = admin.tenancy.check_session_key(maker.tenant).await;
    checked.map_err(|failure| of_a_session_key(failure.into()))?;
    let left = maker.expires.map_or(lifetime, |at| at.since(now));
    // The configured key has no id, and is valid for as long as the process runs.
    let named = Some(maker.key).filter(|key| *key != CONFIGURED_KEY);
    let text = new_text(maker.residency.as_ref(), named);
    let new = NewKey {
        tenant: maker.tenant,
        id: KeyId(rand::random()),
        hash: hash_of(&text),
        name: format!("session {session}"),
        role: request.role.min(maker.role),
        member: maker.member.clone(),
        scope: maker.scope.clone(),
        no_delete: maker.no_delete,
        session: Some(session),
        addresses: maker.addresses.clone(),
        calls_per_second: maker.calls_per_second,
        lifetime: Some(lifetime.min(left)),
    };
    let (made, spread) = store_key(admin, new).await.map_err(of_a_session_key)?;
    Ok(made_key(&made, &text, &spread))
}

/// Explains the error of a tenant that has too many keys for single sessions.
fn of_a_session_key(error: ApiError) -> ApiError {
    if error.code() != Code::TooManyRequests {
        return error;
    }
    let text = format!(
        "The tenant has the most keys for single sessions that are allowed: {MAX_SESSION_KEYS}, or 900 before format 8. Each is removed a day after it ends"
    );
    ApiError::new(Code::TooManyRequests, text)
}

/// Replaces a key by a new one.
pub(crate) async fn rotate_key(
    admin: &AuditedAdmin<'_>,
    of: &Tenant,
    old: KeyId,
    request: &RotateInput,
) -> Result<MadeKey, ApiError> {
    let grace = match request.grace_seconds {
        None => GRACE,
        Some(0) => Duration::ZERO,
        Some(seconds) => span(seconds, MAX_LIFETIME, "graceSeconds")?,
    };
    let keys = admin.tenancy.keys(of.id).await?;
    // Names are still sealed if the ledger region does not answer.
    let is_open = |key: &ApiKey| {
        let member = key.member.as_deref();
        !of.has_sealed_members() && !member.is_some_and(is_sealed)
    };
    let has_no_member = |key: &ApiKey| key.member.is_some() && of.member_of(key).is_none();
    let is_gone = |key: &ApiKey| key.id == old && is_open(key) && has_no_member(key);
    if keys.iter().any(is_gone) {
        let text = "The key's member does not belong to the tenant any more: make another key";
        return Err(ApiError::new(Code::InvalidRequest, text));
    }
    let text = new_text(Some(&of.residency), None);
    let new = (KeyId(rand::random()), hash_of(&text));
    let on = format!("{old}, its place takes {}", new.0);
    let made = admin.tenancy.replace_key(of.id, old, new.0, new.1, grace);
    let made = admin.grant(of.id, "key.rotate", &on, made).await;
    let (made, spread) = made.map_err(of_a_key)?;
    Ok(made_key(&made, &text, &spread))
}

/// Revokes a key.
pub(crate) async fn revoke_key(
    admin: &AuditedAdmin<'_>,
    tenant: TenantId,
    key: KeyId,
) -> Result<RevokedKey, ApiError> {
    let id = key.to_string();
    let revoked = admin.tenancy.revoke_key(tenant, key);
    let revoked = admin.revoke(tenant, "key.revoke", &id, revoked).await;
    let spread = revoked.map_err(of_a_key)?;
    Ok(RevokedKey {
        id,
        status: RevokedStatus::Revoked,
        propagation: propagation(&spread),
    })
}

/// In requests about a key, "not found" means the key.
fn of_a_key(error: ApiError) -> ApiError {
    match error.code() {
        Code::SessionNotFound => Code::KeyNotFound.into(),
        _ => error,
    }
}

fn propagation(spread: &Propagation) -> api::keys::Propagation {
    let nodes = |nodes: &[NodeId]| {
        let mut ids: Vec<u64> = nodes.iter().map(|node| node.0).collect();
        ids.sort_unstable();
        ids
    };
    api::keys::Propagation {
        committed: spread.committed,
        confirmed: nodes(&spread.confirmed),
        missing: nodes(&spread.missing),
    }
}

fn made_key(made: &ApiKey, text: &SecretString, spread: &Propagation) -> MadeKey {
    MadeKey {
        details: shown(made),
        key: text.expose_secret().to_owned(),
        propagation: propagation(spread),
    }
}

/// The keys of a tenant.
pub(crate) async fn keys_of(tenancy: &dyn Tenancy, tenant: TenantId) -> Result<Keys, ApiError> {
    let keys = tenancy.keys(tenant).await?.iter().map(shown).collect();
    Ok(Keys { keys })
}

fn shown(key: &ApiKey) -> Key {
    Key {
        id: key.id.to_string(),
        name: key.name.clone(),
        role: key.role.into(),
        member: key.member.clone(),
        tag: key.scope.as_ref().and_then(KeyScope::tag).cloned(),
        prefix: prefix_of(key),
        no_delete: key.no_delete.0,
        addresses: key.addresses.iter().map(ToString::to_string).collect(),
        session: key.session.map(|session| session.to_string()),
        calls_per_second: key.calls_per_second,
        created: format_date(key.created),
        last_used: key.last_used.0.map(format_date),
        expires: key.expires.map(format_date),
        revoked: key.revoked.map(format_date),
        replaced_by: key.replaced_by.map(|key| key.to_string()),
    }
}

/// Parses the key's id in a path.
pub(crate) fn key_id(text: &str) -> Result<KeyId, ApiError> {
    text.parse().map_err(|_bad| Code::KeyNotFound.into())
}
