//! The table of the client listener's routes: method, path, permissions, allowance, handler and description of each.
//!
//! The path is also the route's label in metrics and logs. `lookup` finds the row of a request.

use api::accounts::{
    Account, AccountInput, CloseInput, EmailAttempt, EmailInput, Membership, PaymentPage, Person,
    PlanChange, PlanInput, PriceList, SignUpInput, VerifyInput,
};
use api::activity::Activity;
use api::agents::{FetchInput, Fetched, HostReport, Hosts, HostsInput, LoginHealth, PageCalls};
use api::browsers::{
    Browsers, CaptureInput, Captured, CheckResult, CheckSchedule, ClosedGroup, ConnectInput,
    Connected, Downloads, LeaseReport, LeaseToken, LiveView, LoginBrowser, LoginBrowserInput,
    ProxyInput, ScheduleInput, StoredProxy, Upload,
};
use api::device::{
    DeviceCodes, DeviceDecision, DeviceInput, DeviceRequest, DeviceToken, DeviceTokenInput,
    OauthError, RevocationInput,
};
use api::document::{SessionInputV1, SessionV1};
use api::entries::{Entries, RevealedValue};
use api::history::{ChangedEntry, Changes, Revisions, RollbackInput, RolledBack};
use api::invoices::{Invoice, Sla};
use api::keys::{KeyInput, Keys, MadeKey, RevokedKey, RotateInput, SessionKeyInput};
use api::records::AuditLog;
use api::server::{Edges, Health, Root};
use api::sessions::{
    Cleaned, ConflictInput, ConflictingSessions, Conflicts, List, MoveInput, Moved, NameInput,
    Named, Outcome, SessionReceipt, Stats, Status, Written, WrittenV1,
};
use api::sharing::{
    AnswerInput, HeldLock, LockInput, RefreshInput, RenewalInput, ReportInput, SiteInput, Sites,
};
use api::sign_in::{
    AcceptedInvitation, Invitation, InvitationInput, InvitationPreview, SignInInput, SignInLink,
    SignInLinkInput, SignInStatus, SsoInput, SsoRedirect,
};
use api::tenants::{MemberInput, Tenant, TenantInput};
use api::usage::{Analytics, Usage};
use api::webhooks::{
    Deliveries, MadeWebhook, RemovedWebhook, Webhook, WebhookInput, WebhookTest, Webhooks,
};
use http::Method;
use model::format::Format;

use super::account::{self, payment, plans};
use super::browsers::{
    allowed_hosts, call_log, capture, checks, connect, fetch, files, mcp, people, proxy, running,
    workers,
};
use super::handler::Handler;
use super::notation::{
    BROWSE, DELETE_IN_TENANT, DELETE_SESSION, HOSTED, Kind, MANAGE_TENANT, NO_KEY, PAY, READ_COSTS,
    READ_HEALTH, READ_SESSION, READ_SESSIONS, READ_TENANT, RELAYED, WRITE_SESSION, WRITE_SESSIONS,
    WRITE_TENANT, by_id, outcome, plain, public, rows, sharing, socket, worker,
};
use super::openapi::parts::{
    AFTER_GENERATION, AFTER_RECORD, ALL_SITES, ANALYTICS_TABLE, AS_OF, BASE, BEFORE_RECORD,
    BREAK_LOCK, CONFLICT, CONSISTENCY, CURSOR, EARLY_PAYMENT, ETAG, EXPORT_FORMAT, FAILURE,
    FILE_NAME, FIRST_DAY, FROM_VERSION, GENERATIONS, HEALTH_FILTER, IDEMPOTENCY, IDLE_SECONDS,
    IF_MATCH, IF_NONE_MATCH, INPUT_FORMAT, INPUT_URL, INTERRUPTED, KEPT, LABEL, LAST_DAY,
    LAST_EVENT_ID, LEADER, LIMIT, LOADED, LOCATION, LOCK, MEMBER, NAME, OF_MONTH, OF_SITE, OFFSET,
    ONLY_CREATE, OUTPUT_FORMAT, PARTIAL, PLAYWRIGHT, PREFER, PREFER_ROTATION, PREFER_TURN, PREFIX,
    REFRESH, REPLACE, SEARCH_LIMIT, SEEN, SHARING, SINCE, SITE_FILTER, SITE_GROUP, SITES,
    STALENESS, TAG, TICKET, TOKEN, UNUSABLE, URL, WARNING, WHOLE, WITH_DOCUMENT, WITH_HEALTH,
    WORKER_REGION,
};
use super::openapi::schemas::{
    csv, events, file, form, input_forms, json, json_lines, ledger, merge_patch, messages, nothing,
    object, output_forms, tenant_events,
};
use super::operation::ConsoleUse::{Counted, Free};
use super::operation::{MESSAGES, Operation};
use super::route::Route;
use super::sharing::{self, locks, sites};
use super::{
    activity, changes, conflicts, edges, entries, erase, health, home, lists, names, reads,
    revisions, rollback, sessions, tenants, v1, watch, webhooks,
};
use crate::admit::coordination::Coordination::{Always, Finishing, Load, Renewal, Save};

use crate::console::{device, email, invitations, links, person, sign_in, sso};

/// All routes of the client listener. Those with the same path are adjacent.
pub const ROUTES: &[Route] = rows! {
    GET "/" NO_KEY Direct Handler::Open(health::root),
        root "Returns the server's name, version and main routes.".ok(json::<Root>);
    GET "/health" NO_KEY Direct Handler::Open(health::health),
        health "Shows that the process answers.".ok(json::<Health>);
    GET "/readyz" NO_KEY Direct Handler::Open(health::ready),
        readiness "Says whether clients should use this node, without the reasons.".ok(json::<api::admin::Readiness>);
    GET "/openapi.json" NO_KEY Direct Handler::Open(health::openapi),
        openapi "Returns the OpenAPI document.".ok(object);

    GET "/api/v2/sessions" READ_SESSIONS Direct plain!(lists::list),
        listSessions "Lists sessions, without the values of cookies and storage.".console(Free)
        .parameters(&[TAG, LABEL, SITE_FILTER, HEALTH_FILTER, LIMIT, OFFSET, CURSOR])
        .answer(200, json::<List>, &[WARNING]);
    POST "/api/v2/sessions" WRITE_SESSIONS Direct Handler::Create,
        createSession "Creates a session.".console(Counted)
        .parameters(&[INPUT_FORMAT, INPUT_URL, IDEMPOTENCY, PREFER, SEEN]).optional_body(input_forms)
        .answer(201, outcome!(Written, Created), &[LOCATION, ETAG, TOKEN, LEADER]).errors(&[402, 451]);
    GET "/api/v2/sessions/{id}" READ_SESSION Direct Handler::Read,
        readSession "Returns a session.".coordination(Load)
        .parameters(&[OUTPUT_FORMAT, PLAYWRIGHT, WHOLE, URL, CONSISTENCY, IF_NONE_MATCH, IF_MATCH, SEEN, PREFER_ROTATION])
        .answer(200, output_forms, &[ETAG, TOKEN, STALENESS, NAME, WARNING])
        .answer(304, nothing, &[ETAG, TOKEN, STALENESS]);
    PUT "/api/v2/sessions/{id}" WRITE_SESSION Direct Handler::Put,
        updateSession "Replaces the fields that the body has, except null ones. With `@NAME`, it creates a missing session."
        .console(Counted).parameters(&[INPUT_FORMAT, INPUT_URL, REPLACE, IF_MATCH, ONLY_CREATE, IDEMPOTENCY, PREFER, SEEN,
            LOCK, SITES, BASE, GENERATIONS, CONFLICT, REFRESH, SITE_GROUP]).body(input_forms).coordination(Save)
        .answer(200, outcome!(Written, Updated), &[ETAG, TOKEN, NAME, LEADER, KEPT])
        .answer(201, outcome!(Written, Created), &[LOCATION, ETAG, TOKEN, NAME, LEADER]).errors(&[423, 451]);
    PATCH "/api/v2/sessions/{id}" WRITE_SESSION Direct Handler::Patch,
        patchSession "Applies a JSON merge patch (RFC 7396). Null removes a field.".console(Counted)
        .parameters(&[IF_MATCH, IDEMPOTENCY, PREFER, SEEN, LOCK]).body(merge_patch).errors(&[423])
        .answer(200, outcome!(Written, Updated), &[ETAG, TOKEN, NAME, LEADER]);
    DELETE "/api/v2/sessions/{id}" DELETE_SESSION Direct Handler::Delete,
        deleteSession "Deletes a session."
        .console(Counted).parameters(&[IF_MATCH, IDEMPOTENCY, PREFER, SEEN, LOCK]).errors(&[423])
        .answer(200, outcome!(Outcome, Deleted), &[TOKEN, LEADER]).answer(204, nothing, &[]);
    GET "/api/v2/sessions/{id}/stats" READ_SESSION Direct by_id!(reads::stats),
        sessionStats "Counts a session's cookies, storage entries and domains."
        .parameters(&[CONSISTENCY, SEEN]).answer(200, json::<Stats>, &[TOKEN, STALENESS]);
    GET "/api/v2/sessions/{id}/revisions" READ_SESSION Waiting by_id!(revisions::list),
        listRevisions "Lists the stored versions, with their writers and changed sites."
        .console(Free).ok(json::<Revisions>);
    GET "/api/v2/sessions/{id}/revisions/{version}" READ_SESSION Direct by_id!(revisions::read),
        readRevision "Returns an older version of a session."
        .parameters(&[OUTPUT_FORMAT, PLAYWRIGHT, WHOLE, URL]).answer(200, output_forms, &[ETAG, WARNING]);
    GET "/api/v2/sessions/{id}/revisions/{version}/changes" READ_SESSION Direct by_id!(changes::show),
        listChanges "Names the cookies, storage keys and databases that a version changed, without their values."
        .console(Free).since(Format::VERSION_LISTS).parameters(&[SINCE]).ok(json::<Changes>);
    POST "/api/v2/sessions/{id}/rollback" WRITE_SESSION Direct plain!(rollback::roll_back),
        rollBackSession "Restores the login of a version or a time, or the last good one, as a new version."
        .console(Counted)
        .since(Format::VERSION_LISTS).parameters(&[IF_MATCH, IDEMPOTENCY, PREFER, SEEN, LOCK]).body(json::<RollbackInput>)
        .answer(200, outcome!(RolledBack, RolledBack), &[ETAG, TOKEN, NAME, LEADER]).errors(&[423]);
    GET "/api/v2/sessions/{id}/activity" READ_SESSION Waiting by_id!(activity::show),
        sessionActivity "Lists the last 32 API keys that have used a session."
        .console(Free).since(Format::ACTIVITY).ok(json::<Activity>);
    GET "/api/v2/sessions/{id}/entries" READ_SESSION Direct by_id!(entries::list),
        listEntries "Names a session's cookies, storage keys and databases, without their values. It is not billed."
        .console(Free).since(Format::SHARING).ok(json::<Entries>);
    POST "/api/v2/sessions/{id}/reveal" READ_SESSION Direct by_id!(entries::reveal),
        revealValue "Returns the value of one cookie or storage key, and notes that in the audit log."
        .console(Counted).since(Format::SHARING).body(json::<ChangedEntry>).ok(json::<RevealedValue>);
    GET "/api/v2/sessions/{id}/conflicts" READ_TENANT Waiting by_id!(conflicts::list),
        listConflicts "Lists a session's conflicts: versions that only a lost region had."
        .console(Free).ok(json::<Conflicts>);
    POST "/api/v2/sessions/{id}/conflicts/{version}" DELETE_IN_TENANT Waiting by_id!(conflicts::choose),
        chooseConflict "Resolves a conflict: keeps the current version, or restores the lost one.".console(Counted)
        .parameters(&[IF_MATCH]).body(json::<ConflictInput>).ok(outcome!(Outcome, Chosen)).errors(&[451]);
    PUT "/api/v2/sessions/{id}/name" WRITE_SESSIONS Waiting by_id!(names::give),
        nameSession "Gives a name to a session that has none. It can be repeated.".console(Counted)
        .body(json::<NameInput>).answer(200, outcome!(Named, Named), &[NAME]).errors(&[423]);
    POST "/api/v2/sessions/{id}/move" WRITE_SESSION Waiting by_id!(home::relocate),
        moveSession "Moves a session to another region."
        .body(json::<MoveInput>).answer(200, outcome!(Moved, Moved), &[ETAG]).errors(&[451]);
    POST "/api/v2/sessions/{id}/erase" DELETE_SESSION Control plain!(erase::erase),
        eraseSession "Destroys a live or deleted session and its encryption key. This cannot be undone.".console(Counted)
        .parameters(&[IF_MATCH, IDEMPOTENCY]).ok(json::<SessionReceipt>);
    GET "/api/v2/sessions/{id}/erase" READ_SESSION Control by_id!(erase::show),
        showErasure "Returns the receipt of a session's erasure.".console(Free).ok(json::<SessionReceipt>);
    POST "/api/v2/sessions/{id}/undelete" WRITE_SESSION Waiting plain!(erase::undelete),
        undeleteSession "Restores a session that was deleted in the last 7 days. Keys limited to a tag or a prefix cannot use it."
        .console(Counted)
        .parameters(&[PREFER]).answer(200, outcome!(Outcome, Undeleted), &[ETAG, WARNING]).errors(&[409, 412]);
    // The name is not resolved first: a repeated request must find the session of its first try.
    POST "/api/v2/sessions/{id}/clean" WRITE_SESSION Direct plain!(sessions::clean),
        cleanSession "Removes the cookies that have expired.".parameters(&[IF_MATCH, IDEMPOTENCY, PREFER, SEEN, LOCK])
        .answer(200, outcome!(Cleaned, Cleaned), &[ETAG, TOKEN, LEADER]).errors(&[423]);
    GET "/api/v2/sessions/{id}/events" READ_SESSION Waiting by_id!(watch::events),
        sessionEvents "Streams a session's changes as server-sent events. An event's id is the version, by name `VERSION@ID`."
        .parameters(&[LAST_EVENT_ID, FROM_VERSION, WITH_HEALTH, WITH_DOCUMENT, PREFER_ROTATION]).ok(events).coordination(Load);
    POST "/api/v2/sessions/{id}/lock" WRITE_SESSION Direct sharing!(locks::acquire),
        lockSession "Takes the lock of a session or of a free name, or waits for it.".since(Format::SHARING)
        .parameters(&[TICKET, PREFER_TURN, LOADED, PLAYWRIGHT, WHOLE]).optional_body(json::<LockInput>).coordination(Always)
        .answer(200, json::<HeldLock>, &[SHARING, NAME, LEADER]).errors(&[423, 451]);
    PUT "/api/v2/sessions/{id}/lock" WRITE_SESSION Direct sharing!(locks::renew),
        renewLock "Renews a lock.".since(Format::SHARING).parameters(&[LOCK, TICKET]).coordination(Renewal)
        .optional_body(json::<RenewalInput>).answer(200, json::<HeldLock>, &[SHARING, NAME, LEADER]);
    DELETE "/api/v2/sessions/{id}/lock" WRITE_SESSION Direct sharing!(locks::release),
        releaseLock "Releases a lock. An owner can break it.".console(Counted).since(Format::SHARING)
        .parameters(&[LOCK, BREAK_LOCK, FAILURE, TICKET]).answer(204, nothing, &[SHARING, NAME, LEADER]).coordination(Finishing);
    GET "/api/v2/sessions/{id}/sites" READ_SESSION Direct sharing!(sites::show),
        listSites "Returns a session's lock, and the generation and health of each site."
        .console(Free).since(Format::SHARING)
        .coordination(Always).parameters(&[AS_OF]).answer(200, json::<Sites>, &[SHARING, NAME]);
    PATCH "/api/v2/sessions/{id}/sites" WRITE_SESSION Direct sharing!(sites::configure),
        configureSite "Changes a site's refresh patterns, group, check, and rotating and steady cookies.".since(Format::SHARING).coordination(Always)
        .parameters(&[LOCK, TICKET]).body(json::<SiteInput>).answer(200, json::<Sites>, &[SHARING, NAME]);
    GET "/api/v2/sessions/{id}/health" READ_HEALTH Direct plain!(sites::health),
        showHealth "Returns the health of a session's sites, and the page on which a person logs in again."
        .since(Format::SHARING).ok(json::<LoginHealth>);
    POST "/api/v2/sessions/{id}/health" WRITE_SESSION Direct sharing!(sites::report),
        reportHealth "Reports whether a site's login worked.".since(Format::SHARING).coordination(Always)
        .parameters(&[LOCK, TICKET]).body(json::<ReportInput>).answer(200, json::<Sites>, &[SHARING, NAME]);
    GET "/api/v2/sessions/{id}/refresh" READ_SESSION Direct sharing!(sites::answers),
        listAnswers "Returns a site's stored answers to refresh requests.".since(Format::SHARING).coordination(Always)
        .parameters(&[OF_SITE, AFTER_GENERATION]).answer(200, json::<Sites>, &[SHARING, NAME]);
    POST "/api/v2/sessions/{id}/refresh" WRITE_SESSION Direct sharing!(sites::begin_refresh),
        beginRefresh "Notes that the lock's holder will send a site's refresh token.".since(Format::SHARING).coordination(Finishing)
        .parameters(&[LOCK, TICKET]).body(json::<RefreshInput>).answer(200, json::<Sites>, &[SHARING, NAME]);
    PUT "/api/v2/sessions/{id}/refresh" WRITE_SESSION Direct sharing!(sites::store_answer),
        storeAnswer "Stores the site's answer to a refresh request.".since(Format::SHARING).coordination(Finishing)
        .parameters(&[LOCK, TICKET]).body(json::<AnswerInput>).answer(200, json::<Sites>, &[SHARING, NAME]);
    DELETE "/api/v2/sessions/{id}/refresh" WRITE_SESSION Direct sharing!(sites::cancel_refresh),
        cancelRefresh "Cancels a refresh that has not spent the token, or ends an interruption.".since(Format::SHARING).coordination(Finishing)
        .parameters(&[LOCK, OF_SITE, INTERRUPTED, TICKET]).answer(200, json::<Sites>, &[SHARING, NAME]);
    POST "/api/v2/sessions/{id}/connect" WRITE_SESSION Direct plain!(connect::connect),
        connectSession "Opens a group of tabs in the session's hosted browser, and returns its CDP address."
        .parameters(&[IDEMPOTENCY]).optional_body(json::<ConnectInput>).ok(json::<Connected>).errors(HOSTED);
    GET "/api/v2/sessions/{id}/cdp" WRITE_SESSION Direct socket!(connect::session_cdp),
        sessionCdp "Opens a CDP WebSocket to the session's hosted browser, with tabs of its own."
        .parameters(&[IDLE_SECONDS, ALL_SITES]).answer(101, nothing, &[]).errors(RELAYED);
    GET "/api/v2/sessions/{id}/cdp/json/version" WRITE_SESSION Direct by_id!(connect::version),
        sessionCdpVersion "Returns that browser's version and WebSocket address, as Chromium does.".ok(object).errors(HOSTED);
    POST "/api/v2/sessions/{id}/login-browser" WRITE_SESSION Direct plain!(people::log_in),
        openLoginBrowser "Starts an empty browser in which a person logs the session in again.".console(Free)
        .optional_body(json::<LoginBrowserInput>).answer(201, json::<LoginBrowser>, &[]).errors(HOSTED);
    GET "/api/v2/sessions/{id}/proxy" READ_SESSION Direct by_id!(proxy::show),
        showProxy "Returns the address of the proxy that the session's hosted browsers use.".console(Free)
        .since(Format::BROWSER_SETTINGS).ok(json::<StoredProxy>);
    PUT "/api/v2/sessions/{id}/proxy" WRITE_SESSION Direct by_id!(proxy::set),
        setProxy "Stores that proxy. The session's running browsers save and end if it is another one."
        .since(Format::BROWSER_SETTINGS).body(json::<ProxyInput>).ok(json::<StoredProxy>).errors(&[502]);
    DELETE "/api/v2/sessions/{id}/proxy" WRITE_SESSION Direct by_id!(proxy::remove),
        removeProxy "Removes that proxy. The browsers that use it save and end."
        .since(Format::BROWSER_SETTINGS).ok(json::<StoredProxy>).errors(&[502]);
    GET "/api/v2/sessions/{id}/hosts" READ_SESSION Direct by_id!(allowed_hosts::show),
        showHosts "Returns the hosts that the session's hosted browsers may reach, with proposed and refused ones.".console(Free)
        .since(Format::AGENTS).ok(json::<Hosts>);
    PUT "/api/v2/sessions/{id}/hosts" WRITE_SESSION Control by_id!(allowed_hosts::set),
        allowHosts "Replaces the allowed hosts, also in running browsers.".console(Counted)
        .since(Format::AGENTS).body(json::<HostsInput>).ok(json::<Hosts>).errors(&[502]);
    DELETE "/api/v2/sessions/{id}/hosts" WRITE_SESSION Control by_id!(allowed_hosts::remove),
        removeHostList "Removes the list. Browsers then reach every host, and keys with the role `agent` are refused.".console(Counted)
        .since(Format::AGENTS).ok(json::<Hosts>).errors(&[502]);
    POST "/api/v2/sessions/{id}/hosts" WRITE_SESSION Direct by_id!(allowed_hosts::report),
        reportHosts "Notes hosts that a sign-in has contacted or that were refused. It does not change the list."
        .since(Format::AGENTS).body(json::<HostReport>).answer(204, nothing, &[]);
    POST "/api/v2/sessions/{id}/mcp" BROWSE Direct by_id!(mcp::serve),
        callPageTools "Takes one message of the Model Context Protocol. Its tools use pages in the session's hosted browser."
        .since(Format::AGENTS).body(object).ok(object).answer(202, nothing, &[]).errors(&[501]);
    POST "/api/v2/sessions/{id}/fetch" BROWSE Direct by_id!(fetch::fetch),
        fetchWithLogin "Sends one HTTP request with the session's cookies from its hosted browser, and shares their rotation."
        .since(Format::AGENTS).body(json::<FetchInput>).ok(json::<Fetched>).errors(HOSTED);
    GET "/api/v2/sessions/{id}/calls" READ_SESSION Direct by_id!(call_log::list),
        listCalls "Lists the last calls of the session's page tools and `fetch`.".console(Free)
        .since(Format::AGENTS).ok(json::<PageCalls>);
    GET "/api/v2/sessions/{id}/check" READ_SESSION Waiting by_id!(checks::show),
        showCheckSchedule "Returns when the cluster checks the session.".console(Free).ok(json::<CheckSchedule>).errors(&[501]);
    PUT "/api/v2/sessions/{id}/check" WRITE_SESSIONS Waiting by_id!(checks::schedule),
        scheduleCheck "Has the cluster check the session regularly. Each check is billed as a browser.".console(Free)
        .body(json::<ScheduleInput>).ok(json::<CheckSchedule>).errors(&[501]);
    DELETE "/api/v2/sessions/{id}/check" WRITE_SESSIONS Waiting by_id!(checks::unschedule),
        unscheduleCheck "Removes the session's schedule.".console(Free).ok(json::<CheckSchedule>).errors(&[501]);
    POST "/api/v2/sessions/{id}/check" WRITE_SESSION Direct by_id!(checks::run),
        runCheck "Runs the session's check in a hosted browser now.".console(Free).ok(json::<CheckResult>).errors(HOSTED);
    GET "/api/v2/browsers" READ_SESSION Direct plain!(running::list),
        listBrowsers "Lists the running hosted browsers.".console(Free).ok(json::<Browsers>);
    DELETE "/api/v2/browsers/{id}" WRITE_SESSION Direct plain!(running::close),
        closeBrowser "Saves, and closes a group of tabs. The browser ends with its last one.".console(Free)
        .ok(outcome!(ClosedGroup, Closed)).errors(HOSTED);
    GET "/api/v2/browsers/{id}/cdp" WRITE_SESSION Direct socket!(connect::group_cdp),
        browserCdp "Opens a CDP WebSocket to a group of tabs.".answer(101, nothing, &[]).errors(RELAYED);
    POST "/api/v2/browsers/{id}/capture" WRITE_SESSION Direct plain!(capture::capture),
        captureBrowser "Saves the browser's login now, and optionally a copy.".parameters(&[IDEMPOTENCY])
        .optional_body(json::<CaptureInput>).ok(json::<Captured>).errors(&[402, 409, 410, 423, 451, 502]);
    POST "/api/v2/browsers/{id}/uploads" WRITE_SESSION Direct plain!(files::upload),
        uploadFile "Gives a group of tabs a file that its pages can attach.".parameters(&[FILE_NAME])
        .body(file).answer(201, json::<Upload>, &[]).errors(HOSTED);
    GET "/api/v2/browsers/{id}/downloads" WRITE_SESSION Direct plain!(files::downloads),
        listDownloads "Lists the files that a group of tabs has downloaded.".ok(json::<Downloads>).errors(HOSTED);
    GET "/api/v2/browsers/{id}/downloads/{download}" WRITE_SESSION Direct plain!(files::download),
        readDownload "Returns a downloaded file.".ok(file).errors(HOSTED);
    POST "/api/v2/browsers/{id}/view" WRITE_SESSION Direct plain!(people::open_view),
        openLiveView "Returns the address of a live view, and notes that in the audit log.".console(Free)
        .ok(json::<LiveView>).errors(HOSTED);
    GET "/api/v2/browsers/{id}/view" WRITE_SESSION Direct socket!(people::view),
        liveView "Opens the WebSocket of the console's live view, at that address.".answer(101, nothing, &[]).errors(RELAYED);
    GET "/api/v2/workers/tunnel" NO_KEY Direct worker!(workers::tunnel),
        workerTunnel "Opens the WebSocket through which gateways reach a `psp-edge worker`."
        .parameters(&[WORKER_REGION]).answer(101, nothing, &[]).errors(&[426, 501]);
    POST "/api/v2/workers/lease" NO_KEY Direct worker!(workers::lease),
        renewLease "Books the minutes of a worker's browser, and renews or ends its lease."
        .body(json::<LeaseReport>).ok(json::<LeaseToken>).errors(&[402, 404, 410, 451, 501]);
    GET "/api/v2/search" READ_SESSIONS Direct plain!(lists::search),
        searchSessions "Finds sessions quickly, also by the beginning of the name. One that changes meanwhile may be missed or repeated."
        .console(Free).parameters(&[PREFIX, TAG, SITE_FILTER, HEALTH_FILTER, UNUSABLE, PARTIAL, SEARCH_LIMIT, CURSOR])
        .answer(200, json::<List>, &[WARNING]);
    GET "/api/v2/events" READ_SESSIONS Direct Handler::Plain(|call| Box::pin(std::future::ready(watch::tenant_events(&call)))),
        tenantEvents "Streams the summaries of changed sessions for ten minutes, as server-sent events. They are not billed."
        .console(Free).since(Format::SHARING).ok(tenant_events);
    GET "/api/v2/conflicts" READ_TENANT Waiting plain!(conflicts::all),
        listSessionsWithConflicts "Lists the sessions that have unresolved conflicts."
        .console(Free).ok(json::<ConflictingSessions>);
    GET "/api/v2/edges" READ_SESSION Direct plain!(edges::list),
        listEdges "Lists the gateways of all regions, the nearest first.".console(Free).ok(json::<Edges>);
    GET "/api/v2/ws" READ_SESSION Direct socket!(watch::socket),
        watch "Opens a WebSocket that delivers the changes of many sessions.".parameters(&[WITH_HEALTH])
        .answer(101, nothing, &[]).answer(MESSAGES, messages, &[]).errors(&[426]);

    POST "/api/v1/sessions" WRITE_SESSIONS Direct plain!(v1::create),
        createSessionV1 "Creates a session from the fields of version 1."
        .parameters(&[IDEMPOTENCY, PREFER, SEEN]).optional_body(json::<SessionInputV1>)
        .answer(201, outcome!(WrittenV1, Created, "V1"), &[LOCATION, ETAG, TOKEN, LEADER]).errors(&[402, 451]);
    GET "/api/v1/sessions/{id}" READ_SESSION Direct by_id!(v1::read),
        readSessionV1 "Returns a session with the fields of version 1."
        .parameters(&[CONSISTENCY, IF_NONE_MATCH, IF_MATCH, SEEN])
        .answer(200, json::<SessionV1>, &[ETAG, TOKEN, STALENESS]).answer(304, nothing, &[ETAG, TOKEN, STALENESS]);
    POST "/api/v1/sessions/{id}/connect" WRITE_SESSION Direct plain!(connect::connect),
        connectSessionV1 "Opens a group of tabs, as in version 2."
        .parameters(&[IDEMPOTENCY]).optional_body(json::<ConnectInput>).ok(json::<Connected>).errors(HOSTED);
    DELETE "/api/v1/browsers/{id}" WRITE_SESSION Direct plain!(running::close),
        closeBrowserV1 "Closes a group of tabs, as in version 2.".ok(outcome!(ClosedGroup, Closed)).errors(HOSTED);

    GET "/api/v2/tenant" READ_COSTS Control plain!(tenants::show),
        showTenant "Returns the key's tenant.".console(Free).ok(json::<Tenant>);
    PATCH "/api/v2/tenant" MANAGE_TENANT Control plain!(tenants::change),
        changeTenant "Changes the tenant's title, spending cap, alerts, retention, access log and idle limit for browsers.".console(Free)
        .optional_body(json::<TenantInput>).ok(json::<Tenant>);
    GET "/api/v2/keys" MANAGE_TENANT Control plain!(tenants::keys),
        listKeys "Lists the tenant's API keys, without their texts.".console(Free).ok(json::<Keys>);
    POST "/api/v2/keys" MANAGE_TENANT Control plain!(tenants::make_key),
        makeKey "Creates an API key. Only this answer shows its text.".console(Free)
        .body(json::<KeyInput>).answer(201, json::<MadeKey>, &[]);
    DELETE "/api/v2/keys/{key}" MANAGE_TENANT Control plain!(tenants::revoke_key),
        revokeKey "Revokes an API key. Every reachable node refuses it from now on.".console(Free).ok(json::<RevokedKey>);
    POST "/api/v2/keys/{key}/rotate" MANAGE_TENANT Control plain!(tenants::rotate_key),
        rotateKey "Replaces an API key. The old one stays valid for a grace period.".console(Free)
        .optional_body(json::<RotateInput>).answer(201, json::<MadeKey>, &[]);
    POST "/api/v2/sessions/{id}/keys" WRITE_TENANT Control by_id!(tenants::make_session_key),
        makeSessionKey "Creates a short-lived API key for one session."
        .optional_body(json::<SessionKeyInput>).answer(201, json::<MadeKey>, &[]);
    PUT "/api/v2/members" MANAGE_TENANT Control plain!(tenants::put_member),
        putMember "Adds a member, or changes a member's role.".console(Free).body(json::<MemberInput>).ok(json::<Tenant>);
    DELETE "/api/v2/members" MANAGE_TENANT Control plain!(tenants::remove_member),
        removeMember "Removes a member. The member's API keys become invalid."
        .console(Free).parameters(&[MEMBER]).ok(json::<Tenant>);
    GET "/api/v2/webhooks" MANAGE_TENANT Control plain!(webhooks::list),
        listWebhooks "Lists the tenant's webhook endpoints, without their secrets.".console(Free).since(Format::WEBHOOKS)
        .ok(json::<Webhooks>);
    POST "/api/v2/webhooks" MANAGE_TENANT Control plain!(webhooks::add),
        addWebhook "Registers a webhook endpoint. Only this answer shows its secret.".console(Free).since(Format::WEBHOOKS)
        .parameters(&[IDEMPOTENCY]).body(json::<WebhookInput>).answer(201, json::<MadeWebhook>, &[]);
    DELETE "/api/v2/webhooks/{webhook}" MANAGE_TENANT Control plain!(webhooks::remove),
        removeWebhook "Removes a webhook endpoint, and the events that wait for it.".console(Free).since(Format::WEBHOOKS)
        .ok(json::<RemovedWebhook>);
    POST "/api/v2/webhooks/{webhook}/test" MANAGE_TENANT Control plain!(webhooks::send_test),
        testWebhook "Queues a test event for a webhook endpoint.".console(Free).since(Format::WEBHOOKS)
        .parameters(&[IDEMPOTENCY]).answer(202, json::<WebhookTest>, &[]);
    POST "/api/v2/webhooks/{webhook}/resume" MANAGE_TENANT Control plain!(webhooks::resume),
        resumeWebhook "Resumes a webhook endpoint that a restore has paused or a 410 has disabled.".console(Free).since(Format::WEBHOOKS)
        .ok(json::<Webhook>);
    GET "/api/v2/webhooks/{webhook}/deliveries" MANAGE_TENANT Control plain!(webhooks::deliveries),
        listDeliveries "Lists the last and the next deliveries of a webhook endpoint.".console(Free).since(Format::WEBHOOKS)
        .ok(json::<Deliveries>);
    GET "/api/v2/usage" READ_COSTS Control plain!(tenants::usage),
        usage "Returns the tenant's usage by month and day."
        .console(Free).parameters(&[FIRST_DAY, LAST_DAY]).ok(json::<Usage>);
    GET "/api/v2/usage/export" READ_COSTS Control plain!(tenants::export),
        exportUsage "Exports the tenant's ledger, followed by its signed head.".console(Free)
        .parameters(&[EXPORT_FORMAT, AFTER_RECORD]).ok(ledger);
    GET "/api/v2/audit" MANAGE_TENANT Control plain!(tenants::audit),
        exportAudit "Exports the tenant's audit log, followed by its signed head.".console(Free)
        .parameters(&[AFTER_RECORD]).ok(json_lines);
    GET "/api/v2/audit/records" MANAGE_TENANT Control plain!(tenants::audit_records),
        listAuditRecords "Returns 100 records of the tenant's audit log, by default the newest."
        .console(Free).parameters(&[BEFORE_RECORD]).ok(json::<AuditLog>);
    GET "/api/v2/access-log" MANAGE_TENANT Control plain!(tenants::access_log),
        listAccesses "Returns up to 5,000 entries of the tenant's access log, the oldest first.".console(Free)
        .since(Format::ACCESS_CONTROLS).parameters(&[AFTER_RECORD]).ok(json::<api::access_log::AccessLog>);
    GET "/api/v2/invoices/{month}" READ_COSTS Control plain!(tenants::invoice),
        invoice "Returns the invoice of a month.".console(Free).ok(json::<Invoice>);
    GET "/api/v2/sla" READ_COSTS Control plain!(tenants::sla),
        sla "Returns the promised and the measured availability of a month."
        .console(Free).parameters(&[OF_MONTH]).ok(json::<Sla>);
    GET "/api/v2/analytics" READ_TENANT Control plain!(tenants::analytics),
        analytics "Returns statistics of the tenant's sessions, their activity and health, and the calls of each key.".console(Free)
        .parameters(&[FIRST_DAY, LAST_DAY]).ok(json::<Analytics>);
    GET "/api/v2/analytics/export" READ_TENANT Control plain!(tenants::export_analytics),
        exportAnalytics "Returns the activity by day, the sites or the keys as CSV.".console(Free)
        .parameters(&[ANALYTICS_TABLE, FIRST_DAY, LAST_DAY]).ok(csv);

    POST "/api/v2/invitations" MANAGE_TENANT Control plain!(invitations::invite),
        invite "Adds a member, and makes a link with which the member makes one API key within three days."
        .console(Free).body(json::<MemberInput>).answer(201, json::<Invitation>, &[]);
    POST "/api/v2/invitations/preview" NO_KEY Direct public!(invitations::preview),
        previewInvitation "Shows what an invitation offers.".body(json::<InvitationInput>).ok(json::<InvitationPreview>);
    POST "/api/v2/invitations/accept" NO_KEY Direct public!(invitations::accept),
        acceptInvitation "Makes the invited member's API key, and signs in with it."
        .parameters(&[IDEMPOTENCY]).body(json::<InvitationInput>).answer(201, json::<AcceptedInvitation>, &[]);
    GET "/api/v2/sign-in" NO_KEY Direct public!(sign_in::show),
        showSignIn "Shows whether the console is signed in, and with which key.".ok(json::<SignInStatus>);
    POST "/api/v2/sign-in" NO_KEY Direct public!(sign_in::sign_in),
        signIn "Exchanges a key, a link or the code of a single sign-on for the console's cookie."
        .parameters(&[IDEMPOTENCY]).body(json::<SignInInput>).answer(204, nothing, &[]);
    DELETE "/api/v2/sign-in" NO_KEY Direct public!(sign_in::sign_out),
        signOut "Removes the console's cookie.".answer(204, nothing, &[]);
    GET "/api/v2/sign-in/tenants" NO_KEY Direct public!(person::list_tenants),
        listOwnTenants "Lists the tenants to which the signed-in person can switch.".ok(json::<api::accounts::Memberships>);
    POST "/api/v2/sign-in/links" NO_KEY Direct public!(links::make),
        makeSignInLink "Makes a link that signs in once, with the owner's key in the body."
        .body(json::<SignInLinkInput>).answer(201, json::<SignInLink>, &[]);
    POST "/api/v2/sign-in/sso" NO_KEY Direct public!(sso::begin),
        beginSso "Begins a single sign-on.".body(json::<SsoInput>).ok(json::<SsoRedirect>);
    POST "/api/v2/sign-in/email" NO_KEY Direct public!(email::begin),
        mailSignInCode "Mails a sign-in code to an address, known or not.".body(json::<EmailInput>).answer(202, json::<EmailAttempt>, &[]);
    POST "/api/v2/sign-in/verify" NO_KEY Direct public!(person::verify),
        verifyPerson "Exchanges a code for the proof of an address, and lists the person's tenants."
        .parameters(&[IDEMPOTENCY]).body(json::<VerifyInput>).ok(json::<Person>);
    POST "/api/v2/sign-up" NO_KEY Direct public!(person::sign_up),
        signUp "Creates a tenant that the person owns, and signs in to it.".body(json::<SignUpInput>).answer(201, json::<Membership>, &[]);

    GET "/.well-known/oauth-authorization-server" NO_KEY Direct Handler::Public(|call| Box::pin(std::future::ready(device::metadata(&call)))),
        oauthMetadata "Lists the addresses of the device flow (RFC 8414).".ok(object);
    POST "/oauth/device" NO_KEY Direct public!(device::begin),
        beginDeviceFlow "Gives a program a code that a person approves (RFC 8628).".body(form::<DeviceInput>).ok(json::<DeviceCodes>);
    POST "/oauth/token" NO_KEY Direct public!(device::token),
        redeemDeviceCode "Exchanges an approved code for an API key, once.".parameters(&[IDEMPOTENCY])
        .body(form::<DeviceTokenInput>).ok(json::<DeviceToken>).answer(400, json::<OauthError>, &[]);
    POST "/oauth/revoke" NO_KEY Direct public!(device::revoke),
        revokeOwnKey "Revokes the API key in the body (RFC 7009).".body(form::<RevocationInput>).ok(object).errors(&[404]);
    POST "/api/v2/device" READ_TENANT Control plain!(device::decide),
        decideDeviceCode "Shows, approves or denies a program's request for a key.".console(Free)
        .body(json::<DeviceDecision>).ok(json::<DeviceRequest>);

    GET "/api/v2/plans" NO_KEY Direct public!(plans::list),
        priceList "Lists the plans among which customers choose.".ok(json::<PriceList>);
    GET "/api/v2/account" READ_COSTS Control plain!(account::show),
        showAccount "Returns the state of the tenant's account and payments.".console(Free).ok(json::<Account>);
    PATCH "/api/v2/account" MANAGE_TENANT Control plain!(account::change),
        changeAccount "Turns sign-in by e-mail on or off.".console(Free).since(Format::ACCOUNTS).body(json::<AccountInput>).ok(json::<Account>);
    PUT "/api/v2/account/plan" MANAGE_TENANT Control plain!(plans::choose),
        choosePlan "Changes the plan: now for a higher fee, and otherwise with the next month.".console(Free).since(Format::ACCOUNTS)
        .body(json::<PlanInput>).ok(json::<PlanChange>).errors(&[402]);
    POST "/api/v2/account/plan/preview" MANAGE_TENANT Control plain!(plans::preview),
        previewPlan "Shows the price and the date of a change of plan.".console(Free).since(Format::ACCOUNTS)
        .body(json::<PlanInput>).ok(json::<PlanChange>);
    POST "/api/v2/account/close" MANAGE_TENANT Control plain!(account::close),
        closeAccount "Makes the tenant read-only, and erases it after 14 days.".console(Free).since(Format::ACCOUNTS)
        .body(json::<CloseInput>).ok(json::<Account>);
    DELETE "/api/v2/account/close" MANAGE_TENANT Control plain!(account::reopen),
        reopenAccount "Takes the closing back.".console(Free).since(Format::ACCOUNTS).ok(json::<Account>).errors(&[400]);
    POST "/api/v2/billing/checkout" PAY Control plain!(payment::checkout),
        addCard "Returns Stripe's page for adding a card.".console(Free).since(Format::ACCOUNTS).ok(json::<PaymentPage>).errors(&[400]);
    POST "/api/v2/billing/portal" PAY Control plain!(payment::portal),
        openBillingPortal "Returns Stripe's page for cards and the billing address.".console(Free).since(Format::ACCOUNTS)
        .ok(json::<PaymentPage>).errors(&[400]);
    POST "/api/v2/billing/refresh" PAY Control plain!(payment::refresh),
        refreshPayments "Asks Stripe for the card and for unpaid invoices now.".console(Free).since(Format::ACCOUNTS)
        .ok(json::<Account>).errors(&[400]);
    POST "/api/v2/billing/pay" PAY Control plain!(payment::pay),
        payEarly "Charges the card now for the month's sessions and minutes so far.".console(Free).since(Format::CEILINGS)
        .ok(json::<api::accounts::Payment>).errors(&[400, 402]);
    POST "/api/v2/invoices/{month}/receipt" PAY Control plain!(payment::receipt),
        openReceipt "Returns Stripe's page with the tax invoice, its payment and its receipt.".console(Free).since(Format::ACCOUNTS)
        .parameters(&[EARLY_PAYMENT]).ok(json::<PaymentPage>);
    POST "/stripe/events" NO_KEY Direct public!(payment::event),
        receiveStripeEvent "Takes an event that Stripe has signed.".body(object).answer(204, nothing, &[]);
};
