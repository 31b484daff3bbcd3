//! Tests of changed features in environments whose settings stay the same.

use super::support::{CONTRACTS, diff};
use runi_diff::{FindingDecision, WorkspaceDiff};

const FEATURE: &str = r#"Feature: Trades

Scenario: Brief
  @source(type=csv, path="data/trades.csv", contract=TradeBrief) as trades
  @sink(type=csv, path="out/brief.csv", contract=TradeBrief, name=brief)
  @alert(on=invalid, to=desk)
"#;

const MANIFEST: &str = r#"[env.dev.alerts]
desk = "out/alerts.jsonl"
[env.prod.alerts]
desk = "out/alerts.jsonl"
[env.prod.vars]
dir = "out"
[env.prod.sources.trades]
path = "data/archive.csv"
[env.prod.sinks.brief]
path = "out/prod.csv"
"#;

/// Compares a feature and `Runi.toml` with edited versions.
fn edited(feature: [&str; 2], manifest: [&str; 2]) -> WorkspaceDiff {
    assert!(FEATURE.contains(feature[0]) && MANIFEST.contains(manifest[0]));
    let (new, new_manifest) = (
        FEATURE.replace(feature[0], feature[1]),
        MANIFEST.replace(manifest[0], manifest[1]),
    );
    let files = |feature, manifest| {
        [
            ("contracts/all.contract", CONTRACTS),
            ("features/trades.dsl", feature),
            ("Runi.toml", manifest),
        ]
    };
    diff(&files(FEATURE, MANIFEST), &files(&new, &new_manifest))
}

fn to_review(diff: &WorkspaceDiff) -> Vec<String> {
    let findings = diff
        .findings()
        .filter(|finding| finding.decision != FindingDecision::Allowed);
    findings
        .map(|finding| format!("{} {}", finding.change.rule.id, finding.change.message))
        .collect()
}

#[test]
fn a_renamed_source_or_sink_loses_its_settings() {
    let found = to_review(&edited([") as trades", ") as deals"], ["", ""]));
    let wanted = "W010 the source `deals` is now read from `data/trades.csv` instead of `data/archive.csv`, in the environment `prod`";
    assert_eq!(found, [wanted]);
    let found = to_review(&edited(["name=brief", "name=short"], ["", ""]));
    let wanted = "R003 the sink `short` now writes to `out/brief.csv` instead of `out/prod.csv`, in the environment `prod`";
    assert!(found.contains(&wanted.to_owned()), "{found:#?}");
}

#[test]
fn a_change_that_all_environments_share_is_reported_once() {
    let found = to_review(&edited(
        [
            "contract=TradeBrief) as trades",
            "contract=TradeBrief) as trades\n  @step(name=Some)\n    @do keep where id <> 'x'",
        ],
        ["", ""],
    ));
    assert_eq!(found, ["W003 the step `Some` was added"]);
}

#[test]
fn a_variable_that_an_environment_lacks_is_an_error() {
    let diff = edited(
        [
            "out/brief.csv\", contract=TradeBrief, name=brief",
            "${place}/brief.csv\", contract=TradeBrief, name=short",
        ],
        [
            "[env.dev.alerts]",
            "[env.dev.vars]\nplace = \"out\"\n[env.dev.alerts]",
        ],
    );
    assert!(diff.is_denied(), "{:#?}", to_review(&diff));
}

#[test]
fn the_destinations_of_alerts_count_in_each_environment() {
    let moved = [
        "[env.prod.alerts]\ndesk = \"out/alerts.jsonl\"",
        "[env.prod.alerts]\ndesk = \"out/other.jsonl\"",
    ];
    let wanted =
        "V025 `out/alerts.jsonl` no longer gets alerts on `invalid`, in the environment `prod`";
    assert_eq!(to_review(&edited(["", ""], moved)), [wanted]);
}

#[test]
fn settings_outside_of_plans_are_compared() {
    let manifest = format!(
        "{MANIFEST}[env.prod.stores]\nAWS_REGION = \"a\"\n[env.prod.connections.db]\nurl = \"postgres://u@db/a\"\n[env.al]\noutputs = \"al\"\n[env.al.alerts]\ndesk = \"a.jsonl\"\n"
    );
    let herd = "name = \"fin\"\n[approvals]\nrequired = 2\n[isolation]\nnetwork = false\n";
    for (from, to, wanted) in [
        (
            "REGION = \"a",
            "REGION = \"b",
            "P004 the settings of the environment `prod` changed: `stores.AWS_REGION`",
        ),
        (
            "[env.al]",
            "[env.al]\nstaging = \"s3://lake/staging\"",
            "P004 the settings of the environment `al` changed: `staging`",
        ),
        (
            "u@db",
            "admin@db",
            "P004 the settings of the environment `prod` changed: `connections.db`",
        ),
        (
            "required = 2",
            "required = 0",
            "P004 the settings of the herd `fin` changed: `approvals`",
        ),
        (
            "network = false",
            "network = true",
            "P004 the settings of the herd `fin` changed: `isolation`",
        ),
        (
            "[env.al]",
            "[policy]\nrequire = []\n[env.al]",
            "P004 the settings of the workspace changed: `policy`",
        ),
        (
            "outputs = \"al\"\n",
            "",
            "R003 its outputs now go to the paths of the sinks instead of `al`, in the environment `al`",
        ),
    ] {
        let files = |manifest, herd| {
            [
                ("contracts/all.contract", CONTRACTS),
                ("features/trades.dsl", FEATURE),
                ("Runi.toml", manifest),
                ("herds/fin.herd", herd),
            ]
        };
        assert_eq!(
            to_review(&diff(
                &files(&manifest, herd),
                &files(&manifest.replace(from, to), &herd.replace(from, to))
            )),
            [wanted]
        );
    }
}

#[test]
fn a_changed_sink_target_or_format_breaks_its_consumers() {
    let manifest = "[env.dev.connections.a]\nurl = \"kafka://a:1\"\nregistry = \"http://r\"\n[env.dev.connections.b]\nurl = \"kafka://b:1\"\n[env.prod]\nbase = \"dev\"\n[env.prod.vars]\nx = 1\n";
    let topic = "type=kafka, connection=a, topic=t, format=json";
    for (sink, from, to, rule) in [
        (
            "type=sqlite, path=\"a.db\", table=a",
            "table=a",
            "table=b",
            "R003",
        ),
        (topic, "connection=a", "connection=b", "R003"),
        (topic, "format=json", "format=avro", "R004"),
        (
            "type=delta, path=\"t\", mode=append",
            "x = 1",
            "x = 1\n[env.prod.sinks.brief]\nmode = \"overwrite\"\npath = \"u\"",
            "R007",
        ),
    ] {
        let feature = FEATURE
            .replace("type=csv, path=\"out/brief.csv\"", sink)
            .replace("  @alert(on=invalid, to=desk)\n", "");
        let manifest = if rule == "R007" {
            manifest
        } else {
            manifest.split("[env.prod]").next().unwrap()
        };
        let files = |feature, manifest| {
            [
                ("contracts/all.contract", CONTRACTS),
                ("features/trades.dsl", feature),
                ("Runi.toml", manifest),
            ]
        };
        let found = to_review(&diff(
            &files(&feature, manifest),
            &files(&feature.replace(from, to), &manifest.replace(from, to)),
        ));
        assert_eq!(
            found
                .iter()
                .filter(|finding| finding.starts_with(rule))
                .count(),
            1,
            "{to}: {found:#?}"
        );
    }
}
