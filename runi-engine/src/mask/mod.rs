//! Column masking for sensitive output values.
//!
//! A [`MaskPlan`] converts rows to the columns of a sink: it selects, orders, casts and masks them.
//! Null stays null under every mask.
//!
//! | mask | strings | other types |
//! |---|---|---|
//! | `null` | null | null |
//! | `redact` | `***` | the type's zero; an empty list; null for structs |
//! | `hash` | HMAC-SHA-256, 64 hex digits | as for strings |
//! | `tokenise` | `tok_` and 26 characters | as for strings |
//! | `encrypt` | AES-256-GCM-SIV ciphertext, in base64url | as for strings |
//! | `partial` | `*` for all but the last `keep` characters | as for strings |
//! | `generalise` | the first `to` characters | rounded down |
//!
//! `partial` hides a value completely if it has at most `keep` characters. `generalise` rounds
//! numbers down to a multiple of `to` (or to the type's minimum on overflow), and truncates dates
//! and timestamps to the year, month, day or hour.
//!
//! "As for strings" masks the value's [canonical](runi_io::canonical) text and yields a string
//! column. Equal values of one type have the same text, so columns hashed with the same key can be
//! joined. Each category of sensitive data has its own derived key, so that hashing public data
//! under the same key reveals nothing. Tokens use a separate key, so a hash does not reveal the
//! token for the same value.

mod apply;
mod encrypt;
mod generalise;
mod keyed;
pub(crate) mod keys;
mod plan;
pub(crate) mod stored;

pub use encrypt::{DecryptError, EncryptionKey, decrypt};
pub use keyed::MaskKey;
pub(crate) use keyed::looks_masked;
pub use keys::encryption_key;
pub use plan::{MaskKeys, MaskPlan};
