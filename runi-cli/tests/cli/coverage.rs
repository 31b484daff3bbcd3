//! `runi test --coverage`.

use crate::support::Space;
use serde_json::Value;

const CONTRACT: &str = r#"Contract: Trade
  @version(1.0.0)
  @owner(tests, contact="tests@example.com")
  @classification(public)

  id     int64            @required
  side   enum(buy, sell)
  price  int64            @range(min=0)
  note   string

  @key(id)
  @rule "is not huge": price is null or price < 1000
"#;

const FEATURE: &str = r#"Feature: Trades

Step: Shout(column: column<string>)
  @when $column is not null
  @do   $column = upper($column)

Step: Unused(column: column<string>)
  @do   $column = lower($column)

Scenario: Sort trades
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @step(name=Shout, column=note)
  @step(name=Size)
    @when price > 0
    @when price < 900
    @then size is not null and size <> '<none>'
    @do   price = price * 2
    @do   drop where price = 14
    @do   size = case when price > 100 then case when side = 'buy' then 'long' else 'short' end
                      when price > 10 then 'mid' else 'small' end
  @sink(type=csv, path="out/big.csv", name=big) when price > 100
  @sink(type=csv, path="out/rest.csv", name=rest) otherwise
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: some
    Given trades
      | id | side | price | note |
      | 1  | buy  | 60    | a    |
      | 2  | buy  | 0     | b    |
      | 3  | buy  | 7     | c    |
      | 4  | buy  | -1    | d    |
      | 5  | buy  | 70    | e    |
    become
    Then big
      | id |
      | 1  |
      | 5  |
"#;

const SELECT: &str = r#"Feature: Sums

Scenario: Sum trades
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @step(name=Sums)
    @do with known as (select * from trades where case when price is null then false else true end),
             sized as (select side, case when price > 50 then 2 when price > 5 then 1 else 0 end as size from known where id < 9)
        select a.side,
               sum(case a.size when 2 then 1 else 0 end) as large,
               case when count(*) > 100 then 'many' else 'few' end as amount
        from sized a join sized b on case when a.side = b.side then true else false end
        group by 1
  @sink(type=csv, path="out/sums.csv", name=sums)
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: some
    Given trades
      | id | side | price |
      | 1  | buy  | 60    |
      | 2  | buy  | 0     |
      | 9  | buy  | 7     |
    become
    Then sums
      | side | large |
      | buy  | 2     |
"#;

fn space(feature: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"trades\"\n");
    space.write("contracts/trade.contract", CONTRACT);
    space.write("features/trades.dsl", feature);
    space.write("data/trades.csv", "id,side,price,note\n");
    space
}

/// Each item of a list in the report as `line kind subject outcome = rows`.
fn items(space: &Space, list: &str, file: &str) -> Vec<String> {
    let report: Value = serde_json::from_str(&space.text(".runi/coverage/coverage.json")).unwrap();
    let line = |item: &Value| {
        let words: Vec<&str> = ["kind", "subject", "outcome"]
            .iter()
            .filter_map(|key| item[key].as_str())
            .collect();
        format!("{} {} = {}", item["line"], words.join(" "), item["rows"])
    };
    report[list]
        .as_array()
        .unwrap()
        .iter()
        .filter(|item| item["path"] == file)
        .map(line)
        .collect()
}

#[test]
fn rows_are_counted_for_steps_branches_and_contracts() {
    let space = space(FEATURE);
    let done = space
        .runi(&[
            "test",
            "--coverage",
            "--fail-under",
            "route=100",
            "--fail-under",
            "50",
        ])
        .exits(0);
    done.stdout_has(&["uncovered features/trades.dsl:15: no row makes `price < 900` false"]);
    let expected = [
        "3 step Shout = 4",
        "4 guard $column is not null false = 0",
        "4 guard $column is not null true = 4",
        "7 step Unused = 0",
        "12 step Shout = 4",
        "13 step Size = 4",
        "14 guard price > 0 false = 1",
        "14 guard price > 0 true = 3",
        "15 guard price < 900 false = 0",
        "15 guard price < 900 true = 3",
        "16 quarantine size is not null and size <> '<none>' = 0",
        "18 filter price = 14 dropped = 1",
        "18 filter price = 14 kept = 2",
        "19 case when price > 100 = 2",
        "19 case when side = 'buy' = 2",
        "19 case else = 0",
        "20 case when price > 10 = 0",
        "20 case else = 0",
        "21 route big = 2",
        "22 route rest = 1",
    ];
    assert_eq!(items(&space, "items", "features/trades.dsl"), expected);
    let expected = [
        "6 rule type:id id is a valid int64 = 0",
        "6 rule required:id id is not null = 0",
        "7 rule enum:side side is one of buy, sell = 0",
        "7 enum side buy = 4",
        "7 enum side sell = 0",
        "8 rule type:price price is a valid int64 = 0",
        "8 rule range:price price is at least 0 = 1",
        "11 rule key:id the key (id) is unique = 0",
        "12 rule rule:is not huge is not huge = 0",
    ];
    assert_eq!(items(&space, "items", "contracts/trade.contract"), expected);

    let lcov = space.text(".runi/coverage/lcov.info");
    for part in [
        "SF:features/trades.dsl\n",
        "\nDA:7,0\n",
        "\nDA:14,3\n",
        "\nBRDA:15,0,0,0\n",
        "\nBRDA:20,0,1,-\n",
        "\nLF:13\nLH:10\n",
    ] {
        assert!(lcov.contains(part), "{part}\n{lcov}");
    }
    let html = space.text(".runi/coverage/index.html");
    assert!(html.contains("&lt;none&gt;") && !html.contains("<none>"));

    space
        .runi(&["test", "--coverage", "--fail-under", "guard=70"])
        .exits(1)
        .stderr_has(&["66.6% (4 of 6) of the kind `guard`"]);
    // A test that fails proves nothing.
    space.replace("features/trades.dsl", "| 5  |\n", "| 6  |\n");
    space
        .runi(&["test", "--coverage"])
        .exits(1)
        .stderr_has(&["0.0% (0 of 29)"]);
}

#[test]
fn branches_in_a_select_are_counted_where_they_are_evaluated() {
    let space = space(SELECT);
    space.runi(&["test", "--coverage"]).exits(0);
    let expected = [
        "5 step Sums = 3",
        "6 case when price is null = 0",
        "6 case else = 3",
        "7 case when price > 50 = 1",
        "7 case when price > 5 = 0",
        "7 case else = 1",
        "9 case when 2 = 2",
        "9 case else = 2",
        "10 case when count(*) > 100 = 0",
        "10 case else = 1",
        "11 case when a.side = b.side = 4",
        "11 case else = 0",
    ];
    assert_eq!(items(&space, "items", "features/trades.dsl"), expected);
    assert_eq!(items(&space, "unmeasured", "features/trades.dsl"), [""; 0]);
}

#[test]
fn branches_count_in_rules_checks_routes_and_joins() {
    let space = space(
        r#"Feature: Branches

Scenario: Branches
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @step(name=Twice)
    @then case when price > 10 then price < 100 else true end
    @do   price = price * 2
  @step(name=Pairs)
    @then case when id = 1 then false else true end
    @do select a.id from input a left join trades b on a.id = b.id and case when b.price > 5 then true else false end
  Then it is known: `case when id = 2 then false else true end`
  @sink(type=csv, path="out/big.csv", name=big) when case when id > 3 then true else false end
  @sink(type=csv, path="out/late.csv", name=late) when case when id = 4 then true else false end
  @sink(type=csv, path="out/rest.csv", name=rest) otherwise
  @sink(type=json, path="out/bad.jsonl", on=invalid)

  Examples: some
    Given trades
      | id | price |
      | 1  | 1     |
      | 2  | 6     |
      | 3  | 7     |
      | 4  | 8     |
      | 5  | 60    |
      | 6  | 2000  |
    become
    Then big
      | id |
      | 4  |
"#,
    );
    space.replace(
        "contracts/trade.contract",
        "price is null or price < 1000",
        "case when price > 50 then price < 1000 else true end",
    );
    space.runi(&["test", "--coverage"]).exits(0);
    let all = ["contracts/trade.contract", "features/trades.dsl"]
        .map(|path| items(&space, "items", path))
        .concat();
    let expected = [
        "12 case when price > 50 = 2",
        "12 case else = 4",
        "6 case when price > 10 = 4",
        "6 case else = 1",
        "9 case when id = 1 = 1",
        "9 case else = 3",
        "10 case when b.price > 5 = 3",
        "10 case else = 1",
        "11 case when id = 2 = 1",
        "11 case else = 2",
        "12 case when id > 3 = 1",
        "12 case else = 1",
        "13 case when id = 4 = 0",
        "13 case else = 1",
    ];
    assert_eq!(
        all.iter()
            .filter(|item| item.split(' ').nth(1) == Some("case"))
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn branches_that_no_row_takes_are_not_covered() {
    let more = "as amount,
               sum(case when a.size = 2 then 1 end) filter (where a.size < 2) as filtered,
               case when count(*) > 100 then sum(case when a.size > 0 then 1 end) end as summed,
               case when a.side = '##[error]' then (select max(case when id > 0 then 1 end) from trades) end as nested";
    let space = space(&SELECT.replace("as amount", more));
    let done = space
        .runi(&[
            "test",
            "--coverage",
            "--format",
            "github",
            "--fail-under",
            "guard=100",
        ])
        .exits(0);
    done.stderr_has(&["'## [error]'", "no item of the kind `guard` is measured"]);
    assert!(
        items(&space, "items", "features/trades.dsl")
            .contains(&"11 case when a.size = 2 = 0".to_owned())
    );
    assert_eq!(
        items(&space, "unmeasured", "features/trades.dsl")[..2],
        ["12 case when a.size > 0 = 0", "13 case when id > 0 = 0"]
    );

    // Without a test, it is known that no row takes them.
    space.write(
        "features/trades.dsl",
        SELECT.split("  Examples").next().unwrap(),
    );
    let done = space
        .runi(&["test", "--coverage", "--fail-under", "case=100"])
        .exits(1);
    done.stdout_has(&["no row takes the branch `when a.side = b.side`"]);
}

#[test]
fn real_sensitive_rows_are_not_counted() {
    let space = Space::orders();
    let feature = space.text("features/orders.dsl");
    space.write("data/sample.csv", space.text("golden/orders.csv"));
    for (source, input, is_real) in [
        ("data/orders.csv", "./data/orders.csv", true),
        ("data/o*.csv", "data/orders.csv", true),
        ("data/o*.csv", "data/sample.csv", false),
    ] {
        space.write(
            "features/orders.dsl",
            feature
                .replace("data/orders.csv", source)
                .replace("golden/orders.csv", input),
        );
        let done = space
            .runi(&["test", "--update", "--yes", "--coverage"])
            .exits(0);
        assert_eq!(
            done.stdout
                .contains("uncounted clean-orders → golden/sizes.jsonl"),
            is_real,
            "{source} {input}"
        );
        assert_eq!(
            items(&space, "items", "features/orders.dsl")
                .iter()
                .any(|item| item.ends_with("step AddSize = 2")),
            is_real
        );
    }
}
