//! Signs the requests to a usage sink and to tenants' endpoints as Standard Webhooks
//! (<https://www.standardwebhooks.com>) specifies: with HMAC-SHA256 over the message's id, its time and its body.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::time::UnixMillis;
use secrecy::zeroize::Zeroizing;

/// The shortest secret, in bytes.
const MIN_SECRET_BYTES: usize = 24;

/// The text has no valid secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "each line must be `whsec_` and at least 24 random bytes in base64, as from `openssl rand -base64 32`"
)]
pub struct InvalidWebhookSecret;

/// Signs messages with one or more secrets. Its `Debug` shows none of them.
#[derive(Debug)]
pub struct WebhookSigner(Vec<hmac::Key>);

impl WebhookSigner {
    /// Reads secrets, one in each line. The prefix `whsec_` may be left out.
    ///
    /// # Errors
    /// If there is none, or one is too short or not base64.
    pub fn new(secrets: &str) -> Result<Self, InvalidWebhookSecret> {
        let key = |text: &str| {
            let bytes = Zeroizing::new(
                STANDARD
                    .decode(text.strip_prefix("whsec_").unwrap_or(text))
                    .ok()?,
            );
            (bytes.len() >= MIN_SECRET_BYTES).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        };
        let keys: Option<Vec<_>> = secrets.split_whitespace().map(key).collect();
        keys.filter(|keys| !keys.is_empty())
            .map(Self)
            .ok_or(InvalidWebhookSecret)
    }

    /// The names and values of the headers for a body that is sent now. The same body has the same id.
    #[must_use]
    pub fn headers(&self, body: &str, now: UnixMillis) -> [(&'static str, String); 3] {
        let id = format!("msg_{}", &blake3::hash(body.as_bytes()).to_hex()[..32]);
        self.headers_with_id(id, body, now)
    }

    /// The same for a message that has an id of its own.
    #[must_use]
    pub fn headers_with_id(
        &self,
        id: String,
        body: &str,
        now: UnixMillis,
    ) -> [(&'static str, String); 3] {
        let seconds = now.0 / 1000;
        let signatures = self.sign(&format!("{id}.{seconds}.{body}"));
        [
            ("webhook-id", id),
            ("webhook-timestamp", seconds.to_string()),
            ("webhook-signature", signatures),
        ]
    }

    fn sign(&self, text: &str) -> String {
        let sign = |key| format!("v1,{}", STANDARD.encode(hmac::sign(key, text.as_bytes())));
        self.0.iter().map(sign).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    #[test]
    fn each_secret_gives_the_signature_of_another_implementation() {
        // From Python's `hmac`.
        let expected = "v1,e6ttxIx0F2TC8MCeDKCOZXnWPcnvoN1h8HVrT3qnB/w=";
        let signer = WebhookSigner::new(&format!("{SECRET}\r\n{}\n", &SECRET[6..])).unwrap();
        assert_eq!(
            signer.sign("msg_1.1800000000.[]"),
            format!("{expected} {expected}")
        );
        let [(_, id), (_, time), (_, signatures)] =
            signer.headers("[]", UnixMillis(1_800_000_000_999));
        assert_eq!(time, "1800000000");
        assert_eq!(signatures, signer.sign(&format!("{id}.{time}.[]")));
    }

    #[test]
    fn a_missing_short_or_malformed_secret_is_refused() {
        for text in [
            "",
            " \n",
            "whsec_AAECAwQF",
            "whsec_***",
            &format!("{SECRET}\nshort"),
        ] {
            assert!(WebhookSigner::new(text).is_err(), "{text}");
        }
    }
}
