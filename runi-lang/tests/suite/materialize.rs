//! How `@materialize` cuts a scenario, and which cuts are rejected.

use crate::support::{assert_errors, check, engine, shown};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::ir::Pipeline;

const CONTRACTS: &str = "\
Contract: Row
  @key(id)

  id  int64  @required
  n   int64

Contract: Id
  id  int64  @required

Contract: Version
  @key(id, duplicates=keep_last, order=n)

  id   int64  @required
  n    int64  @required
  day  date   @required

Contract: Child
  @references(id, Row.id)

  id  int64  @required

Contract: Person
  id     int64   @required
  email  string  @pii(email) @access(support)

Contract: Hashed
  id     int64   @required
  email  string  @pii(email) @mask(hash)
";

const ROWS: &str = "@source(type=csv, path=\"rows.csv\", contract=Row) as rows";
const PEOPLE: &str = "@source(type=csv, path=\"people.csv\", contract=Person) as people";
const FIRST: &str = "@step(name=First)\n    @do keep where id > 0";
const SECOND: &str = "@step(name=Second)\n    @do keep where id > 1";

/// Checks the scenario `Load` with these lines.
fn check_with(manifest: &str, lines: &[&str]) -> (Workspace, CheckReport) {
    let body = lines.join("\n  ");
    let feature = format!("Feature: F\n\n@nightly\nScenario: Load\n  {body}\n");
    check(&[
        ("Runi.toml", manifest),
        ("contracts/all.contract", CONTRACTS),
        ("features/load.dsl", &feature),
        ("rows.csv", ""),
        ("other.csv", ""),
        ("people.csv", ""),
    ])
}

fn pipelines(manifest: &str, lines: &[&str], selectors: &[&str]) -> Vec<Pipeline> {
    let (workspace, report) = check_with(manifest, lines);
    assert_errors(&report, &[], "");

    let selectors: Vec<String> = selectors.iter().map(ToString::to_string).collect();
    workspace.pipelines(engine().as_ref(), &selectors).unwrap()
}

fn sink_paths(pipeline: &Pipeline) -> Vec<&str> {
    let sinks = pipeline.sinks.iter();
    sinks.map(|sink| sink.location.path.as_str()).collect()
}

#[test]
fn a_scenario_selects_its_parts() {
    let lines = [
        ROWS,
        FIRST,
        "@materialize",
        SECOND,
        "@materialize(second)",
        "@sink(result)",
    ];
    let all = ["load-first", "load-second", "load"];

    let cases: [(&[&str], &[&str]); 6] = [
        (&["load"], &all),
        (&["result"], &all),
        (&["@nightly"], &all),
        (&["load-second"], &["load-second"]),
        (&["Load_first"], &["load-first"]),
        (&["load", "!load-first"], &["load-second", "load"]),
    ];
    for (selectors, expected) in cases {
        let selected = pipelines("", &lines, selectors).into_iter();
        let slugs: Vec<String> = selected.map(|pipeline| pipeline.slug).collect();
        assert_eq!(slugs, expected, "{selectors:?}");
    }
}

#[test]
fn every_part_has_the_tags_of_the_scenario() {
    let lines = [
        ROWS,
        "@schedule(\"0 6 * * *\")",
        "@retry(times=3)",
        "@timeout(1h)",
        "@alert(on=failure, to=\"alerts/load.jsonl\")",
        "@resources(cpu=1, memory=1GiB, priority=low)",
        "@quality(min_rows=1)",
        FIRST,
        "@materialize",
        "@resources(cpu=4)",
        "@sink(result)",
        "@sink(on=invalid)",
    ];

    let [producer, rest] = &pipelines("", &lines, &[])[..] else {
        panic!("expected two parts");
    };

    for part in [producer, rest] {
        assert!(part.schedule.is_some());
        assert!(part.retry.is_some() && part.timeout.is_some());
        assert_eq!(part.alerts.len(), 1);
        assert!(part.step_resources.is_empty());
    }
    let (own, shared) = (producer.resources.unwrap(), rest.resources.unwrap());
    assert_eq!((own.cpu_milli, shared.cpu_milli), (Some(4000), Some(1000)));
    assert_eq!((own.memory, own.priority), (shared.memory, shared.priority));
    assert_eq!((producer.quality.len(), rest.quality.len()), (1, 0));
    assert_eq!(
        sink_paths(producer),
        ["out/Load_first.parquet", "out/Load_invalid_first.parquet"]
    );
}

#[test]
fn overrides_for_the_scenario_apply_to_its_parts() {
    let manifest = "\
[env.dev.sources.\"load.rows\"]
path = \"other.csv\"

[env.dev.sinks.\"load.invalid\"]
path = \"rejected/rows.jsonl.gz\"
";
    let quarantine = "@sink(type=json, path=\"bad.jsonl\", on=invalid)";
    let lines = [ROWS, FIRST, "@materialize", "@sink(result)", quarantine];

    let (_, report) = check_with(manifest, &lines);
    let parts = pipelines(manifest, &lines, &[]);

    assert_eq!(shown(&report), "");
    let (_, source) = parts[0].sources().next().unwrap();
    assert_eq!(source.location.path, "other.csv");
    assert_eq!(sink_paths(&parts[0])[1], "rejected/rows_first.jsonl.gz");
    assert_eq!(sink_paths(&parts[1])[1], "rejected/rows.jsonl.gz");
}

#[test]
fn the_suffix_of_a_quarantine_precedes_the_extension_in_a_variable() {
    let manifest = "[vars]\nrejected = \"dlq/rows.jsonl\"\n";
    let quarantine = "@sink(type=json, path=\"${rejected}\", on=invalid)";
    let lines = [ROWS, FIRST, "@materialize", "@sink(result)", quarantine];

    let parts = pipelines(manifest, &lines, &[]);

    assert_eq!(sink_paths(&parts[0])[1], "dlq/rows_first.jsonl");
    assert_eq!(sink_paths(&parts[1])[1], "dlq/rows.jsonl");
}

#[test]
fn an_assertion_belongs_to_the_part_with_the_views_that_it_counts() {
    for assertion in [
        "@assert \"some\": valid(/* (all) */ rows) > 0",
        "@assert \"some\": valid(rows) > length('rows(Second)')",
    ] {
        let (tag, sink) = ("@materialize", "@sink(result)");

        let parts = pipelines("", &[ROWS, FIRST, tag, SECOND, sink, assertion], &[]);

        let counts: Vec<usize> = parts.iter().map(|part| part.asserts.len()).collect();
        assert_eq!(counts, [1, 0], "{assertion}");
    }
}

#[test]
fn cuts_that_could_change_rows_are_rejected() {
    let (tag, sink) = ("@materialize", "@sink(result)");
    let from_rows = "@step(name=Again)\n    @do select * from rows";
    let counts = "@assert \"all\": rows(Second) = valid(rows)";
    let after_inputs = "@schedule(after=inputs)";
    let quality = "@quality(max_invalid=1%)";
    let stream = "@source(type=csv, path=\"rows.csv\", contract=Id, stream=true) as rows";
    let append = "@sink(result, mode=append)";
    let previous = "@source(type=previous, sink=result, contract=Row) as earlier";
    let (declared, child) = (
        "@sink(result, contract=Row)",
        "@sink(result, contract=Child)",
    );
    let merge = "@sink(result, contract=Row, mode=merge)";
    let (masked, hashed) = (
        "@materialize(contract=Hashed)",
        "@sink(result, contract=Hashed)",
    );

    let cases: &[(&[&str], &str)] = &[
        (&[ROWS, FIRST, sink, SECOND, tag], "need `First`"),
        (&[ROWS, FIRST, tag, from_rows, sink], "need `rows`"),
        (&[ROWS, FIRST, tag, SECOND, sink, counts], "need `rows`"),
        (&[previous, FIRST, tag, declared], "`type=previous`"),
        (&[ROWS, FIRST, tag, sink, SECOND, tag], "no sink depends"),
        (&[ROWS, quality, FIRST, tag, sink], "would miss"),
        (&[ROWS, FIRST, tag], "without a sink"),
        (&[stream, FIRST, tag, append], "a stream"),
        (&[ROWS, FIRST, tag, append], "`mode=append`"),
        (
            &[ROWS, after_inputs, FIRST, tag, sink],
            "could miss changes",
        ),
        (&[ROWS, FIRST, tag, child], "separates `Child`"),
        (&[ROWS, FIRST, tag, merge], "retracts"),
        (&[ROWS, FIRST, "@materialize(type=csv)", sink], "Parquet"),
        (&[ROWS, FIRST, "@materialize(contract=Id)", sink], "columns"),
        (&[PEOPLE, FIRST, masked, hashed], "masked values"),
    ];
    for &(lines, message) in cases {
        let (_, report) = check_with("", lines);
        assert_errors(&report, &["E0437"], message);
        assert!(shown(&report).contains(message), "{}", shown(&report));
    }
}

#[test]
fn a_materialization_of_dbt_is_not_taken_for_a_name() {
    let sink = "@sink(result)";

    for kind in ["view", "table", "incremental", "ephemeral"] {
        let positional = format!("@materialize({kind})");
        let (_, report) = check_with("", &[ROWS, FIRST, positional.as_str(), sink]);
        assert_errors(&report, &["E0437"], kind);
        assert!(shown(&report).contains("not a kind of materialization"));

        let named = format!("@materialize(name={kind})");
        let (_, report) = check_with("", &[ROWS, FIRST, named.as_str(), sink]);
        assert_errors(&report, &[], kind);
    }
}

const NEW_ROWS: &str = "@source(type=csv, path=\"rows.csv\", contract=Row, since=n) as rows";
const VERSIONS: &str = "@source(type=csv, path=\"rows.csv\", contract=Version) as rows";
const COPIED: &str = "@step(name=First)\n    @do select * from rows";
const OF_THE_DAY: &str = "@step(name=Today)\n    @do keep where day >= $start and day < $end";

#[test]
fn the_dataset_of_a_step_is_loaded_like_its_scenario() {
    let (tag, append) = ("@materialize", "@sink(result, mode=append)");
    let merged = "@materialize(key=id, since=n)";
    let merge = "@sink(result, key=id, mode=merge)";
    let interval = "@interval(day, lookback=2)";
    let lookup = "@source(type=csv, path=\"other.csv\", contract=Id) as ids";
    let known = "@step(name=Known)\n    @do select id from ids";
    let joined = "@step(name=Joined)\n    @do select id, n from rows join Known using (id)";

    // The path of the dataset, and whether the last part reads only its new rows.
    let cases: &[(&[&str], &str, bool)] = &[
        (
            &[VERSIONS, interval, OF_THE_DAY, tag, append],
            "out/Load_today/${start}.parquet",
            false,
        ),
        (&[NEW_ROWS, FIRST, tag, append], "out/Load_first", true),
        (
            &[NEW_ROWS, COPIED, merged, SECOND, merge],
            "out/Load_first",
            true,
        ),
        (
            &[NEW_ROWS, lookup, known, tag, joined, append],
            "out/Load_known.parquet",
            false,
        ),
    ];
    for &(lines, path, is_incremental) in cases {
        let [producer, rest] = &pipelines("", lines, &[])[..] else {
            panic!("expected two parts");
        };

        let mut sources = rest.sources().map(|(_, source)| source);
        let stored = sources.find(|it| it.is_materialized_step).unwrap();
        assert_eq!(sink_paths(producer), [path]);
        assert_eq!(stored.location.path, path);
        assert_eq!(stored.reads_only_new(), is_incremental, "{path}");
        assert_eq!(producer.lookback, rest.lookback);
    }
}

#[test]
fn cuts_that_could_change_incremental_loads_are_rejected() {
    let (tag, append) = ("@materialize", "@sink(result, mode=append)");
    let merged = "@materialize(key=id, since=n)";
    let merge = "@sink(result, key=id, mode=merge)";
    let per_batch = "@sink(result, mode=append, per_batch=true)";
    let interval = "@interval(day)";
    let daily = "@source(type=csv, path=\"${start}.csv\", contract=Version) as rows";
    let shifted = "@step(name=First)\n    @do select id + 1 as id, n from rows";
    let any_key = "@sink(result, key=id, mode=merge, retract=false)";

    let cases: &[(&[&str], &str)] = &[
        (&[NEW_ROWS, COPIED, tag, merge], "several versions"),
        (&[NEW_ROWS, COPIED, merged, append], "every version"),
        (&[NEW_ROWS, shifted, merged, any_key], "of its source"),
        (&[NEW_ROWS, FIRST, merged, merge], "retracts"),
        (&[NEW_ROWS, FIRST, tag, per_batch], "`per_batch=true`"),
        (&[ROWS, COPIED, merged, merge], "reads no source"),
        (&[daily, interval, COPIED, tag, merge], "which version"),
        (
            &[VERSIONS, interval, COPIED, tag, OF_THE_DAY, append],
            "separates `rows`",
        ),
    ];
    for &(lines, message) in cases {
        let (_, report) = check_with("", lines);
        assert_errors(&report, &["E0437"], message);
        assert!(shown(&report).contains(message), "{}", shown(&report));
    }
}

#[test]
fn cuts_that_depend_on_the_number_of_pending_batches_are_rejected() {
    let files = |contract: &str| {
        format!("@source(type=csv, path=\"*.csv\", contract={contract}, since=last) as rows")
    };
    let (log, keyed) = (files("Id"), files("Row"));
    let (tag, merged) = ("@materialize", "@materialize(key=id, since=n)");
    let merge = "@sink(result, key=id, mode=merge)";
    let keyed_append = "@sink(result, contract=Row, mode=append)";
    let parity = "@step(name=Parity)\n    @do id = id % 2";
    let keeps_dropped = "@sink(result, key=id, mode=merge, retract=false)";
    let positive = "@step(name=Positive)\n    @do keep where n > 0";

    let cases: &[(&[&str], &str)] = &[
        (&[&log, COPIED, tag, merge], "several versions"),
        (&[&keyed, COPIED, tag, keyed_append], "several batches"),
        (
            &[&keyed, COPIED, merged, parity, keeps_dropped],
            "the key of a sink",
        ),
        (
            &[&keyed, COPIED, merged, positive, keeps_dropped],
            "must retract",
        ),
    ];
    for &(lines, message) in cases {
        let (_, report) = check_with("", lines);
        assert_errors(&report, &["E0437"], message);
        assert!(shown(&report).contains(message), "{}", shown(&report));
    }

    let drops_first = [keyed.as_str(), positive, merged, keeps_dropped];
    assert_eq!(pipelines("", &drops_first, &[]).len(), 2);
}

#[test]
fn only_the_source_orders_the_versions_of_a_merged_step() {
    let unordered = "@source(type=csv, path=\"*.csv\", contract=Row, since=last) as rows";
    let ordered = "@source(type=csv, path=\"*.csv\", contract=Version, since=last) as rows";
    let feed = "@source(type=delta, path=\"s3://lake/a\", contract=Version, since=last) as rows";
    let dated = "@step(name=First)\n    @do select id, id as n, date '2026-01-01' as day from rows";
    let merged = "@materialize(key=id, since=n)";
    let ordering_sink = "@sink(result, contract=Version, mode=merge)";

    for (source, step) in [(unordered, dated), (feed, COPIED)] {
        let (_, report) = check_with("", &[source, step, merged, ordering_sink]);
        assert_errors(&report, &["E0437"], source);

        let mut helps = report.diagnostics.iter().flat_map(|it| &it.help);
        assert!(helps.any(|help| help.contains("declare `order=` only")));
    }

    let merge = "@sink(result, key=id, mode=merge)";
    let lines = [ordered, COPIED, merged, merge];
    assert_eq!(pipelines("", &lines, &[]).len(), 2);
}

#[test]
fn a_triggered_merge_cannot_combine_a_stored_step_with_another_input() {
    let errors = |sink: &str, codes: &[&str]| {
        let feature = format!(
            "Feature: F

Scenario: Import
  {ROWS}
  @sink(loaded, contract=Row)

Scenario: Load
  @source(loaded) as rows
  @schedule(after=inputs)
  {FIRST}
  @materialize
  @source(loaded) as others
  @step(name=Both)
    @do select id, n from First union all select id, n from others
  {sink}
"
        );
        let (_, report) = check(&[
            ("Runi.toml", ""),
            ("contracts/all.contract", CONTRACTS),
            ("features/load.dsl", &feature),
            ("rows.csv", ""),
        ]);

        assert_errors(&report, codes, sink);
        shown(&report)
    };

    errors("@sink(result)", &[]);

    let merge = "@sink(result, key=id, mode=merge, retract=false)";
    assert!(errors(merge, &["E0437"]).contains("outdated"));
}

#[test]
fn sensitive_columns_need_a_contract() {
    let sink = "@sink(result, contract=Hashed)";

    let (_, report) = check_with("", &[PEOPLE, FIRST, "@materialize", sink]);
    assert_errors(&report, &["E0501"], "");
    let error = report.diagnostics.iter().find(|it| it.is_error()).unwrap();
    assert!(error.help.as_ref().unwrap().contains("`@materialize`"));

    let declared = [PEOPLE, FIRST, "@materialize(contract=Person)", sink];
    let parts = pipelines("", &declared, &[]);
    let is_masked = |part: &Pipeline| part.sinks[0].columns[1].mask.is_some();
    assert!(!is_masked(&parts[0]) && is_masked(&parts[1]));
}

#[test]
fn only_a_declared_sink_reserves_the_names_of_metadata_columns() {
    let computed = "@step(name=Latest)\n    @do select max(n) as _runi_source_row from rows";
    let renamed = "@step(name=Named)\n    @do select _runi_source_row as latest from Latest";

    let lines = [ROWS, computed, "@materialize", renamed, "@sink(result)"];
    assert_eq!(pipelines("", &lines, &[]).len(), 2);

    let (_, report) = check_with("", &[ROWS, computed, "@materialize", "@sink(result)"]);
    assert_errors(&report, &["E0112"], "");
}

#[test]
fn a_problem_is_reported_once() {
    for (condition, code) in [("@then missing > 0", "E0102"), ("@then n > 0", "W0201")] {
        let lines = [ROWS, FIRST, condition, "@materialize", SECOND, "@sink"];

        let (_, report) = check_with("", &lines);

        let codes: Vec<&str> = report.diagnostics.iter().map(|it| &*it.code).collect();
        assert_eq!(codes, [code], "{}", shown(&report));
    }
}
