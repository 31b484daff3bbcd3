//! Checks across scenarios: the order of layers, sinks with the same target, and columns and
//! labels that are lost between a sink and the source that reads its data.

use super::api::{ContractEntry, EndpointFacts, GoldenInput, ScenarioFacts};
use super::computed::check_computed_columns;
use super::conformance::field_span;
use super::file_set::fold_case;
use super::labeled::{
    LabeledColumn, LabeledEndpoint, LabeledSinks, LabeledSources, LinkResolver, WorkspaceScenarios,
};
use super::labels::accepts;
use super::masked_again::masked_by_others;
use super::nested_outputs::nested_outputs;
use super::reader_columns::ReaderColumns;
use super::rows_between::chosen_rows;
use super::shared_keys::shared_mask_keys;
use runi_model::contract::{Contract, Field, PrivacyLabel};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::names::layer_order;
use runi_model::diagnostics::privacy::{
    golden_leak, label_lost, rows_chosen_by_sensitive, without_inference,
};
use runi_model::diagnostics::sinks::{
    DataAccess, alert_into_data, golden_into_data, same_target, shared_retraction,
};
use runi_model::diagnostics::workspace::state_is_no_source;
use runi_model::glob::{is_glob, literal_prefix, matcher, parents};
use runi_model::ir::{RecordFormat, SourceColumnMatch};
use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

/// Sinks by path, each with the index of its scenario.
type SinksByPath<'f> = BTreeMap<&'f str, Vec<(usize, &'f EndpointFacts)>>;

/// Checks all scenarios of a workspace against each other. Each comes with the path of its feature
/// file. `contract` finds a contract by its name. `denies_inference` is the setting of the
/// workspace.
#[must_use]
pub fn check_across_scenarios(
    scenarios: &WorkspaceScenarios<'_>,
    contract: &dyn Fn(&str) -> Option<ContractEntry>,
    links: &dyn LinkResolver,
    denies_inference: bool,
) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut sinks = SinksByPath::new();
    for (at, (file, facts)) in scenarios.iter().enumerate() {
        for sink in &facts.sinks {
            let others = sinks.entry(&sink.path).or_default();
            // `check_feature` reports two sinks of one scenario.
            let first = others.iter().find(|(other, first)| {
                *other != at && !(first.is_incremental && sink.is_incremental)
            });
            if let Some((other, first)) = first {
                found.push(same_target(
                    sink.span(file),
                    &sink.path,
                    span(scenarios, *other, first),
                    DataAccess::Write,
                ));
            }
            others.push((at, sink));
        }
    }

    shared_retractions(scenarios, &sinks, &mut found);
    check_writes_into_data(scenarios, links, &mut found);
    goldens_into_inputs(scenarios, links, &mut found);
    found.extend(nested_outputs(scenarios, links));

    let labeled_sinks = LabeledSinks::new(scenarios, links);
    let labeled_sources = LabeledSources::new(scenarios, links);
    found.extend(check_computed_columns(scenarios, &labeled_sinks, contract));
    found.extend(masked_by_others(scenarios, links));
    found.extend(shared_mask_keys(scenarios));
    found.extend(chosen_rows(scenarios, links, contract, denies_inference));

    let mut reported = FxHashSet::default();
    for (at, (file, facts)) in scenarios.iter().enumerate() {
        for golden in &facts.golden_inputs {
            let reads_data = !labeled_sources.sharing_files_with(&golden.file).is_empty()
                || !labeled_sinks.read_by(&golden.file).is_empty();
            if reads_data {
                let note = format!(
                    "`{}` has real rows: a source reads it, or a sink writes it",
                    golden.file.path
                );
                found.push(real_golden(file, facts, golden).with_note(note));
            }
        }

        for source in &facts.sources {
            if reads_state(&source.path, links) {
                found.push(state_is_no_source(
                    span(scenarios, at, source),
                    &source.path,
                ));
            }
            found.extend(layer_problem(scenarios, at, source, &sinks));
            found.extend(column_problems(scenarios, file, source, &sinks, contract));

            // `check_feature` reports a scenario that reads its own output.
            let is_own =
                |sink: &LabeledEndpoint<'_>| sink.scenario == at && sink.facts.path == source.path;
            let written: Vec<_> = labeled_sinks
                .read_by(source)
                .into_iter()
                .filter(|sink| !is_own(sink))
                .collect();
            let shared = labeled_sources.sharing_files_with(source);
            if written.is_empty() && shared.is_empty() {
                continue;
            }

            let Some(contract) = source.contract.as_deref().and_then(contract) else {
                continue;
            };
            let reader = ContractedSource {
                span: span(scenarios, at, source),
                source,
                contract,
            };

            let mut lost: Vec<Diagnostic> = written
                .into_iter()
                .flat_map(|sink| lost_labels(sink, true, &reader))
                .collect();
            if lost.is_empty() {
                lost.extend(
                    shared
                        .into_iter()
                        .flat_map(|other| lost_labels(other, false, &reader)),
                );
            }
            found.extend(
                lost.into_iter()
                    .filter(|lost| reported.insert((lost.span.clone(), lost.message.clone()))),
            );
        }
    }

    found
}

/// Reports sinks whose retractions would delete the rows that another scenario has taken from the
/// same source.
fn shared_retractions(
    scenarios: &WorkspaceScenarios<'_>,
    sinks: &SinksByPath<'_>,
    found: &mut Vec<Diagnostic>,
) {
    let inputs = |scenario: usize| -> FxHashSet<&str> {
        let facts = scenarios.get(scenario).into_iter();
        let inputs = facts.flat_map(|(_, facts)| facts.inputs());
        inputs.map(|(path, _)| path).collect()
    };

    for writers in sinks.values().filter(|writers| writers.len() > 1) {
        for (at, sink) in writers.iter().filter(|(_, sink)| sink.retracts) {
            let rival = writers
                .iter()
                .find(|(other, _)| other != at && !inputs(*other).is_disjoint(&inputs(*at)));
            if let Some((other, rival)) = rival {
                found.push(shared_retraction(
                    span(scenarios, *at, sink),
                    &sink.path,
                    span(scenarios, *other, rival),
                ));
            }
        }
    }
}

/// Reports a golden that would contain real rows.
fn real_golden(file: &str, facts: &ScenarioFacts, golden: &GoldenInput) -> Diagnostic {
    let span = golden.file.span(file);
    if golden.is_before {
        let mut problem =
            golden_leak(span, &golden.sink, &[]).with_help("give `before=` a file of made-up rows");
        problem.message = format!(
            "the golden of `{}` would contain the real rows of `before=`",
            golden.sink
        );
        return problem;
    }

    if !golden.columns.is_empty() {
        return golden_leak(span, &golden.sink, &golden.columns);
    }

    let fields: Vec<String> = golden.chosen_by.iter().cloned().collect();
    let problem = rows_chosen_by_sensitive(
        span,
        "the scenario of this golden",
        &fields,
        std::slice::from_ref(&golden.output),
    );
    if facts.denies_inference {
        without_inference(problem)
    } else {
        problem
    }
}

/// Whether a path leads into `.runi`, which holds quarantined rows whose labels no contract
/// declares.
fn reads_state(path: &str, links: &dyn LinkResolver) -> bool {
    let start = if is_glob(path) {
        literal_prefix(path)
            .rsplit_once('/')
            .map_or("", |(dir, _)| dir)
    } else {
        path
    };
    let is_state = |name: &str| {
        name.starts_with('.')
            && matcher(&fold_case(name)).is_some_and(|name| name.is_match(runi_state::DIRECTORY))
    };
    links
        .resolve(start)
        .split('/')
        .chain(path.get(start.len()..).unwrap_or_default().split('/'))
        .any(is_state)
}

/// Reports alerts and goldens that would change a file that a scenario reads or writes, or a file
/// in one of its Delta tables.
fn check_writes_into_data(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
    found: &mut Vec<Diagnostic>,
) {
    if scenarios
        .iter()
        .all(|(_, facts)| facts.alerts.is_empty() && facts.goldens.is_empty())
    {
        return;
    }

    let mut data: BTreeMap<String, (DiagnosticSpan, DataAccess)> = BTreeMap::new();
    for (file, facts) in scenarios {
        for (endpoints, access) in [
            (&facts.sinks, DataAccess::Write),
            (&facts.sources, DataAccess::Read),
        ] {
            for endpoint in endpoints {
                data.entry(links.resolve(&endpoint.path))
                    .or_insert_with(|| (endpoint.span(file), access));
            }
        }
    }

    for (file, facts) in scenarios {
        let alerts = facts.alerts.iter().map(|alert| (alert, false));
        for ((target, at), is_golden) in
            alerts.chain(facts.goldens.iter().map(|golden| (golden, true)))
        {
            let real = links.resolve(target);
            if let Some((first, access)) = parents(&real)
                .chain([real.as_str()])
                .find_map(|path| data.get(path))
            {
                let span = DiagnosticSpan {
                    path: (*file).to_owned(),
                    at: at.clone(),
                };
                let problem = if is_golden {
                    golden_into_data
                } else {
                    alert_into_data
                };
                found.push(problem(span, target, first.clone(), *access));
            }
        }
    }
}

/// Reports goldens whose update would replace a file that they read themselves.
fn goldens_into_inputs(
    scenarios: &WorkspaceScenarios<'_>,
    links: &dyn LinkResolver,
    found: &mut Vec<Diagnostic>,
) {
    for (file, facts) in scenarios {
        for (golden, input, read_at) in &facts.golden_reads {
            let Some((output, written_at)) = facts.goldens.get(*golden) else {
                continue;
            };
            let is_matched =
                is_glob(input) && matcher(input).is_some_and(|glob| glob.is_match(output.as_str()));
            if is_matched || links.resolve(input) == links.resolve(output) {
                let [written, read] = [written_at, read_at].map(|at| DiagnosticSpan {
                    path: (*file).to_owned(),
                    at: at.clone(),
                });
                found.push(golden_into_data(written, output, read, DataAccess::Read));
            }
        }
    }
}

/// The span of an endpoint of the scenario with this index.
fn span(
    scenarios: &WorkspaceScenarios<'_>,
    scenario: usize,
    endpoint: &EndpointFacts,
) -> DiagnosticSpan {
    endpoint.span(scenarios.get(scenario).map_or("", |(file, _)| file))
}

fn rank(layer: &str) -> Option<u8> {
    match layer {
        "bronze" => Some(0),
        "silver" => Some(1),
        "gold" => Some(2),
        _ => None,
    }
}

/// Reports a source that reads a higher layer than that of its scenario.
fn layer_problem(
    scenarios: &WorkspaceScenarios<'_>,
    reader: usize,
    source: &EndpointFacts,
    sinks: &SinksByPath<'_>,
) -> Option<Diagnostic> {
    let layer_of = |scenario: usize| scenarios.get(scenario)?.1.layer.as_deref();
    let layer = layer_of(reader)?;
    let own_rank = rank(layer)?;
    let written = sinks_read_by(source, sinks);
    let by_sink = written
        .iter()
        .find_map(|(at, sink)| Some((layer_of(*at)?, Some(span(scenarios, *at, sink)))));
    // The schema of a table is its layer: `gold.trades`.
    let by_table = || Some((source.table.as_deref()?.split_once('.')?.0, None));
    let (other, sink): (&str, Option<DiagnosticSpan>) = by_sink.or_else(by_table)?;
    let data = source.table.as_deref().unwrap_or(&source.path);
    (rank(other)? > own_rank)
        .then(|| layer_order(span(scenarios, reader, source), layer, other, data, sink))
}

/// Compares the contract of a source in `file` with the columns of the only sink that writes its
/// data, if that sink has no contract.
fn column_problems(
    scenarios: &WorkspaceScenarios<'_>,
    file: &str,
    source: &EndpointFacts,
    sinks: &SinksByPath<'_>,
    contract: &dyn Fn(&str) -> Option<ContractEntry>,
) -> Vec<Diagnostic> {
    let Some([(writer, sink)]) = sinks.get(source.path.as_str()).map(Vec::as_slice) else {
        return Vec::new();
    };
    if source.is_inferred || sink.columns.is_empty() || sink.format != source.format {
        return Vec::new();
    }
    let (Some(contract), Some((_, writer))) = (
        source.contract.as_deref().and_then(contract),
        scenarios.get(*writer),
    ) else {
        return Vec::new();
    };

    let reader = ReaderColumns {
        span: source.span(file),
        contract: &contract,
        format: source.format,
        file_fields: &source.file_fields,
    };
    reader.mismatches(&writer.slug, &sink.columns)
}

/// The sinks that write what a source reads.
fn sinks_read_by<'f>(
    source: &EndpointFacts,
    sinks: &SinksByPath<'f>,
) -> Vec<(usize, &'f EndpointFacts)> {
    let path = source.path.as_str();
    if !is_glob(path) {
        return sinks.get(path).cloned().unwrap_or_default();
    }
    let Some(glob) = matcher(path) else {
        return Vec::new();
    };
    let prefix = literal_prefix(path);
    let near = sinks
        .range(prefix..)
        .take_while(|(written, _)| written.starts_with(prefix));
    near.filter(|(written, _)| glob.is_match(written))
        .flat_map(|(_, sinks)| sinks.iter().copied())
        .collect()
}

/// A source with a contract, and its span.
struct ContractedSource<'f> {
    span: DiagnosticSpan,
    source: &'f EndpointFacts,
    contract: ContractEntry,
}

/// Reports labels that are lost when a source reads the data of `labeled`: a field of its contract
/// lacks them.
///
/// `is_sink` tells whether `labeled` writes the data or reads it too.
fn lost_labels(
    labeled: &LabeledEndpoint<'_>,
    is_sink: bool,
    reader: &ContractedSource<'_>,
) -> Vec<Diagnostic> {
    let (from, source) = (labeled.facts, reader.source);
    let contract = &reader.contract.binding.contract;
    let has_raw_records = from.has_raw_records;
    let matching = SourceColumnMatch::of(from.format, source.format);

    // Two sheets of a workbook, or two roots of a document, have different cells.
    if matches!(
        (from.format, source.format),
        (RecordFormat::Shaped(one), RecordFormat::Shaped(other)) if one.is_disjoint(other)
    ) {
        return Vec::new();
    }
    let is_same_reading =
        from.contract == source.contract && from.name_fields == source.name_fields;
    if matching == SourceColumnMatch::ByName && !has_raw_records && is_same_reading {
        return Vec::new();
    }

    let mut found = Vec::new();
    for column in &from.labeled {
        let names = source.name_fields_like(from, &column.name);
        let names = names.filter_map(|name| contract.field(name));
        let mut fields = matching
            .fields(&column.name, column.position, contract)
            .into_iter()
            .chain(names);
        let Some((field, label)) = fields.find_map(|field| {
            Some((
                field,
                lost_label(matching, from, is_sink, column, contract, field)?,
            ))
        }) else {
            continue;
        };

        let read_as = format!("{}.{}", contract.name, field.name);
        let spans = [
            from.span(labeled.file),
            field_span(&reader.contract, &field.name),
        ];
        let mut problem = label_lost(
            reader.span.clone(),
            &column.field,
            &read_as,
            &label.to_string(),
            is_sink,
            spans,
        );

        if source.path != from.path {
            problem = problem.with_note(match is_sink {
                true => format!(
                    "`{}` includes the data that is written to `{}`",
                    source.path, from.path
                ),
                false => format!(
                    "`{}` and `{}` may contain the same rows",
                    source.path, from.path
                ),
            });
        }
        if has_raw_records {
            problem = problem
                .with_note("the scenario's herd allows raw records in the quarantine")
                .with_help(format!(
                    "give `{read_as}` the labels of the scenario's sources, or \
                     remove `raw_quarantine` from the herd"
                ));
        }

        match matching {
            SourceColumnMatch::ByName => {}
            SourceColumnMatch::ByPosition => {
                problem = problem.with_note(
                    "the files have no column names, so columns are matched by position",
                );
            }
            SourceColumnMatch::Unknown => {
                let (written_as, read_as) = (from.format, source.format);
                let action = if is_sink { "written" } else { "read elsewhere" };
                // A layout does not know the values of its arguments.
                let same = match written_as {
                    RecordFormat::Shaped(_) => {
                        format!("with the `type=` and the arguments with which it is {action}")
                    }
                    _ => format!("as {written_as}"),
                };
                problem = problem
                    .with_note(format!(
                        "the data is {action} as {written_as} and read here as {read_as}, so any \
                         column may contain any of its values"
                    ))
                    .with_help(format!(
                        "read it {same}, or label every field of `{}`",
                        contract.name
                    ));
            }
        }

        found.push(problem);
        // These problems are the same for every field: one report is enough.
        if !label.is_own() || matching == SourceColumnMatch::Unknown || has_raw_records {
            break;
        }
    }

    found
}

/// The first label of a column that a field lacks.
fn lost_label<'l>(
    matching: SourceColumnMatch,
    from: &EndpointFacts,
    is_sink: bool,
    column: &'l LabeledColumn,
    contract: &Contract,
    field: &Field,
) -> Option<&'l PrivacyLabel> {
    let keeps = |label: &PrivacyLabel| match is_sink {
        true => accepts(contract, field, label).is_ok(),
        false => contract.protects(field, label),
    };
    // A column that mixes several values can declare only one category of personal data, so one of
    // them is enough.
    let is_mixed = matching == SourceColumnMatch::Unknown || from.has_raw_records;
    let mut all_labels = from.labeled.iter().flat_map(|column| &column.labels);
    let has_category =
        is_mixed && all_labels.any(|label| matches!(label, PrivacyLabel::Pii(_)) && keeps(label));
    column
        .labels
        .iter()
        .find(|label| !(keeps(label) || has_category && matches!(label, PrivacyLabel::Pii(_))))
}
