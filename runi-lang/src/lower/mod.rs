//! Lowers the tree of one file to its model.
//!
//! Everything that one file alone decides is checked here: duplicates, unknown tags and arguments,
//! the forms of a `@do`, the widths of tables. A value that cannot be read is reported and left out
//! of the model, so that no later check sees half of it.

mod action;
mod args;
mod context;
mod contract;
mod cursor;
mod examples;
mod field;
mod implicit;
mod legacy;
mod materialize;
mod scenario;
mod scenario_tags;
mod schedule;
mod sql;
mod step;
mod types;

use crate::ast::{ContractFile, FeatureFile, ItemSpans, ScenarioDef, Spanned, StepDef};
use crate::syntax::{FileKind, ParsedTree, SyntaxKind, parse};
use context::LowerContext;
pub(crate) use context::children;
use runi_model::contract::Field;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::{duplicate_scenario, duplicate_step};
use runi_model::name::slug;
use runi_model::types::DataType;
use std::sync::Arc;

/// The contents of one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoweredFile {
    pub items: FileItems,
    /// The problems that parsing and lowering found.
    pub diagnostics: Vec<Diagnostic>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileItems {
    Contracts(ContractFile),
    Feature(Arc<FeatureFile>),
}

impl FileItems {
    /// The feature, or `None` for a contract file.
    #[must_use]
    pub fn feature(&self) -> Option<&Arc<FeatureFile>> {
        match self {
            Self::Contracts(_) => None,
            Self::Feature(file) => Some(file),
        }
    }

    /// The ranges of the items.
    #[must_use]
    pub fn spans(&self) -> &ItemSpans {
        match self {
            Self::Contracts(file) => &file.spans,
            Self::Feature(file) => &file.spans,
        }
    }
}

/// Parses and lowers a file. `path` is relative to the workspace.
#[must_use]
pub fn read_model(path: &str, kind: FileKind, text: &str) -> LoweredFile {
    let tree = parse(text, kind);
    match kind {
        FileKind::Contract => {
            let (file, diagnostics) = contracts(path, &tree);
            LoweredFile {
                items: FileItems::Contracts(file),
                diagnostics,
            }
        }
        FileKind::Feature => {
            let (file, diagnostics) = feature(path, &tree);
            LoweredFile {
                items: FileItems::Feature(Arc::new(file)),
                diagnostics,
            }
        }
    }
}

/// Parses a type in contract syntax.
#[must_use]
pub fn parse_type(text: &str) -> Option<DataType> {
    if text.contains(['\n', '\r']) || text.len() > 100_000 {
        return None;
    }
    let source = format!("Contract: C\n  f {text}\n");
    let parsed = parse(&source, FileKind::Contract);
    let (mut file, problems) = contracts("", &parsed);
    let field = file.contracts.pop()?.fields.pop()?;
    // In a contract, tags and a description can follow a type. Here they are invalid.
    (problems.is_empty() && field == Field::new("f", field.ty.clone())).then_some(field.ty)
}

/// Lowers a `.dsl` file. `path` is relative to the workspace; the diagnostics include those of the
/// parser.
#[must_use]
pub fn feature(path: &str, parse: &ParsedTree) -> (FeatureFile, Vec<Diagnostic>) {
    let mut cx = LowerContext::new(path, parse);
    let mut file = FeatureFile::default();

    for item in parse.syntax().children() {
        match item.kind() {
            SyntaxKind::Feature => {
                let title = context::title(&item);
                if let Some(first) = &file.name {
                    let range = title
                        .as_ref()
                        .map_or(item.text_range(), |title| title.range);
                    cx.duplicate(range, "`Feature:`", first.range);
                    continue;
                }
                file.doc = context::doc(&item);
                file.name = title;
                for tag in context::tags(&item) {
                    cx.misplaced(
                        &tag,
                        "put it below a `Scenario:` or `Step:`; a feature has no tags",
                    );
                }
            }
            SyntaxKind::Scenario => {
                let Some(scenario) = scenario::scenario(&mut cx, &item) else {
                    continue;
                };
                for unit in scenario.units() {
                    declare_scenario(&mut cx, &mut file, unit);
                }
                file.scenarios.push(scenario);
            }
            SyntaxKind::StepDef => {
                let Some(step) = step::definition(&mut cx, &item) else {
                    continue;
                };
                let name = step.display_name();
                if let Some(first) = file
                    .steps
                    .iter()
                    .find(|first| step_key(first) == step_key(&step))
                {
                    cx.report(duplicate_step(
                        cx.span(step.name.range),
                        &name,
                        cx.span(first.name.range),
                    ));
                }
                file.spans
                    .0
                    .entry(format!("Step/{name}"))
                    .or_insert(step.name.range);
                file.steps.push(step);
            }
            _ => {}
        }
    }

    // Models stay in memory, and most files have only one of these large items.
    file.scenarios.shrink_to_fit();
    (file, cx.finish())
}

/// Records the ranges of a scenario, and reports it if the file has another one with its name.
fn declare_scenario(cx: &mut LowerContext<'_>, file: &mut FeatureFile, scenario: &ScenarioDef) {
    let name = &scenario.name;
    if let Some(first) = file.units().find(|first| first.name.value == name.value) {
        cx.report(duplicate_scenario(
            cx.span(name.range),
            &name.value,
            &slug(&name.value),
            cx.span(first.name.range),
        ));
    }
    file.spans
        .0
        .entry(format!("Scenario/{}", name.value))
        .or_insert(name.range);

    // An inferred contract has the name of its sink.
    for sink in &scenario.sinks {
        if sink.args.named("contract").is_none() {
            file.spans.0.entry(sink.base_name()).or_insert(sink.range);
        }
    }
}

/// The name, version and domain of a step, which identify it.
fn step_key(step: &StepDef) -> (&str, Option<u32>, Option<&str>) {
    let domain = step
        .module
        .domain
        .as_ref()
        .map(|domain| domain.value.as_str());
    (
        &step.name.value,
        step.version.as_ref().map(|version| version.value),
        domain,
    )
}

/// Lowers a `.contract` file. `path` is relative to the workspace; the diagnostics include those of
/// the parser.
#[must_use]
pub fn contracts(path: &str, parse: &ParsedTree) -> (ContractFile, Vec<Diagnostic>) {
    let mut cx = LowerContext::new(path, parse);
    let mut file = ContractFile::default();
    for item in children(&parse.syntax(), SyntaxKind::Contract) {
        let Some(Spanned { value: name, range }) = context::name(&item) else {
            continue;
        };
        if cx.declare(&mut file.spans, name.clone(), range, "the contract") {
            file.contracts
                .push(contract::contract(&mut cx, &item, name, &mut file.spans));
        }
    }

    file.contracts.shrink_to_fit();
    (file, cx.finish())
}
