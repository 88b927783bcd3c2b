//! Refusals that tell the caller what to do: limits, ended API keys, missing roles, and regions that are away.
//!
//! Each text says what was refused, when the refusal ends, and which role can change its cause with which request.
//! No text has an operator's command, which a customer cannot run.
//! Members of the body repeat these facts for programs; docs/reference/errors.md lists them.
//!
//! This file decides nothing, and sets no header.

use interface::RegionOutages;
use model::calendar::Month;
use model::date::format_date;
use model::scope::KeyScope;
use model::tenant::account::{Restriction, Standing};
use model::tenant::service::Access;
use model::tenant::{KeyEnd, Limits, Role};
use model::time::UnixMillis;

use super::{ApiError, Code};

/// The command with which the operator changes a tenant.
const SET_TENANT: &str = "pspd tenant set";
/// Begins the last sentence of a refusal by a limit of the tenant.
const FOR_MORE: &str = "For more, ";
/// The request with which an owner changes the tenant.
const CHANGE_TENANT: &str = "PATCH /api/v2/tenant";
/// The request with which an owner creates an API key.
const CREATE_KEY: &str = "POST /api/v2/keys";

/// The `limitName` of a refusal by the account's ceiling.
const CEILING: &str = "ceilingMicroDollars";

impl ApiError {
    /// The tenant has `limit` live sessions already.
    pub(crate) fn session_limit(limit: u32) -> Self {
        let text = format!(
            "The tenant's limit of live sessions ({limit}) is reached. Delete a session to make room; an expired one \
             counts until it is deleted or purged"
        );
        Self::new(Code::SessionLimit, text).with_tenant_limit("liveSessions", limit.into())
    }

    /// The tenant's live sessions would have more than `limit` bytes.
    pub(crate) fn storage_limit(limit: u64) -> Self {
        let text = format!(
            "This write would exceed the tenant's limit of stored bytes ({limit}). Delete sessions, or make this one \
             smaller"
        );
        Self::new(Code::StorageLimit, text).with_tenant_limit("storedBytes", limit)
    }

    /// The tenant has used its `limit` calls of the day that ends at `midnight`.
    pub(crate) fn daily_limit(limit: u32, midnight: UnixMillis) -> Self {
        let midnight = format_date(midnight);
        let text = format!(
            "The tenant's limit of calls a day ({limit}) is reached. The count starts again at midnight UTC, {midnight}"
        );
        Self::new(Code::DailyLimit, text)
            .with_tenant_limit("callsPerDay", limit.into())
            .with(|details| details.resets_at = Some(midnight))
    }

    /// The tenant calls this node faster than its limits permit.
    pub(crate) fn burst_limit(limits: &Limits) -> Self {
        let (burst, rate) = (limits.burst, limits.calls_per_second);
        let text = format!(
            "The tenant's limit of calls on this node ({burst} at once, then {rate} a second) is reached. Wait for \
             Retry-After"
        );
        Self::new(Code::BurstLimit, text)
            .with_tenant_limit("burst", burst.into())
            .with(|details| details.calls_per_second = Some(rate))
    }

    /// The tenant makes audited changes faster than the fixed limit permits: `burst` at once, then `rate` a second.
    pub(crate) fn change_limit(rate: u32, burst: u32) -> Self {
        let text = format!(
            "The limit of changes of the tenant, its members and keys, and of erasures on this node ({burst} at once, \
             then {rate} a second) is reached. Wait for Retry-After. This limit is fixed"
        );
        Self::new(Code::BurstLimit, text)
            .with_limit("auditedChanges", burst.into())
            .with(|details| details.calls_per_second = Some(rate))
    }

    /// The API key calls this node more than `limit` times a second.
    pub(crate) fn key_limit(limit: u32) -> Self {
        let text = format!(
            "The API key's limit of calls a second on this node ({limit}) is reached. Wait for Retry-After. An owner \
             creates a key with a higher `callsPerSecond` with {CREATE_KEY}"
        );
        Self::new(Code::KeyLimit, text)
            .with_limit("callsPerSecond", limit.into())
            .changed_by_owner(CREATE_KEY)
    }

    /// The client's address sends this node more than `limit` requests a second.
    pub(crate) fn address_limit(limit: u32) -> Self {
        let setting = "gateway.requests_per_address";
        let text = format!(
            "The limit of requests a second from this address ({limit}) is reached. Wait for Retry-After, or ask the \
             operator of the service to raise it"
        );
        Self::new(Code::AddressLimit, text)
            .with_limit("requestsPerAddress", limit.into())
            .changed_by_operator(setting)
    }

    /// The request would take the month's invoice past the spending cap. Both amounts are in micro-dollars. The text
    /// fits a new session and the first use of an old one in a month.
    ///
    /// It needs no clock: the gateway adds the end of the month as `resetsAt` before it answers.
    #[must_use]
    pub fn spending_cap(cap: i64, spent: i64) -> Self {
        let text = format!(
            "The invoice of this month would exceed the spending cap of {} ({} so far). The refusal ends with the \
             month (UTC). An owner raises or removes `spendingCapMicroDollars` with {CHANGE_TENANT}",
            dollars(cap),
            dollars(spent),
        );
        Self::new(Code::SpendingCap, text)
            .with(|details| {
                details.limit_name = Some("spendingCapMicroDollars".into());
                details.cap_micro_dollars = Some(cap);
                details.spent_micro_dollars = Some(spent);
            })
            .changed_by_owner(CHANGE_TENANT)
    }

    /// The request would take the account past its ceiling. Clients stop as they do at a spending cap.
    pub(crate) fn ceiling(micro_dollars: i64) -> Self {
        let ceiling = format!("ceiling of {}", dollars(micro_dollars));
        Self::reached(&ceiling).with(|details| details.cap_micro_dollars = Some(micro_dollars))
    }

    /// [`Self::ceiling`] for a caller that must not learn what the account owes.
    pub(crate) fn ceiling_without_amount() -> Self {
        Self::reached("ceiling")
    }

    fn reached(ceiling: &str) -> Self {
        let text = format!(
            "The account has reached its {ceiling} for overdue invoices and this month's use. Stored logins still \
             work. To raise it, an owner pays on the console's Account page, or asks the operator of the service",
        );
        Self::new(Code::SpendingCap, text)
            .with(|details| details.limit_name = Some(CEILING.into()))
            .changed_by_owner("POST /api/v2/billing/pay")
    }

    /// Whether the account's ceiling refused the request.
    pub(crate) fn is_ceiling(&self) -> bool {
        self.0.details.limit_name.as_deref() == Some(CEILING)
    }

    /// The account may start nothing new.
    pub(crate) fn of_restriction(restriction: Restriction) -> Self {
        match restriction {
            Restriction::Ceiling(ceiling) => Self::ceiling(ceiling.amount),
            Restriction::NoCard => {
                let text = "The account's plan costs money, and its card was removed. Stored logins still work. An \
                            owner adds a card on the console's Account page";
                Self::new(Code::CardRequired, text)
                    .changed_by_owner("POST /api/v2/billing/checkout")
            }
        }
    }

    /// Adds the end of the running month as the time at which the refusal ends.
    pub(crate) fn until_end_of_month(self, now: UnixMillis) -> Self {
        self.with(|details| details.resets_at = Some(format_date(Month::of(now).end())))
    }

    /// The API key exists, but is refused. Only a caller that presented the key's full text may get this error.
    pub(crate) fn key_ended(end: KeyEnd) -> Self {
        let ended = |reason: &str, text: String| {
            let error = Self::new(Code::Unauthorized, text);
            error.with(|details| details.reason = Some(reason.into()))
        };
        let needs_new_key = |reason: &str, cause: &str| {
            let text = format!("{cause}. An owner creates a new key with {CREATE_KEY}");
            ended(reason, text).changed_by_owner(CREATE_KEY)
        };
        match end {
            KeyEnd::Revoked => needs_new_key("key_revoked", "The API key was revoked"),
            KeyEnd::Expired { at } => {
                let at = format_date(at);
                let cause = format!("The API key expired at {at}");
                needs_new_key("key_expired", &cause).with(|details| details.expired = Some(at))
            }
            KeyEnd::Rotated { at } => {
                let at = format_date(at);
                let text = format!(
                    "The API key was rotated, and expired at {at}. Use the key that replaced it"
                );
                ended("key_rotated", text).with(|details| details.expired = Some(at))
            }
            KeyEnd::MemberRemoved => needs_new_key(
                "member_removed",
                "The API key's member was removed from the tenant, which ended the key for good",
            ),
            KeyEnd::MemberDemoted => {
                let text = "A key with the role `agent` works only while its member has the role `member` or `owner`";
                ended("member_demoted", text.to_owned()).changed_by_owner("PUT /api/v2/members")
            }
            KeyEnd::TenantSuspended => {
                let text = "The tenant is suspended, so all its API keys are refused. Its sessions are kept. Ask the \
                            operator of the service to end the suspension";
                ended("tenant_suspended", text.to_owned()).changed_by_operator(SET_TENANT)
            }
        }
    }

    /// A key for a single session is refused because the key that created it is. The text does not say why: the caller
    /// has not presented that key.
    pub(crate) fn creator_ended() -> Self {
        let text = "The API key that created this key is no longer valid. Create a new key with a valid one: \
                    POST /api/v2/sessions/{id}/keys";
        Self::new(Code::Unauthorized, text)
            .with(|details| details.reason = Some("creator_ended".into()))
    }

    /// The API key has a lower role than the request needs.
    pub(crate) fn missing_role(access: &Access, required: Role) -> Self {
        let (role, required) = (role_name(access.role), role_name(required));
        let text = format!(
            "This request needs the role `{required}`, and the API key has the role `{role}`. An owner creates a key \
             with that role in the console, or with {CREATE_KEY}"
        );
        let error = Self::new(Code::Forbidden, text)
            .with(|details| {
                details.role = Some(role.into());
                details.required_role = Some(required.into());
            })
            .changed_by_owner(CREATE_KEY);
        if access.role == Role::Agent {
            return error.with_sentence(
                "An `agent` can use only a session's routes /mcp, /fetch and GET /health",
            );
        }
        if access.member.is_none() {
            return error;
        }
        error.with_sentence(
            "A member's key has at most the member's role, which an owner changes with PUT /api/v2/members",
        )
    }

    /// The API key is for fewer sessions than the request concerns. `needed` describes the key that would do.
    /// `role_error` is the result of the role check, if that failed too: the caller then learns both at once.
    pub(crate) fn missing_scope(access: &Access, needed: &str, role_error: Option<Self>) -> Self {
        let limited_to = match (access.session, &access.scope) {
            (Some(_), _) => "one session",
            (None, Some(KeyScope::Prefix(_))) => "the names with one prefix",
            (None, _) => "the sessions with one tag",
        };
        let text =
            format!("The API key is limited to {limited_to}, and this request needs {needed}");
        match role_error {
            Some(error) => error.with_sentence(&text),
            None => Self::new(Code::Forbidden, text)
                .with_sentence(&format!("An owner creates one with {CREATE_KEY}"))
                .changed_by_owner(CREATE_KEY),
        }
    }

    /// Adds the scope of the API key. It comes from the key's record, not from a document.
    pub(crate) fn with_key_scope(self, scope: &KeyScope) -> Self {
        let sentence = match scope {
            KeyScope::Tag(tag) => format!(
                "The key is limited to the tag `{tag}`, which must stay in `tags`; an owner creates a key without `tag` \
                 with {CREATE_KEY}"
            ),
            KeyScope::Prefix(prefix) => format!(
                "The key is limited to the names `{prefix}`, as in PUT /api/v2/sessions/@{}example; an owner creates a \
                 key without `prefix` with {CREATE_KEY}",
                prefix.as_str()
            ),
        };
        self.with_sentence(&sentence)
            .with(|details| {
                details.tag = scope.tag().cloned();
                details.prefix = scope.prefix().map(ToString::to_string);
            })
            .changed_by_owner(CREATE_KEY)
    }

    /// The client is outside the address ranges of its API key.
    pub(crate) fn wrong_address(address: Option<std::net::IpAddr>) -> Self {
        let from = address.map_or_else(|| "an unknown address".to_owned(), |it| it.to_string());
        let text = format!(
            "The API key is limited to certain `addresses`, and this request comes from {from}. If that is a load balancer, the operator must list it in `gateway.trusted_proxies`"
        );
        Self::new(Code::Forbidden, text)
            .with(|details| details.reason = Some("address".into()))
            .changed_by_owner(CREATE_KEY)
    }

    /// The API key has `noDelete`. `text` says what the request would destroy.
    pub(crate) fn no_delete(text: String) -> Self {
        let sentence = format!(
            "The API key has `noDelete`; an owner creates a key without it in the console, or with {CREATE_KEY}"
        );
        Self::new(Code::Forbidden, text)
            .with_sentence(&sentence)
            .with(|details| details.reason = Some("no_delete".into()))
            .changed_by_owner(CREATE_KEY)
    }

    /// Adds the regions that are away. The text does not claim that they are the cause, which the store does not say.
    pub(crate) fn with_outages(mut self, outages: RegionOutages) -> Self {
        let RegionOutages { lost, unreachable } = outages;
        if lost.is_empty() && unreachable.is_empty() {
            return self;
        }
        for name in &lost {
            self = self.with_sentence(&format!("Region `{name}` is lost"));
        }
        for name in &unreachable {
            self = self.with_sentence(&format!("This node does not reach region `{name}`"));
        }
        let advice = "Requests that need such a region fail until it is back or another region has taken over: wait \
                      for Retry-After, try another node, or tell the operator";
        self.with_sentence(advice).with(|details| {
            details.lost_regions = Some(lost);
            details.unreachable_regions = Some(unreachable);
        })
    }

    /// Sends a tenant that chooses its own plan to this page, instead of to the operator.
    pub(crate) fn with_plans_page(mut self, page: Option<String>) -> Self {
        let Some(((refusal, _), page)) = self.0.text.split_once(FOR_MORE).zip(page) else {
            return self;
        };
        self.0.text = format!("{refusal}{FOR_MORE}an owner chooses another plan at {page}").into();
        self.changed_by_owner("PUT /api/v2/account/plan")
    }

    /// The account does not permit the request.
    pub(crate) fn of_standing(standing: Standing) -> Self {
        match standing {
            Standing::Closing => {
                Self::from(Code::AccountClosing).changed_by_owner("DELETE /api/v2/account/close")
            }
            _ => Self::from(Code::PaymentOverdue).changed_by_owner("POST /api/v2/billing/checkout"),
        }
    }

    /// Appends a sentence to the text. Texts have no final period.
    fn with_sentence(mut self, sentence: &str) -> Self {
        self.0.text = format!("{}. {sentence}", self.0.text).into();
        self
    }

    fn with_limit(self, name: &str, limit: u64) -> Self {
        self.with(|details| {
            details.limit_name = Some(name.into());
            details.limit = Some(limit);
        })
    }

    /// Adds a limit that comes from the tenant's plan or from its own limits, and how the operator changes it.
    fn with_tenant_limit(self, name: &str, limit: u64) -> Self {
        let sentence = format!(
            "{FOR_MORE}ask the operator of the service for another plan or a higher `{name}`"
        );
        self.with_sentence(&sentence)
            .with_limit(name, limit)
            .changed_by_operator(SET_TENANT)
    }

    fn changed_by_owner(self, request: &str) -> Self {
        self.with(|details| {
            details.changed_by = Some("owner".into());
            details.change_with = Some(request.into());
        })
    }

    fn changed_by_operator(self, setting: &str) -> Self {
        self.with(|details| {
            details.changed_by = Some("operator".into());
            details.change_with = Some(setting.into());
        })
    }
}

/// The name of a role in the API.
const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Reader => "reader",
        Role::Member => "member",
        Role::Owner => "owner",
        Role::Billing => "billing",
        Role::Agent => "agent",
    }
}

/// An exact amount in dollars, with two to six decimals.
fn dollars(micro_dollars: i64) -> String {
    let sign = if micro_dollars < 0 { "-" } else { "" };
    let amount = micro_dollars.unsigned_abs();
    let decimals = format!("{:06}", amount % 1_000_000);
    let decimals = decimals.trim_end_matches('0');
    format!("{sign}${}.{decimals:0<2}", amount / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_shown_exactly() {
        for (micro_dollars, shown) in [
            (0, "$0.00"),
            (1, "$0.000001"),
            (8_000, "$0.008"),
            (5_500_000, "$5.50"),
            (-250_000, "-$0.25"),
            (i64::MIN, "-$9223372036854.775808"),
        ] {
            assert_eq!(dollars(micro_dollars), shown);
        }
    }

    #[test]
    fn the_fixed_limit_of_changes_names_no_role_that_changes_it() {
        let error = ApiError::change_limit(10, 2000);
        assert_eq!(error.code(), Code::BurstLimit);
        assert!(error.text().contains("2000 at once, then 10 a second"));
        let details = error.0.details;
        assert_eq!(details.limit_name.as_deref(), Some("auditedChanges"));
        assert_eq!(details.changed_by, None);
    }

    #[test]
    fn the_limit_of_an_address_names_its_setting() {
        let details = ApiError::address_limit(50).0.details;
        assert_eq!(details.limit, Some(50));
        let setting = details.change_with.as_deref();
        assert_eq!(setting, Some("gateway.requests_per_address"));
    }
}
