//! `fixtures/trades`: only the support output contains personal data.

use crate::flights::assert_counts;
use crate::support::{Space, number, stage};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

fn expected() -> Value {
    serde_json::from_str(include_str!("../../../fixtures/trades/expected.json")).unwrap()
}

fn run_trades() -> (Space, Vec<Value>) {
    let space = Space::fixture("trades");
    let records = space.runi(&["run", "--format", "json"]).exits(0).runs();
    (space, records)
}

#[test]
fn a_run_gives_the_expected_numbers() {
    let (space, records) = run_trades();
    let expected = expected();
    assert_eq!(records.len(), 2);
    for record in &records {
        assert_counts(record, &expected[record["slug"].as_str().unwrap()]);
    }
    for (title, wanted) in expected["validate-and-enrich-trades"]["then"]
        .as_object()
        .unwrap()
    {
        let rules = stage(&records[0], "JoinInstruments:checks")["rules"]
            .as_array()
            .unwrap();
        let rule = rules.iter().find(|rule| rule["title"] == **title).unwrap();
        assert_eq!(rule["rows"], wanted["quarantined"]);
    }
    // Integers, so that the sum is exact.
    let millionths = |text: &str| text.replace('.', "").parse::<i128>().unwrap();
    let trades = space.table("out/silver/trades");
    let total: i128 = trades
        .iter()
        .filter_map(|row| row["notional"].as_deref())
        .map(millionths)
        .sum();
    assert_eq!(
        total,
        millionths(
            expected["validate-and-enrich-trades"]["total_notional"]
                .as_str()
                .unwrap()
        )
    );
    let by_symbol: BTreeMap<String, String> = space
        .table("out/gold/notional_by_symbol.csv")
        .into_iter()
        .map(|row| {
            (
                row["symbol"].clone().unwrap(),
                row["notional"].clone().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        serde_json::json!(by_symbol),
        expected["notional-by-symbol"]["rows"]
    );
    for row in space.table("out/gold/notional_by_symbol.csv") {
        assert_eq!(
            number(&row, "trades"),
            expected["notional-by-symbol"]["trades"][row["symbol"].as_deref().unwrap()].as_f64()
        );
    }
    space.runi(&["test"]).exits(0);
}

/// Raw e-mail addresses by trade, normalized as in the scenario.
fn addresses(space: &Space) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for row in space
        .text("data/trades.jsonl")
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
    {
        if let (Some(id), Some(email)) = (row["trade_id"].as_str(), row["email"].as_str()) {
            found.insert(id.to_owned(), email.trim().to_lowercase());
        }
    }
    found
}

#[test]
fn hashes_are_equal_within_a_herd_and_need_its_key() {
    let (space, _) = run_trades();
    let addresses = addresses(&space);
    let mut hash_of: BTreeMap<String, String> = BTreeMap::new();
    let mut address_of: BTreeMap<String, String> = BTreeMap::new();
    let mut shared = 0;
    for row in space.table("out/silver/trades") {
        let (Some(hash), Some(address)) = (
            &row["email"],
            addresses.get(row["trade_id"].as_deref().unwrap()),
        ) else {
            assert!(row["email"].is_none(), "{row:?}");
            continue;
        };
        assert!(hash.len() >= 32 && !hash.contains('@'), "{hash}");
        let known = hash_of
            .entry(address.clone())
            .or_insert_with(|| hash.clone());
        assert_eq!(known, hash, "the same address has one hash");
        shared += usize::from(
            address_of
                .insert(hash.clone(), address.clone())
                .is_some_and(|before| before == *address),
        );
    }
    assert_eq!(
        hash_of.len(),
        address_of.len(),
        "two addresses never share a hash"
    );
    assert!(shared > 0, "the fixture has traders who trade twice");
    // Without a key, a list of addresses would be enough to reverse the hashes.
    for (address, hash) in &hash_of {
        for guess in [plain_sha256(address), plain_blake3(address)] {
            assert!(
                !hash.contains(&guess) && !guess.contains(hash.as_str()),
                "{address} is hashed without a key"
            );
        }
    }

    // Another workspace generates another key, so its hashes are different.
    let (other, _) = run_trades();
    let hashes = |space: &Space| -> BTreeSet<String> {
        space
            .table("out/silver/trades")
            .into_iter()
            .filter_map(|row| row["email"].clone())
            .collect()
    };
    assert!(hashes(&space).is_disjoint(&hashes(&other)));

    // The same key gives the same hashes.
    let before = hashes(&space);
    space.runi(&["run", "--force"]).exits(0);
    assert_eq!(hashes(&space), before);
}

fn plain_sha256(text: &str) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::digest(text.as_bytes()))
}

fn plain_blake3(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex().to_string()
}

#[test]
fn personal_data_is_only_in_the_support_output() {
    let (space, _) = run_trades();
    let shown = space.runi(&["run", "-vv", "--force"]).exits(0);
    let mut people: BTreeSet<String> = BTreeSet::new();
    for row in space
        .text("data/trades.jsonl")
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
    {
        people.extend(
            ["trader", "email", "account"]
                .iter()
                .filter_map(|name| row[*name].as_str())
                .filter(|text| text.len() > 5)
                .map(str::to_owned),
        );
        people.extend(
            row["email"]
                .as_str()
                .map(|email| email.trim().to_lowercase()),
        );
    }
    assert!(people.len() > 500);
    let mut files: BTreeMap<String, Vec<u8>> = space.contents("out");
    files.extend(space.contents(".runi"));
    files.retain(|path, _| !path.starts_with("out/support/"));
    files.insert("stdout".to_owned(), shown.stdout.into_bytes());
    files.insert("stderr".to_owned(), shown.stderr.into_bytes());
    for path in [
        "out/dlq/trades.jsonl",
        "out/alerts/finance.jsonl",
        ".runi/runs/log.jsonl",
    ] {
        assert!(files.contains_key(path), "{path}");
    }
    for (path, bytes) in &files {
        // Parquet pages are compressed, so the rows are read.
        let plain = if path.ends_with(".parquet") {
            format!("{:?}", space.table(path)).into_bytes()
        } else {
            bytes.clone()
        };
        let text = String::from_utf8_lossy(&plain);
        let leaked = people.iter().find(|person| text.contains(person.as_str()));
        assert_eq!(leaked, None, "{path}");
        // Files in `.runi` may contain the addresses of owners of contracts.
        assert!(
            !path.starts_with("out/") || !text.contains("@example.com"),
            "{path}"
        );
    }
    // The output for the role `support` contains personal data, so this search can find some.
    let support = format!("{:?}", space.table("out/support/trades.parquet"));
    assert!(
        people
            .iter()
            .any(|person| support.contains(person.as_str()))
    );
}

#[test]
fn the_quarantine_hides_personal_data() {
    let (space, records) = run_trades();
    let rows = space.json_lines("out/dlq/trades.jsonl");
    assert_eq!(rows.len(), 196);
    for row in &rows {
        assert_eq!(row["run_id"], records[0]["run_id"]);
        assert!(
            row["rules"]
                .as_array()
                .is_some_and(|rules| !rules.is_empty()),
            "{row:?}"
        );
        assert_eq!(
            row["titles"].as_array().unwrap().len(),
            row["rules"].as_array().unwrap().len()
        );
        let record: Value = serde_json::from_str(row["record"].as_str().unwrap()).unwrap();
        assert!(
            record["trader"]
                .as_str()
                .is_none_or(|name| !name.contains(' ')),
            "{record}"
        );
    }
    let at_source: Vec<_> = rows.iter().filter(|row| row["stage"] == "trades").collect();
    assert_eq!(at_source.len(), 120);
    let input: Vec<String> = space
        .text("data/trades.jsonl")
        .lines()
        .map(str::to_owned)
        .collect();
    for row in at_source {
        assert!(
            row["contract"]
                .as_str()
                .unwrap()
                .starts_with("TradeRaw@blake3:")
        );
        assert_eq!(
            (row["source"].as_str(), row["file"].as_str()),
            (Some("trades"), Some("data/trades.jsonl"))
        );
        let line = row["line"].as_u64().unwrap() as usize;
        let record: Value = serde_json::from_str(row["record"].as_str().unwrap()).unwrap();
        // A cell that cannot be parsed may contain anything, so the whole row is hidden.
        if let Some(id) = record["trade_id"].as_str().filter(|id| *id != "***") {
            assert!(
                input[line - 1].contains(id),
                "line {line} is not trade {id}"
            );
        }
    }
}

#[test]
fn alerts_contain_counts_but_no_rows() {
    let (space, records) = run_trades();
    let alerts = space.json_lines("out/alerts/finance.jsonl");
    assert_eq!(alerts.len(), 1, "only `invalid` caused an alert");
    assert_eq!(
        (alerts[0]["on"].as_str(), &alerts[0]["run_id"]),
        (Some("invalid"), &records[0]["run_id"])
    );
    assert_eq!(
        alerts[0]["messages"][0],
        "120 rows were quarantined at `trades`"
    );
    space.replace("features/trades.dsl", "max_invalid=10%", "max_invalid=1%");
    space.runi(&["run"]).exits(1);
    let alerts = space.json_lines("out/alerts/finance.jsonl");
    let on: Vec<&str> = alerts
        .iter()
        .map(|alert| alert["on"].as_str().unwrap())
        .collect();
    assert_eq!(on, ["invalid", "quality", "invalid"]);
    assert!(
        alerts[1]["messages"][0]
            .as_str()
            .unwrap()
            .contains("120 of 2000")
    );
}

#[test]
fn an_undelivered_alert_shows_in_the_run_list_and_the_dashboard() {
    let (space, _) = run_trades();
    space.replace(
        "Runi.toml",
        "out/alerts/finance.jsonl",
        "http://127.0.0.1:1/hook",
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space
            .runi(&["runs"])
            .exits(0)
            .stdout
            .matches("succeeded (an alert could not be sent)")
            .count(),
        1
    );
    space.runi(&["dashboard", "--out", "site"]).exits(0);
    let pages = space
        .contents("site")
        .into_values()
        .map(|page| String::from_utf8(page).unwrap());
    assert_eq!(
        pages
            .filter(|page| page.contains("The alert on <code>invalid</code> could not be sent"))
            .count(),
        1
    );
}

#[test]
fn a_missing_secret_is_reported_with_its_name() {
    let space = Space::fixture("trades");
    space.replace(
        "Runi.toml",
        "/srv/trades/incoming/*.jsonl",
        "data/trades.jsonl",
    );
    space.replace(
        "Runi.toml",
        "/srv/trades/silver/trades",
        "out/silver/trades",
    );
    space.replace(
        "Runi.toml",
        "https://alerts.example.com/finance",
        "out/alerts/prod.jsonl",
    );
    space.runi(&["run", "--env", "prod"]).exits(4).stderr_has(&[
        "E0808",
        "secret://finance/mask-key",
        "FINANCE_MASK_KEY",
    ]);
    let done = space
        .command(&["run", "--env", "prod"])
        .env("FINANCE_MASK_KEY", "short")
        .output()
        .unwrap();
    crate::support::CommandResult::new(done, &["run"])
        .exits(4)
        .stderr_has(&["at least 16"]);
    let key = "a key of more than sixteen bytes";
    let done = space
        .command(&["run", "--env", "prod"])
        .env("FINANCE_MASK_KEY", key)
        .output()
        .unwrap();
    crate::support::CommandResult::new(done, &["run"]).exits(0);
    for (path, bytes) in space
        .contents("out")
        .into_iter()
        .chain(space.contents(".runi"))
    {
        assert!(
            !bytes
                .windows(key.len())
                .any(|window| window == key.as_bytes()),
            "{path} contains the key"
        );
    }
}
