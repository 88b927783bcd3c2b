//! The gateways that a command may use, the best one first: the given ones, and those in `PSP-Endpoints`.
//!
//! Guarantees:
//!
//! - The cluster's list is used only if it contains every given address.
//! - If a given address has TLS, so has each discovered one.
//! - No request waits for a probe, and a command that ends within a second of its first response sends none.

use std::time::Duration;

use reqwest::{Client, Url};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Most addresses that are taken from the cluster.
const MAX_DISCOVERED: usize = 32;
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_mins(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How much faster another address must be to replace the one in use.
const SWITCH_MARGIN: Duration = Duration::from_millis(10);

/// The round trip to each address that is ready.
type RoundTrips = Vec<(String, Duration)>;

/// The addresses of a cluster's gateways.
#[derive(Debug)]
pub(crate) struct Endpoints {
    order: Vec<String>,
    wants_list: bool,
    next_probe: Option<Instant>,
    probes: JoinSet<RoundTrips>,
}

impl Endpoints {
    pub(crate) fn new(given: Vec<String>, discovers: bool) -> Self {
        Self {
            order: given,
            wants_list: discovers,
            next_probe: None,
            probes: JoinSet::new(),
        }
    }

    /// Whether requests should ask for the cluster's addresses.
    pub(crate) const fn wants_list(&self) -> bool {
        self.wants_list
    }

    pub(crate) fn order(&self) -> Vec<String> {
        self.order.clone()
    }

    /// Takes the value of `PSP-Endpoints`, once.
    pub(crate) fn learn(&mut self, list: &str, is_usable: impl Fn(&str) -> bool) {
        if !std::mem::take(&mut self.wants_list) {
            return;
        }
        let entries = list.split(',').take(MAX_DISCOVERED).filter_map(|entry| {
            let mut parts = entry.split(';').map(str::trim);
            let url = normalize(parts.next()?)?;
            Some((url, parts.any(|part| part == "excluded")))
        });
        let entries: Vec<_> = entries.collect();
        let listed = |given: &String| {
            normalize(given).filter(|given| entries.iter().any(|(url, _)| url == given))
        };
        let Some(mut known) = self.order.iter().map(listed).collect::<Option<Vec<_>>>() else {
            return;
        };
        let needs_tls = known.iter().any(|url| url.starts_with("https:"));
        for (url, is_excluded) in entries {
            let is_safe = !is_excluded && (!needs_tls || url.starts_with("https:"));
            if is_safe && is_usable(&url) && !known.contains(&url) {
                known.push(url.clone());
                self.order.push(url);
            }
        }
        self.next_probe = (self.order.len() > 1).then(|| Instant::now() + FIRST_PROBE_DELAY);
    }

    /// Moves an address that has served a request to the front, and one that has failed to the back.
    pub(crate) fn note(&mut self, server: &str, has_served: bool) {
        self.order.sort_by_key(|url| (url == server) != has_served);
    }

    /// Applies the result of finished probes, and begins new ones when they are due.
    pub(crate) fn probe(&mut self, client: &Client) {
        if let Some(Ok(times)) = self.probes.try_join_next() {
            self.rank(&times);
        }
        if self.next_probe.is_some_and(|due| due <= Instant::now()) {
            self.next_probe = Some(Instant::now() + PROBE_INTERVAL);
            let probes = self
                .order
                .iter()
                .map(|url| round_trip(client.clone(), url.clone()));
            let probes: JoinSet<_> = probes.collect();
            self.probes
                .spawn(async move { probes.join_all().await.into_iter().flatten().collect() });
        }
    }

    fn rank(&mut self, times: &[(String, Duration)]) {
        let current = self.order.first().cloned();
        self.order
            .sort_by_key(|url| match times.iter().find(|(probed, _)| probed == url) {
                Some((_, time)) if current.as_ref() == Some(url) => {
                    time.saturating_sub(SWITCH_MARGIN)
                }
                Some((_, time)) => *time,
                None => Duration::MAX,
            });
    }
}

/// The faster of two probes, because the first one may have to connect. They carry no key.
async fn round_trip(client: Client, url: String) -> Option<(String, Duration)> {
    let mut best = Duration::MAX;
    for _ in 0..2 {
        let started = Instant::now();
        let request = client.get(format!("{url}/readyz")).timeout(PROBE_TIMEOUT);
        let mut response = request.send().await.ok()?.error_for_status().ok()?;
        while response.chunk().await.ok()?.is_some() {}
        best = best.min(started.elapsed());
    }
    Some((url, best))
}

fn normalize(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let is_valid =
        matches!(url.scheme(), "http" | "https") && !url.as_str().contains(['@', '?', '#']);
    is_valid.then(|| url.as_str().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learned(given: &str) -> Endpoints {
        let mut endpoints = Endpoints::new(given.split(' ').map(str::to_owned).collect(), true);
        let list = "https://a;excluded, https://b;later=1, http://c, ftp://d, https://u@e";
        endpoints.learn(list, |_| true);
        endpoints
    }

    #[test]
    fn only_a_listed_address_discovers_others_and_never_with_less_tls() {
        for (given, order) in [
            ("https://A:443", "https://A:443 https://b"),
            ("https://b", "https://b"),
            ("http://c", "http://c https://b"),
            ("http://b", "http://b"),
            ("https://a https://private", "https://a https://private"),
        ] {
            assert_eq!(learned(given).order().join(" "), order);
        }
    }

    #[test]
    fn a_clearly_faster_address_replaces_the_one_in_use_until_it_fails() {
        let mut endpoints = learned("https://a");
        let time = |url: &str, millis| (url.to_owned(), Duration::from_millis(millis));
        endpoints.rank(&[time("https://a", 25), time("https://b", 20)]);
        assert_eq!(endpoints.order()[0], "https://a");
        endpoints.rank(&[time("https://a", 80), time("https://b", 20)]);
        assert_eq!(endpoints.order()[0], "https://b");
        endpoints.note("https://b", false);
        assert_eq!(endpoints.order()[0], "https://a");
    }
}
