//! Matches a reader's fields with the columns of the data.

use super::RecordFormat;
use crate::contract::{Contract, Field};

/// How the columns of a source are matched with those of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceColumnMatch {
    ByName,
    /// The format has no names, and both sides split a line into the same cells.
    ByPosition,
    /// They cannot be matched: each column may contain any value.
    Unknown,
}

impl SourceColumnMatch {
    /// For data in the format `written`, and a source that expects the format `read`.
    #[must_use]
    pub fn of(written: RecordFormat, read: RecordFormat) -> Self {
        match (written, read) {
            (RecordFormat::Csv { header: false, .. }, _) if written == read => Self::ByPosition,
            (RecordFormat::Shaped(layout), _) if written == read && !layout.has_names => {
                Self::ByPosition
            }
            // The files of a Delta table are Parquet files with the same columns.
            (RecordFormat::Delta, RecordFormat::Parquet)
            | (RecordFormat::Parquet, RecordFormat::Delta) => Self::ByName,
            _ if written == read => Self::ByName,
            _ => Self::Unknown,
        }
    }

    /// The fields of the reader's contract that may contain the values of the column with this `name`
    /// and `position`.
    #[must_use]
    pub fn fields<'c>(
        self,
        name: &str,
        position: Option<usize>,
        contract: &'c Contract,
    ) -> Vec<&'c Field> {
        match (self, position) {
            (Self::ByName, _) => {
                let new_names = contract
                    .renamed
                    .iter()
                    .filter(|renamed| renamed.from == name)
                    .map(|renamed| renamed.to.as_str());
                std::iter::once(name)
                    .chain(new_names)
                    .filter_map(|name| contract.field(name))
                    .collect()
            }
            (Self::ByPosition, Some(position)) => {
                contract.fields.get(position).into_iter().collect()
            }
            (Self::ByPosition, None) | (Self::Unknown, _) => contract.fields.iter().collect(),
        }
    }
}
