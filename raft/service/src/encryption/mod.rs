//! Compression, encryption and keys.
//!
//! | module | what |
//! |---|---|
//! | `secret.rs`, `pack.rs`, `seal.rs`, `content.rs` | random keys, compression, encryption, chunks |
//! | `keys.rs`, `wrap.rs`, `tenant_keys.rs` | master keys, and tenants' keys |
//! | `sharing.rs` | site tables, answers to refresh requests, holders of locks |
//! | `index_tokens.rs` | the search index |
//! | `key_rotation/` | `KeyRotation` replaces master keys and tenants' keys |

pub(crate) mod content;
pub(crate) mod delta;
pub(crate) mod index_tokens;
pub(crate) mod key_rotation;
pub(crate) mod keys;
pub(crate) mod pack;
pub(crate) mod record_keys;
pub(crate) mod seal;
pub(crate) mod secret;
pub(crate) mod sharing;
pub(crate) mod tenant_keys;
pub(crate) mod wrap;
