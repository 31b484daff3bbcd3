//! The result of an import: generated files, imported resources and findings.

use super::DbtDialect;
use crate::text::one_line;
use runi_model::schema::Schema;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The workspace generated from a dbt project, and a report on the conversion.
#[derive(Debug, Clone, Serialize)]
pub struct DbtImport {
    pub dialect: DbtDialect,
    pub imported: Vec<ImportedResource>,
    /// Everything that dbt builds, whether or not it was imported.
    #[serde(skip)]
    pub relations: Vec<DbtRelation>,
    /// The findings, sorted by effect, file and line.
    pub findings: Vec<DbtFinding>,
    /// Why models were not imported. The cause that blocks most models comes first.
    pub causes: Vec<BlockingCause>,
    /// The contents of the workspace files, by path.
    #[serde(skip)]
    pub files: BTreeMap<String, String>,
}

impl DbtImport {
    /// Counts the imported resources by kind: `5 models, 1 seed`.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut counts = BTreeMap::<DbtResourceKind, usize>::new();
        for item in &self.imported {
            *counts.entry(item.kind).or_default() += 1;
        }
        let parts: Vec<String> = counts
            .iter()
            .map(|(kind, n)| format!("{n} {kind}{}", if *n == 1 { "" } else { "s" }))
            .collect();
        if parts.is_empty() {
            "nothing".to_owned()
        } else {
            parts.join(", ")
        }
    }
}

/// A dbt resource that the workspace contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ImportedResource {
    pub kind: DbtResourceKind,
    /// The name in dbt.
    pub name: String,
    /// The workspace file that contains the resource.
    pub path: String,
    /// The dataset of a model, a seed or a snapshot.
    pub dataset: Option<String>,
}

/// A model, a seed or a snapshot for which dbt builds a table or a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DbtRelation {
    pub kind: DbtResourceKind,
    /// The name of the dataset that replaces it in the workspace.
    pub dataset: String,
    /// `None` if the catalog lacks the table.
    pub warehouse_table: Option<WarehouseTable>,
}

/// A table or a view in dbt's warehouse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WarehouseTable {
    /// The absolute path of its DuckDB file, if that is known.
    pub file: Option<String>,
    /// `schema.table`, as in the `table=` of a source.
    pub table: String,
    pub schema: Schema,
    /// The names in the workspace of the columns whose case differs there.
    pub renames: BTreeMap<String, String>,
}

/// A reason for which models were not imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BlockingCause {
    pub reason: String,
    /// The names of the resources that have this problem themselves.
    pub resources: Vec<String>,
    /// The number of models among these and downstream of them. Such a model either is not
    /// imported, or still depends on a table that dbt builds.
    pub blocked_models: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DbtResourceKind {
    Model,
    Seed,
    Source,
    Snapshot,
    Test,
    UnitTest,
}

impl fmt::Display for DbtResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Model => "model",
            Self::Seed => "seed",
            Self::Source => "source",
            Self::Snapshot => "snapshot",
            Self::Test => "test",
            Self::UnitTest => "unit test",
        })
    }
}

/// A difference between the dbt project and the generated workspace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct DbtFinding {
    pub effect: FindingEffect,
    /// The path of the file, relative to the project.
    pub file: String,
    /// The 1-based line number.
    pub line: u32,
    /// What the finding is about, such as ``model `orders` ``.
    pub subject: String,
    pub reason: String,
}

/// The impact of a [`DbtFinding`], from least to most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingEffect {
    /// A setting or description that has no equivalent in a workspace.
    Ignored,
    /// The item was imported, but may behave differently.
    Changed,
    /// The item was not imported, so the workspace lacks some of the project's data or tests.
    NotImported,
}

impl fmt::Display for FindingEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ignored => "ignored",
            Self::Changed => "changed",
            Self::NotImported => "not imported",
        })
    }
}

/// A line of a file of the project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProjectLocation {
    pub(super) file: String,
    pub(super) line: u32,
}

impl ProjectLocation {
    pub(super) fn new(file: &str, line: u32) -> Self {
        Self {
            file: file.to_owned(),
            line: line.max(1),
        }
    }

    pub(super) fn below(&self, lines: usize) -> Self {
        Self::new(
            &self.file,
            self.line.saturating_add(u32::try_from(lines).unwrap_or(0)),
        )
    }
}

/// Why something cannot be imported.
#[derive(Debug, Clone)]
pub(super) struct ImportRejection {
    pub(super) location: ProjectLocation,
    pub(super) reason: String,
    /// Whether the only problem is an upstream resource that is not imported.
    pub(super) is_inherited: bool,
}

impl ImportRejection {
    pub(super) fn new(location: &ProjectLocation, reason: impl Into<String>) -> Self {
        Self {
            location: location.clone(),
            reason: reason.into(),
            is_inherited: false,
        }
    }
}

/// A set of findings, so that a setting shared by many models is reported once.
#[derive(Debug, Clone, Default)]
pub(super) struct DbtFindings(pub(super) BTreeSet<DbtFinding>);

impl DbtFindings {
    pub(super) fn add(
        &mut self,
        effect: FindingEffect,
        location: &ProjectLocation,
        subject: &str,
        reason: &str,
    ) {
        let short = |text: &str| one_line(text).chars().take(500).collect();
        self.0.insert(DbtFinding {
            effect,
            file: one_line(&location.file),
            line: location.line,
            subject: short(subject),
            reason: short(reason),
        });
    }

    pub(super) fn reject(&mut self, subject: &str, rejection: &ImportRejection) {
        self.add(
            FindingEffect::NotImported,
            &rejection.location,
            subject,
            &rejection.reason,
        );
    }

    /// Reports a key of a file that the import does not use.
    pub(super) fn ignore(&mut self, location: &ProjectLocation, key: &str) {
        let change = match key {
            "pre_hook" | "post_hook" | "pre-hook" | "post-hook" | "sql_header" => {
                Some("Runi does not run these statements")
            }
            "merge_exclude_columns" | "merge_update_columns" | "incremental_predicates" => {
                Some("Runi updates all columns of every matching row")
            }
            _ => None,
        };
        if let Some(reason) = change {
            return self.add(
                FindingEffect::Changed,
                location,
                &format!("`{key}`"),
                reason,
            );
        }

        let reason = match key {
            "schema" | "database" | "alias" | "target_schema" | "target_database" => {
                "all outputs are in `out/`, under the name of their model"
            }
            "freshness" | "loaded_at_field" => {
                "add `@freshness` to the contract if a run should fail with old rows"
            }
            "tags" => "write a label such as `@nightly` above the scenario",
            "constraints" => "add the rules to the contract",
            _ => "the import does not translate it",
        };

        self.add(
            FindingEffect::Ignored,
            location,
            &format!("`{key}`"),
            reason,
        );
    }
}
