//! Sources that read a sink by its name, and sinks that only have a name.

use crate::support::{assert_errors, check, codes, engine, shown, text_at};
use runi_lang::syntax::write;
use runi_lang::workspace::{CheckReport, SinkContractError, Workspace};
use runi_model::contract::{Contract, Mask};
use runi_model::ir::{Pipeline, SourceNode};
use runi_model::types::DataType;
use std::fmt::Write as _;

const CONTRACTS: &str = "\
Contract: Row
  id    int64  @required
  n     int64
  day   date   @required
  @key(id)

Contract: Narrow
  id  int32

Contract: Person
  id     int64   @required
  email  string  @pii(email) @access(support) @format(email)
  phone  int64   @pii(phone)

Contract: Contact
  id     int64   @required
  email  string  @pii(email) @access(support)

Contract: Hashed
  id     int64   @required
  email  string  @pii(email) @mask(hash) @format(email)
  phone  int64   @pii(phone) @mask(null)
";

const ROWS: &str = "@source(type=csv, path=\"rows.csv\", contract=Row) as rows";
const PEOPLE: &str = "@source(type=csv, path=\"people.csv\", contract=Person) as people";

/// Checks scenarios, each given by its name and its lines, and each in its own file.
fn check_with(more: &[(&str, &str)], scenarios: &[(&str, &[&str])]) -> (Workspace, CheckReport) {
    let features: Vec<(String, String)> = scenarios
        .iter()
        .map(|(name, lines)| {
            let text = format!("Feature: F\n\nScenario: {name}\n  {}\n", lines.join("\n  "));
            (format!("features/{name}.dsl"), text)
        })
        .collect();

    let mut files = vec![
        ("contracts/all.contract", CONTRACTS),
        ("rows.csv", ""),
        ("people.csv", ""),
    ];
    files.extend_from_slice(more);
    files.extend(
        features
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str())),
    );
    check(&files)
}

fn scenarios(scenarios: &[(&str, &[&str])]) -> (Workspace, CheckReport) {
    check_with(&[], scenarios)
}

fn pipelines((workspace, report): (Workspace, CheckReport)) -> Vec<Pipeline> {
    assert_errors(&report, &[], "");
    workspace.pipelines(engine().as_ref(), &[]).unwrap()
}

/// The first source of the last scenario.
fn reader(checked: (Workspace, CheckReport)) -> SourceNode {
    let pipeline = pipelines(checked).pop().unwrap();
    pipeline.sources().next().unwrap().1.clone()
}

fn contract(source: &SourceNode) -> &Contract {
    &source.contract.as_ref().unwrap().contract
}

#[test]
fn a_reference_compiles_to_the_same_source_as_a_path() {
    for location in [
        "type=csv, path=\"out/a.csv\", delimiter=\";\", nulls=NA",
        "type=parquet, path=\"out/a.parquet\", encryption_key=\"secret://a/b\"",
        "type=delta, table=\"silver.a\"",
        "type=sqlite, path=\"out/a.db\", table=a",
    ] {
        let sink = format!("@sink(clean, {location}, contract=Row)");
        let read = |source: &str| {
            reader(scenarios(&[
                ("writer", &[ROWS, sink.as_str()]),
                ("reader", &[source, "@sink"]),
            ]))
        };

        let by_path = read(&format!("@source({location}, contract=Row)"));
        assert_eq!(read("@source(clean)"), by_path, "{location}");
        assert_eq!(read("@source(writer.clean) as c"), by_path, "{location}");
        assert_eq!(read("@do select id from clean"), by_path, "{location}");
        assert_eq!(read(&format!("@source({location})")), by_path, "{location}");
    }
}

#[test]
fn the_environment_decides_where_a_named_sink_writes() {
    const STORE: &str = "[env.dev.datasets]\nlocation = \"s3://lake/dev/\"\ntype = \"json\"\n";
    const DATABASE: &str = "[env.dev.datasets]\nconnection = \"dwh\"\nschema = \"marts\"\n\
         [env.dev.connections.dwh]\nurl = \"postgres://ann@db/dwh\"\n";
    const OVERRIDE: &str = "[env.dev.sinks.a]\npath = \"/srv/a.parquet\"\n";

    for (manifest, sink, format, path) in [
        ("", "@sink", "parquet", "out/a.parquet"),
        ("", "@sink(contract=Row)", "parquet", "out/a.parquet"),
        ("", "@sink(a, type=csv)", "csv", "out/a.csv"),
        ("", "@sink(partition=day)", "parquet", "out/a"),
        ("", "@sink(mode=merge, key=id)", "delta", "out/a"),
        (STORE, "@sink", "json", "s3://lake/dev/a.jsonl"),
        (STORE, "@sink(mode=append)", "delta", "s3://lake/dev/a"),
        (DATABASE, "@sink", "postgres", "postgres://db/dwh/marts.a"),
        (OVERRIDE, "@sink", "parquet", "/srv/a.parquet"),
    ] {
        let all = pipelines(check_with(
            &[("Runi.toml", manifest)],
            &[("a", &[ROWS, sink]), ("b", &["@source(a)", "@sink"])],
        ));

        let written = &all[0].sinks[0].location;
        assert_eq!(
            (written.format.name(), written.path.as_str()),
            (format, path)
        );
        assert_eq!(&all[1].sources().next().unwrap().1.location, written);
    }
}

#[test]
fn columns_are_inferred_without_a_contract() {
    let writer: &[&str] = &[ROWS, "@do select id, n as m from rows", "@sink(key=id)"];
    let source = reader(scenarios(&[("a", writer), ("b", &["@source(a)", "@sink"])]));
    let columns = contract(&source).schema().columns;
    let columns: Vec<_> = columns
        .iter()
        .map(|column| (column.name.as_str(), &column.ty, column.nullable))
        .collect();
    assert_eq!(
        columns,
        [
            ("id", &DataType::Int64, false),
            ("m", &DataType::Int64, true)
        ]
    );
    assert_eq!(contract(&source).keys[0].columns, ["id"]);

    let (_, report) = scenarios(&[("a", writer), ("b", &["@do select n from a", "@sink"])]);
    assert_eq!(codes(&report), ["features/b.dsl:E0102"]);
}

#[test]
fn a_reader_relies_only_on_keys_that_the_write_mode_maintains() {
    for (mode, has_key) in [("overwrite", true), ("merge", true), ("append", false)] {
        let sink = format!("@sink(contract=Row, mode={mode})");
        let source = reader(scenarios(&[
            ("a", &[ROWS, sink.as_str()]),
            ("b", &["@source(a)", "@sink"]),
        ]));
        assert_eq!(!contract(&source).keys.is_empty(), has_key, "{mode}");
    }
}

#[test]
fn a_reader_inherits_the_key_that_identifies_the_stored_rows() {
    let step = "@do select id, n, day as valid_from from rows";
    for (arguments, expected) in [
        ("mode=history, key=id", Some("id, valid_from")),
        (
            "mode=history, key=\"id, valid_from\"",
            Some("id, valid_from"),
        ),
        ("mode=merge, key=id", Some("id")),
        ("mode=replace, by=id, key=id", Some("id")),
        ("mode=replace, by=valid_from, key=id", None),
        ("mode=append, key=id", None),
    ] {
        let sink = format!("@sink({arguments})");
        let source = reader(scenarios(&[
            ("a", &[ROWS, step, sink.as_str()]),
            ("b", &["@source(a)", "@sink"]),
        ]));

        let key = contract(&source).keys.first();
        let columns = key.map(|key| key.columns.join(", "));
        assert_eq!(columns.as_deref(), expected, "{arguments}");
    }
}

#[test]
fn a_mistake_causes_one_error() {
    let writer: &[&str] = &[ROWS, "@do select id, n as m from rows", "@sink(orders)"];
    for (source, expected, at) in [
        ("@source(ordres)", "E0130", "ordres"),
        ("@do select id from ordres", "E0130", "ordres"),
        ("@source(orders, connection=dwh)", "E0112", "connection"),
        ("@source(orders, contract=Narrow)", "E0132", "orders"),
    ] {
        let (_, report) = scenarios(&[("a", writer), ("b", &[source, "@sink"])]);
        assert_errors(&report, &[expected], source);
        assert_eq!(text_at(&report, &report.diagnostics[0].span), at);
    }

    let broken: &[&str] = &[ROWS, "@do select nope from rows", "@sink(orders)"];
    let (_, report) = scenarios(&[
        ("a", broken),
        ("b", &["@do select id from orders", "@sink"]),
    ]);
    assert_eq!(codes(&report), ["features/a.dsl:E0102"]);
}

#[test]
fn a_reader_by_path_is_compared_with_a_writer_without_a_contract() {
    let (_, report) = scenarios(&[
        (
            "a",
            &[
                ROWS,
                "@do select id, n as m, day from rows",
                "@sink(a, type=csv)",
            ],
        ),
        (
            "b",
            &[
                "@source(type=csv, path=\"out/a.csv\", contract=Row)",
                "@sink",
            ],
        ),
    ]);
    assert_eq!(codes(&report), ["features/b.dsl:E0132"]);
    assert!(shown(&report).contains("`n`"), "{}", shown(&report));
}

#[test]
fn sinks_with_one_name_must_write_the_same_dataset() {
    let read = |first: &str, second: &str| {
        scenarios(&[
            ("a", &[ROWS, first]),
            ("b", &[ROWS, second]),
            ("c", &["@source(events)", "@sink"]),
        ])
        .1
    };

    let append = "@sink(events, mode=append)";
    assert_errors(&read(append, append), &[], "one table");
    assert_errors(&read(append, "@sink(events)"), &["E0131"], "two locations");
    let export = "@sink(type=csv, path=\"export/events.csv\")";
    assert_errors(&read(append, export), &[], "a name that is derived");
}

#[test]
fn a_cycle_is_reported_once() {
    let (workspace, report) = scenarios(&[
        ("a", &["@do select id from b", "@sink"]),
        ("b", &["@do select id from a", "@sink"]),
        ("c", &["@do select id from b", "@sink"]),
        ("d", &["@do select id from c", "@sink"]),
    ]);
    let cycle = runi_model::diagnostics::workspace::SCENARIO_CYCLE.id;
    assert_errors(&report, &[cycle], "");
    assert!(workspace.pipelines(engine().as_ref(), &[]).is_err());
}

#[test]
fn a_long_chain_in_one_file_is_inferred() {
    const LENGTH: usize = 2_000;
    let mut text = "Feature: Chain\n".to_owned();
    for link in (1..=LENGTH).rev() {
        let previous = link - 1;
        writeln!(text, "Scenario: s{link}\n  @source(s{previous})\n  @sink").unwrap();
    }
    writeln!(text, "Scenario: s0\n  {ROWS}\n  @sink").unwrap();

    let last = format!("@do select nope from s{LENGTH}");
    let (_, report) = check_with(
        &[("features/chain.dsl", text.as_str())],
        &[("last", &[last.as_str(), "@sink"])],
    );
    assert_eq!(codes(&report), ["features/last.dsl:E0102"]);
}

#[test]
fn labels_flow_through_a_reference() {
    let writer: &[&str] = &[
        PEOPLE,
        "@do select id, email from people",
        "@sink(contract=Contact)",
    ];
    for source in [
        "@source(a)",
        "@do select upper(email) as e from a",
        "@source(type=parquet, path=\"out/a.parquet\")",
    ] {
        let (_, report) = scenarios(&[("a", writer), ("b", &[source, "@sink"])]);
        assert_eq!(codes(&report), ["features/b.dsl:E0501"], "{source}");
    }

    let (_, report) = scenarios(&[
        ("a", writer),
        (
            "b",
            &["@source(a, contract=Hashed)", "@do keep id", "@sink"],
        ),
    ]);
    assert!(codes(&report).contains(&"features/b.dsl:E0504".to_owned()));
}

#[test]
fn a_writer_that_leaks_cannot_be_read() {
    let (workspace, report) = scenarios(&[
        ("a", &[PEOPLE, "@do select email from people", "@sink"]),
        ("b", &["@source(a)", "@sink"]),
    ]);
    assert_eq!(codes(&report), ["features/a.dsl:E0501"]);
    assert_eq!(workspace.pipelines(engine().as_ref(), &[]).unwrap(), []);
}

#[test]
fn a_reader_gets_masked_fields_as_they_are_stored() {
    let source = reader(scenarios(&[
        ("a", &[PEOPLE, "@sink(contract=Hashed)"]),
        ("b", &["@source(a)", "@sink"]),
    ]));
    let stored = contract(&source);
    assert_eq!(stored.field("phone").unwrap().ty, DataType::Int64);
    assert!(stored.field("id").unwrap().is_required());
    assert_eq!(stored.field("email").unwrap().rules.format, None);
    assert!(stored.sensitive_fields().is_empty());
}

#[test]
fn a_generated_contract_fits_its_sink() {
    let query = "@do select id, email, phone, nullif(id, 0) as maybe from people";
    let (workspace, _) = scenarios(&[("a", &[PEOPLE, query, "@sink(key=id)"])]);
    let mut generated = workspace.generate_contract("a", engine().as_ref()).unwrap();
    let field = |name: &str| generated.field(name).unwrap().clone();
    assert!(field("id").is_required() && !field("maybe").is_required());
    assert_eq!(field("email").sensitivity.access, ["support"]);
    assert_eq!(field("phone").sensitivity.mask, Some(Mask::Null));

    generated.name = "Generated".to_owned();
    let text = write::contract(&generated).unwrap();
    let (_, report) = check_with(
        &[("contracts/generated.contract", text.as_str())],
        &[("a", &[PEOPLE, query, "@sink(key=id, contract=Generated)"])],
    );
    assert_errors(&report, &[], &text);

    assert!(matches!(
        workspace.generate_contract("b", engine().as_ref()),
        Err(SinkContractError::Unknown { .. })
    ));
}

#[test]
fn a_step_that_nothing_reads_is_reported() {
    for (table, expected) in [("rows", &["features/a.dsl:W0412"][..]), ("Large", &[])] {
        let last = format!("@do select id from {table}");
        let steps = [
            ROWS,
            "@step(name=Large)",
            "@do keep where n > 1",
            "@step(name=Ids)",
            last.as_str(),
            "@sink",
        ];
        assert_eq!(codes(&scenarios(&[("a", &steps)]).1), expected);
    }
}

#[test]
fn an_interval_that_appends_its_whole_input_is_reported() {
    let (all, append) = ("@do select * from raw", "@sink(mode=append)");
    for (query, sink, expected) in [
        (all, append, &["features/a.dsl:W0413"][..]),
        (all, "@sink(mode=append, per_batch=true)", &[]),
        ("@do select * from raw where day = $start", append, &[]),
        ("@do select id, $start as taken from raw", append, &[]),
    ] {
        let (_, report) = scenarios(&[
            ("raw", &[ROWS, "@sink"]),
            ("a", &["@interval(day)", query, sink]),
        ]);
        assert_eq!(codes(&report), expected, "{query} {sink}");
    }
}

#[test]
fn the_default_quarantine_of_an_interval_is_appended_to() {
    let lines = [
        ROWS,
        "@interval(day)",
        "@do keep where day = $start",
        "@sink(mode=append)",
        "@sink(on=invalid)",
    ];
    let pipelines = pipelines(scenarios(&[("a", &lines)]));
    assert!(pipelines[0].sinks[1].mode.is_incremental());
}

#[test]
fn a_dbt_ref_is_answered_with_the_name_of_its_dataset() {
    for table in ["ref('raw')", "{{ ref(\"shop\", \"raw\") }}"] {
        let query = format!("@do select * from {table}");
        let (_, report) =
            scenarios(&[("raw", &[ROWS, "@sink"]), ("a", &[query.as_str(), "@sink"])]);
        assert_eq!(codes(&report), ["features/a.dsl:E0122"]);
        assert!(format!("{:?}", report.diagnostics).contains("write `from raw`"));
    }
}

#[test]
fn a_tag_or_an_environment_can_disable_pushdown() {
    const OFF: &str = "[env.dev.sources.input_rows]\npushdown = false\n";
    const ON: &str = "[env.dev.sources.input_rows]\npushdown = true\n";

    for ty in ["parquet", "delta"] {
        let location = format!("type={ty}, path=\"out/a.{ty}\", contract=Row");
        let sink = format!("@sink(clean, {location})");

        for target in ["clean", location.as_str()] {
            for (argument, manifest, is_disabled) in [
                ("", "", false),
                (", pushdown=false", "", true),
                ("", OFF, true),
                (", pushdown=false", ON, false),
            ] {
                let source = format!("@source({target}{argument}) as input_rows");
                let checked = check_with(
                    &[("Runi.toml", manifest)],
                    &[
                        ("writer", &[ROWS, sink.as_str()]),
                        ("reader", &[source.as_str(), "@sink"]),
                    ],
                );

                assert!(!codes(&checked.1).iter().any(|it| it.ends_with("W0612")));
                let found = reader(checked).disables_pushdown;
                assert_eq!(found, is_disabled, "{source}\n{manifest}");
            }
        }
    }
}

#[test]
fn a_source_without_statistics_has_no_pushdown_argument() {
    let source = ROWS.replace("contract=Row", "contract=Row, pushdown=false");
    let (_, report) = scenarios(&[("reader", &[source.as_str(), "@sink"])]);

    assert_errors(&report, &["E0112"], "");
}
