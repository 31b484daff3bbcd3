//! An environment's override has the effect of the same argument in the tag, or is reported.

use crate::support::{assert_errors, check, codes, engine};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::ir::{SinkNode, SourceNode, SourceOrigin};

const CONTRACT: &str = "\
Contract: Row
  id    int64  @required
  n     int64
  day   date   @required
  @key(id)
";

const SOURCE: &str = r#"type=csv, path="rows.csv", contract=Row"#;
const SINK: &str = r#"name=dst, type=delta, path="out/dst""#;

fn check_lines(lines: &str, manifest: &str) -> (Workspace, CheckReport) {
    let feature = format!("Feature: F\n\nScenario: Load\n{lines}");
    check(&[
        ("Runi.toml", manifest),
        ("contracts/row.contract", CONTRACT),
        ("features/load.dsl", feature.as_str()),
        ("rows.csv", ""),
    ])
}

/// Checks a scenario whose tags have these additional arguments.
fn check_with(source: &str, sink: &str, manifest: &str) -> (Workspace, CheckReport) {
    let lines = format!("  @source({SOURCE}{source}) as src\n  @sink({SINK}{sink})\n");
    check_lines(&lines, manifest)
}

#[track_caller]
fn compile(source: &str, sink: &str, manifest: &str) -> (SourceNode, SinkNode) {
    let (workspace, report) = check_with(source, sink, manifest);
    assert_errors(&report, &[], &format!("{source}{sink}\n{manifest}"));

    let pipelines = workspace.pipelines(engine().as_ref(), &[]).unwrap();
    let source = pipelines[0].sources().next().unwrap().1.clone();
    let mut sink = pipelines[0].sinks[0].clone();
    sink.origin = SourceOrigin::default();
    (source, sink)
}

#[test]
fn an_override_of_a_sink_equals_its_argument() {
    const MERGE: &str = ", contract=Row, mode=merge";

    for (others, key, value) in [
        ("", "mode", "append"),
        ("", "key", "id"),
        ("", "partition", "day"),
        ("", "metadata", "true"),
        ("", "allow_empty", "true"),
        ("", "time_travel", "3d"),
        (", mode=append", "allow_new_writer", "true"),
        (", mode=replace, partition=day", "by", "id"),
        (", mode=replace, by=day", "allow_overlap", "true"),
        (MERGE, "delete", "n > 15"),
        (MERGE, "allow_late", "true"),
        (MERGE, "deletion_vectors", "true"),
    ] {
        let manifest = format!("[env.dev.sinks.dst]\n{key} = \"{value}\"\n");
        let overridden = compile("", others, &manifest);

        let in_tag = format!("{others}, {key}=\"{value}\"");
        assert_eq!(overridden, compile("", &in_tag, ""), "{key}");
        assert_ne!(overridden, compile("", others, ""), "{key}");
    }

    let manifest = "[env.dev.sinks.dst]\ndelete = \"n > 15\"\n";
    let (_, sink) = compile("", &format!("{MERGE}, delete=\"n < 0\""), manifest);
    assert_eq!(sink.mode.requested_delete(), Some("n > 15"));
}

#[test]
fn an_override_of_a_source_equals_its_argument() {
    const APPEND: &str = ", mode=append";

    for (others, key, value) in [
        ("", "since", "day"),
        (", since=day", "lookback", "2d"),
        ("", "delimiter", ";"),
        ("", "quote", "'"),
        ("", "quote", "none"),
        ("", "quote", ""),
        ("", "escape", r"\\"),
        ("", "null_padding", "true"),
        ("", "header", "false"),
        ("", "nulls", "NA"),
        ("", "compression", "gzip"),
    ] {
        let manifest = format!("[env.dev.sources.src]\n{key} = \"{value}\"\n");
        let overridden = compile(others, APPEND, &manifest);

        let in_tag = format!("{others}, {key}=\"{value}\"");
        assert_eq!(overridden, compile(&in_tag, APPEND, ""), "{key}");
        assert_ne!(overridden, compile(others, APPEND, ""), "{key}");
    }
}

#[test]
fn an_override_is_checked_like_its_argument() {
    for (table, setting) in [
        ("sources.src", "stream = \"maybe\""),
        ("sinks.dst", "per_batch = \"maybe\""),
        ("sinks.dst", "retract = \"maybe\""),
        ("sinks.dst", "delete = \"missing > 1\""),
    ] {
        let manifest = format!("[env.dev.{table}]\n{setting}\n");
        let (_, report) = check_with("", ", contract=Row, mode=merge", &manifest);

        let is_rejected = codes(&report).iter().any(|code| code.contains(":E"));
        assert!(is_rejected, "{setting}");
    }
}

#[test]
fn unsupported_quoting_is_rejected() {
    for (source, sink) in [
        (r#", escape="x""#, ""),
        (r#", quote=none, escape="\\""#, ""),
        (r#", delimiter="\\", escape="\\""#, ""),
        ("", ", quote=none"),
        ("", r#", escape="\\""#),
    ] {
        let lines = format!(
            "  @source({SOURCE}{source}) as src\n  @sink(type=csv, path=\"out/dst.csv\"{sink})\n"
        );
        let (_, report) = check_lines(&lines, "");
        assert_errors(&report, &["E0112"], &lines);
    }
}

#[test]
fn the_arguments_that_define_a_scenario_cannot_be_overridden() {
    for (table, setting) in [
        ("sources.src", "contract = \"Row\""),
        ("sinks.dst", "contract = \"Row\""),
        ("sinks.dst", "name = \"other\""),
        ("sinks.dst", "on = \"invalid\""),
    ] {
        let (_, report) = check_with("", "", &format!("[env.dev.{table}]\n{setting}\n"));
        assert_errors(&report, &["E0112"], setting);
    }
}

#[test]
fn an_override_of_a_previous_output_is_unused() {
    let lines = format!(
        "  @source({SOURCE}) as src\n  \
         @source(type=previous, sink=dst, contract=Row) as before\n  \
         @do select * from src union all select * from before\n  \
         @sink({SINK}, contract=Row)\n"
    );
    let (_, report) = check_lines(&lines, "[env.dev.sources.before]\npath = \"other\"\n");

    assert!(codes(&report).iter().any(|code| code.ends_with("W0612")));
}
