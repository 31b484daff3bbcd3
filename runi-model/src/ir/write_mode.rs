//! Write modes: what a sink does with the existing rows of its target.

use serde::{Deserialize, Serialize};

/// How a sink combines new rows with the existing rows of its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SerializedWriteMode", into = "SerializedWriteMode")]
pub enum WriteMode {
    /// Keeps the existing rows.
    Append,
    /// Upserts: replaces existing rows that match a new row in the columns `by`. If `by` is empty,
    /// overwrites all rows.
    Replace {
        by: Vec<String>,
        /// SQL over the columns of the sink's input. A row for which it is true only removes rows.
        delete: Option<String>,
        /// The ordering column: a new row is discarded if the existing row has a greater value in
        /// it.
        order: Option<String>,
    },
    /// Keeps all versions of each row (SCD type 2), keyed by the columns `by`. Each version is
    /// valid from [`VALID_FROM`] until [`VALID_TO`].
    ///
    /// A new row whose [`VALID_TO`] equals its [`VALID_FROM`] is a marker, of which only the key and
    /// the time count. It confirms that the key is as the table has it at that time, whatever
    /// earlier changes the load adds. If it is a delete, it ends the version instead. Any other new
    /// row with the same key and time overrides it.
    History {
        by: Vec<String>,
        /// SQL over the sink's input. A row for which it is true only closes the version that is
        /// valid at its time.
        delete: Option<String>,
    },
}

/// The column with the time from which a version of a row is valid.
pub const VALID_FROM: &str = "valid_from";
/// The column with the time at which the next version begins. Null for a version that is still
/// valid.
pub const VALID_TO: &str = "valid_to";

/// The `delete` condition of a sink whose only deletes are the tombstones that the engine adds.
const NO_ROWS: &str = "false";

impl WriteMode {
    /// Replaces all rows.
    pub const OVERWRITE: Self = Self::Replace {
        by: Vec::new(),
        delete: None,
        order: None,
    };

    /// Whether the mode preserves existing rows, so that several sinks can share a target.
    #[must_use]
    pub fn is_incremental(&self) -> bool {
        match self {
            Self::Append | Self::History { .. } => true,
            Self::Replace { by, .. } => !by.is_empty(),
        }
    }

    /// Whether new rows replace or end the stored ones with their key.
    #[must_use]
    pub fn is_upsert(&self) -> bool {
        !self.key().is_empty()
    }

    /// The columns that identify the rows which a new row replaces or ends.
    #[must_use]
    pub fn key(&self) -> &[String] {
        match self {
            Self::Append => &[],
            Self::Replace { by, .. } | Self::History { by, .. } => by,
        }
    }

    /// Whether new rows replace stored ones without comparing an ordering column.
    #[must_use]
    pub fn is_unordered_replace(&self) -> bool {
        matches!(self, Self::Replace { order: None, .. })
    }

    /// The column that decides whether a new row replaces an existing one.
    #[must_use]
    pub fn order(&self) -> Option<&String> {
        match self {
            Self::Replace { order, .. } => order.as_ref(),
            Self::Append | Self::History { .. } => None,
        }
    }

    /// The same mode, but a new row replaces an existing one whatever their ordering values are.
    #[must_use]
    pub fn without_order(&self) -> Self {
        let mut mode = self.clone();
        if let Self::Replace { order, .. } = &mut mode {
            *order = None;
        }
        mode
    }

    /// Lets the engine add tombstones: rows that only delete or end those with their key.
    pub fn accept_tombstones(&mut self) {
        if let Self::Replace { by, delete, .. } | Self::History { by, delete } = self
            && !by.is_empty()
        {
            delete.get_or_insert_with(|| NO_ROWS.to_owned());
        }
    }

    /// The condition that the scenario has in `delete=`.
    #[must_use]
    pub fn requested_delete(&self) -> Option<&str> {
        self.delete().filter(|sql| *sql != NO_ROWS)
    }

    /// The columns that a delete needs: the key, followed by the column that orders its changes, if
    /// there is one.
    pub fn change_columns(&self) -> impl Iterator<Item = &str> {
        let key = self.key().iter().map(String::as_str);
        key.chain(self.change_order())
    }

    /// As [`WriteMode::change_columns`], but empty if the changes have no order.
    pub fn tombstone_columns(&self) -> impl Iterator<Item = &str> {
        let is_ordered = self.change_order().is_some();
        self.change_columns().filter(move |_| is_ordered)
    }

    fn change_order(&self) -> Option<&str> {
        match self {
            Self::History { .. } => Some(VALID_FROM),
            _ => self.order().map(String::as_str),
        }
    }

    /// The condition for rows that only remove or end others. A sink that only accepts tombstones
    /// has one that is never true.
    #[must_use]
    pub fn delete(&self) -> Option<&str> {
        match self {
            Self::Append => None,
            Self::Replace { delete, .. } | Self::History { delete, .. } => delete.as_deref(),
        }
    }
}

/// The serialized form. Earlier versions only had `append`.
#[derive(Serialize, Deserialize)]
struct SerializedWriteMode {
    append: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    history: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    by: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delete: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    order: Option<String>,
}

impl From<SerializedWriteMode> for WriteMode {
    fn from(
        SerializedWriteMode {
            append,
            history,
            by,
            delete,
            order,
        }: SerializedWriteMode,
    ) -> Self {
        match (append, history) {
            (true, _) => Self::Append,
            (false, true) => Self::History { by, delete },
            (false, false) => Self::Replace { by, delete, order },
        }
    }
}

impl From<WriteMode> for SerializedWriteMode {
    fn from(mode: WriteMode) -> Self {
        let append = mode == WriteMode::Append;
        let history = matches!(mode, WriteMode::History { .. });

        match mode {
            WriteMode::Append => Self {
                append,
                history,
                by: Vec::new(),
                delete: None,
                order: None,
            },
            WriteMode::Replace { by, delete, order } => Self {
                append,
                history,
                by,
                delete,
                order,
            },
            WriteMode::History { by, delete } => Self {
                append,
                history,
                by,
                delete,
                order: None,
            },
        }
    }
}
