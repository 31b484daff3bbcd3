//! The columns, key, labels and masks of stored rows.

use super::{Fingerprint, StateConflict};
use runi_model::contract::{Mask, PrivacyLabel};
use runi_model::interval::Interval;
use runi_model::ir::RecordFormat;
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The shape and the sensitivity of a dataset's rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetLayout {
    pub columns: Vec<StoredColumn>,
    /// The columns by which an upsert or a history identifies a row. Empty for other write modes.
    pub key: Vec<String>,
    pub partition: Vec<String>,
    /// How the rows are encoded. A reader with another format cannot tell the columns apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<RecordFormat>,
}

/// One column of a [`DatasetLayout`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredColumn {
    pub name: String,
    /// The earlier names that the contract declares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_names: Vec<String>,
    #[serde(rename = "type")]
    pub ty: DataType,
    /// The labels of the stored values, after masking: the union over all rows. A masked value has
    /// none, so a column with both labels and a mask still has rows from before the mask.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub labels: BTreeSet<PrivacyLabel>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask: Option<Mask>,
    /// Identifies the key of a keyed mask, including the category from which it is derived. `None`
    /// if there is no key, or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask_key: Option<Fingerprint>,
}

/// The outputs of intervals that a full refresh has not replaced yet, if they are more sensitive
/// than the new ones. Each has its own file or table, so no single commit can delete them all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelPendingIntervals {
    pub intervals: BTreeSet<Interval>,
    /// Their layout. It means nothing if there are no intervals.
    pub layout: DatasetLayout,
}

impl LabelPendingIntervals {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }
}

impl DatasetLayout {
    /// The column with this name.
    #[must_use]
    pub fn column(&self, name: &str) -> Option<&StoredColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The stored column that continues as `planned`, possibly under a new name.
    #[must_use]
    pub fn predecessor(&self, planned: &StoredColumn) -> Option<&StoredColumn> {
        let mut names = std::iter::once(&planned.name).chain(&planned.former_names);
        names.find_map(|name| self.column(name))
    }

    /// Gives these labels to a column that was stored without a mask, at a time when nobody knew
    /// that its values are sensitive.
    pub fn label_unmasked(&mut self, name: &str, labels: &BTreeSet<PrivacyLabel>) {
        for column in &mut self.columns {
            if column.name == name && column.mask.is_none() && column.labels.is_empty() {
                column.labels.clone_from(labels);
            }
        }
    }

    pub(super) fn without_masks(&self) -> Self {
        let mut layout = self.clone();
        for column in &mut layout.columns {
            (column.mask, column.mask_key) = (None, None);
        }
        layout
    }

    /// The names of the columns whose values have labels.
    pub fn labeled_columns(&self) -> impl Iterator<Item = &String> {
        let columns = self.columns.iter();
        columns
            .filter(|column| !column.labels.is_empty())
            .map(|column| &column.name)
    }

    /// The names of the `planned` columns that the stored rows lack.
    #[must_use]
    pub fn added_columns<'a>(&self, planned: &'a Self) -> Vec<&'a str> {
        planned
            .columns
            .iter()
            .filter(|column| self.predecessor(column).is_none())
            .map(|column| column.name.as_str())
            .collect()
    }

    /// Checks that rows with the `planned` layout can join the stored ones. Types are left to the
    /// connector, which knows what its storage can widen.
    ///
    /// # Errors
    /// If the key is narrower, or a mask or its key differs.
    pub fn check_compatible(&self, planned: &Self) -> Result<(), StateConflict> {
        StateConflict::reject_all(self.conflicts(planned))
    }

    /// The reasons why [`DatasetLayout::check_compatible`] fails.
    #[must_use]
    pub fn conflicts(&self, planned: &Self) -> Vec<StateConflict> {
        let mut conflicts = Vec::from_iter(self.check_key(planned).err());

        for column in &planned.columns {
            let Some(stored) = self.predecessor(column) else {
                continue;
            };

            let name = column.name.clone();
            let keys = stored.mask_key.zip(column.mask_key);
            if stored.mask.is_none() && column.mask.is_some() {
                conflicts.push(StateConflict::MaskAdded { column: name });
            } else if stored.mask != column.mask {
                conflicts.push(StateConflict::MaskChanged { column: name });
            } else if keys.is_some_and(|(stored, planned)| stored != planned) {
                conflicts.push(StateConflict::MaskKeyChanged { column: name });
            }
        }

        conflicts
    }

    /// Rows that are unique by a key are also unique by any wider one.
    pub(super) fn check_key(&self, planned: &Self) -> Result<(), StateConflict> {
        let planned_key: Vec<&String> = planned
            .key
            .iter()
            .map(|name| {
                let stored = planned
                    .column(name)
                    .and_then(|column| self.predecessor(column));
                stored.map_or(name, |column| &column.name)
            })
            .collect();

        if planned_key.is_empty() || self.key.iter().all(|name| planned_key.contains(&name)) {
            return Ok(());
        }
        Err(StateConflict::KeyChanged {
            stored: self.key.clone(),
            planned: planned.key.clone(),
        })
    }

    /// The names of the columns that `planned` masks, and in which stored values have labels.
    pub(super) fn unmasked_columns(&self, planned: &Self) -> Vec<String> {
        let has_labels = |column: &StoredColumn| {
            self.predecessor(column)
                .is_some_and(|stored| !stored.labels.is_empty())
        };
        planned
            .columns
            .iter()
            .filter(|column| column.mask.is_some() && has_labels(column))
            .map(|column| column.name.clone())
            .collect()
    }

    /// The labels that [`DatasetLayout::adopted`] removes, each after the name of its column.
    pub(super) fn removed_labels(&self, planned: &Self) -> Vec<(String, String)> {
        let (merged, adopted) = (self.merged(planned), self.adopted(planned));
        let names = |column: &StoredColumn| -> BTreeSet<String> {
            column.labels.iter().map(ToString::to_string).collect()
        };

        let mut removed = Vec::new();
        for (before, after) in merged.columns.iter().zip(&adopted.columns) {
            for label in names(before).difference(&names(after)) {
                removed.push((before.name.clone(), label.clone()));
            }
        }
        removed
    }

    /// Whether a column has a label that it lacks in `planned`.
    #[must_use]
    pub fn has_more_labels(&self, planned: &Self) -> bool {
        self.columns.iter().any(|stored| {
            let next = planned.column(&stored.name);
            !stored.labels.is_empty()
                && next.is_none_or(|next| !stored.labels.is_subset(&next.labels))
        })
    }

    /// Like [`DatasetLayout::merged`], but the user has declared that the stored rows have the
    /// `planned` labels. A masked column keeps its labels, because nothing has masked these rows.
    #[must_use]
    pub fn adopted(&self, planned: &Self) -> Self {
        let mut adopted = self.merged(planned);
        for declared in planned.columns.iter().filter(|it| it.mask.is_none()) {
            for column in &mut adopted.columns {
                let is_former = declared.former_names.contains(&column.name)
                    && planned.column(&column.name).is_none();
                if column.name == declared.name || is_former {
                    column.labels.clone_from(&declared.labels);
                }
            }
        }
        adopted
    }

    /// The layout after rows with the `planned` layout have joined the stored ones.
    #[must_use]
    pub fn merged(&self, planned: &Self) -> Self {
        // A writer that does not know the layout does not change it.
        if planned.columns.is_empty() {
            return self.clone();
        }

        let mut merged = planned.clone();
        for column in &mut merged.columns {
            if let Some(stored) = self.predecessor(column) {
                column.labels.extend(stored.labels.iter().cloned());
                if column.mask == stored.mask {
                    column.mask_key = column.mask_key.or(stored.mask_key);
                }
            }
        }

        // Earlier rows keep the values of columns that the scenario no longer writes.
        let dropped = self
            .columns
            .iter()
            .filter(|column| planned.column(&column.name).is_none());
        merged.columns.extend(dropped.cloned());

        if planned.key.is_empty() {
            merged.key.clone_from(&self.key);
        }
        merged
    }
}
