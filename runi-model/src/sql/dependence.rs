//! How a cell depends on a column, and which masks still hide the column's value in it.

use super::Influence;
use crate::contract::Mask;
use serde::{Deserialize, Serialize};

/// How a cell depends on a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Dependence {
    pub influence: Influence,
    /// The masks that hide the column's value in the cell.
    pub masks: MaskSet,
    /// Whether an empty string becomes null on the way, as in `nullif(email, '')`. Emptiness is as
    /// public as null for a source column, but not for a computed value.
    pub blank: bool,
}

impl Dependence {
    /// The cell has the value of the column.
    pub const IDENTITY: Self = Self::new(Influence::Identity, MaskSet::ALL);
    /// The cell has the column's value, with empty strings turned into null.
    pub const BLANK: Self = Self {
        blank: true,
        ..Self::new(Influence::Transformation, MaskSet::ALL)
    };

    #[must_use]
    pub const fn new(influence: Influence, masks: MaskSet) -> Self {
        Self {
            influence,
            masks,
            blank: false,
        }
    }

    /// Combines the dependence of an inner expression on a column (`self`) with that of the whole
    /// one on the inner one (`outer`).
    #[must_use]
    pub fn then(self, outer: Self) -> Self {
        let is_decided =
            outer.blank && self.influence != Influence::Count && !self.masks.has(MaskSet::VALUE);
        let influence = if is_decided {
            Influence::Conditional
        } else {
            self.influence.then(outer.influence)
        };
        Self {
            influence,
            masks: self.masks.and(outer.masks),
            blank: self.blank || outer.blank,
        }
    }

    /// Merges two dependences of one value on the same column.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        // Presence is public, so no mask has to hide it.
        let masks = match (self.influence, other.influence) {
            (Influence::Count, Influence::Count) => self.masks.in_both(other.masks),
            (Influence::Count, _) => other.masks,
            (_, Influence::Count) => self.masks,
            _ => self.masks.in_both(other.masks),
        };
        Self {
            influence: self.influence.or(other.influence),
            masks,
            blank: self.blank || other.blank,
        }
    }
}

impl From<Influence> for Dependence {
    /// In case of doubt, no mask hides a computed value.
    fn from(influence: Influence) -> Self {
        Self::new(
            influence,
            if influence == Influence::Identity {
                MaskSet::ALL
            } else {
                MaskSet::NONE
            },
        )
    }
}

/// A bit set of the masks that hide a column's value in a cell, plus flags for how much of the
/// value the cell retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MaskSet(u16);

impl MaskSet {
    pub const NONE: Self = Self(0);
    /// `hash` and `tokenise`.
    pub const HASH: Self = Self(1);
    /// `encrypt`.
    pub const ENCRYPT: Self = Self(2);
    /// All masks with a key.
    pub const KEYED: Self = Self(Self::HASH.0 | Self::ENCRYPT.0);
    pub const PARTIAL: Self = Self(4);
    pub const GENERALISE: Self = Self(8);
    /// Flag: some cells may contain the value, or one of its items, fields or entries. Unlike
    /// [`Self::VALUE`], it allows that the value decides which of them a cell has.
    pub const CONTAINED: Self = Self(128);
    /// Flag: the value can be recovered from some cells, possibly in another form. It implies
    /// [`Self::CONTAINED`].
    pub const VALUE: Self = Self(16 | Self::CONTAINED.0);
    /// Flag: some cells may hold this value alone, even if others hold values of other columns.
    pub const ALONE: Self = Self(32);
    /// Flag: the value can be recovered from every cell.
    pub const EVERY: Self = Self(64);
    /// Flag: at most the case and the surrounding whitespace of the text have changed.
    pub const SAME_LETTERS: Self = Self(256);
    /// Flag: some cells may keep the value's own case. `lower` and `upper` clear it.
    pub const OWN_CASE: Self = Self(512);
    pub const ALL: Self = Self(1023);
    /// All masks, but only some cells have the value.
    pub const SOME: Self = Self(Self::ALL.0 & !Self::EVERY.0);
    /// The other cells hold constants. An average over both could be pushed across a `generalise`
    /// bucket boundary.
    pub const BESIDE_CONSTANTS: Self = Self(Self::SOME.0 & !Self::GENERALISE.0);

    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// For a cell that has the value in two ways: a mask must hide both, but one is enough to read
    /// the value.
    #[must_use]
    pub fn in_both(self, other: Self) -> Self {
        let in_either = Self::VALUE.or(Self::ALONE).or(Self::OWN_CASE);
        self.and(other).or(self.or(other).and(in_either))
    }

    #[must_use]
    pub fn has(self, other: Self) -> bool {
        self.and(other) == other
    }

    #[must_use]
    pub fn contains(self, mask: &Mask) -> bool {
        self.has(match mask {
            Mask::Null | Mask::Redact => Self::NONE,
            Mask::Encrypt => Self::ENCRYPT,
            Mask::Hash | Mask::Tokenise => Self::HASH,
            Mask::Partial { .. } => Self::PARTIAL,
            Mask::Generalise { .. } => Self::GENERALISE,
        })
    }
}
