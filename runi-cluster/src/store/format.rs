//! The version of the storage and wire formats.
//!
//! The log, the state and the Raft messages are not self-describing, so another version would
//! silently misread them. The version number comes first, and is checked before anything else is
//! read.

use serde::Deserialize;
use std::io;

/// Increment this for every change that an earlier version would misread.
pub(crate) const FORMAT: u32 = 2;

/// Data that a newer version of Runi wrote.
#[derive(Debug, thiserror::Error)]
#[error(
    "{what} uses format {found} from a newer version of Runi, and this version supports up to \
     {FORMAT}; use the newer version"
)]
pub struct NewerFormat {
    what: String,
    found: u32,
}

/// Rejects any other format. [`crate::BarnError`] recovers the [`NewerFormat`] by downcasting.
pub(crate) fn check(found: u32, what: &str) -> io::Result<()> {
    if found > FORMAT {
        Err(io::Error::other(NewerFormat {
            what: what.to_owned(),
            found,
        }))
    } else if found < FORMAT {
        Err(io::Error::other(format!(
            "{what} uses format {found} from a development build of Runi, which this version \
             cannot read; bootstrap a new cluster in an empty directory"
        )))
    } else {
        Ok(())
    }
}

/// Like [`check`], for the `version` field of a JSON object. Malformed JSON is left for the
/// caller's parser to report.
pub(crate) fn check_json(bytes: &[u8], what: &str) -> io::Result<()> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    serde_json::from_slice(bytes).map_or(Ok(()), |Versioned { version }| check(version, what))
}
