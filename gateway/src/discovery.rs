//! What clients need to choose an address: the cluster's public addresses, and whether this node is ready.
//!
//! The response to an admitted request with `PSP-Discover` lists the addresses in `PSP-Endpoints`, so learning them
//! costs no round trip. For a pinned tenant, each address that may lead to another region is marked `;excluded`. It is
//! still listed, because a client uses the list only if it contains the address that the client was given.

use std::sync::OnceLock;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use interface::Sessions;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::Identity;

const DISCOVER: HeaderName = HeaderName::from_static("psp-discover");
pub(crate) const ENDPOINTS: HeaderName = HeaderName::from_static("psp-endpoints");
/// How long a readiness check is reused. It looks at every group, and its route needs no key.
const READINESS_MAX_AGE: Duration = Duration::from_millis(100);

/// An address that clients may discover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicUrl {
    /// The URL, in ASCII and without commas and semicolons.
    pub url: String,
    /// The name of its region. `None` for an address of the whole cluster.
    pub region: Option<String>,
}

type ReadinessCheck = Box<dyn Fn() -> bool + Send + Sync>;

/// The public addresses, and this node's readiness.
#[derive(Default)]
pub(crate) struct Discovery {
    pub(crate) urls: OnceLock<Vec<PublicUrl>>,
    pub(crate) readiness_check: OnceLock<ReadinessCheck>,
    last_check: Mutex<Option<(Instant, bool)>>,
}

impl Discovery {
    /// The value of `PSP-Endpoints`, if the request asks for it and addresses are declared.
    pub(crate) fn endpoints(
        &self,
        request: &HeaderMap,
        caller: &Identity,
        sessions: &dyn Sessions,
    ) -> Option<HeaderValue> {
        let urls = self.urls.get().filter(|urls| !urls.is_empty())?;
        if !request.contains_key(DISCOVER) {
            return None;
        }
        let residency = caller.access.residency.as_ref();
        let limited = residency.filter(|it| it.is_pinned() || !it.reserved.is_empty());
        let allowed: Option<Vec<_>> = limited.map(|residency| {
            let regions = sessions.gateways().into_iter().map(|edge| edge.region);
            let regions = regions.filter(|(id, _)| residency.allows(*id));
            let whole_cluster = (!residency.is_pinned()).then_some(None);
            let names = regions.map(|(_, name)| Some(name));
            names.chain(whole_cluster).collect()
        });
        let entries = urls.iter().map(|PublicUrl { url, region }| {
            if allowed.as_ref().is_none_or(|names| names.contains(region)) {
                url.clone()
            } else {
                format!("{url};excluded")
            }
        });
        // As bytes, because a host may have letters beyond ASCII.
        HeaderValue::from_bytes(entries.collect::<Vec<_>>().join(", ").as_bytes()).ok()
    }

    /// Whether the node has no reason to send clients elsewhere.
    pub(crate) fn is_ready(&self) -> bool {
        let mut last = self.last_check.lock();
        if let Some((at, is_ready)) = *last
            && at.elapsed() < READINESS_MAX_AGE
        {
            return is_ready;
        }
        let is_ready = self.readiness_check.get().is_some_and(|check| check());
        *last = Some((Instant::now(), is_ready));
        is_ready
    }
}
