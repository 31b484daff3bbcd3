//! Runs workspaces through the public API.

#![allow(clippy::unwrap_used)]

use runi_embed::{
    Error, Job, Project, Resolution, RunCommand, RunRequest, RunnerEvent, RunnerSummary,
    describe_notice,
};
use runi_model::diagnostics::workspace::unreadable_file;
use std::fs;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::TempDir;

const MANIFEST: &str = r#"
[workspace]
name = "orders"

[vars]
least = 0

[env.dev]
mask_key = "secret://orders/key"

[env.dev.secrets]
"secret://orders/key" = { env = "RUNI_TEST_UNSET_KEY" }
"#;

const CONTRACTS: &str = "\
Contract: Order
  id      int64   @required
  amount  int64   @range(min=0)

Contract: Customer
  email   string  @pii(email) @mask(hash)
";

const FEATURE: &str = r#"Feature: Orders

Scenario: Large
  @source(type=csv, path="in/a.csv", contract=Order) as orders
  @do   keep where amount >= $least
  @sink(type=csv, path="out/large.csv")

Scenario: Strict
  @source(type=csv, path="in/a.csv", contract=Order) as orders
  @quality(max_invalid=0%)
  @sink(type=csv, path="out/strict.csv")

Scenario: Incremental
  @source(type=csv, path="in/*.csv", contract=Order, since=last) as orders
  @sink(type=delta, path="out/incremental", mode=append)

Scenario: Daily
  @source(type=csv, path="days/${start}.csv", contract=Order) as orders
  @interval(day)
  @sink(type=delta, path="out/daily", mode=append)

Scenario: Stream
  @source(type=csv, path="in/*.csv", contract=Order, stream=true) as orders
  @sink(type=delta, path="out/stream", mode=append)

Scenario: Masked
  @source(type=csv, path="customers.csv", contract=Customer) as customers
  @sink(type=csv, path="out/masked.csv", contract=Customer)
"#;

const FILES: &[(&str, &[u8])] = &[
    ("Runi.toml", MANIFEST.as_bytes()),
    ("contracts/orders.contract", CONTRACTS.as_bytes()),
    ("features/orders.dsl", FEATURE.as_bytes()),
];

/// A directory with the inputs of all scenarios. `in` has two valid orders and an invalid one.
fn data() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    write(&directory, "in/a.csv", "id,amount\n1,5\n2,50\n3,-1\n");
    write(&directory, "days/2026-01-01.csv", "id,amount\n1,1\n");
    write(&directory, "days/2026-01-02.csv", "id,amount\n2,1\n3,1\n");
    write(&directory, "customers.csv", "email\nann@example.com\n");
    directory
}

fn write(directory: &TempDir, path: &str, contents: impl AsRef<[u8]>) {
    let path = directory.path().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, contents).unwrap();
}

fn read(directory: &TempDir, path: &str) -> String {
    fs::read_to_string(directory.path().join(path)).unwrap()
}

fn project(directory: &TempDir) -> Project {
    Project::from_files(FILES, directory.path()).unwrap()
}

fn compile(project: &Project, scenario: &str) -> Job {
    project.compile(&[scenario.to_owned()]).unwrap()
}

fn run(job: &Job) -> Result<RunnerSummary, Error> {
    job.run(&RunRequest::default(), |_| {})
}

fn rows_read(summary: &RunnerSummary) -> Vec<u64> {
    let runs = summary.runs.iter();
    runs.map(|run| run.record.rows_read()).collect()
}

#[test]
fn embedded_files_run_with_variables_and_are_skipped_when_fresh() {
    let directory = data();
    // Code in the data directory must not replace the embedded code.
    write(&directory, "features/orders.dsl", "not a feature");

    let job = compile(&project(&directory).variable("least", "10"), "large");
    assert_eq!(rows_read(&run(&job).unwrap()), [3]);
    assert_eq!(read(&directory, "out/large.csv"), "id,amount\n2,50\n");
    assert_eq!(run(&job).unwrap().fresh.len(), 1);

    let forced = RunRequest {
        force: true,
        ..RunRequest::default()
    };
    assert_eq!(rows_read(&job.run(&forced, |_| {}).unwrap()), [3]);
}

#[test]
fn a_workspace_on_disk_resumes_from_the_checkpoint_of_an_embedded_one() {
    let directory = data();
    let embedded = compile(&project(&directory), "incremental");
    assert_eq!(rows_read(&run(&embedded).unwrap()), [3]);

    for (path, contents) in FILES {
        write(&directory, path, contents);
    }
    write(&directory, "in/b.csv", "id,amount\n4,1\n");
    let on_disk = compile(&Project::open(directory.path()).unwrap(), "incremental");
    assert_eq!(rows_read(&run(&on_disk).unwrap()), [1]);
}

#[test]
fn a_range_of_intervals_is_backfilled() {
    let directory = data();

    let request = RunRequest {
        start: "2026-01-01".parse().ok(),
        end: "2026-01-02".parse().ok(),
        ..RunRequest::default()
    };
    let job = compile(&project(&directory), "daily");
    assert_eq!(rows_read(&job.run(&request, |_| {}).unwrap()), [1, 2]);
}

#[test]
fn a_missing_interval_is_reported_with_the_command_that_loads_it() {
    let directory = data();
    let job = compile(&project(&directory), "daily");
    let command = RunCommand {
        words: ["pipelines", "-C", "my data"].map(String::from).into(),
    };

    let first_day = RunRequest {
        start: "2026-01-01".parse().ok(),
        end: "2026-01-01".parse().ok(),
        ..RunRequest::default()
    };
    job.run(&first_day, |_| {}).unwrap();

    // Yesterday has no input, but the notices come before its run.
    let mut messages = Vec::new();
    let result = job.run(&RunRequest::default(), |event| {
        if let RunnerEvent::Notice { pipeline, notice } = event {
            messages.extend(describe_notice(pipeline, notice));
        }
    });
    assert!(result.is_err());

    let advice = "`pipelines -C 'my data' daily --start 2026-01-02 --end ";
    let mut lines = messages.iter().map(|it| command.rewrite(&it.to_string()));
    assert!(lines.any(|line| line.contains(advice)), "{messages:?}");
}

#[test]
fn a_full_refresh_reads_all_inputs_again() {
    let directory = data();
    let job = compile(&project(&directory), "incremental");
    run(&job).unwrap();
    write(&directory, "in/b.csv", "id,amount\n4,1\n");

    let request = RunRequest {
        resolution: Resolution::FullRefresh,
        ..RunRequest::default()
    };
    assert_eq!(rows_read(&job.run(&request, |_| {}).unwrap()), [4]);
}

#[test]
fn a_stream_follows_new_files_until_it_is_interrupted() {
    let directory = data();
    let job = compile(&project(&directory), "stream");
    let interrupt = job.interrupt_flag();

    let mut batches = Vec::new();
    job.follow(|outcome, _| {
        batches.push(outcome.record.rows_read());
        if batches.len() == 1 {
            // A rename, so that the stream never sees half of the file.
            write(&directory, "b.tmp", "id,amount\n4,1\n");
            let root = directory.path();
            fs::rename(root.join("b.tmp"), root.join("in/b.csv")).unwrap();
        } else {
            interrupt.store(true, Relaxed);
        }
    })
    .unwrap();

    assert_eq!(batches, [3, 1]);
}

#[test]
fn a_given_secret_replaces_its_environment_variable() {
    let directory = data();
    assert!(run(&compile(&project(&directory), "masked")).is_err());

    let with_key = project(&directory).secret("secret://orders/key", vec![b'k'; 32]);
    run(&compile(&with_key, "masked")).unwrap();
    assert!(!read(&directory, "out/masked.csv").contains("ann@"));
}

#[test]
fn an_unreadable_file_is_a_problem_of_the_environment() {
    let error = Error::Compile {
        diagnostics: vec![unreadable_file("features/orders.dsl", "permission denied")],
        rendered: String::new(),
    };

    assert_eq!(error.exit_code(), 4);
}

#[test]
fn errors_have_the_exit_codes_of_the_cli() {
    let directory = data();
    let compile_error = |project: Project, scenario: &str| {
        let error = project.compile(&[scenario.to_owned()]).err().unwrap();
        (error.exit_code(), error.to_string())
    };

    assert_eq!(compile_error(project(&directory), "unknown").0, 2);
    let other_environment = project(&directory).environment("prod");
    assert_eq!(compile_error(other_environment, "large").0, 2);

    let strict = compile(&project(&directory), "strict");
    assert_eq!(run(&strict).unwrap_err().exit_code(), 1);
    assert!(!directory.path().join("out/strict.csv").exists());
    assert_eq!(strict.follow(|_, _| {}).unwrap_err().exit_code(), 2);

    let large = compile(&project(&directory), "large");
    large.interrupt_flag().store(true, Relaxed);
    assert_eq!(run(&large).unwrap_err().exit_code(), 130);

    fs::remove_file(directory.path().join("customers.csv")).unwrap();
    let (code, message) = compile_error(project(&directory), "masked");
    assert_eq!(code, 1);
    assert!(message.contains("features/orders.dsl:") && message.contains("customers.csv"));
}
