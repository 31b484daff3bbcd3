//! What a run reads, computes and writes.
//!
//! This module is the allowlist of what receivers can see: names from the workspace, and numbers.
//! Error messages, partition paths and checkpoints are excluded, because they can contain row
//! values.

use crate::Attributes;
use crate::names::{DatasetNamer, dataset_location};
use runi_model::contract::OnFail;
use runi_model::ir::{ContractBinding, NodeKind, Pipeline, SinkNode};
use runi_model::record::{
    DistributionRecord, FileRecord, RuleCount, RunRecord, StageRecord, StreamRecord, TaskSummary,
};
use runi_model::schema;
use runi_model::sql::{Influence, LineageCertainty};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A summary of what a run read, computed and wrote. Unknown strings are empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkSummary {
    pub domain: String,
    pub inputs: Vec<DatasetTelemetry>,
    pub outputs: Vec<DatasetTelemetry>,
    pub(crate) interval: String,
    /// The run ID in the run record, which also appears in quarantined rows.
    pub(crate) record: String,
    /// The error code, if the run failed.
    pub(crate) error: String,
    pub(crate) duration_ms: u64,
    pub(crate) stages: Vec<StageTelemetry>,
    pub(crate) checks: Vec<CheckTelemetry>,
    /// The stream metrics. `None` for a batch run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stream: Option<StreamTelemetry>,
    /// `None` for a local run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) distribution: Option<DistributionTelemetry>,
}

/// The exported subset of a [`DistributionRecord`], which has already left out what could reveal
/// sensitive values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DistributionTelemetry {
    pub total: TaskSummary,
    pub executor_count: u64,
    pub lost_executors: u64,
    pub restarted_jobs: u64,
    pub executors: Vec<ExecutorTelemetry>,
    pub stages: Vec<JobStageTelemetry>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExecutorTelemetry {
    pub name: String,
    pub slots: u64,
    pub is_lost: bool,
    pub tasks: TaskSummary,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct JobStageTelemetry {
    pub job: String,
    /// `None` for all stages of the job.
    pub stage: Option<u64>,
    pub tasks: TaskSummary,
}

impl DistributionTelemetry {
    pub(crate) fn of(record: &DistributionRecord) -> Self {
        let executors = record.executors.iter().map(|executor| ExecutorTelemetry {
            name: executor.name.clone(),
            slots: executor.slots,
            is_lost: executor.is_lost,
            tasks: executor.summary,
        });
        let stages = record.stages.iter().map(|stage| JobStageTelemetry {
            job: stage.job.clone(),
            stage: stage.stage,
            tasks: stage.summary,
        });

        Self {
            total: record.total,
            executor_count: record.executor_count,
            lost_executors: record.lost_executors,
            restarted_jobs: record.restarted_jobs,
            executors: executors.collect(),
            stages: stages.collect(),
        }
    }
}

/// The exported subset of a [`StreamRecord`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StreamTelemetry {
    pub lag: u64,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retained: Option<u64>,
    pub held: u64,
    pub late: u64,
    /// Rounded to minutes, so that it does not reveal the time of an event.
    pub watermark: Option<i64>,
}

impl StreamTelemetry {
    pub(crate) fn of(stream: &StreamRecord) -> Self {
        let StreamRecord {
            lag,
            retained_bytes,
            held,
            late,
            watermark_ms,
            ..
        } = *stream;
        Self {
            lag,
            retained: retained_bytes,
            held,
            late,
            watermark: watermark_ms.map(|ms| ms.div_euclid(60_000)),
        }
    }
}

/// An input or output of a run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DatasetTelemetry {
    /// The location as written in the scenario.
    pub location: String,
    pub bytes: u64,
    /// The name of the source or sink.
    pub(crate) view: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The row count. `None` if the run did not read or publish the dataset.
    pub(crate) rows: Option<u64>,
    pub(crate) columns: Vec<ColumnTelemetry>,
    pub(crate) rules: Vec<RuleTelemetry>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ColumnTelemetry {
    pub name: String,
    pub ty: String,
    /// The upstream source, column and influence of each origin. `None` if the lineage is unknown.
    pub from: Option<Vec<(String, String, Influence)>>,
    /// Whether `from` may include unrelated columns.
    pub is_approximate: bool,
    pub is_masked: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RuleTelemetry {
    /// Such as `required:id`.
    pub id: String,
    pub title: String,
    pub only_warns: bool,
    pub broken: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StageTelemetry {
    pub name: String,
    /// The contract name. Empty if the stage has none.
    pub contract: String,
    pub contract_hash: String,
    pub rows_in: u64,
    pub passed: u64,
    pub quarantined: u64,
    pub filtered: u64,
    #[serde(default)]
    pub pruned: u64,
    pub busy_ms: u64,
    /// The start of its activity since the start of the run, and its duration, in milliseconds.
    /// `None` if it never started.
    #[serde(default)]
    pub active: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckTelemetry {
    /// `quality`, `assert` or `freshness`.
    pub kind: String,
    pub title: String,
    pub holds: bool,
}

impl CheckTelemetry {
    pub(crate) fn only_warns(&self) -> bool {
        self.kind == "freshness"
    }

    pub(crate) fn fails_run(&self) -> bool {
        !self.holds && !self.only_warns()
    }
}

impl StageTelemetry {
    fn of(stage: &StageRecord, record: &RunRecord, pipeline: &Pipeline) -> Self {
        let binding = contract(pipeline, &stage.name);
        let span = record.timeline.iter().find(|span| span.stage == stage.name);
        Self {
            name: stage.name.clone(),
            contract: binding
                .map(|binding| binding.contract.name.clone())
                .unwrap_or_default(),
            contract_hash: binding
                .map(|binding| binding.hash.clone())
                .unwrap_or_default(),
            rows_in: stage.rows_in,
            passed: stage.passed,
            quarantined: stage.quarantined,
            filtered: stage.filtered_rows(),
            pruned: stage.pruned,
            busy_ms: stage.busy_ms,
            active: span.map(|span| (span.start_ms, span.duration_ms)),
        }
    }

    pub(crate) fn attributes(&self) -> Attributes {
        let mut attributes = vec![
            ("runi.stage", self.name.as_str().into()),
            ("runi.rows.in", self.rows_in.into()),
            ("runi.rows.passed", self.passed.into()),
            ("runi.rows.quarantined", self.quarantined.into()),
            ("runi.rows.filtered", self.filtered.into()),
            ("runi.busy_ms", self.busy_ms.into()),
        ];
        if self.pruned > 0 {
            attributes.push(("runi.rows.pruned", self.pruned.into()));
        }
        if !self.contract.is_empty() {
            attributes.extend([
                ("runi.contract", self.contract.as_str().into()),
                ("runi.contract.hash", self.contract_hash.as_str().into()),
            ]);
        }
        attributes
    }
}

/// The contract that a stage checks.
fn contract<'p>(pipeline: &'p Pipeline, stage: &str) -> Option<&'p Arc<ContractBinding>> {
    if let Some(name) = stage.strip_prefix("sink:") {
        return pipeline
            .sinks
            .iter()
            .find(|sink| sink.name == name)?
            .contract
            .as_ref();
    }
    let step = stage.strip_suffix(":contract");
    let node = pipeline
        .nodes
        .iter()
        .find(|node| node.name == step.unwrap_or(stage))?;
    match &node.kind {
        NodeKind::Source(source) if step.is_none() => source.contract.as_ref(),
        _ => step.and(node.contract.as_ref()),
    }
}

impl DatasetTelemetry {
    fn new(
        view: &str,
        path: &str,
        namer: &DatasetNamer,
        columns: Vec<ColumnTelemetry>,
        files: &[FileRecord],
    ) -> Self {
        let location = dataset_location(path);
        let (namespace, name) = namer.name(&location);
        let own = || files.iter().filter(|file| file.name == view);
        let bytes = sum(own().map(|file| file.bytes));
        let rows = own().map(|file| file.rows).reduce(u64::saturating_add);

        Self {
            location,
            bytes,
            view: view.to_owned(),
            namespace,
            name,
            rows,
            columns,
            rules: Vec::new(),
        }
    }
}

fn inputs(
    pipeline: &Pipeline,
    namer: &DatasetNamer,
    record: Option<&RunRecord>,
) -> Vec<DatasetTelemetry> {
    let (files, stages) = record.map_or((&[][..], &[][..]), |record| {
        (&record.inputs, &record.stages)
    });

    let mut inputs = Vec::new();
    for (node, source) in pipeline.sources() {
        // An environment with its own `outputs` reads from there if the data exists.
        let own = namer.output(&source.location.path);
        let start = own
            .split(['*', '?', '$', '[', '{'])
            .next()
            .unwrap_or_default();
        let is_own = files
            .iter()
            .any(|file| file.name == node.name && file.path.starts_with(start));

        let column = |column: &schema::Column| ColumnTelemetry {
            name: column.name.clone(),
            ty: column.ty.to_string(),
            ..ColumnTelemetry::default()
        };
        let rule = |rule: &RuleCount| RuleTelemetry {
            id: rule.rule.clone(),
            title: rule.title.clone(),
            only_warns: rule.on_fail == OnFail::Warn,
            broken: rule.rows,
        };
        let rules = stages
            .iter()
            .filter(|stage| stage.name == node.name)
            .flat_map(|stage| &stage.rules)
            .map(rule)
            .collect();

        let path = if is_own { &own } else { &source.location.path };
        inputs.push(DatasetTelemetry {
            rules,
            ..DatasetTelemetry::new(
                &node.name,
                path,
                namer,
                node.schema.columns.iter().map(column).collect(),
                files,
            )
        });
    }
    inputs
}

fn output(
    sink: &SinkNode,
    pipeline: &Pipeline,
    namer: &DatasetNamer,
    files: &[FileRecord],
) -> DatasetTelemetry {
    let lineage = || {
        pipeline
            .lineage
            .iter()
            .filter(|lineage| lineage.sink == sink.name)
            .flat_map(|lineage| &lineage.columns)
    };
    let columns = sink.columns.iter().map(|column| {
        let known = lineage()
            .find(|known| known.column == column.name)
            .filter(|known| !matches!(known.certainty, LineageCertainty::Opaque(_)));
        ColumnTelemetry {
            name: column.name.clone(),
            ty: column.ty.to_string(),
            from: known.map(|known| {
                known
                    .from
                    .iter()
                    .map(|(from, how)| (from.view.clone(), from.column.clone(), *how))
                    .collect()
            }),
            is_approximate: known
                .is_some_and(|known| known.certainty == LineageCertainty::Approximate),
            is_masked: column.mask.is_some(),
        }
    });

    DatasetTelemetry::new(
        &sink.name,
        &namer.output(&sink.location.path),
        namer,
        columns.collect(),
        files,
    )
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

impl WorkSummary {
    /// Summarizes a run of `pipeline`, which must not be bound to an interval. Without a record,
    /// this describes the planned work.
    #[must_use]
    pub fn of(pipeline: &Pipeline, namer: &DatasetNamer, record: Option<&RunRecord>) -> Self {
        let published = record.map_or(&[][..], |record| &record.outputs);
        let planned = Self {
            domain: pipeline.domain.clone().unwrap_or_default(),
            inputs: inputs(pipeline, namer, record),
            outputs: pipeline
                .sinks
                .iter()
                .map(|sink| output(sink, pipeline, namer, published))
                .collect(),
            ..Self::default()
        };
        let Some(record) = record else { return planned };

        let checks = record.verdicts.iter().map(|check| CheckTelemetry {
            kind: check.kind.clone(),
            title: check.title.clone(),
            holds: check.holds,
        });
        Self {
            interval: record.interval.clone().unwrap_or_default(),
            record: record.run_id.clone(),
            error: record
                .error
                .as_ref()
                .map(|error| error.code.clone())
                .unwrap_or_default(),
            duration_ms: record.duration_ms,
            stages: record
                .stages
                .iter()
                .map(|stage| StageTelemetry::of(stage, record, pipeline))
                .collect(),
            checks: checks.collect(),
            stream: record.stream.as_ref().map(StreamTelemetry::of),
            distribution: record.distribution.as_ref().map(DistributionTelemetry::of),
            ..planned
        }
    }

    /// Serializes to at most `limit` bytes of JSON, dropping columns and rules if necessary. Empty
    /// if it still does not fit.
    #[must_use]
    pub fn to_json(mut self, limit: usize) -> String {
        let fitting = |work: &Self| {
            serde_json::to_string(work)
                .ok()
                .filter(|text| text.len() <= limit)
        };
        fitting(&self).unwrap_or_else(|| {
            for dataset in self.inputs.iter_mut().chain(&mut self.outputs) {
                (dataset.columns, dataset.rules) = Default::default();
            }
            fitting(&self).unwrap_or_default()
        })
    }

    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        sum(self.inputs.iter().map(|input| input.bytes))
    }

    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        sum(self.outputs.iter().map(|output| output.bytes))
    }
}
