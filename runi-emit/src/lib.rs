//! Exports pipelines as a SQL script or as a Rust crate.
//!
//! [`rust()`] writes a crate that runs a workspace on Runi's engine. [`sql()`] writes one
//! transactional script for DuckDB or PostgreSQL, which produces the same rows without Runi. A
//! construct that the database cannot express exactly is never approximated: it is reported
//! as an [`EmitGap`], and its scenario is left out, along with those downstream of it.
//! `docs/guides/emit-sql.md` lists what is supported.
//!
//! # Example
//!
//! ```
//! use runi_emit::{DuckDbDialect, EmitGap};
//! use runi_model::ir::Pipeline;
//!
//! /// A DuckDB script, provided that it covers everything that the pipelines do.
//! fn complete_script(pipelines: &[Pipeline]) -> Result<String, Vec<EmitGap>> {
//!     let script = runi_emit::sql(pipelines, &DuckDbDialect);
//!     if script.gaps.is_empty() {
//!         Ok(script.text)
//!     } else {
//!         Err(script.gaps)
//!     }
//! }
//! # assert!(complete_script(&[]).is_ok());
//! ```
//!
//! # Modules
//!
//! ```text
//! lower      pipelines → views, tables, assertions and outputs
//! translate  typed expressions and queries → SQL with the same meaning
//! dialect    the differences between the databases
//! script     wraps the statements of all scenarios in one transaction
//! rust       generates a crate
//! gaps       collects what the target cannot express
//! ```

mod dialect;
mod gaps;
mod lower;
mod quote;
mod rust;
mod script;
mod translate;

pub use dialect::{DuckDbDialect, PostgresDialect, ScriptDialect};
pub use runi_sql::resolved::Unsupported;
pub use rust::{RuniDependency, RuniSource, rust};

use runi_model::contract::OnFail;
use runi_model::diagnostic::{DiagnosticCode, Severity};
use runi_model::diagnostics::emit::REJECTED_INPUT;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{
    NodeId, Pipeline, RetractionInput, RowCondition, RowRoute, RowsNode, SinkNode, SourceNode,
    SourceOrigin, WriteMode,
};
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;
use std::fmt;

type EmitResult<T> = Result<T, Unsupported>;

/// Rejects the first case that applies.
fn reject(cases: &[(bool, &str)]) -> EmitResult<()> {
    match cases.iter().find(|(applies, _)| *applies) {
        Some((_, what)) => Err(Unsupported::new((*what).to_owned())),
        None => Ok(()),
    }
}

/// Rejects a source that a script cannot express.
fn check_source(pipeline: &Pipeline, source: &SourceNode) -> EmitResult<()> {
    reject(&[
        (
            pipeline.stream.is_some(),
            "a stream, because it keeps no checkpoint",
        ),
        (
            source.reads_only_new(),
            "`since=`, because it keeps no checkpoint",
        ),
        (
            source
                .contract
                .as_ref()
                .is_some_and(|binding| !binding.contract.renamed.is_empty()),
            "`@renamed_from`",
        ),
    ])
}

fn reject_nested_rules(field: &runi_model::contract::Field) -> EmitResult<()> {
    let mut nested = field.rules.nested.iter();
    if nested.any(|nested| nested.rules.value_rules().next().is_some()) {
        return Err(Unsupported::new("a rule on a nested field"));
    }
    Ok(())
}

/// Converts a bound of `@range` or `@length` to SQL. `literal` writes bounds that are not exact
/// numbers.
fn range_limit(
    limit: &str,
    ty: &DataType,
    literal: impl FnOnce(&str) -> EmitResult<String>,
) -> EmitResult<String> {
    let limit = limit.trim().trim_matches(['\'', '"']);
    let text = limit.replace('_', "");
    if !ty.is_numeric() || translate::is_float(ty) {
        return literal(&text);
    }
    // A cast would round the limit.
    let is_plain =
        text.parse::<f64>().is_ok() && text.bytes().all(|byte| b"+-.0123456789".contains(&byte));
    is_plain
        .then_some(text)
        .ok_or_else(|| Unsupported::new(format!("the limit `{limit}`")))
}

/// A construct that the generated script omits. A gap with an error code means that the
/// whole scenario was rejected.
#[derive(Debug, Clone)]
pub struct EmitGap {
    pub code: &'static DiagnosticCode,
    /// Where the construct is declared in the workspace.
    pub origin: SourceOrigin,
    pub message: String,
}

impl EmitGap {
    /// Whether the whole scenario was left out, rather than one of its settings.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        self.code.severity == Severity::Error
    }
}

impl fmt::Display for EmitGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            code,
            origin,
            message,
        } = self;
        let line = format!(
            "{}[{}]: {}:{}: {message}",
            code.severity.as_str(),
            code.id,
            origin.path,
            origin.line
        );
        f.write_str(&quote::one_line(&line))
    }
}

/// The result of [`sql()`].
#[derive(Debug, Clone)]
pub struct SqlScript {
    pub text: String,
    /// The gaps, which are also listed in the script's header comment.
    pub gaps: Vec<EmitGap>,
}

/// Compiles pipelines, given in any order, to a SQL script. A pipeline with an interval must be the
/// result of [`Pipeline::during`].
#[must_use]
pub fn sql(pipelines: &[Pipeline], dialect: &dyn ScriptDialect) -> SqlScript {
    let (scenarios, gaps) = lower_in_dependency_order(pipelines, dialect);
    SqlScript {
        text: script::write(&scenarios, &gaps, dialect),
        gaps,
    }
}

/// Lowers pipelines in dependency order, and skips those downstream of a rejected one.
fn lower_in_dependency_order(
    pipelines: &[Pipeline],
    dialect: &dyn ScriptDialect,
) -> (Vec<lower::LoweredScenario>, Vec<EmitGap>) {
    let graph = ScenarioGraph::new(
        pipelines
            .iter()
            .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
    );
    // The compiler has already rejected cycles.
    let order = graph
        .order(&(0..pipelines.len()).collect())
        .unwrap_or_else(|_| (0..pipelines.len()).collect());

    let (mut scenarios, mut gaps, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
    for (index, pipeline) in order
        .into_iter()
        .filter_map(|index| Some((index, pipelines.get(index)?)))
    {
        let lowered = match graph
            .upstream(index)
            .iter()
            .find(|writer| rejected.contains(*writer))
            .and_then(|at| pipelines.get(*at))
        {
            Some(writer) => {
                let message = format!(
                    "`{}` is not emitted, because it reads the output of `{}`",
                    pipeline.scenario, writer.scenario
                );
                Err(EmitGap {
                    code: &REJECTED_INPUT,
                    origin: pipeline.origin.clone(),
                    message,
                })
            }
            None => lower::lower(pipeline, pipelines, dialect),
        };

        match lowered {
            Ok((scenario, own)) => {
                gaps.extend(own);
                scenarios.push(scenario);
            }
            Err(gap) => {
                gaps.push(gap);
                rejected.push(index);
            }
        }
    }

    (scenarios, gaps)
}

/// The environment variable with the key for masks.
fn key_variable(pipeline: &Pipeline) -> EmitResult<String> {
    let reference = pipeline
        .mask_key
        .as_deref()
        .ok_or(Unsupported::new("a keyed mask without a `mask_key`"))?;
    let words = reference
        .trim_start_matches("secret://")
        .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    Ok(format!("RUNI_KEY_{}", words.to_ascii_uppercase()))
}

fn title(pipeline: &Pipeline) -> String {
    let during = pipeline
        .during
        .as_ref()
        .map(|interval| format!(", for {interval}"))
        .unwrap_or_default();
    format!(
        "Scenario: {}{during} ({}:{})",
        pipeline.scenario, pipeline.origin.path, pipeline.origin.line
    )
}

/// A step that only checks conditions.
fn conditions(then: Vec<RowCondition>, on_fail: OnFail, bindings: &SqlBindings) -> RowsNode {
    RowsNode {
        input: NodeId(0),
        uses: None,
        bindings: bindings.clone(),
        when: Vec::new(),
        actions: Vec::new(),
        then,
        on_fail,
    }
}

/// A schema in which each column can be null.
fn nullable_schema<'a>(columns: impl Iterator<Item = (&'a str, &'a DataType)>) -> Schema {
    Schema {
        columns: columns
            .map(|(name, ty)| Column {
                name: name.to_owned(),
                ty: ty.clone(),
                nullable: true,
            })
            .collect(),
    }
}

/// Candidates for a unique name: `name`, `name_2`, `name_3`, …
fn numbered(name: &str) -> impl Iterator<Item = String> {
    std::iter::once(name.to_owned()).chain((2..).map(move |number| format!("{name}_{number}")))
}

fn retraction_node(pipeline: &Pipeline, input: &RetractionInput) -> EmitResult<NodeId> {
    let node = pipeline.nodes.iter().find(|node| node.name == input.node);
    node.map(|node| node.id)
        .ok_or_else(|| Unsupported::new(format!("the missing step `{}`", input.node)))
}

/// The name of the scenario's interval, if `sink` appends it. Emitted code records it, and fails
/// instead of appending it twice. A quarantine is exempt, so that it blocks no other output.
fn appended_interval(pipeline: &Pipeline, sink: &SinkNode) -> Option<String> {
    let interval = pipeline.during.as_ref()?;
    (sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid)
        .then(|| format!("{}/{interval}", pipeline.slug))
}

/// What emitted code leaves out of a sink with `mode=append`.
fn append_omission(pipeline: &Pipeline, sink: &SinkNode) -> &'static str {
    if appended_interval(pipeline, sink).is_some() {
        "reruns of `mode=append`: if it runs twice for the same interval, it fails"
    } else {
        "the idempotency of `mode=append`: if it runs twice, it adds the rows twice"
    }
}

/// Whether the retractions of a sink leave tombstones. Those of an upsert do not if each run reads
/// its sources as a whole, because it then has the current version of each row.
fn remembers_retractions(pipeline: &Pipeline, sink: &SinkNode) -> bool {
    matches!(sink.mode, WriteMode::History { .. }) || pipeline.interval.is_some()
}
