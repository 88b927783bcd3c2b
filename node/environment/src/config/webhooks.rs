//! The addresses that the webhooks of tenants may have.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

/// The webhooks of tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WebhooksConfig {
    /// Private, loopback or link-local addresses that every tenant's webhooks may call, as in
    /// `["10.20.0.0/16", "127.0.0.1"]`. Default: only public addresses.
    pub allow: Vec<AddressRange>,
    /// Addresses that no webhook may call, even if they are public or in `webhooks.allow`: the operator's own.
    pub deny: Vec<AddressRange>,
}

/// One IP address, or a range in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct AddressRange(IpNet);

impl AddressRange {
    /// Whether the address is in this range.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl TryFrom<String> for AddressRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let single = text.trim().parse::<IpAddr>().map(IpNet::from);
        let range = single.ok().or_else(|| text.trim().parse().ok());
        range.map(Self).ok_or_else(|| {
            format!("`{text}` is no IP address or range, such as `127.0.0.1` or `10.20.0.0/16`")
        })
    }
}
