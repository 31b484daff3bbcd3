//! Tag arguments, before they are interpreted.

use super::Spanned;
use rowan::TextRange;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagArgs {
    pub items: Vec<TagArg>,
}

/// `value` or `name=value`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagArg {
    pub name: Option<Spanned<String>>,
    pub value: Spanned<ArgValue>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ArgValue {
    /// `"quoted"`, unescaped.
    Text(String),
    /// Anything without quotes: `csv`, `1%`, `15m`, `2027-03-31`, `markets-data`,
    /// `Instrument.symbol`, `true`, `-3.5`.
    Word(String),
}

impl ArgValue {
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Text(text) | Self::Word(text) => text,
        }
    }
}

impl TagArgs {
    /// The text of `name=`, quoted or not.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.named(name).map(|value| value.value.as_str())
    }

    /// The value of `name=`.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Spanned<ArgValue>> {
        self.items
            .iter()
            .find(|arg| arg.name.as_ref().is_some_and(|n| n.value == name))
            .map(|arg| &arg.value)
    }

    /// Whether a source or a sink says where its data is.
    pub(crate) fn has_location(&self) -> bool {
        ["path", "table", "topic"]
            .iter()
            .any(|name| self.named(name).is_some())
    }

    /// Whether a sink has a name instead of a location.
    pub(crate) fn has_default_location(&self) -> bool {
        self.named("name").is_some() && !self.has_location()
    }

    /// The arguments without a name, in order.
    pub fn positional(&self) -> impl Iterator<Item = &Spanned<ArgValue>> {
        self.items
            .iter()
            .filter(|arg| arg.name.is_none())
            .map(|arg| &arg.value)
    }

    /// From the start of the first argument to the end of the last.
    #[must_use]
    pub fn range(&self) -> Option<TextRange> {
        let first = self.items.first()?;
        let last = self.items.last()?;
        let start = first
            .name
            .as_ref()
            .map_or(first.value.range, |name| name.range);
        Some(start.cover(last.value.range))
    }
}
