//! Sinks: switches, contracts and masks; and the checks of `Then` lines, which run before every
//! sink.

use super::api::ContractEntry;
use super::choices::{
    RevealedChoices, RowChoices, add_alerts, choices_of_switches, has_rules, quarantined_rows,
};
use super::column::{
    TracedColumn, equate, labels_of_failure, labels_of_value, mark_not_null, schema,
};
use super::computed::MaskedSinkColumn;
use super::conformance::check_sink_columns;
use super::inferred::contract_of_key;
use super::interval;
use super::labels::PrivacyLabels;
use super::leaks::{RevealedCells, RevealedPresence, check_leaks};
use super::location::{EndpointKind, ResolvedEndpoint, SinkMode, resolve_endpoint};
use super::masked_again;
use super::policy::check_policy;
use super::rows::warn_if_null_passes;
use super::rows_between::SinkRows;
use super::scenario::ScenarioChecker;
use super::sink_columns::{
    check_format, check_masks, forms, has_floats, lineage, require_tombstone_key,
    warn_about_dropped_columns, written_columns,
};
use super::sources::{add_referenced_rows, check_references};
use super::upstream_masks::value_origins;
use super::write_mode::{self, add_valid_to, write_mode};
use crate::ast::{SinkRoute, SinkTag};
use runi_model::contract::Classification;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::bad_argument;
use runi_model::diagnostics::sinks::{
    DataAccess, otherwise_without_switch, same_target, switch_without_otherwise,
};
use runi_model::ir::{
    CheckNode, NodeId, NonFiniteFloats, RowCondition, RowRoute, SinkLineage, SinkNode, WriteMode,
};
use runi_model::schema::Column;
use runi_model::sql::{ColumnRef, MaskSet, TypedExpr};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct CheckedSink {
    /// `None` if its arguments have errors.
    pub(crate) node: Option<SinkNode>,
    pub(crate) name: String,
    pub(crate) endpoint: ResolvedEndpoint,
    /// The columns that reveal sensitive data, even if masked.
    pub(crate) shown: Vec<(String, PrivacyLabels)>,
    /// The columns where a sensitive value decides which cells are null.
    pub(crate) decided: Vec<String>,
    pub(crate) presences: Vec<RevealedPresence>,
    pub(crate) rows: SinkRows,
    /// Its row choices by sensitive data.
    pub(crate) choices: RowChoices,
    pub(crate) masked: Vec<MaskedSinkColumn>,
    /// The masks that hide the sensitive values in each column.
    pub(crate) forms: BTreeMap<String, MaskSet>,
    pub(crate) columns: Vec<String>,
    /// Its columns in order, each with the source fields whose values it depends on.
    pub(crate) origins: Vec<(String, Vec<ColumnRef>)>,
}

impl CheckedSink {
    /// The columns that it writes. Empty if they are unknown.
    pub(crate) fn written_columns(&self) -> Vec<Column> {
        let columns = self.node.iter().flat_map(|node| &node.columns);
        columns
            .map(|column| Column {
                name: column.name.clone(),
                ty: column.ty.clone(),
                nullable: column.nullable,
            })
            .collect()
    }

    /// A sink that writes nothing.
    fn new(name: String, endpoint: ResolvedEndpoint) -> Self {
        Self {
            node: None,
            name,
            endpoint,
            shown: Vec::new(),
            decided: Vec::new(),
            presences: Vec::new(),
            rows: SinkRows::default(),
            choices: RowChoices::default(),
            masked: Vec::new(),
            forms: BTreeMap::new(),
            columns: Vec::new(),
            origins: Vec::new(),
        }
    }
}

/// The checked sinks of a scenario, and the parts of the pipeline that belong to them.
#[derive(Default)]
pub(crate) struct CheckedSinks {
    pub(crate) sinks: Vec<CheckedSink>,
    pub(crate) checks: Vec<CheckNode>,
    /// Empty unless a pipeline is built.
    pub(crate) lineage: Vec<SinkLineage>,
    /// The secret for hashes and tokens, if a mask needs it.
    pub(crate) mask_key: Option<String>,
    /// The secret for `encrypt`, if a mask needs it.
    pub(crate) encryption_key: Option<String>,
    pub(crate) choices: RevealedChoices,
}

impl CheckedSinks {
    pub(crate) fn names(&self) -> Vec<String> {
        self.sinks.iter().map(|sink| sink.name.clone()).collect()
    }
}

pub(crate) fn check_sinks(checker: &mut ScenarioChecker<'_, '_>) -> CheckedSinks {
    let mut checked = CheckedSinks {
        mask_key: checker.require_fingerprint_key(),
        ..CheckedSinks::default()
    };
    let inputs: Vec<Option<usize>> = checker
        .scenario
        .sinks
        .iter()
        .map(|sink| input(checker, sink))
        .collect();

    check_references(checker, &inputs);
    let checks = check_then_lines(checker, &inputs, &mut checked);
    let chosen_by_switches = choices_of_switches(checker, &inputs);
    check_switches(checker, &inputs);

    let scenario = checker.scenario;
    for (at, ((sink, input), name)) in scenario
        .sinks
        .iter()
        .zip(&inputs)
        .zip(scenario.sink_names())
        .enumerate()
    {
        if sink.damaged {
            // Parts of a damaged sink could not be parsed: missing arguments would be follow-up
            // errors.
            let muted = checker.ctx.muted(checker.ctx.path);
            let endpoint = resolve_endpoint(
                &muted,
                EndpointKind::Sink,
                &scenario.written_slug(),
                &name,
                &sink.args,
                sink.range,
            );
            checked.sinks.push(CheckedSink::new(name, endpoint));
            continue;
        }

        let mut cols = input
            .and_then(|at| checker.views.get(at))
            .filter(|view| !view.is_broken)
            .map(|view| view.cols.clone());
        if let Some(cols) = &mut cols {
            for typed in input
                .and_then(|at| checks.get(&at))
                .iter()
                .flat_map(|checks| &checks.conditions)
            {
                equate(typed, cols);
                mark_not_null(cols, &typed.rejects_null);
            }
            apply_route(checker, sink, *input, &inputs, cols);
        }

        let mut rows = input
            .and_then(|at| checker.views.get(at))
            .map(|view| view.rows.clone())
            .unwrap_or_default();
        input
            .and_then(|at| checks.get(&at))
            .iter()
            .for_each(|checks| rows.merge(&checks.choices));
        chosen_by_switches
            .get(at)
            .iter()
            .for_each(|switch| rows.merge(switch));

        check_sink(checker, sink, *input, (cols, rows), name, &mut checked);
    }

    for sink in scenario
        .sinks
        .iter()
        .zip(&checked.sinks)
        .filter(|(sink, _)| sink.route == SinkRoute::Invalid)
        .map(|(_, sink)| sink)
    {
        // The quarantine has cells of every dataset, so it is as classified as they are.
        let target = sink.endpoint.target().unwrap_or(&sink.name);
        checked.choices.add(
            &checker.quarantined,
            PrivacyLabels::NONE,
            Some(Classification::Restricted),
            target,
        );
    }

    for sink in checked
        .sinks
        .iter_mut()
        .filter(|sink| sink.rows.is_quarantine)
    {
        sink.rows = quarantined_rows(checker, checker.quarantined_sources.clone());
        sink.choices = checker.quarantined.clone();
    }

    checker.facts.alert_rows = add_alerts(checker, &mut checked.choices);
    masked_again::check_previous(checker, &checked.sinks);
    checker.check_copy_policies(&checked.sinks);
    super::increments::check(checker, &mut checked.sinks, &inputs);
    super::stream_sinks::check(checker, &checked.sinks, &inputs);
    super::stream_updates::check(checker, &checked.sinks, &inputs);
    require_tombstone_key(checker, &mut checked);
    checked
}

/// The index of the view that a sink reads.
fn input(checker: &ScenarioChecker<'_, '_>, sink: &SinkTag) -> Option<usize> {
    match sink.after {
        0 => (!checker.views.is_empty()).then_some(sink.source),
        after => checker.step_views.get(after - 1).copied(),
    }
}

/// The checks of `Then` lines for the rows of one view.
#[derive(Default)]
struct ThenLines {
    conditions: Vec<TypedExpr>,
    /// Their row choices by sensitive data.
    choices: RowChoices,
}

/// Types the checks of `Then` lines against every view that a sink reads.
fn check_then_lines(
    checker: &ScenarioChecker<'_, '_>,
    inputs: &[Option<usize>],
    checked: &mut CheckedSinks,
) -> BTreeMap<usize, ThenLines> {
    let sinks = checker
        .scenario
        .sinks
        .iter()
        .zip(inputs)
        .filter(|(sink, _)| sink.route != SinkRoute::Invalid);
    let mut read: BTreeSet<usize> = sinks.filter_map(|(_, input)| *input).collect();
    if read.is_empty() && !checker.views.is_empty() {
        read.insert(checker.views.len() - 1);
    }

    let mut lines: BTreeMap<usize, ThenLines> = BTreeMap::new();
    if checker.scenario.checks.is_empty() {
        return lines;
    }

    for at in read {
        let Some(view) = checker.views.get(at).filter(|view| !view.is_broken) else {
            continue;
        };
        let schema = schema(&view.cols);
        for check in &checker.scenario.checks {
            let Some(typed) =
                checker
                    .ctx
                    .condition(&check.sql, &schema, &checker.variables, "a check")
            else {
                continue;
            };
            warn_if_null_passes(checker.ctx, &typed, &schema, check.sql.range);

            let line = lines.entry(at).or_default();
            let mut labels = labels_of_value(&typed, &view.cols);
            labels.merge(&labels_of_failure(&typed, &view.cols));
            line.choices
                .add(checker.ctx.span(check.sql.range), "a `Then` line", labels);
            line.conditions.push(typed);
            checked.checks.push(CheckNode {
                input: view.node,
                condition: RowCondition {
                    title: check.title.trim().to_owned(),
                    sql: check.sql.text.clone(),
                },
                origin: checker.origin(check.sql.range),
            });
        }
    }

    lines
}

/// Checks switches: sinks with `when` also need one that takes the remaining rows, and `otherwise`
/// needs a `when`.
fn check_switches(checker: &ScenarioChecker<'_, '_>, inputs: &[Option<usize>]) {
    let ctx = checker.ctx;
    let mut by_view: BTreeMap<usize, Vec<&SinkTag>> = BTreeMap::new();
    for (sink, input) in checker.scenario.sinks.iter().zip(inputs) {
        if let Some(at) = input {
            by_view.entry(*at).or_default().push(sink);
        }
    }

    for (at, sinks) in by_view {
        if sinks.iter().any(|sink| sink.damaged) {
            continue;
        }

        let last_when = sinks
            .iter()
            .rfind(|sink| matches!(sink.route, SinkRoute::When(_)));
        let otherwise: Vec<&&SinkTag> = sinks
            .iter()
            .filter(|sink| sink.route == SinkRoute::Otherwise)
            .collect();

        match (last_when, otherwise.as_slice()) {
            (Some(last), []) => {
                if !sinks.iter().any(|sink| sink.route == SinkRoute::All) {
                    let view = checker.views.get(at).map_or("", |view| view.name.as_str());
                    ctx.emit(switch_without_otherwise(ctx.span(last.range), view));
                }
            }
            (Some(_), [_, second, ..]) => {
                let message = "the second `otherwise` of a step never receives a row";
                ctx.emit(otherwise_without_switch(ctx.span(second.range), message));
            }
            (None, [first, ..]) => {
                let message = "`otherwise` needs another sink with `when` on the same step";
                ctx.emit(otherwise_without_switch(ctx.span(first.range), message));
            }
            (Some(_), [_]) | (None, []) => {}
        }
    }
}

/// Types a sink's `when`, and marks the columns not null that it proves to have a value.
fn apply_route(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    input: Option<usize>,
    inputs: &[Option<usize>],
    cols: &mut [TracedColumn],
) {
    let ctx = checker.ctx;
    if matches!(sink.route, SinkRoute::All | SinkRoute::Invalid) {
        return;
    }

    let schema = schema(cols);
    match &sink.route {
        SinkRoute::When(sql) => {
            let Some(typed) = ctx.condition(sql, &schema, &checker.variables, "a sink's `when`")
            else {
                return;
            };
            equate(&typed, cols);
            mark_not_null(cols, &typed.proves_not_null);
        }
        SinkRoute::Otherwise => {
            for (other, _) in checker
                .scenario
                .sinks
                .iter()
                .zip(inputs)
                .filter(|(_, at)| **at == input)
            {
                let SinkRoute::When(sql) = &other.route else {
                    continue;
                };
                // A row whose `when` is null also goes to `otherwise`, so the negation holds only
                // where `when` is never null.
                let is_never_null = ctx
                    .engine
                    .expr(&sql.text, &schema, &checker.variables)
                    .is_ok_and(|typed| !typed.nullable);
                let negated = format!("not ({}\n)", sql.text);
                let Ok(typed) = ctx.engine.expr(&negated, &schema, &checker.variables) else {
                    continue;
                };
                equate(&typed, cols);
                if is_never_null {
                    mark_not_null(cols, &typed.proves_not_null);
                }
            }
        }
        SinkRoute::All | SinkRoute::Invalid => {}
    }
}

/// Checks one sink. `cols` are the columns that reach it, if known, and `rows` are its row choices.
fn check_sink(
    checker: &mut ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    input: Option<usize>,
    (cols, mut rows): (Option<Vec<TracedColumn>>, RowChoices),
    name: String,
    checked: &mut CheckedSinks,
) {
    let ctx = checker.ctx;
    let span = ctx.span(sink.range);
    let slug = &checker.scenario.written_slug();
    let endpoint = resolve_endpoint(ctx, EndpointKind::Sink, slug, &name, &sink.args, sink.range);
    check_target(checker, &endpoint, sink, checked);
    checker.require_key(&endpoint);

    let is_quarantine = sink.route == SinkRoute::Invalid;
    interval::check_overwrite(checker, &endpoint, &span);

    let declared = sink_contract(checker, sink);
    let entry = contract_of_key(ctx, sink, &endpoint, declared.as_ref(), cols.as_deref())
        .or_else(|| declared.clone());
    let (mut columns, mut mode, mut partition) = (Vec::new(), WriteMode::OVERWRITE, Vec::new());
    let mut checked_sink = CheckedSink::new(name.clone(), endpoint.clone());
    checked_sink.rows.is_quarantine = is_quarantine;
    let has_unknown_contract = sink.args.named("contract").is_some() && declared.is_none();
    let mut node = input
        .and_then(|at| checker.views.get(at))
        .map(|view| view.node);

    if let Some(mut cols) = cols.filter(|_| !is_quarantine && !has_unknown_contract) {
        if let (Some(entry), Some(input), SinkMode::History) = (&entry, node, endpoint.mode) {
            let versions = add_valid_to(checker, sink, &name, entry, input, &mut cols);
            copy_checks(&mut checked.checks, input, versions);
            node = Some(versions);
        }
        if let Some(entry) = &entry {
            check_sink_columns(ctx, &cols, entry, has_deletes(checker, &endpoint), &span);
            check_masks(checker, &cols, entry, &span, checked);
            warn_about_dropped_columns(checker, &endpoint, &cols, entry, &span);
            check_policy(checker, &cols, entry, &span);
        }

        let target = endpoint.target().unwrap_or(&name);
        let cells = check_leaks(ctx, &cols, declared.as_ref(), &span, target);
        if let Some(entry) = &entry {
            rows.add_contract(ctx, entry, &cols, &span);
            add_referenced_rows(checker, &entry.binding.contract, &mut rows);
        }

        mode = write_mode(checker, sink, &endpoint, entry.as_ref(), &cols, &mut rows);
        partition =
            write_mode::partition(checker, sink, &endpoint, entry.as_ref(), &cols, &mut rows);
        add_finite_rule(&endpoint, entry.as_ref(), &cols, &span, &mut rows);

        let contract = entry.as_ref().map(|entry| &entry.binding.contract);
        let classification = contract.and_then(|contract| contract.classification);
        checked
            .choices
            .add(&rows, &cells.unmasked, classification, target);
        if contract.is_some_and(has_rules) || !checker.scenario.checks.is_empty() {
            add_quarantined_rows(checker, sink, input, &rows);
        }
        record_exposure(&mut checked_sink, &cols, entry.as_ref(), cells, &rows);

        columns = written_columns(&cols, entry.as_ref());
        check_format(checker, &columns, &endpoint, &span);
        super::topics::check_sink(ctx, &endpoint, &cols, &columns, &span);
        checked_sink.origins = value_origins(&cols, &columns);
        if checker.builds_pipeline {
            checked.lineage.push(lineage(&name, &cols, &columns));
        }
    }

    if is_quarantine {
        mode = write_mode(checker, sink, &endpoint, None, &[], &mut rows);
    }

    checked_sink.columns = columns.iter().map(|column| column.name.clone()).collect();
    checked_sink.node = node.and_then(|input| {
        Some(SinkNode {
            name: name.clone(),
            input,
            route: lower_route(&sink.route),
            location: endpoint.location.clone()?,
            path_template: None,
            mode: mode.clone(),
            allow_empty: endpoint.allow_empty,
            allow_overlap: endpoint.allow_overlap,
            allow_late: endpoint.allow_late,
            allow_new_writer: endpoint.allow_new_writer,
            upstream_masks: BTreeMap::new(),
            retractions: Vec::new(),
            duplicates_from: None,
            filter_fields: Vec::new(),
            partition,
            metadata: endpoint.metadata && !is_quarantine,
            record_lineage: false,
            inherits_metadata: false,
            deletion_vectors: endpoint.deletion_vectors,
            time_travel: endpoint.time_travel,
            has_inferred_contract: entry.is_some() && declared.is_none(),
            contract: entry.map(|entry| entry.binding),
            columns,
            origin: checker.origin(sink.range),
        })
    });
    checked.sinks.push(checked_sink);
}

/// Whether some rows of a sink may have nothing but their key. The deletes of a CDC stream are
/// whole rows.
fn has_deletes(checker: &ScenarioChecker<'_, '_>, endpoint: &ResolvedEndpoint) -> bool {
    endpoint.delete.is_some() && !super::cdc::is_cdc_stream(checker)
}

/// Looks up the contract of a sink, and records that the scenario uses it.
fn sink_contract(checker: &mut ScenarioChecker<'_, '_>, sink: &SinkTag) -> Option<ContractEntry> {
    let ctx = checker.ctx;
    let contract = sink.args.named("contract");
    if let Some(contract) = contract.filter(|_| sink.route == SinkRoute::Invalid) {
        let message = "the quarantine has a fixed schema, so its sink takes no contract";
        ctx.emit(bad_argument(
            ctx.span(contract.range),
            message,
            "remove `contract=` from the sink with `on=invalid`",
        ));
    }
    let entry = contract
        .and_then(|contract| ctx.contract(contract.value.as_str(), ctx.span(contract.range)));
    if let Some(entry) = &entry {
        checker
            .facts
            .contracts
            .push(entry.binding.contract.name.clone());
    }
    entry
}

/// Repeats the checks of `input` on `versions`: `Then` checks belong to the node that a sink reads.
fn copy_checks(checks: &mut Vec<CheckNode>, input: NodeId, versions: NodeId) {
    let same: Vec<CheckNode> = checks
        .iter()
        .filter(|check| check.input == input && versions != input)
        .cloned()
        .collect();
    checks.extend(same.into_iter().map(|check| CheckNode {
        input: versions,
        ..check
    }));
}

/// Records that float columns select the rows of a sink that cannot store NaN or infinity.
fn add_finite_rule(
    endpoint: &ResolvedEndpoint,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
    span: &DiagnosticSpan,
    rows: &mut RowChoices,
) {
    let format = endpoint.location.as_ref().map(|location| &location.format);
    if format
        .is_some_and(|format| format.capabilities().non_finite_floats == NonFiniteFloats::Nowhere)
    {
        let rule = if format.is_some_and(|format| format.is_database()) {
            "the database's requirement that floats are finite"
        } else {
            "JSON's requirement that floats are finite"
        };

        // Rows with NaN or infinity are quarantined.
        let mask = |col: &TracedColumn| {
            entry?
                .binding
                .contract
                .field(&col.column.name)?
                .sensitivity
                .mask
                .as_ref()
        };
        let is_float = |col: &&TracedColumn| {
            let is_written =
                entry.is_none_or(|entry| entry.binding.contract.field(&col.column.name).is_some());
            let is_shown = is_written && mask(col).is_none_or(|mask| !mask.hides_infinity());
            has_floats(&col.column.ty) && !col.is_unchanged() && is_shown
        };

        cols.iter()
            .filter(is_float)
            .for_each(|col| rows.add(span.clone(), rule, col.value.clone()));
    }
}

/// Records that the rules of a sink can quarantine its rows.
fn add_quarantined_rows(
    checker: &mut ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    input: Option<usize>,
    rows: &RowChoices,
) {
    let is_source_of = |at: usize| {
        let source = checker.scenario.sources.get(at);
        source.is_some_and(|source| source.args.text("contract") == sink.args.text("contract"))
            && checker.scenario.checks.is_empty()
    };
    // A source has checked the same rules before.
    if input.is_some_and(is_source_of) {
        checker.quarantined.merge(rows)
    } else {
        checker.quarantine(rows)
    }
}

/// Records what a sink reveals about sensitive fields, for the checks across scenarios.
fn record_exposure(
    sink: &mut CheckedSink,
    cols: &[TracedColumn],
    entry: Option<&ContractEntry>,
    cells: RevealedCells,
    rows: &RowChoices,
) {
    sink.rows = SinkRows {
        held: cells.held,
        classification: entry.and_then(|entry| entry.binding.contract.classification),
        ..SinkRows::new(rows, rows.sources.clone())
    };
    sink.choices = rows.clone();
    (sink.masked, sink.forms) = forms(cols, entry);
    let decided = cols.iter().filter(|col| !col.presence().is_empty());
    sink.decided = decided.map(|col| col.column.name.clone()).collect();
    (sink.shown, sink.presences) = (cells.columns, cells.presences);
}

fn lower_route(route: &SinkRoute) -> RowRoute {
    match route {
        SinkRoute::All => RowRoute::All,
        SinkRoute::When(sql) => RowRoute::When(sql.text.clone()),
        SinkRoute::Otherwise => RowRoute::Otherwise,
        SinkRoute::Invalid => RowRoute::Invalid,
    }
}

/// Reports a path that another sink writes, or that the scenario reads.
fn check_target(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    sink: &SinkTag,
    checked: &CheckedSinks,
) {
    let Some(path) = endpoint
        .location
        .as_ref()
        .map(|location| location.path.as_str())
    else {
        return;
    };

    let has_path = |other: &ResolvedEndpoint| {
        other
            .location
            .as_ref()
            .is_some_and(|location| location.path == path)
    };

    let span = checker.ctx.span(sink.range);
    let mut others = checked.sinks.iter().map(|other| &other.endpoint);
    if let Some(other) = others.find(|other| has_path(other)) {
        checker.ctx.emit(same_target(
            span,
            path,
            other.span.clone(),
            DataAccess::Write,
        ));
    } else if let Some(source) = checker
        .endpoints
        .iter()
        .find(|source| has_path(source) && !source.previous)
    {
        checker.ctx.emit(same_target(
            span,
            path,
            source.span.clone(),
            DataAccess::Read,
        ));
    }
}
