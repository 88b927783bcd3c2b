//! Finds out which keys an attacker could open with the files of all nodes and some master keys. It tries each key at
//! every byte.
//!
//! A wrapped key is found by its first bytes, wherever it is: in a log, in a value, or in a file that is no longer
//! used. In a compressed table, it is found only if the test passes the table's uncompressed content.

use std::collections::BTreeSet;

use bytes::Bytes;
use model::id::{SessionId, TenantId};

use crate::encryption::keys::{KeyRing, MasterKey, open_secret};
use crate::encryption::seal::{Kind, OVERHEAD_BYTES, Owner, key_id};
use crate::encryption::secret::{KEY_BYTES, Secret};

/// The length of a wrapped key.
const FORM_BYTES: usize = KEY_BYTES + OVERHEAD_BYTES;
/// Tenants whose keys are tried: no test makes more.
const TENANTS: u32 = 16;

/// The keys that an attacker with some master keys can open.
pub struct KeyScanner {
    master_keys: KeyRing,
    /// The tenants' keys that have opened. The number in the middle has no meaning.
    tenants: Vec<(TenantId, u32, Secret)>,
    /// Wrapped keys of tenants that were tried already.
    seen: BTreeSet<Bytes>,
}

/// All places in these bytes that look like a wrapped key of this kind.
fn forms(bytes: &[u8], kind: Kind) -> impl Iterator<Item = Bytes> {
    // The header of an envelope (`seal.rs`): format, algorithm, kind of content, and no compression.
    let begins = move |at: &usize| bytes.get(*at..at + 4) == Some(&[1, 1, kind as u8, 0]);
    let places = (0..bytes.len().saturating_sub(FORM_BYTES - 1)).filter(begins);
    places.map(|at| Bytes::copy_from_slice(&bytes[at..at + FORM_BYTES]))
}

impl KeyScanner {
    /// An attacker with these master keys.
    ///
    /// # Panics
    /// If there are none.
    #[must_use]
    pub fn new(masters: &[(u32, [u8; KEY_BYTES])]) -> Self {
        let mut masters = masters.iter();
        let mut masters = masters.by_ref().map(|(id, key)| MasterKey::new(*id, *key));
        let first = masters.next().expect("a master key");
        Self {
            master_keys: KeyRing::new(first, masters.collect()),
            tenants: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Collects the tenants' keys in these bytes that open. Returns how many are known now.
    pub fn collect_tenant_keys(&mut self, bytes: &[u8]) -> usize {
        for form in forms(bytes, Kind::TenantKey) {
            if !self.seen.insert(form.clone()) {
                continue;
            }
            for tenant in (0..TENANTS).map(TenantId) {
                let owner = Owner::tenant(tenant);
                if let Ok(key) = self.master_keys.unwrap(Kind::TenantKey, owner, &form) {
                    self.tenants.push((tenant, 0, key));
                }
            }
        }
        self.tenants.len()
    }

    /// Whether these bytes have a key of the session that opens.
    #[must_use]
    pub fn opens(&self, session: SessionId, bytes: &[u8]) -> bool {
        let under_a_tenant = |form: Bytes| {
            let number = key_id(&form).unwrap_or(0);
            self.tenants.iter().any(|(tenant, _, key)| {
                let owner = Owner::session(*tenant, session);
                open_secret(key, Kind::Key, number, owner, &form).is_ok()
            })
        };
        let travelling = |form: Bytes| {
            (0..TENANTS).map(TenantId).any(|tenant| {
                let owner = Owner::session(tenant, session);
                let key = self.master_keys.unwrap(Kind::Transport, owner, &form);
                key.is_ok()
            })
        };
        forms(bytes, Kind::Key).any(under_a_tenant) || forms(bytes, Kind::Transport).any(travelling)
    }
}
