//! The comparison operators that foreign schemas use to limit a value.

/// How a value compares with its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BoundKind {
    /// `value >= limit`
    AtLeast,
    /// `value > limit`
    Above,
    /// `value <= limit`
    AtMost,
    /// `value < limit`
    Below,
}

impl BoundKind {
    pub(super) fn is_lower(self) -> bool {
        matches!(self, Self::AtLeast | Self::Above)
    }

    pub(super) fn is_exclusive(self) -> bool {
        matches!(self, Self::Above | Self::Below)
    }

    /// The same comparison with its operands swapped: `5 < x` means `x > 5`.
    pub(super) fn mirrored(self) -> Self {
        match self {
            Self::AtLeast => Self::AtMost,
            Self::Above => Self::Below,
            Self::AtMost => Self::AtLeast,
            Self::Below => Self::Above,
        }
    }
}
