//! The validation record: proof that all stored rows satisfy some row-level rules.
//!
//! The proof is about the bytes of the data files, and not about a version number. So no write can
//! keep it valid by accident, and nobody can forge it without the user's key.

use super::Fingerprint;
use runi_state::UserKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Says that every row of some data files satisfies the `rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidationRecord {
    /// Only the engine interprets them. They mean nothing unless [`Self::covers`] the files.
    pub rules: BTreeSet<Fingerprint>,
    /// The total size of the files. With `rows`, it reveals most changes before anything is read.
    pub bytes: u64,
    pub rows: u64,
    /// Identifies the key and the rules.
    signature: Fingerprint,
    /// The sum of one MAC for each file, so that an append extends it without reading the others.
    seal: [u64; 2],
}

impl ValidationRecord {
    /// The record of the file with this digest. A load of zero `bytes` has no file.
    #[must_use]
    pub fn new(
        key: &UserKey,
        rules: BTreeSet<Fingerprint>,
        digest: &str,
        bytes: u64,
        rows: u64,
    ) -> Self {
        let signature = signature(key, &rules);
        Self {
            seal: seal(key, signature, (bytes > 0).then_some(digest)),
            rules,
            bytes,
            rows,
            signature,
        }
    }

    /// Whether this version of Runi has recorded the rules with `key`.
    #[must_use]
    pub fn is_signed_by(&self, key: &UserKey) -> bool {
        self.signature == signature(key, &self.rules)
    }

    /// Whether the record is authentic, and is about exactly the files with these digests.
    #[must_use]
    pub fn covers<'a>(&self, key: &UserKey, digests: impl IntoIterator<Item = &'a str>) -> bool {
        self.is_signed_by(key) && self.seal == seal(key, self.signature, digests)
    }

    /// The record of the files of both. `None` if their rules or their keys differ.
    pub(super) fn extended(&self, appended: &Self) -> Option<Self> {
        (self.signature == appended.signature).then(|| Self {
            bytes: self.bytes.saturating_add(appended.bytes),
            rows: self.rows.saturating_add(appended.rows),
            seal: add(self.seal, appended.seal),
            ..appended.clone()
        })
    }
}

fn signature(key: &UserKey, rules: &BTreeSet<Fingerprint>) -> Fingerprint {
    // Another version may evaluate the same rules differently.
    let mut subject = format!("{}\0", env!("CARGO_PKG_VERSION"));
    subject.extend(rules.iter().map(ToString::to_string));

    Fingerprint::of([key.seal("validated rules", subject.as_bytes()).as_bytes()])
}

fn seal<'a>(
    key: &UserKey,
    signature: Fingerprint,
    digests: impl IntoIterator<Item = &'a str>,
) -> [u64; 2] {
    let of_file = |digest: &str| {
        let mac = key.seal("validated file", format!("{signature}{digest}").as_bytes());
        let (first, second) = mac.as_bytes().split_at(16);
        [first, second].map(|half| Fingerprint::of([half]).to_bits())
    };
    digests.into_iter().map(of_file).fold([0, 0], add)
}

fn add(left: [u64; 2], right: [u64; 2]) -> [u64; 2] {
    [
        left[0].wrapping_add(right[0]),
        left[1].wrapping_add(right[1]),
    ]
}
