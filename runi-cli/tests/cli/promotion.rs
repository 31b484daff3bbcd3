//! `runi promote` publishes the outputs of a run only if a run in the target would read the same rows.

use crate::environment_outputs::{copy, layered, merged_sales, space};
use crate::support::{CommandResult, Space};

const PROMOTE: [&str; 4] = ["promote", "--env", "alice", "--yes"];
const PROMOTE_STALE: [&str; 5] = ["promote", "--env", "alice", "--yes", "--allow-stale-inputs"];
const CHANGED: &str = "has changed since its run in `alice`";
const OTHER_COPY: &str =
    "`report` read a copy of source `sales` that differs from the one in `prod`";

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
    let again = space.runi(&PROMOTE).exits(0);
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
fn a_promotion_does_not_replace_the_outputs_of_a_deployed_scenario() {
    let space = space();
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.write(".runi/cluster/shop/prod/clean/runs/log.jsonl", "");
    space.replace("features/sales.dsl", "amount > 0", "amount < 15");
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    let published = space.contents("out");

    space
        .runi(&["promote", "--env", "alice", "--yes"])
        .exits(1)
        .stderr_has(&["E1304"]);

    assert_eq!(space.contents("out"), published);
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
    let rejected = space.runi(&PROMOTE).exits(1);
    rejected.stderr_has(&[
        "`report` read a copy of source `clean` that differs from the one in `prod`",
        "runi run +report --env alice",
    ]);
    assert!(!space.exists("out/report.csv"));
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

/// Removes the first sale from the input, and erases it in production.
fn erase_in_production(space: &Space) {
    space.write("in/sales.csv", "id,amount\n2,-5\n3,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);
}

/// `clean` copies the input to `out/d/clean.csv`, and `report` reads `source`.
fn cleaned_sales(source: &str) -> Space {
    let clean = copy("clean", "in/sales.csv", "out/d/clean.csv");
    let space = layered(&(clean + &copy("report", source, "out/report.csv")));
    space.runi(&["run", "clean", "--env", "prod"]).exits(0);
    space
}

/// Replaces Alice's `file` with one that has the same rows, but no state.
fn lose_state(space: &Space, file: &str) {
    let path = format!("dev/alice/out/{file}");
    let rows = space.text(&path);
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.write(&path, &rows);
}

/// Asserts that Alice's report has the erased sale, and is not promoted without its upstream `writer`.
fn assert_report_is_rejected(space: &Space, writer: &str) {
    assert!(space.text("dev/alice/out/report.csv").contains("1,10"));

    let promote = [&PROMOTE[..], &["--exclude", writer]].concat();
    space.runi(&promote).exits(1).stderr_has(&[OTHER_COPY]);
}

/// `load` writes the input to `sink`, which `report` reads with `source`. Both can have `@interval(day)`.
fn two_steps(sink: &str, source: &str, daily: [bool; 2]) -> Space {
    let [load, report] = daily.map(|is_daily| if is_daily { "  @interval(day)\n" } else { "" });
    let output = if daily[1] { "${start}" } else { "all" };

    layered(&format!(
        r#"
Scenario: load
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
{load}  @sink({sink}, contract=Sale)

Scenario: report
  @source({source}, contract=Sale) as sales
{report}  @sink(type=csv, path="reports/{output}.csv", contract=Sale)
"#
    ))
}

/// A dataset between two scenarios.
struct Upstream {
    sink: &'static str,
    source: &'static str,
    /// Whether its writer and its reader have intervals.
    daily: [bool; 2],
    /// The directory with its state, unless that is in a database.
    state: Option<&'static str>,
}

impl Upstream {
    const fn new(sink: &'static str, state: Option<&'static str>) -> Self {
        Self {
            sink,
            source: sink,
            daily: [false; 2],
            state,
        }
    }

    fn space(&self) -> Space {
        two_steps(self.sink, self.source, self.daily)
    }

    /// The arguments that promote its reader, or preview that.
    fn promote<'a>(&self, arguments: &[&'a str]) -> Vec<&'a str> {
        let mut promote = [&["promote", "--env", "alice"], arguments].concat();
        promote.extend(self.state.is_none().then_some("--allow-stale-inputs"));
        promote
    }

    fn load(&self, space: &Space, environment: &str) {
        run(space, "load", environment, self.daily[0]);
    }

    fn report(&self, space: &Space, environment: &str) {
        run(space, "report", environment, self.daily[1]);
    }
}

fn run(space: &Space, scenario: &str, environment: &str, is_daily: bool) {
    let mut run = vec!["run", scenario, "--env", environment];
    if is_daily {
        run.extend(["--start", "2026-01-01", "--end", "2026-01-01"]);
    }
    space.runi(&run).exits(0);
}

const FILE: Upstream = Upstream::new(r#"type=csv, path="out/sales.csv""#, Some("out/_runi"));
const PATTERN: Upstream = Upstream {
    source: r#"type=csv, path="out/*.csv""#,
    ..FILE
};
const PARTITIONS: Upstream = Upstream {
    sink: r#"type=parquet, path="out/sales", partition=amount"#,
    ..Upstream::new(r#"type=parquet, path="out/sales""#, Some("out/sales/_runi"))
};
const DELTA: Upstream = Upstream::new(
    r#"type=delta, path="out/sales""#,
    Some("out/sales/_delta_log/_runi"),
);
const DATABASE: Upstream = Upstream::new(r#"type=sqlite, path="out/shop.db", table=sales"#, None);
const DAILY_FILES: Upstream = Upstream {
    daily: [true; 2],
    ..Upstream::new(r#"type=csv, path="out/${start}.csv""#, Some("out/_runi"))
};
const ALL_DAILY_FILES: Upstream = Upstream {
    source: PATTERN.source,
    daily: [true, false],
    ..DAILY_FILES
};
const DAILY_APPENDS: Upstream = Upstream {
    sink: r#"type=delta, path="out/sales", mode=append, per_batch=true"#,
    daily: [true; 2],
    ..DELTA
};

const SNAPSHOTS: [Upstream; 7] = [
    FILE,
    PATTERN,
    PARTITIONS,
    DELTA,
    DATABASE,
    DAILY_FILES,
    ALL_DAILY_FILES,
];

/// The only file in the `reports` of an environment.
fn report_in(space: &Space, outputs: &str) -> String {
    let files = space.files(&format!("{outputs}/reports"));
    let reports: Vec<_> = files.iter().filter(|it| it.ends_with(".csv")).collect();
    assert_eq!(reports.len(), 1, "{files:?}");
    space.text(reports[0])
}

/// Alice reads production's dataset, and another machine then erases a sale from it.
fn erase_after_read(upstream: &Upstream) {
    let space = upstream.space();
    upstream.load(&space, "prod");
    upstream.report(&space, "alice");
    let preview = space.runi(&upstream.promote(&[])).exits(0);
    preview.stdout_has(&["prod/reports"]);

    let state = upstream.state.map(|state| format!("prod/{state}"));
    let backup = state.as_ref().map(|state| space.contents(state));
    erase_in_production(&space);
    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();

    let assert_rejected = || {
        let rejected = space.runi(&PROMOTE_STALE);
        assert_eq!(rejected.code, Some(1), "{}", rejected.stderr);
        assert!(!space.exists("prod/reports"));
        rejected
    };
    assert_rejected().stderr_has(&[CHANGED]);

    // Nothing that happens to the state can hide the erasure.
    let Some((state, backup)) = state.zip(backup) else {
        return;
    };
    assert!(!backup.is_empty());
    std::fs::remove_dir_all(space.path(&state)).unwrap();
    assert_rejected();

    for path in backup.keys() {
        space.write(path, "damaged");
    }
    assert_rejected();

    for (path, bytes) in &backup {
        space.write(path, bytes);
    }
    assert_rejected();
}

#[test]
fn rows_that_the_target_has_erased_from_a_snapshot_are_not_promoted() {
    SNAPSHOTS.iter().for_each(erase_after_read);
}

#[test]
fn rows_that_the_target_has_erased_from_an_interval_are_not_promoted() {
    erase_after_read(&DAILY_APPENDS);
}

fn load_next_day(space: &Space) {
    space.runi(&load_day("prod", "2026-01-02")).exits(0);
}

#[test]
fn a_later_upstream_interval_stops_the_promotion_of_a_reader_of_all_rows() {
    let space = DAILY_APPENDS.space();
    DAILY_APPENDS.load(&space, "prod");
    DAILY_APPENDS.report(&space, "alice");

    load_next_day(&space);

    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);
}

/// Alice reports the first day of a table, to which production then adds the second one.
fn report_before_next_day(contract_rules: &str) -> Space {
    let space = DAILY_APPENDS.space();
    let filter = "  @step(name=Day)\n    @do  keep where day >= $start and day < $end\n  @sink";
    let feature = space.text("features/sales.dsl").replace("  @sink", filter);
    space.write("features/sales.dsl", feature);

    let fields = "  id  int64  @required\n  day  date  @required\n  amount  int64  @required\n";
    let contract = format!("Contract: Sale\n{fields}{contract_rules}");
    space.write("contracts/sale.contract", contract);
    let rows = "id,day,amount\n1,2026-01-01,10\n2,2026-01-02,20\n";
    space.write("in/sales.csv", rows);

    DAILY_APPENDS.load(&space, "prod");
    DAILY_APPENDS.report(&space, "alice");
    load_next_day(&space);
    space
}

#[test]
fn a_reader_of_one_interval_only_depends_on_its_rows_and_on_erasures() {
    let space = report_before_next_day("");
    let preview = space.runi(&["promote", "--env", "alice"]).exits(0);
    preview.stdout_has(&["prod/reports/2026-01-01.csv"]);

    space.write("in/sales.csv", "id,day,amount\n2,2026-01-02,20\n");
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    space.runi(&erase).exits(0);

    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);
}

#[test]
fn a_key_makes_an_interval_depend_on_all_rows() {
    let space = report_before_next_day("  @key(id)\n");

    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);
}

#[test]
fn an_interval_depends_on_the_snapshots_that_its_pattern_matches() {
    let space = two_steps(DAILY_FILES.sink, PATTERN.source, [true; 2]);
    let extra = copy("extra", "in/extra.csv", "out/extra.csv");
    space.write("features/extra.dsl", format!("Feature: Extra\n{extra}"));
    space.write("in/extra.csv", "id,amount\n7,70\n");
    run(&space, "load", "prod", true);
    run(&space, "extra", "prod", false);
    run(&space, "report", "alice", true);

    space.write("in/extra.csv", "id,amount\n7,71\n");
    run(&space, "extra", "prod", false);

    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);
}

#[test]
fn the_file_names_of_a_copy_are_not_promoted() {
    let source = format!("{}, filename=origin", FILE.source);
    let space = two_steps(FILE.sink, &source, [false; 2]);
    let traced = "Contract: Traced\n  id  int64\n  amount  int64\n  origin  string\n";
    space.write("contracts/traced.contract", traced);
    space.replace(
        "features/sales.dsl",
        "origin, contract=Sale",
        "origin, contract=Traced",
    );
    space.replace(
        "features/sales.dsl",
        "all.csv\", contract=Sale",
        "all.csv\"",
    );

    space.runi(&["run", "--env", "alice"]).exits(0);

    assert!(report_in(&space, "dev/alice").contains("dev/alice/out/sales.csv"));
    space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);
}

#[test]
fn a_check_that_was_added_after_the_run_is_not_skipped() {
    let space = layered(&copy("load", "in/sales.csv", "out/sales.csv"));
    space.runi(&["run", "--env", "alice"]).exits(0);

    let check = "  @quality(min_rows=100, of=sales)\n  @sink";
    space.replace("features/sales.dsl", "  @sink", check);

    let rejected = space.runi(&PROMOTE).exits(1);
    rejected.stderr_has(&["`load` has other keys or checks in `prod`"]);
}

/// `load` hashes a name with the key in the environment variable `KEY`.
fn hashed_sales() -> Space {
    let space = layered(&copy("load", "in/sales.csv", "out/sales.csv"));
    let secret = "[env.prod]\nsecrets = { \"secret://workspace/mask-key\" = { env = \"KEY\" } }";
    space.replace("Runi.toml", "[env.prod]", secret);
    let field = "  name  string  @pii(name) @mask(hash)\n  amount ";
    space.replace("contracts/sale.contract", "  amount ", field);
    space.write("in/sales.csv", "id,name,amount\n1,Ada,10\n");
    space
}

fn with_key(space: &Space, digit: &str, args: &[&str]) -> CommandResult {
    let output = space.command(args).env("KEY", digit.repeat(64)).output();
    CommandResult::new(output.unwrap(), args)
}

#[test]
fn the_hashes_of_a_rotated_key_are_not_promoted() {
    let space = hashed_sales();
    with_key(&space, "a", &["run", "--env", "alice"]).exits(0);

    let rejected = with_key(&space, "b", &PROMOTE).exits(1);

    rejected.stderr_has(&["`load` has other keys or checks in `prod`"]);
    with_key(&space, "a", &PROMOTE).exits(0);
}

#[test]
fn the_same_batch_is_promoted_again_after_a_key_rotation() {
    let space = hashed_sales();
    with_key(&space, "a", &["run", "--env", "prod"]).exits(0);
    with_key(&space, "b", &["run", "--env", "alice"]).exits(0);
    let rehashed = space.text("dev/alice/out/sales.csv");
    assert_ne!(space.text("prod/out/sales.csv"), rehashed);

    with_key(&space, "b", &PROMOTE).exits(0);

    assert_eq!(space.text("prod/out/sales.csv"), rehashed);
    let repeated = with_key(&space, "b", &PROMOTE).exits(0);
    repeated.stderr_has(&["has no outputs that `prod` lacks"]);
}

#[test]
fn a_key_rotation_does_not_bring_back_an_erased_row() {
    let space = hashed_sales();
    with_key(&space, "a", &["run", "--env", "prod"]).exits(0);
    with_key(&space, "b", &["run", "--env", "alice"]).exits(0);
    let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
    with_key(&space, "a", &erase);
    assert_eq!(space.text("prod/out/sales.csv"), "id,name,amount\n");

    let rejected = with_key(&space, "b", &PROMOTE).exits(1);

    rejected.stderr_has(&["rows of `load` may have been erased or edited in `prod`"]);
    assert_eq!(space.text("prod/out/sales.csv"), "id,name,amount\n");
}

fn load_day<'a>(environment: &'a str, day: &'a str) -> Vec<&'a str> {
    let load = ["run", "load", "--env", environment];
    [&load[..], &["--start", day, "--end", day]].concat()
}

#[test]
fn the_intervals_of_a_dataset_never_get_different_keys() {
    let space = hashed_sales();
    let daily = "  @interval(day)\n  @sink(type=csv, path=\"out/${start}.csv\"";
    let sink = "  @sink(type=csv, path=\"out/sales.csv\"";
    space.replace("features/sales.dsl", sink, daily);
    with_key(&space, "a", &load_day("alice", "2026-01-01")).exits(0);
    with_key(&space, "a", &PROMOTE).exits(0);
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    with_key(&space, "b", &load_day("alice", "2026-01-02")).exits(0);

    let dry_run = ["promote", "--env", "alice"];
    for command in [&load_day("prod", "2026-01-02")[..], &dry_run, &PROMOTE] {
        let rejected = with_key(&space, "b", command);

        rejected.stderr_has(&["E0840"]);
        assert!(!space.exists("prod/out/2026-01-02.csv"), "{command:?}");
    }
}

#[test]
fn a_deleted_output_stops_the_promotion_of_a_selected_scenario() {
    let space = cleaned_sales("out/d/clean.csv");
    space.write("in/sales.csv", "id,amount\n4,40\n");
    space.runi(&["run", "--env", "alice"]).exits(0);
    let published = space.contents("prod");
    std::fs::remove_file(space.path("dev/alice/out/report.csv")).unwrap();

    for selectors in [&["report"][..], &["clean", "report"], &["clean+"]] {
        let rejected = space.runi(&[&PROMOTE[..], selectors].concat()).exits(1);
        rejected.stderr_has(&[
            "an output of `report` was deleted in `alice`",
            "`runi run report --env alice --force`",
        ]);
    }
    assert_eq!(space.contents("prod"), published);

    let promoted = space.runi(&PROMOTE).exits(0);
    promoted.stderr_has(&["some runs of `report` are left out"]);
    assert_eq!(space.text("prod/out/d/clean.csv"), "id,amount\n4,40\n");
}

#[test]
fn a_run_is_only_left_out_if_all_of_its_outputs_were_deleted() {
    let second_sink = "  @sink(type=csv, path=\"out/b.csv\", contract=Sale)\n";
    let space = layered(&(copy("load", "in/sales.csv", "out/a.csv") + second_sink));
    space.runi(&["run", "--env", "alice"]).exits(0);
    std::fs::remove_file(space.path("dev/alice/out/b.csv")).unwrap();

    let rejected = space.runi(&["promote", "--env", "alice"]).exits(1);
    rejected.stderr_has(&["an output of `load` was deleted in `alice`"]);

    std::fs::remove_file(space.path("dev/alice/out/a.csv")).unwrap();
    let as_json = [&PROMOTE[..], &["--format", "json"]].concat();
    let report = space.runi(&as_json).exits(0).json();
    assert_eq!(report["deleted"], serde_json::json!(["load"]));
    assert!(!space.exists("prod/out"));
}

#[test]
fn a_deleted_interval_does_not_stop_the_promotion_of_another_one() {
    let space = DAILY_FILES.space();
    DAILY_FILES.load(&space, "alice");
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.runi(&load_day("alice", "2026-01-02")).exits(0);

    let promoted = space.runi(&[&PROMOTE[..], &["load"]].concat()).exits(0);

    promoted.stderr_has(&["some runs of `load` are left out", "Published"]);
}

#[test]
fn a_deleted_output_that_the_target_has_is_ignored() {
    let space = cleaned_sales("out/d/clean.csv");
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);
    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();

    let promoted = space.runi(&[&PROMOTE[..], &["clean"]].concat()).exits(0);

    assert!(!promoted.stderr.contains("deleted"), "{}", promoted.stderr);
}

#[test]
fn an_unreadable_output_counts_as_changed() {
    let space = FILE.space();
    FILE.load(&space, "alice");
    space.write("dev/alice/out/sales.csv", b"\xff\xfe\x00\r\x80");

    let rejected = space.runi(&PROMOTE).exits(1);

    rejected.stderr_has(&["`dev/alice/out/sales.csv` has changed since run"]);
}

#[test]
fn a_copy_of_the_upstream_is_promoted_with_its_reader_or_before_it() {
    for upstream in &SNAPSHOTS {
        for selections in [&["report"][..], &["load", "report"]] {
            let space = upstream.space();
            upstream.load(&space, "prod");
            space.write("in/sales.csv", "id,amount\n4,40\n");
            upstream.load(&space, "alice");
            upstream.report(&space, "alice");

            let without_load = [&PROMOTE[..], &["--exclude", "load"]].concat();
            space.runi(&without_load).exits(1).stderr_has(&[OTHER_COPY]);

            for selected in selections {
                space.runi(&upstream.promote(&[selected, "--yes"])).exits(0);
            }
            assert_eq!(report_in(&space, "prod"), "id,amount\n4,40\n");
        }
    }
}

#[test]
fn a_copy_of_the_upstream_counts_as_the_targets_until_rows_are_erased_there() {
    for upstream in &SNAPSHOTS {
        let space = upstream.space();
        upstream.load(&space, "prod");
        upstream.load(&space, "alice");
        upstream.report(&space, "alice");
        let preview = space.runi(&upstream.promote(&[])).exits(0);
        assert!(!preview.stdout.contains("alice/out"), "{}", preview.stdout);

        // The input keeps the sale, so that both copies are still those of its current version.
        let erase = ["privacy", "erase", "Sale.id=1", "--env", "prod", "--yes"];
        space.runi(&erase).exits(1).stdout_has(&["Not reached"]);

        space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);
    }
}

#[test]
fn an_upstream_run_of_the_same_batch_is_promoted_if_its_rows_differ() {
    let space = FILE.space();
    let sink = "  @sink(type=csv, path=\"out/sales.csv\"";
    let step = "  @step(name=Noise)\n    @do  select id, cast(random() * 1e15 as bigint) as amount from sales\n";
    space.replace("features/sales.dsl", sink, &format!("{step}{sink}"));
    FILE.load(&space, "prod");
    space.runi(&["run", "--env", "alice"]).exits(0);

    space.runi(&PROMOTE).exits(0);

    let reviewed = space.text("dev/alice/out/sales.csv");
    assert_eq!(space.text("prod/out/sales.csv"), reviewed);
    assert_eq!(report_in(&space, "prod"), reviewed);
}

#[test]
fn nothing_is_published_if_a_later_output_would_empty_a_table() {
    let report = copy("report", "out/clean.csv", "out/report");
    let report = report.replace("@sink(type=csv", "@sink(type=delta");
    let space = layered(&(copy("clean", "in/sales.csv", "out/clean.csv") + &report));
    space.runi(&["run", "--env", "prod"]).exits(0);
    let published = space.contents("prod");
    space.write("in/sales.csv", "id,amount\n");
    space.runi(&["run", "--env", "alice"]).exits(0);

    let rejected = space.runi(&PROMOTE).exits(1);

    rejected.stderr_has(&["would delete all of them in `prod`"]);
    assert_eq!(space.contents("prod"), published);
}

#[test]
fn copies_of_one_snapshot_differ_after_different_erasures() {
    let space = DELTA.space();
    DELTA.load(&space, "prod");
    DELTA.load(&space, "alice");
    space.write("in/sales.csv", "id,amount\n3,20\n");
    for (subject, environment) in [("Sale.id=1", "prod"), ("Sale.id=2", "alice")] {
        let erase = ["privacy", "erase", subject, "--env", environment, "--yes"];
        space.runi(&erase).exits(0);
    }
    DELTA.report(&space, "alice");

    space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);
}

#[test]
fn a_report_over_some_days_does_not_replace_one_over_all_days() {
    let space = ALL_DAILY_FILES.space();
    let days = ["--start", "2026-01-01", "--end", "2026-01-02"];
    let load = [&["run", "load", "--env", "prod"], &days[..]].concat();
    space.runi(&load).exits(0);

    ALL_DAILY_FILES.load(&space, "alice");
    ALL_DAILY_FILES.report(&space, "alice");

    space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);
}

#[test]
fn a_restored_table_is_not_promoted_as_the_output_of_a_later_run() {
    let space = DELTA.space();
    DELTA.load(&space, "alice");
    space.write("in/sales.csv", "id,amount\n4,40\n5,50\n6,60\n");
    DELTA.load(&space, "alice");

    let restore = ["table", "restore", "out/sales", "--to", "0", "--yes"];
    let restore = [&restore[..], &["--env", "alice"]].concat();
    space.runi(&restore).exits(0);

    let rejected = space.runi(&PROMOTE).exits(1);
    rejected.stderr_has(&["`dev/alice/out/sales` has changed since run"]);
}

/// Changes a row of [`DATABASE`] in the `outputs` of an environment, as another client would.
fn update_sale(space: &Space, outputs: &str) {
    let path = space.path(&format!("{outputs}/out/shop.db"));
    let database = rusqlite::Connection::open(path).unwrap();
    let update = "update sales set amount = 999 where id = 2";
    assert_eq!(database.execute(update, []), Ok(1));
}

#[test]
fn a_reader_of_a_database_table_is_only_promoted_on_request() {
    let space = DATABASE.space();
    DATABASE.load(&space, "prod");
    DATABASE.report(&space, "alice");

    let rejected = space.runi(&PROMOTE).exits(1);

    rejected.stderr_has(&["source `sales` of `report` is a database table"]);
    space.runi(&PROMOTE_STALE).exits(0);
}

#[test]
fn an_update_that_the_target_has_repaired_is_not_promoted() {
    let space = DATABASE.space();
    DATABASE.load(&space, "prod");
    update_sale(&space, "prod");
    DATABASE.report(&space, "alice");

    DATABASE.load(&space, "prod");

    space.runi(&PROMOTE_STALE).exits(1).stderr_has(&[CHANGED]);
}

#[test]
fn an_updated_database_table_is_not_promoted() {
    let space = DATABASE.space();
    DATABASE.load(&space, "alice");

    update_sale(&space, "dev/alice");

    let rejected = space.runi(&PROMOTE).exits(1);
    rejected.stderr_has(&["has changed since run"]);
}

#[test]
fn a_database_table_with_sensitive_columns_is_only_promoted_on_request() {
    let space = DATABASE.space();
    let field = "  name  string  @pii(name) @access(support)\n  amount ";
    space.replace("contracts/sale.contract", "  amount ", field);
    space.write("in/sales.csv", "id,name,amount\n1,Ada,10\n");
    DATABASE.load(&space, "alice");

    let rejected = space.runi(&PROMOTE).exits(1);

    rejected.stderr_has(&["is a database table with sensitive columns"]);
    space.runi(&PROMOTE_STALE).exits(0);
}

#[test]
fn an_upstream_output_that_the_target_has_edited_is_not_replaced() {
    let space = FILE.space();
    FILE.load(&space, "prod");
    space.runi(&["run", "--env", "alice"]).exits(0);

    space.write("prod/out/sales.csv", "id,amount\n3,20\n");
    space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);

    std::fs::remove_dir_all(space.path("prod/out/_runi")).unwrap();
    let rejected = space.runi(&PROMOTE).exits(1);
    rejected.stderr_has(&["delete `dev/alice/out/sales.csv` and run `report` again"]);

    std::fs::remove_file(space.path("dev/alice/out/sales.csv")).unwrap();
    FILE.report(&space, "alice");
    space.runi(&PROMOTE).exits(0);
    assert_eq!(report_in(&space, "prod"), "id,amount\n3,20\n");
}

#[test]
fn an_output_that_the_target_has_lost_is_promoted_again() {
    let space = FILE.space();
    FILE.load(&space, "prod");
    FILE.load(&space, "alice");

    std::fs::remove_dir_all(space.path("prod")).unwrap();

    space.runi(&PROMOTE).exits(0);
    assert_eq!(space.text("prod/out/sales.csv"), space.text("in/sales.csv"));
}

#[test]
fn an_input_without_a_version_is_only_promoted_on_request() {
    let source = r#"type=sqlite, path="shop.db", table=sales"#;
    let space = two_steps(FILE.sink, source, [false; 2]);
    let database = rusqlite::Connection::open(space.path("shop.db")).unwrap();
    let create =
        "create table sales (id integer, amount integer); insert into sales values (1, 10)";
    database.execute_batch(create).unwrap();
    run(&space, "report", "alice", false);

    space.runi(&PROMOTE).exits(1).stderr_has(&[
        "source `sales` of `report` has no version",
        "`--allow-stale-inputs`",
        "`runi run report --env prod`",
    ]);

    space.runi(&PROMOTE_STALE).exits(0);
    assert_eq!(report_in(&space, "prod"), "id,amount\n1,10\n");
}

#[test]
fn an_interval_that_was_promoted_with_a_stale_input_is_reloaded() {
    let daily = copy("daily", "in/${start}.csv", "out/${start}.csv");
    let space = layered(&daily.replace("  @sink", "  @interval(day)\n  @sink"));
    space.write("in/2026-01-01.csv", "id,amount\n1,10\n");
    run(&space, "daily", "alice", true);
    space.write("in/2026-01-01.csv", "id,amount\n1,11\n");

    space.runi(&PROMOTE).exits(1).stderr_has(&[
        CHANGED,
        "`runi run daily --env alice --start 2026-01-01 --end 2026-01-01 --force`",
    ]);

    space.runi(&PROMOTE_STALE).exits(0);
    assert_eq!(space.text("prod/out/2026-01-01.csv"), "id,amount\n1,10\n");

    run(&space, "daily", "prod", true);
    assert_eq!(space.text("prod/out/2026-01-01.csv"), "id,amount\n1,11\n");
}

#[test]
fn rows_that_were_erased_from_an_input_are_not_promoted() {
    let space = layered(&copy("load", "in/sales.csv", "out/sales.csv"));
    space.runi(&["run", "--env", "alice"]).exits(0);

    // The erasure changes no dataset of the target.
    erase_in_production(&space);

    let rejected = space.runi(&PROMOTE_STALE).exits(1);
    rejected.stderr_has(&["`load` read source `sales` before the erasure at"]);

    std::fs::remove_file(space.path(".runi/erasures.jsonl")).unwrap();
    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);

    space.runi(&["run", "--env", "alice"]).exits(0);
    space.runi(&PROMOTE).exits(0);
    assert_eq!(space.text("prod/out/sales.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn an_intermediate_environment_passes_on_what_the_first_run_has_read() {
    let space = PATTERN.space();
    let bob = "[env.bob]\nbase = \"alice\"\noutputs = \"dev/bob\"\n\n[env.alice]";
    space.replace("Runi.toml", "[env.alice]", bob);
    space.runi(&["run", "--env", "bob"]).exits(0);
    space.runi(&["promote", "--env", "bob", "--yes"]).exits(0);
    space.runi(&["promote", "--env", "alice"]).exits(0);

    space.write("in/sales.csv", "id,amount\n4,40\n");
    space.runi(&["run", "--env", "bob"]).exits(0);
    space.write("in/sales.csv", "id,amount\n5,50\n");
    let allowing = ["promote", "--env", "bob", "--yes", "--allow-stale-inputs"];
    space.runi(&allowing).exits(0);

    space.runi(&PROMOTE).exits(1).stderr_has(&[CHANGED]);
}

#[test]
fn unrelated_erasures_and_damaged_states_do_not_stop_a_promotion() {
    let space = cleaned_sales("in/other.csv");
    space.write("in/other.csv", "id,amount\n7,70\n");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    erase_in_production(&space);
    space.write("prod/out/d/_runi/clean.csv.state", "damaged");

    space.runi(&PROMOTE).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n7,70\n");
}

#[test]
fn an_incremental_upstream_table_is_read_from_the_target() {
    let space = merged_sales();
    space.runi(&["run", "+load", "--env", "prod"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);
    assert_report_is_rejected(&space, "load");

    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    space.runi(&PROMOTE).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn a_copy_without_a_state_is_compared_by_its_bytes() {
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
fn a_copy_that_another_tool_has_restored_is_not_the_targets() {
    let space = cleaned_sales("out/d/clean.csv");
    erase_in_production(&space);
    space.runi(&["run", "clean", "--env", "alice"]).exits(0);

    space.write("dev/alice/out/d/clean.csv", "id,amount\n1,10\n");
    space.runi(&["run", "report", "--env", "alice"]).exits(0);

    assert_report_is_rejected(&space, "clean");
}

#[test]
fn a_pattern_must_not_match_files_that_the_target_lacks() {
    for source in ["out/d/*.csv", "out/d", "out/d/"] {
        let space = cleaned_sales(source);
        erase_in_production(&space);
        space.write("dev/alice/out/d/left.csv", "id,amount\n1,10\n");
        space.runi(&["run", "--env", "alice"]).exits(0);
        space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);

        std::fs::remove_file(space.path("dev/alice/out/d/left.csv")).unwrap();
        space.runi(&["run", "--env", "alice"]).exits(0);
        space.runi(&PROMOTE).exits(0);
        assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
    }
}

#[cfg(unix)]
#[test]
fn a_change_of_the_target_after_the_plan_stops_a_promotion() {
    let space = FILE.space();
    let union = "  @source(type=csv, path=\"in/more.csv\", contract=Sale) as more\n  @step(name=All)\n    \
         @do  select * from sales union all select * from more\n  @sink(type=csv, path=\"reports";
    space.replace(
        "features/sales.dsl",
        "  @sink(type=csv, path=\"reports",
        union,
    );
    space.write("in/more.csv", "id,amount\n7,70\n");
    FILE.load(&space, "prod");
    FILE.report(&space, "alice");
    space.write("in/more.csv", "id,amount\n8,80\n");

    // The stale input makes the plan read the erasure log. That is a pipe, which holds it up.
    let (log, upstream) = (
        space.path(".runi/erasures.jsonl"),
        space.path("prod/out/sales.csv"),
    );
    let created = std::process::Command::new("mkfifo").arg(&log).status();
    assert!(created.unwrap().success());
    std::thread::spawn(move || {
        let _pipe = std::fs::File::options().write(true).open(&log).unwrap();
        std::fs::write(upstream, "id,amount\n3,20\n").unwrap();
        std::fs::remove_file(log).unwrap();
    });

    let rejected = space.runi(&PROMOTE_STALE).exits(1);

    let planned = rejected.stdout_has(&["prod/reports/all.csv"]);
    planned.stderr_has(&["source `sales` of `report` has changed"]);
    assert!(!space.exists("prod/reports/all.csv"));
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
    promote("eu")
        .exits(1)
        .stderr_has(&["differs from the one in `eu`"]);
    promote("prod").exits(0);
}

#[test]
fn an_earlier_version_of_a_copy_is_not_promoted() {
    let load =
        copy("load", "in/sales.csv", "out/sales").replace("@sink(type=csv", "@sink(type=delta");
    let report = copy("report", "out/sales", "out/report.csv")
        .replace("@source(type=csv", "@source(type=delta, version=0");
    let space = layered(&(load + &report));
    space.runi(&["run", "load", "--env", "prod"]).exits(0);
    space.runi(&["run", "load", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.runi(&["run", "--env", "alice"]).exits(0);

    assert!(space.text("dev/alice/out/report.csv").contains("1,10"));
    space.runi(&PROMOTE).exits(1).stderr_has(&[OTHER_COPY]);
}

#[test]
fn a_scenario_that_reads_its_previous_output_must_run_in_the_target() {
    let union = "  @source(type=previous, sink=seen, contract=Sale) as known\n  @step(name=All)\n    \
         @do  select * from sales union select * from known\n  @sink(name=seen, ";
    let space =
        layered(&copy("report", "in/sales.csv", "out/report.csv").replace("  @sink(", union));
    space.runi(&["run", "--env", "prod"]).exits(0);
    space.runi(&["run", "--env", "alice"]).exits(0);
    erase_in_production(&space);

    space.runi(&["run", "--env", "alice"]).exits(0);

    let rejected = space.runi(&["promote", "--env", "alice"]).exits(1);
    rejected.stderr_has(&["reads its previous output, so it must run in `prod`"]);

    let export = copy("export", "out/report.csv", "out/export.csv");
    space.write("features/export.dsl", format!("Feature: Export\n{export}"));
    space.runi(&["run", "export", "--env", "alice"]).exits(0);
    let promote = ["promote", "--env", "alice", "--exclude", "report"];
    let rejected = space.runi(&promote).exits(1);
    rejected.stderr_has(&["`export` read a copy of source `sales` that differs"]);
}

#[test]
fn a_copy_in_a_base_is_compared_with_the_target() {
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
    space.runi(&promote).exits(1).stderr_has(&[OTHER_COPY]);

    std::fs::remove_dir_all(space.path("dev/alice")).unwrap();
    space.runi(&["run", "report", "--env", "bob"]).exits(0);
    space.runi(&promote).exits(0);
    assert_eq!(space.text("prod/out/report.csv"), "id,amount\n2,-5\n3,20\n");
}

#[test]
fn each_file_of_an_interval_must_have_the_bytes_of_the_targets() {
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
