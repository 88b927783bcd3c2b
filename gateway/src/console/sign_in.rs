//! Exchanges a key, a link or the code of a single sign-on for the cookie; shows the sign-in; and ends it.

use std::time::Duration;

use api::sign_in::{Caller, OperatorSignInStatus, SignInInput, SignInStatus, SsoOffer};
use axum::response::Response;
use http::StatusCode;
use model::date::format_date;
use model::id::TenantId;
use model::scope::KeyScope;
use model::tenant::{Role, is_sealed};
use model::time::UnixMillis;
use tokio::time::timeout;

use super::cookie::SignIn;
use super::member_key::{self, Method};
use super::public_call::json;
use super::{Audience, PublicCall, links, person, sso};
use crate::accounts::responses;
use crate::auth::{Identity, unauthorized_because};
use crate::error::{ApiError, Code};
use crate::respond::empty;
use crate::tenancy;

/// How long the names of a pinned tenant may take to open. Afterwards they are shown sealed.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn sign_in(call: PublicCall) -> Result<Response, ApiError> {
    let (page, now) = (call.page()?, call.app.clock.now());
    let SignInInput {
        key,
        link,
        code,
        state,
        error,
        proof,
        tenant,
    } = call.input()?;
    let code = error.map(Err).or_else(|| code.map(Ok));
    // Beside another credential, `tenant` without `proof` means nothing.
    let tenant =
        tenant.filter(|_| proof.is_some() || key.is_none() && link.is_none() && code.is_none());
    let sign_in = match (key, link, code.zip(state), tenant) {
        (Some(key), None, None, None) => {
            check_key(&call, key.trim()).await?;
            SignIn::new(key.trim().to_owned(), now)
        }
        (None, Some(link), None, None) => SignIn::new(links::redeem(&call, &link).await?, now),
        (None, None, Some((code, state)), None) => {
            let (tenant, name) = sso::verified_name(&call, code, &state).await?;
            member_key::sign_in(&call.app, &tenant, &name, Method::Sso).await?
        }
        (None, None, None, Some(tenant)) => match proof {
            Some(proof) => person::enter(&call, &proof, &tenant).await?,
            None => person::switch(&call, &tenant).await?,
        },
        _ => {
            return Err(ApiError::new(
                Code::InvalidRequest,
                "Give `key`, or `link`, or `code` and `state`, or `proof` and `tenant`",
            ));
        }
    };
    Ok(page.set_cookie(&call.app, Some(&sign_in), empty(StatusCode::NO_CONTENT)))
}

/// Checks that a key can sign in on the request's listener. Returns its caller, or `None` for the operator.
pub(super) async fn check_key(call: &PublicCall, key: &str) -> Result<Option<Identity>, ApiError> {
    if call.audience == Audience::Operator {
        let wrong = || {
            unauthorized_because(
                "This is not the operator's key, which is in the file `secrets.operator_key`, nor one from `pspd operator add`",
            )
        };
        return call.app.operator(key)?.map(|_| None).ok_or_else(wrong);
    }
    let caller = call.identify_here(key).await?;
    if caller.access.session.is_some() {
        return Err(ApiError::new(
            Code::Forbidden,
            "A key for a single session cannot sign in: use a key without `session`",
        ));
    }
    if caller.access.role == Role::Agent {
        let text = "A key with the role `agent` cannot sign in: use a person's key";
        return Err(ApiError::new(Code::Forbidden, text));
    }
    Ok(Some(caller))
}

pub(crate) async fn show(call: PublicCall) -> Result<Response, ApiError> {
    let sign_in = call.page()?.sign_in(&call.app);
    if call.audience == Audience::Operator {
        let operator = sign_in.map(|sign_in| call.app.operator(&sign_in.key));
        let signed_in = matches!(operator, Some(Ok(Some(_))));
        return Ok(json(StatusCode::OK, &OperatorSignInStatus { signed_in }));
    }
    let (caller, reason) = match sign_in {
        None => (None, None),
        Some(sign_in) => match caller_of(&call, &sign_in).await {
            Err(error) if matches!(error.code(), Code::Unauthorized | Code::Forbidden) => {
                (None, Some(error.text().to_owned()))
            }
            found => (Some(found?), None),
        },
    };
    let provider = call.app.identity_provider.get();
    let sso = provider.map(|provider| SsoOffer {
        tenant: provider.default_tenant(),
    });
    Ok(json(
        StatusCode::OK,
        &SignInStatus {
            caller,
            reason,
            sso,
            accounts: call.app.accounts().ok().map(responses::offer),
        },
    ))
}

async fn caller_of(call: &PublicCall, sign_in: &SignIn) -> Result<Caller, ApiError> {
    let caller = call.identify_here(&sign_in.key).await?;
    call.app.call_limits.check_console_rate(&caller)?;
    let access = &caller.access;
    let (mut key_name, mut member) = (access.actor.name.clone(), access.member.clone());
    if is_sealed(&key_name)
        && let Ok(Ok(keys)) = timeout(NAMES_TIMEOUT, call.app.tenancy.keys(caller.tenant)).await
        && let Some(key) = keys.into_iter().find(|key| key.id == access.key)
    {
        (key_name, member) = (key.name, key.member);
    }
    let (scope, outages, ends) = (
        access.scope.as_ref(),
        call.app.outages(&caller),
        UnixMillis(sign_in.ends),
    );
    let (tenant, title) = name_and_title(call, caller.tenant)?;
    Ok(Caller {
        tenant,
        title,
        key: access.actor.key.map(|id| id.to_string()),
        key_name,
        member,
        role: access.role,
        tag: scope.and_then(KeyScope::tag).cloned(),
        prefix: scope.and_then(KeyScope::prefix).map(ToString::to_string),
        no_delete: access.no_delete,
        expires: format_date(access.expires.map_or(ends, |end| end.min(ends))),
        regions_away: [outages.lost, outages.unreachable].concat(),
    })
}

/// A tenant's name, and what people call it.
pub(super) fn name_and_title(
    call: &PublicCall,
    tenant: TenantId,
) -> Result<(String, String), ApiError> {
    let tenant = call.app.tenancy.stored_tenant(tenant)?;
    let tenant = tenant.ok_or(Code::TenantNotFound)?;
    let title = tenant.shown_title().to_owned();
    Ok((tenant.name, title))
}

pub(crate) async fn sign_out(call: PublicCall) -> Result<Response, ApiError> {
    let page = call.page()?;
    // The cookie goes in any case, and no other place has the key's text.
    if let Some(sign_in) = page.sign_in(&call.app) {
        revoke_own_key(&call, &sign_in).await;
    }
    Ok(page.set_cookie(&call.app, None, empty(StatusCode::NO_CONTENT)))
}

/// Revokes the key of a sign-in that ends, if it was made for that.
pub(super) async fn revoke_own_key(call: &PublicCall, sign_in: &SignIn) {
    if sign_in.owns_key
        && let Ok(caller) = call.identify(&sign_in.key).await
        && let Err(error) =
            tenancy::revoke_key(&call.admin(&caller), caller.tenant, caller.access.key).await
    {
        tracing::warn!(
            code = error.code().word(),
            "the key of a single sign-on stays until it expires"
        );
    }
}
