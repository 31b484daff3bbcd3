//! The span of a problem: a range in a file, or a named item whose range is looked up when the
//! problem is shown.

use serde::{Deserialize, Serialize};
use text_size::TextRange;

/// The file, and the part of it, that a diagnostic refers to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiagnosticSpan {
    /// Workspace-relative path with `/`; empty when the problem belongs to no file.
    pub path: String,
    pub at: SpanTarget,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SpanTarget {
    /// A byte range.
    Range(#[serde(with = "range")] TextRange),
    /// A named item; its range is looked up when the diagnostic is shown.
    Item(ItemPath),
    /// The whole file.
    File,
}

/// The name of an item inside a file, such as `TradeRaw/field/email`.
///
/// The keys of `runi_lang::ast::Spans` have the same form.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ItemPath(pub String);

impl DiagnosticSpan {
    #[must_use]
    pub fn range(path: impl Into<String>, range: TextRange) -> Self {
        Self {
            path: path.into(),
            at: SpanTarget::Range(range),
        }
    }

    #[must_use]
    pub fn item(path: impl Into<String>, item: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            at: SpanTarget::Item(ItemPath(item.into())),
        }
    }

    #[must_use]
    pub fn file(path: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            at: SpanTarget::File,
        }
    }

    #[must_use]
    pub fn text_range(&self) -> Option<TextRange> {
        match self.at {
            SpanTarget::Range(range) => Some(range),
            SpanTarget::Item(_) | SpanTarget::File => None,
        }
    }
}

/// `TextRange` as `[start, end]`.
pub(crate) mod range {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use text_size::{TextRange, TextSize};

    pub(crate) fn serialize<S: Serializer>(
        range: &TextRange,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        [u32::from(range.start()), u32::from(range.end())].serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<TextRange, D::Error> {
        let [start, end] = <[u32; 2]>::deserialize(deserializer)?;
        if start > end {
            return Err(serde::de::Error::custom("a range ends before it starts"));
        }
        Ok(TextRange::new(TextSize::new(start), TextSize::new(end)))
    }
}
