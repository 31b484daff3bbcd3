//! Environments that redirect their outputs to a location of their own.

use crate::support::Space;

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

pub(crate) fn space() -> Space {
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
pub(crate) fn layered(scenarios: &str) -> Space {
    let space = space();
    space.replace("Runi.toml", "[env.prod]", "[env.prod]\noutputs = \"prod\"");
    space.write("features/sales.dsl", format!("Feature: Sales\n{scenarios}"));
    space
}

pub(crate) fn copy(name: &str, from: &str, to: &str) -> String {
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

/// `clean` copies the input, `load` merges the copy into a table, and `report` exports that.
pub(crate) fn merged_sales() -> Space {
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
