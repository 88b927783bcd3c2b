//! Keeps the URLs of tenants out of the operator's network.
//!
//! The guard is the HTTP client's only resolver, so each connection goes to an address that it has just checked. The
//! client does not resolve a literal address: its caller checks that with [`AddressGuard::check_literal`].

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use environment::config::{AddressRange, WebhooksConfig};
use gateway::webhooks::AddressCheck;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::{Semaphore, oneshot};
use url::{Host, Url};

use super::public::{destination, is_public};

/// Most lookups of one purpose at once, with those that have timed out: the system's resolver cannot be cancelled.
const MAX_LOOKUPS: usize = 1024;
/// Time limit for a lookup. The system's resolver asks a second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);

/// Why a URL is not called. The texts name no address, because a tenant reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "The host of `url` has a private, loopback or link-local address: use a public one, or ask the operator to add \
         its range to `webhooks.allow`"
    )]
    NotPublic,
    #[error("The host of `url` was not found in the DNS: check its spelling, or try again")]
    NotResolved,
}

/// Resolves names, and refuses addresses that are neither public nor allowed.
#[derive(Clone, Debug)]
pub(crate) struct AddressGuard {
    config: Arc<WebhooksConfig>,
    lookups: Arc<Semaphore>,
    /// Lookups for registrations. A tenant can begin thousands at once, which must not stop the events of others.
    registrations: Arc<Semaphore>,
}

impl AddressGuard {
    pub(crate) fn new(config: WebhooksConfig) -> Self {
        Self {
            config: Arc::new(config),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            registrations: Arc::new(Semaphore::new(MAX_LOOKUPS)),
        }
    }

    fn permits(&self, address: IpAddr) -> bool {
        let is_in = |ranges: &[AddressRange], address: IpAddr| {
            ranges.iter().any(|range| range.contains(address))
        };
        let (WebhooksConfig { allow, deny, .. }, address) = (&*self.config, address.to_canonical());
        let is_denied = is_in(deny, address) || is_in(deny, destination(address));
        (is_public(address) || is_in(allow, address)) && !is_denied
    }

    /// Refuses a URL whose host is an address that may not be called. A name passes.
    pub(super) fn check_literal(&self, url: &Url) -> Result<(), Refusal> {
        let address = match url.host().ok_or(Refusal::NotResolved)? {
            Host::Domain(_) => return Ok(()),
            Host::Ipv4(address) => address.into(),
            Host::Ipv6(address) => address.into(),
        };
        self.permits(address)
            .then_some(())
            .ok_or(Refusal::NotPublic)
    }

    /// The addresses of a name that may be called; at least one.
    async fn addresses(
        &self,
        name: String,
        permits: &Arc<Semaphore>,
    ) -> Result<Vec<SocketAddr>, Refusal> {
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, Self::look_up(name, permits)).await;
        let mut addresses = found.ok().flatten().ok_or(Refusal::NotResolved)?;
        addresses.retain(|address| self.permits(address.ip()));
        if addresses.is_empty() {
            return Err(Refusal::NotPublic);
        }
        Ok(addresses)
    }

    /// Asks on a thread of its own. On the runtime's blocking threads, a slow name server would hold up the storage.
    async fn look_up(name: String, permits: &Arc<Semaphore>) -> Option<Vec<SocketAddr>> {
        let permit = Arc::clone(permits).acquire_owned().await.ok()?;
        let (sender, receiver) = oneshot::channel();
        let ask = move || {
            drop(sender.send((name, 0).to_socket_addrs()));
            drop(permit);
        };
        std::thread::Builder::new()
            .name("webhook-dns".to_owned())
            .spawn(ask)
            .ok()?;
        Some(receiver.await.ok()?.ok()?.collect())
    }
}

impl Resolve for AddressGuard {
    fn resolve(&self, name: Name) -> Resolving {
        let guard = self.clone();
        Box::pin(async move {
            let addresses: Addrs = Box::new(
                guard
                    .addresses(name.as_str().to_owned(), &guard.lookups)
                    .await?
                    .into_iter(),
            );
            Ok(addresses)
        })
    }
}

#[async_trait]
impl AddressCheck for AddressGuard {
    async fn check(&self, url: &str) -> Result<(), String> {
        let url = Url::parse(url).map_err(|error| format!("`url` is invalid: {error}"))?;
        let checked = match url.domain() {
            Some(name) => self
                .addresses(name.to_owned(), &self.registrations)
                .await
                .map(drop),
            None => self.check_literal(&url),
        };
        checked.map_err(|refusal| refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn deliveries_resolve_names_while_registrations_have_no_lookup_left() {
        let guard = AddressGuard::new(toml::from_str("allow = ['127.0.0.1']").unwrap());
        guard.registrations.close();
        let refusal = Refusal::NotResolved.to_string();
        assert_eq!(guard.check("http://localhost/").await, Err(refusal));
        let mut found = guard.resolve("localhost".parse().unwrap()).await.unwrap();
        assert!(found.next().unwrap().ip().is_loopback());
    }

    #[test]
    fn a_denied_address_is_refused_even_if_it_is_public_or_allowed() {
        let config = "allow = ['127.0.0.0/8']\ndeny = ['127.0.0.1', '11.0.0.0/24']";
        let guard = AddressGuard::new(toml::from_str(config).unwrap());
        let addresses = ["127.0.0.1", "::ffff:11.0.0.1", "127.0.0.2", "11.0.1.1"];
        assert_eq!(
            addresses.map(|address| guard.permits(address.parse().unwrap())),
            [false, false, true, true]
        );
        assert!(!guard.permits("64:ff9b::11.0.0.1".parse().unwrap()));
        assert!(!guard.permits("64:ff9b::127.0.0.2".parse().unwrap()));
    }
}
