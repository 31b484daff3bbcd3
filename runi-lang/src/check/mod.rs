//! Checks contracts and scenarios, and builds pipelines from the scenarios that pass.
//!
//! `scenario` turns a scenario into typed nodes. Each node has a schema, the labels of every
//! column, and the source columns that each column is derived from. [`check_feature`] keeps the
//! diagnostics, [`build_pipelines`] the nodes. The first uses only the *signatures* of steps in
//! other files, the second inlines their bodies.
//!
//! ```text
//! feature           a feature file: its scenarios and reusable steps
//! scenario          the data flow of a scenario, and its sources
//! steps             its steps
//! sources           columns of sources, references between them
//! references        sources that get their location or columns from a sink
//! previous          sources that read what a sink held before
//! since             incremental sources
//! location          arguments and paths of sources and sinks
//! window            SQL for windows
//! increments        whether batches give the rows of one run, and what sinks retract
//! stream            the sources and the window of a stream
//! stream_sinks      what else a stream cannot have: sinks, keys and tags
//! stream_updates    whether the sinks can replace the rows of a window, for `late=update`
//! cdc               CDC streams that mirror a PostgreSQL table
//! rows, query       row-level steps, `select` steps
//! resolve           which definition a step refers to, and its arguments
//! inline            a reusable step as a node of a pipeline
//! interval          scenarios with `@interval`
//! sinks             switches, contracts and rows of sinks
//! sink_columns      the columns that a sink writes, and their masks
//! write_mode        what a sink does with the rows that its table has
//! topics            the keys and the columns of topics
//! conformance       whether columns satisfy a contract
//! leaks, policy     sensitive values that are not masked, or not as the herd requires
//! choices           rows selected by sensitive values, and the sinks that reveal them
//! release           `@release`: declassified results of steps
//! extras            thresholds, assertions, alerts, goldens, examples, names in prose
//! materialized      whether the parts of a cut scenario write the same rows as the whole
//! unused            steps that nothing reads
//! golden_mode       how a golden is compared, and the rows of its table before the run
//!
//! datasets          what the readers of a sink can see of it
//! inferred          contracts that are derived from a sink
//! reader_columns    whether the contract of a reader fits the columns of the writer
//! reusable          a reusable step in its own file
//! contract          a contract on its own
//! validation        a pipeline that checks a file against a contract
//! across_scenarios  layers, targets and labels across scenarios
//! labeled           labeled data that other scenarios may read
//! computed          what a scenario reveals about sensitive columns computed upstream
//! rows_between      rows that another scenario selected by sensitive values
//! nested_outputs    sources that also match the `outputs` of an environment
//! shared_keys       herds that mask with the same key
//! paths             the paths of a scenario, without checking it
//! views             the columns of each source and step, for editors
//!
//! ctx               the current file, the workspace, the engine, and the diagnostics
//! column, labels    columns with their origins, and why they are sensitive
//! origins           the source columns of a column
//! literal           typed literals
//! generalise        whether `@mask(generalise)` changes the values of a type
//! glob, file_set    path patterns, and whether two of them can match the same file
//! ```

mod across_scenarios;
mod api;
mod cdc;
mod choices;
mod column;
mod column_match;
mod computed;
mod conformance;
mod contract;
mod ctx;
mod datasets;
mod extras;
mod feature;
mod file_set;
mod flow;
mod generalise;
pub(crate) mod glob;
mod golden_mode;
mod increments;
mod inferred;
mod inline;
mod interval;
mod labeled;
mod labels;
mod leaks;
mod literal;
pub(crate) mod location;
mod masked_again;
mod materialized;
mod nested_outputs;
mod origins;
mod paths;
mod policy;
mod previous;
mod query;
mod reader_columns;
mod references;
mod release;
mod resolve;
mod reusable;
mod rows;
mod rows_between;
mod scenario;
mod shape_fields;
mod shared_keys;
mod since;
mod sink_columns;
mod sinks;
mod sources;
mod steps;
mod stream;
mod stream_sinks;
mod stream_updates;
mod topics;
mod unused;
mod upstream_masks;
mod validation;
mod views;
mod window;
mod write_mode;

pub use across_scenarios::check_across_scenarios;
pub use api::{
    CheckedFeature, ContractEntry, EndpointFacts, ParamSig, RequirementKind, RunRequirement,
    ScenarioFacts, StepEntry, StepKey, StepShape, WorkspaceLookup, step_entry,
};
pub use contract::check_contract;
pub(crate) use datasets::infer_datasets;
pub use datasets::{DatasetEntry, DatasetKey, DatasetLinks, SinkKeys};
pub(crate) use feature::{ScenarioForm, build_checked_pipelines};
pub use feature::{build_pipelines, check_feature, step_flows};
pub use flow::StepFlows;
pub(crate) use inferred::generate_contract;
pub use labeled::{LinkResolver, SensitiveColumns};
pub use literal::{LiteralError, parse as parse_literal};
pub(crate) use location::PUSHDOWN;
pub use location::normalize_path;
pub use paths::{ScenarioPaths, paths};
pub(crate) use release::check_expiry;
pub use sources::is_never_null;
pub(crate) use upstream_masks::{DerivedFromMasks, derived_from_masks};
pub use validation::validation;
pub(crate) use views::{ColumnFacts, columns_of_views, definition_of};
