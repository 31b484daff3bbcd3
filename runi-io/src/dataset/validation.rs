//! The validation record: proof that all stored rows satisfy some rules.
//!
//! Nobody can create a record, or add a rule to one, without the user's key. It names the data files
//! by their digests. A reader that does not hash them relies on the witness of the state instead.

use super::{DatasetState, Fingerprint, WriterState};
use runi_state::UserKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Says that every row of some data files satisfies the `rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidationRecord {
    /// Only the engine interprets them. They mean nothing unless [`Self::covers`] the files.
    pub rules: BTreeSet<Fingerprint>,
    /// The keys that are unique among all of these rows. An append cannot keep them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub keys: BTreeSet<Fingerprint>,
    /// The total size of the files. With `rows`, it reveals most changes before anything is read.
    pub bytes: u64,
    pub rows: u64,
    /// Identifies the key and the rules.
    signature: Fingerprint,
    /// The sum of one MAC for each file, so that an append extends it without reading the others.
    seal: [u64; 2],
    /// The MAC of the keys and the seal, if there are keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_signature: Option<Fingerprint>,
    /// The MAC of the [`LoadRecord::output`](super::LoadRecord::output) of the newest file.
    #[serde(default)]
    last_load: Fingerprint,
}

impl ValidationRecord {
    /// The record of the file with this digest. A load of zero `bytes` has no file.
    #[must_use]
    pub fn new(
        key: &UserKey,
        rules: BTreeSet<Fingerprint>,
        keys: BTreeSet<Fingerprint>,
        digest: &str,
        bytes: u64,
        rows: u64,
    ) -> Self {
        let signature = signature(key, &rules);
        let seal = seal(key, signature, (bytes > 0).then_some(digest));
        Self {
            key_signature: key_signature(key, &keys, seal),
            last_load: load_signature(key, signature, Fingerprint::of([digest])),
            seal,
            rules,
            keys,
            bytes,
            rows,
            signature,
        }
    }

    /// Whether this version of Runi has recorded the rules and the keys with `key`.
    fn is_signed_by(&self, key: &UserKey) -> bool {
        self.signature == signature(key, &self.rules)
            && self.key_signature == key_signature(key, &self.keys, self.seal)
    }

    /// Whether the record is authentic, and was written with one of the latest loads of `state`.
    #[must_use]
    pub fn belongs_to(&self, key: &UserKey, state: &DatasetState) -> bool {
        let mut loads = state.writers.values().flat_map(WriterState::loads);
        self.is_signed_by(key)
            && loads.any(|load| self.last_load == load_signature(key, self.signature, load.output))
    }

    /// Whether the record is authentic, and is about exactly the files with these digests.
    #[must_use]
    pub fn covers<'a>(&self, key: &UserKey, digests: impl IntoIterator<Item = &'a str>) -> bool {
        self.is_signed_by(key) && self.seal == seal(key, self.signature, digests)
    }

    /// The record of the files of both, without unique keys. `None` if their rules or their signers
    /// differ.
    pub(super) fn extended(&self, appended: &Self) -> Option<Self> {
        (self.signature == appended.signature).then(|| Self {
            bytes: self.bytes.saturating_add(appended.bytes),
            rows: self.rows.saturating_add(appended.rows),
            seal: add(self.seal, appended.seal),
            keys: BTreeSet::new(),
            key_signature: None,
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

fn key_signature(
    key: &UserKey,
    keys: &BTreeSet<Fingerprint>,
    [first, second]: [u64; 2],
) -> Option<Fingerprint> {
    if keys.is_empty() {
        return None;
    }

    let mut subject = format!("{first:016x}{second:016x}");
    subject.extend(keys.iter().map(ToString::to_string));
    let mac = key.seal("validated keys", subject.as_bytes());
    Some(Fingerprint::of([mac.as_bytes()]))
}

fn load_signature(key: &UserKey, signature: Fingerprint, output: Fingerprint) -> Fingerprint {
    let mac = key.seal("validated load", format!("{signature}{output}").as_bytes());
    Fingerprint::of([mac.as_bytes()])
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
