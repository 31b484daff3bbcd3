//! The version of the storage and wire formats.
//!
//! The log, the state and the messages between servers do not describe themselves, so another
//! version would misread them without an error. The number comes first, and is checked before
//! anything else is read.

use serde::Deserialize;
use std::io;

/// Raise it for each change that an earlier version would misread.
pub(crate) const FORMAT: u32 = 1;

/// Data that a newer version of Runi wrote.
#[derive(Debug, thiserror::Error)]
#[error(
    "{what} has the format {found} of a later version of Runi, and this version reads up to \
     {FORMAT}; use the later version"
)]
pub struct NewerFormat {
    what: String,
    found: u32,
}

/// Rejects a newer format. [`crate::BarnError`] recovers the [`NewerFormat`] by downcasting.
pub(crate) fn check(found: u32, what: &str) -> io::Result<()> {
    if found > FORMAT {
        Err(io::Error::other(NewerFormat {
            what: what.to_owned(),
            found,
        }))
    } else {
        Ok(())
    }
}

/// The same for the field `version` of a JSON object. Whoever reads the other fields notices if it
/// is damaged.
pub(crate) fn check_json(bytes: &[u8], what: &str) -> io::Result<()> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    serde_json::from_slice(bytes).map_or(Ok(()), |Versioned { version }| check(version, what))
}
