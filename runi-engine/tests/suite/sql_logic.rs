//! Runs the sqllogictest files in `golden/sql`, and the expressions in `docs/reference/sql.md`.
//!
//! `tests/oracles/sql` checks the same cases against DuckDB and PostgreSQL.

use crate::run::support::{Executors, Fixture};
use regex::Regex;
use serde_json::{Deserializer, Value};
use sqllogictest::{
    DB, DBOutput, DefaultColumnType, MakeConnection, Normalizer, Record, Runner,
    default_column_validator, default_normalizer, parse_file,
};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::{env, fs, io};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

static COLUMN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(\w+) (\w+(?:\([^)]*\))?)").unwrap());
static LITERAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"'(?:[^']|'')*'|[^\s,()]+").unwrap());

#[tokio::test]
async fn golden_files() {
    for entry in fs::read_dir(format!("{REPOSITORY}/golden/sql")).unwrap() {
        let path = entry.unwrap().path();
        if env::var_os("UPDATE").is_some() {
            runner(None)
                .update_test_file(
                    &path,
                    " ",
                    same_rows,
                    default_normalizer,
                    default_column_validator,
                )
                .await
                .unwrap();
        } else if let Err(error) = runner(None).run_file_async(&path).await {
            panic!("{error}");
        }
    }
}

/// `cargo xtask ci ballista-sql` runs all of them.
#[test]
fn every_tenth_golden_query_on_executors() {
    let executors = Arc::new(Executors::start(2, 128));

    for entry in fs::read_dir(format!("{REPOSITORY}/golden/sql")).unwrap() {
        let mut records = parse_file::<DefaultColumnType>(entry.unwrap().path()).unwrap();
        let mut queries = 0_usize;
        records.retain(|record| {
            let is_query = matches!(record, Record::Query { .. });
            queries += usize::from(is_query);
            !is_query || queries % 10 == 1
        });

        if let Err(error) = runner(Some(Arc::clone(&executors))).run_multi(records) {
            panic!("{error}");
        }
    }
}

#[test]
fn documented_differences() {
    let text = fs::read_to_string(format!("{REPOSITORY}/docs/reference/sql.md")).unwrap();
    let records: Vec<String> = text.lines().filter_map(documented_record).collect();
    assert!(records.len() > 20);

    if let Err(error) = runner(None).run_script(&records.join("\n")) {
        panic!("{error}");
    }
}

#[test]
fn an_endless_recursion_fails() {
    let script = "query error (?s)E0806.*10000 iterations\n\
                  with recursive r(i) as (select 1 union all select i from r) select i from r\n";
    if let Err(error) = runner(None).run_script(script) {
        panic!("{error}");
    }
}

/// Converts a table row `| expression | Runi | DuckDB | PostgreSQL | reason |`.
fn documented_record(line: &str) -> Option<String> {
    let line = line.strip_prefix("| `")?.replace("\\|", "\u{1f}");
    let cells: Vec<String> = line
        .split('|')
        .map(|cell| cell.trim().trim_matches('`').replace('\u{1f}', "|"))
        .collect();
    let [expression, result, _, _, _, _] = cells.as_slice() else {
        return None;
    };

    Some(if result.starts_with("error") {
        format!("query {result}\nselect {expression} as x\n")
    } else {
        format!("query ?\nselect {expression} as x\n----\n{result}\n")
    })
}

fn runner(
    executors: Option<Arc<Executors>>,
) -> Runner<ScenarioDatabase, impl MakeConnection<Conn = ScenarioDatabase>> {
    // Starting them blocks on a future, which is not allowed inside the runner's own executor.
    Executors::of_environment();

    let mut runner = Runner::new(move || {
        let database = ScenarioDatabase {
            tables: BTreeMap::new(),
            executors: executors.clone(),
        };
        async move { Ok::<_, io::Error>(database) }
    });
    runner.with_validator(same_rows);
    runner
}

/// Compares JSON values. Floats get 12 digits, because functions such as `exp` vary by platform.
fn same_rows(_: Normalizer, actual: &[Vec<String>], expected: &[String]) -> bool {
    let values = |row: &str| -> Vec<String> {
        Deserializer::from_str(row)
            .into_iter::<Value>()
            .map(|value| match value.unwrap() {
                float if float.is_f64() => format!("{:.11e}", float.as_f64().unwrap()),
                other => other.to_string(),
            })
            .collect()
    };
    let actual = actual.iter().map(|row| values(&row.join(" ")));
    actual.eq(expected.iter().map(|row| values(row)))
}

/// Presents Runi as a database: a table is a CSV source, and a query is a one-step scenario.
struct ScenarioDatabase {
    tables: BTreeMap<String, CsvTable>,
    executors: Option<Arc<Executors>>,
}

impl DB for ScenarioDatabase {
    type Error = io::Error;
    type ColumnType = DefaultColumnType;

    fn run(&mut self, sql: &str) -> io::Result<DBOutput<DefaultColumnType>> {
        match sql.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["create", "table", name, columns] => {
                self.tables.insert(name.to_owned(), CsvTable::new(columns));
            }
            ["insert", "into", name, values] => {
                let table = self.tables.get_mut(name).unwrap();
                table.insert(values.strip_prefix("values\n").unwrap());
            }
            ["drop", "table", name] => {
                self.tables.remove(name).unwrap();
            }
            _ => return self.query(sql),
        }
        Ok(DBOutput::StatementComplete(0))
    }

    fn engine_name(&self) -> &str {
        "runi"
    }
}

impl ScenarioDatabase {
    fn query(&self, sql: &str) -> io::Result<DBOutput<DefaultColumnType>> {
        let fixture = self.workspace(sql);
        let report = match &self.executors {
            Some(executors) => fixture.request().on(executors).run(),
            // Small inputs run on one worker, which keeps floating-point sums deterministic.
            None => fixture.run_all(),
        };
        if report.failure.is_some() {
            return Err(io::Error::other(report.errors));
        }

        let rows: Vec<_> = fixture.text("out.jsonl").lines().map(json_cells).collect();
        let types = vec![DefaultColumnType::Any; rows.first().map_or(1, Vec::len)];
        Ok(DBOutput::Rows { types, rows })
    }

    fn workspace(&self, sql: &str) -> Fixture {
        let fixture = Fixture::new(&[]);

        let words: Vec<_> = sql
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .collect();
        let mut sources: String = self
            .tables
            .iter()
            .filter(|(name, _)| words.contains(&name.as_str()))
            .enumerate()
            .map(|(index, (name, table))| table.write_source(&fixture, index, name))
            .collect();
        // A scenario needs a source, even if its query reads no table.
        if sources.is_empty() {
            let mut table = CsvTable::new("(id bigint)");
            table.insert("(1)");
            sources = table.write_source(&fixture, 0, "nothing");
        }

        let step = format!("  @step(name=Answer)\n    @do {sql}\n");
        let sink = "  @sink(type=json, path=\"out.jsonl\")\n";
        fixture.write(
            "features/query.dsl",
            format!("Feature: Query\n\nScenario: Query\n{sources}{step}{sink}"),
        );
        fixture
    }
}

/// The values of a JSON object in column order. They stay verbatim, so decimals keep all digits.
fn json_cells(line: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    let mut rest = line;
    // Each key or value follows one of `{`, `:` and `,`.
    while rest != "}" {
        let mut parser = Deserializer::from_str(&rest[1..]).into_iter::<Value>();
        parser.next().unwrap().unwrap();
        let (token, tail) = rest[1..].split_at(parser.byte_offset());
        tokens.push(token.to_owned());
        rest = tail;
    }
    tokens.into_iter().skip(1).step_by(2).collect()
}

struct CsvTable {
    contract_fields: String,
    csv: String,
}

impl CsvTable {
    fn new(columns: &str) -> Self {
        let mut names = Vec::new();
        let mut contract_fields = String::new();
        for (_, [name, sql_type]) in COLUMN.captures_iter(columns).map(|found| found.extract()) {
            let contract_type = match sql_type {
                "integer" => "int32",
                "bigint" => "int64",
                "float8" => "float64",
                "text" => "string",
                "timestamptz" => "timestamp(UTC)",
                same => same,
            };
            names.push(name);
            contract_fields += &format!("  {name} {contract_type}\n");
        }

        Self {
            contract_fields,
            csv: names.join(",") + "\n",
        }
    }

    /// Appends tuples of literals, one per line.
    fn insert(&mut self, rows: &str) {
        let field = |literal: regex::Match| match literal.as_str() {
            "null" => String::new(),
            quoted if quoted.starts_with('\'') => {
                let text = quoted[1..quoted.len() - 1].replace("''", "'");
                format!("\"{}\"", text.replace('"', "\"\""))
            }
            plain => plain.to_owned(),
        };

        for row in rows.lines() {
            let fields: Vec<String> = LITERAL.find_iter(row).map(field).collect();
            self.csv += &(fields.join(",") + "\n");
        }
    }

    /// Writes the data and its contract, and returns the `@source` line.
    fn write_source(&self, fixture: &Fixture, index: usize, name: &str) -> String {
        fixture.write(&format!("{name}.csv"), &self.csv);
        fixture.write(
            &format!("contracts/{name}.contract"),
            format!("Contract: T{index}\n{}", self.contract_fields),
        );
        format!("  @source(type=csv, path=\"{name}.csv\", contract=T{index}) as {name}\n")
    }
}
