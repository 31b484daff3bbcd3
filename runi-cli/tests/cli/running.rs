//! `runi run` with several scenarios, of which one fails, and the output of `-v`.

use crate::support::{COPY, CommandResult, Space};
use serde_json::json;

/// `copy-rows` fails, `reader` reads its output, and each of `others` is independent.
fn failing(others: &[&str]) -> Space {
    let space = Space::rows_with(
        "id,name\nx,a\n",
        &[(
            "on=invalid)\n",
            "on=invalid)\n\n  @quality(max_invalid=0%)\n",
        )],
    );
    space.write("data/good.csv", "id,name\n1,a\n");
    space.write("out/rows.csv", "id,name\n1,earlier\n");
    let scenario = |name: &str, from: &str| {
        let feature = COPY
            .replace("Copies", name)
            .replace("Copy rows", name)
            .replace("out/", &format!("out/{name}-"))
            .replace("data/rows.csv", from);
        space.write(&format!("features/{name}.dsl"), feature);
    };
    scenario("reader", "out/rows.csv");
    others
        .iter()
        .for_each(|name| scenario(name, "data/good.csv"));
    space
}

#[test]
fn dependents_of_a_failed_scenario_are_not_run() {
    let space = failing(&["other"]);
    let done = space.runi(&["run"]).exits(1);
    let done = done.stderr_has(&[
        "Skipped `reader`: it depends on `copy-rows`, which failed",
        "Skipped `other`: `copy-rows` failed first",
    ]);
    done.stderr_has(&["`--keep-going` runs scenarios that do not depend on a failed one"]);
    assert!(!space.exists("out/other-rows.csv"));

    let done = space
        .runi(&["run", "--keep-going"])
        .exits(1)
        .stderr_has(&["Skipped `reader`"]);
    assert!(
        !done.stderr.contains("`other`") && !done.stderr.contains("--keep-going"),
        "{}",
        done.stderr
    );
    assert!(space.exists("out/other-rows.csv") && !space.exists("out/reader-rows.csv"));
    assert_eq!(space.text("out/rows.csv"), "id,name\n1,earlier\n");
}

#[test]
fn many_scenarios_that_were_not_run_are_counted() {
    let names = ["d", "e", "f", "g", "h", "i", "j"];
    let done = failing(&names)
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["Skipped 3 more"]);
    assert_eq!(done.stderr.matches("Skipped").count(), 6, "{}", done.stderr);
}

#[test]
fn json_lists_every_scenario() {
    let space = failing(&["other"]);
    let done = space.runi(&["run", "--format", "json"]).exits(1);
    let slugs = |done: &crate::support::CommandResult| {
        done.runs()
            .iter()
            .map(|run| run["slug"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(slugs(&done), ["copy-rows"]);
    let reader = json!({ "scenario": "reader", "slug": "reader", "reason": "upstream_failed", "after": "copy-rows" });
    let other =
        json!({ "scenario": "other", "slug": "other", "reason": "stopped", "after": "copy-rows" });
    let not_run = done.json()["not_run"].as_array().unwrap().clone();
    assert!(
        not_run.len() == 2 && not_run.contains(&reader) && not_run.contains(&other),
        "{not_run:?}"
    );

    let done = space
        .runi(&["run", "--keep-going", "--format", "json"])
        .exits(1);
    assert_eq!(
        (slugs(&done), &done.json()["not_run"]),
        (
            vec!["copy-rows".to_owned(), "other".to_owned()],
            &json!([reader])
        )
    );
}

#[test]
fn runs_and_tests_show_the_warnings_of_their_scenarios() {
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        "features/half.dsl",
        "Feature: Half\n\nScenario: Half\n  \
         @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  \
         @step(name=Divide)\n    @do half = id / 2\n  \
         @sink(type=csv, path=\"out/half.csv\")\n",
    );

    let warning = ["features/half.dsl:6:", "warning[W0215]", "`runi check`"];
    for command in [&["run"][..], &["run", "half"], &["test"]] {
        space.runi(command).exits(0).stderr_has(&warning);
    }

    let other = space.runi(&["run", "copy-rows"]).exits(0);
    assert!(!other.stderr.contains("W0215"), "{}", other.stderr);
}

#[test]
fn verbose_prints_the_counts_of_each_stage() {
    let space = Space::rows("id,name\n1,a\nx,b\n");
    let quiet = space.runi(&["run"]).exits(0);
    assert_eq!(quiet.stderr, "");
    let done = space.runi(&["-v", "run", "--force"]).exits(0);
    let line = |start: &str| {
        let found = done
            .stderr
            .lines()
            .find(|line| line.trim_start().starts_with(start));
        found
            .unwrap_or_else(|| panic!("no {start:?} in\n{}", done.stderr))
            .to_owned()
    };
    assert!(
        line("source rows ").contains("bytes=16 rows_in=2 passed=1 quarantined=1 filtered=0"),
        "{}",
        done.stderr
    );
    assert!(
        line("sink rows ").contains("rows_in=1 passed=1"),
        "{}",
        done.stderr
    );
    assert!(
        line("sink invalid ").contains("rows_in=1 passed=1"),
        "{}",
        done.stderr
    );
    assert!(
        line("run run_id=")
            .contains(" scenario=copy-rows status=succeeded rows_in=2 written=2 quarantined=1"),
        "{}",
        done.stderr
    );
}

#[test]
fn a_run_that_takes_too_long_is_stopped() {
    let slow = "@step(name=Slow)\n    @do  select a.id, a.name from rows a, rows b, rows c, rows d where a.id + b.id + c.id + d.id < 0\n  @timeout(300ms)\n  @retry(times=1, backoff=10ms)\n  @sink(type=csv, path=\"out/rows.csv\")";
    let rows: String = (0..2000).map(|id| format!("{id},a\n")).collect();
    let space = Space::rows_with(
        format!("id,name\n{rows}"),
        &[("@sink(type=csv, path=\"out/rows.csv\")", slow)],
    );
    let done = space.runi(&["run"]);
    done.exits(4)
        .stderr_has(&["E0819", "`@timeout(300ms)`", "Retry"]);
    assert!(!space.exists("out/rows.csv"));
    assert_eq!(space.records().len(), 2);
}

#[test]
fn a_directory_is_read_after_its_files_are_written() {
    let space = Space::rows("id\n1\n2\n");
    let scenario = |name: &str, from: &str, to: &str| {
        format!(
            "Scenario: {name}\n  @source(type=csv, path=\"{from}\", contract=Row) as rows\n  @sink(type=csv, path=\"{to}\", contract=Row)\n\n"
        )
    };
    let feature = format!(
        "Feature: F\n\n{}{}",
        scenario("All", "parts", "all.csv"),
        scenario("Part", "data/rows.csv", "parts/a.csv")
    );
    space.write("features/copy.dsl", feature);
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.0.0)\n  @owner(shop)\n\n  id  int64\n",
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("all.csv"), "id\n1\n2\n");
}

#[test]
fn a_day_without_a_file_can_be_closed_until_the_file_arrives() {
    let space = Space::rows_with(
        "id,name\n",
        &[
            ("data/rows.csv", "data/${start}.csv"),
            (" as rows\n", " as rows\n  @interval(day)\n"),
            ("out/rows.csv", "out/${start}.csv"),
            ("out/bad.jsonl", "out/bad-${start}.jsonl"),
        ],
    );
    let backfill = ["run", "--start", "2026-01-01", "--end", "2026-01-01"];
    space.runi(&backfill).exits(4).stderr_has(&["E0802"]);

    let accepting = [backfill.as_slice(), &["--accept-gaps"]].concat();
    space.runi(&accepting).exits(0);
    space.runi(&backfill).exits(0).stdout_has(&["Fresh"]);

    space.write("data/2026-01-01.csv", "id,name\n1,a\n");
    space.runi(&backfill).exits(0);
    assert_eq!(space.text("out/2026-01-01.csv"), "id,name\n1,a\n");
}

#[test]
fn accepting_gaps_without_a_checkpoint_is_a_usage_error() {
    let space = Space::rows("id,name\n1,a\n");
    space.runi(&["run", "--accept-gaps"]).exits(2).stderr_has(&[
        "`--accept-gaps` only applies to streams, incremental sources and backfills",
    ]);
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn a_profile_is_printed_for_runs_but_not_for_fresh_scenarios() {
    let space = Space::rows("id,name\n1,a\nx,b\n");
    space.runi(&["run", "--profile"]).exits(0).stdout_has(&[
        "PLAN",
        "source rows",
        "quarantined: 1 row",
        "sink rows",
    ]);
    space
        .runi(&["run", "--profile"])
        .exits(0)
        .stderr_has(&["no profile", "`--force`"]);

    let report = space
        .runi(&["run", "--profile", "--force", "--format", "json"])
        .exits(0)
        .json();
    let profile = &report["profiles"][0];
    assert_eq!(profile["run_id"], report["runs"][0]["run_id"]);
    assert_eq!(profile["stages"][0]["rows"], 1);
    assert_eq!(profile["stages"][0]["bytes_read"], 16);
    assert!(!json!(space.records()).to_string().contains("bytes_read"));
}

#[test]
fn no_verbosity_shows_row_values_or_the_logs_of_dependencies() {
    let table = r#"type=delta, path="out/rows""#;
    let space = Space::rows_with(
        "id,name\n1,canary\n",
        &[(r#"type=csv, path="out/rows.csv""#, table)],
    );

    // The second run reads the statistics that the first has written.
    for _ in 0..2 {
        let args = ["run", "--force", "-vvvv"];
        let output = space.command(&args).env("RUST_LOG", "trace").output();
        let done = CommandResult::new(output.unwrap(), &args).exits(0);

        for text in ["canary", "deltalake", "kernel", "datafusion"] {
            assert!(!done.stderr.contains(text), "{text}: {}", done.stderr);
        }
    }
}
