//! Reads a login's proxy and allowed hosts, and puts them into an offer to a worker.

use document::sharing::{AllowedHosts, BrowsingChange, Proxy};
use interface::{Failure, NoPermit, ShareOp, WriteOp, WriteOptions, WriteRequest};
use model::format::Format;
use model::id::SessionKey;
use model::shard::browsers::Purpose;
use model::tagged::Added;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::app::App;
use crate::call::new_request_id;
use crate::error::{ApiError, Code};
use crate::workers::Features;

/// What every browser of a login must follow.
#[derive(Default)]
pub(crate) struct Settings {
    proxy: Option<Proxy>,
    allowed_hosts: AllowedHosts,
}

impl Settings {
    /// Asks the session's leader. An older copy could send a browser another way.
    pub(crate) async fn load(app: &App, key: SessionKey) -> Result<Self, ApiError> {
        if app.tenancy.format() < Format::BROWSER_SETTINGS {
            return Ok(Self::default());
        }
        let time = app.limits.request_timeout;
        let op = WriteOp::Share(Box::new(ShareOp::BrowserSettings));
        let request = WriteRequest {
            options: Added(WriteOptions {
                wants_report: true,
                ..WriteOptions::default()
            }),
            ..WriteRequest::new(key, new_request_id(), app.clock.now().plus(time), op)
        };
        let reply = match timeout(time, app.sessions.write(request, &NoPermit)).await {
            Ok(Err(Failure::Unknown)) | Err(_) => return Err(Code::Unavailable.into()),
            Ok(result) => result?,
        };
        let report = reply.report.sharing.ok_or(Code::Internal)?;
        let browsing = report.browsing.0;
        Ok(Self {
            proxy: browsing.proxy,
            allowed_hosts: browsing.allowed_hosts,
        })
    }

    /// Whether the login has a list of allowed hosts.
    pub(super) const fn has_host_list(&self) -> bool {
        self.allowed_hosts.hosts.is_some()
    }

    /// The changes that give a session these settings.
    pub(crate) fn into_changes(self) -> [BrowsingChange; 2] {
        [
            BrowsingChange::AllowedHosts(self.allowed_hosts.hosts),
            BrowsingChange::Proxy(self.proxy),
        ]
    }

    /// A person's sign-in starts without the login, and needs hosts that agents must not reach, such as an identity provider.
    fn allowed_hosts_for(&self, purpose: Purpose) -> Option<&AllowedHosts> {
        (purpose != Purpose::Login).then_some(&self.allowed_hosts)
    }

    /// What a worker must declare. An older one would ignore a setting.
    pub(super) fn needs(&self, purpose: Purpose) -> Features {
        let list = self.allowed_hosts_for(purpose);
        Features {
            proxies: self.proxy.is_some(),
            allowed_hosts: list.is_some_and(|list| list.hosts.is_some()),
        }
    }

    /// Adds the fields `proxy` and `allowedHosts` to an offer.
    pub(super) fn add_to(&self, offer: &mut Value, purpose: Purpose) {
        offer["proxy"] = self.proxy.as_ref().map_or(Value::Null, |proxy| {
            json!({"server": proxy.server, "username": proxy.username, "password": proxy.password})
        });
        if let Some(list) = self.allowed_hosts_for(purpose) {
            offer["allowedHosts"] = json!({"version": list.version, "hosts": list.hosts});
        }
    }
}
