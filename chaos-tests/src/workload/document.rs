//! Documents in which each part names the write that made it.
//!
//! A value is a short unique name. The text around it is derived from the name, so a reader recognizes every byte that
//! no client wrote. Cookies and local storage hold a secret: a prefix that is random for each run, then the name. The
//! scan for secrets looks for the prefix.

use std::sync::LazyLock;

use bytes::Bytes;
use rand::{Rng, RngExt as _, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::history::Content;

/// Length of the secret prefix. It is so long that no file contains it by chance.
const PREFIX_LENGTH: usize = 20;
/// Length of the text that separates the names of this run from those of other runs on the same cluster.
const RUN_LENGTH: usize = 6;

static CONSTANT: LazyLock<String> = LazyLock::new(|| filler("", 16 << 10));

/// Creates and checks the documents of one run.
#[derive(Clone, Debug)]
pub struct Document {
    /// Begins every secret of this run.
    prefix: String,
    /// Begins every name of this run.
    run: String,
}

impl Document {
    /// Derives the secret prefix and the names from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed ^ 0x5EC2_E75E_ED5E_C2E7);
        Self {
            prefix: letters(&mut random, PREFIX_LENGTH),
            run: letters(&mut random, RUN_LENGTH),
        }
    }

    /// The name of the value that an operation writes. It is unique across runs.
    #[must_use]
    pub fn name(&self, client: usize, number: u64) -> String {
        format!("{}-{client}-{number}", self.run)
    }

    /// The text that may appear nowhere but in answers to clients.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.prefix
    }

    /// The fields of a document whose body has this name and approximately this many bytes.
    #[must_use]
    pub fn body(&self, name: &str, bytes: usize) -> Value {
        let secret = format!("{}{name}", self.prefix);
        json!({
            "description": description(name, bytes),
            "cookies": [{
                "name": "sid", "value": secret, "domain": "example.com", "path": "/",
                "expires": -1, "httpOnly": true, "secure": true, "sameSite": "Lax",
            }],
            "origins": [{
                "origin": "https://example.com",
                "localStorage": [{"key": "token", "value": secret}],
            }],
        })
    }

    /// The same for a creation. One of ten also gets 16 KiB that no write changes, so its later versions are deltas.
    #[must_use]
    pub fn first_body(&self, name: &str, bytes: usize) -> Value {
        let mut body = self.body(name, bytes);
        if name.bytes().map(u32::from).sum::<u32>().is_multiple_of(10) {
            body["constant"] = CONSTANT.as_str().into();
        }
        body
    }

    /// The names of the writes whose values a document shows.
    ///
    /// # Errors
    /// The document has bytes that no client wrote, parts of two writes, or a wrong checksum.
    pub fn read(&self, bytes: &Bytes) -> Result<Content, String> {
        let shown: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let made = document::create(bytes).map_err(|error| error.to_string())?;
        if shown["checksum"] != hex::encode(made.sections.checksum()) {
            return Err(format!(
                "the checksum {} does not match the document",
                shown["checksum"]
            ));
        }
        if shown.get("constant").is_some_and(|text| *text != *CONSTANT) {
            return Err("the constant part of the document has changed".to_owned());
        }
        let body = match shown["description"].as_str() {
            None | Some("") => None,
            Some(text) => {
                let name = name_in(text).ok_or("the description is of no write")?;
                let secret = format!("{}{name}", self.prefix);
                if shown["cookies"][0]["value"] != secret.as_str()
                    || shown["origins"][0]["localStorage"][0]["value"] != secret.as_str()
                {
                    return Err(format!("the document lacks parts of the write {name}"));
                }
                Some(name.to_owned())
            }
        };
        let tag = shown["tags"][0].as_str().map(str::to_owned);
        Ok(Content { body, tag })
    }
}

fn description(name: &str, bytes: usize) -> String {
    format!("{name}|{bytes}|{}", filler(name, bytes))
}

/// The name in a description. `None` if the rest is not the text that is derived from this name.
fn name_in(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once('|')?;
    let (bytes, filled) = rest.split_once('|')?;
    let bytes = bytes.parse().ok()?;
    (filled.len() == bytes && filled == filler(name, bytes)).then_some(name)
}

/// Random text that is derived from the name. It does not compress.
fn filler(name: &str, bytes: usize) -> String {
    let seed = name.bytes().fold(0xCBF2_9CE4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01B3)
    });
    letters(&mut ChaCha8Rng::seed_from_u64(seed), bytes)
}

fn letters(random: &mut impl Rng, count: usize) -> String {
    (0..count)
        .map(|_| char::from(random.sample(rand::distr::Alphanumeric)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The document with its checksum, as a gateway returns it.
    fn served(body: &Value) -> Bytes {
        let plain = Bytes::from(body.to_string());
        let made = document::create(&plain).unwrap();
        let mut body = body.clone();
        body["checksum"] = hex::encode(made.sections.checksum()).into();
        body.to_string().into()
    }

    #[test]
    fn a_document_names_its_writes() {
        let document = Document::new(1);
        let mut body = document.body("3-17", 300);
        body["tags"] = json!(["3-18"]);
        let content = document.read(&served(&body)).unwrap();
        assert_eq!(content.body.as_deref(), Some("3-17"));
        assert_eq!(content.tag.as_deref(), Some("3-18"));
    }

    #[test]
    fn a_torn_document_a_changed_byte_and_a_wrong_checksum_are_found() {
        let document = Document::new(1);
        let body = document.body("3-17", 300);
        let mut torn = body.clone();
        torn["cookies"] = document.body("3-16", 300)["cookies"].clone();
        assert!(document.read(&served(&torn)).is_err());
        let mut changed = body.clone();
        changed["description"] = description("3-17", 300)
            .replacen("3-17|300|", "3-17|300|~", 1)
            .into();
        assert!(document.read(&served(&changed)).is_err());
        let text = String::from_utf8(served(&body).to_vec()).unwrap();
        let wrong = text.replace("\"expires\":-1", "\"expires\":-2");
        assert!(document.read(&Bytes::from(wrong)).is_err());
        assert!(
            Document::new(2).read(&served(&body)).is_err(),
            "a document of another run"
        );
    }
}
