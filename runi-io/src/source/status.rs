//! What an incremental run has to know about a table before it reads it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The result of [`Source::status`](super::Source::status). The default claims nothing.
#[derive(Debug, Clone, Default)]
pub struct SourceStatus {
    pub identity: Option<SourceIdentity>,
    /// Changes when the rows may have been replaced, but also during harmless maintenance. So it
    /// only counts together with evidence from the rows.
    pub generation: Option<String>,
    /// Columns that are never null, and that the table keeps unique. Empty if there are none.
    pub primary_key: Vec<String>,
    /// `None` if the source cannot tell which rows may still be committed.
    pub horizon: Option<CommitHorizon>,
}

/// Identifies a table, whatever the name or the address of its server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceIdentity {
    /// The same for a server and its physical replicas. `None` if it is unknown.
    pub server: Option<String>,
    pub table: String,
}

impl SourceIdentity {
    /// Whether both may be the same table. A server ID can become unreadable with a privilege.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        let servers = self.server.as_ref().zip(other.server.as_ref());
        self.table == other.table && servers.is_none_or(|(own, other)| own == other)
    }
}

/// The column of `since=COLUMN`.
#[derive(Debug, Clone, Copy)]
pub struct CursorColumn<'a> {
    /// The name in the contract.
    pub name: &'a str,
    /// Whether it is an integer rather than a date or a timestamp.
    pub is_integer: bool,
}

/// A lower bound for the cursor of each row that a read from now on does not see. It need not hold
/// for rows outside of the [scope](super::SourceSpec::scope).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitHorizon {
    /// An integer, or nanoseconds since 1970 on the source's clock.
    pub value: i128,
    /// The IDs of the transactions that may still commit rows below `value`.
    pub open_transactions: BTreeSet<String>,
}
