//! Tables of MySQL, SQLite and DuckDB, as far as they need no other program.
//! `tests/oracles/databases` has the tests with their clients.

use crate::support::Space;

const ROWS: &str = "id,name\n1,Ann\n2,Bob\n";
const FILE: &str = r#"type=csv, path="out/rows.csv""#;
const TABLE: &str = r#"type=sqlite, path="out/shop.db", table=people"#;

const READ: &str = r#"Feature: Reads

Scenario: Read rows
  @source(type=sqlite, path="out/shop.db", table=people, contract=Row) as rows
  @sink(type=sqlite, path="out/shop.db", table=copied, contract=Row)

Scenario: Show rows
  @source(type=sqlite, path="out/shop.db", table=copied, contract=Row) as rows
  @sink(type=csv, path="out/shown.csv", contract=Row)
"#;

#[test]
fn scenarios_pass_rows_through_the_tables_of_one_file() {
    let space = Space::rows_with(ROWS, &[(FILE, &format!("{TABLE}, mode=append"))]);
    space.write("features/a_read.dsl", READ);
    space.runi(&["run"]).exits(0);
    space.touch("data/rows.csv");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/shown.csv"), ROWS);
    space.write("data/rows.csv", "id,name\n3,Cy\n");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/shown.csv"), format!("{ROWS}3,Cy\n"));
    space
        .runi(&[
            "contract",
            "validate",
            "Row",
            "--data",
            "out/shop.db/others",
        ])
        .exits(4)
        .stderr_has(&["E0802", "shop.db/others` does not exist"]);
}

#[test]
fn an_overwrite_names_the_column_that_it_no_longer_writes() {
    let sink = format!("@sink({FILE})");
    let renaming = format!("@do rename name to nickname\n  @sink({TABLE})");
    let space = Space::rows_with(ROWS, &[(&sink, &renaming)]);
    space.runi(&["run"]).exits(0);

    space.replace("features/copy.dsl", "nickname", "label");
    let done = space.runi(&["run"]).exits(0);
    done.stdout_has(&["`alter table people drop column nickname;`"]);
}

#[test]
fn an_append_that_cannot_replace_an_upserted_batch_names_the_mode() {
    let upsert = "mode=replace, by=id";
    let space = Space::rows_with(ROWS, &[(FILE, &format!("{TABLE}, {upsert}"))]);
    space.runi(&["run"]).exits(0);

    space.replace("features/copy.dsl", upsert, "mode=append");
    let done = space.runi(&["run"]);
    done.exits(1).stderr_has(&["E0841", "another `mode`"]);
}

#[test]
#[cfg(unix)]
fn two_sinks_that_a_link_leads_to_one_table_are_rejected() {
    for sink in [
        r#"type=delta, path="out/real/table""#,
        r#"type=sqlite, path="out/real/shop.db", table=people"#,
    ] {
        let sinks = format!(
            "{sink}, mode=append, name=first)\n  @sink({}, mode=append, name=second",
            sink.replace("real", "link")
        );
        let space = Space::rows_with(ROWS, &[(FILE, &sinks)]);
        std::fs::create_dir_all(space.path("out/real")).unwrap();
        std::os::unix::fs::symlink("real", space.path("out/link")).unwrap();
        space
            .runi(&["run"])
            .exits(1)
            .stderr_has(&["E0822", "`first`", "`second`"]);
    }
}

#[test]
fn a_renamed_sink_does_not_add_its_rows_again() {
    let second =
        "mode=append, name=first)\n  @sink(type=delta, path=\"out/table\", mode=append, name=third";
    let space = Space::rows_with(
        ROWS,
        &[(
            FILE,
            &format!(r#"type=sqlite, path="out/shop.db", table=People, {second}"#),
        )],
    );
    space.write("features/a_read.dsl", READ);
    space.runi(&["run"]).exits(0);
    space.replace("features/copy.dsl", "name=first", "name=second");
    space.replace("features/copy.dsl", "name=third", "name=fourth");
    space.runi(&["run"]).exits(0);
    assert_eq!(
        (
            space.text("out/shown.csv").as_str(),
            space.table("out/table").len()
        ),
        (ROWS, 2)
    );
}

#[test]
fn a_truncated_file_is_not_read() {
    let space = Space::rows_with(ROWS, &[(FILE, TABLE)]);
    space.write("features/read.dsl", READ);
    space.runi(&["run", "copy-rows"]).exits(0);
    let whole = space.bytes("out/shop.db");
    space.write("out/shop.db", &whole[..whole.len() - 10]);
    space
        .runi(&["run", "read-rows"])
        .exits(4)
        .stderr_has(&["the file is truncated"]);
}

#[test]
fn check_rejects_what_a_database_cannot_hold() {
    let cases = [
        (
            r#"type=sqlite, path="a.db", table=t, mode=history"#,
            "`mode=history` is not available for SQLite",
        ),
        (
            r#"type=sqlite, path="a.db", table=t, partition=id"#,
            "`partition=` needs files or a Delta table",
        ),
        (r#"type=sqlite, path="a.db""#, "`table=` is missing"),
        (
            r#"type=sqlite, path="a.db", table="sales.t""#,
            "write the name without a schema",
        ),
        (
            r#"type=duckdb, path="a.db", table=RUNI_datasets"#,
            "is not a valid table name",
        ),
        (
            r#"type=duckdb, path="s3://lake/a.db", table=t"#,
            "must be on the local disk",
        ),
        (r#"type=duckdb, path="../a.db", table=t"#, "outside"),
        (
            r#"type=duckdb, path="a-*.db", table=t"#,
            "must name one file or table",
        ),
        (
            "type=mysql, connection=crm, table=t",
            "write `type=postgres`",
        ),
        (
            "type=postgres, connection=shop, table=t",
            "write `type=mysql`",
        ),
        (
            "type=mysql, connection=other, table=t",
            "mysql://user@host/database",
        ),
    ];
    let space = Space::rows(ROWS);
    let connections = "[env.dev.connections.crm]\nurl = \"postgres://db/crm\"\n[env.dev.connections.shop]\nurl = \"mysql://db/shop\"\n";
    space.write(
        "Runi.toml",
        format!("{}\n{connections}", space.text("Runi.toml")),
    );
    let scenario = |(at, (sink, _)): (usize, &(&str, &str))| {
        format!(
            "\nScenario: Case {at}\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  @sink({sink}, contract=Row)\n"
        )
    };
    let wide = "\nScenario: Wide\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  @step(name=Wide)\n    \
                @do  id = cast(id as uint64)\n  @sink(type=sqlite, path=\"a.db\", table=wide)\n";
    space.write(
        "features/cases.dsl",
        format!(
            "Feature: Cases\n{}{wide}",
            cases.iter().enumerate().map(scenario).collect::<String>()
        ),
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&cases.map(|(_, message)| message))
        .stderr_has(&["SQLite has no type for it"]);
}

#[test]
fn floats_that_sqlite_would_store_as_null_are_quarantined() {
    let space = Space::rows_with("id,name\n1,NaN\n2,0.5\n", &[(FILE, TABLE)]);
    space.write(
        "contracts/row.contract",
        crate::support::ROW.replace("name  string", "name  float64"),
    );
    space.write("features/read.dsl", READ);
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/shown.csv"), "id,name\n2,0.5\n");
    assert!(
        space
            .text("out/bad.jsonl")
            .contains("which SQLite does not support")
    );
}

#[cfg(unix)]
#[test]
fn links_do_not_lead_a_database_to_other_files() {
    let other = Space::rows_with(ROWS, &[(FILE, TABLE)]);
    other.runi(&["run"]).exits(0);
    let before = other.bytes("out/shop.db");
    for link in ["out/shop.db", "out/shop.db-journal", "out/shop.db-wal"] {
        let space = Space::rows_with("id,name\n3,Cy\n", &[(FILE, TABLE)]);
        space.write("features/read.dsl", READ);
        space.write(
            if link == "out/shop.db" {
                "out/any"
            } else {
                "out/shop.db"
            },
            &before,
        );
        std::os::unix::fs::symlink(other.path("out/shop.db"), space.path(link)).unwrap();
        for scenario in ["copy-rows", "read-rows"] {
            let result = space.runi(&["run", scenario]);
            assert!(
                result.code != Some(0)
                    && ["link", "outside"]
                        .iter()
                        .any(|why| result.stderr.contains(why)),
                "{link}: {}",
                result.stderr
            );
        }
        assert_eq!(other.bytes("out/shop.db"), before);
    }
}

#[test]
fn an_error_says_how_to_install_duckdb() {
    let space = Space::rows_with(
        ROWS,
        &[(FILE, r#"type=duckdb, path="out/shop.duckdb", table=people"#)],
    );
    // A program of the workspace does not count.
    space.write("duckdb", "");
    let output = space.command(&["run"]).env("PATH", ".").output().unwrap();
    crate::support::CommandResult::new(output, &["run"])
        .exits(4)
        .stderr_has(&["E2001", "pip install duckdb-cli"]);
    assert!(!space.exists("out/bad.jsonl"));
}

#[test]
fn a_server_that_accepts_but_never_answers_ends_the_run() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let space = Space::rows_with(
        "id,name\n1,a\n",
        &[(
            "type=csv, path=\"data/rows.csv\"",
            "type=postgres, connection=db, table=rows",
        )],
    );
    let url = format!(
        "postgres://u@{}/db?connect_timeout=1",
        server.local_addr().unwrap()
    );
    space.write(
        "Runi.toml",
        format!("[workspace]\nname = \"rows\"\n[env.dev.connections.db]\nurl = \"{url}\"\n"),
    );
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["did not respond within 2 s"]);
}

#[test]
fn a_timeout_ends_the_wait_for_the_state_of_a_table() {
    // It accepts connections, but never responds.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let sink = "@timeout(200ms)\n  @retry(times=1, backoff=10ms)\n  \
                @sink(type=postgres, connection=db, table=rows, mode=append)";
    let space = Space::rows_with(
        "id,name\n1,a\n",
        &[("@sink(type=csv, path=\"out/rows.csv\")", sink)],
    );
    let url = format!(
        "postgres://u@{}/db?connect_timeout=600",
        server.local_addr().unwrap()
    );
    space.write(
        "Runi.toml",
        format!("[workspace]\nname = \"rows\"\n[env.dev.connections.db]\nurl = \"{url}\"\n"),
    );

    // The first attempt waits for the status, and the second for the comparison with the sink.
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0819", "Retry"]);
    assert_eq!(space.records().len(), 2);
}

#[test]
fn a_table_gets_no_column_that_its_earlier_rows_would_need() {
    let space = Space::rows_with(
        ROWS,
        &[(FILE, &format!("{TABLE}, contract=Row, mode=append"))],
    );
    space.runi(&["run"]).exits(0);
    space.write("data/rows.csv", "id,title\n3,Cy\n");
    let changes = [
        (
            "\n  @renamed_from(name, to=title, until=2999-01-01)",
            "`name` is now `title`",
        ),
        ("  @required", "`title` must not be null"),
    ];
    for (tag, message) in changes {
        space.write(
            "contracts/row.contract",
            format!("Contract: Row\n  id  int64  @required\n  title  string{tag}\n"),
        );
        space.runi(&["run"]).exits(1).stderr_has(&[message]);
    }
}
