//! The columns, key, labels and masks of stored rows.

use super::{Fingerprint, StateConflict};
use chrono::{DateTime, Utc};
use runi_model::contract::{Mask, MaskedLabels, PrivacyLabel, UpstreamMasks};
use runi_model::interval::Interval;
use runi_model::ir::RecordFormat;
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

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
    /// The metadata columns of each file. Empty for a table, which adds and omits them as needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub file_metadata: Vec<String>,
    /// Identifies the key of the hashed and tokenized columns, whatever their categories are. `None`
    /// if there are no such columns, or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_key: Option<Fingerprint>,
    /// When the last load started that removed a [`HashScheme`] from a column, or dropped such a
    /// column. The older files of a versioned table keep those hashes until a vacuum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehashed_at: Option<DateTime<Utc>>,
    /// For each column, the [origins](StoredColumn::origins) whose rows were replaced, and when that
    /// load started. The older files of a versioned table keep those values until a vacuum.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced_origins: BTreeMap<String, BTreeMap<String, DateTime<Utc>>>,
}

/// Which mask keys of a run were generated in its `.runi`, rather than provided by a user or a
/// cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GeneratedKeys {
    pub hashes: bool,
    pub encryption: bool,
}

/// The [origin](StoredColumn::origins) of rows that lack a column, or do not get its value from any field.
pub const NO_ORIGIN: &str = "none";

/// The [origin](StoredColumn::origins) of rows whose state was lost.
pub const UNKNOWN_ORIGIN: &str = "unknown";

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
    /// The masks of other sinks through which all of its values have come.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream_masks: Option<UpstreamMasks>,
    /// The hash schemes that its values may have, if upstream masks or kept rows add to that of
    /// `mask`. Use [`StoredColumn::hash_schemes`] to get all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub schemes: BTreeSet<HashScheme>,
    /// The fields of external sources from which its values are copied or computed, through all
    /// upstream datasets, and the fields that it references, each as `Contract.field`. The prefix
    /// `computed:` or `aggregated:` marks a field whose values are not simply copied, and `sensitive:`
    /// before it one that was read with `@pii` or `@access`. It is the union over all rows, so it includes the
    /// lineage of earlier code, and may include [`NO_ORIGIN`] and [`UNKNOWN_ORIGIN`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub origins: BTreeSet<String>,
}

/// Identifies a sequence of `hash` and `tokenise` masks together with their
/// [keys](StoredColumn::mask_key). Two masked values are only comparable if they have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HashScheme(Fingerprint);

impl HashScheme {
    /// The scheme after applying `mask` to values of the `input` scheme, or to unmasked ones.
    #[must_use]
    pub fn new(input: Option<Self>, mask: &Mask, key: Fingerprint) -> Self {
        let input = input.map(|scheme| scheme.0.to_string()).unwrap_or_default();
        Self(Fingerprint::of([
            input.as_str(),
            mask.name(),
            &key.to_string(),
        ]))
    }
}

impl StoredColumn {
    /// Records that some rows lack this column, unless its origins are unknown.
    fn mark_missing(&mut self) {
        if !self.origins.is_empty() {
            self.origins.insert(NO_ORIGIN.to_owned());
        }
    }

    /// All hash schemes that its values may have.
    #[must_use]
    pub fn hash_schemes(&self) -> BTreeSet<HashScheme> {
        if self.schemes.is_empty() {
            return BTreeSet::from_iter(self.masked_scheme(None));
        }
        self.schemes.clone()
    }

    /// Records the schemes that its values have before its own mask.
    pub fn set_input_schemes(&mut self, inputs: &BTreeSet<HashScheme>) {
        if self.mask.as_ref().is_some_and(Mask::erases_value) {
            self.schemes.clear();
            return;
        }

        let masked = |input: &HashScheme| self.masked_scheme(Some(*input)).unwrap_or(*input);
        self.schemes = inputs.iter().map(masked).collect();
    }

    /// Records that it keeps the values of `stored`.
    pub fn keep_schemes_of(&mut self, stored: &Self) {
        let (own, kept) = (self.hash_schemes(), stored.hash_schemes());
        if !kept.is_subset(&own) {
            self.schemes = &own | &kept;
        }
    }

    /// `None` unless it has a keyed mask whose key is known.
    fn masked_scheme(&self, input: Option<HashScheme>) -> Option<HashScheme> {
        let mask = self.mask.as_ref().filter(|mask| mask.is_keyed())?;
        Some(HashScheme::new(input, mask, self.mask_key?))
    }

    /// Whether some values may have bypassed one of the `current` upstream masks.
    fn predates(&self, current: Option<UpstreamMasks>) -> bool {
        let stored = self.upstream_masks.unwrap_or_default();
        self.mask.is_none()
            && !stored.covers_all
            && current.is_some_and(|current| stored.count < current.count)
    }
}

/// The outputs of intervals that a full refresh has not replaced yet, if they are more sensitive
/// than the new ones, or have another [`HashScheme`] or lineage. Each has its own file or table, so
/// no single commit can delete them all.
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

    /// [`DatasetLayout::predecessor`] with an index, for looking up every column of a wide table.
    pub(super) fn predecessors<'a>(&'a self) -> impl Fn(&StoredColumn) -> Option<&'a StoredColumn> {
        let columns = self.columns.iter();
        let by_name: HashMap<&str, &StoredColumn> = columns
            .map(|column| (column.name.as_str(), column))
            .collect();

        move |planned| {
            let mut names = std::iter::once(&planned.name).chain(&planned.former_names);
            names.find_map(|name| by_name.get(name.as_str()).copied())
        }
    }

    /// Labels the columns that were stored without one of these masks, at a time when nobody knew
    /// that their values are sensitive. A column may be stored under a former name.
    pub fn label_unmasked(&mut self, masks: &BTreeMap<String, MaskedLabels>) {
        for (name, masked) in masks {
            for column in &mut self.columns {
                let is_same = column.name == *name || masked.former_names.contains(&column.name);
                let is_unmasked = match masked.upstream {
                    Some(_) => column.predates(masked.upstream),
                    None => column.mask.is_none(),
                };
                if is_same && is_unmasked && column.labels.is_empty() {
                    column.labels.clone_from(&masked.labels);
                }
            }
        }
    }

    /// Records that some values may have gained the masks of these
    /// [`columns`](super::DatasetSpec::masked_columns). The others keep their labels.
    pub fn mark_partly_masked(&mut self, columns: &[StoredColumn]) {
        for masked in columns {
            for column in &mut self.columns {
                if column.name == masked.name && column.mask.is_none() {
                    if column.labels.is_empty() {
                        column.labels.clone_from(&masked.labels);
                    }
                    column.mask.clone_from(&masked.mask);
                    column.mask_key = masked.mask_key;
                }
            }
        }
    }

    /// The layout of rows that are not known to be masked.
    #[must_use]
    pub fn without_masks(&self) -> Self {
        let mut layout = self.clone();
        for column in &mut layout.columns {
            (column.mask, column.mask_key) = (None, None);
        }
        layout
    }

    /// The layout of rows that any earlier code may have written.
    pub(super) fn with_unknown_origins(mut self) -> Self {
        for column in &mut self.columns {
            column.origins = BTreeSet::from([UNKNOWN_ORIGIN.to_owned()]);
        }
        self
    }

    /// The layout of rows whose hashes may have any mask key.
    pub(super) fn with_unknown_schemes(mut self) -> Self {
        for column in &mut self.columns {
            if !column.hash_schemes().is_empty() {
                column.schemes = BTreeSet::from([HashScheme(Fingerprint::of(["unknown"]))]);
            }
        }
        self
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
        let predecessor = self.predecessors();
        planned
            .columns
            .iter()
            .filter(|column| predecessor(column).is_none())
            .map(|column| column.name.as_str())
            .collect()
    }

    /// The names of the columns without labels or masks that `planned` no longer writes.
    #[must_use]
    pub fn dropped_plain_columns(&self, planned: &Self) -> Vec<&str> {
        let written: BTreeSet<&String> = planned
            .columns
            .iter()
            .flat_map(|column| std::iter::once(&column.name).chain(&column.former_names))
            .collect();

        self.columns
            .iter()
            .filter(|column| column.labels.is_empty() && column.mask.is_none())
            .filter(|column| !written.contains(&column.name))
            .map(|column| column.name.as_str())
            .collect()
    }

    /// Checks that rows with the `planned` layout can join the stored ones. It does not compare
    /// types, because only the connector knows what its storage can widen.
    ///
    /// # Errors
    /// If the key is narrower, or a mask, its key or the metadata columns of files differ.
    pub fn check_compatible(&self, planned: &Self) -> Result<(), StateConflict> {
        StateConflict::reject_all(self.conflicts(planned))
    }

    /// The reasons why [`DatasetLayout::check_compatible`] fails.
    #[must_use]
    pub fn conflicts(&self, planned: &Self) -> Vec<StateConflict> {
        let mut conflicts = Vec::from_iter(self.check_key(planned).err());

        let predecessor = self.predecessors();
        for column in &planned.columns {
            let Some(stored) = predecessor(column) else {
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

        let are_known = !self.columns.is_empty() && !planned.columns.is_empty();
        if are_known && self.file_metadata != planned.file_metadata {
            conflicts.push(StateConflict::MetadataColumnsChanged);
        }
        conflicts
    }

    /// The conflict of an overwrite that would replace another mask key with a `generated` one.
    /// Providing a new key is a deliberate rotation, but each `.runi` generates its own unasked.
    #[must_use]
    pub fn generated_key_conflict(
        &self,
        planned: &Self,
        generated: GeneratedKeys,
    ) -> Option<StateConflict> {
        let differ = |stored: Option<Fingerprint>, planned: Option<Fingerprint>| {
            stored.zip(planned).is_some_and(|(old, new)| old != new)
        };
        let encryption_key = planned
            .columns
            .iter()
            .find(|column| column.mask == Some(Mask::Encrypt))
            .and_then(|column| column.mask_key);

        let column = self.columns.iter().find(|column| match column.mask {
            Some(Mask::Hash | Mask::Tokenise) => {
                generated.hashes && differ(self.hash_key, planned.hash_key)
            }
            Some(Mask::Encrypt) => generated.encryption && differ(column.mask_key, encryption_key),
            _ => false,
        })?;
        Some(StateConflict::MaskKeyChanged {
            column: column.name.clone(),
        })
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

    /// The first column of `key` whose stored values may not equal the same values in the `planned`
    /// type. A database keeps the type of its column, and a mask keeps none. A Delta table rejects
    /// other types by itself, and can be widened.
    pub(super) fn retyped_key(&self, planned: &Self, key: &[String]) -> Option<StateConflict> {
        let is_database = matches!(
            planned.format,
            Some(RecordFormat::Database | RecordFormat::Postgres)
        );

        key.iter().find_map(|name| {
            let column = planned.column(name)?;
            let stored = self.predecessor(column)?;
            let is_checked = is_database || column.mask.is_some();

            (is_checked && !has_same_representation(&stored.ty, &column.ty)).then(|| {
                StateConflict::KeyRetyped {
                    column: name.clone(),
                    stored: stored.ty.to_string(),
                    planned: column.ty.to_string(),
                }
            })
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

    /// Whether a column has a [`HashScheme`] that it lacks in `planned`, which may also have dropped
    /// the column.
    pub(super) fn has_other_schemes(&self, planned: &Self) -> bool {
        self.columns.iter().any(|stored| {
            let schemes = stored.hash_schemes();
            let keeps_schemes = |column: &StoredColumn| {
                (column.name == stored.name || column.former_names.contains(&stored.name))
                    && schemes.is_subset(&column.hash_schemes())
            };
            !schemes.is_empty() && !planned.columns.iter().any(keeps_schemes)
        })
    }

    /// The [origins](StoredColumn::origins) that `planned` lacks, each after the name of its column.
    pub(super) fn removed_origins<'a>(&'a self, planned: &Self) -> Vec<(&'a String, &'a String)> {
        let columns = planned.columns.iter();
        let kept: HashMap<&String, &BTreeSet<String>> =
            columns.map(|it| (&it.name, &it.origins)).collect();

        let mut removed = Vec::new();
        for StoredColumn { name, origins, .. } in &self.columns {
            let is_kept = |origin: &String| kept.get(name).is_some_and(|it| it.contains(origin));
            let origins = origins.iter().filter(|origin| !is_kept(origin));
            removed.extend(origins.map(|origin| (name, origin)));
        }
        removed
    }

    /// Records what earlier versions may still contain, after a load that started at `time` has
    /// replaced the `stored` layout with this one.
    pub(super) fn record_replacement(&mut self, stored: &Self, time: DateTime<Utc>) {
        let rehashed_at = stored.has_other_schemes(self).then_some(time);
        self.rehashed_at = stored.rehashed_at.max(rehashed_at);

        self.replaced_origins.clone_from(&stored.replaced_origins);
        for (column, origin) in stored.removed_origins(self) {
            let origins = self.replaced_origins.entry(column.clone()).or_default();
            origins.insert(origin.clone(), time);
        }

        // An empty layout is unknown.
        let is_added = |column: &&StoredColumn| {
            !stored.columns.is_empty()
                && !column.origins.is_empty()
                && stored.predecessor(column).is_none()
        };
        for column in self.columns.iter().filter(is_added) {
            let origins = self
                .replaced_origins
                .entry(column.name.clone())
                .or_default();
            origins.insert(NO_ORIGIN.to_owned(), time);
        }
    }

    /// Like [`DatasetLayout::merged`], but the user has declared that the stored rows have the
    /// `planned` labels. A column that has gained a mask, here or upstream, keeps its labels, because
    /// nothing has masked these rows.
    #[must_use]
    pub fn adopted(&self, planned: &Self) -> Self {
        let mut adopted = self.merged(planned);
        for declared in planned.columns.iter().filter(|it| it.mask.is_none()) {
            for column in &mut adopted.columns {
                let is_former = declared.former_names.contains(&column.name)
                    && planned.column(&column.name).is_none();
                let is_same = column.name == declared.name || is_former;
                if is_same && !column.predates(declared.upstream_masks) {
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
        let predecessor = self.predecessors();
        for column in &mut merged.columns {
            if let Some(stored) = predecessor(column) {
                column.labels.extend(stored.labels.iter().cloned());
                if stored.predates(column.upstream_masks) {
                    column.upstream_masks = stored.upstream_masks;
                } else if let (Some(masks), Some(earlier)) =
                    (&mut column.upstream_masks, stored.upstream_masks)
                {
                    masks.covers_all &= earlier.covers_all;
                }
                if column.mask == stored.mask {
                    column.mask_key = column.mask_key.or(stored.mask_key);
                }
                column.keep_schemes_of(stored);
                column.origins.extend(stored.origins.iter().cloned());
            } else if !self.columns.is_empty() {
                column.mark_missing();
            }
        }

        // Earlier rows keep the values of columns that the scenario no longer writes.
        let written: BTreeSet<&String> = planned.columns.iter().map(|it| &it.name).collect();
        let dropped = self
            .columns
            .iter()
            .filter(|column| !written.contains(&column.name));
        for mut column in dropped.cloned() {
            let mut successors = planned.columns.iter();
            if !successors.any(|it| it.former_names.contains(&column.name)) {
                column.mark_missing();
            }
            merged.columns.push(column);
        }

        if planned.key.is_empty() {
            merged.key.clone_from(&self.key);
        }
        merged
    }
}

/// Whether a value of both types is written the same way, even as text.
fn has_same_representation(stored: &DataType, planned: &DataType) -> bool {
    match (stored, planned) {
        (DataType::String | DataType::Enum(_), DataType::String | DataType::Enum(_)) => true,
        (DataType::Decimal { scale: old, .. }, DataType::Decimal { scale: new, .. }) => old == new,
        (DataType::Timestamp { zone: old, .. }, DataType::Timestamp { zone: new, .. }) => {
            old.is_some() == new.is_some()
        }
        _ => stored == planned || stored.is_integer() && planned.is_integer(),
    }
}
