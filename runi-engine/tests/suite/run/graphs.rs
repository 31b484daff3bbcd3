//! Tests graphs that could cause deadlocks or read a source twice.

use super::support::{Fixture, counts};

/// `n` rows with the columns `id` and `half`.
fn numbers(n: usize) -> String {
    (0..n).fold(String::from("id,half\n"), |mut text, id| {
        text.push_str(&format!("{id},{}\n", id / 2));
        text
    })
}

fn graph(steps: &str, sinks: &str) -> Fixture {
    let contract = "Contract: Number\n  id   int64 @required\n  half int64 @required\n";
    let feature = format!(
        "Feature: Graphs\n\nScenario: Graph\n  @source(type=csv, path=\"a.csv\", contract=Number) as a\n  @source(type=csv, path=\"b.csv\", contract=Number) as b\n{steps}\n{sinks}\n"
    );
    // More rows than all channels together can buffer, so that a deadlock would be found.
    let rows = numbers(120_000);
    Fixture::new(&[
        ("contracts/n.contract", contract),
        ("features/g.dsl", &feature),
        ("a.csv", &rows),
        ("b.csv", &rows),
    ])
}

#[test]
fn a_view_joined_with_itself_does_not_deadlock() {
    let fixture = graph(
        "  @step(name=Self)\n    @do select x.id, y.half from a x join a y on x.id = y.half\n  @step(name=Diamond)\n    @do select count(*) as n from Self s join a on a.id = s.id\n",
        "  @sink(type=json, path=\"n.jsonl\")\n",
    );
    for workers in [1, 2] {
        let record = fixture.run_both_ways(workers);
        assert_eq!(fixture.lines("n.jsonl"), [r#"{"n":120000}"#]);
        assert_eq!(counts(&record, "a")[0], 120_000, "the source is read once");
    }
}

#[test]
fn nested_joins_do_not_deadlock() {
    let fixture = graph(
        "  @step(name=Left)\n    @do select a.id from a join b on a.id = b.half\n  @step(name=Right)\n    @do select b.id from b join a on b.id = a.half\n  @step(name=Both)\n    @do select count(*) as n from Left l join Right r on l.id = r.id\n",
        "  @sink(type=json, path=\"n.jsonl\")\n",
    );
    for workers in [1, 2] {
        fixture.run_both_ways(workers);
        // Each of the 60,000 values of `half` has two rows on both sides.
        assert_eq!(fixture.lines("n.jsonl"), [r#"{"n":240000}"#]);
    }
}

#[test]
fn a_query_that_needs_few_rows_does_not_stop_the_others() {
    let fixture = graph(
        "  @step(name=Some)\n    @do select id from a limit 3\n",
        "  @sink(type=json, path=\"few.jsonl\", name=few)\n  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n  @assert \"all read\": read(a) = 120000 and read(b) = 120000\n",
    );
    for workers in [1, 2] {
        let record = fixture.run_both_ways(workers);
        assert_eq!(fixture.lines("few.jsonl").len(), 3);
        assert_eq!(counts(&record, "a")[0], 120_000, "all rows were read");
    }
}

#[test]
fn an_empty_side_of_a_join_does_not_stop_the_other() {
    let fixture = graph(
        "  @step(name=None)\n    @do keep where id < 0\n  @step(name=Joined)\n    @do select a.id from a join None n on a.id = n.id\n",
        "  @sink(type=json, path=\"none.jsonl\")\n",
    );
    let record = fixture.run_both_ways(2);
    assert!(fixture.lines("none.jsonl").is_empty());
    assert_eq!(counts(&record, "a")[0], 120_000);
}

#[test]
fn the_first_row_of_each_group_is_returned() {
    let fixture = graph(
        "  @step(name=First)\n    @do select distinct on (half) half, id from a where half < 3 order by half, id desc\n",
        "  @sink(type=json, path=\"first.jsonl\")\n",
    );
    for workers in [1, 2] {
        fixture.run_both_ways(workers);
        let mut lines = fixture.lines("first.jsonl");
        lines.sort();
        assert_eq!(
            lines,
            [
                r#"{"half":0,"id":1}"#,
                r#"{"half":1,"id":3}"#,
                r#"{"half":2,"id":5}"#
            ]
        );
    }
}
