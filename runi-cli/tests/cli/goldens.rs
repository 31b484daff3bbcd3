//! Goldens: their modes, their differences, their errors, and how they are updated.

use crate::support::{CommandResult, Space};
use serde_json::json;
use std::process::Stdio;

const CONTRACTS: &str = r#"Contract: Reading
  @version(1.0.0)
  @owner(tests)

  id     int64  @required @range(min=1)
  place  string
  level  float64
  at     timestamp(UTC)

Contract: Latest
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id     int64  @required
  place  string
  level  float64
  at     timestamp(UTC)

Contract: Place
  @version(1.0.0)
  @owner(tests)
  @key(id, valid_from)

  id          int64  @required
  place       string
  valid_from  timestamp(UTC)
  valid_to    timestamp(UTC)
"#;

const HEADER: &str = "id,place,level,at\n";
const ROWS: [&str; 3] = [
    "1,Oslo,1.5,2026-01-05T10:00:00Z\n",
    "2,Rome,2.5,2026-01-05T11:00:00Z\n",
    "3,Bern,3.5,2026-01-05T12:00:00Z\n",
];
const FILE: &str = "  @sink(type=json, path=\"out/latest.jsonl\", contract=Latest)\n";
const TABLE: &str = "  @sink(type=delta, path=\"out/latest\", contract=Latest, mode=merge)\n";
const PLAIN: &str = "  @sink(type=json, path=\"out/plain.jsonl\")\n";

/// A scenario with these sinks. Each golden has the name of its file, further arguments, and its
/// text unless the file is missing.
fn space(sinks: &str, goldens: &[(&str, &str, Option<&str>)]) -> Space {
    let space = Space::empty();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"readings\"\nversion = \"1.0.0\"\n",
    );
    space.write("contracts/readings.contract", CONTRACTS);
    let mut feature = format!(
        "Feature: Readings\n\nScenario: Load\n  @source(type=csv, path=\"data/in.csv\", contract=Reading) as readings\n{sinks}"
    );
    for (file, arguments, text) in goldens {
        let arguments = if arguments.is_empty() {
            String::new()
        } else {
            format!(", {arguments}")
        };
        feature.push_str(&format!(
            "  @golden(input=\"golden/in.csv\", output=\"golden/{file}\"{arguments})\n"
        ));
        text.iter()
            .for_each(|text| space.write(&format!("golden/{file}"), text));
    }
    space.write("features/readings.dsl", feature);
    space.write("data/in.csv", HEADER);
    space.write("golden/in.csv", all());
    space
}

fn all() -> String {
    format!("{HEADER}{}", ROWS.concat())
}

#[test]
fn each_mode_accepts_only_its_own_differences() {
    let rotated = [HEADER, ROWS[2], ROWS[0], ROWS[1]].concat();
    let (level, late) = (
        all().replace("2.5", "2.51"),
        all().replace("11:00:00", "11:00:02"),
    );
    let cases = [
        ("", rotated.as_str(), "passed"),
        ("order=strict", &rotated, "failed"),
        ("order=strict, key=id", &all(), "passed"),
        ("", &level, "failed"),
        ("tolerance=0.01", &level, "passed"),
        ("tolerance=\"1, level: 0.009\"", &level, "failed"),
        ("tolerance=0.5%", &level, "passed"),
        ("tolerance=0.3%", &level, "failed"),
        ("tolerance=2s", &late, "passed"),
        ("tolerance=\"5, 1999ms\"", &late, "failed"),
        ("tolerance=0", &all().replace("2.5", "2.5000000000001"), "failed"),
        ("ignore=at", &late, "passed"),
        ("columns=\"id, place\"", "id,place\n1,Oslo\n2,Rome\n3,Bern\n", "passed"),
        ("columns=\"id, level\"", &level, "failed"),
        // Each row needs a partner of its own, and it is not always the equal one.
        ("columns=level, tolerance=1", "level\n2.5\n3.5\n4.5\n", "passed"),
        ("columns=level, tolerance=1", "level\n3.5\n3.5\n3.5\n", "failed"),
        (
            "columns=\"level, at\", tolerance=\"2, 1m\"",
            "level,at\n1.5,2026-01-05T12:00:00Z\n2.5,2026-01-05T11:00:00Z\n3.5,2026-01-05T10:00:00Z\n",
            "passed",
        ),
    ]
    .map(|(arguments, text, status)| (arguments, text.to_owned(), status));
    let files: Vec<String> = (0..cases.len()).map(|at| format!("{at}.csv")).collect();
    let goldens: Vec<_> = files
        .iter()
        .zip(&cases)
        .map(|(file, case)| (file.as_str(), case.0, Some(case.1.as_str())))
        .collect();
    let results = space(FILE, &goldens)
        .runi(&["test", "--format", "json"])
        .exits(1)
        .array();
    assert_eq!(results.len(), cases.len());
    for (result, (arguments, _, status)) in results.iter().zip(&cases) {
        assert_eq!(
            result["outcome"]["status"], *status,
            "{arguments}: {result}"
        );
    }
    let moved = &results[1]["outcome"]["differences"][0][1]["moved"];
    assert_eq!(
        (
            moved.as_array().unwrap().len(),
            &moved[0]["row"],
            &moved[0]["to"]
        ),
        (1, &json!(1), &json!(3))
    );
}

#[test]
fn the_compiler_rejects_modes_that_cannot_work() {
    let cases = [
        ("key=idd", "unknown column `idd`"),
        ("order=sorted", "unknown order `sorted`"),
        (
            "key=id, columns=place",
            "`id` is in the key, but it is not compared",
        ),
        ("tolerance=NaN", "`NaN` is not a valid tolerance"),
        ("tolerance=\"place: 1\"", "applies to no column"),
        (
            "before=\"golden/in.csv\"",
            "does not depend on the rows that it had before",
        ),
    ];
    let goldens = cases.map(|(arguments, _)| ("out.csv", arguments, None));
    space(FILE, &goldens)
        .runi(&["test"])
        .exits(1)
        .stderr_has(&cases.map(|(_, message)| message));
}

#[test]
fn differences_follow_the_key_of_the_contract() {
    let old = format!(
        "{HEADER}1,<b>|@team,9,2020-01-01T00:00:00Z\n2,Rome,2,2026-01-05T11:00:00Z\n4,Bern,3.5,2026-01-05T12:00:00Z\n"
    );
    let space = space(FILE, &[("out.csv", "", Some(&old))]).committed();
    space.runi(&["test"]).exits(1).stdout_has(&[
        "latest: 2 rows changed, 1 removed, 1 added (by `id`)",
        "~ row 2 (id=`2`): level `2` → `2.5`",
        "- row 3: id=`4`",
        "+ id=`3`",
        "changed columns: `level` in 2 rows, `place` in 1 row, `at` in 1 row",
    ]);
    let results = space.runi(&["test", "--format", "json"]).exits(1).array();
    assert_eq!(
        results[0]["outcome"]["differences"][0][1]["changed"][1]["cells"],
        json!([{"column": "level", "old": "2", "new": "2.5"}])
    );
    space.runi(&["ci", "--base", "HEAD"]).exits(1);
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("| changed | 1 | `1` | `<b>\\|@team` → **`Oslo`** | `9` → **`1.5`** |"),
        "{comment}"
    );
}

#[test]
fn many_rows_are_aligned_without_a_key() {
    let row = |id: usize, level: usize| format!("{id},p{},{level},\n", id % 3);
    let old: String = (2..=1000).rev().map(|id| row(id, 1)).collect();
    let space = space(PLAIN, &[("out.csv", "", Some(&format!("{HEADER}{old}")))]);
    space.write(
        "golden/in.csv",
        format!(
            "{HEADER}{}",
            (1..=1000).map(|id| row(id, 2)).collect::<String>()
        ),
    );
    let failed = space.runi(&["test"]).exits(1);
    failed.stdout_has(&[
        "999 rows changed, 1 added\n",
        "+ id=`1`,",
        "changed columns: `level` in 999 rows\n",
    ]);
}

#[test]
fn the_quarantine_and_the_counts_have_goldens() {
    let space = space(
        FILE,
        &[
            ("bad.csv", "sink=invalid, columns=\"row, stage\"", None),
            ("counts.csv", "sink=metrics", None),
        ],
    );
    space.write("golden/in.csv", format!("{}0,,,\n", all()));
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["2 updated"]);
    assert_eq!(space.text("golden/bad.csv"), "stage,row\nreadings,4\n");
    let counts = space.text("golden/counts.csv");
    assert!(
        counts.starts_with("stage,metric,rows\nreadings,in,4\nreadings,passed,3\nreadings,quarantined,1\nreadings,broken:range:id,1\n"),
        "{counts}"
    );
    space.write("golden/in.csv", all());
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&["(stage=`readings`, metric=`in`): rows `4` → `3`"]);
}

#[test]
fn a_table_is_compared_after_its_write_mode() {
    let sinks = r#"  @sink(type=delta, path="out/latest", contract=Latest, mode=merge, delete="place = 'Bern'")
  @sink(type=delta, path="out/all", contract=Reading, mode=append)
  @step(name=Versions)
    @do   keep where at is not null
    @do   rename at to valid_from
    @do   drop level
  @sink(type=delta, path="out/places", contract=Place, mode=history)
"#;
    let goldens = [
        (
            "merged.csv",
            "sink=latest, before=\"golden/before.csv\", columns=\"id, place\"",
            None,
        ),
        (
            "appended.csv",
            "sink=reading, before=\"golden/before.csv\", columns=id",
            None,
        ),
        (
            "history.csv",
            "sink=place, before=\"golden/versions.jsonl\"",
            None,
        ),
    ];
    let space = space(sinks, &goldens);
    space.write("golden/before.csv", "id,place\n10,Kyiv\n2,Paris\n3,Lima\n");
    space.write(
        "golden/versions.jsonl",
        "{\"id\": 2, \"place\": \"Paris\", \"valid_from\": \"2025-01-01T00:00:00Z\"}\n",
    );
    space.runi(&["test", "--update", "--yes"]).exits(0);
    assert_eq!(
        space.text("golden/merged.csv"),
        "id,place\n1,Oslo\n2,Rome\n10,Kyiv\n"
    );
    assert_eq!(space.text("golden/appended.csv"), "id\n1\n2\n2\n3\n3\n10\n");
    assert!(space.text("golden/history.csv").contains(
        "2,Paris,2025-01-01T00:00:00Z,2026-01-05T11:00:00Z\n2,Rome,2026-01-05T11:00:00Z,\n"
    ));
    assert!(!space.exists("out"));

    // The artifact has the files of `before=`.
    space.runi(&["build"]).exits(0);
    let blobs = space.contents(".runi/artifact");
    assert!(
        blobs
            .values()
            .any(|bytes| String::from_utf8_lossy(bytes).contains("3,Lima"))
    );

    space.write("golden/before.csv", "id,place\n2,Kyiv\n+2,Paris\n");
    space.write("golden/versions.jsonl", "\n{\"id\": \"two\"}\n");
    space
        .runi(&["test", "--update", "--yes"])
        .exits(1)
        .stdout_has(&[
            "E1405: `golden/before.csv:3`: an earlier row also has the key id=`2`",
            "E1405: `golden/versions.jsonl:2`: `id` is `two`, which is not a valid int64",
        ]);
}

#[test]
fn a_previous_source_reads_the_rows_before_the_run() {
    let sinks = r#"  @source(type=previous, sink=latest, contract=Latest) as known
  @step(name=Both)
    @do   select * from readings union all select * from known
  @sink(type=parquet, path="out/latest.parquet", contract=Latest)
"#;
    let space = space(
        sinks,
        &[(
            "out.csv",
            "before=\"golden/before.csv\", columns=id",
            Some("id\n1\n2\n3\n10\n"),
        )],
    );
    space.write("golden/before.csv", "id\n10\n");
    space.runi(&["test"]).exits(0);
}

#[test]
fn the_rows_before_a_run_are_never_real() {
    let space = space(TABLE, &[("out.csv", "before=\"./data/people.csv\"", None)]);
    space.write(
        "contracts/person.contract",
        "Contract: Person\n  id  int64\n  place  string  @pii(address) @mask(null)\n",
    );
    let source = "@source(type=csv, path=\"data/people.csv\", contract=Person) as people";
    space.write(
        "features/people.dsl",
        format!("Feature: People\n\nScenario: People\n  {source}\n  @sink(type=csv, path=\"out/p.csv\", contract=Person)\n"),
    );
    space.write("data/people.csv", "id,place\n7,Secret Street\n");
    space.runi(&["test"]).exits(1).stderr_has(&[
        "E0502",
        "`data/people.csv` has real rows",
        "give `before=` a file of made-up rows",
    ]);
}

#[test]
fn a_bad_file_gets_a_code_and_its_line() {
    let (typed, twice) = (
        all().replace("2.5", "high"),
        format!("{}{}", all(), ROWS[0]),
    );
    let cases = [
        (
            "missing.csv",
            "",
            None,
            "error[E1401]: golden/missing.csv: ",
        ),
        (
            "other.csv",
            "",
            Some("name\nAda\n"),
            "error[E1402]: golden/other.csv:1: the file has the column `name`, which `latest` lacks",
        ),
        (
            "typed.csv",
            "",
            Some(typed.as_str()),
            "error[E1402]: golden/typed.csv:3: `level` is `high`",
        ),
        (
            "empty.jsonl",
            "",
            Some("\n"),
            "error[E1403]: golden/empty.jsonl: ",
        ),
        (
            "short.csv",
            "",
            Some("id,place\n\n1,\"a\nb\"\n2\n"),
            "error[E1404]: golden/short.csv:5: the row has 1 cell",
        ),
        (
            "lines.jsonl",
            "",
            Some("{\"id\": 1}\n\n{\"id\": \n"),
            "error[E1404]: golden/lines.jsonl:3: ",
        ),
        (
            "array.json",
            "",
            Some("[\n{\"id\": \"\\\",{\"},\n\n7\n]"),
            "error[E1404]: golden/array.json:4: ",
        ),
        (
            "merge.csv",
            "",
            Some("id,place\n<<<<<<< HEAD\n"),
            "golden/merge.csv:2: a merge has left its conflict markers",
        ),
        (
            "twice.csv",
            "key=id",
            Some(twice.as_str()),
            "error[E1406]: golden/twice.csv:5: ",
        ),
    ];
    let space = space(
        FILE,
        &cases.map(|(file, arguments, text, _)| (file, arguments, text)),
    );
    space
        .runi(&["test"])
        .exits(1)
        .stdout_has(&cases.map(|case| case.3))
        .stdout_has(&["golden/missing.csv (features/readings.dsl:6)"]);
}

#[test]
fn a_golden_never_writes_its_own_input() {
    let space = space(
        TABLE,
        &[
            ("./in.csv", "", None),
            ("a.csv", "before=\"./golden/a.csv\"", Some(HEADER)),
        ],
    );
    space
        .runi(&["test", "--update", "--yes"])
        .exits(1)
        .stderr_has(&[
            "E0406",
            "`golden/in.csv` contains data",
            "`golden/a.csv` contains data",
        ]);
}

#[test]
fn a_preview_shows_what_an_update_replaces() {
    let goldens = [
        ("other.csv", "columns=id", Some("name\nAda\n")),
        ("narrow.csv", "columns=\"id, place\"", Some("id\n1\n")),
        ("bad.csv", "", Some("id\n1,2\n")),
        (
            "order.csv",
            "columns=place, order=strict",
            Some("place\nRome\nOslo\n"),
        ),
        (
            "null.csv",
            "columns=\"id, at\"",
            Some("id,at\n1,\n2,\n9,\n"),
        ),
    ];
    let space = space(PLAIN, &goldens);
    space.write(
        "golden/in.csv",
        format!("{HEADER}1,Oslo,,\n2,Rome,,\n3,Oslo,,\n"),
    );
    space.runi(&["test"]).exits(1).stdout_has(&[
        "1 row removed, 3 added\n",
        "- row 1: name=`Ada`\n           + id=`1`\n",
        "unexpected column `place`, which starts with `Oslo`, `Rome`, `Oslo`",
        "an update replaces the whole file with 3 rows",
        "1 row added, 2 unchanged\n           + row 1: place=`Oslo`",
        "~ row 3: id `9` → `3`",
    ]);
}

#[test]
fn a_chain_is_updated_in_order_with_the_rows_that_were_shown() {
    let goldens = [
        (
            "second.csv",
            "before=\"golden/first.csv\", columns=\"id, place\"",
            Some("id,place\n9,Old\n"),
        ),
        (
            "first.csv",
            "before=\"golden/start.csv\"",
            Some("id,place\n9,Stale\n"),
        ),
    ];
    let space = space(TABLE, &goldens);
    space.write("golden/start.csv", "id,place\n9,New\n");
    let updated = space.runi(&["test", "--update", "--yes"]).exits(0);
    updated.stderr_has(&["place `Old` → `New`", "0 failed, 2 updated"]);
    assert_eq!(
        space.text("golden/second.csv"),
        "id,place\n1,Oslo\n2,Rome\n3,Bern\n9,New\n"
    );
}

#[test]
fn goldens_share_a_file_only_if_they_agree() {
    let space = space(
        FILE,
        &[
            ("a.csv", "", None),
            ("./a.csv", "sink=metrics", None),
            ("b.csv", "", None),
            ("b.csv", "key=id", None),
        ],
    );
    space
        .runi(&["test", "--update", "--yes"])
        .exits(1)
        .stdout_has(&["E0406: the goldens at features/readings.dsl:6 and features/readings.dsl:7"]);
    assert!(!space.exists("golden/a.csv"));
    assert_eq!(space.text("golden/b.csv"), all());
}

#[test]
fn a_golden_that_could_not_be_read_again_is_not_written() {
    let sinks = format!(
        "  @step(name=Long)\n    @do   select repeat(place, 1500000) as place from readings\n{PLAIN}"
    );
    let space = space(&sinks, &[("out.csv", "", Some("place\n"))]);
    space
        .runi(&["test", "--update", "--yes"])
        .exits(1)
        .stdout_has(&["E1404: `golden/out.csv` would have 18000009 bytes"]);
    assert_eq!(space.text("golden/out.csv"), "place\n");
}

#[test]
fn an_output_that_repeats_the_key_is_not_written() {
    let space = space(PLAIN, &[("out.csv", "key=place", None)]);
    space.replace("golden/in.csv", "Rome", "Oslo");
    space
        .runi(&["test", "--update", "--yes"])
        .exits(1)
        .stdout_has(&["E1406: `plain` has several rows with the key place=`Oslo`"]);
    assert!(!space.exists("golden/out.csv"));
}

#[test]
fn without_a_terminal_nothing_is_asked_or_written() {
    let space = space(FILE, &[("out.csv", "", Some(HEADER))]);
    // The input stays open, as in many CI systems.
    let args = ["test", "--update"];
    let mut child = space
        .command(&args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let _open = child.stdin.take();
    let shown = CommandResult::new(child.wait_with_output().unwrap(), &args);
    shown
        .exits(1)
        .stdout_has(&["3 rows added"])
        .stderr_has(&["`runi test --update --yes`"]);
    space
        .runi(&["test", "--review"])
        .exits(2)
        .stderr_has(&["needs a terminal"]);
    assert_eq!(space.text("golden/out.csv"), HEADER);
}

#[cfg(target_os = "linux")]
#[test]
fn in_a_terminal_only_accepted_goldens_are_written() {
    use std::io::Write;
    let files = ["a.csv", "b.csv", "c.csv"];
    let space = space(FILE, &files.map(|file| (file, "", Some(HEADER))));
    for (flag, answers, written) in [
        ("--update", "\n", [false; 3]),
        ("--review", "s\nr\n?\na\nq\n", [false, true, false]),
        ("--update", "y\n", [true; 3]),
    ] {
        let mut script = std::process::Command::new("script");
        script
            .args([
                "-qec",
                &format!("'{}' test {flag}", env!("CARGO_BIN_EXE_runi")),
                "/dev/null",
            ])
            .current_dir(space.root());
        let Ok(mut child) = script
            .env_remove("RUNI_ENV")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
        else {
            return crate::support::skip("`script` is not installed");
        };
        let mut input = child.stdin.take().unwrap();
        input.write_all(answers.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        assert!(
            shown.contains("change golden load → golden/a.csv"),
            "{shown}"
        );
        assert_eq!(
            files.map(|file| space.text(&format!("golden/{file}")) == all()),
            written,
            "{shown}"
        );
        assert_eq!(output.status.success(), written == [true; 3], "{shown}");
    }
}

#[test]
fn a_weaker_golden_is_a_finding() {
    let old = "order=strict, columns=\"id, level\", tolerance=0.1";
    let space = space(FILE, &[("out.csv", old, Some(HEADER))]).committed();
    let feature = space.text("features/readings.dsl");
    for (new, finding) in [
        ("order=strict, columns=\"level,id\", tolerance=0.10", None),
        (
            "order=any, columns=\"id, level\", tolerance=0.1",
            Some("became weaker: `order`"),
        ),
        (
            "order=strict, columns=level, tolerance=0.1",
            Some("became weaker: `columns`"),
        ),
        (
            "order=strict, columns=\"id, level\", tolerance=\"level: 0.2\"",
            Some("became weaker: `tolerance`"),
        ),
        ("order=strict, tolerance=0.01", Some("changed: `columns`")),
    ] {
        space.write("features/readings.dsl", feature.replace(old, new));
        let found = space
            .runi(&["diff", "--against", "HEAD", "--format", "json"])
            .stdout;
        assert!(
            finding.map_or(
                found.starts_with('{') && !found.contains("V020"),
                |text| found.contains(text) && found.contains("V020")
            ),
            "{new}: {found}"
        );
    }
}
