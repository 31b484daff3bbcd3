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
