//! Tests several pipelines: their order, failures and signals.

use super::support::Fixture;
use runi_connectors::file_connectors;
use runi_engine::run::RunOptions;
use runi_engine::runner::{BackfillError, Runner, RunnerEvent, RunnerRequest, RunnerSummary};
use runi_io::ErrorCategory;
use runi_model::ir::Pipeline;
use runi_model::record::{NotRunReason, RunStatus};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

/// The scenarios `ingest` → `clean` → `report`, in reverse order, and `other`, which is
/// independent. `ingest` fails on an invalid row.
fn chain(rows: &str) -> Fixture {
    let scenario = |name: &str, from: &str, rest: &str| {
        let to = name.to_lowercase();
        format!(
            "Scenario: {name}\n  @source(type=csv, path=\"{from}\", contract=Row) as rows\n  @sink(type=csv, path=\"out/{to}.csv\")\n{rest}\n"
        )
    };
    let feature = [
        "Feature: Chain\n\n".to_owned(),
        scenario("Report", "out/clean.csv", ""),
        scenario("Clean", "out/ingest.csv", ""),
        scenario("Ingest", "data/rows.csv", "  @quality(max_invalid=0%)\n"),
        scenario("Other", "data/other.csv", ""),
    ];
    Fixture::new(&[
        (
            "contracts/row.contract",
            "Contract: Row\n  id  int64  @required\n",
        ),
        ("features/chain.dsl", &feature.concat()),
        ("data/rows.csv", rows),
        ("data/other.csv", "id\n1\n"),
    ])
}

const GOOD: &str = "id\n1\n2\n";
const BAD: &str = "id\n1\nx\n";

/// Runs the pipelines and returns one line for each event. `on_event` gets the line before the
/// runner continues.
fn events(
    root: &Path,
    pipelines: &[Pipeline],
    keep_going: bool,
    on_event: &dyn Fn(&str, &RunOptions),
) -> (Vec<String>, RunnerSummary) {
    let options = RunOptions::new(root, "test", file_connectors());
    let request = RunnerRequest {
        keep_going,
        ..RunnerRequest::default()
    };
    let mut told = Vec::new();
    let mut tell = |line: String| {
        on_event(&line, &options);
        told.push(line);
    };

    let mut current = None;
    let runner = Runner::new(pipelines, &options, &request).unwrap();
    let summary = runner.run(&mut |event| match event {
        RunnerEvent::Started { pipeline, progress } => {
            current = Some(progress.clone());
            tell(format!("started {}", pipeline.slug));
        }
        RunnerEvent::Finished {
            pipeline,
            outcome,
            retry_in,
        } => {
            let (slug, status) = (&pipeline.slug, outcome.record.status);
            let read = current.take().unwrap().records();
            tell(format!("{slug} {status} after {read} rows"));
            if let Some(wait) = retry_in {
                tell(format!("{slug} waits for {} ms", wait.as_millis()));
            }
        }
        RunnerEvent::NotRun(not_run) => tell(format!("{}: {:?}", not_run.slug, not_run.reason)),
        RunnerEvent::Fresh(_) | RunnerEvent::Notice { .. } | RunnerEvent::Due { .. } => {}
    });
    (told, summary)
}

fn ignore(_: &str, _: &RunOptions) {}

#[test]
fn pipelines_run_in_the_order_of_their_dependencies() {
    let fixture = chain(GOOD);
    let mut pipelines = fixture.pipelines();
    pipelines.reverse();
    let (told, summary) = events(fixture.root(), &pipelines, false, &ignore);
    let expected = [
        "started other",
        "other succeeded after 1 rows",
        "started ingest",
        "ingest succeeded after 2 rows",
        "started clean",
        "clean succeeded after 2 rows",
        "started report",
        "report succeeded after 2 rows",
    ];
    assert_eq!(told, expected);
    assert_eq!(
        (
            summary.runs.len(),
            summary.not_run.len(),
            summary.category()
        ),
        (4, 0, None)
    );
}

#[test]
fn all_pipelines_are_reported_after_a_failure() {
    let failed = ["started ingest", "ingest failed after 2 rows"];
    let downstream = [
        r#"clean: UpstreamFailed { after: "ingest" }"#,
        r#"report: UpstreamFailed { after: "ingest" }"#,
    ];
    for (keep_going, other) in [
        (false, &[r#"other: Stopped { after: "ingest" }"#][..]),
        (true, &["started other", "other succeeded after 1 rows"]),
    ] {
        let fixture = chain(BAD);
        let (told, summary) = events(fixture.root(), &fixture.pipelines(), keep_going, &ignore);
        assert_eq!(told, [&failed[..], &downstream, other].concat());
        assert_eq!(summary.runs.len() + summary.not_run.len(), 4);
        assert_eq!(summary.category(), Some(ErrorCategory::Data));
        assert_eq!(fixture.root().join("out/other.csv").exists(), keep_going);
    }
}

#[test]
fn an_interruption_stops_the_run_and_all_later_ones() {
    for (at, runs) in [
        ("started ingest", vec![RunStatus::Interrupted]),
        ("ingest succeeded after 2 rows", vec![RunStatus::Succeeded]),
    ] {
        let fixture = chain(GOOD);
        let interrupt = |line: &str, options: &RunOptions| {
            options
                .interrupt
                .store(line == at || options.interrupt.load(Relaxed), Relaxed)
        };
        let (_, summary) = events(fixture.root(), &fixture.pipelines(), true, &interrupt);
        assert_eq!(
            summary
                .runs
                .iter()
                .map(|run| run.record.status)
                .collect::<Vec<_>>(),
            runs
        );
        let reasons: Vec<_> = summary
            .not_run
            .iter()
            .map(|not_run| (not_run.slug.as_str(), &not_run.reason))
            .collect();
        assert_eq!(
            reasons,
            ["clean", "report", "other"].map(|slug| (slug, &NotRunReason::Interrupted))
        );
        assert_eq!(summary.category(), Some(ErrorCategory::Interrupted));
    }
}

#[test]
fn pipelines_in_a_cycle_are_rejected() {
    let fixture = chain(GOOD);
    let documents = serde_json::to_string(&fixture.pipelines()).unwrap();
    let pipelines: Vec<Pipeline> =
        serde_json::from_str(&documents.replace("data/rows.csv", "out/report.csv")).unwrap();
    let options = RunOptions::new(fixture.root(), "test", file_connectors());
    let request = RunnerRequest::default();
    let Err(BackfillError::Engine(error)) = Runner::new(&pipelines, &options, &request) else {
        panic!("the cycle was not found");
    };
    assert_eq!(error.code(), "E0613");
    assert!(
        error
            .to_string()
            .contains("`ingest`, `clean`, `report` read each other's output"),
        "{error}"
    );
}

/// `ingest` retries until `other`, which comes after its whole chain, has finished.
#[test]
fn independent_scenarios_run_at_the_same_time() {
    let fixture = chain(GOOD);
    let retry = Some(runi_model::ir::ScenarioRetry {
        times: 16,
        backoff: runi_model::scalar::Duration { ms: 5 },
    });
    let pipelines: Vec<Pipeline> = fixture
        .pipelines()
        .into_iter()
        .map(|pipeline| Pipeline { retry, ..pipeline })
        .collect();
    std::fs::rename(fixture.path("data/rows.csv"), fixture.path("later.csv")).unwrap();

    let options = RunOptions {
        jobs: 2,
        ..RunOptions::new(fixture.root(), "test", file_connectors())
    };
    let request = RunnerRequest::default();
    let runner = Runner::new(&pipelines, &options, &request).unwrap();
    let summary = runner.run(&mut |event| {
        if matches!(event, RunnerEvent::Finished { pipeline, .. } if pipeline.slug == "other") {
            std::fs::rename(fixture.path("later.csv"), fixture.path("data/rows.csv")).unwrap();
        }
    });

    let slugs: Vec<&str> = summary.runs.iter().map(|run| &*run.record.slug).collect();
    assert_eq!(slugs, ["ingest", "clean", "report", "other"]);
    assert_eq!(summary.category(), None);
}

/// The data arrives between two attempts. Errors in the data would only come again.
#[test]
fn a_run_is_retried_after_a_transient_error() {
    let fixture = chain(BAD);
    let retry = Some(runi_model::ir::ScenarioRetry {
        times: 3,
        backoff: runi_model::scalar::Duration { ms: 1 },
    });
    let pipelines: Vec<Pipeline> = fixture
        .pipelines()
        .into_iter()
        .map(|pipeline| Pipeline { retry, ..pipeline })
        .collect();
    let other = fixture.root().join("data/other.csv");
    std::fs::remove_file(&other).unwrap();
    let (told, _) = events(fixture.root(), &pipelines, true, &|line, _| {
        if line == "other waits for 2 ms" {
            std::fs::write(&other, "id\n1\n").unwrap();
        }
    });
    let of_other: Vec<&str> = told
        .iter()
        .filter(|line| line.contains("other"))
        .map(String::as_str)
        .collect();
    assert_eq!(
        of_other,
        [
            "started other",
            "other failed after 0 rows",
            "other waits for 1 ms",
            "started other",
            "other failed after 0 rows",
            "other waits for 2 ms",
            "started other",
            "other succeeded after 1 rows"
        ]
    );
    assert_eq!(
        told.iter().filter(|line| *line == "started ingest").count(),
        1
    );
}
