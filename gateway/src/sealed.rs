//! Texts that a client keeps for the gateways, and can neither read nor change: cookies, links and cursors of searches.
//!
//! They are encrypted under the cluster's secret. That secret alone gives no access: a text that signs in has a key in it.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use secrecy::{ExposeSecret as _, SecretBox};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

/// Seals and opens values.
pub(crate) struct Sealer(LessSafeKey);

impl Sealer {
    pub(crate) fn new(cluster: &SecretBox<[u8; 32]>) -> Self {
        let key = Zeroizing::new(blake3::derive_key(
            "psp-edge gateway 2026 sealed texts",
            cluster.expose_secret(),
        ));
        Self(LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM_SIV, &*key).expect("the key has 32 bytes"),
        ))
    }

    /// The text opens only with the same `context`, which names its purpose and its holder.
    pub(crate) fn seal(&self, context: &str, value: &impl Serialize) -> String {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut bytes = api::to_text(value).into_bytes();
        let sealed = self.0.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut bytes,
        );
        sealed.expect("a short text can be sealed");
        bytes.extend(nonce);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, context: &str, text: &str) -> Option<T> {
        let mut bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text.trim()).ok()?);
        let (sealed, nonce) = bytes.split_last_chunk_mut::<NONCE_LEN>()?;
        let plain = self.0.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(context),
            sealed,
        );
        serde_json::from_slice(plain.ok()?).ok()
    }
}
