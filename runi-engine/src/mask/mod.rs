//! Masks for sensitive values in the output.
//!
//! A [`MaskPlan`] converts rows to the columns of a sink: it selects, orders, casts and masks them.
//! Null stays null under every mask.
//!
//! | mask | text | other types |
//! |---|---|---|
//! | `null` | null | null |
//! | `redact` | `***` | the type's zero; an empty list; null for structs |
//! | `hash` | HMAC-SHA-256, 64 hex digits | the same, of the canonical text; the column is text |
//! | `tokenise` | `tok_` and 26 characters | the same, of the canonical text; the column is text |
//! | `encrypt` | the value under AES-256-GCM-SIV, as text | the same, of the canonical text; the column is text |
//! | `partial` | all but the last `keep` characters become `*`; a value of `keep` or fewer characters becomes all `*` | of the canonical text; the column is text |
//! | `generalise` | the first `to` characters | numbers: the multiple of `to` below, or the lowest value of the type where that does not fit; dates and timestamps: the start of the year, month, day or hour |
//!
//! See [`canonical`] for the canonical text. Equal values of one type have the same text, so hashed
//! columns can be joined if they use the same key. Each category of sensitive data has a key of its
//! own, so that nobody can find values by hashing open data under the same key. Tokens use a
//! different key, so a hash does not reveal the token of the same value.

mod apply;
mod encrypt;
mod generalise;
mod keyed;
pub(crate) mod keys;
mod plan;

pub use encrypt::{DecryptError, EncryptionKey, decrypt};
pub use keyed::MaskKey;
pub(crate) use keyed::looks_masked;
pub use keys::encryption_key;
pub use plan::{MaskKeys, MaskPlan};
