//! What `check` and the other commands make of shapes.

use super::{copy, file};
use crate::support::Space;

#[test]
fn check_rejects_arguments_that_cannot_work() {
    let space = copy("a.csv", "", "type=csv", "");
    let cases = [
        (
            "@source(type=csv, encoding=\"ebcdic\"",
            "`ebcdic` is not a valid value of `encoding=`",
        ),
        ("@source(type=csv, thousands=\".\"", "cannot separate both"),
        (
            "@source(type=csv, decimal=\",\"",
            "did you mean `decimal_separator=`",
        ),
        ("@source(type=csv, dateformat=\"%d.%m.\"", "needs a year"),
        (
            "@source(type=csv, dateformat=\"%Y-%d-%m\"",
            "looks like ISO 8601",
        ),
        ("@source(type=csv, file_modified=name", "needs a timestamp"),
        (
            "@source(type=csv, header=false, filename=id",
            "must come last",
        ),
        ("@source(type=excel", "`spreadsheet`"),
        (
            "@source(type=spreadsheet, range=\"B3:A9\"",
            "`B3:A9` is not a valid value",
        ),
        ("@source(type=fixed_width, widths=\"1,2,3\"", "has 3 widths"),
        (
            "@sink(type=spreadsheet",
            "a sink cannot write `type=spreadsheet`",
        ),
        (
            "@sink(type=json, encoding=\"latin-1\"",
            "only a source has it",
        ),
        (
            "@sink(type=csv, on=invalid, encoding=\"latin-1\"",
            "the quarantine is Unicode",
        ),
    ];
    let scenario = |(at, (tag, _)): (usize, &(&str, &str))| match tag.starts_with("@source") {
        true => format!(
            "Scenario: S{at}\n  {tag}, path=\"data/a.csv\", contract=Row) as rows\n  @sink(type=csv, path=\"out/{at}.csv\")\n"
        ),
        false => {
            format!(
                "Scenario: S{at}\n  @source(type=csv, path=\"data/a.csv\", contract=Row) as rows\n  {tag}, path=\"out/{at}.x\")\n"
            )
        }
    };
    space.write(
        "features/copy.dsl",
        format!(
            "Feature: F\n\n{}",
            cases.iter().enumerate().map(scenario).collect::<String>()
        ),
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&cases.map(|(_, message)| message));
}

#[test]
fn another_layout_does_not_remove_labels() {
    let space = copy(
        "r.xlsx",
        file("report.xlsx"),
        "type=spreadsheet, sheet=\"Sales\"",
        "",
    );
    space.write(
        "contracts/person.contract",
        "Contract: Person\n  @owner(tests)\n\n  mail  string  @pii(email) @access(support)\n",
    );
    let with_other = |arguments: &str| {
        let source = format!(
            "@source(type=spreadsheet, path=\"data/r.xlsx\", {arguments}, contract=Person) as people"
        );
        space.write(
            "features/people.dsl",
            format!("Feature: People\n\nScenario: People\n  {source}\n  @sink(type=csv, path=\"out/p.csv\", contract=Person)\n"),
        );
        space.runi(&["check"])
    };
    with_other("sheet=\"Times\"").exits(0);
    with_other("sheet=\"sales\", range=\"A3\"")
        .exits(1)
        .stderr_has(&["`Person.mail`", "read it with the `type=`"]);
}

#[test]
#[cfg(feature = "xlsx")]
fn init_finds_the_arguments() {
    let space = Space::empty();
    space.write(
        "data/bank.csv",
        b"sep=;\r\nday;sum;who\r\n01.02.2026;1.234,50;Zo\xEB\r\n13.02.2026;-3,00;Bo\r\n",
    );
    space.write(
        "data/api.json",
        "{\n \"tags\": [{\"a\": 1}],\n \"data\": {\"items\": [\n  {\"id\": 1, \"name\": \"x\"},\n  {\"id\": 2}\n ]}\n}\n",
    );
    space.write("data/wide.csv", file("utf-16.csv"));
    space.write("data/report.xlsx", file("report.xlsx"));
    space.runi(&["init", "--from", "data"]).exits(0);
    for (name, arguments) in [
        (
            "bank",
            r#"delimiter=";", encoding="windows-1252", decimal_separator=",", thousands=".", date_order=dmy, skip=1"#,
        ),
        ("api", r#"root="data.items""#),
        ("wide", r#"encoding="utf-16""#),
        ("report", r#"sheet="Sales", range="A3", header=2"#),
    ] {
        let feature = space.text(&format!("features/{name}.dsl"));
        assert!(
            feature.contains(&format!("\", {arguments}, contract=")),
            "{feature}"
        );
    }
    space.runi(&["run"]).exits(0);
    let bank = space.table("out/bank.parquet");
    assert_eq!(
        ["day", "sum", "who"].map(|name| bank[0][name].clone().unwrap()),
        ["2026-02-01", "1234.5", "Zoë"]
    );
    assert_eq!(
        ["api", "wide", "report"].map(|name| space.table(&format!("out/{name}.parquet")).len()),
        [2, 1, 6]
    );
    space
        .runi(&["contract", "validate", "Bank", "--data", "data/bank.csv"])
        .exits(0);
    space
        .runi(&[
            "contract",
            "gen",
            "data/report.xlsx",
            "--sheet",
            "Times",
            "--out",
            "-",
        ])
        .exits(0)
        .stdout_has(&["clock"]);
}

#[test]
fn a_changed_argument_is_a_change_and_is_not_emitted() {
    let space = copy("a.csv", "id,name\n", "type=csv", "").committed();
    space.replace(
        "features/copy.dsl",
        "@source(type=csv",
        "@source(type=csv, encoding=\"latin-1\"",
    );
    space
        .runi(&["diff", "HEAD"])
        .stdout_has(&["`encoding` is now `latin-1`"]);
    space
        .runi(&["compile", "--emit", "sql", "--dialect", "duckdb"])
        .exits(1)
        .stderr_has(&["E1701", "`encoding=`"]);
}

#[test]
#[cfg(feature = "xlsx")]
fn gen_tells_a_header_from_remarks_and_says_what_it_chose() {
    let space = Space::empty();
    space.write("a.xlsx", file("headers.xlsx"));
    for (sheet, parts) in [
        ("remark", ["range=\"A3\"` in", "row 10 looks like a total"]),
        (
            "dated",
            ["range=\"A2\"` in", "the header seems to be in row 2;"],
        ),
        (
            "index",
            [
                "sheet=\"index\"` in",
                "columns without a name are not read: A",
            ],
        ),
        ("unmerged", ["\"unmerged\", header=2` in", "rows 1 and 2"]),
        ("group", ["\"group\", header=2` in", "A.sold amount:"]),
        ("texts", ["sheet=\"texts\"` in", "A.city:"]),
        ("values", ["decimal_separator=\",\"", "thousands=\".\""]),
    ] {
        space
            .runi(&["contract", "gen", "a.xlsx", "--sheet", sheet, "--out", "-"])
            .exits(0)
            .stderr_has(&parts);
    }
    space
        .runi(&[
            "contract", "gen", "a.xlsx", "--sheet", "values", "--out", "-",
        ])
        .stdout_has(&["timestamp", "typed   float64"]);
    space.write(
        "b.csv",
        "Bank export\nAccount;123;\n\nat;sum;who\n01.02.2026 9:05;1,50;a\n13.02.2026;2,50;b\n",
    );
    space
        .runi(&["contract", "gen", "b.csv", "--out", "-"])
        .stderr_has(&["delimiter=\";\"", "skip=3"])
        .stdout_has(&["timestamp"]);
}

#[test]
fn the_input_of_a_golden_can_be_plain() {
    for (name, source, input, data) in [
        (
            "a.csv",
            "type=csv, encoding=\"latin-1\"",
            "in.csv",
            "id,name\n1,Zoë\n".as_bytes(),
        ),
        (
            "a.csv",
            "type=csv, encoding=\"latin-1\"",
            "in.csv",
            b"id,name\n1,Zo\xEB\n".as_slice(),
        ),
        (
            "a.json",
            "type=json, root=\"data\"",
            "in.jsonl",
            "{\"id\":1,\"name\":\"Zoë\"}\n".as_bytes(),
        ),
    ] {
        let space = copy(name, "", source, "");
        space.write(&format!("golden/{input}"), data);
        space.write("golden/out.csv", "id,name\n1,Zoë\n");
        let golden = format!("  @golden(input=\"golden/{input}\", output=\"golden/out.csv\")\n");
        space.write(
            "features/copy.dsl",
            space.text("features/copy.dsl") + &golden,
        );
        space.runi(&["test"]).exits(0);
    }
}

#[test]
fn init_pads_short_records_unless_they_are_rare() {
    let space = Space::empty();
    space.write(
        "data/releases.csv",
        "version,released,ended\n1,2020-01-01,2021-01-01\n2,2022-01-01\n3,2023-01-01\n4\n5,2024-01-01,,extra\n",
    );
    space.write(
        "data/sales.csv",
        format!("id,amount\n{}Total\nSigned\n", "1,10\n".repeat(4)),
    );

    space.runi(&["init", "--from", "data"]).exits(0);
    space.runi(&["run"]).exits(0);

    let releases = space.table("out/releases.parquet");
    let released: Vec<_> = releases
        .iter()
        .map(|it| it["released"].as_deref())
        .collect();
    assert_eq!(
        released,
        [
            Some("2020-01-01"),
            Some("2022-01-01"),
            Some("2023-01-01"),
            None
        ]
    );
    assert_eq!(space.table("out/sales.parquet").len(), 4);
}

#[test]
fn init_does_not_take_the_names_of_people_for_a_key() {
    let space = Space::empty();
    let rows: Vec<String> = (0..30).map(|it| format!("n{it},x\n")).collect();
    space.write(
        "data/people.csv",
        format!("first_name,a\n{}", rows.concat()),
    );
    space.write("data/airports.csv", format!("faa,a\n{}", rows.concat()));

    space.runi(&["init", "--from", "data"]).exits(0);

    assert!(!space.text("contracts/people.contract").contains("@key"));
    assert!(
        space
            .text("contracts/airports.contract")
            .contains("@key(faa")
    );
}

/// A workspace that merges the new rows of the CSV files in `in`, with more source `arguments`.
fn merged_rows(fields: &str, arguments: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"w\"\n");
    space.write(
        "contracts/row.contract",
        format!("Contract: Row\n  @key(id)\n  id  int64  @required\n  {fields}\n"),
    );
    space.write(
        "features/load.dsl",
        format!(
            "Feature: F\n\nScenario: load\n  \
             @source(type=csv, path=\"in\", contract=Row{arguments}) as rows\n  \
             @sink(type=delta, path=\"out/rows\", contract=Row, mode=merge)\n"
        ),
    );
    space
}

#[test]
fn a_run_warns_if_a_source_has_no_valid_row() {
    let space = merged_rows("day  date", ", since=last");
    space.write("in/1.csv", "id,day\n1,2012/01/01\n2,2012/01/02\n");
    let warning = "all 2 rows of `rows` were quarantined; `runi replay load`";

    space.runi(&["run"]).exits(0).stderr_has(&[warning]);

    space.write("in/2.csv", "id,day\n3,2012-01-03\n4,2012/01/04\n");
    let output = space.runi(&["run"]).exits(0);
    assert!(!output.stderr.contains("were quarantined"));
}

#[test]
fn a_padded_record_must_have_its_required_fields() {
    let space = merged_rows("amount  int64  @required", ", null_padding=true");
    space.write("in/1.csv", "id,amount\n1,10\n2\n");

    space.runi(&["run"]).exits(0).stdout_has(&["1 quarantined"]);

    assert_eq!(space.table("out/rows").len(), 1);
}

#[test]
fn a_sink_has_no_null_padding() {
    let space = merged_rows("", "");
    let sink = "type=csv, null_padding=true, path=\"out/rows.csv\", contract=Row)";
    space.replace(
        "features/load.dsl",
        "type=delta, path=\"out/rows\", contract=Row, mode=merge)",
        sink,
    );

    let output = space.runi(&["check"]).exits(1);
    assert!((output.stdout + &output.stderr).contains("a sink has no argument `null_padding=`"));
}

#[test]
fn a_binary_partition_value_is_percent_decoded() {
    let space = merged_rows("tag  binary", "");
    space.replace(
        "features/load.dsl",
        "@sink(type=delta, path=\"out/rows\", contract=Row, mode=merge)",
        "@do select encode(tag, 'hex') as tag from rows order by id\n  \
         @sink(type=csv, path=\"out/tags.csv\")",
    );
    for (id, value) in ["%FF%01", "50%25", "a"].iter().enumerate() {
        space.write(&format!("in/tag={value}/1.csv"), format!("id\n{id}\n"));
    }

    space.runi(&["run"]).exits(0);

    assert_eq!(space.text("out/tags.csv"), "tag\nff01\n353025\n61\n");

    // A filter must not skip the partition by its escaped text.
    space.replace("features/load.dsl", "order by id", "where tag = X'61'");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/tags.csv"), "tag\n61\n");
}
