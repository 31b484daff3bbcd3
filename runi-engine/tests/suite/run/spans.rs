//! Tests the tracing spans of a run.

use super::support::Fixture;
use runi_model::record::{RunRecord, StageKind};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, Once};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

#[derive(Debug, Clone, Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(
            field.name(),
            format!("{value:?}").trim_matches('"').to_owned(),
        );
    }
}

#[derive(Debug, Clone)]
struct Closed {
    span: &'static str,
    /// The ID of the run, from the span or its parent.
    run_id: String,
    fields: BTreeMap<&'static str, String>,
}

/// The spans of all runs of this test program. Workers only use a global subscriber.
static CLOSED: Mutex<Vec<Closed>> = Mutex::new(Vec::new());

struct Capture;

impl Layer<Registry> for Capture {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        context.span(id).unwrap().extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        values.record(
            context
                .span(id)
                .unwrap()
                .extensions_mut()
                .get_mut::<Fields>()
                .unwrap(),
        );
    }

    fn on_close(&self, id: Id, context: Context<'_, Registry>) {
        let span = context.span(&id).unwrap();
        let fields = span.extensions().get::<Fields>().unwrap().0.clone();
        let parent = span.parent().and_then(|parent| {
            parent
                .extensions()
                .get::<Fields>()
                .unwrap()
                .0
                .get("run_id")
                .cloned()
        });
        let run_id = fields.get("run_id").cloned().or(parent).unwrap_or_default();
        CLOSED.lock().unwrap().push(Closed {
            span: span.name(),
            run_id,
            fields,
        });
    }
}

/// Runs a scenario with a source, a step, a sink and quarantined rows. Returns its record and its
/// spans.
fn traced(declared: &str) -> (RunRecord, Vec<Closed>) {
    static SUBSCRIBER: Once = Once::new();
    SUBSCRIBER.call_once(|| {
        tracing::subscriber::set_global_default(
            Registry::default().with(Capture.with_filter(LevelFilter::INFO)),
        )
        .unwrap()
    });
    let feature = format!(
        "Feature: F\n\nScenario: Traced rows\n  @source(type=csv, path=\"rows.csv\", contract=Row) as rows\n  @step(name=Small)\n    @do drop where id > 9\n  @sink(type=csv, path=\"out/small.csv\")\n{declared}"
    );
    let mut rows = String::from("id\nx\n");
    (0..100_000).for_each(|id| rows.push_str(&format!("{id}\n")));
    let fixture = Fixture::new(&[
        (
            "contracts/row.contract",
            "Contract: Row\n  id  int64  @required\n",
        ),
        ("features/f.dsl", &feature),
        ("rows.csv", &rows),
    ]);
    let record = fixture.run(3);
    let closed = CLOSED
        .lock()
        .unwrap()
        .iter()
        .filter(|closed| closed.run_id == record.run_id)
        .cloned()
        .collect();
    (record, closed)
}

#[test]
fn a_run_and_its_stages_have_spans_with_row_counts() {
    let (record, spans) =
        traced("  @sink(type=json, path=\"out/bad.jsonl\", name=bad, on=invalid)\n");
    let named = |span: &str, name: &str| {
        let found: Vec<_> = spans
            .iter()
            .filter(|closed| {
                closed.span == span && closed.fields.get("name").is_some_and(|n| n == name)
            })
            .collect();
        assert_eq!(found.len(), 1, "{span} {name}: {spans:#?}");
        &found[0].fields
    };
    for stage in &record.stages {
        let fields = match stage.kind {
            StageKind::Source => named("source", &stage.name),
            StageKind::Sink => named("sink", stage.name.strip_prefix("sink:").unwrap()),
            _ => named("stage", &stage.name),
        };
        let counts = [
            stage.rows_in,
            stage.passed,
            stage.quarantined,
            stage.filtered_rows(),
        ]
        .map(|rows| rows.to_string());
        assert_eq!(
            ["rows_in", "passed", "quarantined", "filtered"].map(|field| fields[field].clone()),
            counts,
            "{}",
            stage.name
        );
    }
    for (span, files) in [("source", &record.inputs), ("sink", &record.outputs)] {
        for file in files {
            assert_eq!(named(span, &file.name)["bytes"], file.bytes.to_string());
        }
    }
    assert_eq!(named("sink", "bad")["passed"], "1");
    // The span of the run ends last.
    let run = spans.last().unwrap();
    assert_eq!((run.span, spans.len()), ("run", record.stages.len() + 2));
    let expected = [
        ("scenario", "traced-rows"),
        ("status", "succeeded"),
        ("rows_in", "100001"),
        ("written", "11"),
        ("quarantined", "1"),
    ];
    expected
        .iter()
        .for_each(|(field, value)| assert_eq!(run.fields[field], *value, "{field}"));
}

#[test]
fn a_span_that_a_worker_opens_belongs_to_the_run() {
    // There is no sink for the quarantine, so its writer opens a default file at the first invalid
    // row.
    let (_, spans) = traced("");
    assert!(
        spans
            .iter()
            .any(|closed| closed.span == "sink" && closed.fields["name"] == "quarantine"),
        "{spans:#?}"
    );
}
