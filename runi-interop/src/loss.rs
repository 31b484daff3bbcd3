//! The result of an import: contracts, losses and notes.

use runi_model::contract::Contract;
use serde::Serialize;
use std::fmt;

/// Something that the target of an import or export cannot express.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ConversionLoss {
    /// The location, in terms of the source: a path such as `schema[0].name`, `Struct.Field` or
    /// `table.column`. It is empty for the source as a whole.
    pub at: String,
    /// What is lost, why, and what replaces it: "a union of 3 types is read as `string`: contracts
    /// have no unions".
    pub message: String,
    /// The 1-based line number in the source, if known.
    pub line: Option<u32>,
}

impl ConversionLoss {
    /// A loss whose line is unknown.
    pub(crate) fn new(at: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            at: at.into(),
            message: message.into(),
            line: None,
        }
    }
}

/// The location, if there is one, and the message.
impl fmt::Display for ConversionLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.at.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.at, self.message)
        }
    }
}

/// The result of [`import`](crate::import::import).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImportedContracts {
    /// The contracts, in source order.
    pub contracts: Vec<Contract>,
    /// What the contracts cannot express.
    pub losses: Vec<ConversionLoss>,
    /// For samples, notes on the confidence of each inference.
    pub notes: Vec<ImportNote>,
    /// The strings that represent null in a sample, such as `NA`.
    pub nulls: Vec<String>,
    /// The other arguments that a source needs for a sample, such as `delimiter=";"`.
    pub arguments: Vec<String>,
}

/// A guess or a suggestion that the user should review.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ImportNote {
    /// The location, as `Contract` or `Contract.field`. The note can be written there as a comment.
    pub at: String,
    /// A phrase: "every row has a value; 4 distinct values".
    pub message: String,
}
