//! Environments that redirect their outputs to a location of their own.

use crate::clocks::{Clocks, MINUTE};
use crate::support::{CommandResult, Space};

const FEATURE: &str = r#"Feature: Sales

Scenario: Clean
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
  @step(name=Positive)
    @do  keep where amount > 0
  @sink(type=delta, path="out/clean", contract=Sale)

Scenario: Report
  @source(type=delta, path="out/clean", contract=Sale) as clean
  @step(name=Sum)
    @do  select sum(amount) as total from clean
  @sink(type=csv, path="out/report.csv")

Scenario: Other
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
  @sink(type=csv, path="out/other.csv", contract=Sale)
"#;

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n\n[env.prod]\n\n[env.alice]\nbase = \"prod\"\noutputs = \"dev/alice\"\n");
    space.write(
        "contracts/sale.contract",
        "Contract: Sale\n  @version(1.0.0)\n  @owner(shop)\n\n  id      int64  @required\n  amount  int64  @required\n",
    );
    space.write("features/sales.dsl", FEATURE);
    space.write("in/sales.csv", "id,amount\n1,10\n2,-5\n3,20\n");
    space.write(".gitignore", ".runi/\nout/\ndev/\n");
    space
}

#[test]
fn outputs_have_their_own_location_and_the_rest_comes_from_production() {
    let space = space();
    space.runi(&["run", "--env", "prod"]).exits(0);
    let published = space.contents("out");
    assert_eq!(space.text("out/report.csv"), "total\n30\n");

    space.replace(
        "features/sales.dsl",
        "sum(amount) as total",
        "max(amount) as total",
    );
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_eq!(space.text("dev/alice/out/report.csv"), "total\n20\n");
    assert!(!space.exists("dev/alice/out/clean"));
    // What was rebuilt here is read from here.
    space.replace("features/sales.dsl", "amount > 0", "amount < 15");
    space
        .runi(&["run", "clean", "report", "--env", "alice"])
        .exits(0);
    assert_eq!(space.text("dev/alice/out/report.csv"), "total\n10\n");
    let shown = space.runi(&["show", "Sum", "--env", "alice", "--format", "json"]);
    assert!(shown.stdout.contains("10"), "{}", shown.stdout);
    assert_eq!(space.contents("out"), published);
}

#[test]
fn an_environment_reads_only_its_own_outputs_and_those_of_its_bases() {
    let space = space();
    space.replace("Runi.toml", "[env.prod]", "[env.prod]\noutputs = \"prod\"");

    // The default environment writes test data to the declared locations.
    space.write("in/sales.csv", "id,amount\n1,5000\n");
    space.runi(&["run"]).exits(0);
    space.write("in/sales.csv", "id,amount\n1,10\n");

    for environment in ["prod", "alice"] {
        for command in [["run", "report"], ["show", "Sum"]] {
            let failed = space.runi(&[&command[..], &["--env", environment]].concat());
            let message = &failed.exits(4).stderr;
            assert!(message.contains("prod/out/clean"), "{message}");
        }
    }

    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_eq!(space.text("dev/alice/out/report.csv"), "total\n10\n");

    // A new version of the base's output makes the report stale.
    space.write("in/sales.csv", "id,amount\n1,11\n");
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_eq!(space.text("dev/alice/out/report.csv"), "total\n11\n");
}

/// A workspace with these scenarios, in which `prod` has its own outputs too.
fn layered(scenarios: &str) -> Space {
    let space = space();
    space.replace("Runi.toml", "[env.prod]", "[env.prod]\noutputs = \"prod\"");
    space.write("features/sales.dsl", format!("Feature: Sales\n{scenarios}"));
    space
}

fn copy(name: &str, from: &str, to: &str) -> String {
    format!(
        "\nScenario: {name}\n  @source(type=csv, path=\"{from}\", contract=Sale) as sales\n  \
         @sink(type=csv, path=\"{to}\", contract=Sale)\n"
    )
}

#[test]
fn an_input_beside_an_output_is_read_in_every_environment() {
    for input in ["in/**/*.csv", "in/", "in/sales.csv"] {
        let daily = copy("daily", "in/sales.csv", "in/${start}.json")
            .replace("  @sink(type=csv", "  @interval(day)\n  @sink(type=json");
        let report = copy("report", "in/sales.csv", "in/report.json")
            .replace("@sink(type=csv", "@sink(type=json");
        let space = layered(&(copy("load", input, "out/all.csv") + &daily + &report));

        space.runi(&["run", "load", "--env", "prod"]).exits(0);

        assert_eq!(space.text("prod/out/all.csv"), space.text("in/sales.csv"));
    }
}

#[test]
fn a_pattern_fails_instead_of_leaving_out_the_files_of_another_location() {
    let parts = ["a", "b"].map(|it| copy(it, "in/sales.csv", &format!("parts/{it}.csv")));
    let space = layered(&(parts.concat() + &copy("all", "parts/*.csv", "out/all.csv")));
    let fails = |environment: &str, part: &str| {
        let failed = space.runi(&["run", "all", "--env", environment]);
        let message = &failed.exits(4).stderr;
        assert!(message.contains(part), "{message}");
    };

    space.runi(&["run"]).exits(0);
    fails("prod", "`parts/a.csv`");

    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "all", "--env", "alice"]).exits(0);
    space.runi(&["run", "a", "--env", "alice"]).exits(0);
    fails("alice", "`prod/parts/b.csv`");

    space.runi(&["run", "b", "all", "--env", "alice"]).exits(0);
    assert_eq!(space.text("dev/alice/out/all.csv").lines().count(), 7);

    space.write("parts/manual.csv", "id,amount\n9,9\n");
    fails("prod", "`parts/manual.csv`");
}

#[test]
fn a_source_must_not_descend_into_the_outputs_of_an_environment() {
    for (input, outputs, is_rejected) in [
        ("in/**/*.csv", "in/dev", true),
        ("in/", "in/dev", true),
        ("in/*/*/*.csv", "in/dev", true),
        ("in/*", "in/dev", false),
        ("in/[a-z]*.csv", "in/dev", false),
        ("{in,other}/*.csv", "dev", false),
        ("in/**/*.csv", "in/_dev", false),
        ("in/", "in/_dev", false),
        ("in/**/*.csv", "inbox", false),
    ] {
        let space = space();
        space.replace("Runi.toml", "dev/alice", outputs);
        let load = copy("load", input, "out/all.csv");
        space.write("features/sales.dsl", format!("Feature: Sales\n{load}"));
        space.write(&format!("{outputs}/out/all.csv"), "id,amount\n9,9\n");

        let run = space.runi(&["run", "--env", "prod"]);

        if is_rejected {
            run.exits(1).stderr_has(&["E0620"]);
        } else {
            run.exits(0);
            assert_eq!(space.text("out/all.csv"), space.text("in/sales.csv"));
        }
    }
}

#[test]
fn the_outputs_of_other_days_belong_to_their_environment() {
    let daily = copy("daily", "in/sales.csv", "out/${day}.csv");
    let space = layered(&(daily + &copy("first", "out/2026-01-04.csv", "first.csv")));
    let variable = "[vars]\nday = 2026-01-05\n\n[env.prod]";
    space.replace("Runi.toml", "[env.prod]", variable);
    space
        .runi(&["run", "daily", "--var", "day=2026-01-04"])
        .exits(0);

    space.runi(&["run", "first", "--env", "prod"]).exits(4);
}

#[test]
fn a_path_that_only_another_environment_writes_is_not_an_input() {
    let write = copy("write", "in/sales.csv", "parts/${stage}.csv");
    let exact = copy("exact", "parts/test.csv", "exact.csv");
    let space = layered(&(write + &exact + &copy("all", "parts/*.csv", "all.csv")));
    let variables = "[vars]\nstage = \"test\"\n\n[env.prod]\nvars = { stage = \"live\" }";
    space.replace("Runi.toml", "[env.prod]", variables);
    space.runi(&["run"]).exits(0);

    for reader in ["exact", "all"] {
        space.runi(&["run", reader, "--env", "prod"]).exits(4);
    }

    space.write("in/sales.csv", "id,amount\n7,7\n");
    space.runi(&["run", "+all", "--env", "prod"]).exits(0);
    assert_eq!(space.text("prod/all.csv"), "id,amount\n7,7\n");
}

#[test]
fn a_promotion_does_not_bring_back_erased_rows() {
    let space = layered(&copy("load", "in/sales.csv", "out/sales.csv"));
    space.runi(&["run", "--env", "prod"]).exits(0);
    let step = "  @step(name=Large)\n    @do  keep where amount > 0\n  @sink";
    space.replace("features/sales.dsl", "  @sink", step);
    space.runi(&["run", "--env", "alice"]).exits(0);

    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);

    let promote = ["promote", "--env", "alice", "--yes"];
    let message = space.runi(&promote).exits(1).stderr.clone();
    assert!(message.contains("before an erasure"), "{message}");

    space.runi(&["run", "--env", "alice"]).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/sales.csv"), "id,amount\n3,20\n");
}

#[test]
fn erased_rows_are_not_promoted_through_an_upstream_copy() {
    let clean = copy("clean", "in/sales.csv", "out/clean.csv");
    let space = layered(&(clean + &copy("report", "out/clean.csv", "out/report.csv")));
    space.runi(&["run", "--env", "prod"]).exits(0);
    let sink = "  @sink(type=csv, path=\"out/report.csv\"";
    let step = format!("  @step(name=Large)\n    @do  keep where amount > 0\n{sink}");
    space.replace("features/sales.dsl", sink, &step);
    space.runi(&["run", "--env", "alice"]).exits(0);

    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);
    let rerun = |target| space.runi(&["run", target, "--env", "alice", "--force"]);
    rerun("report").exits(0);

    let promote = ["promote", "--env", "alice", "--yes"];
    let rejected = space.runi(&promote).exits(1);
    rejected.stderr_has(&["before an erasure", "+report"]);

    let without_upstream = [&promote[..], &["--exclude", "clean"]].concat();
    let rejected = space.runi(&without_upstream).exits(1);
    rejected.stderr_has(&["`report` or its upstream ran"]);

    rerun("+report").exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n3,20\n");
}

#[test]
fn erased_rows_are_not_promoted_through_an_intermediate_environment() {
    let space = layered(&copy("load", "in/sales.csv", "out/sales.csv"));
    let bob = "[env.bob]\nbase = \"alice\"\noutputs = \"dev/bob\"\n\n[env.alice]";
    space.replace("Runi.toml", "[env.alice]", bob);
    space.runi(&["run", "--env", "prod"]).exits(0);
    let step = "  @step(name=Large)\n    @do  keep where amount > 0\n  @sink";
    space.replace("features/sales.dsl", "  @sink", step);
    space.runi(&["run", "--env", "bob"]).exits(0);

    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);

    let rejected = space.runi(&["promote", "--env", "bob", "--yes"]).exits(1);
    rejected.stderr_has(&["before an erasure"]);
}

#[test]
fn erased_rows_are_not_promoted_from_an_incremental_upstream_table() {
    let load = copy("load", "in/*.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=append")
        .replace(") as sales", ", since=last) as sales");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta");
    let space = layered(&(load + &report));
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);

    std::fs::remove_file(space.path("in/sales.csv")).unwrap();
    space.write("in/later.csv", "id,amount\n4,40\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);
    space.runi(&["run", "load", "--env", "prod"]).exits(0);

    let rejected = space.runi(&["promote", "--env", "alice", "--yes"]).exits(1);
    rejected.stderr_has(&["`runi run +report --env alice --full-refresh`"]);
    assert!(!space.exists("prod/out/report.csv"));

    let refresh = ["run", "+report", "--env", "alice", "--full-refresh"];
    let refresh = [&refresh[..], &["--yes", "--accept-gaps"]].concat();
    space.runi(&refresh).exits(0);
    let promote = ["promote", "--env", "alice", "--exclude", "load", "--yes"];
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n4,40\n");
}

/// Removes the first sale from the input, and erases it in production.
fn erase_in_production(space: &Space) {
    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);
}

/// `clean` copies the input, `load` merges the copy into a table, and `report` exports that.
fn merged_sales() -> Space {
    let clean = copy("clean", "in/sales.csv", "out/clean.csv");
    let load = copy("load", "out/clean.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=merge");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta");

    let space = layered(&(clean + &load + &report));
    let owner = "  @owner(shop)\n";
    space.replace(
        "contracts/sale.contract",
        owner,
        &format!("{owner}  @key(id)\n"),
    );
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space
}

/// Asserts that Alice's report has the erased sale, and is not promoted.
fn assert_report_is_rejected(space: &Space, table_writer: &str) {
    assert!(space.text("dev/alice/out/report.csv").contains("1,10"));

    let promote = [
        "promote",
        "--env",
        "alice",
        "--exclude",
        table_writer,
        "--yes",
    ];
    let rejected = space.runi(&promote).exits(1);
    rejected.stderr_has(&["`report` or its upstream ran in `alice` before an erasure"]);
}

#[test]
fn a_table_that_was_loaded_from_an_outdated_copy_stays_as_old_as_that_copy() {
    let space = merged_sales();
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.runi(&["run", "load", "--env", "alice"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "load");
}

#[test]
fn a_restored_table_has_the_age_of_its_rows() {
    let space = merged_sales();
    space.runi(&["run", "+load", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    let refresh = ["run", "+load", "--env", "alice", "--full-refresh", "--yes"];
    space.runi(&refresh).exits(0);

    let restore = ["table", "restore", "out/sales", "--to", "0", "--yes"];
    space
        .runi(&[&restore[..], &["--env", "alice"]].concat())
        .exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "load");
}

#[test]
fn a_table_keeps_its_age_when_its_scenario_is_renamed() {
    let space = merged_sales();
    space.runi(&["run", "+load", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.replace("features/sales.dsl", "Scenario: load", "Scenario: ingest");
    space.runi(&["run", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "ingest");
}

/// Replaces Alice's `file` with one that has the same rows, but no state.
fn lose_state(space: &Space, file: &str) {
    let path = format!("dev/alice/out/{file}");
    let rows = space.text(&path);
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.write(&path, &rows);
}

#[test]
fn a_copy_without_a_state_is_older_than_any_erasure() {
    let clean = copy("clean", "in/sales.csv", "out/clean.csv");
    let space = layered(&(clean + &copy("report", "out/clean.csv", "out/report.csv")));
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    lose_state(&space, "clean.csv");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn adopted_rows_are_older_than_any_erasure_until_a_full_refresh() {
    let space = merged_sales();
    space.runi(&["run", "+load", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    std::fs::remove_dir_all(space.path("dev/alice/out/sales/_delta_log/_runi")).unwrap();
    let run = |arguments: &[&str]| {
        let run = [&["run", "--env", "alice"], arguments].concat();
        space.runi(&run).exits(0);
    };
    run(&["clean"]);
    run(&["load", "--adopt"]);
    run(&["report"]);
    assert_report_is_rejected(&space, "load");

    run(&["+report", "--full-refresh", "--yes"]);
    let promote = ["promote", "--env", "alice", "--exclude", "load", "--yes"];
    space.runi(&promote).exits(0);
    assert!(!space.text("prod/out/report.csv").contains("1,10"));
}

/// `clean` copies the input to `out/d/clean.csv`, and `report` reads `source`.
fn cleaned_sales(source: &str) -> Space {
    let clean = copy("clean", "in/sales.csv", "out/d/clean.csv");
    let space = layered(&(clean + &copy("report", source, "out/report.csv")));
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space
}

#[test]
fn a_copy_that_another_tool_has_restored_has_no_age() {
    let space = cleaned_sales("out/d/clean.csv");
    erase_in_production(&space);
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);

    space.write("dev/alice/out/d/clean.csv", "id,amount\n1,10\n");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn a_pattern_has_the_age_of_its_datasets_unless_it_matches_other_files() {
    for source in ["out/d/*.csv", "out/d", "out/d/"] {
        let space = cleaned_sales(source);
        erase_in_production(&space);
        space.write("dev/alice/out/d/left.csv", "id,amount\n1,10\n");
        space.runi(&["run", "--env", "alice"]).exits(0);
        assert_report_is_rejected(&space, "clean");

        std::fs::remove_file(space.path("dev/alice/out/d/left.csv")).unwrap();
        space.runi(&["run", "--env", "alice"]).exits(0);
        space.runi(&["promote", "--env", "alice", "--yes"]).exits(0);
        assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
    }
}

#[test]
fn an_erasure_on_another_machine_is_found_in_the_datasets_that_it_has_changed() {
    let space = cleaned_sales("out/d/clean.csv");
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
    assert_report_is_rejected(&space, "clean");

    let overwrite = ["run", "clean", "--env", "prod", "--force"];
    space.runi(&overwrite).exits(0);
    assert_report_is_rejected(&space, "clean");
}

#[test]
fn an_erasure_is_found_in_a_dataset_that_the_promoted_scenario_does_not_read() {
    let space = cleaned_sales("in/sales.csv");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn an_erasure_is_stored_with_a_file_that_another_tool_has_changed() {
    let space = cleaned_sales("out/d/clean.csv");
    space.write("prod/out/d/clean.csv", "id,amount\n1,10\n4,40\n");
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn a_damaged_state_in_the_target_may_hide_an_erasure() {
    let space = cleaned_sales("in/sales.csv");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
    space.write("in/sales.csv", "id,amount\n1,10\n2,-5\n3,20\n");

    let promote = ["promote", "--env", "alice", "--yes"];
    for content in ["damaged", ""] {
        space.write("prod/out/d/_runi/clean.csv.state", content);
        space.runi(&promote).exits(1).stderr_has(&[
            "the state of `prod/out/d/clean.csv` is damaged",
            "`runi run clean --env prod --adopt`",
        ]);
    }
    assert!(!space.exists("prod/out/report.csv"));

    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let repair = ["run", "clean", "--env", "prod", "--adopt"];
    space.runi(&repair).exits(0);
    assert_report_is_rejected(&space, "clean");

    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn a_deleted_state_of_partitions_may_hide_an_erasure() {
    let load = copy("load", "in/sales.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=parquet, partition=amount");
    let space = layered(&(load + &copy("report", "in/sales.csv", "out/report.csv")));
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();

    std::fs::remove_dir_all(space.path("prod/out/sales/_runi")).unwrap();

    let rejected = space
        .runi(&["promote", "--env", "alice", "--exclude", "load", "--yes"])
        .exits(1)
        .stderr_has(&["the state of `prod/out/sales` is damaged or missing"]);
    assert!(!rejected.stderr.contains("--exclude"), "it would not help");
}

#[test]
fn the_repair_of_a_table_counts_as_an_erasure() {
    for repair in [&["--adopt"][..], &["--full-refresh", "--yes"]] {
        let load = copy("load", "in/sales.csv", "out/sales");
        let load = load.replace("@sink(type=csv", "@sink(type=delta");
        let space = layered(&(load + &copy("report", "in/sales.csv", "out/report.csv")));
        space.runi(&["run", "load", "--env", "prod"]).exits(0);
        space.runi(&["run", "report", "--env", "alice"]).exits(0);

        erase_in_production(&space);
        std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
        std::fs::remove_dir_all(space.path("prod/out/sales/_delta_log/_runi")).unwrap();
        let load = ["run", "load", "--env", "prod"];
        space.runi(&[&load, repair].concat()).exits(0);

        assert_report_is_rejected(&space, "load");
    }
}

/// Alice's `report` derives from production's `table`, in which another machine then erases a sale.
fn erased_two_steps_upstream(table: &str) -> Space {
    let csv = "type=csv, path=\"TABLE\"";
    let scenarios = copy("load", "in/sales.csv", "TABLE")
        + &copy("middle", "TABLE", "out/middle.csv")
        + &copy("report", "out/middle.csv", "out/report.csv");
    let space = layered(&scenarios.replace(csv, table));

    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    let run = ["run", "middle", "report", "--env", "alice"];
    space.runi(&run).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
    space
}

#[test]
fn an_erasure_is_found_in_a_database_that_is_further_upstream() {
    let space = erased_two_steps_upstream("type=sqlite, path=\"out/shop.db\", table=sales");

    assert_report_is_rejected(&space, "middle");
}

#[test]
fn an_erasure_is_not_forgotten_with_the_table_that_has_recorded_it() {
    let space = erased_two_steps_upstream("type=delta, path=\"out/sales\"");
    let promote = ["promote", "--env", "alice", "--exclude", "middle", "--yes"];
    let reason = "read a dataset of `prod` whose state has since been deleted or rebuilt";

    std::fs::remove_dir_all(space.path("prod/out/sales")).unwrap();
    space.runi(&promote).exits(1).stderr_has(&[reason]);

    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&promote).exits(1).stderr_has(&[reason]);

    let refresh = [
        "run",
        "+report",
        "--env",
        "alice",
        "--full-refresh",
        "--yes",
    ];
    space.runi(&refresh).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn an_erasure_is_found_although_its_clock_is_behind() {
    let space = merged_sales();
    let Some(clocks) = Clocks::new(space.root()) else {
        return;
    };
    space.runi(&["run", "load", "--env", "prod"]).exits(0);

    let erase_elsewhere = |subject, hours_behind: i64| {
        let args = ["privacy", "erase", subject, "--env", "prod", "--yes"];
        let mut command = space.command(&args);
        clocks.set("other", -hours_behind * 60 * MINUTE);
        clocks.attach("other", &mut command);
        CommandResult::new(command.output().unwrap(), &args).exits(0);
        std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
    };
    let (run, promote) = (
        ["run", "report", "--env", "alice"],
        ["promote", "report", "--env", "alice", "--yes"],
    );

    // The second erasure even seems to precede the first one.
    for (subject, remaining, hours_behind) in
        [("Sale.id=1", "2,-5\n3,20\n", 1), ("Sale.id=2", "3,20\n", 2)]
    {
        space.runi(&run).exits(0);
        space.write("in/sales.csv", format!("id,amount\n{remaining}"));
        erase_elsewhere(subject, hours_behind);

        let rejected = space.runi(&promote).exits(1);
        rejected.stderr_has(&["before an erasure"]);
    }

    space.runi(&run).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n3,20\n");
}

#[cfg(unix)]
#[test]
fn an_erasure_during_a_promotion_stops_it() {
    let space = cleaned_sales("out/d/clean.csv");
    space.runi(&["run", "--env", "alice"]).exits(0);

    // The plan reads an empty log from a pipe, which a log with an erasure replaces meanwhile.
    let (log, later) = (space.path(".runi/erasures.jsonl"), space.path("later"));
    space.write("later", r#"{"recorded_at":"2999-01-01T00:00:00.000Z"}"#);
    let created = std::process::Command::new("mkfifo").arg(&log).status();
    assert!(created.unwrap().success());
    std::thread::spawn(move || {
        let _pipe = std::fs::File::options().write(true).open(&log).unwrap();
        std::fs::rename(later, log).unwrap();
    });

    let rejected = space.runi(&["promote", "--env", "alice", "--yes"]).exits(1);

    let planned = rejected.stdout_has(&["prod/out/report.csv"]);
    planned.stderr_has(&["an erasure at 2999-01-01T00:00:00.000Z is in the future"]);
    assert!(!space.exists("prod/out/report.csv"));
}

#[test]
fn the_erasure_of_a_table_is_stored_with_it() {
    let space = merged_sales();
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();

    let promote = ["promote", "report", "--env", "alice", "--exclude", "+load"];
    let rejected = space.runi(&promote).exits(1);
    rejected.stderr_has(&["before an erasure"]);
}

#[test]
fn an_erasure_counts_whichever_environment_it_names() {
    let space = cleaned_sales("out/d/clean.csv");
    space.runi(&["run", "--env", "alice"]).exits(0);

    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--yes"];
    space.runi(&erase).exits(0);

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn a_copy_at_the_declared_location_is_not_promoted_to_an_unrelated_environment() {
    let space = cleaned_sales("out/d/clean.csv");
    let unrelated = "[env.prod]\n\n[env.eu]\noutputs = \"eu\"";
    space.replace("Runi.toml", "[env.prod]\noutputs = \"prod\"", unrelated);
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space.runi(&["run", "clean", "--env", "eu"]).exits(0);
    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "eu", "--yes"];
    space.runi(&erase).exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    let promote = |target| space.runi(&["promote", "--env", "alice", "--to", target]);
    promote("eu").exits(1).stderr_has(&["before an erasure"]);
    promote("prod").exits(0);
}

#[test]
fn an_earlier_version_of_a_table_has_no_age_and_does_not_stop_an_erasure() {
    let load =
        copy("load", "in/sales.csv", "out/sales").replace("@sink(type=csv", "@sink(type=delta");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta, version=0");
    let space = layered(&(load + &report));
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "load", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.runi(&["run", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "load");
}

#[test]
fn files_of_intervals_have_no_age_without_their_state() {
    let daily = copy("daily", "in/sales.csv", "out/days/${start}.csv")
        .replace("  @sink", "  @interval(day)\n  @sink");
    let space = layered(&(daily + &copy("report", "out/days/*.csv", "out/report.csv")));
    let load = |environment, day| {
        let run = [
            "run",
            "daily",
            "--env",
            environment,
            "--start",
            day,
            "--end",
            day,
        ];
        space.runi(&run).exits(0);
    };
    load("prod", "2026-01-01");
    load("alice", "2026-01-01");
    erase_in_production(&space);

    lose_state(&space, "days/2026-01-01.csv");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_report_is_rejected(&space, "daily");

    load("alice", "2026-01-02");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_report_is_rejected(&space, "daily");
}

#[test]
fn a_previous_output_has_no_age_without_its_state() {
    let union = "  @source(type=previous, sink=seen, contract=Sale) as known\n  @step(name=All)\n    \
         @do  select * from sales union select * from known\n  @sink(name=seen, ";
    let space =
        layered(&copy("report", "in/sales.csv", "out/report.csv").replace("  @sink(", union));
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    lose_state(&space, "report.csv");
    space.runi(&["run", "--env", "alice", "--adopt"]).exits(0);

    let rejected = space.runi(&["promote", "--env", "alice"]).exits(1);
    rejected.stderr_has(&["reads its previous output, so it must run in `prod`"]);

    let export = copy("export", "out/report.csv", "out/export.csv");
    space.write("features/export.dsl", format!("Feature: Export\n{export}"));
    space.runi(&["run", "export", "--env", "alice"]).exits(0);
    let promote = ["promote", "--env", "alice", "--exclude", "report"];
    let rejected = space.runi(&promote).exits(1);
    rejected.stderr_has(&["before an erasure"]);
}

#[test]
fn replayed_records_have_no_age() {
    let quarantine = "  @sink(type=delta, mode=append, path=\"out/bad\", on=invalid)\n";
    let load = copy("load", "in/*.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=append")
        .replace(") as sales", ", since=last) as sales");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta");
    let space = layered(&(load + quarantine + &report));
    let rule = "  @rule \"is recent\": id > 1\n  @owner";
    space.replace("contracts/sale.contract", "  @owner", rule);
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "load", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.replace("contracts/sale.contract", rule, "  @owner");
    std::fs::remove_dir_all(space.path("dev/alice/out/sales")).unwrap();
    let replay = ["replay", "load", "--unchanged", "--env", "alice"];
    space.runi(&replay).exits(0);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "load");
}

#[test]
fn a_table_command_finds_the_copy_of_an_environment_from_another_directory() {
    let space = merged_sales();
    space.runi(&["run", "load", "--env", "prod"]).exits(0);

    let history = ["table", "history", "out/sales", "--env", "prod"];
    space
        .runi(&[&["-C", "in/.."], &history[..]].concat())
        .exits(0);
}

#[cfg(unix)]
#[test]
fn a_table_command_redirects_a_link_as_a_run_does() {
    let space = merged_sales();
    std::fs::create_dir(space.path("disk")).unwrap();
    std::os::unix::fs::symlink("disk", space.path("out")).unwrap();
    space.runi(&["run", "load", "--env", "prod"]).exits(0);

    let history = ["table", "history", "out/sales", "--env", "prod"];
    space.runi(&history).exits(0);
}

#[test]
fn a_note_suggests_a_command_for_the_environment_of_its_run() {
    let load = copy("load", "in/*.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=append")
        .replace(") as sales", ", since=last) as sales");
    let space = layered(&load);
    space.runi(&["run", "--env", "alice"]).exits(0);
    let step = "  @step(name=Large)\n    @do  keep where amount > 0\n  @sink";
    space.replace("features/sales.dsl", "  @sink", step);
    space.write("in/later.csv", "id,amount\n4,40\n");

    let done = space.runi(&["run", "--env", "alice"]).exits(0);

    done.stdout_has(&["`runi run load --full-refresh --env alice`"]);
}

#[test]
fn a_fault_in_the_promoted_environment_is_repaired_there() {
    let load =
        copy("load", "in/sales.csv", "out/sales").replace("@sink(type=csv", "@sink(type=delta");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta");
    let space = layered(&(load + &report));
    space.runi(&["run", "--env", "alice"]).exits(0);
    std::fs::remove_dir_all(space.path("dev/alice/out/sales/_delta_log/_runi")).unwrap();

    let failed = space.runi(&["promote", "--env", "alice"]).exits(1);

    failed.stderr_has(&["`runi run load --full-refresh --env alice`"]);
}

#[test]
fn an_output_has_the_age_of_the_copy_that_it_has_read() {
    let clean = copy("clean", "in/sales.csv", "out/clean.csv");
    let space = layered(&(clean + &copy("report", "out/clean.csv", "out/report.csv")));
    let bob = "[env.bob]\nbase = \"alice\"\noutputs = \"dev/bob\"\n\n[env.alice]";
    space.replace("Runi.toml", "[env.alice]", bob);
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    let promote = ["promote", "--env", "bob", "--to", "prod", "--yes"];
    let promote = [&promote[..], &["--exclude", "clean"]].concat();

    space.runi(&["run", "clean", "--env", "bob"]).exits(0);
    std::fs::remove_dir_all(space.path("dev/bob")).unwrap();
    space.runi(&["run", "report", "--env", "bob"]).exits(0);
    space
        .runi(&promote)
        .exits(1)
        .stderr_has(&["before an erasure"]);

    // Production's own copy is older than the erasure, but has been erased.
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.runi(&["run", "report", "--env", "bob"]).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn a_file_per_interval_keeps_its_age_until_all_intervals_are_reloaded() {
    let daily = copy("daily", "in/sales.csv", "out/days/${start}.csv")
        .replace("  @sink", "  @interval(day)\n  @sink");
    let space = layered(&(daily + &copy("report", "out/days/*.csv", "out/report.csv")));
    let load = |environment: &str, first: &str, flags: &[&str]| {
        let days = ["--start", first, "--end", "2026-01-02"];
        let run = [&["run", "daily", "--env", environment], &days[..], flags];
        space.runi(&run.concat()).exits(0);
    };
    load("prod", "2026-01-01", &[]);
    load("alice", "2026-01-01", &[]);
    erase_in_production(&space);

    load("alice", "2026-01-02", &["--full-refresh", "--yes"]);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    assert_report_is_rejected(&space, "daily");

    load("alice", "2026-01-01", &[]);
    space.runi(&["run", "report", "--env", "alice"]).exits(0);
    let promote = ["promote", "--env", "alice", "--exclude", "daily", "--yes"];
    space.runi(&promote).exits(0);
    assert!(!space.text("prod/out/report.csv").contains("1,10"));
}

#[test]
fn a_suggested_command_acts_on_the_environment_of_the_failed_one() {
    let load = copy("load", "in/sales.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=append")
        .replace(") as sales", ", since=last) as sales");
    let space = layered(&load);
    space.runi(&["run", "--env", "alice"]).exits(0);
    space.write("in/sales.csv", "id,amount\n7,70\n");

    let failed = space.runi(&["run", "--env", "alice"]).exits(1);

    failed.stderr_has(&["`runi run load --accept-gaps --env alice`"]);

    let failed = space.runi(&["-C", "in", "run", "--env", "alice"]).exits(1);
    failed.stderr_has(&["`runi -C in run load --accept-gaps --env alice`"]);

    let failed = space.runi(&["-C", "in", "run", "--env", "alice", "--format", "json"]);
    failed
        .exits(1)
        .stdout_has(&["`runi -C in run load --accept-gaps --env alice`"]);
}

#[test]
fn a_comparison_suggests_commands_for_its_environment() {
    let space = merged_sales().committed();
    space.replace("contracts/sale.contract", "@key(id)", "@key(amount)");

    for format in ["human", "json"] {
        space
            .runi(&["-C", "in", "diff", "--env", "prod", "--format", format])
            .stdout_has(&["`runi -C in run load --full-refresh --env prod`"]);
    }

    let old = merged_sales();
    old.runi(&["diff", ".", space.root().to_str().unwrap(), "--env", "prod"])
        .stdout_has(&[&format!(
            "`runi -C {} run load --full-refresh --env prod`",
            space.root().display()
        )]);
}

#[test]
fn a_comparison_suggests_comparing_the_same_versions() {
    let space = space().committed();
    space.replace(
        "contracts/sale.contract",
        "amount  int64  @required",
        "amount  int64  @required @range(min=0)",
    );

    for versions in ["--against HEAD", "HEAD"] {
        let diff: Vec<&str> = ["diff"].into_iter().chain(versions.split(' ')).collect();
        space.runi(&diff).stdout_has(&[
            &format!("`runi diff {versions} --with-data`"),
            &format!("`runi diff {versions} -v`"),
        ]);
    }
}

#[test]
fn a_replay_hint_names_the_environment() {
    let quarantine = "  @sink(type=delta, mode=append, path=\"out/bad\", on=invalid)\n";
    let load = copy("load", "in/sales.csv", "out/sales")
        .replace("@sink(type=csv", "@sink(type=delta, mode=append")
        .replace(") as sales", ", since=last) as sales");
    let space = layered(&(load + quarantine));
    space.write("in/sales.csv", "id,amount\n1,10\n2,x\n");
    space.runi(&["run", "--env", "prod"]).exits(0);

    let exported = space.runi(&["replay", "load", "--env", "prod", "--export", "bad.jsonl"]);

    let message = &exported.exits(0).stderr;
    assert!(
        message.contains("--from bad.jsonl --env prod`"),
        "{message}"
    );
}

#[test]
fn the_previous_output_starts_empty_in_each_environment() {
    let space = layered(
        r#"
Scenario: New
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
  @source(type=previous, sink=seen, contract=Sale) as known
  @step(name=Unknown)
    @do  select * from sales where id not in (select id from known)
  @sink(name=seen, type=delta, path="out/seen", mode=append, contract=Sale)

Scenario: Count
  @source(type=delta, path="out/seen", contract=Sale) as seen
  @step(name=Total)
    @do  select count(*) as sales from seen
  @sink(type=csv, path="out/count.csv")
"#,
    );
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.write("in/sales.csv", "id,amount\n1,10\n4,40\n");

    space.runi(&["run", "--env", "alice"]).exits(0);

    assert_eq!(space.text("dev/alice/out/count.csv"), "sales\n2\n");
}

#[test]
fn an_empty_partition_is_not_taken_from_the_base() {
    let space = layered(
        r#"
Scenario: Split
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
  @step(name=Positive)
    @do  keep where amount > 0
  @sink(type=parquet, path="out/sales/", partition=id, contract=Sale)

Scenario: First
  @source(type=parquet, path="out/sales/id=1/*.parquet", contract=Sale) as first
  @sink(type=csv, path="out/first.csv", contract=Sale)
"#,
    );
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "first", "--env", "alice"]).exits(0);

    space.replace("features/sales.dsl", "amount > 0", "amount > 10");
    space.runi(&["run", "split", "--env", "alice"]).exits(0);

    let failed = space.runi(&["run", "first", "--env", "alice"]);
    let message = &failed.exits(4).stderr;
    assert!(message.contains("dev/alice/out/sales/id=1"), "{message}");
}

#[test]
fn only_changed_scenarios_and_those_that_read_from_them_run() {
    let space = space().committed();
    let nothing = space.runi(&["run", "--changed=HEAD", "--env", "alice"]);
    assert!(nothing.exits(0).stderr.contains("no scenario has changed"));
    // Another layout is not a change.
    space.replace(
        "features/sales.dsl",
        "Scenario: Other",
        "# A comment.\nScenario: Other",
    );
    space.replace("features/sales.dsl", "amount > 0", "amount > 10");
    let done = space.runi(&[
        "run",
        "--changed=HEAD",
        "--env",
        "alice",
        "--format",
        "json",
    ]);
    let runs: serde_json::Value = serde_json::from_str(&done.exits(0).stdout).unwrap();
    let slugs: Vec<&str> = runs["runs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|run| run["slug"].as_str().unwrap())
        .collect();
    assert_eq!(slugs, ["clean", "report"]);
}

#[test]
fn table_maintenance_stays_in_its_environment() {
    let space = space();
    space.runi(&["run", "--env", "prod"]).exits(0);
    space
        .runi(&[
            "table",
            "restore",
            "out/clean",
            "--to",
            "0",
            "--env",
            "alice",
            "--yes",
        ])
        .exits(2);
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    space.replace("features/sales.dsl", "amount > 0", "amount > 10");
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    let published = space.contents("out");
    space
        .runi(&[
            "table",
            "restore",
            "out/clean",
            "--to",
            "0",
            "--env",
            "alice",
            "--yes",
        ])
        .exits(0);
    assert_eq!(space.contents("out"), published);
    let history = space
        .runi(&["table", "history", "dev/alice/out/clean", "--env", "alice"])
        .exits(0);
    assert!(history.stdout.contains("restore"), "{}", history.stdout);
    // The place of somebody else has a name that begins in the same way.
    for (path, bytes) in space.contents("dev/alice/out/clean") {
        space.write(&path.replace("alice", "alice2"), bytes);
    }
    space
        .runi(&[
            "table",
            "restore",
            "dev/alice2/out/clean",
            "--to",
            "0",
            "--env",
            "alice",
            "--yes",
        ])
        .exits(2);
}

#[test]
fn other_values_of_variables_are_changes() {
    let space = space();
    space.replace("features/sales.dsl", "amount > 0", "amount > $least");
    let manifest = space.text("Runi.toml");
    space.write("Runi.toml", format!("{manifest}\n[vars]\nleast = 0\n"));
    let space = space.committed();
    space.write("Runi.toml", format!("{manifest}\n[vars]\nleast = 15\n"));
    let done = space.runi(&["run", "--changed=HEAD"]).exits(0);
    assert!(done.stdout.contains("Ran clean:"), "{}", done.stdout);
}

#[test]
fn a_location_outside_the_workspace_is_rejected() {
    let space = space();
    for location in [
        "../elsewhere",
        "/tmp/x",
        ".git",
        "https://example.com/x",
        "",
    ] {
        space.write(
            "Runi.toml",
            format!("[workspace]\nname = \"shop\"\n\n[env.dev]\noutputs = \"{location}\"\n"),
        );
        let failed = space.runi(&["check"]);
        assert_eq!(failed.code, Some(1), "{location}");
        assert!(
            failed.stderr.contains("a directory inside the workspace"),
            "{location}: {}{}",
            failed.stdout,
            failed.stderr
        );
    }
}

#[test]
fn promoting_publishes_what_was_computed_beside_production() {
    let space = space();
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.replace(
        "features/sales.dsl",
        "sum(amount) as total",
        "max(amount) as total",
    );
    space.replace("features/sales.dsl", "amount > 0", "amount < 15");
    space
        .runi(&["run", "clean", "report", "--env", "alice"])
        .exits(0);
    let published = space.contents("out");
    let shown = space
        .runi(&["promote", "report", "--env", "alice"])
        .exits(0);
    assert!(
        shown.stdout.contains("dev/alice/out/clean") && shown.stderr.contains("--yes"),
        "{}{}",
        shown.stdout,
        shown.stderr
    );
    assert_eq!(space.contents("out"), published);

    // What the scenario has read in `alice` goes along.
    space
        .runi(&["promote", "report", "--env", "alice", "--yes"])
        .exits(0);
    assert_eq!(
        space.bytes("out/report.csv"),
        space.bytes("dev/alice/out/report.csv")
    );
    assert_eq!(space.table("out/report.csv").len(), 1);
    let promoted: Vec<_> = space
        .records()
        .into_iter()
        .filter(|record| record["promoted"].is_string())
        .collect();
    assert_eq!(promoted.len(), 2);
    assert!(
        promoted
            .iter()
            .all(|record| record["environment"] == "prod" && record["status"] == "succeeded")
    );
    let again = space.runi(&["promote", "--env", "alice", "--yes"]).exits(0);
    assert!(
        again.stderr.contains("has no outputs that `prod` lacks"),
        "{}",
        again.stderr
    );
    // Production computes the same.
    let promoted = space.text("out/report.csv");
    space.runi(&["run", "--env", "prod", "--force"]).exits(0);
    assert_eq!(space.text("out/report.csv"), promoted);
}

#[test]
fn only_what_is_up_to_date_is_promoted() {
    let space = space();
    space.replace("features/sales.dsl", "amount > 0", "amount < 15");
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    let promote = ["promote", "--env", "alice", "--yes"];
    // The code has changed since the run.
    space.replace("features/sales.dsl", "amount < 15", "amount < 12");
    space.runi(&promote).exits(1).stderr_has(&[
        "`clean`, or what it has read, has changed since its run in `alice`",
        "runi run clean --env alice",
    ]);
    space.replace("features/sales.dsl", "amount < 12", "amount < 15");
    // Somebody has changed the output.
    space.runi(&["run", "other", "--env", "alice"]).exits(0);
    space.write("dev/alice/out/other.csv", "id,amount\n1,11\n");
    space
        .runi(&["promote", "other", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["`dev/alice/out/other.csv` has changed since run"]);
    assert!(!space.exists("out/other.csv"));
    // Of several outputs, all are published or none.
    space
        .runi(&["promote", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["has changed since run"]);
    assert!(space.files("out").is_empty(), "{:?}", space.files("out"));
    std::fs::remove_file(space.path("dev/alice/out/other.csv")).unwrap();
    // Production has run other code since.
    space.replace("features/sales.dsl", "amount < 15", "amount > 0");
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space.replace("features/sales.dsl", "amount > 0", "amount < 15");
    space
        .runi(&["promote", "clean", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["`prod` has newer rows of `clean` than `alice`"]);
    // Tables that keep their rows get them where they run.
    space.replace(
        "features/sales.dsl",
        "path=\"out/clean\", contract=Sale)\n\nScenario: Report",
        "path=\"out/clean\", contract=Sale, mode=append)\n\nScenario: Report",
    );
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    space
        .runi(&["promote", "clean", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["it must run in `prod`"]);
    // Masks have another key.
    let keys = "[env.alice]\nmask_key = \"secret://alice/key\"\n";
    space.replace("Runi.toml", "[env.alice]\n", keys);
    space.replace(
        "contracts/sale.contract",
        "  amount  int64  @required\n",
        "  amount  int64  @required\n  name  string  @pii(name) @mask(hash)\n",
    );
    space
        .runi(&["promote", "clean", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["uses different keys than `prod`"]);
    space
        .runi(&["promote", "--env", "prod"])
        .exits(2)
        .stderr_has(&["the environment `prod` has no outputs of its own"]);
}

#[test]
fn what_production_has_computed_again_is_not_mixed_with_older_rows() {
    let space = space();
    space
        .runi(&["run", "clean", "report", "--env", "alice"])
        .exits(0);
    space.write("in/sales.csv", "id,amount\n1,10\n2,-5\n3,20\n4,40\n");
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    let rejected = space.runi(&["promote", "--env", "alice", "--yes"]).exits(1);
    rejected.stderr_has(&[
        "`report` has read `clean` in `alice`, but `prod` has newer rows of it",
        "runi run +report --env alice",
    ]);
    assert!(!space.exists("out/report.csv"));
}
