//! The answers of SQL in `oracles/cases` and `docs/sql.md`. `.ci/oracles` compares them with those of DuckDB and PostgreSQL.

use crate::support::Space;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// A scenario needs a source, even if its query reads no table.
const NOTHING: &str = "id int64\n1";

#[derive(Deserialize)]
struct CaseFile {
    /// The tables of all cases.
    tables: BTreeMap<String, String>,
    case: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    name: String,
    sql: String,
    /// What Runi runs instead, such as a row-level step.
    sql_runi: Option<String>,
    #[serde(default)]
    tables: BTreeMap<String, String>,
    /// One JSON array for each row.
    answer: Option<String>,
    /// Runi's answer, if it differs from those of the databases: rows, or `error CODE`.
    runi: Option<String>,
    #[serde(default)]
    ordered: bool,
    /// Runi's answer is known to be wrong.
    #[serde(default)]
    open: bool,
}

#[test]
fn analysis() {
    check(cases("analysis"));
}

#[test]
fn corrections() {
    check(cases("corrections"));
}

#[test]
fn upstream() {
    check(cases("upstream"));
}

#[test]
fn reference() {
    let text = fs::read_to_string(repository_path("docs/sql.md")).unwrap();
    let cases: Vec<Case> = text.lines().filter_map(choice).collect();
    assert!(cases.len() > 20);
    check(cases);
}

fn repository_path(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn cases(name: &str) -> Vec<Case> {
    let text = fs::read_to_string(repository_path(&format!("oracles/cases/{name}.toml"))).unwrap();
    let file: CaseFile = toml::from_str(&text).unwrap();
    let with_tables = |mut case: Case| {
        for (name, table) in &file.tables {
            case.tables
                .entry(name.clone())
                .or_insert_with(|| table.clone());
        }
        case
    };
    file.case
        .into_iter()
        .filter(|case| !case.open)
        .map(with_tables)
        .collect()
}

/// A row of a table `| expression | Runi | DuckDB | PostgreSQL | reason |`.
fn choice(line: &str) -> Option<Case> {
    let line = line.strip_prefix("| `")?.replace("\\|", "\u{1f}");
    let cells: Vec<String> = line
        .split('|')
        .map(|cell| cell.trim().trim_matches('`').replace('\u{1f}', "|"))
        .collect();
    let [expression, runi, _, _, _, _] = cells.as_slice() else {
        return None;
    };
    let answer = if runi.starts_with("error") {
        runi.clone()
    } else {
        format!("[{runi}]")
    };
    Some(Case {
        name: expression.clone(),
        sql: format!("select {expression} as x"),
        sql_runi: None,
        tables: BTreeMap::new(),
        answer: None,
        runi: Some(answer),
        ordered: false,
        open: false,
    })
}

/// Runs one workspace, in which each case is a feature with one scenario.
fn check(cases: Vec<Case>) {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"oracles\"\n");
    let mut tables: Vec<&str> = cases
        .iter()
        .flat_map(|case| case.tables.values().map(String::as_str))
        .chain([NOTHING])
        .collect();
    tables.sort_unstable();
    tables.dedup();
    for (index, table) in tables.iter().enumerate() {
        write_table(&space, index, table);
    }
    for (index, case) in cases.iter().enumerate() {
        let words: Vec<&str> = case
            .sql
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .collect();
        let mut used: Vec<_> = case
            .tables
            .iter()
            .filter(|(name, _)| words.contains(&name.as_str()))
            .collect();
        let nothing = ("nothing".to_owned(), NOTHING.to_owned());
        if used.is_empty() {
            used.push((&nothing.0, &nothing.1));
        }
        let source = |(name, table): (&String, &String)| {
            let table = tables.iter().position(|known| *known == table).unwrap();
            format!("  @source(type=csv, path=\"data/{table}.csv\", contract=T{table}) as {name}\n")
        };
        let sources: String = used.into_iter().map(source).collect();
        let sql = case.sql_runi.as_ref().unwrap_or(&case.sql).trim();
        let sink = format!("  @sink(type=json, path=\"out/{index}.jsonl\")\n");
        space.write(
            &format!("features/{index}.dsl"),
            format!("Feature: F{index}\n\nScenario: S{index}\n{sources}  @step(name=Answer)\n    @do {sql}\n{sink}"),
        );
    }

    let mut answers: Vec<Option<String>> = vec![None; cases.len()];
    for problem in space.runi(&["check", "--format", "json"]).array() {
        let path = problem["place"]["path"].as_str().unwrap();
        if problem["severity"] == "error" && space.exists(path) {
            let index: usize = Path::new(path)
                .file_stem()
                .unwrap()
                .to_str()
                .unwrap()
                .parse()
                .unwrap();
            answers[index] = Some(format!("error {}", problem["code"].as_str().unwrap()));
            fs::remove_file(space.path(path)).unwrap();
        }
    }
    // With one worker, the last digits of sums are always the same.
    for run in space
        .runi(&["run", "--keep-going", "--workers", "1", "--format", "json"])
        .runs()
    {
        let index: usize = run["scenario"].as_str().unwrap()[1..].parse().unwrap();
        answers[index] = Some(match run["error"]["code"].as_str() {
            Some(code) => format!("error {code}"),
            None => rows(&space, index, cases[index].ordered),
        });
    }

    let mut wrong = Vec::new();
    for (case, answer) in cases.iter().zip(answers) {
        let expected = case.runi.as_ref().or(case.answer.as_ref()).unwrap().trim();
        let expected = if expected.starts_with("error") {
            expected.to_owned()
        } else {
            comparable(expected, case.ordered)
        };
        let answer = answer.unwrap_or_else(|| "nothing".to_owned());
        if answer != expected {
            wrong.push(format!(
                "{}\n{}\nanswers\n{answer}\ninstead of\n{expected}",
                case.name,
                case.sql.trim()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// Writes a table and its contract. Its first line has the names and types of the columns, and the others are CSV.
fn write_table(space: &Space, index: usize, table: &str) {
    let (columns, rows) = table.trim().split_once('\n').unwrap_or((table.trim(), ""));
    // The commas within `decimal(10, 2)` separate no columns.
    let columns: Vec<&str> = regex::Regex::new(r"\w+ \w+(\([^)]*\))?")
        .unwrap()
        .find_iter(columns)
        .map(|found| found.as_str())
        .collect();
    let names: Vec<&str> = columns
        .iter()
        .filter_map(|column| column.split(' ').next())
        .collect();
    let fields: String = columns
        .iter()
        .map(|column| format!("  {column}\n"))
        .collect();
    space.write(
        &format!("contracts/{index}.contract"),
        format!("Contract: T{index}\n  @version(1.0.0)\n  @owner(oracles)\n{fields}"),
    );
    space.write(
        &format!("data/{index}.csv"),
        format!("{}\n{rows}\n", names.join(",")),
    );
}

fn rows(space: &Space, index: usize, ordered: bool) -> String {
    let rows = space.json_lines(&format!("out/{index}.jsonl"));
    let lines: Vec<String> = rows
        .into_iter()
        .map(|row| Value::Array(row.into_iter().map(|(_, value)| value).collect()).to_string())
        .collect();
    comparable(&lines.join("\n"), ordered)
}

/// The rows in one form. Functions such as `exp` may differ in the last digits between systems.
fn comparable(rows: &str, ordered: bool) -> String {
    let number = |value: &mut Value| {
        if let Some(float) = value.as_f64().filter(|_| value.is_f64()) {
            *value = Value::String(format!("{float:.11e}"));
        }
    };
    let row = |line: &str| {
        let mut values: Vec<Value> =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        values.iter_mut().for_each(number);
        Value::Array(values).to_string()
    };
    let mut lines: Vec<String> = rows.lines().map(row).collect();
    if !ordered {
        lines.sort_unstable();
    }
    lines.join("\n")
}
