//! The intermediate representation of pipelines: one checked scenario in one environment.
//!
//! All references are resolved: names are node ids, reusable steps are expanded, contracts and
//! masks are attached. The engine reads no files except the data.

mod adbc;
mod address;
mod capabilities;
mod cdc;
mod column_match;
mod connector_type;
mod database;
mod during;
mod golden;
mod http;
mod kafka;
mod location;
mod metadata;
mod partitions;
mod plugin;
mod resources;
mod shape;
mod sheet;
mod sink;
mod snowflake;
mod stream;
mod table_name;
mod write_mode;

pub use adbc::AdbcUrl;
pub use address::canonical_address;
pub(crate) use address::storage_account;
pub use capabilities::{Capabilities, NonFiniteFloats, RowEncoding, StorageKind};
pub use cdc::{COMMIT_TIME_FIELD, DELETED_FIELD};
pub use column_match::SourceColumnMatch;
pub use connector_type::{CONNECTOR_TYPES, ConnectorType, is_default_argument};
pub use database::DatabaseSystem;
pub use during::is_interval_template;
pub use golden::{GoldenMode, GoldenNode, InvalidTolerance, METRICS, SyntheticNode, Tolerance};
pub use http::{HttpRequest, MoreFlag, PageHint, Pagination, SuccessField, is_credential};
pub use kafka::{KAFKA, KafkaUrl, MessageFormat, TopicOptions};
pub use location::{
    Compression, CsvDialect, DataLocation, OBJECT_SCHEMES, POSTGRES, RecordFormat, StorageFormat,
    database, has_password, is_bucket, path_in_location, scheme, userinfo,
};
pub use metadata::MetadataColumn;
pub use partitions::is_partition_file;
pub use plugin::{
    PLUGIN, Plugin, PluginFiles, PluginFunction, PluginLimits, PluginProgram, PluginReturn,
    PluginType, TypedNames, plugins_in, plugins_in_mut,
};
pub use resources::{DEFAULT_MEMORY, ResourceRequest, RunPriority};
pub use shape::{
    AmbiguousTime, ColumnLayout, DateOrder, FileOptions, FixedColumn, FixedWidth, TimeTravel,
    UTF_8_SIG, UTF_16, ValueNotation,
};
pub use sheet::{CellRange, MergedCells, SHEET_COLUMNS, SheetOptions, column_letters};
pub use sink::{RetractionInput, RowRoute, SinkColumn, SinkNode, UpstreamSink};
pub use snowflake::{SnowflakeAuthenticator, SnowflakeUrl};
pub use stream::{EventTime, StreamSource, StreamSpec, StreamWindow, WindowKind, WindowUpdates};
pub use table_name::TableName;
pub use write_mode::{VALID_FROM, VALID_TO, WriteMode};

use crate::contract::{Contract, Mask, OnFail};
use crate::document::DocumentVersion;
use crate::interval::IntervalUnit;
use crate::scalar::{Duration, Percent};
use crate::schedule::Schedule;
use crate::schema::Schema;
use crate::sql::{ColumnRef, Influence, LineageCertainty, SqlBindings};
use crate::zone::Zone;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

/// The source position of an item, for messages at run time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct SourceOrigin {
    /// Workspace-relative path.
    pub path: String,
    /// In bytes.
    pub offset: u32,
    /// Counted from 1.
    pub line: u32,
}

/// Index into [`Pipeline::nodes`]. A node's inputs have smaller ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u32);

impl NodeId {
    #[must_use]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// One scenario, ready to run. It serializes to a versioned JSON document, which an engine on
/// another node can read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Pipeline {
    pub version: DocumentVersion<1>,
    pub feature: String,
    pub scenario: String,
    /// [`crate::name::slug`] of the scenario. File names and selectors use it.
    pub slug: String,
    /// For a part of a scenario that `@materialize` splits, the slug of that scenario, which selects
    /// all of its parts. The last part has this slug itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
    pub origin: SourceOrigin,
    pub layer: Option<String>,
    pub domain: Option<String>,
    pub herd: Option<String>,
    pub labels: Vec<String>,
    pub environment: String,
    /// The variables and plugin functions that the scenario's SQL uses. Its inline steps have the
    /// same bindings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub variables: SqlBindings,
    /// The unit of `@interval`. If set, paths and SQL contain `${start}` and `${end}` until
    /// [`Pipeline::during`] replaces them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<IntervalUnit>,
    /// The `zone=` of `@interval`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_zone: Option<Zone>,
    /// How many intervals before the last complete one are loaded again, to catch late rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lookback: Option<NonZeroU16>,
    /// The paths of the datasets that a source reads under another path, such as a glob. They may
    /// contain `${start}` or `${end}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstream_paths: Vec<(NodeId, String)>,
    /// The sinks whose outputs each source reads, among all scenarios of the workspace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstream_sinks: Vec<(NodeId, UpstreamSink)>,
    /// Whether a downstream scenario of the workspace adds to its earlier rows, and so has to
    /// recognize a batch that this one delivers again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_incremental_readers: bool,
    /// When a cluster triggers the scenario.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// The retry policy for transient failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<ScenarioRetry>,
    /// The maximum duration of a run. A run that exceeds it fails and publishes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// The resources that a run requests in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequest>,
    /// The resource requests of steps that run in their own slices, by node name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub step_resources: BTreeMap<String, ResourceRequest>,
    /// The interval that it processes, such as `2026-01-05`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during: Option<String>,
    /// The [`Pipeline::locations`] before [`Pipeline::during`] replaced their `${start}` and
    /// `${end}`. Empty unless it was called.
    #[serde(skip)]
    pub unbound_locations: Vec<DataLocation>,
    /// The streaming configuration. `None` if all sources are bounded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream: Option<StreamSpec>,
    /// Sources and steps in topological order.
    pub nodes: Vec<PipelineNode>,
    pub sinks: Vec<SinkNode>,
    /// Checks of `Then` lines, applied to the rows that reach the sinks of a node. If the result is
    /// false, the row is quarantined at the stage `then`; null passes.
    pub checks: Vec<CheckNode>,
    pub quality: Vec<QualityNode>,
    pub asserts: Vec<AssertNode>,
    pub alerts: Vec<AlertNode>,
    pub goldens: Vec<GoldenNode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synthetic: Option<SyntheticNode>,
    /// The reference of the secret key for hashes and tokens; `None` when no mask needs one.
    pub mask_key: Option<String>,
    /// The reference of the secret key for `encrypt`; `None` when no mask needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_key: Option<String>,
    /// Whether the herd allows unmasked rows in the quarantine.
    pub raw_quarantine: bool,
    pub lineage: Vec<SinkLineage>,
}

/// `@retry(times=3, backoff=30s)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioRetry {
    /// The maximum number of retries.
    pub times: u32,
    /// The delay before the first retry. It doubles with each further retry.
    pub backoff: Duration,
}

impl ScenarioRetry {
    pub const BACKOFF: Duration = Duration { ms: 30_000 };
}

impl Pipeline {
    /// A pipeline without a feature and without nodes.
    #[must_use]
    pub fn new(
        scenario: impl Into<String>,
        origin: SourceOrigin,
        environment: impl Into<String>,
    ) -> Self {
        Self {
            scenario: scenario.into(),
            origin,
            environment: environment.into(),
            ..Self::default()
        }
    }

    /// The slug of the scenario as it is written, which all of its parts share.
    #[must_use]
    pub fn written_slug(&self) -> &str {
        self.part_of.as_deref().unwrap_or(&self.slug)
    }

    /// Whether it is a part that stores a materialized step for later parts.
    #[must_use]
    pub fn stores_step(&self) -> bool {
        self.written_slug() != self.slug
    }

    /// The name of a node.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> &str {
        self.nodes.get(id.index()).map_or("", |node| &node.name)
    }

    /// The references of all keys that the run needs.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.mask_key
            .iter()
            .chain(&self.encryption_key)
            .chain(self.locations().filter_map(DataLocation::encryption_key))
    }

    /// Whether a source reads an earlier output of the same scenario: `type=previous`.
    #[must_use]
    pub fn reads_previous(&self) -> bool {
        self.sources().any(|(_, source)| source.previous)
    }

    /// Whether a run resumes from a checkpoint, as streams and incremental sources do.
    #[must_use]
    pub fn has_checkpoints(&self) -> bool {
        self.stream.is_some() || self.sources().any(|(_, source)| source.reads_only_new())
    }

    /// Whether this scenario or a downstream one must recognize an input that was touched or copied.
    /// Only the hash of its content allows that.
    #[must_use]
    pub fn compares_input_contents(&self) -> bool {
        self.has_incremental_readers
            || self.interval.is_some()
            || self.has_checkpoints()
            || self.reads_previous()
            || self.sinks.iter().any(|sink| sink.mode.is_incremental())
    }

    pub fn sources(&self) -> impl Iterator<Item = (&PipelineNode, &SourceNode)> {
        self.nodes.iter().filter_map(|node| {
            if let NodeKind::Source(source) = &node.kind {
                Some((node, source))
            } else {
                None
            }
        })
    }

    /// The locations of all sources and sinks.
    pub fn locations(&self) -> impl Iterator<Item = &DataLocation> {
        self.sources()
            .map(|(_, source)| &source.location)
            .chain(self.sinks.iter().map(|sink| &sink.location))
    }

    /// Paths that the sources read, apart from earlier outputs of the same scenario, with their
    /// formats. Some are directories or globs.
    pub fn inputs(&self) -> impl Iterator<Item = (&str, RecordFormat)> {
        self.sources()
            .filter(|(_, source)| !source.previous)
            .map(|(_, source)| {
                (
                    source.location.path.as_str(),
                    source.location.format.record_format(),
                )
            })
    }

    /// The scenario's herd in a cluster. Defaults to the slug of the workspace name.
    #[must_use]
    pub fn herd_in(&self, workspace: &str) -> String {
        self.herd
            .clone()
            .unwrap_or_else(|| crate::name::slug(workspace))
    }

    /// The directory that an agent mounts as `.runi` for this scenario's runs, relative to the
    /// `.runi` of its data directory.
    #[must_use]
    pub fn cluster_state(&self, workspace: &str) -> String {
        Self::cluster_state_of(workspace, &self.environment, &self.slug)
    }

    /// [`Pipeline::cluster_state`] for the scenario with this `slug`, which may no longer exist.
    #[must_use]
    pub fn cluster_state_of(workspace: &str, environment: &str, slug: &str) -> String {
        format!(
            "cluster/{}/{}/{slug}",
            crate::name::slug(workspace),
            crate::name::slug(environment)
        )
    }

    /// Paths that the sinks write. A directory with partitions is followed by the glob of its
    /// files.
    pub fn outputs(&self) -> impl Iterator<Item = String> {
        self.sinks
            .iter()
            .flat_map(|sink| {
                [
                    Some(sink.location.path.clone()),
                    sink.location.partition_files(&sink.partition),
                ]
            })
            .flatten()
    }
}

impl SourceNode {
    /// Whether the source is incremental (`since=`).
    #[must_use]
    pub fn reads_only_new(&self) -> bool {
        self.only_new || self.since.is_some()
    }

    /// Whether a dangling symbolic link counts as a missing file. A source with `since=last` reads
    /// it once it arrives, and the output that `type=previous` reads may not exist yet.
    #[must_use]
    pub fn skips_dangling_links(&self) -> bool {
        self.only_new || self.previous
    }
}

/// A view: a source or a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PipelineNode {
    pub id: NodeId,
    /// The unique name of the view.
    pub name: String,
    pub schema: Schema,
    pub kind: NodeKind,
    /// The contract for its output rows (`@contract` of a step). For sources see
    /// [`SourceNode::contract`].
    pub contract: Option<Arc<ContractBinding>>,
    /// Output columns that are masked in the quarantine.
    pub sensitive: Vec<String>,
    pub origin: SourceOrigin,
}

/// A contract attached to a source, step or sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContractBinding {
    pub contract: Contract,
    /// [`Contract::hash`], computed once.
    pub hash: String,
}

impl ContractBinding {
    /// Identifies this version of the contract in outputs: `NAME@HASH`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}@{}", self.contract.name, self.hash)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    Source(SourceNode),
    Rows(RowsNode),
    /// `select`.
    Query(QueryNode),
}

/// A node that reads rows from a location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceNode {
    pub location: DataLocation,
    /// The contract for each row. Without one, the schema is that of the file (for CSV, all columns
    /// are strings).
    pub contract: Option<Arc<ContractBinding>>,
    /// Whether the compiler has derived the contract from a sink that declares none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_inferred_contract: bool,
    /// Whether it reads a materialized step, whose contract an earlier part has checked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_materialized_step: bool,
    /// Whether it reads only files, or versions of a Delta table, that no successful run of the
    /// scenario has read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_new: bool,
    /// What `since=last` does with a file that repeats another one, if a sink appends.
    #[serde(default, skip_serializing_if = "CopyPolicy::is_default")]
    pub copies: CopyPolicy,
    /// The cursor of an incremental source, which leaves out the rows that earlier successful runs
    /// have read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<IncrementalCursor>,
    /// Whether it reads the previous output of a sink in the same scenario. It is empty in the
    /// first run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub previous: bool,
    /// Whether it has `pushdown=false`, so that a run does not trust the statistics of its files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disables_pushdown: bool,
    /// Whether the compiler has proved that the outputs of an interval depend only on the rows of
    /// this source within `[$start, $end)`. Otherwise a change in any interval can affect them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confined_to_interval: bool,
    /// The columns that confine the source to the interval. If it is not confined, those that the
    /// scenario compares with `$start` or `$end`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub time_columns: Vec<String>,
    #[serde(default, skip_serializing_if = "Lookahead::is_none")]
    pub lookahead: Lookahead,
}

/// The value of `copies=`: what happens to a new file that repeats the records of another one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyPolicy {
    /// The run fails.
    #[default]
    Fail,
    /// It is skipped if the other file has its entire content. Any other copy fails the run.
    Skip,
    /// Its rows are new.
    Load,
}

impl CopyPolicy {
    pub const ALL: [Self; 3] = [Self::Fail, Self::Skip, Self::Load];

    /// The value as it is written in a source.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Fail => "fail",
            Self::Skip => "skip",
            Self::Load => "load",
        }
    }

    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How far beyond its end an interval reads a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lookahead {
    /// It reads no later rows, or does not select rows by `$start` or `$end`.
    #[default]
    None,
    /// It reads rows of at most this many later intervals.
    Intervals(u16),
    /// It selects rows by `$start` or `$end`, but the compiler has found no upper bound.
    Unbounded,
}

impl Lookahead {
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// The cursor of an incremental source: `since=updated_at, lookback=1d`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementalCursor {
    /// The column with increasing values.
    pub column: String,
    /// Replaces the default overlap between runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lookback: Option<CursorLookback>,
}

/// How far below the greatest value of a cursor a late row is still found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CursorLookback {
    /// For a date or a timestamp.
    Time(Duration),
    /// For an integer.
    Values(u64),
}

/// An expanded row-level step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsNode {
    pub input: NodeId,
    /// The reusable step from which it was expanded, as `Name@version`.
    pub uses: Option<String>,
    pub bindings: SqlBindings,
    /// Guards. A row is chosen if all are true; null counts as false.
    pub when: Vec<RowCondition>,
    pub actions: Vec<RowAction>,
    /// Conditions for the chosen rows that remain. False fails, null passes.
    pub then: Vec<RowCondition>,
    /// The policy for rows for which a condition or the evaluation fails.
    pub on_fail: OnFail,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCondition {
    /// The title, or the expression if there is none.
    pub title: String,
    /// SQL over the columns at that point.
    pub sql: String,
}

/// An action on the chosen rows. Targets are resolved column names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowAction {
    /// Simultaneous assignments, as `(column, sql)`. New columns are added at the end.
    Assign(Vec<(String, String)>),
    /// `(old, new)`.
    Rename(Vec<(String, String)>),
    DropColumns(Vec<String>),
    /// The remaining columns, in this order.
    KeepColumns(Vec<String>),
    /// Removes the chosen rows for which this is true, and counts them as filtered.
    DropWhere(String),
    /// Removes the chosen rows for which this is not true, and counts them as filtered.
    KeepWhere(String),
}

/// A set-level step: a `select` over one or more views.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryNode {
    pub sql: String,
    /// The reusable step from which it was expanded, as `Name@version`.
    pub uses: Option<String>,
    pub bindings: SqlBindings,
    /// The views that the query reads, as `(name in the SQL, node)`. Includes `input` if the query
    /// reads it.
    pub views: Vec<(String, NodeId)>,
    /// Conditions for the output rows.
    pub then: Vec<RowCondition>,
    /// The policy for rows that break a condition.
    pub on_fail: OnFail,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_group: Option<MinGroup>,
}

/// `@min_group(size, of=column)`: a `select` leaves out groups with fewer distinct values of the
/// column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinGroup {
    pub size: u64,
    /// `column` or `view.column`.
    pub of: String,
}

/// The check in a `Then` line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckNode {
    /// The node whose rows are checked.
    pub input: NodeId,
    pub condition: RowCondition,
    pub origin: SourceOrigin,
}

/// A `@quality` threshold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityNode {
    /// The source; `None` means each source.
    pub of: Option<NodeId>,
    /// The maximum share of quarantined rows, over all stages up to the first set-level step.
    pub max_invalid: Option<Percent>,
    /// The minimum number of valid rows.
    pub min_rows: Option<u64>,
    pub origin: SourceOrigin,
}

/// An `@assert` over the row counts of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssertNode {
    pub condition: RowCondition,
    pub origin: SourceOrigin,
}

/// The event that sends an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertEvent {
    /// A `@quality` or `@freshness` was not satisfied.
    Quality,
    /// An `@assert` was false.
    Assert,
    /// Rows were quarantined.
    Invalid,
    /// The columns of a source differed from its contract.
    Drift,
    /// The run failed, or a `@quality` or an `@assert` was not satisfied.
    Failure,
    /// Every event.
    Any,
}

impl AlertEvent {
    pub const ALL: [Self; 6] = [
        Self::Quality,
        Self::Assert,
        Self::Invalid,
        Self::Drift,
        Self::Failure,
        Self::Any,
    ];

    /// The name in a feature.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Quality => "quality",
            Self::Assert => "assert",
            Self::Invalid => "invalid",
            Self::Drift => "drift",
            Self::Failure => "failure",
            Self::Any => "any",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertNode {
    pub on: AlertEvent,
    /// A path, to which JSON lines are appended, or an http(s) address, to which JSON is posted.
    pub target: String,
    pub origin: SourceOrigin,
}

impl AlertNode {
    /// Whether the target is an HTTP(S) URL rather than a file.
    #[must_use]
    pub fn is_webhook(&self) -> bool {
        self.target.starts_with("http://") || self.target.starts_with("https://")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkLineage {
    pub sink: String,
    pub columns: Vec<ColumnLineage>,
}

/// The lineage of one column, back to the sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnLineage {
    pub column: String,
    /// Source columns, and how each influences the value.
    pub from: Vec<(ColumnRef, Influence)>,
    pub certainty: LineageCertainty,
    pub mask: Option<Mask>,
}
