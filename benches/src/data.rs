//! Generates documents like the storage states of real browsers, with a given size. The same seed gives the same
//! document.
//!
//! [`Text::Real`] is typical of logins: tracking ids, session tokens, signed tokens, preferences, caches as JSON in
//! strings, and database records. Names and structure repeat, tokens never do. [`Text::Random`] has the same frame
//! around random letters, which compress to no less than about three quarters. Both are plain ASCII.

use std::fmt::Write as _;

use bytes::Bytes;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// Size of the smallest document, in bytes.
pub const SMALLEST: usize = 1024;
/// Documents from this size on have a database.
const WITH_DATABASE: usize = 48 * 1024;
/// Bytes that are reserved for the last entry, which fills the document up to its size.
const LAST: usize = 96;

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The kind of text in a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Text {
    /// Text like that of a browser in use.
    Real,
    /// Random letters.
    Random,
}

impl std::str::FromStr for Text {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "real" => Ok(Self::Real),
            "random" => Ok(Self::Random),
            other => Err(format!("{other}: use real or random")),
        }
    }
}

/// Generates document `number` of a set, as the body of a write. It has `bytes` bytes, but at least [`SMALLEST`].
#[must_use]
pub fn state(seed: u64, number: u64, bytes: usize, text: Text) -> Bytes {
    let mut generator = Generator::new(seed, number, bytes);
    match text {
        Text::Real => generator.real(),
        Text::Random => generator.random(),
    }
    Bytes::from(generator.out)
}

/// Generates a login in Playwright's form. It begins with `head`, which ends within its list of cookies.
pub(crate) fn login(seed: u64, number: u64, bytes: usize, head: &str) -> String {
    let mut generator = Generator {
        is_playwright: true,
        ..Generator::new(seed, number, bytes)
    };
    generator.out.push_str(head);
    generator.after_head();
    generator.out
}

struct Generator {
    /// A browser gives each cookie and origin once, and databases only on request.
    is_playwright: bool,
    rng: ChaCha8Rng,
    out: String,
    bytes: usize,
}

const SITES: [&str; 12] = [
    "accounts.example.com",
    "shop.example.com",
    "mail.example.org",
    "app.example.io",
    "docs.example.net",
    "pay.example.com",
    "video.example.tv",
    "news.example.org",
    "crm.example.io",
    "bank.example.com",
    "travel.example.net",
    "social.example.org",
];
const COOKIES: [&str; 16] = [
    "_ga",
    "_gid",
    "_fbp",
    "sid",
    "csrf_token",
    "__Host-session",
    "__Secure-id",
    "lang",
    "consent",
    "_hjSessionUser",
    "remember_token",
    "cart_id",
    "ajs_anonymous_id",
    "OptanonConsent",
    "XSRF-TOKEN",
    "device_id",
];
const KEYS: [&str; 14] = [
    "persist:root",
    "ajs_user_traits",
    "feature-flags",
    "auth.token",
    "theme",
    "recent-searches",
    "lastVisited",
    "i18nextLng",
    "cart",
    "notifications",
    "oidc.user",
    "draft",
    "query-cache",
    "onboarding",
];
const WORDS: [&str; 40] = [
    "account",
    "session",
    "enabled",
    "profile",
    "settings",
    "default",
    "updated",
    "payment",
    "invoice",
    "customer",
    "project",
    "dashboard",
    "notification",
    "message",
    "thread",
    "favorite",
    "history",
    "search",
    "product",
    "category",
    "price",
    "currency",
    "quantity",
    "address",
    "country",
    "language",
    "theme",
    "dark",
    "light",
    "email",
    "phone",
    "status",
    "active",
    "pending",
    "archived",
    "title",
    "description",
    "author",
    "comment",
    "version",
];

impl Generator {
    fn new(seed: u64, number: u64, bytes: usize) -> Self {
        let mixed = seed ^ number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let bytes = bytes.max(SMALLEST);
        Self {
            is_playwright: false,
            rng: ChaCha8Rng::seed_from_u64(mixed),
            out: String::with_capacity(bytes + 64),
            bytes,
        }
    }

    const fn key(&self) -> &'static str {
        if self.is_playwright { "name" } else { "key" }
    }

    fn real(&mut self) {
        self.out.push_str("{\"cookies\":[");
        self.after_head();
    }

    fn after_head(&mut self) {
        // About a third of a document is cookies. A browser has no more than some dozens for the sites of one login.
        let (most, until) = (60, self.bytes / 3);
        for place in 0..most {
            if place > 0 && self.out.len() > until {
                break;
            }
            self.comma();
            self.cookie(place);
        }
        self.out.push(']');
        if self.bytes >= WITH_DATABASE && !self.is_playwright {
            self.database();
        }
        self.out.push_str(",\"origins\":[");
        let mut site = self.rng.random_range(0..SITES.len());
        self.origin(site);
        let mut entries = 0;
        let each = if self.is_playwright {
            (self.bytes / 2000).max(24)
        } else {
            24
        };
        while self.left() > LAST + 1500 {
            if entries == each {
                self.out.push_str("]},");
                site += 1;
                entries = 0;
                self.origin(site % SITES.len());
            }
            self.comma();
            self.entry(entries);
            entries += 1;
        }
        self.last(Text::Real);
    }

    fn random(&mut self) {
        self.out.push_str("{\"cookies\":[],\"origins\":[");
        self.origin(0);
        self.last(Text::Random);
    }

    fn left(&self) -> usize {
        self.bytes.saturating_sub(self.out.len())
    }

    /// Adds a comma, except before the first item of a list.
    fn comma(&mut self) {
        if !self.out.ends_with('[') {
            self.out.push(',');
        }
    }

    fn add(&mut self, text: std::fmt::Arguments<'_>) {
        self.out
            .write_fmt(text)
            .expect("a string takes what is written");
    }

    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from.choose(&mut self.rng).expect("it is not empty")
    }

    fn letters(&mut self, count: usize) {
        for _ in 0..count {
            let letter = LETTERS.choose(&mut self.rng).expect("there are letters");
            self.out.push(char::from(*letter));
        }
    }

    fn hex(&mut self, count: usize) {
        for _ in 0..count {
            let digit = self.rng.random_range(0..16_u8);
            self.add(format_args!("{digit:x}"));
        }
    }

    fn uuid(&mut self) {
        for (place, count) in [8, 4, 4, 4, 12].into_iter().enumerate() {
            if place > 0 {
                self.out.push('-');
            }
            self.hex(count);
        }
    }

    fn millis(&mut self) -> u64 {
        1_790_000_000_000 + self.rng.random_range(0..10_000_000_000_u64)
    }

    /// Adds a signed token: its header is always the same, its claims are similar, and its signature is random.
    fn token(&mut self) {
        self.out.push_str("eyJhbGciOiJSUzI1NiIsInR5cCI6IkpXVCIsImtpZCI6Im1haW4ifQ.eyJpc3MiOiJodHRwczovL2FjY291bnRzLmV4YW1wbGUuY29tIiwiYXVkIjoid2ViIiwic3ViIjoi");
        self.letters(24);
        self.out
            .push_str("IiwiZW1haWxfdmVyaWZpZWQiOnRydWUsInNjb3BlIjoib3BlbmlkIHByb2ZpbGUgZW1haWwiLCJpYXQiOjE3OT");
        self.letters(20);
        self.out.push('.');
        self.letters(342);
    }

    fn cookie(&mut self, place: usize) {
        let mut name = self.pick(&COOKIES).to_owned();
        if self.is_playwright {
            name.push_str(&place.to_string());
        }
        self.add(format_args!("{{\"name\":\"{name}\",\"value\":\""));
        match self.rng.random_range(0..10) {
            0..3 => {
                let (id, at) = (self.rng.random::<u32>(), self.millis() / 1000);
                self.add(format_args!("GA1.1.{id}.{at}"));
            }
            3..6 => self.uuid(),
            6..8 => self.letters(43),
            8 => self.hex(64),
            _ => self.letters(180),
        }
        let site = self.pick(&SITES);
        let expires = self.millis() / 1000;
        let micros = self.rng.random_range(0..1_000_000);
        let (http_only, secure) = (self.rng.random_bool(0.4), self.rng.random_bool(0.8));
        let same = self.pick(&["Lax", "Lax", "None", "Strict"]);
        let (mut dot, mut secure, mut expires) = (".", secure, format!("{expires}.{micros:06}"));
        if self.is_playwright {
            // A browser keeps only cookies that follow its rules, and JavaScript prints the shortest number.
            secure |= same == "None" || name.starts_with("__");
            dot = if name.starts_with("__Host-") { "" } else { dot };
            expires.truncate(expires.trim_end_matches('0').trim_end_matches('.').len());
        }
        self.add(format_args!(
            "\",\"domain\":\"{dot}{site}\",\"path\":\"/\",\"expires\":{expires},\"httpOnly\":{http_only},\"secure\":{secure},\"sameSite\":\"{same}\"}}"
        ));
    }

    fn origin(&mut self, site: usize) {
        self.add(format_args!(
            "{{\"origin\":\"https://{}\",\"localStorage\":[",
            SITES[site]
        ));
    }

    /// Adds an entry of local storage, of at most 1,500 bytes.
    fn entry(&mut self, number: usize) {
        let (key, name) = (self.key(), self.pick(&KEYS));
        self.add(format_args!("{{\"{key}\":\"{name}:{number}\",\"value\":\""));
        match self.rng.random_range(0..8) {
            0 => self.uuid(),
            1 => {
                let at = self.millis();
                self.add(format_args!("{at}"));
            }
            2 => self.token(),
            3 => self.letters(200),
            _ => {
                self.out.push('[');
                for place in 0..self.rng.random_range(2..7) {
                    if place > 0 {
                        self.out.push(',');
                    }
                    self.record("\\\"");
                }
                self.out.push(']');
            }
        }
        self.out.push_str("\"}");
    }

    /// Adds a JSON object of an application, about 190 bytes long, with this quotation mark.
    fn record(&mut self, quote: &str) {
        let (id, at) = (self.rng.random_range(1..100_000_u32), self.millis());
        let (one, two) = (self.pick(&WORDS), self.pick(&WORDS));
        let (kind, flag) = (self.pick(&WORDS), self.rng.random_bool(0.5));
        let q = quote;
        self.add(format_args!("{{{q}id{q}:{id},{q}key{q}:{q}"));
        self.hex(16);
        self.add(format_args!(
            "{q},{q}title{q}:{q}{one} {two}{q},{q}type{q}:{q}{kind}{q},{q}updatedAt{q}:{at},{q}enabled{q}:{flag},{q}tags{q}:[{q}{two}{q},{q}{kind}{q}]}}"
        ));
    }

    /// Adds a database that takes half of the remaining bytes.
    fn database(&mut self) {
        let until = self.out.len() + self.left() / 2;
        self.out.push_str(",\"indexedDB\":[{\"origin\":\"https://app.example.io\",\"name\":\"app\",\"version\":4,\"objectStores\":[{\"name\":\"items\",\"keyPath\":\"id\",\"autoIncrement\":false,\"indexes\":[],\"records\":[");
        let mut key = 0;
        while self.out.len() < until {
            self.comma();
            self.add(format_args!("{{\"key\":{key},\"value\":"));
            self.record("\"");
            self.out.push('}');
            key += 1;
        }
        self.out.push_str("]}]}]");
    }

    /// Adds the last entry, which fills the document up to its size, and closes the document.
    fn last(&mut self, text: Text) {
        const END: &str = "\"}]}]}";
        self.comma();
        self.add(format_args!("{{\"{}\":\"last\",\"value\":\"", self.key()));
        let end = self.bytes.saturating_sub(END.len());
        while self.out.len() < end {
            match text {
                Text::Random => self.letters(end - self.out.len()),
                Text::Real => {
                    let word = self.pick(&WORDS);
                    self.out.push_str(word);
                    self.out.push(' ');
                }
            }
        }
        self.out.truncate(end);
        self.out.push_str(END);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: [usize; 6] = [1024, 2048, 4096, 65_536, 300_000, 4 << 20];

    #[test]
    fn a_document_has_the_requested_size() {
        for text in [Text::Real, Text::Random] {
            for bytes in SIZES {
                let made = state(1, 7, bytes, text);
                assert_eq!(made.len(), bytes, "{text:?}");
                document::create(&made).expect("a document");
            }
        }
    }

    #[test]
    fn a_document_depends_only_on_seed_and_number() {
        let one = |seed, number| state(seed, number, 4096, Text::Real);
        assert_eq!(one(1, 2), one(1, 2));
        assert_ne!(one(1, 2), one(1, 3));
        assert_ne!(one(1, 2), one(2, 2));
    }

    #[test]
    fn real_text_compresses_to_less_than_half_and_random_text_hardly() {
        for bytes in [4096, 65_536] {
            let packed = |text| {
                zstd::bulk::compress(&state(3, 1, bytes, text), 3)
                    .expect("it compresses")
                    .len()
            };
            let (real, random) = (packed(Text::Real), packed(Text::Random));
            assert!(real * 2 < bytes, "{bytes}: real {real}");
            assert!(random * 10 > bytes * 7, "{bytes}: random {random}");
        }
    }
}
