//! Masks that change a value again.

use crate::support::check;

const CONTRACTS: &str = "
Contract: Hashed
  id     int64   @required
  email  string  @pii(email) @mask(hash)

Contract: Encrypted
  id     int64   @required
  email  string  @pii(email) @mask(encrypt)

Contract: Partial
  id     int64   @required
  email  string  @pii(email) @mask(partial, keep=3)

Contract: Plain
  id     int64   @required
  email  string
";

/// The codes of the problems with masked values.
fn codes(feature: &str) -> Vec<String> {
    let found = check(&[
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", feature),
        ("p.csv", ""),
    ])
    .1
    .diagnostics;
    found
        .into_iter()
        .map(|found| found.code)
        .filter(|code| ["W0510", "E0511"].contains(&code.as_str()))
        .collect()
}

#[test]
fn a_second_scenario_does_not_mask_again() {
    for (first, second, expected) in [
        ("Hashed", "Hashed", &["W0510"][..]),
        ("Encrypted", "Hashed", &["W0510"]),
        ("Hashed", "Plain", &[]),
        ("Hashed", "Partial", &[]),
        ("Partial", "Hashed", &[]),
        ("Partial", "Partial", &[]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: One\n  @source(type=csv, path=\"p.csv\", contract={first}) as p\n  @sink(type=csv, path=\"out/a.csv\", contract={first})\n\n\
             Scenario: Two\n  @source(type=csv, path=\"out/*.csv\", contract={second}) as p\n  @sink(type=csv, path=\"b.csv\", contract={second})\n"
        );
        assert_eq!(codes(&feature), expected, "{first} {second}");
    }
}

#[test]
fn earlier_rows_are_not_masked_again() {
    let new = "select id, email from p where";
    for (contract, query, expected) in [
        (
            "Hashed",
            "select id, email from old union all select id, email from p",
            &["E0511"][..],
        ),
        (
            "Partial",
            "select id, email from old union all select id, email from p",
            &[],
        ),
        (
            "Hashed",
            &format!("{new} email not in (select email from old where email is not null)"),
            &["E0511"],
        ),
        (
            "Hashed",
            &format!("{new} id not in (select id from old)"),
            &[],
        ),
        (
            "Hashed",
            &format!("{new} id not in (select id from old where email is not null)"),
            &[],
        ),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: One\n  @source(type=csv, path=\"p.csv\", contract={contract}) as p\n  @source(type=previous, sink=all, contract={contract}) as old\n\
             \x20 @step(name=Both)\n    @do {query}\n  @sink(name=all, type=csv, path=\"out/a.csv\", contract={contract})\n"
        );
        assert_eq!(codes(&feature), expected, "{contract} {query}");
    }
}

#[test]
fn herds_share_a_mask_key_only_on_purpose() {
    let warnings = |masking: &str| {
        let scenario = |herd: &str| {
            format!(
                "\n@herd({herd})\nScenario: Of {herd}\n  @source(type=csv, path=\"p.csv\", contract=Hashed) as p\n  \
                 @sink(type=csv, path=\"out/{herd}.csv\", contract=Hashed)\n"
            )
        };
        let feature = format!("Feature: F\n{}{}", scenario("crm"), scenario("ads"));
        let herds = ["crm", "ads"].map(|herd| format!("name = \"{herd}\"\n{masking}"));

        let (_, report) = check(&[
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", feature.as_str()),
            ("herds/crm.herd", herds[0].as_str()),
            ("herds/ads.herd", herds[1].as_str()),
            ("p.csv", ""),
        ]);
        let found = report.diagnostics.iter();
        found.filter(|found| found.code == "W0512").count()
    };

    assert_eq!(warnings(""), 2);
    assert_eq!(warnings("[masking]\nkey = \"secret://all/mask-key\"\n"), 0);
}
