//! The parts of a scenario beside the data flow: thresholds, assertions, alerts, goldens, examples,
//! and names in the prose.

use super::api::{EndpointFacts, GoldenInput, RequirementKind};
use super::choices::RowChoices;
use super::column::{TracedColumn, find, names, schema};
use super::golden_mode;
use super::interval::test_interval;
use super::labeled::RAW_RECORD;
use super::location::{check_writable, normalize_path};
use super::rows::condition;
use super::scenario::{ScenarioChecker, ScenarioView};
use super::sinks::CheckedSinks;
use crate::ast::{AlertTag, ExampleTable, GoldenTag, NarrationWord, Spanned};
use runi_model::diagnostics::names::{
    bad_argument, unknown_alert_target, unknown_column, unknown_sink, unknown_view,
};
use runi_model::diagnostics::privacy::golden_leak;
use runi_model::diagnostics::syntax::{not_a_check, unchecked_condition};
use runi_model::ir::{
    AlertNode, AssertNode, GoldenNode, METRICS, NodeId, QualityNode, RowRoute, SyntheticNode,
    scheme,
};
use runi_model::schema::Schema;
use runi_model::sql::{SqlBindings, SqlErrorKind};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The parts of a pipeline except nodes and sinks.
#[derive(Default)]
pub(crate) struct PipelineExtras {
    pub(crate) quality: Vec<QualityNode>,
    pub(crate) asserts: Vec<AssertNode>,
    pub(crate) alerts: Vec<AlertNode>,
    pub(crate) goldens: Vec<GoldenNode>,
    pub(crate) synthetic: Option<SyntheticNode>,
}

/// Checks thresholds, assertions, alerts, goldens, examples and prose, and reports what the rows of
/// all outputs reveal.
pub(crate) fn check_extras(
    checker: &mut ScenarioChecker<'_, '_>,
    sinks: &mut CheckedSinks,
) -> PipelineExtras {
    let scenario = checker.scenario;
    let mut extras = PipelineExtras {
        quality: quality(checker),
        asserts: asserts(checker),
        alerts: scenario
            .alerts
            .iter()
            .filter_map(|alert| self::alert(checker, alert))
            .collect(),
        ..PipelineExtras::default()
    };

    // Tests and prose describe a scenario as it is written, and not its parts.
    if scenario.part_of.is_none() {
        extras.goldens = scenario
            .goldens
            .iter()
            .filter_map(|golden| self::golden(checker, golden, sinks))
            .collect();
        extras.synthetic = scenario.synthetic.as_ref().map(|tag| SyntheticNode {
            rows: tag.rows,
            seed: tag.seed,
            origin: checker.origin(tag.range),
        });

        check_examples(checker, sinks);
        check_prose(checker, sinks);
        super::unused::check_unused_steps(checker);
    }

    let denies_inference = checker.herd().is_some_and(|herd| herd.denies_inference);
    std::mem::take(&mut sinks.choices).report(checker.ctx, denies_inference);
    extras
}

fn report_unknown_source(checker: &ScenarioChecker<'_, '_>, name: &Spanned<String>) {
    checker.ctx.emit(unknown_view(
        checker.ctx.span(name.range),
        &name.value,
        &checker.source_names(),
        false,
    ));
}

fn quality(checker: &ScenarioChecker<'_, '_>) -> Vec<QualityNode> {
    let mut nodes = Vec::new();
    for quality in &checker.scenario.quality {
        let mut of = None;
        if let Some(name) = &quality.of {
            let Some(at) = checker
                .views
                .iter()
                .position(|view| view.is_source() && view.name == name.value)
            else {
                report_unknown_source(checker, name);
                continue;
            };
            // Sources are the first nodes, in the order of their views.
            of = u32::try_from(at).ok().map(NodeId);
        }

        nodes.push(QualityNode {
            of,
            max_invalid: quality.max_invalid.as_ref().map(|share| share.value),
            min_rows: quality.min_rows.as_ref().map(|rows| rows.value),
            origin: checker.origin(quality.range),
        });
    }

    nodes
}

fn asserts(checker: &ScenarioChecker<'_, '_>) -> Vec<AssertNode> {
    let sources = checker.source_names();
    let steps: Vec<String> = checker
        .views
        .iter()
        .filter(|view| !view.is_source())
        .map(|view| view.name.clone())
        .collect();
    let mut nodes = Vec::new();
    for assert in &checker.scenario.asserts {
        if let Err(errors) = checker
            .ctx
            .engine
            .assertion(&assert.sql.text, &sources, &steps)
        {
            checker.ctx.sql_errors(&assert.sql, &errors, &|_| false);
        }
        nodes.push(AssertNode {
            condition: condition(assert),
            origin: checker.origin(assert.sql.range),
        });
    }
    nodes
}

fn alert(checker: &mut ScenarioChecker<'_, '_>, alert: &AlertTag) -> Option<AlertNode> {
    let ctx = checker.ctx;
    let environment = ctx.lookup.environment();
    let span = ctx.span(alert.to.range);
    let to = alert.to.value.as_str();

    let named = environment.alerts.get(to);
    if named.is_none() && !to.contains(['/', '.']) {
        let known: Vec<String> = environment.alerts.keys().cloned().collect();
        ctx.emit(unknown_alert_target(span, to, &environment.name, &known));
        return None;
    }

    let mut target = ctx.interpolate(named.map_or(to, String::as_str), &span)?;
    if !target.starts_with("http://") && !target.starts_with("https://") {
        if let Some(scheme) = scheme(&target) {
            let message = format!("alerts cannot be sent to `{scheme}://`");
            ctx.emit(bad_argument(
                span,
                message,
                "use a file path or an `https://` address",
            ));
            return None;
        }
        target = normalize_path(&target);
        if !check_writable(ctx, &span, &target, named.is_some() || to.starts_with("${")) {
            return None;
        }
        checker.facts.alerts.push((target.clone(), span.at));
    }

    Some(AlertNode {
        on: alert.on.value,
        target,
        origin: checker.origin(alert.range),
    })
}

fn golden(
    checker: &mut ScenarioChecker<'_, '_>,
    golden: &GoldenTag,
    sinks: &mut CheckedSinks,
) -> Option<GoldenNode> {
    let ctx = checker.ctx;
    let sources = checker.source_names();
    let errors_before = ctx.error_count();

    // Each source whose rows come from a file, and the file.
    let mut files: Vec<(Spanned<String>, Spanned<String>)> = Vec::new();
    if let Some(input) = &golden.input {
        let source = match golden.args.named("of") {
            Some(of) => Some(Spanned::new(of.value.as_str().to_owned(), of.range)),
            None => sources
                .first()
                .map(|first| Spanned::new(first.clone(), input.range)),
        };
        files.extend(source.map(|source| (source, input.clone())));
    }
    for (name, path) in golden.named_inputs(&sources) {
        files.push((
            name.clone(),
            Spanned::new(path.value.as_str().to_owned(), path.range),
        ));
    }

    let interval = test_interval(checker.scenario);
    let in_tests =
        |path: String| interval.map_or_else(|| path.clone(), |interval| interval.in_path(&path));
    let (mut inputs, mut reads) = (Vec::new(), Vec::new());
    for (source, file) in files {
        if !sources.contains(&source.value) {
            report_unknown_source(checker, &source);
        }
        let span = ctx.span(file.range);
        let Some(path) = ctx.interpolate(&file.value, &span).map(in_tests) else {
            continue;
        };
        reads.push((
            checker.facts.goldens.len(),
            normalize_path(&path),
            span.at.clone(),
        ));
        checker.require(RequirementKind::GoldenInput, path.clone(), span);
        inputs.push((source.value, path));
    }

    let span = ctx.span(golden.output.range);
    let output = ctx.interpolate(&golden.output.value, &span).map(in_tests)?;
    let position = checker.facts.goldens.len();
    checker
        .facts
        .goldens
        .push((normalize_path(&output), span.at.clone()));
    checker.require(RequirementKind::Golden, output.clone(), span);

    let sink = match golden.args.named("sink") {
        Some(sink) => {
            let name = sink.value.as_str();
            let known = sinks.names();
            if name != "invalid" && name != METRICS && !known.iter().any(|known| known == name) {
                ctx.emit(unknown_sink(ctx.span(sink.range), name, &known));
            }
            name.to_owned()
        }
        None => {
            let first = sinks.sinks.iter().find(|sink| {
                sink.node
                    .as_ref()
                    .is_none_or(|node| node.route != RowRoute::Invalid)
            });
            first.map_or_else(|| "invalid".to_owned(), |sink| sink.name.clone())
        }
    };

    // Synthetic rows reveal nothing about real ones.
    if checker.scenario.synthetic.is_none() || !inputs.is_empty() {
        check_golden_leak(checker, golden, sinks, &sink, &inputs);
        add_golden_rows(checker, sinks, &sink, &inputs, &output);
    }

    let mode = golden_mode::mode(checker, golden, sinks, &sink);
    let before = golden_mode::before(checker, golden, sinks, &sink, &in_tests);
    let before_span = golden
        .args
        .named("before")
        .map(|value| ctx.span(value.range));
    reads.extend(
        before
            .as_ref()
            .zip(before_span)
            .map(|(path, span)| (position, normalize_path(path), span.at)),
    );
    checker.facts.golden_reads.extend(reads);

    (ctx.error_count() == errors_before).then(|| GoldenNode {
        inputs,
        output,
        sink,
        before,
        mode,
        origin: checker.origin(golden.range),
    })
}

/// Reports a golden that would store data derived from real sensitive values, even masked: a sink's
/// cells, or raw quarantine records. `inputs` are the sources that read test files.
fn check_golden_leak(
    checker: &mut ScenarioChecker<'_, '_>,
    golden: &GoldenTag,
    sinks: &CheckedSinks,
    sink: &str,
    inputs: &[(String, String)],
) {
    // Each column that reveals sensitive data, with its source.
    let mut shown: Vec<(String, String)> = Vec::new();
    if sink == "invalid"
        || sinks
            .sinks
            .iter()
            .any(|other| other.name == sink && other.rows.is_quarantine)
    {
        let raw = checker
            .views
            .iter()
            .filter(|view| view.is_source() && view.cols.iter().any(TracedColumn::is_sensitive));
        shown.extend(
            raw.filter(|_| checker.keeps_raw_records())
                .map(|view| (RAW_RECORD.to_owned(), view.name.clone())),
        );
    } else if let Some(sink) = sinks.sinks.iter().find(|other| other.name == sink) {
        for (column, labels) in &sink.shown {
            shown.extend(
                labels
                    .views()
                    .into_iter()
                    .filter(|view| !view.is_empty())
                    .map(|view| (column.clone(), view.to_owned())),
            );
        }
    }

    let columns_of = |is_wanted: &dyn Fn(&str) -> bool| -> Vec<String> {
        let columns: BTreeSet<&String> = shown
            .iter()
            .filter(|(_, source)| is_wanted(source))
            .map(|(column, _)| column)
            .collect();
        columns.into_iter().cloned().collect()
    };

    let span = checker.ctx.span(golden.range);
    let real = columns_of(&|source| !inputs.iter().any(|(name, _)| name == source));
    if !real.is_empty() {
        checker.ctx.emit(golden_leak(span, sink, &real));
        return;
    }

    // Whether the files of the test have real rows is checked when all scenarios are known.
    let chosen = rows_of(checker, sinks, sink).labels();
    for (source, path) in inputs {
        let columns = columns_of(&|other| other == source);
        let chosen_by: BTreeSet<String> = chosen
            .iter()
            .filter(|chosen| chosen.field.view == *source)
            .map(|chosen| chosen.field.name.clone())
            .collect();

        let at = checker
            .views
            .iter()
            .position(|view| view.is_source() && view.name == *source);
        let location = at
            .and_then(|at| checker.endpoints.get(at))
            .and_then(|endpoint| endpoint.location.as_ref());
        if let Some(location) = location.filter(|_| !(columns.is_empty() && chosen_by.is_empty())) {
            let file = EndpointFacts::new(
                path.clone(),
                location.format.record_format(),
                span.at.clone(),
            );
            checker.facts.golden_inputs.push(GoldenInput {
                is_before: false,
                file,
                sink: sink.to_owned(),
                output: golden.output.value.clone(),
                columns,
                chosen_by,
            });
        }
    }
}

/// The row choices of a sink, of `invalid`, or of the rows that the metrics count.
fn rows_of(checker: &ScenarioChecker<'_, '_>, sinks: &CheckedSinks, sink: &str) -> RowChoices {
    match sinks.sinks.iter().find(|other| other.name == sink) {
        Some(sink) => sink.choices.clone(),
        None if sink == METRICS => golden_mode::counted_rows(checker, sinks),
        None => checker.quarantined.clone(),
    }
}

/// Adds what a golden's rows reveal. Sources with a file in `inputs` have no real rows.
fn add_golden_rows(
    checker: &ScenarioChecker<'_, '_>,
    sinks: &mut CheckedSinks,
    sink: &str,
    inputs: &[(String, String)],
    golden: &str,
) {
    let is_test_input = |view: &str| inputs.iter().any(|(source, _)| source == view);
    let mut sources = checker.views.iter().filter(|view| view.is_source());
    if sources.all(|source| is_test_input(&source.name)) {
        return;
    }
    let rows = rows_of(checker, sinks, sink);
    sinks
        .choices
        .add_fields(&rows, &|field| !is_test_input(&field.view), golden);
}

/// Checks that the tables of `Examples:` name existing sources, sinks and columns.
fn check_examples(checker: &ScenarioChecker<'_, '_>, sinks: &CheckedSinks) {
    for example in &checker.scenario.examples {
        for table in &example.input {
            let Some(name) = &table.name else { continue };
            match checker
                .views
                .iter()
                .find(|view| view.is_source() && view.name == name.value)
            {
                Some(view) if !view.is_broken => {
                    check_table_header(checker, table, &names(&view.cols))
                }
                Some(_) => {}
                None => report_unknown_source(checker, name),
            }
        }

        for table in &example.output {
            let Some(name) = table.name.as_ref().filter(|name| name.value != "invalid") else {
                continue;
            };
            match sinks.sinks.iter().find(|sink| sink.name == name.value) {
                Some(sink) if !sink.columns.is_empty() => {
                    check_table_header(checker, table, &sink.columns)
                }
                Some(_) => {}
                None => checker.ctx.emit(unknown_sink(
                    checker.ctx.span(name.range),
                    &name.value,
                    &sinks.names(),
                )),
            }
        }
    }
}

fn check_table_header(checker: &ScenarioChecker<'_, '_>, table: &ExampleTable, known: &[String]) {
    for column in table
        .header
        .iter()
        .filter(|column| !known.contains(&column.value))
    {
        let view = table.name.as_ref().map_or("", |name| name.value.as_str());
        checker.ctx.emit(unknown_column(
            checker.ctx.span(column.range),
            &column.value,
            view,
            known,
        ));
    }
}

/// Checks the prose. Each name in a code span must be a view, step, sink, column, contract or herd,
/// and each condition must be a check.
fn check_prose(checker: &ScenarioChecker<'_, '_>, sinks: &CheckedSinks) {
    let ctx = checker.ctx;
    for line in &checker.scenario.narration {
        let is_then = line.kind == NarrationWord::Then;
        let (conditions, names): (Vec<_>, Vec<_>) = line
            .names
            .iter()
            .partition(|code| is_then && is_condition(checker, code.value.trim()));
        conditions
            .iter()
            .for_each(|code| ctx.emit(not_a_check(ctx.span(code.range))));
        if is_then
            && !line.checked
            && conditions.is_empty()
            && let Some(condition) = condition_in_prose(checker, &line.text)
        {
            ctx.emit(unchecked_condition(ctx.span(line.range), &condition));
        }
        names
            .iter()
            .for_each(|code| check_name(checker, sinks, code));
    }
}

/// Checks a code span that is not a condition.
fn check_name(checker: &ScenarioChecker<'_, '_>, sinks: &CheckedSinks, code: &Spanned<String>) {
    let (ctx, name) = (checker.ctx, code.value.trim());
    let is_name = !name.is_empty()
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || matches!(c, '_' | '.' | '@'));
    if !is_name || checker.views.iter().any(|view| view.is_broken) {
        return;
    }

    let is_known = checker
        .views
        .iter()
        .any(|view| view.name == name || is_column(view, name))
        || sinks.sinks.iter().any(|sink| sink.name == name)
        || checker
            .scenario
            .steps
            .iter()
            .any(|step| step.name.value == name)
        || is_contract_or_field(checker, name)
        || ctx.lookup.herd(name).is_some();

    if !is_known {
        let mut known: Vec<String> = checker.views.iter().map(|view| view.name.clone()).collect();
        known.extend(checker.views.iter().flat_map(|view| names(&view.cols)));
        known.extend(ctx.lookup.contract_names());
        known.sort();
        known.dedup();
        ctx.emit(unknown_view(ctx.span(code.range), name, &known, false));
    }
}

/// The column in `column.part`, which names a part of a struct.
fn first_part(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// Whether the name is `column` or `view.column`, or a part of a struct column.
fn is_column(view: &ScenarioView, name: &str) -> bool {
    let in_view = name
        .strip_prefix(view.name.as_str())
        .and_then(|rest| rest.strip_prefix('.'));
    [Some(name), in_view]
        .into_iter()
        .flatten()
        .any(|name| find(&view.cols, first_part(name)).is_some())
}

/// Whether the name is `Contract` or `Contract.field`.
fn is_contract_or_field(checker: &ScenarioChecker<'_, '_>, name: &str) -> bool {
    let Some(entry) = checker.ctx.lookup.contract(first_part(name)) else {
        return false;
    };
    name.split_once('.')
        .is_none_or(|(_, field)| entry.binding.contract.field(first_part(field)).is_some())
}

/// The maximum length of a line that may have a condition. Longer ones are prose, and would only
/// take time.
const MAX_LINE: usize = 500;

/// The condition at the end of a line without backticks, such as `amount > 0` in
/// `every order has amount > 0`.
fn condition_in_prose(checker: &ScenarioChecker<'_, '_>, text: &str) -> Option<String> {
    const OPERATORS: [&str; 7] = ["=", "<", ">", "(", " is ", " like ", " between "];
    if text.matches('`').count() % 2 == 1 {
        // An unclosed backtick is already an error.
        return None;
    }

    let text = text
        .rsplit_once(": ")
        .map_or(text, |(_, end)| end)
        .replace('`', "");
    let text = text.trim().trim_end_matches('.');
    let has_operator = |text: &str| {
        OPERATORS
            .iter()
            .any(|operator| text.to_lowercase().contains(operator))
    };

    if text.len() > MAX_LINE || !has_operator(text) {
        return None;
    }

    let is_valid = |condition: &str, view: &ScenarioView| {
        let typed = checker
            .ctx
            .engine
            .expr(condition, &schema(&view.cols), &SqlBindings::new());
        typed.is_ok_and(|typed| typed.ty == DataType::Boolean && !typed.reads.is_empty())
    };

    let words = text.match_indices(' ').map(|(at, _)| at + 1);
    let mut ends = std::iter::once(0)
        .chain(words)
        .filter_map(|at| text.get(at..))
        .filter(|end| !end.starts_with(' '));
    let found = ends.find(|end| {
        // With a misspelled column, the condition is not valid, but it is not prose either.
        let is_comparison = end.contains(['=', '<', '>']) && is_condition(checker, end);
        is_comparison || (has_operator(end) && checker.views.iter().any(|view| is_valid(end, view)))
    });
    found.map(str::to_owned)
}

/// Whether a code span must be a condition: SQL with a comparison, a logical operator or a call.
/// Paths and names with dashes are valid SQL too, but not conditions.
fn is_condition(checker: &ScenarioChecker<'_, '_>, text: &str) -> bool {
    const OPERATORS: [&str; 7] = ["is", "in", "like", "between", "not", "and", "or"];
    let has_operator = text.contains(['=', '<', '>', '('])
        || text.split_whitespace().any(|word| {
            OPERATORS
                .iter()
                .any(|operator| word.eq_ignore_ascii_case(operator))
        });
    has_operator
        && match checker
            .ctx
            .engine
            .expr(text, &Schema::default(), &SqlBindings::new())
        {
            Ok(_) => true,
            Err(errors) => errors
                .iter()
                .all(|error| error.kind != SqlErrorKind::Syntax),
        }
}
