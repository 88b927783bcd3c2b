//! The table of errors, and the body of an error answer.
//!
//! The `code` words are stable. Only 500 and 504 leave open whether a write was applied. After every other error,
//! nothing was changed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa::openapi::{Object, Type};

use crate::members::optional_members;

macro_rules! codes {
    ($($(#[doc = $help:literal])+ $name:ident $status:literal $word:literal $text:literal)*) => {
        /// The errors of the API, each with its status, `code` word and default text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code { $($(#[doc = $help])+ $name),* }

        impl Code {
            /// All errors, in the order of their status.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The HTTP status.
            #[must_use]
            pub const fn status(self) -> u16 { match self { $(Self::$name => $status),* } }

            /// The value of the `code` member. It never changes.
            #[must_use]
            pub const fn word(self) -> &'static str { match self { $(Self::$name => $word),* } }

            /// The default text of the `error` member.
            #[must_use]
            pub const fn text(self) -> &'static str { match self { $(Self::$name => $text),* } }

            /// What the error means and what to do, for the manual and the OpenAPI document.
            #[must_use]
            pub const fn help(self) -> &'static str {
                match self { $(Self::$name => concat!($($help),+).trim_ascii()),* }
            }
        }
    };
}

codes! {
    /// The body is no valid session, and `path` names the field. Correct the body.
    InvalidDocument 400 "invalid_document" "The body is not a valid document"
    /// The request cannot be carried out, and `error` says why. Correct the request.
    InvalidRequest 400 "invalid_request" "The request is malformed"
    /// A query parameter is not valid. Correct it.
    InvalidQuery 400 "invalid_query" "A query parameter is not valid"
    /// A header is not valid. Correct it.
    InvalidHeader 400 "invalid_header" "A request header is not valid"
    /// The token is damaged, or from another tenant or cluster. Send the request without it.
    InvalidToken 400 "invalid_consistency_token" "The PSP-Consistency token is damaged, or of another tenant or cluster: send the request without it"
    /// The cursor is damaged, or from another tenant or cluster. Start the list again.
    InvalidCursor 400 "invalid_cursor" "The cursor is damaged, or of another tenant or cluster: begin the list anew"
    /// The text after `@` is not a name. Use 1 to 128 letters, digits, `.`, `_` and `-`, and after the first also `@` and `+`.
    InvalidName 400 "invalid_name" "A session's name has 1 to 128 of A-Z, a-z, 0-9, `.`, `_` and `-`, and after the first also `@` and `+`, as in @github"
    /// The body is not what `Content-Encoding` says. Correct the header or the body.
    InvalidCoding 400 "invalid_content_coding" "The body is not what its Content-Encoding says"
    /// The connection broke before the end of the body. Send it again.
    BodyIncomplete 400 "body_incomplete" "The body ended early"
    /// The key is missing or unknown, or it has ended (`reason`). Use a valid key.
    Unauthorized 401 "unauthorized" "A valid API key is required"
    /// The tenant has as many live sessions as it may (`limit`). Delete one, or ask the operator for more.
    SessionLimit 402 "session_limit" "The plan permits no more live sessions"
    /// The tenant stores as many bytes as it may (`limit`). Delete or shrink sessions, or ask the operator for more.
    StorageLimit 402 "storage_limit" "The limit of stored bytes is reached: delete sessions, or make this one smaller"
    /// The month's invoice would exceed the spending cap. An owner raises the cap, or the month ends (`resetsAt`).
    /// With the `limitName` `ceilingMicroDollars`, the account is at its ceiling, and an owner pays to raise it.
    SpendingCap 402 "spending_cap" "The invoice of this month would exceed the spending cap"
    /// A payment failed 14 days ago, so new sessions are refused; from 30 days on, all saves. Pay in the console.
    PaymentOverdue 402 "payment_overdue" "An invoice is overdue. Stored logins are kept and can be loaded: an owner pays on the console's Account page"
    /// An owner has closed the account, so sessions are read-only. Export them, or reopen the account.
    AccountClosing 402 "account_closing" "The account is closing, so its logins are read-only: an owner reopens it on the console's Account page"
    /// The plan or a browser costs money, and the tenant has no card. Add one with `POST /api/v2/billing/checkout`.
    CardRequired 402 "card_required" "This plan needs a card: add one first"
    /// The key's role (`requiredRole`) or scope (`requiredScope`) does not permit this. Use another key.
    Forbidden 403 "forbidden" "The API key does not permit this"
    /// The session would lack the tag to which the key is limited (`tag`). Keep the tag in `tags`.
    OutOfScope 403 "out_of_scope" "The session would be outside the API key's scope"
    /// The host is not among the login's allowed hosts. Ask an owner or member to allow it.
    HostNotAllowed 403 "host_not_allowed" "The host is not among the login's allowed hosts"
    /// The site's response has a credential of the login that cannot be redacted. The request has had its effect.
    CredentialShown 403 "credential_shown" "The response is withheld, because it has a credential of the login"
    /// There is no such route. Correct the path.
    RouteNotFound 404 "route_not_found" "No such route"
    /// The session does not exist, was deleted, or is hidden from this key. Stop using the id, or undelete it.
    SessionNotFound 404 "session_not_found" "Session not found"
    /// The browser has ended, or the key cannot see its session. Connect again.
    BrowserNotFound 404 "browser_not_found" "Browser not found"
    /// The tenant has no such key. List the keys.
    KeyNotFound 404 "key_not_found" "No such key"
    /// The tenant has no such webhook endpoint. List the endpoints.
    WebhookNotFound 404 "webhook_not_found" "No such webhook endpoint"
    /// There is no invoice for this month. Choose another month.
    InvoiceNotFound 404 "invoice_not_found" "There is no invoice for this month"
    /// The conflict does not exist, or is resolved. List the conflicts.
    ConflictNotFound 404 "conflict_not_found" "The session has no such conflict"
    /// This version is not kept. List the revisions.
    RevisionNotFound 404 "revision_not_found" "This version of the session is not kept"
    /// The session has no cookie or storage key with this kind, location and name. A save may have removed it.
    EntryNotFound 404 "entry_not_found" "The session has no such entry"
    /// No stored version was reported as `ok`. Go back to a version or a time, or log in again.
    NoGoodVersion 404 "no_good_version" "No stored version of the session was reported as ok"
    /// The tenant does not exist, or was erased.
    TenantNotFound 404 "tenant_not_found" "No such tenant"
    /// The route has other methods. Use one of those in `Allow`.
    MethodNotAllowed 405 "method_not_allowed" "The method is not allowed here"
    /// The body stopped for 10 s, or took more than 2 minutes. Send it again, compressed if it is large.
    RequestTimeout 408 "request_timeout" "The body did not arrive in time"
    /// The version in `PSP-Consistency` was lost with a region. Drop the token, and read again.
    BranchLost 409 "branch_lost" "The version in PSP-Consistency was lost with a region: drop the token, and read again"
    /// A correction with this `id` has another amount or text. Repeat it unchanged, or choose another `id`.
    CorrectionExists 409 "correction_exists" "A correction with this id has another amount or text: repeat that one unchanged, or choose another id"
    /// Another session has the name. Delete that one first, or choose another name.
    NameTaken 409 "name_taken" "Another session has this name: delete that one first, or choose another name"
    /// The session has another name. Save it under the new name.
    AlreadyNamed 409 "already_named" "The session has another name, and a name cannot be changed: save the session under the new name"
    /// The token in `PSP-Lock` is not that of the live lock. Take a new lock, and load the session again.
    LockLost 409 "lock_lost" "The lock has ended: take a new lock, and load the session again"
    /// The base version is forgotten, or is not one of this session. Load the session again.
    BaseTooOld 409 "base_too_old" "The base version is too old, or is not one of this session: load the session again"
    /// The site has another `generation`. Do not send the token: use the stored answers, or load again.
    OutdatedGeneration 409 "outdated_generation" "The site has another generation, so do not send the refresh token: use the stored answers, or load the session again"
    /// An earlier refresh may have spent the token. Log in again, and save.
    RefreshInterrupted 409 "refresh_interrupted" "An interrupted refresh may have spent the token: log in again, and save the session"
    /// A refresh of the site has begun under this lock. Store its answer, or cancel it.
    RefreshInProgress 409 "refresh_in_progress" "A refresh of the site is in progress: store its answer, or cancel it"
    /// The rollback would restore a token that a refresh has spent (`sites`). Log in again, or use `force`.
    SpentToken 409 "spent_token" "The rollback would restore a token that a refresh may have spent"
    /// Another person is logging in with this browser. Wait for that, or close the browser.
    BrowserBusy 409 "browser_busy" "Another person is using this browser"
    /// A key with the role `agent` needs a login with allowed hosts. Ask an owner or member to choose them.
    HostsRequired 409 "hosts_required" "The login has no allowed hosts"
    /// The session has expired (`expired`). Renew it, or log in again.
    SessionExpired 410 "session_expired" "Session has expired"
    /// The session has another version (`version`) than `If-Match` names. Read, merge, and write again.
    VersionMismatch 412 "version_mismatch" "The session has another version than If-Match names"
    /// The document exceeds 50 MiB, or grows over a hundredfold when decoded. Shrink it, or send it uncompressed.
    BodyTooLarge 413 "body_too_large" "The body is larger than 52428800 bytes after decoding"
    /// Path and query have more than 16 KiB. Shorten them.
    TargetTooLong 414 "target_too_long" "The request target is too long"
    /// The route does not take this `Content-Type`. Send `application/json`.
    UnsupportedMediaType 415 "unsupported_media_type" "The Content-Type is not one that this route takes: send the header `Content-Type: application/json`"
    /// The body has an unknown compression. Use gzip, zstd or none.
    UnsupportedCoding 415 "unsupported_content_coding" "The Content-Encoding is not one of gzip, zstd, identity"
    /// The stored session is damaged on all replicas, and is not served. Tell the operator.
    ChecksumMismatch 422 "checksum_mismatch" "Session checksum validation failed"
    /// The `Idempotency-Key` was used for another request. Use a new one.
    KeyReused 422 "idempotency_key_reused" "The idempotency key was used for another request"
    /// The session is locked (`holder`, `expires`). Wait for the lock, or send its token in `PSP-Lock`. Naming must wait.
    Locked 423 "locked" "The session is locked: wait for the lock with `waitSeconds` in POST /api/v2/sessions/{id}/lock, or send its token in PSP-Lock"
    /// The route speaks WebSocket. Open a WebSocket.
    UpgradeRequired 426 "upgrade_required" "This route speaks WebSocket"
    /// A session gets over 1,024 changes in 10 s or has 512 queued, or a limit on idempotency keys, API keys,
    /// a name's new sessions, large uploads, locks or subscriptions is reached. Wait for `Retry-After`, and write less often.
    TooManyRequests 429 "too_many_requests" "Too many requests"
    /// This address sends too many requests (`limit`). Wait for `Retry-After`.
    AddressLimit 429 "address_limit" "Too many requests come from this address"
    /// This key sends too many requests (`limit`). Wait for `Retry-After`, or use a key with a higher limit.
    KeyLimit 429 "key_limit" "The API key permits no more calls at once"
    /// The tenant sends too many requests, or too many audited changes, at once (`limit`). Wait for `Retry-After`.
    BurstLimit 429 "burst_limit" "The plan permits no more calls at once"
    /// The day's calls are used up (`limit`). Wait until midnight UTC (`resetsAt`), or ask the operator for more.
    DailyLimit 429 "daily_limit" "The plan permits no more calls today"
    /// Too many requests of this tenant wait on this node. Send fewer at once, or use other nodes.
    TenantBusy 429 "tenant_busy" "The tenant has too many requests waiting"
    /// The tenant has as many hosted browsers as its plan permits, or a browser has 32 groups of tabs. Close one.
    BrowserLimit 429 "browser_limit" "The plan permits no more hosted browsers at once"
    /// The request has more than 64 header fields, or 16 KiB of them. Send fewer.
    HeadersTooLarge 431 "headers_too_large" "The request has too many or too large header fields"
    /// The tenant's sessions may not be in this region. Choose one of the tenant's regions.
    Residency 451 "residency" "The tenant's sessions may not be in this region"
    /// The server failed, and a write may have been applied. Repeat it with the same `Idempotency-Key`.
    Internal 500 "internal" "Internal error"
    /// There is no browser pool. Restore the session in a browser of your own.
    BrowserUnavailable 501 "browser_unavailable" "Browser automation not available"
    /// A hosted browser did not start, crashed or did not respond. It may have saved. Connect again.
    BrowserFailed 502 "browser_failed" "The hosted browser has failed: connect again"
    /// The site did not respond to `fetch`, or its response is not valid. The request may have had its effect.
    SiteFailed 502 "site_failed" "The site has not responded"
    /// No worker had a free place for 30 seconds, or the browser's worker does not respond. Wait for `Retry-After`.
    NoWorker 503 "no_worker" "No worker has room for a browser: retry, or ask the operator to start `psp-edge worker`"
    /// The node is cut off, and cannot check keys. Use another node. If all say so, a region of the pinned tenant is away.
    AuthStale 503 "auth_stale" "This node cannot check the API key: use another node. If none can, a region of the tenant is away"
    /// Another region may have taken over the session. Retry after a second, or read with `consistency=local`.
    RegionLease 503 "region_lease" "Another region may have taken over the session; nothing was changed, and reads with consistency=local still work"
    /// The request needs a newer data format. Retry when the operator has finished the upgrade.
    Upgrading 503 "upgrading" "The cluster still writes an older format: retry when its operator has completed the upgrade; nothing was changed"
    /// The session cannot be served now, and `details` says why. Wait for `Retry-After`, or try another node.
    Unavailable 503 "unavailable" "The session cannot be served now; nothing was changed"
    /// The node has too much to do. Wait for `Retry-After`, or try another node.
    Overloaded 503 "overloaded" "The node is overloaded; nothing was changed"
    /// The node is shutting down. Use another node.
    Draining 503 "draining" "The gateway is shutting down; nothing was changed"
    /// A write may have been applied. Repeat it with the same `Idempotency-Key`.
    OutcomeUnknown 504 "outcome_unknown" "The write may or may not have been applied"
    /// The disks are full. Reads and deletions still work. Tell the operator, and retry later.
    StorageFull 507 "storage_full" "The disk is full; nothing was changed"
}

/// The body of an error answer.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Error {
    /// What went wrong.
    #[serde(flatten)]
    pub refusal: Refusal,
    /// The request's id, as in `X-Request-Id` and in the node's log.
    pub request_id: String,
}

/// What went wrong, in an error answer or in the message of a watch.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// A text for people. It may change.
    pub error: String,
    /// The [`Code::word`]. It is a string, because a newer server may have more codes.
    #[schema(schema_with = words)]
    pub code: String,
    /// The members that only some errors have.
    #[serde(flatten)]
    pub details: Details,
}

fn words() -> Object {
    let words = Code::ALL.iter().map(|code| code.word());
    let string = Object::builder().schema_type(Type::String);
    let string = string.description(Some("The kind of error, for programs. It never changes."));
    string.enum_values(Some(words)).build()
}

optional_members! {
    /// The members that only some errors have.
    #[derive(Debug)]
    pub struct Details {
        /// With `invalid_document`: the wrong field, as in `cookies[3].expires`.
        path: String,
        /// With `unavailable` and `checksum_mismatch`: the cause.
        details: String,
        /// With `browser_unavailable`: what to do instead.
        message: String,
        /// With `session_expired` and `unauthorized`: when the session or the key expired.
        #[schema(format = DateTime)]
        expired: String,
        /// With `version_mismatch`: the session's version. With `branch_lost`: the lost version.
        version: String,
        /// With `locked`: the name that the lock's holder gave.
        holder: String,
        /// With `locked`: when the lock ends unless it is renewed.
        #[schema(format = DateTime)]
        expires: String,
        /// With `outdated_generation`: the site's generation.
        generation: u64,
        /// With `spent_token`: the sites that were refreshed since.
        sites: Vec<String>,
        /// The limit that was reached: `liveSessions`, `storedBytes`, `callsPerDay`, `burst`, `callsPerSecond`,
        /// `spendingCapMicroDollars`, `auditedChanges` or `requestsPerAddress`.
        limit_name: String,
        /// The value of that limit. A spending cap is in `capMicroDollars`.
        limit: u64,
        /// With `burst_limit`: the calls a second that are permitted after the burst.
        calls_per_second: u32,
        /// With `spending_cap`: the cap. A key for a single session does not get it.
        cap_micro_dollars: i64,
        /// With `spending_cap`: the month's invoice so far. A key for a single session does not get it.
        spent_micro_dollars: i64,
        /// With `daily_limit` and `spending_cap`: when the refusal ends by itself.
        #[schema(format = DateTime)]
        resets_at: String,
        /// The role that can remove the cause: `owner` or `operator`. A fixed limit has none.
        changed_by: String,
        /// The request, command or configuration key that removes the cause.
        change_with: String,
        /// With `unauthorized`, for a key that exists: `key_expired`, `key_rotated`, `key_revoked`, `member_removed`,
        /// `member_demoted`,
        /// `tenant_suspended` or `creator_ended`. With `forbidden`: `no_delete` or `address`.
        reason: String,
        /// With `forbidden`: the key's role, if it is too low.
        role: String,
        /// With `forbidden`: the lowest role that may make the request.
        required_role: String,
        /// With `forbidden`: the key's scope, if it is too narrow: `session`, `tag` or `prefix`.
        scope: String,
        /// With `forbidden`: the narrowest scope that may make the request: `tag` or `tenant`.
        required_scope: String,
        /// With `out_of_scope`: the tag to which the key is limited.
        tag: String,
        /// With `out_of_scope`: the names to which the key is limited, as in `ci.*`.
        prefix: String,
        /// With `unavailable` and `region_lease`: the tenant's regions that are declared lost.
        lost_regions: Vec<String>,
        /// With `unavailable` and `region_lease`: the tenant's other regions that this node does not reach.
        unreachable_regions: Vec<String>,
        /// On a WebSocket: the session that the error concerns.
        #[schema(format = "uuid")]
        session_id: String,
        /// On a WebSocket: the session's name, if the client subscribed by name.
        psp_name: String,
    }
}
