//! Tests of sites, and what the tests of digests and splices share.

mod changes;
mod digest;
mod splice;

use super::{SiteDigest, digests, site_of};
use crate::{PreparedDocument, Sections, create, forms};

fn document(body: &str) -> PreparedDocument {
    create(&body.to_owned().into()).unwrap()
}

/// The document of a body in any form.
fn imported(body: impl Into<Vec<u8>>) -> PreparedDocument {
    create(&forms::import(&body.into().into(), None).unwrap().body).unwrap()
}

/// The digests, which must be the same after the document was stored.
#[track_caller]
fn checked_digests(document: &PreparedDocument) -> Vec<SiteDigest> {
    let decoded = Sections::decode(&document.sections.encode().into()).unwrap();
    assert_eq!(digests(&decoded), digests(&document.sections));
    digests(&decoded).unwrap()
}

#[test]
fn a_site_is_a_registrable_domain_or_else_a_host() {
    for (address, site) in [
        (".www.shop.example", "shop.example"),
        (" WWW.Shop.Test. ", "shop.test"),
        (
            "https://me:pw@a.b.co.uk:8443/x?y=http://c.test#z",
            "b.co.uk",
        ),
        ("a.test/?next=https://b.test", "a.test"),
        ("a.me.github.io", "me.github.io"),
        ("github.io", "github.io"),
        ("a.b.c.ck", "b.c.ck"),
        ("a.www.ck", "www.ck"),
        ("localhost:3000", "localhost"),
        ("http://api.shop.localhost:1", "shop.localhost"),
        ("www.B\u{fc}cher.de", "xn--bcher-kva.de"),
        ("a.b.\u{516c}\u{53f8}.cn", "b.xn--55qx5d.cn"),
        ("http://127.0.0.1:80", "127.0.0.1"),
        ("0x7f.1", "127.0.0.1"),
        ("::1", "[::1]"),
        ("http://[0::1]:81/", "[::1]"),
        ("chrome-extension://abc", "abc"),
    ] {
        assert_eq!(site_of(address).as_deref(), Some(site), "{address}");
        assert_eq!(site_of(site).as_deref(), Some(site));
    }
}

#[test]
fn an_address_without_a_valid_host_has_no_site() {
    let long = "a".repeat(256);
    for address in [
        "",
        ".",
        "a..test",
        "file:///a.test",
        "about:blank",
        "sid=1",
        "a,b",
        "*.a.test",
        "999.1.1.1",
        &long,
    ] {
        assert_eq!(site_of(address), None, "{address}");
    }
}
