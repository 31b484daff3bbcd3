//! Names, types and sink contracts: what the compiler proves, and its errors.

use crate::support::{assert_errors, engine, text_at};
use runi_engine::rules::FORMATS;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Applicability;
use runi_model::ir::{DataLocation, NodeKind, RowAction, StorageFormat, WriteMode};

const CONTRACTS: &str = r#"
Contract: Trade
  @version(1.0.0)
  @owner(markets)
  id        string          @required
  price     decimal(18, 6)
  quantity  int32
  side      enum(buy, sell) @required
  at        timestamp(UTC)
  note      string
  maybe     string          @required(on_fail=warn)
  @key(id)

Contract: Out
  @version(1.0.0)
  @owner(markets)
  id        string          @required
  quantity  int64           @required
"#;

fn check(files: &[(&str, &str)]) -> (Workspace, CheckReport) {
    crate::support::check(&[files, &[("t.csv", "")]].concat())
}

/// Checks a scenario that reads trades, with these steps and sinks.
fn check_lines(lines: &str) -> (Workspace, CheckReport) {
    let feature = format!(
        "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"t.csv\", contract=Trade) as trades\n{lines}\n"
    );
    check(&[
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", &feature),
    ])
}

const OUT: &str = "  @sink(type=json, path=\"o.jsonl\", contract=Out)";
const ANY: &str = "  @sink(type=json, path=\"o.jsonl\")";

#[test]
fn a_required_field_needs_a_proof_for_every_row() {
    for (lines, proved) in [
        ("", false),
        ("  @step(name=A)\n    @then quantity is not null\n", true),
        (
            "  @step(name=A)\n    @then quantity is not null and quantity > 0\n",
            true,
        ),
        ("  @step(name=A)\n    @then quantity > 0\n", false),
        (
            "  @step(name=A)\n    @then quantity is not null or price is not null\n",
            false,
        ),
        (
            "  @step(name=A)\n    @then quantity is not null\n    @on_fail(warn)\n",
            false,
        ),
        (
            "  @step(name=A)\n    @then quantity is not null\n    @on_fail(fail)\n",
            true,
        ),
        (
            "  @step(name=A)\n    @when side = 'buy'\n    @then quantity is not null\n",
            false,
        ),
        (
            "  @step(name=A)\n    @do keep where quantity is not null\n",
            true,
        ),
        ("  @step(name=A)\n    @do keep where quantity > 0\n", true),
        (
            "  @step(name=A)\n    @do drop where quantity is null\n",
            true,
        ),
        ("  @step(name=A)\n    @do drop where quantity > 0\n", false),
        (
            "  @step(name=A)\n    @when side = 'buy'\n    @do keep where quantity is not null\n",
            false,
        ),
        (
            "  @step(name=A)\n    @do quantity = coalesce(quantity, 0)\n",
            true,
        ),
        (
            "  @step(name=A)\n    @when side = 'buy'\n    @do quantity = cast(coalesce(quantity, 0) as int)\n",
            false,
        ),
        (
            "  @step(name=A)\n    @when quantity is null\n    @do quantity = 0\n",
            false,
        ),
        (
            "  @step(name=A)\n    @then quantity is not null\n  @step(name=B)\n    @do quantity = nullif(quantity, 0)\n",
            false,
        ),
        (
            "  @step(name=A)\n    @then quantity is not null\n  @step(name=B)\n    @do rename quantity to q\n    @do rename q to quantity\n",
            true,
        ),
        (
            "  @step(name=A)\n    @do select id, quantity from trades where quantity is not null\n",
            true,
        ),
        (
            "  @step(name=A)\n    @do select id, quantity from trades\n    @then quantity is not null\n",
            true,
        ),
        (
            "  @step(name=A)\n    @do select t.id, u.quantity from trades t left join trades u on t.id = u.note\n    @then id is not null\n",
            false,
        ),
        ("  Then each has one: `quantity is not null`\n", true),
    ] {
        let wanted: &[&str] = if proved { &[] } else { &["E0403"] };
        assert_errors(&check_lines(&format!("{lines}{OUT}")).1, wanted, lines);
    }
}

#[test]
fn a_number_that_fits_the_column_does_not_change_its_type() {
    for (value, wanted) in [
        ("0", &[][..]),
        ("-7", &[]),
        ("null", &[]),
        ("3000000000", &["E0207"]),
        ("1.5", &["E0207"]),
    ] {
        let step =
            format!("  @step(name=A)\n    @when side = 'buy'\n    @do quantity = {value}\n{ANY}");
        assert_errors(&check_lines(&step).1, wanted, value);
    }
}

#[test]
fn the_condition_of_a_sink_is_a_proof() {
    for (condition, wanted) in [
        ("quantity is not null", &[][..]),
        ("quantity > 5", &[]),
        ("side = 'buy'", &["E0403"]),
    ] {
        let sinks = format!(
            "  @sink(type=json, path=\"a.jsonl\", contract=Out) when {condition}\n  @sink(type=json, path=\"b.jsonl\", name=rest) otherwise"
        );
        assert_errors(&check_lines(&sinks).1, wanted, condition);
    }
    // Null does not match `quantity > 5`, so rows without a quantity reach the other sink.
    for (condition, wanted) in [("quantity is null", &[][..]), ("quantity > 5", &["E0403"])] {
        let sinks = format!(
            "  @sink(type=json, path=\"a.jsonl\", name=first) when {condition}\n  @sink(type=json, path=\"b.jsonl\", contract=Out) otherwise"
        );
        assert_errors(&check_lines(&sinks).1, wanted, condition);
    }
}

#[test]
fn a_rule_that_only_warns_is_no_proof() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Strict\n  @version(1.0.0)\n  @owner(m)\n  maybe  string  @required\n"
    );
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"t.csv\", contract=Trade) as trades\n  @step(name=K)\n    @do keep maybe\n  \
                   @sink(type=json, path=\"o.jsonl\", contract=Strict)\n";
    assert_errors(
        &check(&[
            ("contracts/c.contract", &contracts),
            ("features/f.dsl", feature),
        ])
        .1,
        &["E0403"],
        "",
    );
}

#[test]
fn one_mistake_gives_one_error() {
    for (lines, code, span) in [
        (
            "  @step(name=A)\n    @do x = prise * 2\n  @step(name=B)\n    @do y = x + 1\n  @step(name=C)\n    @do select y from B",
            "E0102",
            "prise",
        ),
        (
            "  @step(name=A)\n    @do select nope from trades\n  @step(name=B)\n    @do select * from A",
            "E0102",
            "nope",
        ),
        (
            "  @step(name=A)\n    @do select * from trads",
            "E0103",
            "trads",
        ),
        (
            "  @step(name=A, from=B)\n    @do x = 1\n  @step(name=B)\n    @do y = 1",
            "E0103",
            "B",
        ),
        (
            "  @step(name=A)\n    @do note = lowr(note)",
            "E0107",
            "lowr",
        ),
        ("  @step(name=A)\n    @then quantity", "E0203", "quantity"),
        (
            "  @step(name=A)\n    @then note = \"buy\"",
            "E0118",
            "\"buy\"",
        ),
        (
            "  @step(name=A)\n    @when side = 'buy'\n    @do quantity = 'many'",
            "E0207",
            "quantity",
        ),
        ("  @step(name=A)\n    @do fresh = null", "E0208", "null"),
        ("  @step(name=A)\n    @do rename note to id", "E0213", "id"),
        (
            "  @step(name=A)\n    @do x = 1\n  @step(name=A)\n    @do y = 1",
            "E0106",
            "A",
        ),
    ] {
        let (_, report) = check_lines(&format!("{lines}\n{ANY}"));
        assert_errors(&report, &[code], lines);
        let error = report.diagnostics.iter().find(|d| d.is_error()).unwrap();
        assert_eq!(text_at(&report, &error.span), span, "{lines}");
    }
}

#[test]
fn a_typo_in_a_column_has_a_fix() {
    let (_, report) = check_lines(&format!("  @step(name=A)\n    @do x = prcie * 2\n{ANY}"));
    let found = report.diagnostics.iter().find(|d| d.is_error()).unwrap();
    assert_eq!(found.help.as_deref(), Some("did you mean `price`?"));
    let fix = &found.fixes[0];
    assert_eq!(
        (fix.applicability, fix.edits[0].text.as_str()),
        (Applicability::Unsafe, "price")
    );
    assert_eq!(
        &report.sources["features/f.dsl"][fix.edits[0].range],
        "prcie"
    );
}

#[test]
fn all_errors_are_reported_at_once() {
    let lines = "  @step(name=A)\n    @when prise > 1\n    @then quanity > 1\n    @do note = lowr(note)\n  @sink(type=cvs, path=\"x\")";
    assert_errors(
        &check_lines(lines).1,
        &["E0102", "E0102", "E0107", "E0110"],
        "",
    );
}

#[test]
fn the_body_of_a_step_in_another_file_does_not_change_the_check() {
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"t.csv\", contract=Trade) as trades\n  \
                   @step(name=Tidy, domain=common, column=note)\n  @sink(type=json, path=\"o.jsonl\")\n";
    let check = |body: &str| {
        let step = format!(
            "Feature: C\n\n@module(domain=common)\nStep: Tidy(column: column<string>) gives size int64\n{body}\n"
        );
        let (workspace, report) = check(&[
            ("contracts/c.contract", CONTRACTS),
            ("features/c.dsl", &step),
            ("features/f.dsl", feature),
        ]);
        let found: Vec<_> = report
            .diagnostics
            .into_iter()
            .filter(|d| d.span.path == "features/f.dsl")
            .collect();
        let facts: Vec<_> = workspace
            .scenarios()
            .map(|(_, facts)| facts.clone())
            .collect();
        (workspace, found, facts)
    };
    let (workspace, found, facts) = check("  @do $column = trim($column), size = length($column)");
    for body in [
        "  @do size = cast('1' as int)\n  @then $column is not null",
        "  @do this is no step at all",
    ] {
        assert_eq!(check(body).1, found, "{body}");
    }
    // The facts depend only on which columns the body derives from which.
    let same_flow = "  @do $column = upper($column), size = length($column) + 1";
    assert_eq!(check(same_flow).2, facts);

    // The pipeline contains the body, with the declared types.
    let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
    let NodeKind::Rows(rows) = &pipelines[0].nodes[1].kind else {
        panic!("a row-level step")
    };
    let [RowAction::Assign(assigned)] = rows.actions.as_slice() else {
        panic!("one assignment: {:?}", rows.actions)
    };
    assert_eq!(assigned[0].0, "note");
    assert!(assigned[1].1.contains("Int64"), "{assigned:?}");
    assert_eq!(rows.uses.as_deref(), Some("Tidy"));
}

#[test]
fn an_environment_can_replace_sources_and_sinks() {
    let manifest = "[workspace]\nname = \"w\"\n[env.dev.vars]\nroot = \"data\"\n[env.dev.sources.trades]\ntype = \"json\"\npath = \"${root}/t.jsonl\"\n\
                    [env.dev.sinks.out]\npath = \"elsewhere.jsonl\"\n";
    let feature = "Feature: F\n\nScenario: S\n  @source(type=snowflake, table=\"a.b\", contract=Trade) as trades\n  @step(name=Q)\n    \
                   @then quantity is not null\n  @sink(type=json, path=\"${root}/o.jsonl\", contract=Out)\n";
    let files = [
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", feature),
        ("data/t.jsonl", ""),
    ];
    let (workspace, report) = check(&[&files[..], &[("Runi.toml", manifest)]].concat());
    assert_errors(&report, &[], "");
    let pipeline = workspace.pipelines(&*engine(), &[]).unwrap().remove(0);
    let NodeKind::Source(source) = &pipeline.nodes[0].kind else {
        panic!("a source")
    };
    assert!(
        source.location == DataLocation::new("data/t.jsonl", StorageFormat::json()),
        "{:?}",
        source.location
    );
    assert_eq!(pipeline.sinks[0].location.path, "elsewhere.jsonl");
    assert_errors(&check(&files).1, &["E0112", "E0113"], "");
}

/// Otherwise, production's table would be replaced by each run.
#[test]
fn another_type_of_storage_gets_the_same_rows() {
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"t.csv\", delimiter=\";\", contract=Trade, since=at) as trades\n  \
                   @sink(type=postgres, connection=db, table=t, contract=Trade, mode=append)\n";
    for (ty, expected) in [("delta", Some(WriteMode::Append)), ("parquet", None)] {
        let manifest = format!(
            "[env.dev.sources.trades]\ntype = \"parquet\"\npath = \"t.parquet\"\n[env.dev.sinks.trade]\ntype = \"{ty}\"\npath = \"o\"\n"
        );
        let files = [
            ("Runi.toml", &*manifest),
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", feature),
            ("t.parquet", ""),
        ];
        let (workspace, report) = check(&files);
        let Some(mode) = expected else {
            assert_errors(&report, &["E0408"], "a file would only have the new rows");
            continue;
        };
        assert_errors(&report, &[], ty);
        let pipeline = workspace.pipelines(&*engine(), &[]).unwrap().remove(0);
        assert_eq!(pipeline.sinks[0].mode, mode);
        let NodeKind::Source(source) = &pipeline.nodes[0].kind else {
            panic!("a source")
        };
        assert_eq!(
            source.since.as_ref().map(|since| &*since.column),
            Some("at")
        );
    }
}

#[test]
fn lineage_goes_back_to_the_sources() {
    let (workspace, report) = check_lines(&format!(
        "  @step(name=A)\n    @do worth = price * quantity\n  @step(name=B)\n    @do select id, sum(worth) as total, count(*) as n from A group by id\n{ANY}"
    ));
    assert_errors(&report, &[], "");
    let pipeline = workspace.pipelines(&*engine(), &[]).unwrap().remove(0);
    let column = |name: &str| {
        let found = pipeline.lineage[0]
            .columns
            .iter()
            .find(|column| column.column == name)
            .unwrap();
        let show = |(from, how): &(runi_model::sql::ColumnRef, runi_model::sql::Influence)| {
            format!("{}.{} {how:?}", from.view, from.column)
        };
        found.from.iter().map(show).collect::<Vec<_>>()
    };
    assert_eq!(column("id"), ["trades.id Identity"]);
    assert_eq!(
        column("total"),
        ["trades.price Aggregation", "trades.quantity Aggregation"]
    );
}

#[test]
fn the_compiler_and_the_engine_have_the_same_formats() {
    let engine: Vec<&str> = FORMATS.iter().map(|(name, ..)| *name).collect();
    assert_eq!(runi_model::contract::FORMATS, engine);
}

#[test]
fn a_string_fits_an_enum_at_any_depth() {
    let contract = "Contract: Nested
  part   struct<n: int64, side: enum(buy, sell)>
  sides  list<enum(buy, sell)>
  names  map<string, enum(buy, sell)>
";
    for (body, codes) in [
        ("@do part = part, sides = sides, names = names", &[][..]),
        ("@do select part, sides, names from input", &[]),
        ("@do part = {n: cast(1 as int), side: 'buy'}", &[]),
        ("@when part.n > 0\n    @do sides = ['buy']", &[]),
        ("@do part = {n: 1, side: 2}", &["E0402"]),
        ("@do part = {n: 1, other: 'buy'}", &["E0402"]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=json, path=\"n.jsonl\", contract=Nested) as nested\n  \
             @step(name=A)\n    {body}\n  @sink(type=json, path=\"out.jsonl\", contract=Nested)\n"
        );
        let (_, report) = check(&[
            ("contracts/c.contract", contract),
            ("features/f.dsl", &feature),
            ("n.jsonl", ""),
        ]);

        assert_errors(&report, codes, body);
    }
}
