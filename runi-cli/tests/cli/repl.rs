//! `runi repl` without a terminal. `tests/oracles/repl` tests it with one.

use crate::support::{CommandResult, Space};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

const TRADES: &str = "id,symbol,quantity\n1,A,30\n2,B,10\n3,A,20\n4,C,40\n";

fn repl(space: &Space, arguments: &[&str], lines: &[&str]) -> CommandResult {
    let lines = lines.iter().flat_map(|line| ["-c", line]);
    space.runi(
        &["repl"]
            .into_iter()
            .chain(arguments.iter().copied())
            .chain(lines)
            .collect::<Vec<_>>(),
    )
}

/// The result of each line that has one.
fn results(space: &Space, data: &[&str], lines: &[&str]) -> Vec<Value> {
    let done = repl(space, &[data, &["--format", "json"]].concat(), lines).exits(0);
    serde_json::Deserializer::from_str(&done.stdout)
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

fn files() -> Space {
    let space = Space::empty();
    space.write("trades.csv", TRADES);
    space.write("names.csv", "symbol,id\nA,a\nB,b\n");
    space
}

fn shop() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write("contracts/order.contract", "Contract: Order\n  id  int64\n  amount  int64  @range(min=0)\n  email  string  @pii(email)\n");
    space.write(
        "features/shop.dsl",
        "Feature: Shop\n\nStep: Double(column: column<int64>)\n  @do  $column = $column * 2\n\nScenario: Sums\n  \
         @source(type=csv, path=\"orders.csv\", contract=Order) as orders\n  @step(name=Unused)\n    @do  keep id\n  \
         @step(name=Large, from=orders)\n    @do  keep where amount > 5\n  When they are doubled\n  @step(name=Double, column=amount)\n  \
         @step(name=Sum)\n    @do  select sum(amount) as total from Double\n  @sink(type=csv, path=\"out/sum.csv\")\n",
    );
    space.write(
        "orders.csv",
        "id,amount,email\n1,7,secret@b.co\n2,3,\n3,9,\n4,-1,secret@d.ee\n",
    );
    space
}

#[test]
fn sql_and_operations_are_mixed_line_by_line() {
    let space = files();
    let lines = [
        "t = trades | sort -quantity | derive twice = quantity * 2",
        "t | filter twice < 80 | take 1 | select id",
        "t = trades | join left names on symbol | drop quantity | rename name = names_id",
        "select name from t where id > 2 order by id desc",
        "| take 1",
        "trades | group_by symbol | aggregate sum(quantity) | filter sum_quantity > 10",
        "select count(*) as n from _",
    ];
    let expected = json!([
        [{ "id": 1 }],
        [{ "name": null }, { "name": "a" }],
        [{ "name": null }],
        [{ "symbol": "A", "sum_quantity": 50 }, { "symbol": "C", "sum_quantity": 40 }],
        [{ "n": 2 }],
    ]);
    assert_eq!(
        json!(results(&space, &["trades.csv", "names.csv"], &lines)),
        expected
    );
    assert_eq!(space.files("").len(), 2);
}

#[test]
fn a_wrong_line_is_marked_and_ends_a_script() {
    let space = files();
    let done = repl(&space, &["trades.csv"], &["filter quantty > 1", "trades"]).exits(1);
    assert_eq!(
        done.stderr_has(&[
            "E0102",
            "  filter quantty > 1\n         ^^^^^^^\n",
            "`quantity`"
        ])
        .stdout,
        ""
    );
    repl(
        &space,
        &["trades.csv"],
        &["sort id | select symbol | distinct | sort symbol | derive symbol = 1 | take 1"],
    )
    .exits(1)
    .stderr_has(&["lost their order"]);
    repl(&space, &["trades.csv"], &["aggregate quantity"])
        .exits(1)
        .stderr_has(&["aggregate total = sum(price)"]);
}

#[test]
fn no_guessed_rule_leaves_out_a_row() {
    let space = Space::empty();
    space.write(
        "day_1.csv",
        (0..200).fold("id,n\n".to_owned(), |text, id| format!("{text}{id},1\n")),
    );
    space.write("day_2.csv", "id,n\n1,\n");
    assert_eq!(
        results(&space, &["."], &["count"]),
        [json!([{ "count": 201 }])]
    );
}

#[test]
fn sensitive_values_stay_hidden() {
    let space = shop();
    let found = results(
        &space,
        &[],
        &[
            "x = Large | derive loud = upper(email)",
            "select id, length(loud) as n from x | take 1",
        ],
    );
    assert_eq!(found, [json!([{ "id": 1, "n": "***" }])]);
    // The file has no contract of its own, but the workspace around it knows the column.
    assert_eq!(
        results(&space, &["orders.csv"], &[".email | take 1"]),
        [json!([{ "email": "***" }])]
    );
    for line in [
        "select cast(email as int64) as n from orders",
        "select length(email) as n from orders\t@release(email, because=\"x\", by=\"@a\")",
    ] {
        let done = repl(&space, &[], &[line]).exits(1);
        assert!(
            done.stdout.is_empty() && !done.stderr.contains("secret"),
            "{}",
            done.stderr
        );
    }
}

#[test]
fn a_file_does_not_get_past_the_masks() {
    let space = shop();
    space.replace(
        "features/shop.dsl",
        "keep id",
        "select id, email as contact from orders",
    );
    space.write(
        "copy.jsonl",
        r#"{"id":1,"E-Mail":"secret","contact":"secret","to":[{"email":"secret"}]}"#,
    );
    assert_eq!(
        results(&space, &["copy.jsonl"], &["copy"]),
        [json!([{ "id": 1, "E-Mail": "***", "contact": "***", "to": "***" }])]
    );
    space.replace("contracts/order.contract", "@pii", "@pi");
    assert_eq!(
        repl(&space, &["orders.csv"], &["orders"])
            .exits(1)
            .stderr_has(&["order.contract` has errors"])
            .stdout,
        ""
    );
}

#[test]
fn habits_from_other_shells_get_an_answer() {
    let space = files();
    repl(&space, &["trades.csv"], &["help", "exit", "wrong"])
        .exits(0)
        .stdout_has(&["Operations:"]);
    repl(&space, &["trades.csv"], &["select * from 'names.csv'"])
        .exits(1)
        .stderr_has(&["name a file when you start"]);
}

#[test]
fn a_scenario_runs_one_step_at_a_time() {
    let space = shop();
    let done = repl(
        &space,
        &[],
        &[
            ":step",
            ":step",
            ":step",
            "select amount + 100 as more from _",
        ],
    )
    .exits(0);
    let notes = [
        "1 of 5: the source `orders` reads 4 rows; 3 passed, 0 filtered, 1 invalid",
        "`Large` reads 3 rows; 2 passed, 1 filtered",
    ];
    done.stderr_has(&notes).stdout_has(&["107", "109"]);
    assert!(!space.exists("out") && !space.exists(".runi/runs"));
}

#[test]
fn an_explored_file_becomes_a_workspace() {
    let space = files();
    space.write(".gitignore", "*.log\n");
    let data = ["trades.csv", "names.csv"];
    let lines = [
        "unused = names | count",
        "top = trades | sort -quantity | select id | take 2",
        ":export top-trades",
    ];
    repl(&space, &data, &lines).exits(0).stderr_has(&[
        "the same 2 rows",
        "add `out/`",
        "runi run top-trades",
    ]);
    assert!(
        !space.text("features/top_trades.dsl").contains("names")
            && !space.exists("contracts/names.contract")
    );
    space.runi(&["run", "top-trades"]).exits(0);
    assert_eq!(
        results(&space, &[], &["out_top_trades"]),
        [json!([{ "id": 4 }, { "id": 1 }])]
    );
    let before = space.contents("");
    repl(&space, &data, &["n = names | count", ":export top-trades"])
        .exits(1)
        .stderr_has(&["exists, so nothing was written"]);
    repl(
        &space,
        &data,
        &["n = trades | derive x = random()", ":export luck"],
    )
    .exits(1)
    .stderr_has(&["different rows"]);
    let after = space.contents("");
    assert!(
        before
            .keys()
            .chain(after.keys())
            .all(|path| path.starts_with(".runi") || before.get(path) == after.get(path))
    );
}

#[test]
fn an_export_has_only_the_steps_that_lead_to_it_and_masks_its_output() {
    let space = shop();
    repl(
        &space,
        &[],
        &["x = Double | filter id = 1", ":export first"],
    )
    .exits(0)
    .stderr_has(&[
        "the sink masks `email`",
        "`orders` left out 1 of the 4 rows",
    ]);
    let feature = space.text("features/first.dsl");
    assert!(
        feature.contains("name=Large") && !feature.contains("Unused") && !feature.contains("Sum"),
        "{feature}"
    );
    space.runi(&["run", "first"]).exits(0);
    let rows = space.table("out/first.parquet");
    assert_eq!(
        (
            rows.len(),
            rows[0]["amount"].as_deref(),
            rows[0]["email"].as_deref()
        ),
        (1, Some("14"), Some("***"))
    );
}

#[test]
fn wide_tables_and_hostile_cells_fit_a_narrow_terminal() {
    let space = Space::empty();
    let long = "長".repeat(50);
    space.write(
        "wide.csv",
        format!("id,text,a,b,last\n1234567890123456,\"\x1b[31m\n{long}\",{long},{long},end\n"),
    );
    let lines = ["wide", ":record", "select decode('1b00', 'hex') as bytes"];
    let done = repl(
        &space,
        &["wide.csv", "--width", "40", "--color", "never"],
        &lines,
    )
    .exits(0);
    let done = done.stderr_has(&["3 columns"]).stdout_has(&[
        "1234567890123456  \\u{1b}[31m\\n長",
        "last  end",
        "0x1b00",
    ]);
    assert!(
        done.stdout
            .lines()
            .all(|line| line.chars().count() + line.matches('長').count() <= 40),
        "{}",
        done.stdout
    );
}

/// The join has 10¹² rows, so the test only ends if the queries do.
#[cfg(unix)]
#[test]
fn a_huge_table_shows_its_first_rows_and_a_signal_stops_a_query() {
    let space = Space::empty();
    space.write(
        "numbers.csv",
        (0..1_000).fold("n\n".to_owned(), |text, n| format!("{text}{n}\n")),
    );
    let mut command = space.command(&["repl", "numbers.csv", "--limit", "1"]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = "huge = select a.n + b.n + c.n + d.n as n from numbers a, numbers b, numbers c, numbers d\nhuge\naggregate sum(n)\n";
    child
        .stdin
        .as_mut()
        .unwrap()
        .write_all(lines.as_bytes())
        .unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(stderr.next().unwrap().unwrap().contains("shows only"));
    assert!(
        std::process::Command::new("kill")
            .args(["-INT", &child.id().to_string()])
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(child.wait().unwrap().code(), Some(130));
}

#[test]
fn sql_can_have_several_lines() {
    let script = "select symbol\nfrom trades\n  -- large ones\nwhere quantity > 25\nunion all\n\
                  select 'Z' from names where id = 'a'\norder by 1\nselect count(*) as n from _;\ntake 1";

    let found = results(&files(), &["trades.csv", "names.csv"], &[script]);

    assert_eq!(
        found[0],
        json!([{"symbol": "A"}, {"symbol": "C"}, {"symbol": "Z"}])
    );
    assert_eq!(found[1..], [json!([{"n": 3}]), json!([{"n": 3}])]);
}

#[test]
fn tables_can_be_listed_as_in_other_shells() {
    let lines = [
        "show tables;",
        ":tables",
        "DESCRIBE trades;",
        ":columns trades",
    ];

    let found = results(&files(), &["trades.csv", "names.csv"], &lines);

    assert_eq!((&found[0], &found[2]), (&found[1], &found[3]));
    assert_eq!(found[2][1]["column"], "symbol");
}

#[test]
fn it_starts_without_a_workspace() {
    let space = Space::empty();

    assert_eq!(
        results(&space, &[], &["select 1 + 1 as n"]),
        [json!([{"n": 2}])]
    );
    assert!(space.files("").is_empty());
}

#[test]
fn a_dataset_has_the_same_name_as_in_other_commands() {
    let space = Space::rows_with("id,name\n1,a\n", &[("@sink(", "@sink(copied, ")]);
    space.runi(&["run"]).exits(0);

    let found = results(
        &space,
        &[],
        &["select id from copied", "out_copied | select id"],
    );

    assert_eq!(found, [json!([{"id": 1}]), json!([{"id": 1}])]);
}

#[test]
fn an_integer_division_has_a_warning() {
    repl(
        &files(),
        &["trades.csv"],
        &["select id / 2 as half from trades"],
    )
    .exits(0)
    .stderr_has(&["//"]);
}

#[test]
fn a_json_path_operator_is_not_a_comment() {
    let query = "select json('{\"a\": [7]}')\n  #>> '{a,0}' as v # a comment\n  from names limit 1";

    assert_eq!(
        results(&files(), &["names.csv"], &[query]),
        [json!([{"v": "7"}])]
    );
}

#[test]
fn an_unsupported_json_operator_is_an_error_and_not_a_comment() {
    for operation in ["#>> array['a']", "#> name", "#- '{a}'"] {
        let space = files();
        let query = format!("select json('{{}}') {operation} as v\n  from names");

        let result = repl(&space, &["names.csv"], &[&query]);

        assert_eq!(result.code, Some(1), "{operation}: {}", result.stdout);
    }
}

#[test]
fn an_overflow_names_its_sum() {
    let query = "select sum(9223372036854775807 - id) as total from trades";

    repl(&files(), &["trades.csv"], &[query])
        .exits(1)
        .stderr_has(&["overflow, in `sum(9223372036854775807 - id)`"]);
}
