//! `runi compile --emit sql`. `tests/oracles/emit` runs the scripts in the databases.

use crate::support::Space;

const ROWS: &str = "id,name\n1,Ann\n";
const THEN: &str = "  Then all are written";
const DUCKDB: [&str; 5] = ["compile", "--emit", "sql", "--dialect", "duckdb"];
const POSTGRES: [&str; 5] = ["compile", "--emit", "sql", "--dialect", "postgres"];

#[test]
fn a_scenario_with_an_unknown_function_is_rejected_with_its_readers() {
    let step = format!("  @step(name=Near)\n    @do distance = levenshtein(name, 'a')\n{THEN}");
    let space = Space::rows_with(ROWS, &[(THEN, &step)]);
    let reader = "Feature: Readers\n\nScenario: Read\n  @source(type=csv, path=\"out/rows.csv\", contract=Row) as rows\n  \
                  @sink(type=csv, path=\"out/again.csv\")\n";
    space.write("features/read.dsl", reader);
    let listed = [
        "error[E1701]: features/copy.dsl:7: `Copy rows` is not emitted",
        "levenshtein",
        "error[E1703]: features/read.dsl:3",
    ];
    let result = space
        .runi(&DUCKDB)
        .exits(1)
        .stderr_has(&listed)
        .stdout_has(&listed);
    assert!(!result.stdout.contains("insert into"), "{}", result.stdout);
}

#[test]
fn a_mask_that_cannot_be_expressed_rejects_the_scenario() {
    let sink = (
        "path=\"out/rows.csv\"",
        "path=\"out/rows.csv\", contract=Row",
    );
    let space = Space::rows_with(
        ROWS,
        &[
            ("name  string", "name  string @pii(name) @mask(encrypt)"),
            sink,
        ],
    );
    for arguments in [DUCKDB, POSTGRES] {
        let result = space
            .runi(&arguments)
            .exits(1)
            .stderr_has(&["error[E1702]", "the mask `encrypt` of `name`"]);
        assert!(!result.stdout.contains("insert into"), "{}", result.stdout);
    }
}

#[test]
fn unmasked_values_are_only_in_temporary_tables() {
    let sink = (
        "path=\"out/rows.csv\"",
        "path=\"out/rows.csv\", contract=Row",
    );
    let space = Space::rows_with(
        ROWS,
        &[
            ("name  string", "name  string @pii(name) @mask(hash)"),
            sink,
        ],
    );
    let script = space
        .runi(&POSTGRES)
        .exits(0)
        .stdout_has(&["\\getenv runi_key RUNI_KEY_"])
        .stdout;
    let is_stored = |line: &&str| {
        line.starts_with("create table")
            || line.starts_with("create view")
            || line.starts_with("analyze")
    };
    assert!(
        script
            .lines()
            .filter(is_stored)
            .all(|line| line.starts_with("create table if not exists runi_data.")),
        "{script}"
    );
}

#[test]
fn a_source_that_the_database_cannot_read_names_its_table() {
    let space = Space::rows_with(
        ROWS,
        &[(
            "type=csv, path=\"data/rows.csv\"",
            "type=parquet, path=\"data/rows.parquet\"",
        )],
    );
    let table = concat!(
        "create schema if not exists runi_data; ",
        r#"create table runi_data."data/rows.parquet" ("id" bigint, "name" text)"#
    );
    space
        .runi(&POSTGRES)
        .exits(0)
        .stderr_has(&["warning[W1705]: features/copy.dsl:5", table])
        .stdout_has(&[table]);
    space
        .runi(&DUCKDB)
        .exits(0)
        .stdout_has(&["read_parquet('./data/rows.parquet'"]);
}

#[test]
fn an_ordered_merge_remembers_its_deletes() {
    let space = Space::rows_with(
        ROWS,
        &[
            (
                "name  string",
                "name  string @required\n  version  int64 @required",
            ),
            (
                "@version(1.0.0)",
                "@version(1.0.0)\n  @key(id, duplicates=keep_last, order=version)",
            ),
            (
                r#"type=csv, path="out/rows.csv""#,
                r#"type=delta, path="out/rows", contract=Row, mode=merge, delete="name = 'gone'""#,
            ),
        ],
    );

    space
        .runi(&DUCKDB)
        .exits(0)
        .stdout_has(&["insert into runi_state.\"out/rows\""]);
}

#[test]
fn sql_and_its_dialect_need_each_other() {
    let space = Space::rows(ROWS);
    space
        .runi(&["compile", "--emit", "sql"])
        .exits(2)
        .stderr_has(&["--dialect"]);
    space
        .runi(&["compile", "--dialect", "duckdb"])
        .exits(2)
        .stderr_has(&["unless `--emit` is `sql`"]);
}

#[test]
fn a_path_that_psql_would_split_is_not_given_to_it() {
    let space = Space::rows_with(
        ROWS,
        &[(
            "data/rows.csv",
            "data/a ; drop schema public; --\u{2028}.csv",
        )],
    );
    let script = space
        .runi(&POSTGRES)
        .exits(0)
        .stderr_has(&["warning[W1705]"])
        .stdout;
    assert!(!script.contains("\\copy"), "{script}");
}

#[test]
fn an_output_that_is_read_with_other_nulls_is_rejected() {
    let space = Space::rows(ROWS);
    let reader = "Feature: Readers\n\nScenario: Read\n  @source(type=csv, path=\"out/rows.csv\", contract=Row, nulls=\"Ann\") as rows\n  \
                  @sink(type=csv, path=\"out/again.csv\")\n";
    space.write("features/read.dsl", reader);
    space
        .runi(&DUCKDB)
        .exits(1)
        .stderr_has(&["error[E1701]: features/read.dsl:4", "different settings"]);
}
