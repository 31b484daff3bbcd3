//! The validation record: proof that all stored rows satisfy some rules.
//!
//! Nobody can create a record, or add a rule to one, without the user's key. It names the data files
//! by their digests. A reader that does not hash them relies on the witness of the state instead,
//! which the commit signs together with the record.

use super::{DatasetState, Fingerprint};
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
    /// The MAC of the other fields and of the witness, which ties the record to the stored files.
    /// Until the commit, there is no witness. A record without this field is never authentic.
    #[serde(default)]
    binding: Fingerprint,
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
        let record = Self {
            seal: seal(key, signature, (bytes > 0).then_some(digest)),
            binding: Fingerprint::default(),
            rules,
            keys,
            bytes,
            rows,
            signature,
        };
        record.bound_to(key, None)
    }

    /// Signs the record for the files that `witness` describes.
    pub(super) fn bound_to(mut self, key: &UserKey, witness: Option<&str>) -> Self {
        self.binding = self.binding_for(key, witness);
        self
    }

    /// Whether this version of Runi has signed the record and `witness` with `key`.
    pub(super) fn is_bound_to(&self, key: &UserKey, witness: Option<&str>) -> bool {
        self.signature == signature(key, &self.rules)
            && self.binding == self.binding_for(key, witness)
    }

    fn binding_for(&self, key: &UserKey, witness: Option<&str>) -> Fingerprint {
        let [first, second] = self.seal;
        let (signature, bytes, rows) = (self.signature, self.bytes, self.rows);

        let mut subject = format!("{signature} {first} {second} {bytes} {rows} ");
        subject.extend(self.keys.iter().map(ToString::to_string));
        if let Some(witness) = witness {
            subject.push('\0');
            subject.push_str(witness);
        }

        Fingerprint::of([key.seal("validated dataset", subject.as_bytes()).as_bytes()])
    }

    /// Whether the record is authentic, and was committed with the witness of `state`.
    #[must_use]
    pub fn belongs_to(&self, key: &UserKey, state: &DatasetState) -> bool {
        state.witness.is_some() && self.is_bound_to(key, state.witness.as_deref())
    }

    /// Whether a record that [belongs to](Self::belongs_to) its state is about exactly the files with
    /// these digests.
    #[must_use]
    pub fn covers<'a>(&self, key: &UserKey, digests: impl IntoIterator<Item = &'a str>) -> bool {
        self.seal == seal(key, self.signature, digests)
    }

    /// The record of the files of both, without unique keys. `None` if their rules or their signers
    /// differ. It has yet to be [bound](Self::bound_to).
    pub(super) fn extended(&self, appended: &Self) -> Option<Self> {
        (self.signature == appended.signature).then(|| Self {
            bytes: self.bytes.saturating_add(appended.bytes),
            rows: self.rows.saturating_add(appended.rows),
            seal: add(self.seal, appended.seal),
            keys: BTreeSet::new(),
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
