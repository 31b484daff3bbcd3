//! `runi table`: the maintenance of Delta tables.

use crate::support::{CommandResult, Space};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

const FEATURE: &str = r#"Feature: Sales

Scenario: Load sales
  @source(type=csv, path="in/${start}.csv", contract=Sale) as sales
  @interval(day)
  @sink(type=delta, path="out/sales", contract=Sale, mode=append)

Scenario: Total
  @source(type=delta, path="out/sales", contract=Sale) as sales
  @step(name=Sum)
    @do  select day, sum(amount) as amount from sales group by day order by day
  @sink(type=csv, path="out/total.csv")
"#;

const TOTAL: &str = "day,amount\n2026-01-01,11\n2026-01-02,21\n2026-01-03,31\n2026-01-04,41\n";

/// Four days in a table, each in a file of its own.
fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/sale.contract",
        "Contract: Sale\n  @version(1.0.0)\n  @owner(shop)\n\n  id      int64  @required\n  day     date   @required\n  amount  int64  @required\n",
    );
    space.write("features/sales.dsl", FEATURE);
    for day in 1..=4 {
        space.write(
            &format!("in/2026-01-0{day}.csv"),
            format!("id,day,amount\n{day},2026-01-0{day},{day}0\n9,2026-01-0{day},1\n"),
        );
    }
    runi(
        &space,
        &["run", "--start", "2026-01-01", "--end", "2026-01-04"],
    );
    assert_eq!(space.text("out/total.csv"), TOTAL);
    space
}

#[track_caller]
fn runi(space: &Space, args: &[&str]) -> CommandResult {
    let done = space.runi(args);
    assert_eq!(
        done.code,
        Some(0),
        "{args:?}: {}\n{}",
        done.stdout,
        done.stderr
    );
    done
}

#[track_caller]
fn total(space: &Space) -> String {
    runi(space, &["run", "total", "--force"]);
    space.text("out/total.csv")
}

/// The files that readers of the table see.
fn files(space: &Space) -> i64 {
    let versions: serde_json::Value = serde_json::from_str(
        &runi(
            space,
            &["table", "history", "out/sales", "--format", "json"],
        )
        .stdout,
    )
    .unwrap();
    let count = |name: &str| {
        versions
            .as_array()
            .unwrap()
            .iter()
            .map(|version| version[name].as_i64().unwrap())
            .sum::<i64>()
    };
    count("files_added") - count("files_removed")
}

#[test]
fn small_files_are_combined_and_a_day_can_still_be_corrected() {
    let space = space();
    let shown = runi(&space, &["table", "compact", "out/sales"]).stderr;
    assert!(
        shown.contains("combine 4 files") && shown.contains("--yes"),
        "{shown}"
    );
    assert_eq!(files(&space), 4);
    runi(&space, &["table", "compact", "out/sales", "--yes"]);
    assert_eq!(files(&space), 1);
    assert_eq!(total(&space), TOTAL);
    let shown = runi(&space, &["table", "compact", "out/sales", "--yes"]).stderr;
    assert!(shown.contains("no small files"), "{shown}");

    // The rows of one day are replaced in the middle of the larger file.
    space.write("in/2026-01-02.csv", "id,day,amount\n2,2026-01-02,25\n");
    runi(
        &space,
        &[
            "run",
            "load-sales",
            "--start",
            "2026-01-02",
            "--end",
            "2026-01-02",
            "--force",
        ],
    );
    assert_eq!(total(&space), TOTAL.replace("21", "25"));
    runi(&space, &["table", "compact", "out/sales", "--yes"]);
    space.write("in/2026-01-03.csv", "id,day,amount\n3,2026-01-03,35\n");
    runi(
        &space,
        &[
            "run",
            "load-sales",
            "--start",
            "2026-01-03",
            "--end",
            "2026-01-03",
            "--force",
        ],
    );
    assert_eq!(total(&space), TOTAL.replace("21", "25").replace("31", "35"));
}

#[test]
fn an_earlier_version_is_restored_and_the_undone_days_can_be_loaded_again() {
    let space = space();
    let shown = runi(&space, &["table", "restore", "out/sales", "--to", "1"]).stderr;
    assert!(
        shown.contains("in place of version 3") && shown.contains("2 runs"),
        "{shown}"
    );
    assert_eq!(files(&space), 4);
    runi(
        &space,
        &["table", "restore", "out/sales", "--to", "1", "--yes"],
    );
    assert_eq!(total(&space), "day,amount\n2026-01-01,11\n2026-01-02,21\n");
    for day in ["2026-01-03", "2026-01-04"] {
        runi(
            &space,
            &["run", "load-sales", "--start", day, "--end", day, "--force"],
        );
    }
    assert_eq!(total(&space), TOTAL);
    // A day that was not undone is still known.
    runi(
        &space,
        &[
            "run",
            "load-sales",
            "--start",
            "2026-01-01",
            "--end",
            "2026-01-01",
            "--force",
        ],
    );
    assert_eq!(total(&space), TOTAL);
    let failed = space.runi(&["table", "restore", "out/sales", "--to", "99"]);
    assert_eq!(failed.code, Some(1));
    assert!(
        failed.stderr.contains("choose an earlier one"),
        "{}",
        failed.stderr
    );
}

/// Undoes the last day. Other programs do not know which runs have added the rows that they remove.
fn restore_as_another_program(space: &Space) {
    let first = space.text("out/sales/_delta_log/00000000000000000003.json");
    let add = first
        .lines()
        .find_map(|line| {
            serde_json::from_str::<serde_json::Value>(line)
                .unwrap()
                .get("add")
                .cloned()
        })
        .unwrap();
    let restored = format!(
        "{}\n{}\n",
        serde_json::json!({ "commitInfo": { "timestamp": 0, "operation": "RESTORE", "operationParameters": { "version": "2" } } }),
        serde_json::json!({ "remove": { "path": add["path"], "dataChange": true, "deletionTimestamp": 0 } })
    );
    space.write("out/sales/_delta_log/00000000000000000004.json", restored);
}

#[test]
fn days_that_another_program_has_undone_are_not_taken_for_done() {
    let space = space();
    restore_as_another_program(&space);
    let days = [
        "run",
        "load-sales",
        "--start",
        "2026-01-01",
        "--end",
        "2026-01-04",
    ];

    // The commit of a new day must not hide the restore.
    space.write("in/2026-01-05.csv", "id,day,amount\n5,2026-01-05,50\n");
    runi(
        &space,
        &[
            "run",
            "load-sales",
            "--start",
            "2026-01-05",
            "--end",
            "2026-01-05",
        ],
    );
    runi(&space, &days);
    assert_eq!(total(&space), format!("{TOTAL}2026-01-05,50\n"));
}

#[test]
fn a_restore_that_another_one_has_undone_does_not_count() {
    for parameter in ["version", "datetime"] {
        let space = space();
        restore_as_another_program(&space);
        let last = space.json_lines("out/sales/_delta_log/00000000000000000003.json");
        let add = serde_json::json!({ "add": last.iter().find_map(|action| action.get("add")) });
        let info = serde_json::json!({ "commitInfo": { "timestamp": 0, "operation": "RESTORE", "operationParameters": { parameter: "3" } } });
        space.write(
            "out/sales/_delta_log/00000000000000000005.json",
            format!("{info}\n{add}\n"),
        );
        runi(
            &space,
            &[
                "run",
                "load-sales",
                "--start",
                "2026-01-01",
                "--end",
                "2026-01-04",
            ],
        );
        assert_eq!(total(&space), TOTAL);
    }
}

#[test]
fn a_run_that_another_program_has_undone_is_not_taken_for_done() {
    let space = space();
    restore_as_another_program(&space);
    let day = [
        "run",
        "load-sales",
        "--start",
        "2026-01-04",
        "--end",
        "2026-01-04",
    ];
    runi(&space, &day);
    assert_eq!(total(&space), TOTAL);
}

#[test]
fn a_vacuum_deletes_only_what_old_versions_need() {
    let space = space();
    runi(&space, &["table", "compact", "out/sales", "--yes"]);
    let shown = runi(&space, &["table", "vacuum", "out/sales", "--yes"]).stderr;
    assert!(shown.contains("no files"), "{shown}");
    let shown = runi(&space, &["table", "vacuum", "out/sales", "--keep", "0s"]).stderr;
    // Four data files, and the three states before the last one.
    assert!(shown.contains("delete 7 files"), "{shown}");
    runi(
        &space,
        &["table", "vacuum", "out/sales", "--keep", "0s", "--yes"],
    );
    assert_eq!(total(&space), TOTAL);
    let failed = space.runi(&["table", "restore", "out/sales", "--to", "1"]);
    assert!(
        failed
            .stderr
            .contains("does not exist any more, perhaps because of a vacuum"),
        "{}",
        failed.stderr
    );
}

#[test]
fn a_directory_without_a_table_is_a_usage_error() {
    let space = space();
    for command in ["history", "compact", "vacuum"] {
        let failed = space.runi(&["table", command, "in"]);
        assert_eq!(failed.code, Some(2));
        assert!(
            failed.stderr.contains("`in` is not a Delta table"),
            "{}",
            failed.stderr
        );
    }
}

/// The library that reads the tables would take `%20` for a blank, and find another table.
#[test]
fn a_path_with_an_escape_is_rejected() {
    let space = space();
    let sink = "@source(type=csv, path=\"in/2026-01-01.csv\", contract=Sale) as sales\n  @sink(type=delta, path=\"out/a%20b\", contract=Sale)";
    space.write(
        "features/sales.dsl",
        format!("Feature: Sales\n\nScenario: One\n  {sink}\n"),
    );
    let failed = space.runi(&["run"]);
    assert_eq!(failed.code, Some(1));
    assert!(
        failed
            .stderr
            .contains("a Delta table cannot have `%20` in its path"),
        "{}",
        failed.stderr
    );
}

/// Other programs have to read the table, so its files get the types, too.
#[test]
fn a_table_gets_the_wider_types_of_a_contract() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    let contract = |n: &str, share: &str, price: &str| {
        format!(
            "Contract: Sale\n  @version(1.0.0)\n  @owner(shop)\n\n  n      {n}\n  share  {share}\n  price  {price}\n  name   string\n"
        )
    };
    space.write(
        "contracts/sale.contract",
        contract("int32", "float32", "decimal(4,2)"),
    );
    space.write(
        "features/sales.dsl",
        "Feature: Sales\n\nScenario: Load sales\n  @source(type=csv, path=\"in/*.csv\", contract=Sale, since=last) as sales\n  @sink(type=delta, path=\"out/all sales\", contract=Sale, mode=append)\n\nScenario: Copy\n  @source(type=delta, path=\"out/all sales\", contract=Sale) as sales\n  @step(name=Sorted)\n    @do  select * from sales order by n\n  @sink(type=csv, path=\"out/copy.csv\", contract=Sale)\n",
    );
    for n in 1..=2 {
        space.write(
            &format!("in/{n}.csv"),
            format!("n,share,price,name\n{n},0.5,99.99,a\n"),
        );
        runi(&space, &["run", "load-sales"]);
    }
    space.write(
        "contracts/sale.contract",
        contract("int64", "float64", "decimal(20,4)"),
    );
    space.write(
        "in/3.csv",
        "n,share,price,name\n3000000000,0.1,123456789.1234,b\n",
    );
    let rejected = space.runi(&["run", "load-sales"]);
    assert_eq!(rejected.code, Some(1));
    let command = "runi table widen 'out/all sales' Sale --yes";
    for part in [
        "`n` is int32 in the table, but int64 in the sink",
        "`price` is decimal(4, 2)",
        command,
    ] {
        assert!(
            rejected.stderr.contains(part),
            "{part}: {}",
            rejected.stderr
        );
    }
    let shown = runi(&space, &["table", "widen", "out/all sales", "Sale"]).stderr;
    assert!(
        shown.contains("Would widen `n`, `share`, `price`") && shown.contains("in 2 files"),
        "{shown}"
    );
    runi(
        &space,
        &["table", "widen", "out/all sales", "Sale", "--yes"],
    );
    runi(&space, &["run"]);
    let expected =
        "n,share,price,name\n1,0.5,99.9900,a\n2,0.5,99.9900,a\n3000000000,0.1,123456789.1234,b\n";
    assert_eq!(space.text("out/copy.csv"), expected);
    let shown = runi(
        &space,
        &["table", "widen", "out/all sales", "Sale", "--yes"],
    )
    .stderr;
    assert!(shown.contains("no column"), "{shown}");
    // The rows are not new.
    let log = space.text("out/all sales/_delta_log/00000000000000000002.json");
    assert!(
        log.contains("\"dataChange\":false")
            && !log.contains("\"dataChange\":true")
            && !log.contains("typeWidening"),
        "{log}"
    );
}

/// The files of the other days are damaged, so a run that opened them would fail.
#[test]
fn files_that_cannot_have_the_wanted_rows_are_not_read() {
    let space = space();
    let step = "  @step(name=OneDay)\n    @do  keep where day = date '2026-01-03'\n";
    space.write(
        "features/day.dsl",
        format!("Feature: Day\n\nScenario: Day\n  @source(type=delta, path=\"out/sales\", contract=Sale) as sales\n{step}  @sink(type=csv, path=\"out/day.csv\", contract=Sale)\n"),
    );
    runi(&space, &["run", "day"]);
    let expected = space.text("out/day.csv");
    assert_eq!(expected, "id,day,amount\n3,2026-01-03,30\n9,2026-01-03,1\n");
    let mut damaged = 0;
    for (file, bytes) in space
        .contents("out/sales")
        .into_iter()
        .filter(|(file, _)| file.ends_with(".parquet"))
    {
        let log = space
            .contents("out/sales/_delta_log")
            .into_values()
            .map(|text| String::from_utf8_lossy(&text).into_owned());
        let name = file.rsplit('/').next().unwrap().to_owned();
        let entry = log.into_iter().find(|entry| entry.contains(&name)).unwrap();
        if !entry.contains("2026-01-03") {
            space.write(&format!("out/sales/{name}"), vec![0; bytes.len()]);
            damaged += 1;
        }
    }
    assert_eq!(damaged, 3);
    runi(&space, &["run", "day", "--force"]);
    assert_eq!(space.text("out/day.csv"), expected);
    assert_eq!(space.runi(&["run", "total", "--force"]).code, Some(1));
}

/// Starts an S3 endpoint that denies every request with this message, and returns its URL.
fn denying_store(message: &str) -> String {
    fake_store(format!(
        "HTTP/1.0 403 Forbidden\r\n\r\n<Error><Message>{message}</Message></Error>"
    ))
}

/// Starts an S3 endpoint that gives the same response to every request, and returns its URL.
fn fake_store(response: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());

    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    endpoint
}

#[test]
fn a_url_without_a_table_is_a_usage_error() {
    let endpoint =
        fake_store("HTTP/1.0 200 OK\r\n\r\n<ListBucketResult></ListBucketResult>".to_owned());
    let space = Space::empty();
    space.write(
        "Runi.toml",
        format!(
            "[env.dev.stores]\nAWS_ENDPOINT_URL = \"{endpoint}\"\nAWS_ALLOW_HTTP = true\nAWS_SKIP_SIGNATURE = true\n"
        ),
    );

    space
        .runi(&["table", "history", "s3://lake/none"])
        .exits(2)
        .stderr_has(&["`s3://lake/none` is not a Delta table"]);
}

#[test]
fn commands_use_the_object_stores_of_the_selected_environment() {
    let space = Space::empty();
    let history = |args: &[&str]| {
        let args = [&["table", "history", "s3://lake/t"][..], args].concat();
        let mut command = space.command(&args);
        command.envs([
            (
                "AWS_ENDPOINT_URL_S3",
                denying_store("from-process").as_str(),
            ),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_SKIP_SIGNATURE", "true"),
        ]);
        CommandResult::new(command.output().unwrap(), &args)
    };
    history(&[]).exits(4).stderr_has(&["from-process"]);
    history(&["--env", "prod"]).exits(2);

    let mut manifest = "[workspace]\nname = \"shop\"\n".to_owned();
    for name in ["dev", "prod"] {
        let endpoint = denying_store(&format!("from-{name}"));
        manifest += &format!("[env.{name}.stores]\nAWS_ENDPOINT_URL = \"{endpoint}\"\n");
    }
    space.write("Runi.toml", manifest);
    history(&[]).exits(4).stderr_has(&["from-dev"]);
    history(&["--env", "prod"])
        .exits(4)
        .stderr_has(&["from-prod"]);
}
