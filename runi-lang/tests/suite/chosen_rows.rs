//! Rows that were selected by sensitive data, and rules that select none.

use crate::support::{check, codes};

const CONTRACTS: &str = "
Contract: Person
  id       int64   @required
  country  string
  wage     int64   @required @pii(wage) @access(hr)

Contract: Wages
  id    int64  @required
  wage  int64  @required @pii(wage) @access(hr)

Contract: Ids
  id  int64  @required
";

const STRICT: &str = "name = \"strict\"\n[privacy]\ninference = \"deny\"\n";
const DENY: &str = "[privacy]\ninference = \"deny\"\n";

/// The codes of these scenarios.
fn found(scenarios: &str, contracts: &str, manifest: &str) -> Vec<String> {
    let feature = format!("Feature: F\n{scenarios}");
    let contracts = format!("{CONTRACTS}{contracts}");
    let files = [
        ("Runi.toml", manifest),
        ("herds/strict.herd", STRICT),
        ("contracts/c.contract", &contracts),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
        ("golden/p.csv", ""),
        ("golden/a.jsonl", ""),
    ];
    let mut codes = codes(&check(&files).1);
    codes.retain(|code| code.contains("05"));
    codes
        .iter()
        .map(|code| code.rsplit(':').next().unwrap_or_default().to_owned())
        .collect()
}

/// A scenario that reads a file of IDs with these lines after its source.
fn reader(herd: &str, name: &str, source: &str, lines: &str) -> String {
    format!("\n{herd}Scenario: {name}\n  @source({source}, contract=Ids) as rows\n{lines}")
}

/// The sink of the first scenario does not contain the wage.
#[test]
fn chosen_rows_stay_chosen_without_the_field() {
    let first = "\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do keep where wage > 50\n    \
                 @do keep id\n  @sink(type=csv, path=\"out/a.csv\")\n";
    let sink = "  @sink(type=csv, path=\"out/b.csv\")\n";
    let strict = "@herd(strict)\n";
    let source = "type=csv, path=\"out/a.csv\"";
    assert_eq!(
        found(
            &format!("{first}{}", reader(strict, "B", source, sink)),
            "",
            ""
        ),
        ["W0501", "E0501"]
    );
    assert_eq!(
        found(
            &format!(
                "{first}{}",
                reader(
                    strict,
                    "B",
                    "type=csv, path=\"out/*.csv\"",
                    "  @sink(type=json, path=\"o/b.jsonl\")\n"
                )
            ),
            "",
            ""
        ),
        ["W0501", "E0501"]
    );
    // Over a scenario that allows it.
    let third = reader(
        strict,
        "C",
        "type=csv, path=\"out/b.csv\"",
        "  @sink(type=csv, path=\"out/c.csv\")\n",
    );
    assert_eq!(
        found(
            &format!("{first}{}{third}", reader("", "B", source, sink)),
            "",
            ""
        ),
        ["W0501", "W0501", "E0501"]
    );
    // Where it is an error already, its readers have none.
    assert_eq!(
        found(
            &format!("{first}{}", reader("", "B", source, sink)),
            "",
            DENY
        ),
        ["E0501"]
    );
    // Alerts count rows, too.
    let alert = "  @sink(type=csv, path=\"out/b.csv\")\n  @quality(min_rows=9)\n  @alert(on=quality, to=\"alerts.jsonl\")\n";
    assert_eq!(
        found(
            &format!("{first}{}", reader(strict, "B", source, alert)),
            "",
            ""
        ),
        ["W0501", "E0501"]
    );
    // A release in the first scenario is enough.
    let released = first.replace(
        "  @sink",
        "    @release(wage, because=\"a\", by=\"@b\")\n  @sink",
    );
    assert_eq!(
        found(
            &format!("{released}{}", reader(strict, "B", source, sink)),
            "",
            ""
        ),
        [] as [&str; 0]
    );
    // The rows of another column show nothing.
    let open = first.replace("wage > 50", "country = 'NL'");
    assert_eq!(
        found(
            &format!("{open}{}", reader(strict, "B", source, sink)),
            "",
            DENY
        ),
        [] as [&str; 0]
    );
}

#[test]
fn chosen_rows_stay_chosen_in_earlier_outputs_and_quarantines() {
    // What the first sink held before the run.
    let previous = "\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  \
                    @source(type=previous, sink=x, contract=Ids) as old\n  @step(name=K)\n    @do select id from p where wage > 50\n  \
                    @sink(type=csv, path=\"out/a.csv\", contract=Ids, name=x)\n  @step(name=O)\n    @do select id from old\n  \
                    @sink(type=csv, path=\"out/b.csv\", contract=Ids, name=y)\n";
    assert_eq!(found(previous, "", ""), ["W0501", "W0501"]);
    // The rule sets rows aside by the wage.
    let ruled = "\nContract: Ruled\n  id    int64  @required\n  wage  int64  @required @pii(wage) @access(hr)\n  @rule \"even\": wage % 2 = 0\n\n\
                 Contract: Invalid\n  stage  string\n";
    let quarantine = "\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Ruled) as p\n  @sink(type=csv, path=\"out/a.csv\", contract=Wages)\n  \
                      @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n\n@herd(strict)\nScenario: B\n  \
                      @source(type=json, path=\"out/bad.jsonl\", contract=Invalid) as bad\n  @sink(type=json, path=\"out/b.jsonl\")\n";
    assert_eq!(found(quarantine, ruled, ""), ["W0501", "E0501"]);
}

#[test]
fn readers_that_show_the_field_may_show_its_rows() {
    let first = "\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do keep where wage > 50\n    \
                 @do keep id, wage\n  @sink(type=csv, path=\"out/a.csv\", contract=Wages)\n";
    let copy = "\nScenario: B\n  @source(type=csv, path=\"out/a.csv\", contract=Wages) as rows\n  @sink(type=csv, path=\"out/b.csv\", contract=Wages)\n";
    let last = |columns: &str| {
        format!(
            "\nScenario: C\n  @source(type=csv, path=\"out/b.csv\", contract=Wages) as rows\n  @step(name=L)\n    @do keep {columns}\n  @sink(type=csv, path=\"out/c.csv\"{})\n",
            if columns == "id" {
                ""
            } else {
                ", contract=Wages"
            }
        )
    };
    assert_eq!(
        found(&format!("{first}{copy}{}", last("id, wage")), "", DENY),
        [] as [&str; 0]
    );
    assert_eq!(
        found(&format!("{first}{copy}{}", last("id")), "", DENY),
        ["E0501"]
    );
}

/// Which rows have the same key is as public as with `@unique` on the field's line.
#[test]
fn a_key_selects_no_rows_by_its_values() {
    let count = |contract: &str| {
        let scenario = "\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Staff) as staff\n  @step(name=N)\n    \
                        @do select count(*) as n from staff\n  @sink(type=json, path=\"n.jsonl\")\n";
        found(scenario, &format!("\nContract: Staff\n{contract}"), DENY)
    };
    let confidential = "  @classification(confidential)\n  id    int64  @required\n  line  int64  @required\n  at    date   @required\n";
    for key in [
        "@key(id)",
        "@unique(id)",
        "@key(id, duplicates=keep_first)",
        "@key(id, line)",
    ] {
        assert_eq!(
            count(&format!("{confidential}  {key}\n")),
            [] as [&str; 0],
            "{key}"
        );
    }
    let personal = "  id    int64  @required @pii(id) @access(hr)\n  line  int64  @required\n";
    assert_eq!(count(&format!("{personal}  @key(id)\n")), [] as [&str; 0]);
    // These compare other values.
    assert_eq!(count(&format!("{personal}  @key(id, line)\n")), ["E0501"]);
    assert_eq!(
        count(&format!(
            "{confidential}  @key(id, duplicates=keep_last, order=at)\n"
        )),
        ["E0501"]
    );
}

/// For a computed column, a key is a rule about its values.
#[test]
fn a_key_of_computed_values_selects_rows() {
    let contracts = "\nContract: Bands\n  id    int64  @required\n  wage  int64  @required @pii(wage) @access(hr)\n\n\
                     Contract: Band\n  id    int64\n  wage  int64  @pii(wage) @access(hr)\n  @key(wage)\n";
    let scenario = |sink: &str, reader: &str| {
        format!(
            "\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do wage = wage / 100\n    @do keep id, wage\n  \
             @sink(type=json, path=\"a.jsonl\", contract={sink})\n\nScenario: B\n  @source(type=json, path=\"a.jsonl\", contract={reader}) as rows\n  \
             @step(name=I)\n    @do keep id\n  @sink(type=json, path=\"b.jsonl\")\n"
        )
    };
    assert_eq!(
        found(&scenario("Bands", "Bands"), contracts, DENY),
        [] as [&str; 0]
    );
    assert_eq!(
        found(&scenario("Bands", "Band"), contracts, DENY),
        ["E0501"]
    );
}

#[test]
fn a_golden_of_real_rows_reveals_which_rows_exist() {
    let scenario = |golden: &str| {
        format!(
            "\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do keep where wage > 50\n    @do keep id\n  \
             @sink(type=json, path=\"o.jsonl\")\n  @golden({golden}output=\"golden/a.jsonl\")\n"
        )
    };
    let notes = |golden: &str| {
        let feature = format!("Feature: F\n{}", scenario(golden));
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
            ("golden/p.csv", ""),
            ("golden/a.jsonl", ""),
        ];
        let notes = check(&files)
            .1
            .diagnostics
            .into_iter()
            .filter(|found| found.code == "W0501")
            .flat_map(|found| found.notes);
        notes.collect::<Vec<_>>().join("\n")
    };
    assert!(notes("").contains("golden/a.jsonl"), "{}", notes(""));
    assert!(notes("input=\"p.csv\", ").contains("golden/a.jsonl"));
    assert!(!notes("input=\"golden/p.csv\", ").contains("golden/a.jsonl"));
}
