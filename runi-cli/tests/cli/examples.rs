//! `runi test`: how expected rows are compared, which values are filled in, and what a failure
//! reports.

use crate::support::Space;

const CONTRACT: &str = r#"Contract: Sale
  @version(1.0.0)
  @owner(tests, contact="tests@example.com")
  @classification(public)

  id     int64           @required
  price  decimal(10, 2)
  day    date
"#;

const FEATURE: &str = r#"Feature: Sales

Scenario: Sales
  @source(type=csv, path="data/sales.csv", contract=Sale) as sales
  @step(name=Total)
    @do   total = price * 2
  @sink(type=json, path="out/sales.jsonl", name=sales_out)
"#;

/// A workspace of one contract and one feature.
fn space(contract: &str, feature: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"sales\"\n");
    space.write("contracts/sale.contract", contract);
    space.write("features/sales.dsl", feature);
    space.write("data/sales.csv", "id,price,day\n1,2.00,2026-01-05\n2,,\n");
    space
}

/// A workspace with this example for the scenario.
fn with_example(contract: &str, example: &str) -> Space {
    space(contract, &format!("{FEATURE}\n  Examples: it\n{example}"))
}

#[test]
fn expected_values_are_not_rounded() {
    let example = "    Given sales\n      | id | price |\n      | 1  | 2.00 |\n    become\n    Then sales_out\n      | id | price |\n      | 1  | 1.999 |\n";
    let space = with_example(CONTRACT, example);
    space.runi(&["test"]).exits(1).stdout_has(&[
        "row 1, `price`: expected `1.999`, which is not a valid decimal(10, 2)",
        "row 1, `price`: expected `1.999`, got `2.00`",
    ]);
    space.replace("features/sales.dsl", "| 1.999 |", "| 2.0   |");
    space.runi(&["test"]).exits(0);
}

#[test]
fn a_golden_contains_all_columns() {
    let golden = "  @golden(output=\"golden/sales.jsonl\")\n";
    let space = space(
        CONTRACT,
        &FEATURE.replace("name=sales_out)\n", &format!("name=sales_out)\n{golden}")),
    );
    space.write(
        "golden/sales.jsonl",
        "{\"id\": 1, \"price\": \"2.00\"}\n{\"id\": 2, \"price\": null}\n",
    );
    let failed = space.runi(&["test"]).exits(1);
    failed.stdout_has(&["unexpected column `day`", "unexpected column `total`"]);

    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    let written = space.text("golden/sales.jsonl");
    assert_eq!(
        written,
        "{\"id\": 1, \"price\": \"2.00\", \"day\": \"2026-01-05\", \"total\": \"4.00\"}\n{\"id\": 2, \"price\": null, \"day\": null, \"total\": null}\n"
    );
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 passed"]);

    // Missing columns are differences, too. An unreadable golden is replaced.
    space.replace(
        "features/sales.dsl",
        "    @do   total = price * 2\n",
        "    @do   drop day\n",
    );
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["missing column `day`", "missing column `total`"]);
    space.write("golden/sales.jsonl", "<<<<<<< HEAD\n");
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["golden/sales.jsonl"]);
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    assert_eq!(
        space.text("golden/sales.jsonl"),
        "{\"id\": 1, \"price\": \"2.00\"}\n{\"id\": 2, \"price\": null}\n"
    );
}

#[test]
fn a_golden_can_be_empty() {
    for format in ["csv", "json", "jsonl"] {
        let golden = format!("  @golden(output=\"golden/none.{format}\")\n");
        let feature = FEATURE.replace("total = price * 2", "keep where id > 99");
        let space = space(
            CONTRACT,
            &feature.replace("name=sales_out)\n", &format!("name=sales_out)\n{golden}")),
        );
        space.write(
            &format!("golden/none.{format}"),
            if format == "csv" {
                "id,price,day\n9,,\n"
            } else {
                "{\"id\": 9, \"price\": null, \"day\": null}\n"
            },
        );
        space.runi(&["test"]).exits(1).stdout_has(&["- row 1: "]);
        space
            .runi(&["test", "--update", "--yes"])
            .exits(0)
            .stderr_has(&["1 updated"]);
        space.runi(&["test"]).exits(0).stderr_has(&["1 passed"]);
        space.replace("features/sales.dsl", "id > 99", "id > 1");
        space.runi(&["test"]).exits(1).stdout_has(&["+ id=`2`"]);
    }
}

#[test]
fn timestamps_with_a_zone_match_their_golden() {
    let contract = CONTRACT.replace("  day    date\n", "  at     timestamp(Europe/Paris, ms)\n");
    let golden = "  @golden(output=\"golden/sales.csv\")\n";
    let space = space(
        &contract,
        &FEATURE.replace("name=sales_out)\n", &format!("name=sales_out)\n{golden}")),
    );
    space.write(
        "data/sales.csv",
        "id,price,at\n1,2.00,2026-07-01T12:00:00\n",
    );
    space.write(
        "golden/sales.csv",
        "id,price,at,total\n1,2,2026-07-01T12:00:00Z,4\n",
    );
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["at `2026-07-01T12:00:00Z` → `2026-07-01T10:00:00Z`"]);
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    assert!(
        space
            .text("golden/sales.csv")
            .contains("2026-07-01T10:00:00Z")
    );
    space.runi(&["test"]).exits(0);
}

#[test]
fn generated_values_satisfy_the_rules() {
    let contract = CONTRACT.replace(
        "  price  decimal(10, 2)\n  day    date\n",
        "  price  decimal(2, 2)  @required @unique\n  day    date  @required @range(min=2024-01-01)\n  at  timestamp(UTC)  @required @range(max=2019-06-01)\n  \
         account  string  @required @unique @format(iban)\n  code  string  @required @unique @matches(\"[A-Z]{2}[0-9]\")\n  \
         side  enum(buy, sell)  @required @unique\n  raw  binary  @required\n",
    );
    let example = "    Given sales\n      | id |\n      | 1  |\n      | 2  |\n    become\n    Then sales_out\n      | id |\n      | 1  |\n      | 2  |\n";
    let space = with_example(&contract, example);
    space.write("data/sales.csv", "id,price,day,at,account,code,side,raw\n");
    space.runi(&["test"]).exits(0);

    // `side` has only two valid values.
    space.replace(
        "features/sales.dsl",
        "      | 2  |\n    become",
        "      | 2  |\n      | 3  |\n    become",
    );
    space.runi(&["test"]).exits(1).stdout_has(&[
        "omits `side` of `Sale`",
        "only 2 different valid values were found for 3 rows",
    ]);
}

#[test]
fn a_failure_names_the_rows_that_were_quarantined() {
    let contract = CONTRACT.replace(
        "price  decimal(10, 2)",
        "price  decimal(10, 2) @range(min=1)",
    );
    let example = "    Given sales\n      | id | price |\n      | 1  | 5     |\n      | 2  | 0.50  |\n    become\n    Then sales_out\n      | id |\n      | 1  |\n      | 2  |\n";
    let space = with_example(&contract, example);
    let failed = space.runi(&["test"]).exits(1);
    failed.stdout_has(&[
        "- row 2: id=`2`",
        "quarantined:",
        "row 2 of `sales`: range:price (`price` is `0.5`)",
    ]);
    let json = space.runi(&["test", "--format", "json"]).exits(1).array();
    assert_eq!(
        json[0]["outcome"]["quarantined"][0]["rules"],
        serde_json::json!(["range:price"])
    );
    // Without a missing row, the quarantine does not matter.
    space.replace(
        "features/sales.dsl",
        "      | 1  |\n      | 2  |\n",
        "      | 1  |\n",
    );
    space.runi(&["test"]).exits(0);
}

#[test]
fn then_invalid_compares_columns_and_reasons() {
    let contract = CONTRACT
        .replace(
            "price  decimal(10, 2)",
            "price  decimal(10, 2) @range(min=1)",
        )
        .replace("day    date", "title  string");
    let example = r#"    Given sales
      | id | price | title |
      | 1  | 5     | kept  |
      | 2  | 0.50  | cheap |
      | x  | 9     | null  |
    become
    Then invalid
      | id | price | title | stage | rules               | titles              | errors                               | source | row |
      | 2  | 0.50  | cheap | sales | range:price         | price is at least 1 | "`price` is `0.5`"                   | sales  | 2   |
      | x  | 9     | null  | sales | type:id             | id is a valid int64 | "`id` cannot be converted to its type: `x`" | sales  | 3   |
"#;
    let space = with_example(&contract, example);
    space.runi(&["test"]).exits(0);
    // `rule` is the same as `rules`.
    space.replace("features/sales.dsl", "| stage | rules ", "| stage | rule ");
    space.runi(&["test"]).exits(0);
    space.replace("features/sales.dsl", "| stage | rule ", "| stage | reason ");
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["missing column `reason`"]);
}

#[test]
fn then_invalid_can_expect_no_rows() {
    let rows = "    Given sales\n      | id |\n      | 1  |\n    become\n    Then invalid\n";
    with_example(CONTRACT, &format!("{rows}      | id | rules |\n"))
        .runi(&["test"])
        .exits(0);
    let failed = with_example(
        CONTRACT,
        &format!("{rows}      | id | rules |\n      | 1  | range:id |\n"),
    )
    .runi(&["test"])
    .exits(1);
    failed.stdout_has(&["- row 1: id=`1`, rules=`range:id`"]);
}

#[test]
fn a_quarantine_sink_needs_no_expected_rows() {
    let feature = FEATURE.replace("name=sales_out)\n", "name=sales_out)\n  @sink(type=json, path=\"out/bad.jsonl\", on=invalid, name=bad)\n  @golden(output=\"golden/bad.jsonl\", sink=bad)\n");
    let example = "\n  Examples: it\n    | id |\n    | 1  |\n    become\n    | id |\n    | 1  |\n";
    let space = space(CONTRACT, &format!("{feature}{example}"));
    space.write("data/sales.csv", "id,price,day\nx,2.00,2026-01-05\n");
    space.write("golden/bad.jsonl", "");
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 passed", "1 updated"]);
    assert!(!space.text("golden/bad.jsonl").contains("run_id"));
    space.runi(&["test"]).exits(0).stderr_has(&["2 passed"]);
}

#[test]
fn steps_that_take_tables_have_examples() {
    let step = r#"
Step: Matched(sales: table<Sale>, days: table<Day>, least: int64 = 1) gives day date, total decimal(20, 2)
  @do   select d.day, sum(s.price) as total from $sales s join $days d on s.day = d.day where s.id >= $least group by d.day

  Examples: only known days with least=2
    Given sales
      | id | price | day        |
      | 1  | 1     | 2026-01-01 |
      | 2  | 2     | 2026-01-01 |
      | 3  | 3.5   | 2026-01-01 |
      | 4  | 4     | 2026-01-02 |
    Given days
      | day        |
      | 2026-01-01 |
    become
    | day        | total |
    | 2026-01-01 | 5.50  |

Step: Count(sales: table<Sale>) gives n int64
  @do   select count(*) as n from $sales

  Examples: all
    | id |
    | 1  |
    become
    | n |
    | 1 |
"#;
    let contract = format!(
        "{}\nContract: Day\n  @version(1.0.0)\n  @owner(tests)\n\n  day  date  @required\n  who  string  @pii(name)\n",
        CONTRACT.trim_end()
    );
    let space = space(&contract, &format!("{FEATURE}{step}"));
    space.runi(&["test"]).exits(0).stderr_has(&["2 passed"]);
    space.replace("features/sales.dsl", "| 5.50  |", "| 5.501 |");
    space.replace(
        "features/sales.dsl",
        "    Given days\n",
        "    Given weeks\n",
    );
    space
        .runi(&["test", "matched"])
        .exits(1)
        .stdout_has(&["add them under `Given days`"]);
}

#[test]
fn tests_are_selected_as_scenarios_are_and_by_steps() {
    let rows = "    | id |\n    | 1  |\n    become\n    | id |\n    | 1  |\n";
    let step = "\nStep: Same(id: column<int64>)\n  @do   $id = $id\n\n  Examples: same\n    | id |\n    | 1  |\n    become\n    | id |\n    | 1  |\n";
    let feature = FEATURE.replace("Scenario: Sales", "@nightly\nScenario: Sales");
    let space = space(
        CONTRACT,
        &format!("{feature}\n  Examples: it\n{rows}{step}"),
    );
    for (names, passed) in [
        (&["@nightly"][..], 1),
        (&["sal*"], 1),
        (&["Same"], 1),
        (&["same", "sales"], 2),
        (&[], 2),
    ] {
        space
            .runi(&[&["test"], names].concat())
            .exits(0)
            .stderr_has(&[&format!("{passed} passed")]);
    }
    space
        .runi(&["test", "Sam"])
        .exits(2)
        .stderr_has(&["did you mean `Same`?"]);
    space.replace(
        "features/sales.dsl",
        &format!("\n  Examples: it\n{rows}"),
        "",
    );
    space
        .runi(&["test", "sales"])
        .exits(2)
        .stderr_has(&["the selected scenarios and steps have no goldens and no examples"]);
}
