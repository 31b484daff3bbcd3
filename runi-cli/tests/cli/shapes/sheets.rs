//! Workbooks as sources.

use super::{copy, file};
use crate::support::Space;

const REPORT: &str = r#"type=spreadsheet, range="A3:E12", header=2, date_order=dmy"#;
const SALES: &str =
    "region string; day date; \"sold units\" int32; \"sold amount\" decimal(8, 2); note string";

/// Runs the scenario. Returns its output without the header, and the line and the errors of each
/// quarantined record.
fn run(space: &Space) -> (String, Vec<String>) {
    space.runi(&["run"]).exits(0);
    let errors = |row: &serde_json::Map<String, serde_json::Value>| {
        let errors: Vec<&str> = row["errors"]
            .as_array()
            .unwrap()
            .iter()
            .map(|error| error.as_str().unwrap())
            .collect();
        format!(
            "{}: {}",
            row["line"],
            errors
                .join(" & ")
                .replace(" cannot be converted to its type", "")
        )
    };
    (
        space
            .text("out/rows.csv")
            .split_once('\n')
            .unwrap()
            .1
            .to_owned(),
        space
            .json_lines("out/bad.jsonl")
            .iter()
            .map(errors)
            .collect(),
    )
}

#[test]
fn a_report_has_the_same_rows_in_all_formats() {
    for name in [
        "report.xlsx",
        "report_1904.xlsx",
        "report.xls",
        "report.ods",
    ] {
        let (rows, errors) = run(&copy(name, file(name), REPORT, SALES));
        let expected = "North,2026-03-04,3,0.30,\"two\nlines & \"\"\\\"\"\"\nNorth,2026-03-05,4,0.10,1001\nSüd,2026-03-09,8,20.00,\nSüd,2026-03-10,9,,\n";
        assert_eq!(rows, expected, "{name}");
        let expected = [
            "8: `note`: `#DIV/0! in cell E8`",
            "9: `sold amount`: `#FORMULA without a value in cell D9`",
            "10: `day`: `8.3.26` & `sold amount`: `0.333333333` has more than 2 digits after the decimal point",
        ];
        assert_eq!(errors, expected, "{name}");
    }
}

#[test]
fn arguments_choose_the_cells() {
    let rows = |arguments: &str, fields| {
        run(&copy(
            "r.xlsx",
            file("report.xlsx"),
            &format!("type=spreadsheet, {arguments}"),
            fields,
        ))
        .0
    };
    let fields = "region string; day date; units int32; amount float64";
    assert_eq!(
        rows("range=\"A11:D12\", header=false, merged=fill", fields),
        "Süd,2026-03-09,8,20.0\nSüd,2026-03-10,9,20.0\n"
    );
    assert_eq!(
        rows("range=\"A12:D12\", header=false, merged=first", fields),
        ",2026-03-10,9,\n"
    );
    assert_eq!(
        rows("range=\"C4:C\", stop_at_empty=true", "units int32"),
        "3\n4\n"
    );
}

#[test]
fn dates_are_read_as_users_type_them_but_never_guessed() {
    for name in ["report.xlsx", "report_1904.xlsx"] {
        let (rows, errors) = run(&copy(
            name,
            file(name),
            "type=spreadsheet, sheet=\"times\"",
            "day date; at timestamp; clock time",
        ));
        assert_eq!(
            rows.replace('Z', ""),
            "2026-03-04,2026-03-04T23:59:59,09:05:00\n2026-03-05,2026-03-05T14:30:00,00:01:00\n",
            "{name}"
        );
        let order = "4: `day`: `03/04/2026` is not in ISO 8601; check `date_order=dmy` or `date_order=mdy` in the source";
        assert_eq!(errors, [order, "5: `day`: `2026`"]);
    }
}

#[test]
fn the_general_format_is_no_date_in_any_language() {
    for name in ["general.xlsx", "general.xls"] {
        let fields = "amount string; day string";
        let space = copy(name, file(name), "type=spreadsheet", fields);

        assert_eq!(run(&space), ("46085.5,2026-03-04\n".repeat(3), Vec::new()));
    }
}

#[test]
fn a_formula_string_that_cannot_be_read_in_full_is_quarantined() {
    let name = "long_strings.xls";
    let (rows, errors) = run(&copy(name, file(name), "type=spreadsheet", "text string"));

    assert_eq!(rows.trim_end(), "a".repeat(5000));
    let error = |row| format!("{row}: `text`: `#FORMULA with a long string in cell A{row}`");
    assert_eq!(errors, [error(3), error(4)]);
}

#[test]
fn formulas_have_their_stored_values() {
    let space = copy(
        "f.xlsx",
        file("formulas.xlsx"),
        "type=spreadsheet, nulls=\"#N/A\", filename=origin",
        "id int64; name string; origin string",
    );
    space.replace("features/copy.dsl", "data/f.xlsx", "data/*.xlsx");
    space.write("data/~$f.xlsx", "the lock of Excel");
    let errors = vec!["3: `id`: `#FORMULA without a value in cell A3`".to_owned()];
    assert_eq!(
        run(&space),
        ("2,ab,data/f.xlsx\n4,,data/f.xlsx\n".to_owned(), errors)
    );
}

#[test]
fn bad_workbooks_get_a_code() {
    let cut = |name| file(name)[..3000].to_vec();
    for (name, data, arguments, parts) in [
        (
            "a.xlsx",
            file("report.xlsx"),
            ", sheet=\"Sale\"",
            ["E2101", "it has `Old`, `Sales`, `Times`"],
        ),
        ("a.xlsx", file("report.xlsx"), "", ["E0803", "`range=`"]),
        ("a.xlsx", file("password.xlsx"), "", ["E2103", "password"]),
        (
            "a.xlsx.gz",
            file("bomb.xlsx.gz"),
            "",
            ["E2104", "100 times"],
        ),
        ("a.ods", file("bomb.ods"), "", ["E2104", "repeated rows"]),
        ("a.xlsx", cut("report.xlsx"), "", ["E0803", "damaged"]),
        ("a.xls", cut("report.xls"), "", ["E0803", "damaged"]),
        ("a.xls", b"<html><table>".to_vec(), "", ["E0803", "is HTML"]),
    ] {
        copy(name, data, &format!("type=spreadsheet{arguments}"), "")
            .runi(&["run"])
            .exits(1)
            .stderr_has(&parts);
    }
}

#[test]
fn an_error_stays_in_the_quarantine_until_it_is_mended() {
    let space = copy(
        "r.ods",
        file("report.ods"),
        &format!("{REPORT}, decimal_separator=\",\", filename=true, since=last"),
        &format!("{SALES}; filename string"),
    );
    space.replace(
        "features/copy.dsl",
        "type=csv, path=\"out/rows.csv\"",
        "type=delta, path=\"out/rows\", mode=append",
    );
    space.replace(
        "features/copy.dsl",
        "type=json, path=\"out/bad.jsonl\"",
        "type=delta, path=\"out/bad\", mode=append",
    );
    space.runi(&["run"]).exits(0);
    space
        .runi(&["replay", "copy-rows", "--export", "corrected.jsonl"])
        .exits(0);
    space.replace(
        "corrected.jsonl",
        "#FORMULA without a value in cell D9",
        "1,25",
    );
    space
        .runi(&["replay", "copy-rows", "--from", "corrected.jsonl"])
        .exits(1);
    let rows = space.table("out/rows");
    let west = rows
        .iter()
        .find(|row| row["region"].as_deref() == Some("West"))
        .unwrap();
    assert_eq!(
        (
            rows.len(),
            west["sold amount"].as_deref(),
            west["filename"].as_deref()
        ),
        (5, Some("1.25"), Some("data/r.ods"))
    );
}
