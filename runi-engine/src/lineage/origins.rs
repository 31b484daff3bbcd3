//! The external fields from which the output columns of a run get their values.
//!
//! A dataset keeps rows after its scenario has changed, so the current code does not say what a column
//! contains. Each load therefore adds its [origins](runi_io::dataset::StoredColumn::origins) to the
//! state, and downstream loads inherit them.

use super::{ColumnId, RunFlows, ValueFlow, ValueFlows};
use runi_io::dataset::{DatasetLayout, NO_ORIGIN, StoredColumn, UNKNOWN_ORIGIN};
use runi_model::contract::{Contract, Field, Mask};
use runi_model::ir::{NodeId, Pipeline, SinkNode};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const SENSITIVE_PREFIX: &str = "sensitive:";

/// Whether a field's values are personal data of the subject that its row belongs to.
pub(crate) fn is_personal(field: &Field) -> bool {
    field.sensitivity.pii.is_some() || !field.sensitivity.access.is_empty()
}

/// Origins by column name.
pub(crate) type ColumnOrigins = BTreeMap<String, BTreeSet<Origin>>;

/// How a value was obtained from another one. The greatest along a chain of steps describes the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Derivation {
    /// It still identifies the same thing, as `lower(email)` does.
    Copied,
    Computed,
    /// Computed from several rows.
    Aggregated,
}

impl Derivation {
    pub(crate) fn of(flow: &ValueFlow) -> Self {
        if flow.is_aggregated {
            Self::Aggregated
        } else if flow.is_computed {
            Self::Computed
        } else {
            Self::Copied
        }
    }

    /// A search can reproduce a hash and decrypt a ciphertext, but cannot match a part of a value.
    pub(crate) fn of_mask(mask: Option<&Mask>) -> Self {
        match mask {
            Some(Mask::Partial { .. } | Mask::Generalise { .. }) => Self::Computed,
            _ => Self::Copied,
        }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Copied => "",
            Self::Computed => "computed:",
            Self::Aggregated => "aggregated:",
        }
    }
}

/// A field of an external source, or a referenced field, whose values reach a column. It is displayed
/// in the format of [`StoredColumn::origins`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) contract: String,
    pub(crate) field: String,
    pub(crate) derivation: Derivation,
    /// Whether a contract declared its values [personal](is_personal) on their way to the column. They
    /// stay personal after the field is removed.
    pub(crate) is_sensitive: bool,
}

impl Origin {
    pub(crate) fn copy_of(contract: &str, field: &str) -> Self {
        Self {
            contract: contract.to_owned(),
            field: field.to_owned(),
            derivation: Derivation::Copied,
            is_sensitive: false,
        }
    }

    /// Whether both have the same values, even if the labels of their field have changed.
    pub(crate) fn has_same_values(&self, other: &Self) -> bool {
        self.contract == other.contract
            && self.field == other.field
            && self.derivation == other.derivation
    }

    /// See [`NO_ORIGIN`].
    pub(crate) fn none() -> Self {
        Self::copy_of("", NO_ORIGIN)
    }

    pub(crate) fn is_none(&self) -> bool {
        self.contract.is_empty() && self.field == NO_ORIGIN
    }

    /// See [`UNKNOWN_ORIGIN`].
    pub(crate) fn is_unknown(&self) -> bool {
        self.contract.is_empty() && self.field == UNKNOWN_ORIGIN
    }

    fn is_field(&self) -> bool {
        !self.is_none() && !self.is_unknown()
    }

    /// Malformed text gives a field that no contract has.
    pub(crate) fn parse(text: &str) -> Self {
        let is_sensitive = text.starts_with(SENSITIVE_PREFIX);
        let text = text.strip_prefix(SENSITIVE_PREFIX).unwrap_or(text);

        let (derivation, name) = [Derivation::Computed, Derivation::Aggregated]
            .into_iter()
            .find_map(|derivation| Some((derivation, text.strip_prefix(derivation.prefix())?)))
            .unwrap_or((Derivation::Copied, text));

        let (contract, field) = name.split_once('.').unwrap_or(("", name));
        Self {
            is_sensitive,
            ..Self::copy_of(contract, field).through(derivation)
        }
    }

    pub(crate) fn of_stored(column: &StoredColumn) -> BTreeSet<Self> {
        let origins = column.origins.iter();
        origins.map(|text| Self::parse(text)).collect()
    }

    /// The fields that a field references. They count as origins, so that the stored rows stay linked to
    /// them after the `@references` is gone.
    pub(crate) fn referenced_by<'a>(
        contract: &'a Contract,
        field: &'a str,
    ) -> impl Iterator<Item = Self> {
        let references = contract.references.iter();
        references
            .filter(move |reference| reference.column == field)
            .map(|reference| Self::copy_of(&reference.contract, &reference.target))
    }

    /// This origin after one more step.
    pub(crate) fn through(&self, step: Derivation) -> Self {
        let mut origin = self.clone();
        if self.is_field() {
            origin.derivation = self.derivation.max(step);
        }
        origin
    }

    /// This origin after its values have passed a field that may be declared as personal data.
    pub(crate) fn labeled(mut self, is_sensitive: bool) -> Self {
        self.is_sensitive |= is_sensitive && self.is_field();
        self
    }

    /// This origin after its values are masked.
    pub(crate) fn masked(&self, mask: Option<&Mask>) -> Self {
        if mask.is_some_and(Mask::erases_value) {
            return Self::none();
        }
        self.through(Derivation::of_mask(mask))
    }

    /// `Contract.field`.
    pub(crate) fn field_name(&self) -> String {
        format!("{}.{}", self.contract, self.field)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_field() {
            return f.write_str(&self.field);
        }
        if self.is_sensitive {
            f.write_str(SENSITIVE_PREFIX)?;
        }
        write!(f, "{}{}", self.derivation.prefix(), self.field_name())
    }
}

/// The origins of the columns of each sink.
#[derive(Debug, Clone, Default)]
pub(crate) struct SinkOrigins {
    by_sink: BTreeMap<String, ColumnOrigins>,
}

impl SinkOrigins {
    /// Follows the origins of the `sources` to the sinks.
    pub(crate) fn new(
        pipeline: &Pipeline,
        flows: &RunFlows,
        sources: &BTreeMap<NodeId, ColumnOrigins>,
    ) -> Self {
        let origins_of = |flow: &ValueFlow| -> BTreeSet<Origin> {
            if flow.origins.is_empty() {
                return BTreeSet::from([Origin::none()]);
            }

            let of_input = |input: &ColumnId| RunFlows::source_column(sources, input);
            let origins = flow.origins.iter().filter_map(of_input).flatten();
            origins.map(|it| it.through(Derivation::of(flow))).collect()
        };
        let of_columns = |flows: &ValueFlows| -> ColumnOrigins {
            let columns = flows.iter();
            columns
                .map(|(name, flow)| (name.clone(), origins_of(flow)))
                .collect()
        };

        let by_sink = flows
            .sinks(pipeline)
            .map(|(sink, flows)| (sink.name.clone(), of_columns(flows)));
        Self {
            by_sink: by_sink.collect(),
        }
    }

    /// Records the origins of `sink` in the `layout` that it is about to write.
    pub(crate) fn add_to(&self, sink: &SinkNode, layout: &mut DatasetLayout) {
        let Some(columns) = self.by_sink.get(&sink.name) else {
            return;
        };

        for column in &mut layout.columns {
            if column.mask.as_ref().is_some_and(Mask::erases_value) {
                column.origins = BTreeSet::from([NO_ORIGIN.to_owned()]);
                continue;
            }

            let contract = sink.contract.as_ref().map(|it| &it.contract);
            let field = contract.and_then(|it| it.field(&column.name));
            let is_pii = field.is_some_and(|it| it.sensitivity.pii.is_some());

            let written = columns.get(&column.name).into_iter().flatten();
            let mut origins: BTreeSet<Origin> = written
                .map(|origin| origin.masked(column.mask.as_ref()).labeled(is_pii))
                .collect();
            if let Some(contract) = contract {
                origins.extend(Origin::referenced_by(contract, &column.name));
            }
            column.origins = origins.iter().map(Origin::to_string).collect();
        }
    }
}
