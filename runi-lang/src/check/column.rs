//! Columns at one point of a scenario, each with its labels and origins.

use super::labels::{PrivacyLabels, SensitiveField};
use super::origins::ColumnOrigins;
use super::sink_columns::has_floats;
use runi_model::contract::Mask;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::lookup::position;
use runi_model::schema::{Column, Schema};
use runi_model::sql::{ColumnRef, Dependence, Influence, LineageCertainty, MaskSet, TypedExpr};
use runi_model::types::DataType;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A column with its privacy labels and lineage. It is copy-on-write, because most steps change few
/// columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TracedColumn(Arc<ColumnTrace>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnTrace {
    pub(crate) column: Column,
    /// The sensitive fields that its cells are computed from.
    pub(crate) value: PrivacyLabels,
    /// The sensitive fields that decide which cells are null, if there may be any.
    presence: PrivacyLabels,
    /// The source columns that it is derived from.
    pub(crate) origins: ColumnOrigins,
    /// How exact `origins` is.
    pub(crate) certainty: LineageCertainty,
}

impl Deref for TracedColumn {
    type Target = ColumnTrace;

    fn deref(&self) -> &ColumnTrace {
        &self.0
    }
}

impl DerefMut for TracedColumn {
    fn deref_mut(&mut self) -> &mut ColumnTrace {
        Arc::make_mut(&mut self.0)
    }
}

impl TracedColumn {
    /// A column without labels and origins.
    pub(crate) fn new(column: Column) -> Self {
        Self::of_source(column, PrivacyLabels::default())
    }

    /// A column of a source with these labels.
    pub(crate) fn of_source(column: Column, value: PrivacyLabels) -> Self {
        let presence = PrivacyLabels::of_presence(&value);
        Self(Arc::new(ColumnTrace {
            column,
            value,
            presence,
            origins: ColumnOrigins::default(),
            certainty: LineageCertainty::Exact,
        }))
    }

    /// The sensitive fields that decide which cells are null.
    pub(crate) fn presence(&self) -> &PrivacyLabels {
        if self.column.nullable {
            &self.presence
        } else {
            PrivacyLabels::NONE
        }
    }

    /// Records that the value of each cell decides whether it is null.
    pub(crate) fn decide_presence(&mut self) {
        if !self.value.is_empty() {
            let own = &mut **self;
            own.presence.merge(&own.value);
        }
    }

    /// Adds to `labels` what a value that depends on this column reveals.
    pub(crate) fn add_revealed(&self, how: Dependence, labels: &mut PrivacyLabels) {
        labels.merge(if self.influence(how) == Influence::Count {
            self.presence()
        } else {
            &self.value
        });
        if how.blank {
            labels.merge_presences(&self.value, true);
        }
    }

    /// The influence of this column on a value. If empty strings become null, a computed string
    /// determines presence. So does a computed float that may be NaN.
    fn influence(&self, how: Dependence) -> Influence {
        let is_computed = || {
            self.origins
                .values()
                .any(|origin| !origin.masks.has(kept_by_source(&self.column.ty)))
        };
        if how.blank && is_computed() {
            Influence::Conditional
        } else {
            how.influence
        }
    }

    /// Whether it is a column of a source, possibly under another name.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.origins.len() == 1
            && self
                .origins
                .values()
                .all(|how| how.influence == Influence::Identity)
    }

    pub(crate) fn is_sensitive(&self) -> bool {
        !self.value.is_empty() || !self.presence().is_empty()
    }

    /// The masks that hide the value of a sensitive field in this column.
    pub(crate) fn masks_for(&self, field: &SensitiveField) -> MaskSet {
        // A column that is merely equal to the field has no such origin, so use the masks of its
        // own origins.
        let all = || {
            self.origins
                .values()
                .fold(MaskSet::ALL, |masks, how| masks.and(how.masks))
        };
        self.dependence_on(field).map_or_else(all, |how| how.masks)
    }

    /// Whether every cell reveals the values of the sensitive fields.
    pub(crate) fn shows_every_value(&self) -> bool {
        self.value
            .iter()
            .all(|influencer| self.masks_for(&influencer.field).has(MaskSet::EVERY))
    }

    /// An unlabeled source column whose values are mixed with sensitive ones, so that masked
    /// results could be compared: a hash reveals equality, and an aggregate over both reveals which
    /// is greater.
    pub(crate) fn unlabeled_origin(&self, mask: &Mask) -> Option<&str> {
        let is_labeled = |origin: &ColumnRef| {
            self.value.iter().any(|known| {
                known.field.view == origin.view && known.field.column() == origin.column
            })
        };
        let is_comparable = |how: &Dependence| match how.influence {
            Influence::Count => false,
            Influence::Aggregation => how.masks.contains(mask),
            _ => mask.is_keyed() && how.masks.has(MaskSet::ALONE),
        };
        self.origins
            .iter()
            .find(|(origin, how)| is_comparable(how) && !is_labeled(origin))
            .map(|(origin, _)| origin.column.as_str())
    }

    /// Whether both have the values of the same source column, or are the same column.
    fn shares_values(&self, other: &Self) -> bool {
        let has_values = |how: &Dependence| how.masks.has(MaskSet::VALUE);
        let shares = |(origin, how): (&ColumnRef, &Dependence)| {
            has_values(how) && other.origins.get(origin).is_some_and(has_values)
        };
        self.column.name == other.column.name || self.origins.iter().any(shares)
    }

    /// `None` if the column is only equal to the field.
    fn dependence_on(&self, field: &SensitiveField) -> Option<&Dependence> {
        self.origins.get(&ColumnRef {
            view: field.view.clone(),
            column: field.column().to_owned(),
        })
    }

    /// Removes the labels of a field, given as `field` or `Contract.field`.
    pub(crate) fn release_labels(&mut self, field: &str) {
        let own = &mut **self;
        own.value.release(field);
        own.presence.release(field);
    }

    /// Adds the origins and labels of `other`, on which this column has the dependence `how`.
    pub(crate) fn derive_from(&mut self, other: &Self, how: impl Into<Dependence>) {
        let own = &mut **self;
        let how = how.into();
        let influence = other.influence(how);
        for (column, inner) in other.origins.iter() {
            let combined = inner.then(how);
            let known = own.origins.get(column);
            let merged = known.map_or(combined, |old| old.or(combined));
            own.origins.insert(column.clone(), merged);
        }
        own.certainty = less_certain(&own.certainty, &other.certainty);
        other.add_revealed(how, &mut own.value);
        own.presence.merge(if influence == Influence::Conditional {
            &other.value
        } else {
            other.presence()
        });
        if how.blank {
            own.presence.merge_presences(&other.value, true);
        }
    }

    /// Appends a stage to the path of every label. `describe` receives the column name, and returns
    /// the stage's description and name.
    pub(crate) fn add_stage(
        &mut self,
        span: &DiagnosticSpan,
        describe: impl FnOnce(&str) -> (String, String),
    ) {
        if self.value.is_empty() && self.presence.is_empty() {
            return;
        }
        let (description, name) = describe(&self.column.name);
        let own = &mut **self;
        own.value.add_stage(span, &description, &name);
        own.presence.add_stage(span, &description, &name);
    }
}

/// The flag that marks a cell as still having its source value. Floats need a stricter one, since
/// arithmetic can make them infinite or NaN.
pub(super) fn kept_by_source(ty: &DataType) -> MaskSet {
    if has_floats(ty) {
        MaskSet::HASH
    } else {
        MaskSet::VALUE
    }
}

pub(crate) fn less_certain(a: &LineageCertainty, b: &LineageCertainty) -> LineageCertainty {
    match (a, b) {
        (LineageCertainty::Opaque(_), _) => a.clone(),
        (_, LineageCertainty::Opaque(_)) => b.clone(),
        (LineageCertainty::Approximate, _) | (_, LineageCertainty::Approximate) => {
            LineageCertainty::Approximate
        }
        _ => LineageCertainty::Exact,
    }
}

/// The sensitive fields that an expression's value reveals.
pub(crate) fn labels_of_value(typed: &TypedExpr, cols: &[TracedColumn]) -> PrivacyLabels {
    let mut labels = PrivacyLabels::default();
    for (name, how) in &typed.reads {
        if let Some(col) = find(cols, name) {
            col.add_revealed(*how, &mut labels);
        }
    }
    labels
}

/// The sensitive fields that decide for which rows an expression fails: `1 / (pay - 5) is null`
/// fails where the pay is 5, although its value shows only the presence.
pub(crate) fn labels_of_failure(typed: &TypedExpr, cols: &[TracedColumn]) -> PrivacyLabels {
    let mut labels = PrivacyLabels::default();
    typed
        .fails_with
        .iter()
        .filter_map(|name| find(cols, name))
        .for_each(|col| labels.merge(&col.value));
    labels
}

/// Propagates labels between the columns that `typed` compares for equality.
pub(crate) fn equate(typed: &TypedExpr, cols: &mut [TracedColumn]) {
    for (name, other) in &typed.equals {
        let Some(other) = find(cols, other)
            .map(|other| other.value.clone())
            .filter(|labels| !labels.is_empty())
        else {
            continue;
        };
        let Some(own) = find(cols, name).cloned() else {
            continue;
        };
        cols.iter_mut()
            .filter(|col| col.shares_values(&own))
            .for_each(|col| col.value.merge_equal(&other));
    }
}

pub(crate) fn schema(cols: &[TracedColumn]) -> Schema {
    Schema {
        columns: cols.iter().map(|col| col.column.clone()).collect(),
    }
}

pub(crate) fn find<'a>(cols: &'a [TracedColumn], name: &str) -> Option<&'a TracedColumn> {
    position(cols, |col| col.column.name == name).and_then(|at| cols.get(at))
}

pub(crate) fn names(cols: &[TracedColumn]) -> Vec<String> {
    cols.iter().map(|col| col.column.name.clone()).collect()
}

/// The names of the columns with labels.
pub(crate) fn sensitive_names(cols: &[TracedColumn]) -> Vec<String> {
    cols.iter()
        .filter(|col| col.is_sensitive())
        .map(|col| col.column.name.clone())
        .collect()
}

/// Marks `columns` as never null.
pub(crate) fn mark_not_null(cols: &mut [TracedColumn], columns: &[String]) {
    for col in cols
        .iter_mut()
        .filter(|col| col.column.nullable && columns.contains(&col.column.name))
    {
        col.column.nullable = false;
    }
}
