//! What the compiler knows about the rows of a view in a stream.
//!
//! A micro-batch contains all rows of some windows. An operator that only combines rows of the same
//! window therefore gives the same result as one batch over the whole stream. Column roles track
//! this.

use crate::ir::WindowKind;
use std::collections::BTreeMap;

/// The role of a column in windowing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamColumnRole {
    /// The event time.
    Time,
    Start,
    End,
    /// The column of `by=` with this index.
    By(usize),
}

/// The rows of a view in each batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamFlow {
    /// A bounded relation, which each batch sees in full.
    Table,
    /// Each row is in one batch. The roles are those of the columns with these names.
    Stream(BTreeMap<String, StreamColumnRole>),
    /// A secondary stream, joined to the windowed one. Each batch has the rows that the interval
    /// join needs.
    Partner,
}

/// Why a step would give different rows in several batches than in one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnboundedReason {
    /// The reason, as a full clause.
    pub why: String,
    pub help: String,
}

impl WindowKind {
    /// Whether rows with the same values in columns with these roles are always in the same batch.
    #[must_use]
    pub fn is_bounded_by(&self, roles: &[StreamColumnRole]) -> bool {
        let has_edge =
            roles.contains(&StreamColumnRole::Start) || roles.contains(&StreamColumnRole::End);
        match self {
            Self::Fixed { length, every, .. } => {
                has_edge || length == every && roles.contains(&StreamColumnRole::Time)
            }
            Self::Session { by, .. } => {
                (has_edge || roles.contains(&StreamColumnRole::Time))
                    && (0..by.len()).all(|at| roles.contains(&StreamColumnRole::By(at)))
            }
        }
    }

    /// The columns that tell its windows apart, for messages.
    #[must_use]
    pub fn columns(&self) -> String {
        let by = if let Self::Session { by, .. } = self {
            by.as_slice()
        } else {
            &[]
        };
        by.iter().fold("window_start".to_owned(), |all, name| {
            format!("{all}, {name}")
        })
    }
}
