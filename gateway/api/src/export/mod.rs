//! The signed head that ends an exported ledger or audit log, and the verifier of such exports.

mod verify;

pub use verify::{Verified, VerifyError, verify};

use crate::records::ExportHead;

/// The content of a head, which its signature covers.
pub struct SignedHead<'a> {
    /// `usage` or `audit`.
    pub log: &'a str,
    /// The tenant's name.
    pub tenant: &'a str,
    /// The number of records.
    pub records: u64,
    /// The hash of all records, in hex.
    pub hash: &'a str,
    /// The number of the first remaining record and the hash before it, if older records were removed.
    pub first_remaining: Option<(u64, &'a str)>,
}

impl SignedHead<'_> {
    /// The text that is signed.
    #[must_use]
    pub fn text(&self) -> String {
        let Self {
            log: of,
            tenant,
            records,
            hash,
            first_remaining: begin,
        } = self;
        match begin {
            None => format!("psp {of} head 1\n{tenant}\n{records}\n{hash}\n"),
            Some((first, before)) => {
                format!("psp {of} head 2\n{tenant}\n{records}\n{hash}\n{first}\n{before}\n")
            }
        }
    }

    /// The head, with public key and signature in hex.
    #[must_use]
    pub fn head(&self, public_key: String, signature: String) -> ExportHead {
        ExportHead {
            tenant: self.tenant.to_owned(),
            records: self.records,
            hash: self.hash.to_owned(),
            first: self.first_remaining.map(|(first, _)| first),
            before: self.first_remaining.map(|(_, before)| before.to_owned()),
            public_key,
            signature,
        }
    }
}
