//! `runi diff --with-data`: the rows of two versions.

use crate::support::Space;
use serde_json::{Value, json};

const CONTRACTS: &str = "\
Contract: Sale
  id     int64 @required
  shop   string
  amount int64
  email  string @pii(email) @access(sales)
  @key(id)
";

const FEATURE: &str = "\
Feature: Sales

Scenario: sales
  @source(type=csv, path=\"sales.csv\", contract=Sale) as raw
  @do   select id, shop, amount * 2 as amount from raw where id < 4
  @sink(key=id, mode=merge)

Scenario: totals
  @do   select shop, sum(amount) as total from sales group by shop
  @sink

Scenario: shops
  @do   select count(*) as shops, now() as counted_at from totals
  @sink(shops, type=csv)

Scenario: report
  @do   select shops from shops
  @sink
";

fn space(feature: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"sales\"\n");
    space.write("contracts/all.contract", CONTRACTS);
    space.write("features/all.dsl", feature);
    space.write(
        "sales.csv",
        "id,shop,amount,email\n1,a,10,ann@x.org\n2,a,0,bob@x.org\n3,b,30,cy@x.org\n4,b,40,di@x.org\n",
    );
    space.committed()
}

fn data_diff(space: &Space) -> Value {
    let result = space.runi(&["diff", "--with-data", "--format", "json"]);
    result.json()["data"].clone()
}

/// The name and the status of each dataset, and its added, removed and changed rows.
fn counts(data: &Value) -> Value {
    let keys = [
        "name",
        "status",
        "added_rows",
        "removed_rows",
        "changed_rows",
    ];
    let datasets = data["datasets"].as_array().unwrap().iter();
    datasets
        .map(|dataset| json!(keys.map(|key| &dataset[key])))
        .collect()
}

#[test]
fn rows_are_compared_downstream_until_they_are_equal() {
    let space = space(FEATURE);
    space.replace(
        "features/all.dsl",
        "* 2 as amount from raw where id < 4",
        "* 3 as amount from raw where id <> 3",
    );

    let data = data_diff(&space);

    let expected = json!([
        ["sales", "changed", 1, 1, 1],
        ["totals", "downstream", 0, 0, 2],
        ["shops", "downstream", 0, 0, 0],
    ]);
    assert_eq!(counts(&data), expected, "{data:#}");
    assert_eq!(
        data["datasets"][0]["changed_columns"],
        json!([{"name": "amount", "changed_rows": 1}])
    );
    assert_eq!(data["datasets"][1]["key"], json!(["shop"]));

    space.runi(&["diff", "--with-data"]).exits(3).stdout_has(&[
        "sales: 3 rows: 1 added, 1 removed, 1 changed",
        "~ id=1, amount: 20 → 30",
        "- id=3, shop=b, amount=60",
        "inferred key: `shop`",
    ]);
    space
        .runi(&["diff", "--with-data", "--format", "markdown"])
        .stdout_has(&[
            "| `totals` | downstream | 2 → 2 | 0 | 0 | 2 |",
            "`~ shop=a, total: 20 → 30`",
        ]);
}

#[test]
fn nothing_is_published_and_stored_inputs_are_used() {
    let space = space(FEATURE);
    space.runi(&["run"]).exits(0);
    let (outputs, runs) = (space.contents("out"), space.records().len());

    // The stored `sales` do not have these rows, so they must not count.
    space.write("sales.csv", "id,shop,amount,email\n1,c,1,\n");
    space.replace(
        "features/all.dsl",
        "group by shop",
        "where shop = 'a' group by shop",
    );
    let data = data_diff(&space);

    assert_eq!(
        counts(&data)[0],
        json!(["totals", "changed", 0, 1, 0]),
        "{data:#}"
    );
    assert_eq!(data["datasets"].as_array().unwrap().len(), 3);
    assert_eq!(
        (space.contents("out"), space.records().len()),
        (outputs, runs)
    );
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn a_threshold_fails_the_check() {
    let space = space(FEATURE);
    space.replace("features/all.dsl", "amount * 2", "amount * 2 + id // 3");

    // One of three sales changes, and one of two totals.
    for (limit, exit) in [("0", 1), ("1", 0), ("49%", 1), ("50%", 0), ("many", 2)] {
        let args = [
            "diff",
            "--with-data",
            "--exit-on",
            "denied",
            "--max-changed-rows",
            limit,
        ];
        space.runi(&args).exits(exit);
    }

    space
        .runi(&["ci", "--with-data", "--max-changed-rows", "49%"])
        .exits(1);
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("❌ 1 dataset changed by more than 49%"),
        "{comment}"
    );
}

#[test]
fn a_version_that_fails_is_never_reported_as_equal() {
    let space = space(FEATURE);
    for (sql, reason) in [
        ("10 // amount", "division by zero"),
        ("amout", "has errors"),
    ] {
        space.write("features/all.dsl", FEATURE.replace("amount * 2", sql));

        let data = data_diff(&space);

        assert_eq!(data["uncompared"][0]["name"], "sales", "{data:#}");
        assert!(
            data["uncompared"][0]["reason"]
                .as_str()
                .unwrap()
                .contains(reason),
            "{data:#}"
        );
        assert_eq!(counts(&data), json!([]));
        space
            .runi(&["diff", "--with-data", "--max-changed-rows", "100%"])
            .exits(1);
    }
}

#[test]
fn datasets_downstream_of_a_scenario_with_errors_are_not_compared() {
    let feature = "Feature: F\n\nScenario: ids\n  \
        @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  @do select id from raw\n  \
        @sink(ids, type=csv, path=\"out/ids.csv\")\n";
    let readers = "Feature: Readers\n\n\
        Scenario: large\n  @source(type=csv, path=\"out/ids.csv\", contract=Id) as stored\n  \
        @do select id from stored where id > 1\n  @sink\n\n\
        Scenario: total\n  @do select count(*) as n from large\n  @sink\n";
    let space = space(feature);
    space.write("features/readers.dsl", readers);
    space.write("contracts/id.contract", "Contract: Id\n  id int64\n");
    space.runi(&["run"]).exits(0);
    let space = space.committed();
    space.replace("features/all.dsl", "id from raw", "idd from raw");

    let data = data_diff(&space);

    let reason = "the upstream dataset `ids` cannot be built, because its scenario has errors";
    assert_eq!(counts(&data), json!([]), "{data:#}");
    for (index, name) in [(1, "large"), (2, "total")] {
        assert_eq!(data["uncompared"][index]["name"], name, "{data:#}");
        assert_eq!(data["uncompared"][index]["reason"], reason, "{data:#}");
    }
    space
        .runi(&["diff", "--with-data"])
        .stdout_has(&["large, total: not compared: the upstream dataset `ids`"]);
    space
        .runi(&["diff", "--with-data", "--format", "markdown"])
        .stdout_has(&["could not be compared: the upstream dataset"]);
}

#[test]
fn a_run_that_only_the_new_version_fails_is_the_headline() {
    let space = space(FEATURE);
    space.replace("features/all.dsl", "amount * 2", "10 // amount");

    let result = space.runi(&["ci", "--with-data"]).exits(1);

    assert_eq!(
        result.stdout.matches("version of `sales` fails").count(),
        1,
        "{}",
        result.stdout
    );
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("Runi: ❌ the new version fails to build 4 datasets"),
        "{comment}"
    );

    // A change that repairs the run passes.
    let space = space.committed();
    space.write("features/all.dsl", FEATURE);
    space.runi(&["ci", "--with-data"]).exits(0);
}

#[test]
fn only_aggregated_floats_have_a_tolerance() {
    let feature = |seconds: u32| {
        format!(
            "Feature: F\n\nScenario: times\n  \
             @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  \
             @do select id, cast({seconds} + id as double) as seconds from raw\n  @sink\n\n\
             Scenario: total\n  @do select sum(seconds) as seconds from times\n  @sink\n"
        )
    };
    let space = space(&feature(1_700_000_000));
    space.write("features/all.dsl", feature(1_700_000_001));

    space.runi(&["diff", "--with-data"]).stdout_has(&[
        "times: 4 rows: 4 changed",
        "total (downstream): 1 row, equal within tolerance",
        "floats differ within tolerance in 1 row",
    ]);
}

#[test]
fn the_tolerance_follows_the_lineage_of_each_column() {
    let feature = |seconds: u32| {
        format!(
            "Feature: F\n\nScenario: times\n  \
             @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  \
             @do select id, s as plain, (s + sum(s) over ()) / 5 as mixed \
             from (select id, cast({seconds} + id as double) as s from raw)\n  @sink\n\n\
             Scenario: copies\n  \
             @step(name=Swap)\n  @do select id, plain as mixed, mixed as plain from times\n  \
             @step(name=Halve)\n  @do half = plain / 2\n  @sink\n"
        )
    };
    let space = space(&feature(1_700_000_000));
    space.write("features/all.dsl", feature(1_700_000_001));

    let data = data_diff(&space);

    for (dataset, column) in [(0, "plain"), (1, "mixed")] {
        assert_eq!(
            data["datasets"][dataset]["changed_columns"],
            json!([{"name": column, "changed_rows": 4}]),
            "{data:#}"
        );
    }
}

#[test]
fn a_dataset_that_is_named_after_its_path_can_move() {
    let feature = "Feature: F\n\nScenario: ids\n  \
        @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  @do select id from raw\n  \
        @sink(type=csv, path=\"out/old.csv\")\n";
    let space = space(feature);
    space.replace("features/all.dsl", "old.csv", "new.csv");

    assert_eq!(
        counts(&data_diff(&space)),
        json!([["new", "changed", 0, 0, 0]])
    );
}

#[test]
fn samples_never_show_sensitive_values() {
    let copy = "Feature: F\n\nScenario: copy\n  \
                @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  \
                @do   select id, shop, amount, email from raw\n  @sink(copy, contract=Sale)\n";
    let space = space(copy);

    space.write(
        "features/all.dsl",
        copy.replace(" email from", " upper(email) as email from"),
    );
    let data = data_diff(&space);
    assert_eq!(counts(&data), json!([["copy", "changed", 0, 0, 4]]));
    assert_eq!(data["datasets"][0]["samples"], json!([]));
    assert!(
        !data.to_string().to_lowercase().contains("x.org"),
        "{data:#}"
    );

    // The new version removes the label, and shows the values under another name.
    space.write(
        "features/all.dsl",
        copy.replace("id, shop,", "id, email as shop,"),
    );
    space.replace("contracts/all.contract", " @pii(email) @access(sales)", "");
    let data = data_diff(&space);
    assert_eq!(counts(&data), json!([["copy", "changed", 0, 0, 4]]));
    assert!(!data.to_string().contains("x.org"), "{data:#}");
}

#[test]
fn added_removed_and_moved_datasets_are_told_apart() {
    let space = space(FEATURE);
    space.replace("features/all.dsl", "Scenario: report", "Scenario: summary");
    space.replace("features/all.dsl", "shops, type=csv", "shops, type=json");

    let data = data_diff(&space);

    let expected = json!([
        ["shops", "changed", 0, 0, 0],
        ["summary", "added", 1, 0, 0],
        ["report", "removed", 0, 1, 0],
    ]);
    assert_eq!(counts(&data), expected, "{data:#}");
}

#[test]
fn a_change_cannot_show_what_the_old_version_does_not_read() {
    let space = space(FEATURE);
    space.write("contracts/line.contract", "Contract: Line\n  line string\n");
    space.write("private.csv", "hunter2\n");
    let reader = |path: &str| {
        format!(
            "Feature: X\n\nScenario: x\n  @source(type=csv, path=\"{path}\", header=false, delimiter=\"|\", contract=Line) as l\n  @sink\n"
        )
    };
    let release = "@step(name=Q)\n    @do select id, substr(email, 2) as shop, amount from raw\n    \
                   @release(email, because=\"x\", by=\"@me\")";
    let released = FEATURE.replace(
        "@do   select id, shop, amount * 2 as amount from raw where id < 4",
        release,
    );

    for (path, text, secret) in [
        ("features/x.dsl", reader("private.csv"), "hunter2"),
        ("features/x.dsl", reader("sales.csv"), "x.org"),
        ("features/all.dsl", released, "x.org"),
    ] {
        space.write(path, &text);

        let data = data_diff(&space).to_string();

        assert!(!data.contains(secret), "{data}");
        assert!(
            data.contains("no samples") || data.contains("has errors"),
            "{data}"
        );
    }
}

#[test]
fn a_removed_column_and_another_mask_key_exceed_a_threshold() {
    let gate = [
        "diff",
        "--with-data",
        "--exit-on",
        "denied",
        "--max-changed-rows",
        "0",
    ];
    let space = space(FEATURE);
    space.replace("features/all.dsl", ", sum(amount) as total", "");
    space
        .runi(&gate)
        .exits(1)
        .stdout_has(&["× totals: 2 rows, equal in the compared columns"]);

    space.write(
        "features/all.dsl",
        "Feature: F\n\nScenario: copy\n  @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  \
         @sink(copy, contract=Sale)\n",
    );
    space.replace("contracts/all.contract", "@access(sales)", "@mask(hash)");
    let manifest = |file: &str| {
        format!(
            "[workspace]\nname = \"sales\"\n[env.dev]\nmask_key = \"secret://sales/key\"\n\
             [env.dev.secrets]\n\"secret://sales/key\" = {{ file = \"{file}\" }}\n"
        )
    };
    space.write("a.key", "a".repeat(32));
    space.write("b.key", "b".repeat(32));
    space.write("Runi.toml", manifest("a.key"));
    let space = space.committed();

    space.write("Runi.toml", manifest("b.key"));
    assert_eq!(
        counts(&data_diff(&space)),
        json!([["copy", "changed", 0, 0, 4]])
    );
}

#[test]
fn a_reader_of_more_than_the_staged_rows_is_not_reported_as_equal() {
    let feature = "Feature: F\n\nScenario: sales\n  \
        @source(type=csv, path=\"sales.csv\", contract=Sale) as raw\n  @do select id from raw\n  \
        @sink(sales, type=csv, path=\"ids/sales.csv\")\n\n\
        Scenario: all\n  @source(type=csv, path=\"ids/*.csv\", contract=Id) as ids\n  \
        @do select id from ids where id > 0\n  @sink\n";
    let space = space(feature);
    space.write("contracts/id.contract", "Contract: Id\n  id int64\n");
    space.write("ids/manual.csv", "id\n9\n");
    space.write("sales.csv", "id,shop,amount,email\n1,a,1,\nbad,a,1,\n");
    space.runi(&["run"]).exits(0);
    let space = space.committed();
    let quarantine = space.files(".runi/quarantine");

    space.replace("features/all.dsl", "id > 0", "id < 9");
    space.replace(
        "features/all.dsl",
        "id from raw",
        "id from raw where id < 100",
    );
    assert_eq!(
        counts(&data_diff(&space))[1],
        json!(["all", "changed", 0, 1, 0])
    );

    space.replace("features/all.dsl", "id < 100", "id > 100");
    assert_eq!(data_diff(&space)["uncompared"][0]["name"], "all");
    assert_eq!(space.files(".runi/quarantine"), quarantine);
}

#[test]
fn a_comparison_of_one_interval_says_so() {
    let feature = "Feature: F\n\nScenario: daily\n  @interval(day)\n  \
        @source(type=csv, path=\"days.csv\", contract=Day) as raw\n  \
        @do select day, n from raw where day >= $start and day < $end\n  @sink(mode=append)\n\n\
        Scenario: total\n  @do select sum(n) as n from daily\n  @sink\n";
    let space = space(feature);
    space.write(
        "contracts/day.contract",
        "Contract: Day\n  day date\n  n int64\n",
    );
    space.write("days.csv", "day,n\n2026-01-01,1\n2026-01-02,2\n");
    let space = space.committed();
    space.replace("features/all.dsl", "day, n from", "day, n * 2 as n from");

    let on = |day: &str| {
        space
            .runi(&["diff", "--with-data", "--start", day, "--format", "json"])
            .json()
    };

    let total = &on("2026-01-02")["data"]["datasets"][1];
    assert_eq!(
        total["notes"],
        json!(["only the interval 2026-01-02 is loaded"])
    );
    assert_eq!(on("2026-01-03")["data"]["uncompared"][0]["name"], "daily");
}

#[test]
fn a_changed_type_is_reported_even_if_the_values_are_equal() {
    let space = space(FEATURE);
    space.replace(
        "features/all.dsl",
        "sum(amount)",
        "cast(sum(amount) as int32)",
    );

    space.runi(&["diff", "--with-data"]).stdout_has(&[
        "totals: 2 rows, equal in the compared columns",
        "changed types: `total` from `int64` to `int32`",
    ]);
}

#[test]
fn row_counts_cannot_spell_out_a_sensitive_value() {
    let length = "(select count(*) from generate_series(1, 99) u(n) where n <= length(email))";
    for (privacy, expected) in [
        ("", "no samples"),
        ("[privacy]\ninference = \"deny\"\n", "denies inference"),
    ] {
        let space = space(FEATURE);
        space.write(
            "Runi.toml",
            format!("[workspace]\nname = \"sales\"\n{privacy}# end\n"),
        );
        let space = space.committed();

        space.write("Runi.toml", "[workspace]\nname = \"sales\"\n");
        space.replace("features/all.dsl", "amount * 2", length);
        let data = data_diff(&space).to_string();

        assert!(data.contains(expected) && !data.contains("cells"), "{data}");
    }
}

#[test]
fn a_change_cannot_read_a_file_outside_of_the_workspace() {
    let outside = Space::empty();
    outside.write("secret.csv", "id,shop,amount,email\n1,hunter2,1,\n");
    let path = outside.path("secret.csv").display().to_string();
    let space = space(FEATURE);

    space.write(
        "Runi.toml",
        format!("[workspace]\nname = \"sales\"\n[env.dev.sources.raw]\npath = {path:?}\n"),
    );
    space.replace(
        "contracts/all.contract",
        "shop   string",
        "shop   string @length(max=1)",
    );
    let result = space.runi(&["diff", "--with-data", "--format", "json"]);

    assert!(!result.stdout.contains("hunter2"), "{}", result.stdout);
    let data = &result.json()["data"];
    assert_eq!(counts(data), json!([]), "{data:#}");
    assert!(
        data.to_string().contains("outside of the workspace"),
        "{data:#}"
    );
}

#[test]
fn the_number_of_samples_also_limits_those_of_rules() {
    let space = space(FEATURE);
    space.replace(
        "contracts/all.contract",
        "amount int64",
        "amount int64 @range(max=35)",
    );

    for (samples, is_shown) in [("1", true), ("0", false)] {
        let result = space.runi(&[
            "diff",
            "--with-data",
            "--format",
            "markdown",
            "--samples",
            samples,
        ]);
        assert_eq!(
            result.stdout.contains("`amount` is `40`"),
            is_shown,
            "{}",
            result.stdout
        );
    }
}
