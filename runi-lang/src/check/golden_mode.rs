//! The `@golden` arguments for comparing rows, and for a table's content before the run.

use super::api::{EndpointFacts, GoldenInput, RequirementKind};
use super::choices::RowChoices;
use super::location::normalize_path;
use super::scenario::ScenarioChecker;
use super::sinks::CheckedSinks;
use crate::ast::{ArgValue, GoldenTag, Spanned};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::{bad_argument, unknown_column};
use runi_model::ir::{
    DataLocation, GoldenMode, RowRoute, SinkColumn, SinkNode, StorageFormat, Tolerance,
};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The sink with this name, unless it is a quarantine or has errors.
fn data_sink<'s>(sinks: &'s CheckedSinks, name: &str) -> Option<&'s SinkNode> {
    sinks
        .sinks
        .iter()
        .find(|sink| sink.name == name)?
        .node
        .as_ref()
        .filter(|node| node.route != RowRoute::Invalid)
}

/// Whether the golden records the quarantine or the metrics, whose columns only the test knows.
fn is_quarantine_or_metrics(sinks: &CheckedSinks, name: &str) -> bool {
    sinks
        .sinks
        .iter()
        .find(|sink| sink.name == name)
        .is_none_or(|sink| sink.rows.is_quarantine)
}

/// The value of an argument, unless a source has its name.
fn setting<'g>(
    checker: &ScenarioChecker<'_, '_>,
    golden: &'g GoldenTag,
    name: &str,
) -> Option<&'g Spanned<ArgValue>> {
    golden
        .args
        .named(name)
        .filter(|_| checker.source_names().iter().all(|source| source != name))
}

pub(super) fn mode(
    checker: &ScenarioChecker<'_, '_>,
    golden: &GoldenTag,
    sinks: &CheckedSinks,
    sink: &str,
) -> GoldenMode {
    let ctx = checker.ctx;
    let columns = data_sink(sinks, sink)
        .map(|sink| sink.columns.as_slice())
        .unwrap_or_default();
    let known: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();

    let span_of = |name: &str| {
        ctx.span(
            golden
                .args
                .named(name)
                .map_or(golden.range, |value| value.range),
        )
    };

    let names = |argument: &str| -> Vec<String> {
        let Some(value) = setting(checker, golden, argument) else {
            return Vec::new();
        };
        let names: Vec<String> = value
            .value
            .as_str()
            .split(',')
            .map(|name| name.trim().to_owned())
            .collect();
        for name in names
            .iter()
            .filter(|name| !known.is_empty() && !known.contains(name))
        {
            ctx.emit(unknown_column(ctx.span(value.range), name, sink, &known));
        }
        names
    };

    let mut mode = GoldenMode {
        key: names("key"),
        columns: names("columns"),
        ignored: names("ignore"),
        ..GoldenMode::default()
    };
    if !mode.columns.is_empty() && !mode.ignored.is_empty() {
        ctx.emit(bad_argument(
            span_of("ignore"),
            "a golden has both `columns=` and `ignore=`",
            "remove `ignore=`",
        ));
    } else if !mode.ignored.is_empty()
        && !known.is_empty()
        && !known.iter().any(|name| mode.compares(name))
    {
        ctx.emit(bad_argument(
            span_of("ignore"),
            "the golden ignores all columns",
            "to test only the counts, write `sink=metrics`",
        ));
    } else if let Some(name) = mode.key.iter().find(|name| !mode.compares(name)) {
        let help = if mode.columns.is_empty() {
            "remove it from `ignore=`"
        } else {
            "add it to `columns=`"
        };
        ctx.emit(bad_argument(
            span_of("key"),
            format!("`{name}` is in the key, but it is not compared"),
            help,
        ));
    }

    match setting(checker, golden, "order").map(|order| order.value.as_str()) {
        None | Some("any") => {}
        Some("strict") if setting(checker, golden, "before").is_some() => {
            ctx.emit(bad_argument(
                span_of("order"),
                "the rows of a table have no order",
                "remove `order=strict`",
            ));
        }
        Some("strict") => mode.ordered = true,
        Some(other) => ctx.emit(bad_argument(
            span_of("order"),
            format!("unknown order `{other}`"),
            "write `order=strict` or `order=any`",
        )),
    }

    if let Some(value) = setting(checker, golden, "tolerance")
        .filter(|_| !columns.is_empty() || is_quarantine_or_metrics(sinks, sink))
    {
        add_tolerances(
            checker,
            &mut mode,
            value.value.as_str(),
            (sink, columns),
            &ctx.span(value.range),
        );
    }

    mode
}

/// Finds the columns for each item of `tolerance=`. One that names its column takes precedence over
/// one for all floats or times.
fn add_tolerances(
    checker: &ScenarioChecker<'_, '_>,
    mode: &mut GoldenMode,
    text: &str,
    sink: (&str, &[SinkColumn]),
    span: &DiagnosticSpan,
) {
    let (sink, columns) = sink;
    let reject =
        |message: String, help: &str| checker.ctx.emit(bad_argument(span.clone(), message, help));

    let mut seen = BTreeSet::new();
    for item in text.split(',') {
        let (name, tolerance) = match Tolerance::with_column(item) {
            Ok(found) => found,
            Err(error) => {
                return reject(
                    error.to_string(),
                    "write a number, a share or a duration: \
                     `tolerance=\"0.001, price: 1%, seen_at: 2s\"`",
                );
            }
        };

        let is_time = matches!(tolerance, Tolerance::Time(_));
        if !seen.insert((name, is_time)) {
            return reject(
                format!(
                    "`{}` is a second tolerance for the same columns",
                    item.trim()
                ),
                "name its column: `price: 0.01`",
            );
        }

        if let Some(name) = name
            .filter(|name| !columns.is_empty() && columns.iter().all(|column| column.name != *name))
        {
            let known: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
            return checker
                .ctx
                .emit(unknown_column(span.clone(), name, sink, &known));
        }

        let fits = |column: &&SinkColumn| {
            let has_type = match column.ty {
                DataType::Timestamp { .. } | DataType::Time => is_time,
                DataType::Float32 | DataType::Float64 => !is_time,
                // Decimals are exact, so they are often amounts of money.
                DataType::Decimal { .. } => !is_time && name.is_some(),
                _ => false,
            };
            has_type
                && name.is_none_or(|name| name == column.name)
                && mode.compares(&column.name)
                && !mode.key.contains(&column.name)
        };
        let fitting: Vec<&SinkColumn> = columns.iter().filter(fits).collect();
        if fitting.is_empty() {
            let help = "a duration is for times and timestamps, and a number is for floats, or \
                 for a decimal that it names: `price: 0.01`; the column has to be compared, and \
                 must not be in `key=`";
            return reject(
                format!(
                    "the tolerance `{}` applies to no column of `{sink}`",
                    item.trim()
                ),
                help,
            );
        }

        for column in fitting {
            if name.is_some() || !mode.tolerances.contains_key(&column.name) {
                mode.tolerances.insert(column.name.clone(), tolerance);
            }
        }
    }
}

/// The path of `before=`. `in_tests` fills in the interval.
pub(super) fn before(
    checker: &mut ScenarioChecker<'_, '_>,
    golden: &GoldenTag,
    sinks: &CheckedSinks,
    sink: &str,
    in_tests: &dyn Fn(String) -> String,
) -> Option<String> {
    let ctx = checker.ctx;
    let value = setting(checker, golden, "before")?;
    let span = ctx.span(value.range);
    let path = in_tests(ctx.interpolate(value.value.as_str(), &span)?);

    let node = data_sink(sinks, sink);
    let mut sources = checker.scenario.sources.iter();
    let is_read = sources.any(|source| {
        source.args.text("type") == Some("previous") && source.args.text("sink") == Some(sink)
    });
    if is_quarantine_or_metrics(sinks, sink)
        || node.is_some_and(|node| !node.mode.is_incremental() && !is_read)
    {
        let help = "remove `before=`, or write `sink=` with a table that has `mode=append`, \
             `replace`, `merge` or `history`";
        ctx.emit(bad_argument(
            span,
            format!("`{sink}` does not depend on the rows that it had before"),
            help,
        ));
        return None;
    }

    checker.require(RequirementKind::GoldenInput, path.clone(), span.clone());
    // The rows of the file stay in the table and reach the golden, so none of them may be real.
    let format = DataLocation::from_path(path.clone())
        .map_or_else(StorageFormat::json, |location| location.format);
    checker.facts.golden_inputs.push(GoldenInput {
        is_before: true,
        file: EndpointFacts::new(normalize_path(&path), format.record_format(), span.at),
        sink: sink.to_owned(),
        output: golden.output.value.clone(),
        columns: node?
            .columns
            .iter()
            .map(|column| column.name.clone())
            .collect(),
        chosen_by: BTreeSet::new(),
    });
    Some(path)
}

/// The row choices of all stages, since the metrics count them all.
pub(super) fn counted_rows(checker: &ScenarioChecker<'_, '_>, sinks: &CheckedSinks) -> RowChoices {
    let mut rows = checker.quarantined.clone();
    checker.views.iter().for_each(|view| rows.merge(&view.rows));
    sinks
        .sinks
        .iter()
        .for_each(|sink| rows.merge(&sink.choices));
    rows
}
