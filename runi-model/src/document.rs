//! Versions of stored documents.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The version of a document, written as the number `N`. Reading any other version is an error.
///
/// The version stays the same as long as older readers understand the document, so fields with
/// defaults may be added. Increment `N` when a field is removed or renamed, or changes its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DocumentVersion<const N: u32>;

impl<const N: u32> Serialize for DocumentVersion<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u32(N)
    }
}

impl<'de, const N: u32> Deserialize<'de> for DocumentVersion<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match u32::deserialize(deserializer)? {
            found if found == N => Ok(Self),
            found => Err(D::Error::custom(format!(
                "the document has version {found}, but this build reads version {N}"
            ))),
        }
    }
}
