//! Tests `@references` in the contracts of sources, steps and sinks.

use super::support::{Fixture, counts, stage};

const EMPLOYEE: &str = "Contract: Employee\n  id      int64 @required @range(min=0)\n  manager int64\n  @key(id)\n  @references(manager, Employee.id)\n";

fn employees(rows: &str) -> Fixture {
    let feature = "Feature: E

Scenario: Copy
  @source(type=csv, path=\"e.csv\", contract=Employee) as employees
  @sink(type=csv, path=\"out.csv\")
  @sink(type=json, path=\"bad.jsonl\", on=invalid)
";
    Fixture::new(&[
        ("contracts/e.contract", EMPLOYEE),
        ("features/e.dsl", feature),
        ("e.csv", rows),
    ])
}

#[test]
fn a_self_reference_must_lead_to_a_valid_row() {
    // 3 refers to no row, 4 to 3, and 5 to 4. -6 is out of range, so 7 is invalid. 8 is a
    // duplicate, so 9 is invalid.
    let fixture = employees(
        "id,manager\n1,\n2,1\n3,999\n4,3\n5,4\n-6,1\n7,-6\n8,1\n8,2\n9,8\n10,10\n11,12\n12,11\n",
    );
    let record = fixture.run(1);
    assert_eq!(counts(&record, "employees"), [13, 5, 8, 0]);
    assert_eq!(
        fixture.lines("out.csv")[1..],
        ["1,", "2,1", "10,10", "11,12", "12,11"]
    );
    let rule = |name: &str| {
        stage(&record, "employees")
            .rules
            .iter()
            .find(|rule| rule.rule.starts_with(name))
            .unwrap()
            .rows
    };
    assert_eq!((rule("references"), rule("key")), (5, 2));
}

#[test]
fn a_long_chain_of_references_is_invalid_as_a_whole() {
    let mut rows = String::from("id,manager\n0,999999999\n");
    (1..120_000).for_each(|id| rows.push_str(&format!("{id},{}\n", id - 1)));
    rows.push_str("500000,500000\n");
    let fixture = employees(&rows);
    assert!(
        rows.len() > 1 << 20,
        "large enough to be read for its keys first"
    );
    for workers in [1, 2] {
        assert_eq!(
            counts(&fixture.run(workers), "employees"),
            [120_001, 1, 120_000, 0]
        );
    }
}

const ORDERS: &str = "Contract: OrderRaw\n  id int64 @required\n  symbol string\n
Contract: Instrument\n  symbol string @required\n  @key(symbol)\n
Contract: Order\n  id int64 @required\n  symbol string\n  @references(symbol, Instrument.symbol)\n";

fn orders(between: &str, instruments: &str) -> Fixture {
    let feature = format!(
        "Feature: O\n\nScenario: Copy\n  @source(type=csv, path=\"o.csv\", contract=OrderRaw) as orders\n{instruments}{between}  @sink(type=csv, path=\"out.csv\", contract=Order)\n  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n"
    );
    let files = [
        ("contracts/o.contract", ORDERS),
        ("features/o.dsl", &feature),
        ("o.csv", "id,symbol\n1,AAA\n2,ZZZ\n"),
        ("i.csv", "symbol\nAAA\n"),
    ];
    Fixture::new(&files)
}

const INSTRUMENTS: &str =
    "  @source(type=csv, path=\"i.csv\", contract=Instrument) as instruments\n";

#[test]
fn a_reference_of_a_sink_or_a_step_is_checked_or_a_warning() {
    assert_eq!(orders("", "").codes(), ["W0301"]);
    let step = "  @step(name=Tidy)\n    @do symbol = upper(symbol)\n    @contract(Order)\n";
    assert_eq!(
        orders(step, "").codes(),
        ["W0301"],
        "the sink does not repeat the warning"
    );
    for between in ["", step] {
        let fixture = orders(between, INSTRUMENTS);
        assert_eq!(fixture.codes(), Vec::<String>::new());
        fixture.run(2);
        assert_eq!(fixture.lines("out.csv"), ["id,symbol", "1,AAA"]);
    }
}

#[test]
fn a_sink_can_refer_to_the_source_of_its_rows() {
    let contracts = "Contract: Node\n  id int64 @required @range(max=5)\n  up int64\n
Contract: Out\n  id int64 @required\n  up int64\n  @references(up, Node.id)\n";
    let feature = "Feature: N

Scenario: Copy
  @source(type=csv, path=\"n.csv\", contract=Node) as nodes
  @sink(type=csv, path=\"out.csv\", contract=Out)
  @sink(type=json, path=\"bad.jsonl\", on=invalid)
";
    let fixture = Fixture::new(&[
        ("contracts/n.contract", contracts),
        ("features/n.dsl", feature),
        ("n.csv", "id,up\n1,2\n2,9\n9,1\n3,3\n"),
    ]);
    let record = fixture.run(2);
    // 9 is not a valid node, so 2 is invalid. 1 is valid, because its node exists.
    assert_eq!(
        (counts(&record, "nodes"), counts(&record, "sink:out")),
        ([4, 3, 1, 0], [3, 2, 1, 0])
    );
    assert_eq!(fixture.lines("out.csv"), ["id,up", "1,2", "3,3"]);
}

#[test]
fn a_cycle_through_a_sink_is_an_error_and_not_a_deadlock() {
    let contracts = "Contract: A\n  id int64 @required\n  b int64\n
Contract: B\n  id int64 @required\n  a int64\n  @references(a, A.id)\n
Contract: AOut\n  id int64 @required\n  b int64\n  @references(b, B.id)\n";
    let feature = |between: &str| {
        format!(
            "Feature: O\n\nScenario: Copy\n  @source(type=csv, path=\"a.csv\", contract=A) as a\n  @source(type=csv, path=\"b.csv\", contract=B) as b\n  @sink(type=csv, path=\"out/a.csv\", contract=AOut)\n{between}"
        )
    };
    let rows = [("a.csv", "id,b\n1,1\n"), ("b.csv", "id,a\n1,1\n")];
    let fixture = |text: &str| {
        Fixture::new(&[
            ("contracts/c.contract", contracts),
            ("features/o.dsl", text),
            rows[0],
            rows[1],
        ])
    };
    assert_eq!(fixture(&feature("")).codes(), ["E0309"]);
    // A `select` breaks the cycle: its rows wait for both sources, but no source waits for it.
    let select = feature("").replace(
        "  @sink",
        "  @step(name=All)\n    @do select id, b from a\n  @sink",
    );
    let through = fixture(&select);
    assert_eq!(through.codes(), Vec::<String>::new());
    assert_eq!(counts(&through.run(2), "sink:aout"), [1, 1, 0, 0]);
}
