//! Chooses the proxy of a request, from `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY` in either letter case.
//!
//! Only HTTPS goes through a proxy, in a tunnel, so the proxy never sees a key or a login. Loopback never does.
//! reqwest's own rules take neither ports nor `*.example.com` in `NO_PROXY`.

use std::fmt;
use std::net::IpAddr;

use environment::exit::{Exit, Problem};
use ipnet::IpNet;
use reqwest::Url;

/// The user's settings.
#[derive(Clone)]
pub(crate) struct Proxy {
    /// Empty without a proxy. It may have a password.
    address: String,
    exceptions: String,
}

impl Proxy {
    pub(crate) fn of_environment() -> Self {
        let first = |names: &[&str]| {
            let values = names.iter().filter_map(std::env::var_os);
            let mut values = values.map(|value| value.to_string_lossy().trim().to_owned());
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        let (mut address, general) = (
            first(&["https_proxy", "HTTPS_PROXY"]),
            first(&["all_proxy", "ALL_PROXY"]),
        );
        // A SOCKS proxy in `ALL_PROXY` is meant for the programs that speak it.
        if address.is_empty() && !general.to_ascii_lowercase().starts_with("socks") {
            address = general;
        }
        Self {
            address,
            exceptions: first(&["no_proxy", "NO_PROXY"]),
        }
    }

    /// Fails if a server needs the proxy, and its address cannot be used.
    pub(crate) fn check(&self, servers: &[String]) -> Result<(), Problem> {
        let mut urls = servers.iter().filter_map(|server| server.parse().ok());
        if self.url().is_none() && urls.any(|url| self.applies_to(&url)) {
            let text = "HTTPS_PROXY or ALL_PROXY names no HTTP proxy, so nothing was sent";
            let hint = "write it as http://HOST:PORT, or add the cluster's host to NO_PROXY";
            return Err(Problem::new(Exit::Config, text).hint(hint));
        }
        Ok(())
    }

    /// The proxy for a request to this URL.
    pub(crate) fn for_url(&self, url: &Url) -> Option<Url> {
        self.url().filter(|_| self.applies_to(url))
    }

    fn url(&self) -> Option<Url> {
        let scheme = if self.address.contains("://") {
            ""
        } else {
            "http://"
        };
        let url = Url::parse(&format!("{scheme}{}", self.address)).ok();
        url.filter(|url| matches!(url.scheme(), "http" | "https"))
    }

    fn applies_to(&self, url: &Url) -> bool {
        let mut exceptions =
            self.exceptions
                .split([',', ' ', ';'])
                .chain(["localhost", "127.0.0.0/8", "::1"]);
        !self.address.is_empty()
            && url.scheme() == "https"
            && !exceptions.any(|entry| covers(entry, url))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

/// Whether an entry of `NO_PROXY` stands for a URL's host. An entry that is not understood stands for none.
fn covers(entry: &str, url: &Url) -> bool {
    let bare = |host: &str| host.trim_matches(['[', ']', '.', '*']).to_ascii_lowercase();
    let host = bare(url.host_str().unwrap_or_default());
    let network = entry
        .parse::<IpNet>()
        .or_else(|_| entry.parse::<IpAddr>().map(IpNet::from));
    if let Ok(network) = network {
        return host
            .parse()
            .is_ok_and(|address: IpAddr| network.contains(&address));
    }
    if entry.ends_with(".*") && host.parse::<IpAddr>().is_ok() {
        return host.starts_with(&(bare(entry) + "."));
    }
    let entry = entry.trim_start_matches("https://").trim_end_matches('/');
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let domain = bare(entry.strip_suffix(&port).unwrap_or(entry));
    entry == "*" || format!(".{host}").ends_with(&format!(".{domain}"))
}

#[test]
fn exceptions_are_understood_in_their_usual_spellings() {
    for (exceptions, url, is_proxied) in [
        ("", "https://psp.test", true),
        ("", "http://psp.test", false),
        ("", "https://localhost:7300", false),
        ("", "https://[::1]", false),
        ("*", "https://192.0.2.1", false),
        ("a.test, *.PSP.test", "https://eu.psp.test", false),
        (".psp.test", "https://psp.test", false),
        ("sp.test,,[,/", "https://psp.test", true),
        ("psp.test:443", "https://psp.test", false),
        ("psp.test:444", "https://psp.test", true),
        ("192.0.2.0/24", "https://192.0.2.1", false),
        ("192.0.*.*", "https://192.0.2.1", false),
        ("19.*", "https://192.0.2.1", true),
        ("2001:db8::/32", "https://192.0.2.1", true),
        ("[2001:db8::1]:7300", "https://[2001:db8::1]:7300", false),
    ] {
        let proxy = Proxy {
            address: "proxy.test:3128".to_owned(),
            exceptions: exceptions.to_owned(),
        };
        let chosen = proxy.for_url(&url.parse().unwrap());
        assert_eq!(chosen.is_some(), is_proxied, "{url} with {exceptions}");
    }
}
