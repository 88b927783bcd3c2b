//! The text of an API key: `psp_`, random digits, and optionally the key that created it and a region that has it.
//!
//! This file writes and parses the text. It does not say whether a key is valid.

use model::id::RegionId;
use model::tenant::{KeyId, Residency};
use secrecy::SecretString;

/// Creates the text of a key. The prefix lets secret scanners recognize it. The text of a pinned tenant's key ends with
/// the number of a region that has the key, where gateways of other regions look it up. The text of a key for a single
/// session names the key that created it.
pub(crate) fn new_text(residency: Option<&Residency>, maker: Option<KeyId>) -> SecretString {
    text_of(rand::random(), residency, maker)
}

/// The text of a key with these random bytes.
pub(crate) fn text_of(
    random: [u8; 20],
    residency: Option<&Residency>,
    maker: Option<KeyId>,
) -> SecretString {
    let mut text = format!("psp_{}", hex::encode(random));
    if let Some(maker) = maker {
        text.push_str(&format!("_k{maker}"));
    }
    if let Some(pinned) = residency.filter(|it| it.is_pinned()) {
        text.push_str(&format!("_r{}", pinned.ledger_region.get()));
    }
    text.into()
}

/// The region in a key's text.
pub(crate) fn region_of(key: &[u8]) -> Option<RegionId> {
    let text = std::str::from_utf8(key).ok()?;
    let (_, region) = text.strip_prefix("psp_")?.split_once("_r")?;
    RegionId::new(region.parse().ok()?)
}

/// The key that created a key for a single session, from the text of the latter.
pub(crate) fn creator_of(key: &[u8]) -> Option<KeyId> {
    let text = std::str::from_utf8(key).ok()?;
    let (_, maker) = text.strip_prefix("psp_")?.split_once("_k")?;
    maker.split('_').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret;

    use super::*;

    #[test]
    fn the_key_of_a_pinned_tenant_names_a_region_that_has_it() {
        let [eu, us] = [1, 1023].map(|number| RegionId::new(number).expect("in range"));
        let residency = |wanted: &[RegionId]| Residency::new(wanted, |_| true, eu).expect("fits");
        let text = |of: &Residency| new_text(Some(of), None).expose_secret().to_owned();
        let pinned = text(&residency(&[us]));
        let maker = KeyId([0xAB; 8]);
        let made = new_text(Some(&residency(&[us])), Some(maker));
        let made = made.expose_secret().as_bytes();
        assert_eq!((region_of(made), creator_of(made)), (Some(us), Some(maker)));
        assert_eq!(creator_of(pinned.as_bytes()), None);
        assert_eq!(region_of(pinned.as_bytes()), Some(us));
        assert_eq!(region_of(text(&residency(&[])).as_bytes()), None);
        for other in [
            "",
            "psp_",
            "psp_00_r",
            "psp_00_r1024",
            "psp_00_r-1",
            "x_r1",
            "\u{e9}_r1",
        ] {
            assert_eq!(region_of(other.as_bytes()), None, "{other}");
        }
        assert_eq!(region_of(b"psp_\xff_r1"), None);
    }
}
