//! Traces sensitive fields from their source files to all outputs, across scenarios.

use crate::workspace::Workspace;
use runi_model::contract::{Classification, Contract, Field, Mask, PrivacyRelease};
use runi_model::glob::{matcher, parents};
use runi_model::ir::{ColumnLineage, Pipeline, RowRoute, SinkNode};
use runi_model::location_pattern::LocationPattern;
use runi_model::sql::Influence;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A sensitive field, and every output that it reaches.
#[derive(Debug, Serialize)]
pub struct FieldReport {
    /// `Contract.field`.
    pub field: String,
    /// Such as `@pii(email)`.
    pub labels: Vec<String>,
    /// The categories of `@pii`, including those of nested fields, or else the name of the field.
    pub categories: BTreeSet<String>,
    /// The scenarios that it flows through.
    pub scenarios: BTreeSet<String>,
    pub outputs: Vec<FieldOutput>,
}

/// An output column that reveals something about a sensitive field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FieldOutput {
    pub scenario: String,
    /// The path or address.
    pub output: String,
    pub column: String,
    pub exposure: FieldExposure,
    /// The upstream output through which the field arrives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
}

/// What an output reveals about a sensitive field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum FieldExposure {
    Masked {
        mask: Mask,
    },
    /// The value itself. It is meant for these roles, or for everybody who may read data of this
    /// classification.
    Readable {
        roles: Vec<String>,
        classification: Option<Classification>,
    },
    /// What a step computed from it.
    Released(PrivacyRelease),
    /// Whether the field has a value, or how many have one.
    Presence,
    /// Invalid rows, with sensitive cells as `***`, or as they were read.
    Quarantine {
        raw: bool,
    },
}

impl FieldExposure {
    /// Combines this exposure with the `earlier` one in an upstream output.
    fn after(self, earlier: Option<&Self>) -> Self {
        let is_erased = matches!(&self, Self::Masked { mask } if mask.erases_value())
            || self == Self::Quarantine { raw: false };
        match earlier {
            None | Some(Self::Readable { .. } | Self::Quarantine { raw: true }) => self,
            Some(_) if is_erased => self,
            Some(earlier) => earlier.clone(),
        }
    }
}

/// All sensitive fields that scenarios read from outside the workspace, and then those that only
/// outputs have.
pub(super) fn fields(workspace: &Workspace, pipelines: &[Pipeline]) -> Vec<FieldReport> {
    let written: Vec<String> = pipelines.iter().flat_map(Pipeline::outputs).collect();
    let mut origins: BTreeMap<(String, String), (FieldReport, Vec<FieldFlowStep>)> =
        BTreeMap::new();
    for (at, pipeline) in pipelines.iter().enumerate() {
        for (view, path, contract) in sources(pipeline) {
            if written.iter().any(|written| reads(path, written)) {
                continue;
            }
            for field in &contract.fields {
                let Some(report) = field_report(contract, field) else {
                    continue;
                };
                let step = FieldFlowStep {
                    pipeline: at,
                    view: view.to_owned(),
                    column: field.name.clone(),
                    earlier: None,
                    via: None,
                };
                let key = (contract.name.clone(), field.name.clone());
                origins
                    .entry(key)
                    .or_insert_with(|| (report, Vec::new()))
                    .1
                    .push(step);
            }
        }
    }

    let mut fields: Vec<FieldReport> = origins
        .into_values()
        .map(|(mut report, steps)| {
            trace_field(workspace, pipelines, steps, &mut report);
            report
        })
        .collect();

    let known: BTreeSet<(String, String)> = fields
        .iter()
        .flat_map(|field| &field.outputs)
        .map(|output| (output.output.clone(), output.column.clone()))
        .collect();
    fields.extend(
        pipelines
            .iter()
            .flat_map(|pipeline| labeled_outputs(pipeline, &known)),
    );

    fields
}

/// The sensitive fields of outputs whose values do not come from a sensitive field.
fn labeled_outputs(pipeline: &Pipeline, known: &BTreeSet<(String, String)>) -> Vec<FieldReport> {
    let mut found = Vec::new();
    for sink in pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route != RowRoute::Invalid)
    {
        let Some(contract) = sink.contract.as_deref().map(|binding| &binding.contract) else {
            continue;
        };
        for column in sink
            .columns
            .iter()
            .filter(|column| !known.contains(&(sink.location.path.clone(), column.name.clone())))
        {
            let Some(mut report) = contract
                .field(&column.name)
                .and_then(|field| field_report(contract, field))
            else {
                continue;
            };

            let exposure = column.mask.clone().map_or_else(
                || readable(sink, &column.name),
                |mask| FieldExposure::Masked { mask },
            );
            report.scenarios.insert(pipeline.slug.clone());
            report
                .outputs
                .push(output(pipeline, sink, &column.name, exposure, None));
            found.push(report);
        }
    }

    found
}

/// Starts the report of a field. `None` if it is not sensitive.
fn field_report(contract: &Contract, field: &Field) -> Option<FieldReport> {
    let labels: Vec<String> = contract
        .labels_of(field)
        .iter()
        .map(ToString::to_string)
        .collect();
    let mut categories: BTreeSet<String> = field.pii_categories().cloned().collect();
    if categories.is_empty() {
        categories.insert(field.name.clone());
    }

    (!labels.is_empty()).then(|| FieldReport {
        field: format!("{}.{}", contract.name, field.name),
        labels,
        categories,
        scenarios: BTreeSet::new(),
        outputs: Vec::new(),
    })
}

/// The views, paths and contracts of the sources.
fn sources(pipeline: &Pipeline) -> impl Iterator<Item = (&str, &str, &Contract)> {
    pipeline.sources().filter_map(|(node, source)| {
        Some((
            node.name.as_str(),
            source.location.path.as_str(),
            &source.contract.as_deref()?.contract,
        ))
    })
}

/// Whether a source with this path or glob reads an output.
fn reads(source: &str, written: &str) -> bool {
    let [source, written] = [source, written].map(LocationPattern::new);
    if !source.may_share_account(&written) {
        return false;
    }

    let (source, written) = (source.canonical(), written.canonical());
    let (source, written) = (source.as_str(), written.as_str());
    source == written
        || parents(source).any(|parent| parent == written)
        || matcher(source).is_some_and(|glob| glob.is_match(written))
}

/// A column of a source that has the field.
#[derive(Clone)]
struct FieldFlowStep {
    pipeline: usize,
    view: String,
    column: String,
    /// The field's exposure in the source. `None` for the original value.
    earlier: Option<FieldExposure>,
    via: Option<String>,
}

fn trace_field(
    workspace: &Workspace,
    pipelines: &[Pipeline],
    mut steps: Vec<FieldFlowStep>,
    report: &mut FieldReport,
) {
    let mut seen = BTreeSet::new();
    while let Some(step) = steps.pop() {
        let Some(pipeline) = pipelines.get(step.pipeline) else {
            continue;
        };
        if !seen.insert((
            step.pipeline,
            step.view.clone(),
            step.column.clone(),
            format!("{:?}", step.earlier),
        )) {
            continue;
        }

        report.scenarios.insert(pipeline.slug.clone());
        let has_quarantine = pipeline
            .sinks
            .iter()
            .any(|sink| sink.route == RowRoute::Invalid);
        if pipeline.raw_quarantine && !has_quarantine {
            let scenario = pipeline.slug.clone();
            let output = format!(".runi/quarantine/{}", pipeline.slug);
            let exposure = FieldExposure::Quarantine { raw: true }.after(step.earlier.as_ref());
            report.outputs.push(FieldOutput {
                scenario,
                output,
                column: step.column.clone(),
                exposure,
                via: step.via.clone(),
            });
        }

        for sink in &pipeline.sinks {
            if sink.route == RowRoute::Invalid {
                let exposure = FieldExposure::Quarantine {
                    raw: pipeline.raw_quarantine,
                }
                .after(step.earlier.as_ref());
                report.outputs.push(output(
                    pipeline,
                    sink,
                    &step.column,
                    exposure,
                    step.via.clone(),
                ));
                continue;
            }

            let lineage = pipeline
                .lineage
                .iter()
                .find(|lineage| lineage.sink == sink.name);
            for column in lineage.into_iter().flat_map(|lineage| &lineage.columns) {
                let mut from = column
                    .from
                    .iter()
                    .filter(|(from, _)| from.view == step.view && from.column == step.column);
                let Some((_, influence)) = from.next() else {
                    continue;
                };
                let exposure =
                    exposure(workspace, pipeline, sink, column, *influence, &step.column)
                        .after(step.earlier.as_ref());
                report.outputs.push(output(
                    pipeline,
                    sink,
                    &column.column,
                    exposure.clone(),
                    step.via.clone(),
                ));

                for (at, reader) in pipelines.iter().enumerate() {
                    let views = sources(reader).filter(|(_, path, _)| {
                        reads(path, &sink.location.path)
                            || sink
                                .location
                                .partition_files(&sink.partition)
                                .is_some_and(|files| reads(path, &files))
                    });
                    steps.extend(views.map(|(view, ..)| FieldFlowStep {
                        pipeline: at,
                        view: view.to_owned(),
                        column: column.column.clone(),
                        earlier: Some(exposure.clone()),
                        via: Some(sink.location.path.clone()),
                    }));
                }
            }
        }
    }
}

fn output(
    pipeline: &Pipeline,
    sink: &SinkNode,
    column: &str,
    exposure: FieldExposure,
    via: Option<String>,
) -> FieldOutput {
    FieldOutput {
        scenario: pipeline.slug.clone(),
        output: sink.location.path.clone(),
        column: column.to_owned(),
        exposure,
        via,
    }
}

/// What a sink column reveals about the source column `field`.
fn exposure(
    workspace: &Workspace,
    pipeline: &Pipeline,
    sink: &SinkNode,
    column: &ColumnLineage,
    influence: Influence,
    field: &str,
) -> FieldExposure {
    if let Some(mask) = &column.mask {
        return FieldExposure::Masked { mask: mask.clone() };
    }
    if influence == Influence::Count {
        return FieldExposure::Presence;
    }

    let facts = workspace
        .scenarios()
        .map(|(_, facts)| facts)
        .find(|facts| facts.slug == pipeline.slug);
    let is_released = |release: &&PrivacyRelease| release.field.rsplit('.').next() == Some(field);
    let release = facts
        .into_iter()
        .flat_map(|facts| &facts.releases)
        .map(|facts| &facts.release)
        .find(is_released);

    match release.filter(|_| influence != Influence::Identity) {
        Some(release) => FieldExposure::Released(release.clone()),
        None => readable(sink, &column.column),
    }
}

fn readable(sink: &SinkNode, column: &str) -> FieldExposure {
    let contract = sink.contract.as_deref().map(|binding| &binding.contract);
    let field = contract.and_then(|contract| Some((contract, contract.field(column)?)));
    FieldExposure::Readable {
        roles: field
            .map(|(_, field)| field.sensitivity.access.clone())
            .unwrap_or_default(),
        classification: field.and_then(|(contract, field)| Some(contract.secret_level(field)?.0)),
    }
}
