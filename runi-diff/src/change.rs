//! Differences between two versions, before they are judged.

use runi_lang::ast::FeatureFile;
use runi_model::compatibility::{CompatibilityRule, CompatibilityVerdict};
use runi_model::diagnostic::TextRange;
use runi_model::probe::ProbeQuery;
use serde::Serialize;

/// The kind of the changed item. Reports are sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ItemKind {
    /// The settings in `Runi.toml`, and those of herds.
    Workspace,
    Contract,
    Scenario,
    /// A reusable `Step:`.
    Step,
}

/// The changed item. It has no path, because files may move.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ChangedItem {
    pub kind: ItemKind,
    /// The item's name. A reusable step includes its version, such as `Tax@2`.
    pub name: String,
}

impl ChangedItem {
    pub(crate) fn contract(name: &str) -> Self {
        Self {
            kind: ItemKind::Contract,
            name: name.to_owned(),
        }
    }

    pub(crate) fn scenario(name: &str) -> Self {
        Self {
            kind: ItemKind::Scenario,
            name: name.to_owned(),
        }
    }

    /// The scenarios and reusable steps of a file.
    pub(crate) fn all_in(feature: &FeatureFile) -> impl Iterator<Item = Self> {
        let scenarios = feature
            .units()
            .map(|scenario| Self::scenario(&scenario.name.value));
        scenarios.chain(feature.steps.iter().map(|step| Self {
            kind: ItemKind::Step,
            name: step.display_name(),
        }))
    }
}

/// A text range in one of the two versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSpan {
    /// Relative to the workspace, with `/`.
    pub path: String,
    pub range: TextRange,
}

/// One difference, under the compatibility rule that covers it.
#[derive(Debug, Clone, PartialEq)]
pub struct ItemChange {
    pub rule: &'static CompatibilityRule,
    pub item: ChangedItem,
    /// The changed part of the item: a field (`price`, `legs.id`), a step or a sink. Empty for the
    /// item as a whole.
    pub part: String,
    /// One sentence without a full stop that contains both values: "`price` is now `int32`, was
    /// `int64`".
    pub message: String,
    /// The verdict for consumers. Defaults to the rule's verdict.
    pub consumer: CompatibilityVerdict,
    pub producer: CompatibilityVerdict,
    pub before: Option<FileSpan>,
    pub after: Option<FileSpan>,
    /// The query that checks the change against current data.
    pub probe_query: Option<ProbeQuery>,
    /// The changed columns, whose consumers are affected. Empty when the change concerns all
    /// columns or none.
    pub columns: Vec<String>,
}

impl ItemChange {
    /// A change with the rule's verdicts and without locations.
    #[must_use]
    pub fn new(
        rule: &'static CompatibilityRule,
        item: &ChangedItem,
        part: impl Into<String>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            rule,
            item: item.clone(),
            part: part.into(),
            message: message.into(),
            consumer: rule.consumer,
            producer: rule.producer,
            before: None,
            after: None,
            probe_query: None,
            columns: Vec::new(),
        }
    }
}
