//! `runi test --mutants`.

use crate::support::Space;
use serde_json::Value;
use std::collections::BTreeSet;

const CONTRACTS: &str = r#"Contract: Sale
  @version(1.0.0)
  @owner(tests)
  @classification(public)
  id      int64   @required
  amount  int64   @required @range(min=1)
  note    string
  @key(id)
"#;

const SIZES: &str = r#"Feature: Sizes

Scenario: Sizes
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Size)
    @do size = case when amount >= 100 then 'large' else 'small' end
  @sink(type=csv, path="out/sizes.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: sizes
    | id | amount |
    | 1  | 5      |
    | 2  | 500    |
    become
    | id | size  |
    | 1  | small |
    | 2  | large |
"#;

fn space(feature: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"mutants\"\n");
    space.write("contracts/sale.contract", CONTRACTS);
    space.write("features/a.dsl", feature);
    space.write("sales.csv", "id,amount,note\n");
    space
}

fn report(space: &Space, arguments: &[&str], code: i32) -> Value {
    space
        .runi(&[&["test", "--mutants", "--format", "json"], arguments].concat())
        .exits(code)
        .json()
}

/// The survivors in files with this extension, as `LINE OPERATOR ORIGINAL -> REPLACEMENT`.
fn survivors(report: &Value, extension: &str) -> Vec<String> {
    let all = report["survivors"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|survivor| survivor["path"].as_str().unwrap().ends_with(extension));
    let line = |survivor: &Value| {
        let [operator, original, replacement] =
            ["operator", "original", "replacement"].map(|key| survivor[key].as_str().unwrap());
        format!(
            "{} {operator} {original} -> {replacement}",
            survivor["line"]
        )
        .trim_end()
        .to_owned()
    };
    all.map(line).collect()
}

#[test]
fn weak_tests_leave_survivors_at_their_lines_and_strong_ones_leave_none() {
    let space = space(SIZES);
    let weak = report(&space, &[], 1);
    assert_eq!(
        survivors(&weak, ".dsl"),
        ["6 boundary >= -> >", "6 literal 100 -> 101"]
    );
    // `@key` makes `id` required anyway.
    assert_eq!(
        survivors(&weak, ".contract"),
        [
            "6 drop-rule @required ->",
            "6 drop-rule @range(min=1) ->",
            "6 boundary @range(min=1) -> @range(min=1, exclusive=true)",
            "8 drop-rule @key(id) ->"
        ]
    );
    space.replace(
        "features/a.dsl",
        "| 1  | 5      |",
        "| 1  | 1      |\n| 3 | 0 |\n| 4 | null |\n| 5 | 7 |\n| 5 | 7 |",
    );
    space.replace("features/a.dsl", "| 500    |", "| 100    |");
    space
        .runi(&["test", "--mutants"])
        .exits(0)
        .stderr_has(&["11 caught, 0 survived"]);
}

#[test]
fn ci_systems_get_the_survivors_and_partitions_share_the_mutants() {
    let space = space(SIZES).committed();
    space.replace("features/a.dsl", ">= 100", ">= 200");
    // Neither a comment nor another layout is a change.
    space.replace(
        "contracts/sale.contract",
        "  amount  int64",
        "  # In cents.\n  amount int64",
    );
    let run = |more: &[&str]| {
        space.runi(&[&["test", "--mutants", "--changed-since", "HEAD"], more].concat())
    };
    let failure =
        r#"<testcase name="mutant 6:33 boundary: &gt;= → &gt;" classname="features/a.dsl""#;
    run(&["--format", "junit"]).exits(1).stdout_has(&[
        r#"tests="7" skipped="0" failures="2" errors="0""#,
        failure,
        r#"file="features/a.dsl" line="6""#,
        r#"type="survived">"#,
    ]);
    run(&["--format", "github"]).exits(1).stdout_has(&[
        "::error file=features/a.dsl,line=6,title=mutant 6%3A33 boundary",
        "amount > 200",
    ]);
    run(&["--format", "markdown"]).exits(1).stdout_has(&[
        "### Runi mutants: ❌ 5 caught, 2 survived",
        "```text\nSURVIVED features/a.dsl:6:33",
    ]);
    let parts = ["1/2", "2/2"].map(|part| {
        run(&["--format", "json", "--partition", part]).json()["counts"]["caught"]
            .as_u64()
            .unwrap()
    });
    assert_eq!(parts.iter().sum::<u64>(), 5);

    space.replace("features/a.dsl", "| large |", "| huge  |");
    run(&["--format", "junit"])
        .exits(1)
        .stdout_has(&[r#"type="failed">"#]);
}

#[test]
fn arguments_of_steps_and_values_of_enums_are_mutated() {
    let space = space(
        r#"Feature: Arguments

Step: Add(column: column<int64>, amount: int64, least: int64, most: int64 = 100)
  @when $column >= $least
  @when $column < $most
  @do   $column = $column + $amount

Scenario: Add
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Add, column=amount, amount=0, least=0)
  @sink(type=csv, path="out/added.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: nothing
    | id | amount | note |
    | 1  | 5      | a    |
    become
    | id | amount |
    | 1  | 5      |
"#,
    );
    space.replace(
        "contracts/sale.contract",
        "note    string",
        "note    enum(a, b)",
    );
    let report = report(&space, &[], 1);
    let found = [survivors(&report, ".dsl"), survivors(&report, ".contract")].concat();
    let found: Vec<&String> = found
        .iter()
        .filter(|line| line.contains(" argument ") || line.contains("enum"))
        .collect();
    // `amount=1` and an enum without `a` are caught. `least=1` is equivalent, because each amount
    // is at least 1.
    assert_eq!(
        found,
        [
            "3 argument 100 -> 101",
            "10 argument amount -> id",
            "7 enum enum(a, b) -> enum(a)",
            "7 drop-rule enum(a, b) -> string"
        ]
    );
}

#[test]
fn failing_tests_stop_it_and_missing_tests_are_named() {
    let space = space(&SIZES.replace("| large |", "| huge  |"));
    space
        .runi(&["test", "--mutants"])
        .exits(1)
        .stdout_has(&["FAILED"])
        .stderr_has(&["1 test failed without a mutant"]);
    space.write(
        "features/a.dsl",
        format!(
            "{}Step: Unused needs n int64 gives m int64\n  @do m = n + 1\n",
            SIZES.split("  Examples").next().unwrap()
        ),
    );
    let expected = [
        "features/a.dsl:3 the scenario `sizes` has no tests",
        "features/a.dsl:10 the step `Unused` has no tests",
    ];
    space
        .runi(&["test", "--mutants"])
        .exits(1)
        .stdout_has(&expected)
        .stderr_has(&["0 caught, 0 survived"]);
}

#[test]
fn changes_without_an_effect_are_not_reported() {
    let space = space(
        r#"Feature: No effect

Scenario: Counts
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Clean)
    @when note is not null
    @do note = trim(note)
  @step(name=Positive)
    @do keep where amount > 0
  @step(name=Unique)
    @do select distinct s.id, coalesce(amount, id) * 1 as amount, note from input s
  @step(name=Count)
    @do select count(amount) as n, count(distinct id) as ids, sum(amount) as total, max(note) as note from input
  @sink(type=csv, path="out/counts.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: counts
    | id | amount | note  |
    | 7  | 1      | " a " |
    | 8  | 4      | " b " |
    become
    | n | ids | total | note |
    | 2 | 2   | 5     | b    |
"#,
    );
    let report = report(&space, &[], 1);
    assert_eq!(survivors(&report, ".dsl"), [""; 0]);
    assert_eq!(report["counts"]["equivalent"], 8, "{report:#}");
}

#[test]
fn a_reusable_step_has_one_mutant_for_all_uses_and_a_change_selects_its_lines() {
    let feature = r#"Feature: Reuse

Step: Cap needs amount int64 gives amount int64
  @when amount > 10
  @do   amount = 7

  Examples: a large amount
    | amount |
    | 50     |
    become
    | amount |
    | 7      |

Scenario: Capped
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Cap)
  @sink(type=csv, path="out/capped.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: the limit
    | amount |
    | 10     |
    become
    | amount |
    | 10     |
"#;
    let space = space(&feature.replace("> 10", "> 20")).committed();
    space.write("features/a.dsl", feature);
    // Only the scenario notices `>=` and a missing guard. The contract has not changed.
    space
        .runi(&["test", "--mutants", "--changed-since", "HEAD"])
        .exits(1)
        .stdout_has(&[
            "SURVIVED features/a.dsl:4:18 literal (2 tests passed)\n       -   @when amount > 10\n       +   @when amount > 11\n",
        ])
        .stderr_has(&["3 caught, 1 survived"]);
}

#[test]
fn each_operator_changes_a_query() {
    let space = space(
        r#"Feature: Operators

Scenario: All
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=All)
    @do select distinct coalesce(a.note, 'é') as note, case when a.id < b.id then 1 else -a.id end as x,
          lag(a.id) over (partition by a.note order by a.id) as y
        from sales a left join sales b on a.id = b.amount
        where a.note is null or lower(a.note) like 'x%'
        union all select 'z', max(id), null from sales limit 5
  @sink(type=csv, path="out/all.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)
"#,
    );
    // The quarantine stays empty, whatever the query does.
    space.replace(
        "features/a.dsl",
        "on=invalid)\n",
        "on=invalid)\n  @golden(input=\"sales.csv\", output=\"none.jsonl\", sink=invalid)\n",
    );
    space.write("none.jsonl", "");
    let found = survivors(&report(&space, &[], 1), ".dsl");
    let operators: BTreeSet<&str> = found
        .iter()
        .map(|line| line.split(' ').nth(1).unwrap())
        .collect();
    let expected = "aggregate arithmetic boundary case coalesce column comparison distinct drop-condition function is-null join-type limit \
                    literal logical negation order string-literal union window";
    assert_eq!(operators, expected.split(' ').collect(), "{found:#?}");
    for line in [
        "6 boundary < -> <=",
        "7 window lag -> lead",
        "8 join-type left join -> inner join",
        "10 union union all -> union",
    ] {
        assert!(
            found.iter().any(|found| found == line),
            "{line}: {found:#?}"
        );
    }
}

#[test]
fn a_mask_that_no_test_sees_survives_and_type_errors_are_not_caught() {
    let space = Space::orders().committed();
    space.replace(
        "contracts/orders.contract",
        "@pii(email) @mask(hash)",
        "@mask(hash) @pii(email)",
    );
    let found = survivors(
        &report(&space, &["--changed-since", "HEAD"], 1),
        ".contract",
    );
    assert_eq!(
        found
            .iter()
            .filter(|line| line.ends_with("drop-mask @mask(hash) ->"))
            .count(),
        1,
        "{found:#?}"
    );

    let feature = SIZES.replace(
        "case when amount >= 100 then 'large' else 'small' end",
        "cast(amount as date) - cast(id as date)",
    );
    let space = self::space(
        &feature
            .replace("| small |", "| 4     |")
            .replace("| large |", "| 498   |"),
    );
    let report = report(&space, &[], 1);
    assert_eq!(report["counts"]["invalid"], 1);
    assert_eq!(report["invalid"][0]["replacement"], "+");
}

#[test]
fn references_and_steps_that_keep_nulls_make_changes_equivalent() {
    let space = space(
        r#"Feature: Lines

Scenario: Lines
  @source(type=csv, path="lines.csv", contract=Line) as lines
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=Total, from=lines)
    @when price is not null and quantity is not null
    @do total = price + quantity
  @step(name=Joined)
    @do select total, s.id from input l left join sales s on l.sale = s.id
  @sink(type=csv, path="out/lines.csv")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: one line
    Given lines
      | sale | price | quantity |
      | 1    | 2     | 3        |
    Given sales
      | id |
      | 1  |
    become
      | total | id |
      | 5     | 1  |
"#,
    );
    space.write("lines.csv", "sale,price,quantity\n");
    let line = "Contract: Line\n  @version(1.0.0)\n  @owner(tests)\n  sale int64 @required\n  price int64\n  quantity int64\n";
    space.write(
        "contracts/line.contract",
        format!("{line}  @references(sale, Sale.id)\n"),
    );
    assert_eq!(survivors(&report(&space, &[], 1), ".dsl"), [""; 0]);
    space.write("contracts/line.contract", line);
    assert_eq!(
        survivors(&report(&space, &[], 1), ".dsl"),
        ["10 join-type left join -> inner join"]
    );
}

/// The survivors of steps that only a golden of the empty quarantine tests. These are all valid
/// mutants without a proof of equivalence.
fn unproved(steps: &[&str]) -> Vec<String> {
    let scenario = |(at, step): (usize, &&str)| {
        format!(
            r#"
Scenario: S{at}
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @step(name=First) {step}
  @sink(type=csv, path="out/{at}.csv")
  @sink(type=json, path="out/{at}.jsonl", on=invalid)
  @golden(input="sales.csv", output="none.jsonl", sink=invalid)
"#
        )
        .replace(" @do", "\n    @do")
        .replace(" @when", "\n    @when")
        .replace("; ", "\n  ")
    };
    // The contract has not changed, so its mutants do not run.
    let space = space(SIZES).committed();
    let feature = format!(
        "Feature: Proofs\n{}",
        steps.iter().enumerate().map(scenario).collect::<String>()
    );
    space.write("features/a.dsl", &feature);
    space.write("none.jsonl", "");
    let found = survivors(&report(&space, &["--changed-since", "HEAD"], 1), ".dsl");
    found
        .iter()
        .map(|line| line.split_once(' ').unwrap().1.to_owned())
        .collect()
}

#[test]
fn no_proof_hides_a_change_with_an_effect() {
    let cases = [
        (
            "@do select amount % 7 as k from input group by amount%7",
            "literal 7 -> 8",
        ),
        (
            "@do amount = -amount; @step(name=B) @do select * from input a left anti join sales b using (id); @step(name=C) @do keep where amount > 0",
            "drop-action @do keep where amount > 0 ->",
        ),
        (
            "@do drop note; @step(name=B) @when id > 3 @do note = 'x'",
            "drop-action @do drop note ->",
        ),
        (
            "@do select -amount as amount from input order by abs(amount)",
            "function abs(amount) -> amount",
        ),
        (
            "@do select id, 'a' as x, 'b' as y from input union by name select id, 'b' as y, 'a' as x from input",
            "union union -> union all",
        ),
        (
            "@do select id from input where id in (select distinct amount from sales limit 2)",
            "distinct distinct ->",
        ),
        ("@do x = 1e3", "literal 1e3 -> 2e3"),
        (
            "@do x = coalesce(amount, 0.5)",
            "coalesce coalesce(amount, 0.5) -> amount",
        ),
    ];
    let found = unproved(&cases.map(|(step, _)| step));
    for (_, survivor) in cases {
        assert!(
            found.iter().any(|found| found == survivor),
            "{survivor}: {found:#?}"
        );
    }
}

#[test]
fn aliases_branches_and_filters_after_joins_make_changes_equivalent() {
    let found = unproved(&[
        "@do select s.id as id from input s; @step(name=B) @do select distinct id from input",
        "@do x = case when id < 10 then id when id >= 10 and note is null then amount end",
        "@do select a.id from sales a left join sales b on a.id = b.id where b.note is not null",
        "@do x = nullif(amount, 0)",
    ]);
    assert!(
        found
            .iter()
            .any(|found| found == "drop-condition and note is null ->"),
        "{found:#?}"
    );
    for hidden in [
        "distinct",
        "drop-condition id >= 10",
        "join-type",
        "function",
    ] {
        assert!(
            !found.iter().any(|found| found.starts_with(hidden)),
            "{hidden}: {found:#?}"
        );
    }
}
