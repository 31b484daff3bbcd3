//! Tests of the impact of changes, with the sample workspaces in `fixtures`.

use crate::support::{assert_errors, engine, repository_path};
use runi_diff::ImpactHit;
use runi_diff::impact::{ImpactIndex, WorkspacePlans};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::sql::Influence;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The files of a sample workspace, by path. Data files are empty.
fn sample_files(name: &str) -> BTreeMap<String, String> {
    let root = repository_path("fixtures").join(name);
    let mut files = BTreeMap::new();
    let mut open = vec![root.clone()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let relative = path
                .strip_prefix(&root)
                .unwrap()
                .to_str()
                .unwrap()
                .replace('\\', "/");
            if path.is_dir() {
                if !relative.starts_with("out") && !relative.starts_with('.') {
                    open.push(path);
                }
                continue;
            }
            let is_text = Path::new(&relative).extension().is_some_and(|ext| {
                ["dsl", "contract", "herd", "toml"]
                    .iter()
                    .any(|e| ext == *e)
            });
            files.insert(
                relative,
                if is_text {
                    std::fs::read_to_string(path).unwrap()
                } else {
                    String::new()
                },
            );
        }
    }
    files
}

fn check(files: &BTreeMap<String, String>) -> (Workspace, CheckReport) {
    let files: Vec<(&str, &str)> = files
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_str()))
        .collect();
    crate::support::check(&files)
}

fn plans(files: &BTreeMap<String, String>) -> Vec<Pipeline> {
    let (workspace, report) = check(files);
    assert_errors(&report, &[], "");
    workspace.pipelines(engine().as_ref(), &[]).unwrap()
}

fn columns(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// One line for each hit.
fn to_text(hits: &[ImpactHit]) -> Vec<String> {
    let line = |hit: &ImpactHit| {
        let output = match (&hit.output, &hit.contract) {
            (Some(output), Some(contract)) => format!(" -> {contract}.{output}"),
            (Some(output), None) => format!(" -> {output}"),
            (None, _) => String::new(),
        };
        let how = hit.influence.map_or_else(
            || "rows".to_owned(),
            |influence| format!("{influence:?}").to_lowercase(),
        );
        format!(
            "{} {}:{} [{}] {}{output} ({how})",
            hit.distance, hit.path, hit.line, hit.stage, hit.column
        )
    };
    hits.iter().map(line).collect()
}

#[test]
fn a_column_is_traced_into_computed_columns() {
    let mut files = sample_files("flights");
    let pipelines = plans(&files);
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    let hits = index.contract_hits("Flight", &columns(&["dep_delay"]));
    test_support::assert_snapshot!("flight_dep_delay", to_text(&hits).join("\n"));

    // Each hit has the line of a step, sink or check.
    for hit in &hits {
        let text = files[&hit.path]
            .lines()
            .nth(hit.line as usize - 1)
            .unwrap()
            .trim();
        let wanted = match hit.stage.as_str() {
            "then" => "And it says how late it left",
            "DelayAgrees" | "DelayClass" | "ByCarrierAndDay" | "ByBand" => "@step(name=",
            _ => "@sink(",
        };
        assert!(text.starts_with(wanted), "{hit:?} at `{text}`");
        let has_contract = hit
            .contract
            .as_ref()
            .is_none_or(|contract| text.contains(contract));
        let has_name = wanted != "@step(name=" || text.contains(&hit.stage);
        assert!(has_contract && has_name, "{hit:?} at `{text}`");
    }

    // Without the column, the first consumer does not compile.
    let contract = files.get_mut("contracts/flight.contract").unwrap();
    *contract = contract.replace("  dep_delay       int64           @unit(min)\n", "");
    let (workspace, report) = check(&files);
    assert!(report.has_errors());
    let broken: Vec<&str> = workspace
        .scenarios()
        .filter(|(_, facts)| !facts.is_valid)
        .map(|(_, facts)| facts.name.as_str())
        .collect();
    assert_eq!(broken, ["Clean departures"]);
    assert!(
        hits.iter()
            .any(|hit| hit.scenario == "Clean departures" && hit.distance == 0)
    );
}

/// The compiler computes the lineage of sinks independently, to find leaks.
#[test]
fn hits_agree_with_the_lineage_of_sinks() {
    let engine = engine();
    for name in ["flights", "trades"] {
        let pipelines = plans(&sample_files(name));
        let index = ImpactIndex::new("", &pipelines, engine.as_ref());
        let mut compared = 0;
        for pipeline in &pipelines {
            let contract_of = |view: &str| {
                pipeline
                    .nodes
                    .iter()
                    .find(|node| node.name == view)
                    .and_then(|node| match &node.kind {
                        NodeKind::Source(source) => source
                            .contract
                            .as_ref()
                            .map(|binding| binding.contract.name.clone()),
                        _ => None,
                    })
            };
            let mut expected: BTreeSet<(String, String, String, String, Influence)> =
                BTreeSet::new();
            for sink in &pipeline.lineage {
                for column in &sink.columns {
                    for (from, influence) in &column.from {
                        let contract = contract_of(&from.view).unwrap();
                        expected.insert((
                            contract,
                            from.column.clone(),
                            sink.sink.clone(),
                            column.column.clone(),
                            *influence,
                        ));
                    }
                }
            }
            let mut found = BTreeSet::new();
            for node in pipeline
                .nodes
                .iter()
                .filter(|node| matches!(node.kind, NodeKind::Source(_)))
            {
                let contract = contract_of(&node.name).unwrap();
                for column in node.schema.names() {
                    for hit in index.contract_hits(&contract, &columns(&[column])) {
                        if let (0, true, Some(sink), Some(output), Some(influence)) = (
                            hit.distance,
                            hit.scenario == pipeline.scenario,
                            hit.sink,
                            hit.output,
                            hit.influence,
                        ) {
                            found.insert((
                                contract.clone(),
                                column.to_owned(),
                                sink,
                                output,
                                influence,
                            ));
                        }
                    }
                }
            }
            assert_eq!(found, expected, "{}", pipeline.scenario);
            compared += found.len();
        }
        assert!(compared > 20, "{name}: {compared}");
    }
}

#[test]
fn a_column_that_only_selects_rows_has_no_influence() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    // A reference in another contract, and the key of a join.
    let hits = index.contract_hits("Airport", &columns(&["faa"]));
    assert_eq!(
        to_text(&hits),
        [
            "0 features/bronze.dsl:7 [flights] faa (rows)",
            "0 features/silver.dsl:59 [Joined] faa (rows)"
        ]
    );
    // The condition of a sink.
    let hits = index.contract_hits("Flight", &columns(&["dep_time"]));
    let route = hits
        .iter()
        .find(|hit| hit.stage == "cancelled_flight")
        .unwrap();
    assert_eq!((route.sink.as_ref(), route.influence), (None, None));
}

#[test]
fn a_column_without_consumers_has_no_hits() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    for (contract, column) in [
        ("Plane", "engine"),
        ("Plane", "nope"),
        ("Airport", "dst"),
        ("Nope", "x"),
        ("CarrierDay", "late"),
    ] {
        assert_eq!(
            to_text(&index.contract_hits(contract, &columns(&[column]))),
            Vec::<String>::new(),
            "{contract}.{column}"
        );
    }
}

#[test]
fn a_change_of_a_whole_contract_affects_scenarios() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    let scenarios: Vec<String> = index
        .contract_hits("FlightRaw", &[])
        .iter()
        .map(|hit| format!("{} {}", hit.distance, hit.scenario))
        .collect();
    let wanted = [
        "0 Ingest flights",
        "1 Clean departures",
        "2 Join weather and planes",
        "3 Delay by carrier and day",
        "3 Weather and delay",
    ];
    assert_eq!(scenarios, wanted);
}

#[test]
fn nested_fields_are_traced_through_renames() {
    let pipelines = plans(&sample_files("trades"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    test_support::assert_snapshot!(
        "trade_raw_instrument",
        to_text(&index.contract_hits("TradeRaw", &columns(&["instrument.isin", "price"])))
            .join("\n")
    );
}

#[test]
fn the_columns_of_a_reusable_step_are_traced() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    let hits = to_text(&index.step_hits("DelayClass", &[]));
    let wanted = [
        "0 features/silver.dsl:23 [DelayClass]  (rows)",
        "0 features/silver.dsl:28 [flown_flight] delay_class -> FlownFlight.delay_class (identity)",
        "1 features/silver.dsl:82 [departure] delay_class -> Departure.delay_class (identity)",
    ];
    assert_eq!(hits, wanted);
    assert_eq!(
        to_text(&index.step_hits("DelayClass@2", &[])),
        Vec::<String>::new()
    );
    assert_eq!(
        to_text(&index.step_hits("ClockToMinutes", &columns(&["arr_time"])))
            .iter()
            .filter(|hit| hit.contains("arr_minute"))
            .count(),
        1
    );
}

#[test]
fn the_consumers_of_sinks_and_steps_are_found() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    let scenarios = |hits: Vec<ImpactHit>| -> Vec<String> {
        hits.iter()
            .map(|hit| format!("{} {}", hit.distance, hit.scenario))
            .collect()
    };
    let flown = [
        "1 Join weather and planes",
        "2 Delay by carrier and day",
        "2 Weather and delay",
    ];
    assert_eq!(
        scenarios(index.sink_hits("Clean departures", "flown_flight")),
        flown
    );
    assert_eq!(scenarios(index.sink_hits("Clean departures", "")), flown);
    assert_eq!(
        scenarios(index.sink_hits("Clean departures", "cancelled_flight")),
        Vec::<String>::new()
    );
    assert_eq!(
        to_text(&index.stage_hits("Join weather and planes", "GroundSpeed")),
        [
            "0 features/silver.dsl:67 [GroundSpeed]  (rows)",
            "0 features/silver.dsl:82 [departure] ground_speed -> Departure.ground_speed (identity)",
        ]
    );
}

#[test]
fn only_sinks_write_a_contract() {
    let pipelines = plans(&sample_files("flights"));
    let engine = engine();
    let index = ImpactIndex::new("", &pipelines, engine.as_ref());
    assert_eq!(
        to_text(&index.writer_hits("Departure", &columns(&["dep_delay"]))),
        ["0 features/silver.dsl:82 [departure] dep_delay -> Departure.dep_delay (identity)"]
    );
    assert_eq!(index.writer_hits("FlightRaw", &[]), Vec::<ImpactHit>::new());
}

/// The plans of a workspace that copies one file to another.
fn copy(scenario: &str, from: &str, to: &str) -> Vec<Pipeline> {
    let feature = format!(
        "Feature: Copies\n\nScenario: {scenario}\n  Given rows\n  @source(type=csv, path=\"${{in}}\", contract=Row) as rows\n\n  Then they are kept\n  @sink(type=csv, path=\"${{out}}\", contract=Row)\n"
    );
    let manifest = format!("[env.dev.vars]\nin = \"{from}\"\nout = \"{to}\"\n");
    let contract = "Contract: Row\n\n  id  string  @required\n";
    let (workspace, _) = crate::support::check(&[
        ("Runi.toml", &manifest),
        ("contracts/row.contract", contract),
        ("features/copy.dsl", &feature),
    ]);
    workspace.pipelines(engine().as_ref(), &[]).unwrap()
}

fn package(name: &str, directory: &str, pipelines: Vec<Pipeline>) -> WorkspacePlans {
    WorkspacePlans {
        name: name.to_owned(),
        directory: directory.to_owned(),
        pipelines,
    }
}

/// The distance, scenario, package and path of each hit.
fn scenarios(hits: &[ImpactHit]) -> Vec<String> {
    let line = |hit: &ImpactHit| {
        let package = hit
            .package
            .as_ref()
            .map_or(String::new(), |package| format!(" of {package}"));
        format!("{} {}{package} at {}", hit.distance, hit.scenario, hit.path)
    };
    let mut lines: Vec<String> = hits.iter().map(line).collect();
    lines.dedup();
    lines
}

#[test]
fn absolute_paths_connect_workspaces() {
    let engine = engine();
    let own = copy("First", "/srv/in.csv", "/srv/shared.csv");
    let other = package(
        "reports",
        "teams/reports",
        copy("Second", "/srv/shared.csv", "/srv/out.csv"),
    );
    assert_eq!((own.len(), other.pipelines.len()), (1, 1));
    let mut index = ImpactIndex::new("teams/trades", &own, engine.as_ref());
    index.add_package(&other);
    let hits = index.contract_hits("Row", &columns(&["id"]));
    assert_eq!(
        scenarios(&hits),
        [
            "0 First at features/copy.dsl",
            "0 Second of reports at ../reports/features/copy.dsl"
        ]
    );
    assert!(
        hits.iter()
            .all(|hit| hit.influence == Some(Influence::Identity))
    );
}

#[test]
fn relative_paths_belong_to_their_workspace() {
    let engine = engine();
    let own = copy("First", "in.csv", "shared.csv");
    let affected = |directory: &str, from: &str| {
        let other = package("reports", directory, copy("Second", from, "out.csv"));
        let mut index = ImpactIndex::new("teams/trades", &own, engine.as_ref());
        index.add_package(&other);
        scenarios(&index.sink_hits("First", ""))
    };
    assert_eq!(
        affected("teams/reports", "shared.csv"),
        Vec::<String>::new(),
        "the same relative path is another file in another workspace"
    );
    assert_eq!(
        affected("", "teams/trades/shared.csv"),
        ["1 Second of reports at ../../features/copy.dsl"]
    );
    assert_eq!(
        affected("", "teams/*/shared.csv"),
        ["1 Second of reports at ../../features/copy.dsl"]
    );
    assert_eq!(
        affected("teams", "trades/shared.csv"),
        ["1 Second of reports at ../features/copy.dsl"]
    );
    assert_eq!(
        affected("teams/reports", "../trades/shared.csv"),
        Vec::<String>::new(),
        "workspaces cannot use `..`"
    );
}

#[test]
fn workspaces_that_share_files_of_a_contract_are_affected() {
    let engine = engine();
    let own = copy("First", "data/in.csv", "out/first.csv");
    let reader = package(
        "reports",
        "",
        copy("Second", "trades/data/in.csv", "second.csv"),
    );
    let writer = package("feeds", "", copy("Third", "raw.csv", "trades/data/in.csv"));
    let mut index = ImpactIndex::new("trades", &own, engine.as_ref());
    index.add_package(&reader);
    index.add_package(&writer);
    assert_eq!(
        scenarios(&index.contract_hits("Row", &[])),
        [
            "0 First at features/copy.dsl",
            "0 Second of reports at ../features/copy.dsl"
        ]
    );
    let writers = index.writer_hits("Row", &columns(&["id"]));
    assert_eq!(
        scenarios(&writers),
        [
            "0 First at features/copy.dsl",
            "0 Third of feeds at ../features/copy.dsl"
        ]
    );
    assert_eq!(writers[1].output.as_deref(), Some("id"));
}
