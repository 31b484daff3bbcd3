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

use runi_model::diagnostic::{DiagnosticCode, Severity};
use runi_model::diagnostics::emit::REJECTED_INPUT;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{Pipeline, SourceOrigin};
use std::fmt;

type EmitResult<T> = Result<T, Unsupported>;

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
