//! The common part of the Go and Rust imports: named types, their members, tags and attributes.
//!
//! The reader of each language converts a file to [`TypeDecl`]s, and [`resolve`] converts these to
//! contracts.

mod annotations;
mod bounds;
mod columns;
mod keywords;
mod members;
mod resolve;
mod select;
mod serialized;

#[cfg(feature = "import-go")]
pub(super) use annotations::AnnotationBound;
pub(super) use annotations::{AnnotationKind, CodeAnnotation};
pub(super) use keywords::{KeywordValue, contract_keyword, field_keyword};
pub(super) use resolve::resolve;
pub(super) use serialized::replace_serialized_type;

use crate::ConversionLoss;
use runi_model::diagnostic::{Diagnostic, TextRange, TextSize};
use runi_model::types::{DataType, TimeUnit};

/// The declarations of a source file.
#[derive(Debug, Default)]
pub(super) struct SourceDeclarations {
    /// In the order of the file.
    pub(super) decls: Vec<TypeDecl>,
    /// The members of anonymous structs.
    pub(super) inline: Vec<Vec<StructMember>>,
    pub(super) losses: Vec<ConversionLoss>,
    pub(super) problems: Vec<Diagnostic>,
}

#[derive(Debug)]
pub(super) struct TypeDecl {
    pub(super) name: String,
    /// The name of its contract, if the source sets one.
    pub(super) contract: Option<String>,
    /// The range of the name.
    pub(super) range: TextRange,
    pub(super) doc: String,
    /// Tags for the contract.
    pub(super) annotations: Vec<CodeAnnotation>,
    pub(super) kind: DeclKind,
    /// Whether it belongs to another file of the package. Such a type can be used, but does not
    /// become a contract.
    pub(super) is_from_other_file: bool,
}

impl TypeDecl {
    /// Whether the declaration uses a named type.
    pub(super) fn uses(&self, name: &str) -> bool {
        match &self.kind {
            DeclKind::Struct(members) => members.iter().any(|member| member.source_type.uses(name)),
            DeclKind::Alias(source_type) => source_type.uses(name),
            DeclKind::Enum(_) | DeclKind::Other(_) => false,
        }
    }
}

#[derive(Debug)]
pub(super) enum DeclKind {
    Struct(Vec<StructMember>),
    /// An enum with these values.
    Enum(Vec<String>),
    Alias(SourceType),
    /// A type that cannot be a column, with a description for messages: "an interface".
    Other(&'static str),
}

#[derive(Debug)]
pub(super) struct StructMember {
    pub(super) column: String,
    /// Whether a tag sets the name of the column.
    pub(super) renamed: bool,
    /// The field's name in the source.
    pub(super) name: String,
    pub(super) range: TextRange,
    pub(super) source_type: SourceType,
    /// Whether a tag makes it optional, whatever its type is.
    pub(super) optional: bool,
    /// Whether it is replaced by its own fields.
    pub(super) flatten: bool,
    pub(super) annotations: Vec<CodeAnnotation>,
    pub(super) doc: String,
}

/// A type as the source writes it.
#[derive(Debug, Clone)]
#[cfg_attr(
    not(feature = "import-go"),
    expect(dead_code, reason = "only Go uses some variants")
)]
pub(super) enum SourceType {
    /// A type that contracts have too.
    Known(DataType),
    /// A string with a `@format`, such as `uuid`.
    WithFormat(&'static str),
    /// An integer with a `@unit`, such as `ns`.
    WithUnit(&'static str),
    Optional(Box<SourceType>),
    List(Box<SourceType>),
    Map(Box<SourceType>, Box<SourceType>),
    /// An anonymous struct: the index of its members in [`SourceDeclarations::inline`].
    Anonymous(usize),
    /// A named type of this package.
    Named(String),
    /// A type that contracts do not have: its replacement, and the message for the loss.
    Lossy(Box<SourceType>, String),
    /// A type that cannot be a column, and the reason for messages.
    Unsupported(String),
}

impl SourceType {
    /// `time.Time` in Go and `DateTime<Utc>` in Rust.
    pub(super) fn instant() -> Self {
        Self::Known(DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: Some("UTC".to_owned()),
        })
    }

    pub(super) fn local_timestamp() -> Self {
        Self::Known(DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: None,
        })
    }

    pub(super) fn optional(inner: Self) -> Self {
        Self::Optional(Box::new(inner))
    }

    pub(super) fn lossy(replacement: DataType, loss: impl Into<String>) -> Self {
        Self::Lossy(Box::new(Self::Known(replacement)), loss.into())
    }

    pub(super) fn unsupported(reason: impl Into<String>) -> Self {
        Self::Unsupported(reason.into())
    }

    /// Whether the type contains a named type.
    pub(super) fn uses(&self, wanted: &str) -> bool {
        match self {
            Self::Named(name) => name == wanted,
            Self::Optional(inner) | Self::List(inner) | Self::Lossy(inner, _) => inner.uses(wanted),
            Self::Map(key, value) => key.uses(wanted) || value.uses(wanted),
            Self::Known(_)
            | Self::WithFormat(_)
            | Self::WithUnit(_)
            | Self::Anonymous(_)
            | Self::Unsupported(_) => false,
        }
    }
}

/// The offsets of all line ends, to find the line of an offset.
pub(super) struct LineEnds(Vec<u32>);

impl LineEnds {
    pub(super) fn new(text: &str) -> Self {
        Self(
            text.bytes()
                .enumerate()
                .filter(|(_, byte)| *byte == b'\n')
                .map(|(at, _)| u32::try_from(at).unwrap_or(u32::MAX))
                .collect(),
        )
    }

    /// The 1-based line number of an offset.
    pub(super) fn line_of(&self, at: TextSize) -> u32 {
        let before = self.0.partition_point(|end| *end < u32::from(at));
        u32::try_from(before).unwrap_or(u32::MAX).saturating_add(1)
    }
}

pub(super) fn range(start: usize, end: usize) -> TextRange {
    let size = |at: usize| TextSize::new(u32::try_from(at).unwrap_or(u32::MAX));
    TextRange::new(size(start), size(end.max(start)))
}
