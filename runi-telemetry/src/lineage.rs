//! Encodes [OpenLineage](https://openlineage.io/docs/spec/object-model) events. Each scenario in an
//! environment is a job.

use crate::run::{EndCause, RunTelemetry, ScenarioLabels};
use crate::work::{CheckTelemetry, ColumnTelemetry, DatasetTelemetry, RuleTelemetry};
use chrono::{DateTime, SecondsFormat};
use runi_model::interval::Interval;
use runi_model::sql::Influence;
use serde_json::{Map, Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use uuid::Uuid;

const SPECIFICATION: &str = "https://openlineage.io/spec";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const PRODUCER: &str = concat!("urn:runi:producer:", env!("CARGO_PKG_VERSION"));

/// A facet's key, and the version and name of its schema.
struct FacetSchema(&'static str, &'static str, &'static str);

const ASSERTIONS: FacetSchema = FacetSchema(
    "dataQualityAssertions",
    "1-2-0",
    "DataQualityAssertionsDatasetFacet",
);
const COLUMN_LINEAGE: FacetSchema =
    FacetSchema("columnLineage", "1-2-0", "ColumnLineageDatasetFacet");
const ENGINE: FacetSchema = FacetSchema("processing_engine", "1-1-1", "ProcessingEngineRunFacet");
const ERROR: FacetSchema = FacetSchema("errorMessage", "1-0-1", "ErrorMessageRunFacet");
const INPUT_STATISTICS: FacetSchema = FacetSchema(
    "inputStatistics",
    "1-0-0",
    "InputStatisticsInputDatasetFacet",
);
const JOB_TYPE: FacetSchema = FacetSchema("jobType", "2-0-3", "JobTypeJobFacet");
const NOMINAL_TIME: FacetSchema = FacetSchema("nominalTime", "1-0-1", "NominalTimeRunFacet");
const OUTPUT_STATISTICS: FacetSchema = FacetSchema(
    "outputStatistics",
    "1-0-2",
    "OutputStatisticsOutputDatasetFacet",
);
const PARENT: FacetSchema = FacetSchema("parent", "1-1-0", "ParentRunFacet");
const SCHEMA: FacetSchema = FacetSchema("schema", "1-2-0", "SchemaDatasetFacet");
const TAGS: FacetSchema = FacetSchema("tags", "1-0-0", "TagsRunFacet");
const TESTS: FacetSchema = FacetSchema("test", "1-0-2", "TestRunFacet");

#[derive(Debug, Default)]
pub(crate) struct LineageSettings {
    /// The namespace of all jobs.
    pub namespace: String,
    /// The namespace, job name and run id of the parent run that started this process.
    pub parent: Option<(String, String, Uuid)>,
}

/// Builds a facet map, omitting empty facets.
fn facets<const N: usize>(facets: [(FacetSchema, Option<Value>); N]) -> Map<String, Value> {
    let facet = |(FacetSchema(key, version, name), fields): (FacetSchema, Option<Value>)| {
        let Value::Object(mut fields) = fields? else {
            return None;
        };
        fields.insert("_producer".to_owned(), PRODUCER.into());
        fields.insert(
            "_schemaURL".to_owned(),
            format!("{SPECIFICATION}/facets/{version}/{name}.json#/$defs/{name}").into(),
        );
        Some((key.to_owned(), fields.into()))
    };
    facets.into_iter().filter_map(facet).collect()
}

/// Wraps a list in an object under `key`. `None` if the list is empty.
fn listed(key: &str, items: impl Iterator<Item = Value>) -> Option<Value> {
    Some(items.collect::<Vec<_>>())
        .filter(|items| !items.is_empty())
        .map(|items| json!({ key: items }))
}

fn timestamp(milliseconds: i64) -> String {
    DateTime::from_timestamp_millis(milliseconds)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Encodes a run event as one line of JSON. `cause` is `None` for the `START` event.
pub(crate) fn event(
    settings: &LineageSettings,
    run: &RunTelemetry,
    cause: Option<EndCause>,
    time: SystemTime,
) -> Vec<u8> {
    let kind = match cause {
        None => "START",
        Some(EndCause::Success) => "COMPLETE",
        Some(EndCause::Cancelled | EndCause::Skipped) => "ABORT",
        Some(_) => "FAIL",
    };
    let ScenarioLabels {
        workspace,
        environment,
        name,
        ..
    } = &run.scenario;
    let job_type =
        json!({ "processingType": "BATCH", "integration": "RUNI", "jobType": "SCENARIO" });

    let event = json!({
        "eventType": kind,
        "eventTime": timestamp(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64),
        "producer": PRODUCER,
        "schemaURL": format!("{SPECIFICATION}/2-0-2/OpenLineage.json#/$defs/RunEvent"),
        "run": { "runId": run.id.to_string(), "facets": run_facets(settings, run, cause) },
        "job": {
            "namespace": settings.namespace,
            "name": format!("{workspace}.{environment}.{name}"),
            "facets": facets([(JOB_TYPE, Some(job_type))]),
        },
        "inputs": run.work.inputs.iter().map(input).collect::<Value>(),
        "outputs": run.work.outputs.iter().map(|dataset| output(dataset, &run.work.inputs)).collect::<Value>(),
    });
    format!("{event}\n").into_bytes()
}

fn run_facets(
    settings: &LineageSettings,
    run: &RunTelemetry,
    cause: Option<EndCause>,
) -> Map<String, Value> {
    let tags = run
        .attributes()
        .into_iter()
        .chain([("trace_id", format!("{:032x}", run.trace_id()).into())]);
    let error =
        |cause| json!({ "message": run.describe_outcome(cause), "programmingLanguage": "Runi" });
    let nominal = |interval: Interval| {
        json!({
            "nominalStartTime": timestamp(interval.start() * 1000),
            "nominalEndTime": timestamp(interval.next().start() * 1000),
        })
    };
    let parent = |(namespace, name, id): &(String, String, Uuid)| {
        json!({
            "run": { "runId": id.to_string() },
            "job": { "namespace": namespace, "name": name },
        })
    };
    let test = |check: &CheckTelemetry| {
        let status = if check.holds { "pass" } else { "fail" };
        json!({ "name": check.title, "type": check.kind, "status": status, "severity": severity(check.only_warns()) })
    };

    facets([
        (ENGINE, Some(json!({ "name": "runi", "version": VERSION }))),
        (
            TAGS,
            listed(
                "tags",
                tags.map(|(key, value)| json!({ "key": key, "value": value, "source": "RUNI" })),
            ),
        ),
        (
            ERROR,
            cause.filter(|cause| *cause != EndCause::Success).map(error),
        ),
        (NOMINAL_TIME, run.work.interval.parse().ok().map(nominal)),
        (PARENT, settings.parent.as_ref().map(parent)),
        (TESTS, listed("tests", run.work.checks.iter().map(test))),
    ])
}

fn severity(only_warns: bool) -> &'static str {
    if only_warns { "warn" } else { "error" }
}

fn schema(dataset: &DatasetTelemetry) -> Option<Value> {
    listed(
        "fields",
        dataset
            .columns
            .iter()
            .map(|column| json!({ "name": column.name, "type": column.ty })),
    )
}

fn statistics(dataset: &DatasetTelemetry) -> Option<Value> {
    dataset
        .rows
        .map(|rows| json!({ "rowCount": rows, "size": dataset.bytes }))
}

fn input(dataset: &DatasetTelemetry) -> Value {
    let assertion = |rule: &RuleTelemetry| {
        let (kind, subject) = rule.id.split_once(':').unwrap_or((&rule.id, ""));
        let column = dataset
            .columns
            .iter()
            .find(|column| column.name == subject)
            .map(|column| ("column", column.name.as_str().into()));
        let fields = [
            ("assertion", Value::from(kind)),
            ("success", (rule.broken == 0).into()),
            ("name", rule.id.as_str().into()),
            ("description", rule.title.as_str().into()),
            ("severity", severity(rule.only_warns).into()),
            ("expected", "0".into()),
            ("actual", rule.broken.to_string().into()),
        ];
        fields.into_iter().chain(column).collect::<Value>()
    };

    let assertions = listed("assertions", dataset.rules.iter().map(assertion));
    json!({
        "namespace": dataset.namespace,
        "name": dataset.name,
        "facets": facets([(SCHEMA, schema(dataset))]),
        "inputFacets": facets([(INPUT_STATISTICS, statistics(dataset)), (ASSERTIONS, assertions)]),
    })
}

fn output(dataset: &DatasetTelemetry, inputs: &[DatasetTelemetry]) -> Value {
    let field = |column: &ColumnTelemetry| {
        let from = column
            .from
            .as_ref()?
            .iter()
            .filter_map(|(view, field, influence)| {
                let input = inputs.iter().find(|input| input.view == *view)?;
                let transformations = [transformation(column, *influence)];
                Some(json!({
                    "namespace": input.namespace,
                    "name": input.name,
                    "field": field,
                    "transformations": transformations,
                }))
            });
        Some((
            column.name.clone(),
            json!({ "inputFields": from.collect::<Value>() }),
        ))
    };
    let fields: Map<String, Value> = dataset.columns.iter().filter_map(field).collect();
    let lineage = (!fields.is_empty()).then(|| json!({ "fields": fields }));
    json!({
        "namespace": dataset.namespace,
        "name": dataset.name,
        "facets": facets([(SCHEMA, schema(dataset)), (COLUMN_LINEAGE, lineage)]),
        "outputFacets": facets([(OUTPUT_STATISTICS, statistics(dataset))]),
    })
}

fn transformation(column: &ColumnTelemetry, influence: Influence) -> Value {
    let (kind, subtype) = match influence {
        Influence::Identity if !column.is_masked => ("DIRECT", "IDENTITY"),
        Influence::Identity | Influence::Transformation | Influence::Count => {
            ("DIRECT", "TRANSFORMATION")
        }
        Influence::Aggregation => ("DIRECT", "AGGREGATION"),
        Influence::Conditional => ("INDIRECT", "CONDITIONAL"),
    };
    let description = if column.is_approximate {
        "approximate"
    } else {
        ""
    };
    json!({
        "type": kind,
        "subtype": subtype,
        "description": description,
        "masking": column.is_masked || influence == Influence::Count,
    })
}
