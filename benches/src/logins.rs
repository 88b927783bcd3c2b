//! The work that users send: logins in Playwright's form, of which few are busy, and saves that change little. The shares are
//! assumptions.

use std::cell::Cell;

use bytes::Bytes;
use rand::{Rng, RngExt as _};

use crate::data;

/// Logins of one size are made from so many patterns, so that the generator spends little on a save.
const PATTERNS: u8 = 64;
/// The length of a token, and the mark of its place in a pattern.
const TOKEN_BYTES: usize = 64;
const MARK: &str = "#";

/// Sizes, and what saves change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// 70 % of 4 KiB, 25 % of 32 KiB, 5 % of 200 KiB. A fifth get four fifths of the requests. Of saves, 60 % change nothing,
    /// 35 % three cookies, and 5 % everything.
    Users,
    /// All have so many bytes and as many requests. Each save changes three cookies.
    Even(usize),
}

/// The present content of each login.
#[derive(Debug)]
pub struct Logins {
    mix: Mix,
    /// By size.
    patterns: Vec<Vec<String>>,
    /// Where the three tokens are in each pattern.
    tokens: Vec<usize>,
    /// How often each login was replaced, and how often its tokens were.
    changes: Vec<Cell<(usize, u64)>>,
}

impl Logins {
    /// So many logins. The same seed gives the same ones.
    #[must_use]
    pub fn new(mix: Mix, count: usize, seed: u64) -> Self {
        let mark = MARK.repeat(TOKEN_BYTES);
        let cookies = ["session", "csrf", "refresh"].map(|name| {
            format!(r#"{{"name":"{name}","value":"{mark}","domain":"accounts.example.com","path":"/","expires":-1,"httpOnly":true,"secure":true,"sameSite":"Lax"}}"#)
        });
        let head = format!(r#"{{"cookies":[{}"#, cookies.join(","));
        let sizes = match mix {
            Mix::Users => vec![4 << 10, 32 << 10, 200 << 10],
            Mix::Even(bytes) => vec![bytes.max(2 * data::SMALLEST)],
        };
        let of_size = |bytes| {
            (0..PATTERNS)
                .map(|number| data::login(seed, number.into(), bytes, &head))
                .collect()
        };
        Self {
            mix,
            patterns: sizes.into_iter().map(of_size).collect(),
            tokens: head.match_indices(&mark).map(|(at, _)| at).collect(),
            changes: vec![Cell::default(); count.max(1)],
        }
    }

    /// Moves all hosts to the site `example.com`.
    #[must_use]
    pub(crate) fn at_one_site(mut self) -> Self {
        for pattern in self.patterns.iter_mut().flatten() {
            for other in ["example.org", "example.io", "example.net", "example.tv"] {
                *pattern = pattern.replace(other, "example.com");
            }
        }
        self
    }

    /// The body of a login after three of its cookies have changed.
    pub(crate) fn rotate(&self, key: usize) -> Bytes {
        let (whole, tokens) = self.changes[key].get();
        self.changes[key].set((whole, tokens + 1));
        self.body(key)
    }

    /// The login of the next request.
    pub(crate) fn choose(&self, rng: &mut impl Rng) -> usize {
        let (all, busy) = (self.changes.len(), self.changes.len() / 5);
        let among = match self.mix {
            Mix::Users if busy > 0 && rng.random_ratio(4, 5) => 0..busy,
            Mix::Users => busy..all,
            Mix::Even(_) => 0..all,
        };
        rng.random_range(among)
    }

    /// The body of a login's next save.
    pub(crate) fn save(&self, key: usize, rng: &mut impl Rng) -> Bytes {
        let (whole, tokens) = self.changes[key].get();
        self.changes[key].set(match (self.mix, rng.random_range(0..100)) {
            (Mix::Users, 0..60) => (whole, tokens),
            (Mix::Users, 95..) => (whole + 1, tokens + 1),
            _ => (whole, tokens + 1),
        });
        self.body(key)
    }

    /// The present body of a login.
    pub(crate) fn body(&self, key: usize) -> Bytes {
        let (whole, tokens) = self.changes[key].get();
        let patterns = &self.patterns[match (self.mix, key % 20) {
            (Mix::Users, 19) => 2,
            (Mix::Users, 14..) => 1,
            _ => 0,
        }];
        let mut body = patterns[(key / 20 + whole) % patterns.len()].clone();
        for &at in &self.tokens {
            body.replace_range(
                at..at + TOKEN_BYTES,
                &blake3::hash(format!("{key} {tokens} {at}").as_bytes()).to_hex(),
            );
        }
        body.into()
    }
}

#[test]
fn users_work_has_its_shares() {
    let (logins, mut rng) = (
        Logins::new(Mix::Users, 100, 1),
        <rand_chacha::ChaCha8Rng as rand::SeedableRng>::seed_from_u64(1),
    );
    let of_size = |kib: usize| {
        (0..100)
            .filter(|key| logins.body(*key).len() == kib << 10)
            .count()
    };
    assert_eq!([4, 32, 200].map(of_size), [70, 25, 5]);
    let large: serde_json::Value = serde_json::from_slice(&logins.body(19)).unwrap();
    assert!(large["origins"][0]["localStorage"][0]["name"].is_string());
    let mut counts = [0_u32; 3];
    for _ in 0..10_000 {
        let key = logins.choose(&mut rng);
        let (before, after) = (logins.body(key), logins.save(key, &mut rng));
        for (count, holds) in
            counts
                .iter_mut()
                .zip([key < 20, before == after, before[1000..] != after[1000..]])
        {
            *count += u32::from(holds);
        }
    }
    assert!(
        counts
            .into_iter()
            .zip([8000, 6000, 500])
            .all(|(count, wanted)| count.abs_diff(wanted) < 150),
        "{counts:?}"
    );
}
