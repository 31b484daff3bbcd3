//! `runi init --template finance`, and the drift detection that its guide describes.

use crate::support::Space;
use serde_json::{Value, json};

fn finance() -> Space {
    let space = Space::empty();
    space.runi(&["init", "--template", "finance"]).exits(0);
    space
}

fn messages(space: &Space, path: &str) -> Vec<Value> {
    let lines = space.json_lines(path);
    lines.into_iter().map(Value::Object).collect()
}

/// The message in a file that has the string `value` at a JSON Pointer.
#[track_caller]
fn find(space: &Space, path: &str, pointer: &str, value: &str) -> Value {
    messages(space, path)
        .into_iter()
        .find(|message| message.pointer(pointer).and_then(Value::as_str) == Some(value))
        .unwrap_or_else(|| panic!("{path} has no message with {value} at {pointer}"))
}

#[test]
fn the_template_passes_its_own_checks() {
    let space = finance();

    space.runi(&["check", "--deny-warnings"]).exits(0);
    space.runi(&["fmt", "--check"]).exits(0);
    space.runi(&["test"]).exits(0);
}

#[test]
fn messages_are_mapped_or_quarantined() {
    let space = finance();
    space.runi(&["run"]).exits(0);

    let date = "/tradeDate/value";
    let trade = find(&space, "out/cdm/trades.jsonl", date, "2026-03-02");
    let lot = &trade["tradeLot"][0]["priceQuantity"][0];
    assert_eq!(lot["price"][0]["value"]["value"].as_f64(), Some(42.15));
    assert_eq!(lot["quantity"][0]["value"]["value"].as_f64(), Some(500.0));
    assert_eq!(
        lot["observable"]["value"]["Asset"]["Instrument"]["Security"],
        json!({
            "identifier": [{"identifier": {"value": "ZZ0000000016"}, "identifierType": "ISIN"}],
            "instrumentType": "Equity",
        })
    );

    let person = find(&space, "out/cdm/persons.jsonl", "/firstName", "Joost");
    assert_eq!(person["surname"], "van Dijk");

    for (file, rule) in [
        ("cdm_parties", "rule:LEIs are well formed"),
        ("cdm_persons", "rule:NaturalPerson.NameOrIdChoice"),
        ("cdm_securities", "rule:Security.EquitySubType"),
        (
            "cdm_trades",
            "range:tradeLot[].priceQuantity[].price[].value.value",
        ),
        ("fdc3_contacts", "then:has a first name and a surname"),
        ("fdc3_instruments", "format:id.ISIN"),
        ("fdc3_organizations", "then:has an LEI"),
        ("fdc3_trades", "then:has an execution"),
    ] {
        let rejected = messages(&space, &format!("out/quarantine/{file}.jsonl"));
        assert_eq!(rejected.len(), 1, "{file}");
        assert_eq!(rejected[0]["rules"], json!([rule]), "{file}");
    }

    let quarantine = space.text("out/quarantine/cdm_persons.jsonl");
    assert!(!quarantine.contains("Lindqvist"), "{quarantine}");

    // Neither standard's schemas allow `null`.
    for folder in ["out/cdm", "out/fdc3"] {
        for (name, bytes) in space.contents(folder) {
            let text = String::from_utf8_lossy(&bytes);
            let has_null = name.ends_with(".jsonl") && text.contains("null");
            assert!(!has_null, "{name}: {text}");
        }
    }
}

#[test]
fn a_name_is_split_at_any_whitespace() {
    let space = finance();
    let contact = json!({
        "type": "fdc3.contact",
        "id": {"email": "ann@example.com"},
        "name": "\tAnn\tLee\n",
    });
    space.write("data/fdc3/contacts.jsonl", format!("{contact}\n"));

    space.runi(&["run", "contacts-to-cdm"]).exits(0);

    let person = find(&space, "out/cdm/persons.jsonl", "/firstName", "Ann");
    assert_eq!(person["surname"], "Lee");
}

#[test]
fn messages_survive_a_round_trip_through_cdm() {
    let space = finance();
    space.runi(&["run"]).exits(0);
    for name in ["parties", "persons", "securities", "trades"] {
        let mapped = space.bytes(&format!("out/cdm/{name}.jsonl"));
        space.write(&format!("data/cdm/{name}.jsonl"), mapped);
    }

    space.runi(&["run"]).exits(0);

    for (file, name) in [
        ("contacts", "Joost van Dijk"),
        ("instruments", "Alder Robotics"),
        ("organizations", "North Bank"),
    ] {
        let sent = find(&space, &format!("data/fdc3/{file}.jsonl"), "/name", name);
        let returned = find(&space, &format!("out/fdc3/{file}.jsonl"), "/name", name);
        assert_eq!(returned, sent);
    }

    let uti = "DEMO00NORTHBANK00134T0001";
    let sent = find(&space, "data/fdc3/trades.jsonl", "/id/UTI", uti);
    let returned = find(&space, "out/fdc3/trades.jsonl", "/id/UTI", uti);
    assert_eq!(returned["product"], sent["product"]);
}

const QUOTE_V1: &str = r#"{
  "title": "Quote",
  "type": "object",
  "required": ["kind"],
  "properties": {
    "kind": {"const": "acme.quote"},
    "venue": {
      "type": "object",
      "properties": {"mic": {"type": "string"}, "country": {"type": "string"}}
    }
  }
}"#;

const QUOTE_V2: &str = r#"{
  "title": "Quote",
  "type": "object",
  "required": ["kind"],
  "properties": {
    "kind": {"const": "acme.Quote"},
    "venue": {"type": "object", "properties": {"mic": {"type": "string"}}},
    "size": {"type": "integer"}
  }
}"#;

#[test]
fn drift_between_two_versions_of_a_standard_is_detected() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"standards\"\n");
    space.write("v1.schema.json", QUOTE_V1);
    space.write("v2.schema.json", QUOTE_V2);
    space.runi(&["contract", "gen", "v1.schema.json"]).exits(0);
    let space = space.committed();
    let import = |schema: &str, flag: &str| space.runi(&["contract", "gen", schema, flag]);

    import("v1.schema.json", "--check").exits(0);
    import("v2.schema.json", "--check").exits(3);

    import("v2.schema.json", "--force").exits(0);
    space.runi(&["diff"]).exits(1).stdout_has(&[
        "E004 Quote.kind",
        "F003 Quote.venue.country",
        "F001 Quote.size",
    ]);
}
