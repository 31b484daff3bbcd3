//! A run reads each text source once, and its result does not depend on the number of workers.

use crate::support::{COPY, Row, Space, digests, skip, stage};

/// A file of some megabytes.
fn large() -> String {
    let mut data = String::from("id,name\n");
    for id in 0..20_000 {
        data.push_str(&format!("{id},{:0>200}\n", id * 7919 % 1_000_003));
    }
    data
}

/// A feature with three sinks for one source.
fn feature_with_three_sinks() -> String {
    COPY.replace(
        "  @sink(type=csv, path=\"out/rows.csv\")\n",
        "  @sink(type=csv, path=\"out/even.csv\", name=even) when id % 2 = 0\n  @sink(type=csv, path=\"out/odd.csv\", name=odd) otherwise\n  @sink(type=parquet, path=\"out/rows.parquet\", name=all)\n",
    )
}

#[test]
fn the_record_lists_each_input_once() {
    let space = Space::rows("id,name\n1,a\n2,b\n3,c\n");
    let selects = "  @step(name=Pairs)\n    @do select a.id, b.name from rows a join rows b on a.id = b.id\n\n  @step(name=Count, from=rows)\n    @do select count(*) as n from rows\n\n  @step(name=Both)\n    @do select p.id, p.name, c.n from Pairs p cross join Count c\n\n  Then all";
    space.write("features/copy.dsl", COPY.replace("  Then all", selects));
    space.runi(&["run"]).exits(0);
    let record = space.records().remove(0);
    let inputs = record["inputs"].as_array().unwrap();
    assert_eq!(inputs.len(), 1);
    assert_eq!(
        (
            inputs[0]["path"].as_str(),
            inputs[0]["rows"].as_u64(),
            inputs[0]["bytes"].as_u64()
        ),
        (Some("data/rows.csv"), Some(3), Some(20))
    );
    assert_eq!(stage(&record, "rows")["in"], 3);
    assert_eq!(space.table("out/rows.csv").len(), 3);
    let digest = blake3::hash(&space.bytes("data/rows.csv")).to_hex();
    assert_eq!(
        inputs[0]["digest"].as_str(),
        Some(format!("blake3:{digest}").as_str())
    );
    assert_eq!(
        record["outputs"][0]["digest"].as_str(),
        Some(
            format!(
                "blake3:{}",
                blake3::hash(&space.bytes("out/rows.csv")).to_hex()
            )
            .as_str()
        )
    );
}

/// Linux counts the bytes that a process reads. Reading the file twice would double the number.
#[test]
#[cfg(target_os = "linux")]
fn a_run_reads_each_byte_once() {
    use std::io::Read;
    use std::process::Stdio;

    let space = Space::rows(large());
    space.write("features/copy.dsl", feature_with_three_sinks());
    // Fills the cache, so that the run reads little except data.
    space.runi(&["check"]).exits(0);
    let size = space.bytes("data/rows.csv").len() as u64;
    let mut child = space
        .command(&["run", "-q"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut shown = String::new();
    child
        .stdout
        .take()
        .unwrap()
        .read_to_string(&mut shown)
        .unwrap();
    // After it closes stdout, the process ends. Its counters remain until `wait`.
    std::thread::sleep(std::time::Duration::from_millis(50));
    let counters = std::fs::read_to_string(format!("/proc/{}/io", child.id()));
    assert!(child.wait().unwrap().success(), "{shown}");
    let Ok(counters) = counters else {
        return skip("the kernel does not count the bytes that processes read");
    };
    let asked: u64 = counters
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "))
        .unwrap()
        .parse()
        .unwrap();
    assert!(
        asked >= size,
        "the file is read through the kernel, not mapped: {asked} of {size} bytes"
    );
    assert!(
        asked < size + size / 2,
        "{asked} bytes were asked for, the file has {size}"
    );
    let rows = |path: &str| space.table(path).len();
    assert_eq!(
        (
            rows("out/even.csv"),
            rows("out/odd.csv"),
            rows("out/rows.parquet")
        ),
        (10_000, 10_000, 20_000)
    );
}

#[test]
fn workers_and_memory_do_not_change_the_result() {
    let run = |options: &[&str]| {
        let space = Space::fixture("flights");
        let records = space
            .runi(&[&["run", "--format", "json"], options].concat())
            .exits(0)
            .runs();
        (space, records)
    };
    let (one, first) = run(&["--workers", "1"]);
    let (many, second) = run(&["--workers", "4", "--memory", "16MB"]);
    for (first, second) in first.iter().zip(&second) {
        for stage in first["stages"].as_array().unwrap() {
            let counts = |stage: &serde_json::Value| {
                ["in", "passed", "quarantined", "rules"].map(|key| stage[key].clone())
            };
            assert_eq!(
                counts(stage),
                counts(crate::support::stage(
                    second,
                    stage["name"].as_str().unwrap()
                ))
            );
        }
    }
    // Row-level stages keep the order of their source.
    for at in [0, 1, 2] {
        let files = |record| {
            digests(record)
                .into_iter()
                .filter(|(path, _)| path.ends_with(".parquet"))
                .collect::<Vec<_>>()
        };
        assert_eq!(files(&first[at]), files(&second[at]));
    }
    // After a join or an aggregate, the rows are the same in any order.
    for path in [
        "out/silver/departures",
        "out/gold/delay_by_carrier_day.parquet",
        "out/gold/weather_delay.csv",
    ] {
        let sorted = |space: &Space| -> Vec<Row> {
            let mut rows = space.table(path);
            rows.sort();
            rows
        };
        assert_eq!(sorted(&one), sorted(&many), "{path}");
    }
}

#[test]
fn a_contract_reads_what_it_has_written_if_the_format_lacks_its_types() {
    let rows = "id,name,big,local,at\n255,a,18446744073709551615,2026-01-01T00:00:01,2026-01-01T00:00:01Z\n";
    for format in ["parquet", "delta"] {
        let space = Space::rows(rows);
        let fields =
            "id uint8\n  name string\n  big uint64\n  local timestamp(s)\n  at timestamp(UTC, s)";
        space.write(
            "contracts/row.contract",
            format!("Contract: Row\n  @version(1.0.0)\n  @owner(tests)\n  {fields}\n"),
        );
        let (given, typed) = (
            "type=csv, path=\"data/rows.csv\"",
            format!("type={format}, path=\"out/typed\""),
        );
        let copy = |name: &str, from: &str, to: &str| {
            format!(
                "Scenario: {name}\n  @source({from}, contract=Row) as rows\n  @sink({to}, contract=Row)\n"
            )
        };
        let scenarios = [
            copy("Write", given, &typed),
            copy("Read", &typed, "type=csv, path=\"out/rows.csv\""),
        ];
        space.write(
            "features/copy.dsl",
            format!("Feature: Copies\n{}", scenarios.concat()),
        );
        space.runi(&["run"]).exits(0);
        assert_eq!(space.text("out/rows.csv"), rows, "{format}");
    }
}
