//! Labels of written columns are checked wherever another scenario reads the same data.

use crate::support::{check, engine};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Diagnostic;

const CONTRACTS: &str = "
Contract: Person
  id     int64   @required
  email  string  @pii(email) @access(support)

Contract: Open
  id     int64
  email  string

Contract: Turned
  email  string  @pii(email) @access(support)
  id     int64

Contract: Renamed
  mail  string
  @renamed_from(email, to=mail)

Contract: Raw
  a  string
  b  string

Contract: Positions
  a  int64
  b  string  @pii(email) @access(support)

Contract: Guarded
  a  string  @pii(email) @access(support)
  b  string  @pii(email) @access(support)

Contract: Redacted
  id     int64   @required
  email  string  @pii(email) @mask(redact)

Contract: Ids
  id  int64

Contract: Masked
  id     int64
  email  string  @pii(email) @mask(null)

Contract: Two
  email  string  @pii(email) @access(support, sales)
  phone  string  @pii(phone) @access(support)

Contract: Blob
  blob  string  @pii(phone) @access(support)

Contract: WideBlob
  blob  string  @pii(phone) @access(sales)

Contract: Records
  record  string

Contract: GuardedRecords
  record  string  @pii(email) @access(support)
";

/// One scenario reads people with the contract `from` and writes them with `to`. Another one reads
/// `source` with `contract`, and copies it.
fn files(from: &str, to: &str, sink: &str, source: &str, contract: &str) -> Vec<(String, String)> {
    let features = format!(
        "Feature: F\n\nScenario: Writes\n  @source(type=csv, path=\"data/people.csv\", contract={from}) as people\n  @sink({sink}, contract={to})\n\n\
         Scenario: Reads\n  @source({source}, contract={contract}) as rows\n  @sink(type=json, path=\"end/all.jsonl\", contract={contract})\n"
    );
    [
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", &features),
        ("data/people.csv", "id,email\n"),
        ("Runi.toml", ""),
    ]
    .map(|(path, text)| (path.to_owned(), text.to_owned()))
    .into()
}

/// The lost labels in a report.
fn lost_labels(report: CheckReport) -> Vec<Diagnostic> {
    report
        .diagnostics
        .into_iter()
        .filter(|diagnostic| diagnostic.code == "E0504")
        .collect()
}

fn found(files: &[(String, String)]) -> Vec<Diagnostic> {
    let files: Vec<(&str, &str)> = files
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_str()))
        .collect();
    lost_labels(check(&files).1)
}

/// The labels that are lost if people are written to `sink` and read again from `source` with
/// `contract`.
fn lost(sink: &str, source: &str, contract: &str) -> Vec<Diagnostic> {
    found(&files("Person", "Person", sink, source, contract))
}

#[test]
fn different_paths_to_one_file_are_recognised() {
    let csv = "type=csv, path=\"out/r.csv\"";
    for source in [
        "type=csv, path=\"out/r.csv\"",
        "type=csv, path=\"./out//r.csv\"",
        "type=csv, path=\"OUT/R.csv\"",
        "type=csv, path=\"out\"",
        "type=csv, path=\".\"",
        "type=csv, path=\"out/*.csv\"",
        "type=csv, path=\"OUT/*.csv\"",
        "type=csv, path=\"o?t/r.csv\"",
        "type=csv, path=\"**/r.csv\"",
        "type=csv, path=\"{out,in}/r.csv\"",
    ] {
        assert_eq!(lost(csv, source, "Open").len(), 1, "{source}");
    }
    assert_eq!(
        lost(
            "type=csv, path=\"out/[r].csv\"",
            "type=csv, path=\"out/[r].csv\"",
            "Open"
        )
        .len(),
        1
    );
    assert_eq!(
        lost(
            "type=csv, path=\"out/r.csv.gz\"",
            "type=csv, path=\"out\"",
            "Open"
        )
        .len(),
        1
    );
    for source in [
        "type=csv, path=\"out/s.csv\"",
        "type=csv, path=\"else/*.csv\"",
        "type=csv, path=\"ou\"",
        "type=csv, path=\"out/*/r.csv\"",
    ] {
        assert_eq!(lost(csv, source, "Open"), [], "{source}");
    }
    // A source that reads a directory takes the files of its own type.
    assert_eq!(lost(csv, "type=json, path=\"out\"", "Open"), []);
}

#[test]
fn the_files_of_a_delta_table_have_its_labels() {
    for source in [
        "type=delta, path=\"out/d\"",
        "type=parquet, path=\"out/d\"",
        "type=parquet, path=\"out\"",
        "type=parquet, path=\"out/d/part-0.parquet\"",
        "type=parquet, path=\"out/d/*.parquet\"",
        "type=parquet, path=\"out/*/day=1/*.parquet\"",
        "type=parquet, path=\"**/*.parquet\"",
        "type=parquet, path=\"{out/d,x/y}/*.parquet\"",
        "type=json, path=\"out/d/_delta_log/*.json\"",
    ] {
        assert_eq!(
            lost("type=delta, path=\"out/d\"", source, "Open").len(),
            1,
            "{source}"
        );
    }
    assert_eq!(
        lost(
            "type=delta, path=\"out/d\"",
            "type=csv, path=\"out/**/*.csv\"",
            "Open"
        ),
        []
    );
    assert_eq!(
        lost(
            "type=delta, path=\"out/d\"",
            "type=csv, path=\"{x/y,out}/*/*.csv\"",
            "Open"
        ),
        []
    );
    for source in [
        "type=parquet, path=\"out/e/*.parquet\"",
        "type=parquet, path=\"out/*.parquet\"",
        "type=delta, path=\"out\"",
    ] {
        assert_eq!(
            lost("type=delta, path=\"out/d\"", source, "Open"),
            [],
            "{source}"
        );
    }
    let mut files = files(
        "Person",
        "Person",
        "type=delta, table=\"a.d\"",
        "type=parquet, path=\"wh/a/d/*.parquet\"",
        "Open",
    );
    files.last_mut().unwrap().1 = "[env.dev.vars]\nwarehouse = \"./wh/\"\n".to_owned();
    assert_eq!(found(&files).len(), 1);
}

#[test]
fn columns_with_names_are_matched_by_name() {
    for (sink, source) in [
        (
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\", nulls=\"-\"",
        ),
        (
            "type=json, path=\"out/r.jsonl\"",
            "type=json, path=\"out/r.jsonl\"",
        ),
        (
            "type=parquet, path=\"out/r.parquet\"",
            "type=parquet, path=\"out/r.parquet\"",
        ),
        (
            "type=delta, path=\"out/d\"",
            "type=parquet, path=\"out/d/*.parquet\"",
        ),
    ] {
        assert_eq!(lost(sink, source, "Turned"), [], "{source}");
        assert_eq!(lost(sink, source, "Person"), [], "{source}");
        let renamed = lost(sink, source, "Renamed");
        assert_eq!(renamed.len(), 1, "{source}");
        assert_eq!(
            renamed[0].message,
            "`Person.email` has the label `@pii(email)`, but is read as `Renamed.mail` without it"
        );
    }
    assert_eq!(
        found(&files(
            "Person",
            "Redacted",
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\"",
            "Open"
        )),
        []
    );
}

#[test]
fn columns_without_names_are_matched_by_position() {
    let bare = "type=csv, path=\"out/r.csv\", header=false";
    assert_eq!(lost(bare, bare, "Positions"), []);
    let found = lost(bare, bare, "Turned");
    assert_eq!(found.len(), 1);
    assert_eq!(
        found[0].message,
        "`Person.email` has the label `@pii(email)`, but is read as `Turned.id` without it"
    );
    assert!(
        found[0]
            .notes
            .iter()
            .any(|note| note.contains("by position")),
        "{:?}",
        found[0].notes
    );
}

#[test]
fn columns_that_cannot_be_matched_may_contain_any_value() {
    for (sink, source) in [
        (
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\", header=false",
        ),
        (
            "type=csv, path=\"out/r.csv\", header=false",
            "type=csv, path=\"out/r.csv\"",
        ),
        (
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\", delimiter=\";\"",
        ),
        (
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\", quote=\"~\"",
        ),
        (
            "type=csv, path=\"out/r.csv\"",
            "type=csv, path=\"out/r.csv\", quote=none",
        ),
        (
            "type=csv, path=\"out/r.csv\"",
            r#"type=csv, path="out/r.csv", escape="\\""#,
        ),
        (
            "type=json, path=\"out/r.jsonl\"",
            "type=csv, path=\"out/r.jsonl\", header=false, quote=\"~\"",
        ),
        (
            "type=parquet, path=\"out/r.parquet\"",
            "type=csv, path=\"out/r.parquet\"",
        ),
        (
            "type=delta, path=\"out/d\"",
            "type=json, path=\"out/d/_delta_log/*.json\"",
        ),
    ] {
        for contract in ["Raw", "Positions", "Person"] {
            let found = lost(sink, source, contract);
            assert_eq!(found.len(), 1, "{source} {contract}");
            assert!(
                found[0]
                    .notes
                    .iter()
                    .any(|note| note.contains("any column may contain any of its values")),
                "{:?}",
                found[0].notes
            );
        }
        assert_eq!(lost(sink, source, "Guarded"), [], "{source}");
    }
    // A column with values of two categories needs one of the labels, and only people who may see
    // both may read it.
    let (sink, source) = (
        "type=json, path=\"out/r.jsonl\"",
        "type=csv, path=\"out/r.jsonl\", header=false, delimiter=tab",
    );
    assert_eq!(found(&files("Two", "Two", sink, source, "Blob")), []);
    assert_eq!(
        found(&files("Two", "Two", sink, source, "WideBlob")).len(),
        1
    );
}

#[test]
fn a_quarantine_of_raw_records_has_the_labels_of_its_sources() {
    let files = |raw: bool, source: &str, contract: &str| {
        let sink = "type=csv, path=\"out/r.csv\"";
        let mut files = files("Person", "Person", sink, source, contract);
        files[1].1 = files[1]
            .1
            .replace("Scenario: Writes", "@herd(h)\nScenario: Writes")
            .replace(
                "\n\nScenario: Reads",
                "\n  @sink(type=json, path=\"out/q.jsonl\", on=invalid)\n\nScenario: Reads",
            );
        files.push((
            "herds/h.herd".to_owned(),
            format!("name = \"h\"\n[permissions]\nraw_quarantine = {raw}\n"),
        ));
        found(&files)
    };
    let found = files(true, "type=json, path=\"out/q.jsonl\"", "Records");
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(
        found[0].message,
        "`Person.email` has the label `@pii(email)`, but is read as `Records.record` without it"
    );
    assert!(
        found[0]
            .notes
            .iter()
            .any(|note| note.contains("allows raw records")),
        "{:?}",
        found[0].notes
    );
    assert_eq!(
        files(true, "type=json, path=\"out/q.jsonl\"", "GuardedRecords"),
        []
    );
    assert_eq!(
        files(true, "type=csv, path=\"out/q.jsonl\"", "Raw").len(),
        1
    );
    assert_eq!(
        files(true, "type=json, path=\"out/q.jsonl\"", "Open"),
        [],
        "the quarantine has no column `email`"
    );
    assert_eq!(
        files(false, "type=json, path=\"out/q.jsonl\"", "Records"),
        []
    );
}

#[test]
fn sources_that_read_the_same_file_need_the_same_labels() {
    let lost = |one: &str, first: &str, two: &str, second: &str| {
        let features = format!(
            "Feature: F\n\nScenario: One\n  @source({one}, contract={first}) as a\n  @sink(type=json, path=\"end/a.jsonl\", contract={first})\n\n\
             Scenario: Two\n  @source({two}, contract={second}) as b\n  @sink(type=json, path=\"end/b.jsonl\", contract={second})\n"
        );
        lost_labels(
            check(&[
                ("contracts/c.contract", CONTRACTS),
                ("features/f.dsl", &features),
            ])
            .1,
        )
    };
    let file = "type=csv, path=\"data/people.csv\"";
    let found = lost(file, "Person", file, "Open");
    assert_eq!(found.len(), 1);
    assert_eq!(
        found[0].message,
        "`Person.email` has the label `@pii(email)`, but is read as `Open.email` without it"
    );
    assert!(
        found[0]
            .labels
            .iter()
            .any(|label| label.message == "read with the label"),
        "{:?}",
        found[0].labels
    );
    for same in [
        "type=csv, path=\"DATA/people.csv\"",
        "type=csv, path=\"data\"",
        "type=csv, path=\".\"",
        "type=csv, path=\"data/*.csv\"",
        "type=csv, path=\"data/p*\"",
        "type=csv, path=\"**/people.csv\"",
    ] {
        assert_eq!(lost(file, "Person", same, "Open").len(), 1, "{same}");
        assert_eq!(lost(same, "Person", file, "Open").len(), 1, "{same}");
        assert_eq!(
            lost(same, "Person", "type=csv, path=\"data/pe*e.csv\"", "Open").len(),
            1,
            "{same}"
        );
    }
    let table = "type=delta, path=\"lake/t\"";
    assert_eq!(
        lost(
            table,
            "Person",
            "type=parquet, path=\"lake/t/*.parquet\"",
            "Open"
        )
        .len(),
        1
    );
    assert_eq!(
        lost(
            "type=parquet, path=\"lake/t/*.parquet\"",
            "Person",
            table,
            "Open"
        )
        .len(),
        1
    );
    for other in [
        "type=csv, path=\"data/people2.csv\"",
        "type=csv, path=\"data/q*.csv\"",
        "type=json, path=\"data\"",
        "type=csv, path=\"dat\"",
    ] {
        assert_eq!(lost(file, "Person", other, "Open"), [], "{other}");
        assert_eq!(lost(other, "Person", file, "Open"), [], "{other}");
    }
    // Valid: the second contract leaves the column out, has the same label, or masks only at a
    // sink.
    for (first, second) in [
        ("Person", "Ids"),
        ("Person", "Turned"),
        ("Redacted", "Masked"),
    ] {
        assert_eq!(lost(file, first, file, second), [], "{first} {second}");
    }
    assert_eq!(lost(file, "Masked", file, "Open").len(), 1);
    assert_eq!(
        lost(
            file,
            "Person",
            "type=csv, path=\"data/people.csv\", header=false",
            "Raw"
        )
        .len(),
        1
    );
}

#[test]
fn a_scenario_that_reads_its_own_output_is_checked() {
    let features = "Feature: F\n\nScenario: Circle\n  @source(type=csv, path=\"out\", contract=Open) as rows\n  @sink(type=csv, path=\"out/r.csv\", contract=Person)\n";
    assert_eq!(
        lost_labels(
            check(&[
                ("contracts/c.contract", CONTRACTS),
                ("features/f.dsl", features)
            ])
            .1
        )
        .len(),
        1
    );
}

#[cfg(unix)]
#[test]
fn links_are_followed() {
    use std::os::unix::fs::symlink;
    let check = |sink: &str, source: &str, more: &str| {
        let dir = tempfile::tempdir().unwrap();
        let mut files = files("Person", "Person", sink, source, "Open");
        files.last_mut().unwrap().1 = more.replace("ROOT", dir.path().to_str().unwrap());
        for (path, text) in &files {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        // The links lead to files that do not exist yet.
        symlink("out", dir.path().join("alias")).unwrap();
        symlink("../alias/r.csv", dir.path().join("data/linked.csv")).unwrap();
        lost_labels(
            Workspace::open(dir.path(), None)
                .unwrap()
                .check(engine)
                .unwrap(),
        )
        .len()
    };
    let csv = "type=csv, path=\"out/r.csv\"";
    for source in [
        "alias/r.csv",
        "alias",
        "alias/*.csv",
        "data/linked.csv",
        "data/l*.csv",
        "data",
        "**/linked.csv",
    ] {
        assert_eq!(
            check(csv, &format!("type=csv, path=\"{source}\""), ""),
            1,
            "{source}"
        );
    }
    assert_eq!(
        check("type=csv, path=\"alias/r.csv\"", csv, ""),
        1,
        "the sink writes through the link"
    );
    assert_eq!(
        check(
            csv,
            "type=csv, path=\"in.csv\"",
            "[env.dev.sources.rows]\npath = \"ROOT/out/r.csv\"\n"
        ),
        1,
        "an absolute path"
    );
    assert_eq!(check(csv, "type=csv, path=\"data/q*.csv\"", ""), 0);
}

/// Whether a source at `unlabeled` loses the labels of a source at `labeled`. Each is the URL of a
/// file, or that of a database followed by a space and a table.
fn shares_labels(labeled: &str, unlabeled: &str) -> bool {
    let mut manifest = String::new();
    let mut features = "Feature: F\n".to_owned();
    for (name, location, contract) in [("a", labeled, "Person"), ("b", unlabeled, "Open")] {
        let source = match location.split_once(' ') {
            Some((url, table)) => {
                manifest += &format!("[env.dev.connections.{name}]\nurl = \"{url}\"\n");
                let ty = if url.starts_with("adbc") {
                    "adbc"
                } else {
                    "postgres"
                };
                format!("type={ty}, connection={name}, table=\"{table}\"")
            }
            None => format!("type=csv, path=\"{location}\""),
        };
        features += &format!(
            "\nScenario: Copy {name}\n  @source({source}, contract={contract}) as rows\n  \
             @sink(type=json, path=\"out/{name}.jsonl\", contract={contract})\n"
        );
    }

    let files = [
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", features.as_str()),
        ("Runi.toml", manifest.as_str()),
    ];
    !lost_labels(check(&files).1).is_empty()
}

#[test]
fn labels_follow_the_spellings_of_an_address() {
    for (one, other) in [
        ("https://a.com/x/r.csv", "https://A.com.:443/x/%72.csv"),
        ("https://a.com/x/r.csv", "http://a.com/y/../x/r.csv#top"),
        ("s3://lake/r.csv", "s3a://lake/r.csv"),
        (
            "az://lake/r.csv",
            "abfss://lake@a.dfs.core.windows.net/r.csv",
        ),
        (
            "postgres://localhost/crm t",
            "postgresql://ann@127.0.0.1:5432/%63rm public.t",
        ),
        ("postgres://db/crm sales.t", "adbc+postgresql://db/crm t"),
        (
            "adbc+flightsql://db:443 sales.t",
            "adbc+flightsql+grpc://ann@DB T",
        ),
        ("adbc+mysql://db/shop t", "adbc+mysql://db/crm shop.t"),
    ] {
        assert!(shares_labels(one, other), "{other}");
        assert!(shares_labels(other, one), "{one}");
    }

    for (one, other) in [
        ("https://a.com/r.csv", "https://a.com:8443/r.csv"),
        ("s3://lake/r.csv", "s3://lake/%72.csv"),
        ("postgres://db/crm t", "postgres://db:5433/crm t"),
        ("adbc+flightsql://db sales.t", "adbc+flightsql://db hr.t"),
    ] {
        assert!(!shares_labels(one, other), "{other}");
    }
}
