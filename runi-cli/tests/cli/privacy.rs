//! Tests what messages and reports say about sensitive data.

use crate::support::Space;

const PERSON: &str = "Contract: Person\n  @version(1.0.0)\n  @owner(crm)\n  @retention(365d)\n\n  id    int64  @required\n  name  string  @pii(name) @access(support)\n  \
                      born  timestamp(UTC)  @pii(birth) @access(support)\n\n  @key(id)\n  @freshness(1h, on=born)\n";
const NAMES: &str = "Contract: Names\n  @version(1.0.0)\n  @owner(crm)\n\n  id    int64\n  name  string  @pii(name) @mask(hash)\n";
const ROWS: &str = "id,name,born\n1,Xanthe,1988-02-17T00:00:00Z\n2,Bo,1961-07-23T00:00:00Z\n";

fn space(scenario: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"people\"\n");
    space.write("contracts/person.contract", PERSON);
    space.write("contracts/names.contract", NAMES);
    space.write("data/people.csv", ROWS);
    let source = "  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n";
    space.write(
        "features/people.dsl",
        format!("Feature: People\n\n@herd(crm)\nScenario: People\n{source}{scenario}"),
    );
    space.write(
        "herds/crm.herd",
        "name = \"crm\"\n\n[roles]\nsupport = [\"@ada\"]\n",
    );
    space
}

const OUTPUTS: &str = "  @sink(type=json, path=\"out/names.jsonl\", contract=Names)
  @sink(type=json, path=\"out/invalid.jsonl\", on=invalid)
  @step(name=Decade)
    @do decade = cast(date_part('year', born) / 10 as int64) * 10
    @do keep id, decade
    @release(born, because=\"a decade identifies nobody\", by=\"@dpo\", until=2999-12-31)
  @sink(type=json, path=\"out/decades.jsonl\")
";

#[test]
fn the_report_shows_where_each_field_goes() {
    let space = space(OUTPUTS);
    space.runi(&["privacy"]).exits(0).stdout_has(&[
        "Person.name",
        "a pseudonym",
        "a derived result, approved by @dpo until 2999-12-31: a decade identifies nobody",
        "nothing (rejected rows show `***`)",
        "Person: 1 year",
        "Purpose: missing; add `purpose = \"…\"` under `[privacy]` in herds/crm.herd",
        "Controller: missing; add `controller = \"…\"` under `[privacy]` in Runi.toml",
    ]);
    space.write(
        "herds/crm.herd",
        "name = \"crm\"\n\n[privacy]\npurpose = \"To answer <questions>\"\nsubjects = [\"customers\"]\nrecipients = []\nmeasures = []\n",
    );
    space.replace(
        "Runi.toml",
        "\"people\"\n",
        "\"people\"\n\n[privacy]\ncontroller = \"Example BV\"\nofficer = \"Ada\"\ntransfers = \"none\"\npurpose = \"Another\"\n",
    );
    let report = space.runi(&["privacy", "--format", "json"]).exits(0).json();
    let activity = &report["activities"][0];
    assert_eq!(
        (activity["name"].as_str(), activity["controller"].as_str()),
        (Some("crm"), Some("Example BV"))
    );
    assert_eq!(activity["missing"].as_array().unwrap().len(), 0);
    assert_eq!(activity["purpose"].as_str(), Some("To answer <questions>"));
    let html = space.runi(&["privacy", "--format", "html"]).exits(0);
    html.stdout_has(&[
        "To answer &lt;questions&gt;",
        "Record of processing activities",
    ]);
}

/// Each output of a field: the file, what it shows, and the output that it comes from.
fn outputs(space: &Space, field: &str) -> Vec<(String, String, String)> {
    let report = space.runi(&["privacy", "--format", "json"]).exits(0).json();
    let field = report["fields"]
        .as_array()
        .unwrap()
        .iter()
        .find(|found| found["field"] == field)
        .unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    field["outputs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|found| {
            (
                text(&found["output"]),
                text(&found["exposure"]["kind"]),
                text(&found["via"]),
            )
        })
        .collect()
}

#[test]
fn fields_are_followed_through_other_scenarios_and_raw_quarantines() {
    let space = space("  @sink(type=json, path=\"out/names.jsonl\", contract=Names)\n");
    let reader = "\nScenario: Second\n  @source(type=json, path=\"out/*.jsonl\", contract=Names) as names\n  @sink(type=json, path=\"later/names.jsonl\", contract=Names)\n";
    space.write("features/second.dsl", format!("Feature: Second\n{reader}"));
    let expected = [
        ("out/names.jsonl", "masked", ""),
        ("later/names.jsonl", "masked", "out/names.jsonl"),
    ];
    let owned = |all: &[(&str, &str, &str)]| {
        all.iter()
            .map(|(a, b, c)| ((*a).to_owned(), (*b).to_owned(), (*c).to_owned()))
            .collect::<Vec<_>>()
    };
    assert_eq!(outputs(&space, "Person.name"), owned(&expected));
    // Without a sink for them, invalid rows are in `.runi`.
    space.write(
        "herds/crm.herd",
        "name = \"crm\"\n\n[permissions]\nraw_quarantine = true\n",
    );
    assert_eq!(
        outputs(&space, "Person.born"),
        owned(&[(".runi/quarantine/people", "quarantine", "")])
    );
}

#[test]
fn examples_of_quarantined_rows_cover_the_rules_and_hide_sensitive_cells() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"crm\"\n");
    space.write(
        "herds/crm.herd",
        "name = \"crm\"\n\n[permissions]\nraw_quarantine = true\n",
    );
    space.write("contracts/a.contract", "Contract: Person\n  name  string  @pii(name) @mask(redact)\n  age   int64   @range(min=0)\n");
    let source = "@source(type=csv, path=\"in.csv\", contract=Person) as people";
    space.write(
        "features/a.dsl",
        format!("Feature: A\n\n@herd(crm)\nScenario: A\n  {source}\n  @sink(type=csv, path=\"out.csv\", contract=Person)\n"),
    );
    space.write(
        "in.csv",
        format!(
            "name,age\n{}Annabel,old\nAnnabel\n",
            "Annabel,-1\n".repeat(50)
        ),
    );
    let done = space.runi(&["run", "--format", "json"]).exits(0);
    assert!(
        !done.stdout.contains("Annabel")
            && space
                .contents(".runi/quarantine")
                .values()
                .all(|text| text.len() > 5000)
    );
    let examples = done.json()["quarantined"].as_array().unwrap().clone();
    let titles: std::collections::BTreeSet<String> = examples
        .iter()
        .map(|example| example["titles"].to_string())
        .collect();
    assert_eq!((examples.len(), titles.len()), (5, 3), "{examples:?}");
    assert!(examples.iter().any(
        |example| example["record"] == r#"{"name":"***","age":"old"}"# && example["line"] == 52
    ));
    assert!(!space.text(".runi/runs/log.jsonl").contains("***"));
}

#[test]
fn a_workspace_without_sensitive_fields_has_an_empty_report() {
    let space = Space::rows("id,name\n1,a\n");
    space
        .runi(&["privacy"])
        .exits(0)
        .stdout_has(&["no scenario uses a sensitive field"]);
}

/// No value of `people.csv` may be in a message or in the run log.
fn assert_silent(space: &Space, code: i32) {
    let done = space.runi(&["run", "-v"]).exits(code);
    let log = space.text(".runi/runs/log.jsonl");

    // A year alone also occurs in digests and durations.
    for value in ["Xanthe", "Bo,", "1988-02", "9999-12", "1961-07", "s old)"] {
        for (location, text) in [
            ("stdout", &done.stdout),
            ("stderr", &done.stderr),
            ("the log", &log),
        ] {
            assert!(!text.contains(value), "`{value}` is in {location}:\n{text}");
        }
    }
}

#[test]
fn messages_have_no_sensitive_values() {
    let keep = "  @step(name=Keep)\n    @do keep id\n  @sink(type=json, path=\"out/ids.jsonl\")\n";
    // How old the newest row is would tell the birthday of the youngest person.
    assert_silent(&space(keep), 0);
    // The value does not fit the type of the sink.
    let fine = space("  @sink(type=json, path=\"out/fine.jsonl\", contract=Fine)\n");
    fine.write(
        "contracts/fine.contract",
        "Contract: Fine\n  @owner(crm)\n  id int64\n  born timestamp(UTC, ns) @pii(birth) @access(support)\n",
    );
    fine.write(
        "data/people.csv",
        "id,name,born\n1,Xanthe,9999-12-31T00:00:00Z\n",
    );
    assert_silent(&fine, 1);
    // The first row takes the place of the header.
    let open = space(keep);
    open.write(
        "contracts/ids.contract",
        "Contract: Ids\n  @owner(crm)\n  @drift(extra=warn, missing=warn)\n  id int64\n",
    );
    open.replace("features/people.dsl", "contract=Person", "contract=Ids");
    open.write(
        "data/people.csv",
        "1,Xanthe,1988-02-17T00:00:00Z\n2,Bo,1961-07-23T00:00:00Z\n",
    );
    assert_silent(&open, 0);
}

/// The name of a directory can be a sensitive value. `since=last` still knows which files it has
/// read.
#[test]
fn paths_have_no_sensitive_values() {
    let space = space(
        "  @step(name=Keep)\n    @do keep id\n  @sink(type=delta, path=\"out/ids\", mode=append)\n",
    );
    space.replace(
        "features/people.dsl",
        "path=\"data/people.csv\"",
        "path=\"data/name=*/*.csv\", since=last",
    );
    space.replace(
        "contracts/person.contract",
        "  @freshness(1h, on=born)\n",
        "",
    );
    let add = |name: &str, id: u8| {
        space.write(
            &format!("data/name={name}/a.csv"),
            format!("id,name,born\n{id},,1988-02-17T00:00:00Z\n"),
        );
    };
    let rows = || {
        let done = space.runi(&["run", "--force", "--format", "json"]).exits(0);
        let (log, runs) = (
            space.text(".runi/runs/log.jsonl"),
            space.runi(&["runs", "--format", "json"]).exits(0).stdout,
        );
        for text in [&done.stdout, &log, &runs] {
            assert!(
                !text.contains("Xanthe") && text.contains("name=***"),
                "{text}"
            );
        }
        done.runs()[0]["inputs"].as_array().unwrap().len()
    };
    add("Xanthe", 1);
    assert_eq!(rows(), 1);
    add("Xanthea", 2);
    assert_eq!(rows(), 1);
    // The same content in another directory is another file.
    add("Xanthes", 2);
    assert_eq!(rows(), 1);
    assert_eq!(space.table("out/ids").len(), 3);
    // A comparison reads the data, too.
    let space = space.committed();
    space.replace(
        "contracts/person.contract",
        "id    int64  @required",
        "id    int64  @required @range(min=5)",
    );
    for format in ["text", "markdown", "json"] {
        let found = space
            .runi(&["diff", "--with-data", "--live", "--format", format])
            .stdout;
        assert!(!found.contains("Xanthe"), "{found}");
    }
}

/// The error of a record that is not JSON would show a part of it.
#[test]
fn malformed_records_show_nothing() {
    let space = space(
        "  @sink(type=json, path=\"out/names.jsonl\", contract=Names)\n  @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n",
    );
    space.replace(
        "features/people.dsl",
        "type=csv, path=\"data/people.csv\"",
        "type=json, path=\"data/people.jsonl\"",
    );
    space.write(
        "data/people.jsonl",
        "{\"id\":1,\"name\":\"Ada\"}\n{\"id\":2,\"name\":\"Ada \"Zoe\" X\"}\n{\"id\":07346100}\n",
    );
    space.runi(&["run"]).exits(0);
    let bad = space.text("out/bad.jsonl");
    assert_eq!(bad.matches("\"is not valid JSON\"").count(), 2, "{bad}");
    assert!(!bad.contains("expected") && !bad.contains("byte"), "{bad}");
}

#[test]
fn an_error_in_another_file_does_not_hide_that_data_is_sensitive() {
    for (file, from, to) in [
        (
            "features/orders.dsl",
            &b"contract=OrderRaw"[..],
            &b"contract=OrderRaww"[..],
        ),
        ("features/orders.dsl", b"type=csv", b"type=cvs"),
        (
            "features/orders.dsl",
            b"contract=OrderRaw",
            b"contrakt=OrderRaw",
        ),
        ("features/orders.dsl", b", contract=OrderRaw", b""),
        ("features/orders.dsl", b"path=\"data", b"pat=\"data"),
        ("features/orders.dsl", b"@source", b"@sourc"),
        ("features/orders.dsl", b"Writes", b"\xC9crit"),
        ("contracts/orders.contract", b"Orders", b"\xC9crit"),
        ("contracts/orders.contract", b"@pii(email)", b"@pi(email)"),
    ] {
        let space = Space::orders();
        space.write(
            "contracts/open.contract",
            "Contract: Open\n  email string\n",
        );
        let source = "@source(type=csv, path=\"data/orders.csv\", contract=Open)";
        space
            .write("features/peek.dsl", format!("Feature: Peek\n\nScenario: Peek\n  {source}\n  @sink(type=csv, path=\"out/peek.csv\")\n"));
        let text = space.bytes(file);
        let at = text
            .windows(from.len())
            .position(|found| found == from)
            .unwrap();
        space.write(file, [&text[..at], to, &text[at + from.len()..]].concat());
        assert_eq!(
            space.runi(&["run", "peek"]).code,
            Some(1),
            "{}",
            String::from_utf8_lossy(to)
        );
    }
}
