//! Input and output of the checks.

use super::computed::MaskedSinkColumn;
use super::datasets::{DatasetEntry, DatasetKey};
use super::flow::StepFlows;
use super::labeled::LabeledColumn;
use super::leaks::RevealedPresence;
use super::rows_between::SinkRows;
use super::shared_keys::HerdKey;
use crate::ast::{ParamType, Spanned, StepAction, StepDef};
use crate::workspace::{Environment, Herd};
use runi_model::contract::{MaskedLabels, OnFail, PrivacyRelease};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, SpanTarget};
use runi_model::ir::{ContractBinding, RecordFormat, UpstreamSink};
use runi_model::sql::ColumnRef;
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Gives checks access to other files. Only [`WorkspaceLookup::step_body`] returns bodies or
/// offsets, so that editing a body does not invalidate the checks of other files.
pub trait WorkspaceLookup {
    fn contract(&self, name: &str) -> Option<ContractEntry>;
    /// Every contract's name, for suggestions.
    fn contract_names(&self) -> Vec<String>;
    /// Every reusable step of this name, in all domains, versions and files.
    fn steps(&self, name: &str) -> Vec<Arc<StepEntry>>;
    /// Every reusable step's name, for suggestions.
    fn step_names(&self) -> Vec<String>;
    /// The definition of a step. Only [`super::build_pipelines`] calls this.
    fn step_body(&self, key: &StepKey) -> Option<Arc<StepDef>>;
    /// The sinks that a source with this key may refer to.
    fn datasets(&self, key: &DatasetKey) -> Vec<Arc<DatasetEntry>>;
    /// Every sink's name, for suggestions.
    fn dataset_names(&self) -> Vec<String>;
    fn environment(&self) -> &Environment;
    fn herd(&self, name: &str) -> Option<Arc<Herd>>;
    /// Every herd's name, for suggestions.
    fn herd_names(&self) -> Vec<String>;
}

/// A contract and the file that defines it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContractEntry {
    pub binding: Arc<ContractBinding>,
    /// Relative to the workspace.
    pub path: Arc<str>,
}

/// Identifies a reusable step.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StepKey {
    /// `@module(domain=)`.
    pub domain: Option<String>,
    pub name: String,
    /// `@2`.
    pub version: Option<u32>,
    /// The file that defines it.
    pub path: Arc<str>,
}

impl StepKey {
    /// `Name` or `Name@2`.
    #[must_use]
    pub fn display(&self) -> String {
        match self.version {
            Some(version) => format!("{}@{version}", self.name),
            None => self.name.clone(),
        }
    }
}

/// A parameter of a signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParamSig {
    /// Without `$`.
    pub name: String,
    pub ty: ParamType,
    /// `= value`, as text.
    pub default: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepShape {
    /// Works row by row: keeps the columns of the input and adds those of `gives`.
    Rows,
    /// Has a `select`: `gives` is the whole output.
    Set,
}

/// A reusable step: all that another file's check may depend on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepEntry {
    pub key: StepKey,
    pub params: Vec<ParamSig>,
    /// Columns that it reads in addition to its column parameters.
    pub needs: Vec<(String, DataType)>,
    /// Columns that it adds, or its whole output if it has a `select`. They are nullable.
    pub gives: Vec<(String, DataType)>,
    pub shape: StepShape,
    /// What happens to a row that fails a `@then`, unless the scenario overrides it.
    pub on_fail: OnFail,
    /// How its outputs depend on its inputs. `None` until it has been computed.
    #[serde(skip)]
    pub flows: Option<Arc<StepFlows>>,
}

/// The signature of a step in the file `path`.
#[must_use]
pub fn step_entry(path: &str, def: &StepDef) -> StepEntry {
    let has_select = def
        .body
        .actions
        .iter()
        .any(|block| matches!(block.action, StepAction::Query(_)));
    let columns = |list: &[(Spanned<String>, Spanned<DataType>)]| {
        list.iter()
            .map(|(name, ty)| (name.value.clone(), ty.value.clone()))
            .collect()
    };

    StepEntry {
        key: StepKey {
            domain: def
                .module
                .domain
                .as_ref()
                .map(|domain| domain.value.clone()),
            name: def.name.value.clone(),
            version: def.version.as_ref().map(|version| version.value),
            path: path.into(),
        },
        params: def
            .params
            .iter()
            .map(|param| ParamSig {
                name: param.name.value.clone(),
                ty: param.ty.value.clone(),
                default: param.default.as_ref().map(|default| default.value.clone()),
            })
            .collect(),
        needs: columns(&def.needs),
        gives: columns(&def.gives),
        shape: if has_select {
            StepShape::Set
        } else {
            StepShape::Rows
        },
        on_fail: def
            .on_fail
            .as_ref()
            .map_or(OnFail::default(), |on_fail| on_fail.value),
        flows: None,
    }
}

/// The result of [`super::check_feature`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckedFeature {
    /// Sorted by offset.
    pub diagnostics: Vec<Diagnostic>,
    /// Files and secrets that must exist, without files that a sink of this feature file writes.
    /// The compiler does not look for them itself.
    pub requirements: Vec<RunRequirement>,
    /// One per [unit](crate::ast::FeatureFile::units), in order.
    pub scenarios: Vec<ScenarioFacts>,
    /// The reusable steps that the scenarios use, sorted and without duplicates.
    pub used_steps: Box<[StepKey]>,
}

/// Facts about a scenario for selectors, reports and the checks across scenarios.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScenarioFacts {
    /// The slug of `name`.
    pub slug: String,
    pub name: String,
    /// For a part of a scenario that `@materialize` cuts, the slug of that scenario. The last part
    /// has this slug itself.
    pub part_of: Option<String>,
    /// For the last part, the facts of the scenario as it is written.
    pub(crate) uncut: Option<Box<ScenarioFacts>>,
    /// Its sources, without those that have errors.
    pub sources: Vec<EndpointFacts>,
    /// Its sinks, without those that have errors.
    pub sinks: Vec<EndpointFacts>,
    /// The input files of goldens that reveal something about their sensitive fields.
    pub(crate) golden_inputs: Vec<GoldenInput>,
    /// Each file that a golden reads, with the golden's index in `goldens`.
    pub(crate) golden_reads: Vec<(usize, String, SpanTarget)>,
    /// The files to which it appends alerts, and where the feature file specifies them.
    pub(crate) alerts: Vec<(String, SpanTarget)>,
    /// The files of its goldens, which `runi test --update` overwrites.
    pub(crate) goldens: Vec<(String, SpanTarget)>,
    /// What its alerts reveal about rows, by target.
    pub(crate) alert_rows: Vec<(String, SinkRows)>,
    /// The `@release` tags of its sources and steps.
    pub releases: Vec<ReleaseFacts>,
    /// The names of its contracts, sorted.
    pub contracts: Vec<String>,
    /// Whether its herd denies inference.
    pub denies_inference: bool,
    /// `None` unless it has a herd and needs a mask key.
    pub(crate) herd_key: Option<HerdKey>,
    /// Its other tags, such as `@nightly`.
    pub labels: Vec<String>,
    /// `@module(layer=)`.
    pub layer: Option<String>,
    /// `@module(domain=)`.
    pub domain: Option<String>,
    /// `Then` lines with a check.
    pub promises_checked: usize,
    pub promises_total: usize,
    /// Whether it has no errors.
    pub is_valid: bool,
}

impl ScenarioFacts {
    /// Makes this part stand for the whole scenario in tests, and in the checks of its goldens.
    pub(super) fn set_uncut(&mut self, mut uncut: Self) {
        self.goldens = std::mem::take(&mut uncut.goldens);
        self.golden_inputs = std::mem::take(&mut uncut.golden_inputs);
        self.golden_reads = std::mem::take(&mut uncut.golden_reads);
        self.uncut = Some(Box::new(uncut));
    }

    /// The paths that its sources read, apart from earlier outputs of the same scenario. They may
    /// be globs.
    pub fn inputs(&self) -> impl Iterator<Item = (&str, RecordFormat)> {
        self.sources
            .iter()
            .filter(|source| !source.previous)
            .map(|source| (source.path.as_str(), source.format))
    }

    /// Whether a sensitive value decides which rows one of its sinks has, or how many.
    #[must_use]
    pub fn selects_rows_by_sensitive_values(&self) -> bool {
        self.sinks
            .iter()
            .any(|sink| !sink.rows.chosen_by.is_empty())
    }

    /// The sinks and alerts that reveal which rows exist, by path or URL.
    pub(crate) fn outputs_with_rows(&self) -> impl Iterator<Item = (&str, &SinkRows)> {
        let alerts = self
            .alert_rows
            .iter()
            .map(|(target, rows)| (target.as_str(), rows));
        self.sinks
            .iter()
            .map(|sink| (sink.path.as_str(), &sink.rows))
            .chain(alerts)
    }

    /// The paths that its sinks write. A directory with partitions is followed by the glob of its
    /// files.
    pub fn outputs(&self) -> impl Iterator<Item = &str> {
        self.sinks
            .iter()
            .flat_map(|sink| std::iter::once(&sink.path).chain(&sink.partition_files))
            .map(String::as_str)
    }
}

/// A `@release` of a source or a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseFacts {
    pub view: String,
    pub release: PrivacyRelease,
    pub(crate) at: SpanTarget,
}

/// Facts about a source or a sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointFacts {
    /// The path, resolved in the environment.
    pub path: String,
    /// The glob for the files of all days, if a variable with a date is in the path.
    pub(crate) all_days_glob: Option<String>,
    /// For a sink, its path templates in the [`Environment::unrelated_writers`].
    pub(crate) unrelated_paths: Vec<String>,
    /// The path with its `${start}` and `${end}`, if it has any.
    pub(crate) template: Option<String>,
    /// See [`UpstreamSink::alternative_path`].
    pub(crate) alternative_path: Option<String>,
    /// For a sink that writes files with `partition=`, the glob of these files.
    pub(crate) partition_files: Option<String>,
    pub format: RecordFormat,
    /// Whether a sink preserves the existing rows of its target, so that several sinks can share
    /// it.
    pub is_incremental: bool,
    /// Whether a sink has `metadata=false`, which overrides the workspace's `[lineage]`.
    pub rejects_metadata: bool,
    /// The name of its contract. For a source whose contract is inferred from a sink without one,
    /// the qualified name of that sink.
    pub contract: Option<String>,
    /// For a source, whether its contract follows from its writer.
    pub(crate) is_inferred: bool,
    /// For a sink without a contract, its columns.
    pub(crate) columns: Vec<(String, DataType)>,
    /// For a source, the fields of `filename=` and `file_modified=`.
    pub(crate) file_fields: Vec<String>,
    /// For a source, the fields that receive the name of its file or sheet, by their argument.
    pub(crate) name_fields: BTreeMap<String, String>,
    /// The labeled columns that a source reads, or that a sink writes unmasked.
    pub(crate) labeled: Vec<LabeledColumn>,
    /// For a sink, the columns that reveal which source cells are null.
    pub(crate) presences: Vec<RevealedPresence>,
    /// For a sink, the columns with masks.
    pub(crate) masked: Vec<MaskedSinkColumn>,
    /// For a sink, the labels that its masks remove, by column.
    pub(crate) masked_labels: BTreeMap<String, MaskedLabels>,
    /// For a sink, its columns in order, each with the source fields whose values it depends on.
    pub(crate) origins: Vec<(String, Vec<ColumnRef>)>,
    /// For a sink, what decides its rows.
    pub(crate) rows: SinkRows,
    /// The name of the source or the sink.
    pub(crate) view: String,
    /// For a source, whether it reads what a sink of the same scenario held before the run.
    pub(crate) previous: bool,
    /// For a source, whether it has `nulls=`, so that a computed string can become null.
    pub(crate) has_own_nulls: bool,
    /// For a sink, whether it deletes the rows that its scenario filters out.
    pub(crate) retracts: bool,
    /// Whether it is a quarantine that contains raw records.
    pub has_raw_records: bool,
    /// The value of `table=`, if it is used instead of a path.
    pub table: Option<String>,
    /// Where the feature file specifies the path.
    pub at: SpanTarget,
}

/// An input file of a golden. Its rows must be fictitious.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GoldenInput {
    /// Its span is that of the golden.
    pub(super) file: EndpointFacts,
    pub(super) sink: String,
    /// The file of the golden.
    pub(super) output: String,
    /// Whether `before=` names the file.
    pub(super) is_before: bool,
    /// The sink's columns that reveal sensitive data.
    pub(super) columns: Vec<String>,
    /// The sensitive fields that decide which rows the sink has.
    pub(super) chosen_by: BTreeSet<String>,
}

impl EndpointFacts {
    /// The fields of this source that receive the same file or sheet name as `field` of `other`.
    pub(crate) fn name_fields_like<'a>(
        &'a self,
        other: &'a Self,
        field: &'a String,
    ) -> impl Iterator<Item = &'a String> {
        let fields = self.name_fields.iter();
        let same =
            fields.filter(move |(argument, _)| other.name_fields.get(*argument) == Some(field));
        same.map(|(_, own)| own)
    }

    pub(crate) fn new(path: String, format: RecordFormat, at: SpanTarget) -> Self {
        Self {
            path,
            all_days_glob: None,
            unrelated_paths: Vec::new(),
            template: None,
            alternative_path: None,
            partition_files: None,
            format,
            is_incremental: false,
            rejects_metadata: false,
            contract: None,
            is_inferred: false,
            columns: Vec::new(),
            file_fields: Vec::new(),
            name_fields: BTreeMap::new(),
            labeled: Vec::new(),
            presences: Vec::new(),
            masked: Vec::new(),
            masked_labels: BTreeMap::new(),
            origins: Vec::new(),
            rows: SinkRows::default(),
            view: String::new(),
            previous: false,
            has_own_nulls: false,
            retracts: false,
            has_raw_records: false,
            table: None,
            at,
        }
    }

    /// For a sink, whether its contract has labels or masks.
    pub(super) fn is_sensitive(&self) -> bool {
        !self.has_raw_records && !self.labeled.is_empty() || !self.masked_labels.is_empty()
    }

    /// The path before an interval is bound.
    pub(super) fn dataset_path(&self) -> &str {
        self.template.as_ref().unwrap_or(&self.path)
    }

    /// The declared paths of a sink, in this environment and in its
    /// [`Environment::unrelated_writers`]. `${start}` and `${end}` stand for any date.
    #[must_use]
    pub fn path_templates(&self) -> Vec<String> {
        let own = match &self.all_days_glob {
            Some(glob) => super::location::template_of_days(glob),
            None => self.dataset_path().to_owned(),
        };

        let mut paths = vec![own];
        paths.extend_from_slice(&self.unrelated_paths);
        paths.dedup();
        paths
    }

    /// Describes a sink of `scenario` to its readers.
    pub(crate) fn as_upstream(&self, scenario: &ScenarioFacts) -> UpstreamSink {
        UpstreamSink {
            scenario: scenario.slug.clone(),
            path: self.dataset_path().to_owned(),
            alternative_path: self.alternative_path.clone(),
            is_sensitive: self.is_sensitive(),
            masked_labels: self.masked_labels.clone(),
        }
    }

    /// The path or glob for everything that it may read or write in other runs, for labels.
    pub(super) fn files(&self) -> &str {
        self.all_days_glob.as_deref().unwrap_or(&self.path)
    }

    /// Where the path is specified. `file` is the feature file.
    pub(super) fn span(&self, file: &str) -> DiagnosticSpan {
        DiagnosticSpan {
            path: file.to_owned(),
            at: self.at.clone(),
        }
    }
}

/// A file or secret that a scenario needs to run. The caller checks whether it exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequirement {
    pub kind: RequirementKind,
    /// The path, glob or secret reference, resolved in the environment.
    pub value: String,
    /// Where the feature file uses it.
    pub at: SpanTarget,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequirementKind {
    /// A file, or a directory of files.
    File,
    /// A glob that must match at least one file.
    Glob,
    /// A glob of a source with `since=last`. Its files may be moved away when they have been read.
    NewFiles,
    /// A directory, such as a Delta table.
    Directory,
    /// A file that a `@golden` names as input.
    GoldenInput,
    /// A file that a `@golden` names as expected output.
    Golden,
    Secret,
}
