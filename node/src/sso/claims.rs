//! Verifies an ID token (OpenID Connect Core, 3.1.3.7), and finds a member's name in its claims.

use gateway::SsoError;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde::Deserialize as _;
use serde_json::Value;

/// The default claim with a member's name.
pub(super) const EMAIL: &str = "email";

/// What an ID token must say.
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
}

fn invalid(why: impl std::fmt::Display) -> SsoError {
    SsoError::Refused(format!("The provider's ID token is not valid: {why}"))
}

/// Returns the claims of a token that one key of the set `keys` has signed.
pub(super) fn verify(
    token: &str,
    keys: &Value,
    expected: &Expected<'_>,
) -> Result<Value, SsoError> {
    let header = jsonwebtoken::decode_header(token).map_err(invalid)?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(invalid("it must be signed with a private key, as by RS256"));
    }
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[expected.issuer]);
    validation.set_audience(&[expected.client_id]);
    // A set may have keys of unknown kinds, or for encryption.
    let keys = keys["keys"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|key| Jwk::deserialize(key).ok());
    let named = keys.filter(|key| header.kid.is_none() || key.common.key_id == header.kid);
    let results = named.map(|key| {
        jsonwebtoken::decode::<Value>(token, &DecodingKey::from_jwk(&key)?, &validation)
    });
    let verified = results
        .reduce(Result::or)
        .ok_or_else(|| invalid("its key is not known"))?;
    let claims = verified.map_err(invalid)?.claims;
    if claims["nonce"] != expected.nonce
        || claims
            .get("azp")
            .is_some_and(|party| party != expected.client_id)
    {
        return Err(invalid("it is for another sign-in"));
    }
    Ok(claims)
}

pub(super) fn member_name(claims: &Value, claim: &str) -> Result<String, SsoError> {
    let Some(name) = claims[claim].as_str() else {
        return Err(SsoError::Refused(format!(
            "The provider gives no `{claim}`: the operator can set another `sso.member_claim`"
        )));
    };
    let why = match is_verified(claims) {
        Some(false) if claim == EMAIL => {
            "Your e-mail address is not verified at the provider: verify it there first"
        }
        None if claim == EMAIL => {
            "The provider sends neither `email_verified` nor `xms_edov`, so your e-mail address cannot be trusted: the \
             operator must add one of these claims to the ID token, or set another `sso.member_claim`"
        }
        _ => return Ok(name.to_owned()),
    };
    Err(SsoError::Refused(why.to_owned()))
}

/// Whether the e-mail address is verified, if the claims say. Entra ID has a claim of its own. It and Amazon Cognito may
/// write a text.
pub(super) fn is_verified(claims: &Value) -> Option<bool> {
    let said = ["email_verified", "xms_edov"]
        .into_iter()
        .map(|name| &claims[name]);
    said.filter(|value| !value.is_null())
        .map(|value| *value == true || *value == "true" || *value == "1")
        .max()
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{Algorithm, EncodingKey, Header};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_providers_token_for_this_sign_in_is_valid() {
        let new_key = || {
            let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            EncodingKey::from_ec_der(&pair.serialize_der())
        };
        let key = new_key();
        let keys = json!({"keys": [{"kty": "other"}, Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap()]});
        let expected = Expected {
            issuer: "https://id.example",
            client_id: "psp",
            nonce: "n",
        };
        let is_valid = |claims: &Value, key: &EncodingKey| {
            let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), claims, key).unwrap();
            verify(&token, &keys, &expected).is_ok()
        };
        let right = json!({"iss": expected.issuer, "aud": "psp", "sub": "7", "nonce": "n", "exp": 9_000_000_000_u64});
        assert!(is_valid(&right, &key));
        assert!(!is_valid(&right, &new_key()));
        for (claim, value) in [
            ("iss", json!("https://other.example")),
            ("aud", json!("other")),
            ("azp", json!("other")),
            ("nonce", json!("m")),
            ("exp", json!(1)),
        ] {
            let mut wrong = right.clone();
            wrong[claim] = value;
            assert!(!is_valid(&wrong, &key), "{claim}");
            wrong.as_object_mut().unwrap().remove(claim);
            assert_eq!(is_valid(&wrong, &key), claim == "azp", "without {claim}");
        }
    }

    #[test]
    fn an_address_counts_only_if_it_is_verified() {
        for (verified, counts) in [
            (json!(true), true),
            (json!("true"), true),
            (json!(false), false),
            (json!("false"), false),
            (Value::Null, false),
        ] {
            let claims =
                json!({"sub": "7", "email": "lead@example.com", "email_verified": verified});
            assert_eq!(member_name(&claims, EMAIL).is_ok(), counts);
            assert_eq!(member_name(&claims, "sub").unwrap(), "7");
            let of_entra = json!({"email": "lead@example.com", "xms_edov": verified});
            let name = member_name(&of_entra, EMAIL);
            assert_eq!(name.is_ok(), counts);
            assert_eq!(format!("{name:?}").contains("xms_edov"), verified.is_null());
        }
    }
}
