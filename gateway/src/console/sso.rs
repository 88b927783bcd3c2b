//! Single sign-on. The provider says which member a person is, and the member gets an API key for this one sign-in.
//!
//! `state` has the sealed attempt, so any node can finish it, but only for the browser that began it.

use std::time::Duration;

use api::sign_in::{SsoInput, SsoRedirect};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use model::tenant::{Member, Tenant, is_name, title_of};

use super::public_call::json;
use super::{PublicCall, cookie};
use crate::auth::unauthorized_because;
use crate::error::{ApiError, Code};
use crate::identity_provider::{IdentityProvider, SsoAttempt, SsoError};
use crate::tenancy::{self, AuditedAdmin};

/// How long a person may take at the provider.
const ATTEMPT_LIFETIME: Duration = Duration::from_mins(10);
const KEY_NAME: &str = "single sign-on";
/// Most such keys of a member and of a tenant, with those that have ended in the last day. They count among the tenant's
/// 1,000 keys, and must leave room for others.
const MAX_MEMBER_KEYS: usize = 50;
const MAX_TENANT_KEYS: usize = 800;

fn provider(call: &PublicCall) -> Result<&dyn IdentityProvider, ApiError> {
    let missing = || {
        ApiError::new(
            Code::InvalidRequest,
            "This node has no single sign-on: the operator sets `sso.issuer`",
        )
    };
    Ok(&**call.app.identity_provider.get().ok_or_else(missing)?)
}

fn log_failure(error: &SsoError) {
    let (SsoError::Unavailable(why) | SsoError::Refused(why)) = error;
    tracing::warn!(why, "single sign-on failed");
}

pub(crate) async fn begin(call: PublicCall) -> Result<Response, ApiError> {
    let (page, provider) = (call.page()?, provider(&call)?);
    let tenant = call.input::<SsoInput>()?.tenant.trim().to_lowercase();
    if !is_name(&tenant) {
        return Err(ApiError::new(
            Code::InvalidRequest,
            "A tenant's name has 1 to 40 of a-z, 0-9 and inner hyphens",
        ));
    }
    let origin = page
        .origin()
        .ok_or_else(|| ApiError::new(Code::InvalidHeader, "The header Origin is missing"))?;
    let attempt = SsoAttempt {
        redirect_uri: format!("{origin}/console/sso"),
        nonce: URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>()),
        verifier: URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()),
        tenant,
        ends: call.app.clock.now().plus(ATTEMPT_LIFETIME).0,
    };
    let state = call.app.sealer.seal(&page.context("sso"), &attempt);
    let url = provider
        .authorization_url(&attempt, &state)
        .await
        .inspect_err(log_failure)?;
    Ok(json(StatusCode::OK, &SsoRedirect { url }))
}

/// Returns the text of a new key of the person. `code` is the code or the error that the provider has sent.
pub(super) async fn finish(
    call: &PublicCall,
    code: Result<String, String>,
    state: &str,
) -> Result<String, ApiError> {
    let app = &call.app;
    let attempt = app
        .sealer
        .open::<SsoAttempt>(&call.page()?.context("sso"), state);
    let Some(attempt) = attempt.filter(|attempt| app.clock.now().0 < attempt.ends) else {
        return Err(unauthorized_because(
            "This sign-in began in another browser, or more than ten minutes ago: begin again",
        ));
    };
    let name = match code {
        Ok(code) => provider(call)?.member_name(&attempt, &code).await,
        Err(error) => Err(SsoError::Refused(format!(
            "The provider has refused the sign-in: {}",
            title_of(&error)
        ))),
    };
    let name = name.inspect_err(log_failure)?;
    let tenant = app.tenancy.tenant_named(&attempt.tenant).await?;
    if tenant.as_ref().is_some_and(Tenant::has_sealed_members) {
        return Err(SsoError::Unavailable(
            "The region that knows the members is away: try again later".to_owned(),
        )
        .into());
    }
    // The answer does not tell whether the tenant exists.
    let Some((tenant, member)) = tenant
        .as_ref()
        .and_then(|tenant| Some((tenant, member_named(tenant, &name)?)))
    else {
        let why = format!(
            "{} is not a member of `{}`: check the tenant's name, or ask an owner to add you",
            title_of(&name),
            attempt.tenant
        );
        return Err(ApiError::new(Code::Forbidden, why));
    };
    if tenant.suspended {
        return Err(ApiError::new(
            Code::Forbidden,
            "The tenant is suspended: ask the operator",
        ));
    }
    let mut keys = app.tenancy.keys(tenant.id).await?;
    keys.retain(|key| key.name == KEY_NAME);
    let own = keys
        .iter()
        .filter(|key| key.member.as_ref() == Some(&member.name));
    if own.count() >= MAX_MEMBER_KEYS || keys.len() >= MAX_TENANT_KEYS {
        let why = format!(
            "Single sign-on works {MAX_MEMBER_KEYS} times in 36 hours for a member, and {MAX_TENANT_KEYS} times for a tenant: \
             wait, or sign in with a key"
        );
        return Err(ApiError::new(Code::TooManyRequests, why));
    }
    app.call_limits.check_change_rate(tenant.id)?;
    let admin = AuditedAdmin::new(
        &app.tenancy,
        &app.tasks,
        title_of(&format!("{KEY_NAME} of {name}")),
    );
    let (_, key) =
        tenancy::make_member_key(&admin, tenant, member, KEY_NAME, cookie::LIFETIME).await?;
    Ok(key)
}

/// Letter case does not count in an e-mail address, but only that of ASCII: the Kelvin sign must not pass for a `k`.
fn member_named<'a>(tenant: &'a Tenant, name: &str) -> Option<&'a Member> {
    let is_same_address =
        |member: &&Member| name.contains('@') && member.name.eq_ignore_ascii_case(name);
    tenant
        .member(name)
        .or_else(|| tenant.members.iter().find(is_same_address))
}
